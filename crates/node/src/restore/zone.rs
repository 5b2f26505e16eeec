//! The work of a backup zone: checks every file that is kept, restores the last backup for a test, and reports it.

use super::{Source, scratch};
use ::backup::rehearsal::{Outcome, Rehearsal};
use ::backup::{Manifest, ManifestError, segment};
use anyhow::Context as _;
use keyring::SigningKey;
use model::time::Clock;
use std::path::Path;

/// Rehearses once, and leaves the report beside the backups.
///
/// # Errors
/// The report cannot be stored. All other failures are in the report.
pub fn rehearse(source: &Source, in_folder: &Path, key: &SigningKey, clock: &dyn Clock) -> anyhow::Result<Rehearsal> {
    let outcome = restore(source, in_folder, clock).unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
    let (cluster, region) = (source.cluster.clone(), source.region.clone());
    let report = Rehearsal { cluster, region, at_ms: clock.wall_ms(), outcome };
    report.store(&*source.store, key).context("the report for the region cannot be stored")?;
    Ok(report)
}

fn restore(source: &Source, in_folder: &Path, clock: &dyn Clock) -> anyhow::Result<Outcome> {
    let files = scrub(source)?;
    let (began, chain) = (clock.monotonic(), source.chain()?);
    scratch::rehearse(source, &chain, in_folder, &|_| {})?;
    let last = chain.last().context("there is no backup")?;
    let restore_ms = clock.monotonic().saturating_sub(began).as_millis() as u64;
    Ok(Outcome::Restored { number: last.number, manifest_blake3: last.digest(), files, restore_ms })
}

/// Checks all backups that are kept, also those that only earlier moments need. Returns the number of their files.
fn scrub(source: &Source) -> anyhow::Result<u64> {
    let names = || Manifest::names(&*source.store, &source.cluster, &source.region);
    let (mut files, mut previous) = (0, None);
    for name in names()? {
        match check(source, &name, previous.take()) {
            Ok(manifest) => {
                files += 1 + manifest.segments().count() as u64;
                previous = Some(manifest.digest());
            }
            // The region has removed it meanwhile with all before it, because they have expired.
            Err(_) if names()?.first().is_some_and(|first| *first > name) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

fn check(source: &Source, name: &str, previous: Option<String>) -> anyhow::Result<Manifest> {
    let manifest = Manifest::read(&*source.store, name, &source.signer)?;
    if previous.is_some() && previous != manifest.previous {
        return Err(ManifestError::Gap(name.to_owned()).into());
    }
    manifest.segments().try_for_each(|segment| segment::check(&*source.store, segment))?;
    Ok(manifest)
}
