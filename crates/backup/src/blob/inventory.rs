//! Compares the blobs that backups reference with the files in the store: finds missing files, and removes unreferenced
//! ones. Neither set has to fit into memory: the work is done in passes, each for a range of slots.
//!
//! Invariant: the last file of a blob is never removed while a retained backup references it, and a damaged manifest or
//! list stops the removal.

use super::file::{BlobEntry, BlobFolder, RecipientsTag};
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
const BLOBS_PER_PASS: u64 = 500_000;
/// The number of lists that are fetched together, and of files that are removed together.
const BATCH_FILES: usize = 256;

/// The result of reading lists.
#[derive(Debug, Default)]
pub struct WalkResult {
    /// The recipients of the backups.
    pub tags: BTreeSet<RecipientsTag>,
    /// The first manifest or list that is damaged. Its blobs are not known.
    pub damage: Option<ManifestError>,
}

impl WalkResult {
    fn record_damage(&mut self, error: ManifestError) -> Result<(), ManifestError> {
        if !error.is_damage() {
            return Err(error);
        }
        self.damage.get_or_insert(error);
        Ok(())
    }

    fn read_lists(
        &mut self,
        catalog: &Catalog,
        lists: &[Segment],
        visit: &mut impl FnMut(BlobEntry),
    ) -> Result<(), ManifestError> {
        let lists: Vec<&Segment> = lists.iter().collect();
        for (segment, file) in lists.iter().zip(segment::fetch(&*catalog.store, &lists)) {
            if let Err(error) = file.and_then(|file| list::read(file, segment, visit)) {
                self.record_damage(error.into())?;
            }
        }
        Ok(())
    }
}

/// Calls `visit` for each blob that these backups reference, possibly more than once. Skips the lists of full states if
/// `is_increments_only`.
pub fn walk_blobs(
    catalog: &Catalog,
    numbers: RangeInclusive<u64>,
    is_increments_only: bool,
    mut visit: impl FnMut(BlobEntry),
) -> Result<WalkResult, ManifestError> {
    let mut walk = WalkResult::default();
    let mut lists = Vec::new();
    for (_, manifest) in catalog.manifests(numbers) {
        match manifest {
            Ok(manifest) => {
                walk.tags.extend(manifest.recipients.map(RecipientsTag::from));
                for part in manifest.parts.into_values() {
                    lists.extend(
                        part.blobs.full_state.filter(|_| !is_increments_only).into_iter().chain(part.blobs.increment),
                    );
                }
            }
            Err(error) => walk.record_damage(error)?,
        }
        if lists.len() >= BATCH_FILES {
            walk.read_lists(catalog, &std::mem::take(&mut lists), &mut visit)?;
        }
    }
    walk.read_lists(catalog, &lists, &mut visit)?;
    Ok(walk)
}

/// Returns the slots of each pass over the blobs of a full backup and its increments.
pub fn slot_ranges(full: &Manifest) -> Vec<RangeInclusive<u8>> {
    let count: u64 = full.parts.values().filter_map(|part| part.blobs.full_state.as_ref()).map(|list| list.rows).sum();
    let slots = Vec::from_iter(0..=u8::MAX);
    let width = (256 * BLOBS_PER_PASS / count.max(1)).clamp(1, 256) as usize;
    slots.chunks(width).map(|slots| slots[0]..=slots[slots.len() - 1]).collect()
}

/// Returns the blobs in `slots` that these backups reference and that have no file for `tag`. Without a tag, any file
/// counts.
pub fn find_missing(
    catalog: &Catalog,
    numbers: RangeInclusive<u64>,
    slots: RangeInclusive<u8>,
    tag: Option<RecipientsTag>,
) -> Result<(BTreeMap<BlobName, BlobEntry>, WalkResult), ManifestError> {
    let stored = BlobFolder(catalog).list(slots.clone())?;
    let mut missing = BTreeMap::new();
    let walk = walk_blobs(catalog, numbers, false, |entry| {
        let matches_tag = |stored_tag: RecipientsTag| tag.is_none_or(|tag| tag == stored_tag);
        if slots.contains(&entry.name.slot()) && !stored.tags(entry.name).any(matches_tag) {
            missing.insert(entry.name, entry);
        }
    })?;
    Ok((missing, walk))
}

/// Returns the archive files in `slots` that a full backup references and that have no file for `tag`. The manifest
/// need not be stored yet.
pub fn find_missing_archive_files(
    catalog: &Catalog,
    full: &Manifest,
    slots: RangeInclusive<u8>,
    tag: RecipientsTag,
) -> Result<Vec<BlobEntry>, ManifestError> {
    let lists = Vec::from_iter(full.parts.values().filter_map(|part| part.blobs.full_state.clone()));
    let mut walk = WalkResult::default();
    let mut entries = Vec::new();
    let is_selected = |name: BlobName| name.is_archive() && slots.contains(&name.slot());
    walk.read_lists(catalog, &lists, &mut |entry| entries.extend(is_selected(entry.name).then_some(entry)))?;
    walk.damage.map_or(Ok(()), Err)?;
    if !entries.is_empty() {
        let stored = BlobFolder(catalog).list(slots)?;
        entries.retain(|entry| !stored.0.contains(&(entry.name, tag)));
    }
    Ok(entries)
}

/// Returns the number of blobs that a full backup and its successors reference, and that have no file.
pub fn count_missing(catalog: &Catalog, numbers: RangeInclusive<u64>) -> Result<usize, ManifestError> {
    let mut count = 0;
    for slots in slot_ranges(&catalog.manifest(*numbers.start())?) {
        let (missing, walk) = find_missing(catalog, numbers.clone(), slots, None)?;
        count += walk.damage.map_or(Ok(missing.len()), Err)?;
    }
    Ok(count)
}

/// Removes the files that no backup from `first` on needs, and returns their number. `current_tag` stands for the
/// recipients in this node's configuration.
///
/// Fails if one of these backups is damaged. Nothing is removed then, because that backup might reference any file.
pub fn remove_unreferenced(catalog: &Catalog, first: u64, current_tag: RecipientsTag) -> Result<usize, ManifestError> {
    let folder = BlobFolder(catalog);
    let Some(numbers) = catalog.numbers(first)? else { return Ok(0) };
    let full = catalog.manifest(catalog.manifest(*numbers.end())?.full)?;
    let mut count = 0;
    // Archive files are copied before their manifest is stored, so recent ones are spared. An older one that the last
    // full backup does not reference will not be in the next one either.
    let may_be_referenced =
        |name: &BlobName| name.is_archive() && FileLabel(name.id).written_ms() + HOUR_MS > full.timestamp_ms;
    for slots in slot_ranges(&full) {
        // A file is written after a manifest that references it. Listing the files before the manifests thus ensures
        // that a file which some node has just copied does not look unreferenced.
        let stored = folder.list(slots)?;
        let Some(numbers) = catalog.numbers(first)? else { break };
        let mut unreferenced: BTreeSet<BlobName> =
            stored.0.iter().map(|(name, _)| *name).filter(|name| !may_be_referenced(name)).collect();
        let WalkResult { mut tags, damage } =
            walk_blobs(catalog, first..=*numbers.end(), false, |entry| _ = unreferenced.remove(&entry.name))?;
        damage.map_or(Ok(()), Err)?;
        tags.insert(current_tag);
        // A file for former recipients stays until their backups have expired and the blob has a newer file.
        let is_replaced = |name: BlobName, tag: RecipientsTag| {
            !tags.contains(&tag) && stored.tags(name).any(|other| tags.contains(&other))
        };
        let unneeded = stored.0.iter().filter(|(name, tag)| unreferenced.contains(name) || is_replaced(*name, *tag));
        let files: Vec<String> = unneeded.map(|(name, tag)| folder.file_name(*name, *tag)).collect();
        files.chunks(BATCH_FILES).try_for_each(|files| catalog.store.remove(files))?;
        count += files.len();
    }
    Ok(count)
}
