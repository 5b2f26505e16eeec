//! Extends the object lock of each file for as long as a backup needs it. A bucket's default lock counts from the
//! upload, but the file of a recording is written once, and serves all later backups.
//!
//! Invariant: no lock is extended beyond `full_every_days` plus `keep_days` from now, even for a backup that is dated
//! in the future.

use super::destination::BackupConfig;
use crate::blob::file::BlobFolder;
use crate::blob::inventory;
use crate::store::{ObjectLock, parallel_map};
use crate::{Catalog, Manifest, ManifestError};
use model::duration::{DAY_MS, HOUR_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

/// The number of files whose locks are checked together.
const BATCH_FILES: usize = 1_024;
/// The time by which a lock may end too early, since the bucket has a clock of its own.
const TOLERANCE_MS: u64 = HOUR_MS;

/// The progress of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LockExtension {
    /// The full backup of the newest chain that was checked, and the time until which its files are locked.
    full: u64,
    until_ms: u64,
    keep_days: u32,
    /// The reason why the latest attempt failed.
    pub(super) failure: Option<String>,
}

impl LockExtension {
    /// Returns why files that are needed may be unlocked. The check after a full backup may take a day.
    pub(super) fn concern(&self, config: &BackupConfig, now_ms: u64) -> Option<String> {
        let is_outdated = self.until_ms + DAY_MS < now_ms + u64::from(config.keep_days) * DAY_MS;
        match &self.failure {
            Some(reason) => Some(format!("the object locks of files are not extended: {reason}")),
            None => is_outdated.then(|| "the object locks of the files have not been checked yet".into()),
        }
    }

    /// Locks the files of each chain until that chain expires. A chain that is held, and so does not expire, is locked
    /// for as long as the newest chain.
    pub(super) fn extend(
        &self,
        catalog: &Catalog,
        (config, lock): (&BackupConfig, ObjectLock),
        is_held: impl Fn(&Manifest) -> bool,
        now_ms: u64,
    ) -> Result<Self, ManifestError> {
        let ends = catalog.chain_ends()?;
        let keep_days = config.keep_days;
        let Some(newest) = ends.first() else { return Ok(self.clone()) };
        // A lock cannot be shortened, so a backup that is dated in the future must not lengthen it.
        let until = |end_ms: u64| end_ms + u64::from(keep_days) * DAY_MS - TOLERANCE_MS;
        let latest_ms = until(newest.full_ms.min(now_ms) + u64::from(config.full_every_days) * DAY_MS);
        let mut next_ms = latest_ms;
        for last in &ends {
            let until_ms = if is_held(last) { latest_ms } else { next_ms.min(latest_ms) };
            let is_done =
                last.full <= self.full && until_ms <= self.until_ms + TOLERANCE_MS && keep_days == self.keep_days;
            if !is_done && until_ms > now_ms + TOLERANCE_MS {
                lock_chain(catalog, last, |file| catalog.store.extend_lock(file, until_ms, lock))?;
            }
            next_ms = until(last.full_ms);
        }
        Ok(Self { full: newest.full, until_ms: latest_ms, keep_days, failure: None })
    }
}

/// Calls `lock_file` for each file of the chain that ends with a backup. Skips damaged manifests, which the inspection
/// reports.
fn lock_chain(
    catalog: &Catalog,
    last: &Manifest,
    lock_file: impl Fn(&str) -> io::Result<()> + Sync,
) -> Result<(), ManifestError> {
    let lock_files = |files: &[String]| {
        let mut results =
            files.chunks(BATCH_FILES).flat_map(|files| parallel_map(&*catalog.store, files, |file| lock_file(file)));
        results.try_for_each(|results| results)
    };
    let mut files = Vec::new();
    let mut slot_ranges = vec![0..=u8::MAX];
    for (number, manifest) in catalog.manifests(last.full..=last.number) {
        let manifest = match manifest {
            Err(error) if error.is_damage() => continue,
            manifest => manifest?,
        };
        if manifest.is_full() {
            slot_ranges = inventory::slot_ranges(&manifest);
        }
        files.extend(manifest.segments().map(|segment| segment.file.clone()).chain([catalog.manifest_name(number)]));
        if files.len() >= BATCH_FILES {
            lock_files(&std::mem::take(&mut files))?;
        }
    }
    lock_files(&files)?;
    for slots in slot_ranges {
        // A file that is copied after this listing gets the default lock, which is long enough.
        let stored = BlobFolder(catalog).list(slots)?;
        let mut blob_files = BTreeSet::new();
        inventory::walk_blobs(catalog, last.full..=last.number, false, |entry| {
            blob_files.extend(stored.tags(entry.name).map(|tag| BlobFolder(catalog).file_name(entry.name, tag)));
        })?;
        lock_files(&Vec::from_iter(blob_files))?;
    }
    Ok(())
}
