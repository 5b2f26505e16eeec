//! The backups of a region in a store: finding and listing them.
//!
//! A store can have millions of files. Backups are numbered without gaps, so one is found with a few requests.
//!
//! Invariant: every manifest that is returned is signed by the region's key, or by a former key that a rotation vouches
//! for.

use crate::manifest::{MANIFEST_SUFFIX, Manifest, ManifestError};
use crate::store::{BackupStore, ListPage, parallel_map};
use keyring::VerifyingKey;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The number of manifests that are read at once.
const MANIFEST_BATCH: u64 = 256;
/// The initial step of the exponential search for the last backup. A page of names has about this many backups.
const INITIAL_STEP: u64 = 256;
/// The number of keys that are tried for a manifest. Backups of earlier ones count as not signed.
const SIGNERS_MAX: usize = 16;

/// A function that lists a folder after a name.
type ListFn = fn(&dyn BackupStore, &str, &str) -> io::Result<ListPage>;

#[derive(Clone)]
pub struct Catalog {
    pub store: Arc<dyn BackupStore>,
    pub cluster: String,
    pub region: String,
    /// The key that the region signs with.
    pub signer: VerifyingKey,
}

impl Catalog {
    pub(crate) fn folder(&self) -> String {
        format!("{}/{}", self.cluster, self.region)
    }

    /// Returns the common prefix of a backup's file names.
    pub(crate) fn prefix(&self, number: u64) -> String {
        format!("{}/{number:010}", self.folder())
    }

    pub fn manifest_name(&self, number: u64) -> String {
        self.prefix(number) + MANIFEST_SUFFIX
    }

    /// Reads a manifest and verifies its signature, by the region's key or one that it has replaced since.
    pub fn manifest(&self, number: u64) -> Result<Manifest, ManifestError> {
        let name = self.manifest_name(number);
        let mut signer = self.signer;
        for _ in 0..SIGNERS_MAX {
            match Manifest::read(&*self.store, &name, &signer) {
                Err(ManifestError::NotSigned(_)) => {}
                read => return read,
            }
            let Some(rotation) = self.read_key_rotation(&signer)?.filter(|rotation| number <= rotation.through) else {
                break;
            };
            signer = rotation.former;
        }
        Err(ManifestError::NotSigned(name))
    }

    /// Reads manifests in order, many at once.
    pub fn manifests(
        &self,
        numbers: RangeInclusive<u64>,
    ) -> impl Iterator<Item = (u64, Result<Manifest, ManifestError>)> {
        let last = *numbers.end();
        numbers.step_by(MANIFEST_BATCH as usize).flat_map(move |first| {
            let numbers: Vec<u64> = (first..=last.min(first + MANIFEST_BATCH - 1)).collect();
            parallel_map(&*self.store, &numbers, |number| (*number, self.manifest(*number)))
        })
    }

    /// Lists from the backup `from` on. Returns the first page's lowest and highest number, and whether more follow.
    fn page_bounds(&self, list: ListFn, from: u64) -> io::Result<Option<(u64, u64, bool)>> {
        let folder = self.folder();
        let mut after = self.prefix(from);
        let parse_number = |name: &String| {
            let parse_number = name.strip_suffix(MANIFEST_SUFFIX)?.rsplit('/').next()?.parse().ok()?;
            (self.manifest_name(parse_number) == *name).then_some(parse_number)
        };
        loop {
            let mut page = list(&*self.store, &folder, &after)?;
            let numbers = || page.names.iter().filter_map(parse_number);
            if let Some((first, last)) = numbers().min().zip(numbers().max()) {
                return Ok(Some((first, last, page.has_more)));
            }
            let Some(last) = page.names.pop().filter(|_| page.has_more) else { return Ok(None) };
            after = last;
        }
    }

    /// Returns the numbers of the backups from `from` on, readable or not, or `None` if there are none. Those behind a
    /// bucket's delete markers count: an intruder may have hidden them, and their numbers must not be used again.
    pub fn numbers(&self, from: u64) -> io::Result<Option<RangeInclusive<u64>>> {
        let lists: [ListFn; 2] = [
            |store, folder, after| store.list(folder, after),
            |store, folder, after| store.list_versioned(folder, after),
        ];
        let ranges = [self.search_numbers(lists[0], from)?, self.search_numbers(lists[1], from)?].into_iter().flatten();
        Ok(ranges.reduce(|left, right| *left.start().min(right.start())..=*left.end().max(right.end())))
    }

    fn search_numbers(&self, list: ListFn, from: u64) -> io::Result<Option<RangeInclusive<u64>>> {
        let Some((first, mut last, mut has_more)) = self.page_bounds(list, from)? else { return Ok(None) };
        // Exponential search, then bisection: `last` exists, and no backup from `beyond` on does.
        let mut step = INITIAL_STEP;
        let mut beyond = u64::MAX;
        while has_more && last + 1 < beyond {
            let probe = (last + step).min(last.midpoint(beyond));
            match self.page_bounds(list, probe)? {
                Some((_, highest, more)) => (last, has_more, step) = (highest, more, step * 2),
                None => beyond = probe,
            }
        }
        Ok(Some(first..=last))
    }

    /// Returns the last of these backups whose manifest can be read.
    pub fn last_readable(&self, numbers: RangeInclusive<u64>) -> Result<Option<Manifest>, ManifestError> {
        // Bounded, because a wrong key makes all of them unreadable.
        let mut results = numbers.rev().take(MANIFEST_BATCH as usize).map(|number| self.manifest(number));
        results.find(|results| !results.as_ref().is_err_and(ManifestError::is_damage)).transpose()
    }

    /// Returns the last readable backup of each chain, the newest first.
    pub(crate) fn chain_ends(&self) -> Result<Vec<Manifest>, ManifestError> {
        let Some(numbers) = self.numbers(0)? else { return Ok(Vec::new()) };
        let mut ends = Vec::new();
        let mut end = *numbers.end();
        while let Some(last) = self.last_readable(*numbers.start()..=end)? {
            end = last.full.saturating_sub(1);
            ends.push(last);
        }
        Ok(ends)
    }

    /// Returns the last of these backups that is readable and whose point in time is before `at_ms`, by binary search.
    /// They must be of one [era](crate::eras).
    pub(crate) fn last_before(
        &self,
        numbers: &RangeInclusive<u64>,
        at_ms: u64,
    ) -> Result<Option<Manifest>, ManifestError> {
        let mut low = *numbers.start();
        let mut high = *numbers.end() + 1;
        let mut before = None;
        while low < high {
            let middle = low.midpoint(high);
            match self.last_readable(low..=middle)? {
                Some(manifest) if manifest.timestamp_ms >= at_ms => high = manifest.number,
                manifest => (low, before) = (middle + 1, manifest.or(before)),
            }
        }
        Ok(before)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::manifest::VERSION;
    use crate::store::{Download, FolderStore, ListPage, Upload};
    use keyring::{Secret, SigningKey};
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    pub(crate) fn signing_key(byte: u8) -> SigningKey {
        SigningKey::from_seed(Secret::from_bytes([byte; 32]))
    }

    fn test_catalog(store: Arc<dyn BackupStore>) -> Catalog {
        Catalog { store, cluster: "c".into(), region: "eu".into(), signer: signing_key(1).verifying_key() }
    }

    /// Stores backups at 10, 20, … ms. Those in `full_numbers` are full ones.
    pub(crate) fn catalog_with_backups(folder: &std::path::Path, count: u64, full_numbers: &[u64]) -> Catalog {
        let times_ms: Vec<u64> = (1..=count).map(|number| number * 10).collect();
        catalog_with_chains(
            folder,
            &Vec::from_iter(times_ms.chunk_by(|_, next_ms| !full_numbers.contains(&(next_ms / 10)))),
        )
    }

    /// Stores chains of backups with these times.
    pub(crate) fn catalog_with_chains(folder: &std::path::Path, chains: &[&[u64]]) -> Catalog {
        let catalog = test_catalog(Arc::new(FolderStore::open(folder).unwrap()));
        let mut previous = None;
        let backups = chains.iter().flat_map(|chain| (0..).zip(*chain).map(|(index, ms)| (index, chain[0], *ms)));
        for (number, (index, full_ms, timestamp_ms)) in (1..).zip(backups) {
            let manifest = Manifest {
                version: VERSION,
                cluster: "c".into(),
                region: "eu".into(),
                number,
                full: number - index,
                full_ms,
                previous,
                continues: number > 1,
                timestamp_ms,
                ..Manifest::default()
            };
            manifest.store(&*catalog.store, &signing_key(1)).unwrap();
            previous = Some(manifest.digest());
        }
        catalog
    }

    /// Lists names in pages of 1,000, and counts the pages.
    struct PagedStore(Vec<String>, AtomicUsize);

    impl BackupStore for PagedStore {
        fn list(&self, _: &str, after: &str) -> io::Result<ListPage> {
            self.1.fetch_add(1, Relaxed);
            let rest = &self.0[self.0.partition_point(|name| name.as_str() <= after)..];
            Ok(ListPage { names: rest.iter().take(1_000).cloned().collect(), has_more: rest.len() > 1_000 })
        }
        fn open(&self, _: &str, _: Option<&str>) -> io::Result<Download> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn create(&self, _: &str) -> io::Result<Box<dyn Upload>> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn remove(&self, _: &[String]) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn location(&self) -> String {
            String::new()
        }
    }

    #[test]
    fn finding_backups_needs_few_list_requests_despite_orphaned_files() {
        for last in [7, 506, 507, 508, 1_000, 100_000] {
            let stored = (7..=last)
                .flat_map(|number| ["-data-0.age", MANIFEST_SUFFIX].map(|end| format!("c/eu/{number:010}{end}")));
            let failed = (0..2_500).map(|attempt| format!("c/eu/{:010}-data-0-{attempt:08}.age", last + 1));
            let store = Arc::new(PagedStore(stored.chain(failed).collect(), AtomicUsize::new(0)));
            assert_eq!(test_catalog(Arc::clone(&store) as _).numbers(0).unwrap(), Some(7..=last));
            assert!(store.1.load(Relaxed) < 30, "{last}: {:?} pages", store.1);
        }
    }
}
