//! Extends the object lock of each file for as long as a backup needs it. A bucket's default lock counts from the
//! upload, but the file of a recording is written once, and serves all later backups.
//!
//! Invariant: no lock is extended beyond `full_every_days` plus `keep_days` from now, even for a backup that is dated
//! in the future.

use super::destination::BackupConfig;
use crate::blob::file::Folder;
use crate::blob::inventory;
use crate::store::{Lock, parallel_map};
use crate::{Catalog, Manifest, ManifestError};
use model::duration::{DAY_MS, HOUR_MS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

/// The number of files whose locks are checked together.
const AT_ONCE: usize = 1_024;
/// The time by which a lock may end too early, since the bucket has a clock of its own.
const TOLERANCE_MS: u64 = HOUR_MS;

/// The progress of the checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Extended {
    /// The full backup of the newest chain that was checked, and the time until which its files are locked.
    full: u64,
    until_ms: u64,
    keep_days: u32,
    /// The reason why the latest attempt failed.
    pub(super) failure: Option<String>,
}

impl Extended {
    /// Returns why files that are needed may be unlocked. The check after a full backup may take a day.
    pub(super) fn concern(&self, config: &BackupConfig, now_ms: u64) -> Option<String> {
        let is_outdated = self.until_ms + DAY_MS < now_ms + u64::from(config.keep_days) * DAY_MS;
        match &self.failure {
            Some(why) => Some(format!("the object locks of files are not extended: {why}")),
            None => is_outdated.then(|| "the object locks of the files have not been checked yet".into()),
        }
    }

    /// Locks the files of each chain until it expires, and those of chains that do not expire like the newest one.
    pub(super) fn extend(
        &self,
        all: &Catalog,
        (config, lock): (&BackupConfig, Lock),
        is_held: impl Fn(&Manifest) -> bool,
        now_ms: u64,
    ) -> Result<Self, ManifestError> {
        let ends = all.chain_ends()?;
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
                lock_chain(all, last, |file| all.store.retain(file, until_ms, lock))?;
            }
            next_ms = until(last.full_ms);
        }
        Ok(Self { full: newest.full, until_ms: latest_ms, keep_days, failure: None })
    }
}

/// Calls `lock_file` for each file of the chain that ends with a backup. Skips damaged manifests, which the inspection
/// reports.
fn lock_chain(
    all: &Catalog,
    last: &Manifest,
    retain: impl Fn(&str) -> io::Result<()> + Sync,
) -> Result<(), ManifestError> {
    let retain_all = |files: &[String]| {
        let mut done = files.chunks(AT_ONCE).flat_map(|files| parallel_map(&*all.store, files, |file| retain(file)));
        done.try_for_each(|done| done)
    };
    let mut files = Vec::new();
    let mut passes = vec![0..=u8::MAX];
    for (number, manifest) in all.manifests(last.full..=last.number) {
        let manifest = match manifest {
            Err(error) if error.is_damage() => continue,
            manifest => manifest?,
        };
        if manifest.is_full() {
            passes = inventory::passes(&manifest);
        }
        files.extend(manifest.segments().map(|segment| segment.file.clone()).chain([all.name(number)]));
        if files.len() >= AT_ONCE {
            retain_all(&std::mem::take(&mut files))?;
        }
    }
    retain_all(&files)?;
    for slots in passes {
        // A file that is copied after this listing gets the default lock, which is long enough.
        let stored = Folder(all).list(slots)?;
        let mut named = BTreeSet::new();
        inventory::walk(all, last.full..=last.number, false, |entry| {
            named.extend(stored.tags(entry.name).map(|tag| Folder(all).file(entry.name, tag)));
        })?;
        retain_all(&Vec::from_iter(named))?;
    }
    Ok(())
}
