//! Compares the blobs that backups reference with the files in the store: finds missing files, and removes unreferenced
//! ones. Neither set has to fit into memory: the work is done in passes, each for a range of slots.
//!
//! Invariant: the last file of a blob is never removed while a retained backup references it, and a damaged manifest or
//! list stops the removal.

use super::file::{Entry, Folder, Tag};
use super::list;
use crate::catalog::Catalog;
use crate::manifest::{Manifest, ManifestError};
use crate::segment::{self, Segment};
use blobs::BlobName;
use model::duration::HOUR_MS;
use recordings::archive::FileLabel;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The number of blobs in a pass, estimated from the last full backup.
const PASS_BLOBS: u64 = 500_000;
/// The number of lists that are fetched together, and of files that are removed together.
const AT_ONCE: usize = 256;

/// The result of reading lists.
#[derive(Debug, Default)]
pub struct Walk {
    /// The recipients of the backups.
    pub tags: BTreeSet<Tag>,
    /// The first manifest or list that is damaged. Its blobs are not known.
    pub damage: Option<ManifestError>,
}

impl Walk {
    fn note(&mut self, error: ManifestError) -> Result<(), ManifestError> {
        if !error.is_damage() {
            return Err(error);
        }
        self.damage.get_or_insert(error);
        Ok(())
    }

    fn read(&mut self, all: &Catalog, lists: &[Segment], each: &mut impl FnMut(Entry)) -> Result<(), ManifestError> {
        let lists: Vec<&Segment> = lists.iter().collect();
        for (one, file) in lists.iter().zip(segment::fetch(&*all.store, &lists)) {
            if let Err(error) = file.and_then(|file| list::read(file, one, each)) {
                self.note(error.into())?;
            }
        }
        Ok(())
    }
}

/// Calls `visit` for each blob that these backups reference, possibly more than once. Skips the lists of full states if
/// `is_increments_only`.
pub fn walk(
    catalog: &Catalog,
    numbers: RangeInclusive<u64>,
    is_increments_only: bool,
    mut each: impl FnMut(Entry),
) -> Result<Walk, ManifestError> {
    let mut walk = Walk::default();
    let mut lists = Vec::new();
    for (_, manifest) in catalog.manifests(numbers) {
        match manifest {
            Ok(manifest) => {
                walk.tags.extend(manifest.recipients.map(Tag::from));
                for part in manifest.parts.into_values() {
                    lists.extend(
                        part.blobs.full_state.filter(|_| !is_increments_only).into_iter().chain(part.blobs.increment),
                    );
                }
            }
            Err(error) => walk.note(error)?,
        }
        if lists.len() >= AT_ONCE {
            walk.read(catalog, &std::mem::take(&mut lists), &mut each)?;
        }
    }
    walk.read(catalog, &lists, &mut each)?;
    Ok(walk)
}

/// Returns the slots of each pass over the blobs of a full backup and its increments.
pub fn passes(full: &Manifest) -> Vec<RangeInclusive<u8>> {
    let count: u64 = full.parts.values().filter_map(|part| part.blobs.full_state.as_ref()).map(|list| list.rows).sum();
    let slots = Vec::from_iter(0..=u8::MAX);
    let width = (256 * PASS_BLOBS / count.max(1)).clamp(1, 256) as usize;
    slots.chunks(width).map(|slots| slots[0]..=slots[slots.len() - 1]).collect()
}

/// Returns the blobs in `slots` that these backups reference and that have no file for `tag`. Without a tag, any file
/// counts.
pub fn absent(
    catalog: &Catalog,
    numbers: RangeInclusive<u64>,
    slots: RangeInclusive<u8>,
    tag: Option<Tag>,
) -> Result<(BTreeMap<BlobName, Entry>, Walk), ManifestError> {
    let stored = Folder(catalog).list(slots.clone())?;
    let mut absent = BTreeMap::new();
    let walk = walk(catalog, numbers, false, |entry| {
        let fits = |found: Tag| tag.is_none_or(|tag| tag == found);
        if slots.contains(&entry.name.slot()) && !stored.tags(entry.name).any(fits) {
            absent.insert(entry.name, entry);
        }
    })?;
    Ok((absent, walk))
}

/// Returns the archive files in `slots` that a full backup references and that have no file for `tag`. The manifest
/// need not be stored yet.
pub fn absent_events(
    catalog: &Catalog,
    full: &Manifest,
    slots: RangeInclusive<u8>,
    tag: Tag,
) -> Result<Vec<Entry>, ManifestError> {
    let lists = Vec::from_iter(full.parts.values().filter_map(|part| part.blobs.full_state.clone()));
    let mut walk = Walk::default();
    let mut named = Vec::new();
    let is_wanted = |name: BlobName| name.is_archive() && slots.contains(&name.slot());
    walk.read(catalog, &lists, &mut |entry| named.extend(is_wanted(entry.name).then_some(entry)))?;
    walk.damage.map_or(Ok(()), Err)?;
    if !named.is_empty() {
        let stored = Folder(catalog).list(slots)?;
        named.retain(|entry| !stored.0.contains(&(entry.name, tag)));
    }
    Ok(named)
}

/// Returns the number of blobs that a full backup and its successors reference, and that have no file.
pub fn count_absent(catalog: &Catalog, numbers: RangeInclusive<u64>) -> Result<usize, ManifestError> {
    let mut count = 0;
    for slots in passes(&catalog.manifest(*numbers.start())?) {
        let (absent, walk) = absent(catalog, numbers.clone(), slots, None)?;
        count += walk.damage.map_or(Ok(absent.len()), Err)?;
    }
    Ok(count)
}

/// Removes the files that no backup from `first` on needs, and returns their number. `current_tag` stands for the
/// recipients in this node's configuration.
///
/// One of these backups is damaged. Nothing is removed then, because it might reference any file.
pub fn remove_unneeded(catalog: &Catalog, first: u64, own: Tag) -> Result<usize, ManifestError> {
    let folder = Folder(catalog);
    let Some(numbers) = catalog.numbers(first)? else { return Ok(0) };
    let full = catalog.manifest(catalog.manifest(*numbers.end())?.full)?;
    let mut count = 0;
    // Archive files are copied before their manifest is stored, so recent ones are spared. An older one that the last
    // full backup does not reference will not be in the next one either.
    let may_be_named =
        |name: &BlobName| name.is_archive() && FileLabel(name.id).written_ms() + HOUR_MS > full.moment_ms;
    for slots in passes(&full) {
        // A file is written after a manifest that references it. Listing the files before the manifests thus ensures
        // that a file which some node has just copied does not look unreferenced.
        let stored = folder.list(slots)?;
        let Some(numbers) = catalog.numbers(first)? else { break };
        let mut unnamed: BTreeSet<BlobName> =
            stored.0.iter().map(|(name, _)| *name).filter(|name| !may_be_named(name)).collect();
        let Walk { mut tags, damage } =
            walk(catalog, first..=*numbers.end(), false, |one| _ = unnamed.remove(&one.name))?;
        damage.map_or(Ok(()), Err)?;
        tags.insert(own);
        // A file for former recipients stays until their backups have expired and the blob has a newer file.
        let is_replaced =
            |name: BlobName, tag: Tag| !tags.contains(&tag) && stored.tags(name).any(|other| tags.contains(&other));
        let unneeded = stored.0.iter().filter(|(name, tag)| unnamed.contains(name) || is_replaced(*name, *tag));
        let files: Vec<String> = unneeded.map(|(name, tag)| folder.file(*name, *tag)).collect();
        files.chunks(AT_ONCE).try_for_each(|files| catalog.store.remove(files))?;
        count += files.len();
    }
    Ok(count)
}
