//! The proof that one archive has all events of another. Their files differ, because each node writes its own.

use crate::layout::HOUR_MS;
use crate::{Archive, ArchiveError, check};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The time for which a file that was read counts as intact.
const VERIFIED_FOR_MS: u64 = 7 * 24 * HOUR_MS;

#[derive(Serialize, Deserialize)]
pub struct Inventory {
    /// The first sequence of each stream that is not in a file.
    next: BTreeMap<String, u64>,
    /// The events of each hour. Not by tenant: a node that does not know one yet files its entries under the platform.
    rows: BTreeMap<u64, u64>,
}

impl Archive {
    pub fn inventory(&self) -> Inventory {
        let (commit, mut rows) = (self.commit.lock(), BTreeMap::new());
        self.files().iter().for_each(|file| *rows.entry(file.partition.hour).or_default() += file.name.rows);
        Inventory { next: commit.next.clone(), rows }
    }

    /// Returns whether intact files have all of an inventory. A call that runs out of time is continued by the next.
    pub fn includes(&self, other: &Inventory, now_ms: u64, has_time: impl Fn() -> bool) -> Result<bool, ArchiveError> {
        self.roll(now_ms)?;
        let own = self.inventory();
        if !covers(&own.next, &other.next) || !covers(&own.rows, &other.rows) || !self.broken().is_empty() {
            return Ok(false);
        }
        for file in self.files().iter().filter(|file| file.verified_ms.load(Relaxed) + VERIFIED_FOR_MS <= now_ms) {
            if !has_time() {
                return Ok(false);
            }
            check::verify_hash(file).inspect_err(|error| {
                if let ArchiveError::Broken { path, reason } = error {
                    self.report_broken(path, reason);
                }
            })?;
            file.verified_ms.store(now_ms, Relaxed);
        }
        Ok(true)
    }
}

fn covers<K: Ord>(own: &BTreeMap<K, u64>, other: &BTreeMap<K, u64>) -> bool {
    other.iter().all(|(key, count)| own.get(key) >= Some(count))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::entry;

    const NOW_MS: u64 = VERIFIED_FOR_MS;

    /// Returns an archive with an event at each position that is set.
    fn archive(positions: &[bool]) -> (Archive, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path()).unwrap();
        for (sequence, is_set) in (0..).zip(positions) {
            archive.take("events/eu", sequence, is_set.then(|| entry("acme", sequence, 1_000, "{}")), 0);
        }
        archive.roll(0).unwrap();
        (archive, folder)
    }

    #[test]
    fn an_archive_that_lags_lacks_events_or_is_damaged_replaces_no_other() {
        let spare = archive(&[true, true, false]).0.inventory();
        let includes = |positions: &[bool]| archive(positions).0.includes(&spare, NOW_MS, || true).unwrap();
        assert!(includes(&[true, true, false]) && includes(&[true, true, false, true]));
        assert!(!includes(&[true, true]) && !includes(&[false, true, false]));
        let (keeper, _folder) = archive(&[true; 3]);
        assert!(!keeper.includes(&spare, NOW_MS, || false).unwrap());
        std::fs::write(&keeper.files()[0].path, b"damaged").unwrap();
        assert!(keeper.includes(&spare, NOW_MS, || true).is_err());
        assert_eq!(keeper.broken().len(), 1);
    }

    #[test]
    fn a_crash_while_an_archive_is_emptied_leaves_a_new_one() {
        let (spare, folder) = archive(&[true]);
        let undeleted = spare.files();
        spare.clear().unwrap();
        assert!(undeleted[0].path.exists());
        let reopened = Archive::open(folder.path()).unwrap();
        assert!(reopened.is_new() && reopened.files().is_empty() && !undeleted[0].path.exists());
    }
}
