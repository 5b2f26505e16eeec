//! The work of a backup zone: verifies the files of all retained backups, runs a test restore of the last backup, and
//! reports the outcome.
//!
//! Invariant: success is reported only if the last backup was restored and no new damage was found.

use super::{RestoreSource, scratch};
use crate::segment::{self, Segment};
use crate::test_restore::{TestRestoreOutcome, TestRestoreReport, ZoneLocation};
use crate::{Catalog, Manifest, ManifestError};
use anyhow::{Context as _, ensure};
use keyring::SigningKey;
use model::duration::DAY_MS;
use model::time::Clock;
use std::path::Path;

/// The number of backups whose files are checked at once.
const MANIFEST_BATCH: usize = 128;
/// The time after its upload within which a recording must be copied. Later, a missing file is a failure.
const COPY_DELAY_MS_MAX: u64 = DAY_MS;

/// Runs one test restore in a temporary folder under `parent_folder`, and stores the report beside the backups.
///
/// # Errors
/// The report cannot be stored. All other failures are in the report.
pub fn run_test_restore(
    source: &RestoreSource,
    parent_folder: &Path,
    key: &SigningKey,
    zone: ZoneLocation,
    clock: &dyn Clock,
) -> anyhow::Result<TestRestoreReport> {
    let outcome = scrub_and_restore(source, parent_folder, key, clock)
        .unwrap_or_else(|error| TestRestoreOutcome::Failed(format!("{error:#}")));
    let cluster = source.catalog.cluster.clone();
    let region = source.catalog.region.clone();
    let report = TestRestoreReport { cluster, region, at_ms: clock.wall_ms(), outcome, zone };
    report.store(&*source.catalog.store, key).context("the report for the region cannot be stored")?;
    Ok(report)
}

fn scrub_and_restore(
    source: &RestoreSource,
    parent_folder: &Path,
    key: &SigningKey,
    clock: &dyn Clock,
) -> anyhow::Result<TestRestoreOutcome> {
    let Scrub { files, mut damage, .. } = Scrub::run(&source.catalog, clock.wall_ms())?;
    // Damage stays until its backups expire, so it is reported once. Afterwards only a failing restore counts.
    if !damage.is_empty() {
        let reported = reported_failures(&source.catalog, key)?;
        damage.retain(|message| !reported.contains(message));
    }
    ensure!(damage.is_empty(), damage.join("; "));
    let started = clock.monotonic();
    let chain = source.chain()?;
    let started_ms = clock.wall_ms();
    let blobs = scratch::test_restore(source, &chain, None, parent_folder, &|_| {})?.blobs;
    let is_overdue = blobs.missing_since_ms.is_some_and(|since_ms| since_ms + COPY_DELAY_MS_MAX < started_ms);
    ensure!(blobs.damaged.count == 0 && !is_overdue, blobs.notes().join(" "));
    let files = files + blobs.intact;
    let restore_ms = clock.monotonic().saturating_sub(started).as_millis() as u64;
    Ok(TestRestoreOutcome::Restored {
        number: chain.last.number,
        manifest_blake3: chain.last.digest(),
        files,
        restore_ms,
    })
}

/// Returns the texts of the failures that the zone has reported.
fn reported_failures(catalog: &Catalog, key: &SigningKey) -> anyhow::Result<String> {
    let mut text = String::new();
    for name in TestRestoreReport::list_names(&*catalog.store, &catalog.cluster, &catalog.region)? {
        if let Some(TestRestoreReport { outcome: TestRestoreOutcome::Failed(reason), .. }) =
            TestRestoreReport::read(&*catalog.store, &name, &key.verifying_key())?
        {
            text += &reason;
        }
    }
    Ok(text)
}

/// The check of all backups that a point in time within `keep_days` needs.
#[derive(Default)]
struct Scrub {
    files: u64,
    /// The first damage in each chain.
    damage: Vec<String>,
    /// Whether damage was already found in the current chain.
    is_broken: bool,
    /// The backups whose segments are not checked yet.
    unchecked: Vec<Manifest>,
}

impl Scrub {
    fn run(catalog: &Catalog, now_ms: u64) -> Result<Self, ManifestError> {
        let mut scrub = Self::default();
        let mut previous = None;
        let Some(numbers) = catalog.numbers(0)? else { return Ok(scrub) };
        // Skip expired backups, which may be being removed. Older feature versions state no `keep_days`: check all.
        let last = catalog.last_readable(numbers.clone())?.filter(|last| last.keep_days > 0);
        let first = last.map_or(Ok(*numbers.start()), |last| catalog.first_retained(now_ms, last.keep_days))?;
        for (number, manifest) in catalog.manifests(first..=*numbers.end()) {
            // A backup that continues the previous one must name its digest.
            let check_link = |manifest: Manifest| match previous.replace(manifest.digest()) {
                Some(before) if manifest.continues && manifest.previous.as_ref() != Some(&before) => {
                    Err(ManifestError::Gap(catalog.manifest_name(number)))
                }
                _ => Ok(manifest),
            };
            match manifest.and_then(check_link) {
                Ok(manifest) => scrub.unchecked.push(manifest),
                Err(error) => {
                    previous = None;
                    scrub.check_segments(catalog)?;
                    scrub.record_damage(catalog, number, error)?;
                }
            }
            if scrub.unchecked.len() >= MANIFEST_BATCH {
                scrub.check_segments(catalog)?;
            }
        }
        scrub.check_segments(catalog).map(|()| scrub)
    }

    fn check_segments(&mut self, catalog: &Catalog) -> Result<(), ManifestError> {
        let unchecked = std::mem::take(&mut self.unchecked);
        let segments: Vec<&Segment> = unchecked.iter().flat_map(Manifest::segments).collect();
        let mut results = segment::verify(&*catalog.store, &segments);
        for manifest in &unchecked {
            // A full backup begins a new chain.
            self.is_broken &= !manifest.is_full();
            self.files += 1 + manifest.segments().count() as u64;
            for error in results.by_ref().take(manifest.segments().count()).filter_map(Result::err) {
                self.record_damage(catalog, manifest.number, error.into())?;
            }
        }
        Ok(())
    }

    fn record_damage(&mut self, catalog: &Catalog, number: u64, error: ManifestError) -> Result<(), ManifestError> {
        if !error.is_damage() {
            return Err(error);
        }
        // The region may have removed it meanwhile with all before it, because they have expired.
        if !self.is_broken && catalog.numbers(0)?.is_some_and(|numbers| numbers.contains(&number)) {
            self.is_broken = true;
            self.damage.push(catalog.chain_error(number, error).to_string());
        }
        Ok(())
    }
}
