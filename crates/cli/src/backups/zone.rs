//! The backup zone: test restores in rounds, by `holdfast backups test` or by a node with `zone = "backup"`.
//!
//! Invariant: a failed test restore of one region does not skip the other regions of its round, and does not end a zone
//! that repeats its rounds.

use super::options::{DecryptionArgs, LocationArgs, format_age, read_identities, warn_of_missing_blobs};
use crate::terminal::show;
use anyhow::{Context as _, Result, bail, ensure};
use backup::restore::RestoreSource;
use backup::schedule::destination::BucketConfig;
use backup::test_restore::{TestRestoreOutcome, ZoneLocation, machine_id};
use backup::{Catalog, Identities};
use keyring::{SigningKey, VerifyingKey};
use node::config::RootKeyLocation;
use replica::world::SystemClock;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::block_in_place;

/// The shortest interval: every round leaves a report.
const INTERVAL_MS_MIN: u64 = 60_000;
/// The longest pause after a failure.
const RETRY_AFTER_MS: u64 = 3_600_000;
const FIRST_BACKUP_WAIT_SECONDS_MAX: u32 = 600;

/// Opens the backups of all regions. It is called in each round, so that changed credentials take effect.
type OpenSources<'a> = &'a dyn Fn() -> Result<Vec<RestoreSource>>;

/// The configuration of a node in the backup zone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ZoneConfig {
    zone: String,
    /// The site at which it runs, as the regions' settings name it.
    site: Option<String>,
    /// The private key: a file, or a command that gets it from a token or a vault.
    identity: RootKeyLocation,
    data: PathBuf,
    /// The location of the backups: a folder, or `s3://BUCKET/PREFIX`.
    from: String,
    bucket: Option<BucketConfig>,
    every: Option<String>,
    /// The key that each region signs with, by `CLUSTER/REGION`.
    regions: BTreeMap<String, String>,
}

impl ZoneConfig {
    /// Reads the file, and returns it with its interval in milliseconds.
    fn load(path: &Path) -> Result<(Self, u64)> {
        let mut zone: Self =
            toml::from_str(&node::config::read_file(path)?).with_context(|| path.display().to_string())?;
        ensure!(zone.zone == "backup", "zone: only \"backup\" is known; nodes of a region have no such key");
        ensure!(!zone.regions.is_empty(), "regions: at least one, like \"main/eu\" = \"KEY\"");
        let folder = path.parent().unwrap_or(Path::new(""));
        zone.bucket.iter_mut().for_each(|bucket| bucket.resolve_paths(folder));
        zone.data = folder.join(&zone.data);
        if let RootKeyLocation::File(path) = &mut zone.identity {
            *path = folder.join(&*path);
        }
        if !zone.from.contains("://") {
            zone.from = folder.join(&zone.from).display().to_string();
        }
        let interval_ms = parse_interval(zone.every.as_deref().unwrap_or("1d")).context("every")?;
        Ok((zone, interval_ms))
    }

    fn load_identities(&self) -> Result<Arc<Identities>> {
        match &self.identity {
            RootKeyLocation::File(path) => read_identities(path),
            command => match command.source().read_text() {
                Err(encryption::RootKeyError::Command { command, reason }) => bail!("identity: {command}: {reason}"),
                text => Ok(Arc::new(Identities::parse(&text?).context("identity")?)),
            },
        }
    }

    fn open_sources(&self) -> Result<Vec<RestoreSource>> {
        let access = self.bucket.as_ref().map(BucketConfig::load_access).transpose()?;
        let source = |(name, signer): (&String, &String)| {
            let (cluster, region) =
                name.split_once('/').with_context(|| format!("regions.{name}: like \"main/eu\""))?;
            let signer = VerifyingKey::from_base64(signer).with_context(|| format!("regions.{name}"))?;
            let store = backup::open(&self.from, access.as_ref())?;
            let cluster = cluster.into();
            let region = region.into();
            let catalog = Catalog { store, cluster, region, signer };
            Ok(RestoreSource {
                catalog,
                cipher: self.load_identities()?,
                at_ms: None,
                defect: model::PlantedDefect::NONE,
            })
        };
        self.regions.iter().map(source).collect()
    }
}

/// Parses the time between two rounds, to milliseconds.
pub(super) fn parse_interval(text: &str) -> Result<u64> {
    let interval_ms = model::duration::parse(text)?;
    ensure!(interval_ms >= INTERVAL_MS_MIN, "the interval must be at least a minute");
    Ok(interval_ms)
}

/// Checks the configuration of a node in the backup zone.
pub fn check(path: &Path) -> Result<()> {
    let (zone, _) = ZoneConfig::load(path)?;
    zone.open_sources()?;
    announce_signing_key(&*zone.load_identities()?);
    Ok(())
}

/// Runs a node in the backup zone until a signal ends the process.
pub async fn serve(path: &Path) -> Result<()> {
    let (zone, interval_ms) = ZoneConfig::load(path)?;
    let scratch = zone.data.join("rehearsals");
    // Removes the files of an interrupted round.
    let _ = std::fs::remove_dir_all(&scratch);
    std::fs::create_dir_all(&scratch).with_context(|| scratch.display().to_string())?;
    // A zone that starts with its cluster would report the lack of a first backup as a failure.
    for _ in 0..FIRST_BACKUP_WAIT_SECONDS_MAX {
        let is_empty = |source: &RestoreSource| matches!(source.catalog.numbers(0), Ok(None));
        if !block_in_place(|| zone.open_sources().map(|sources| sources.iter().any(is_empty)))? {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    run_rounds(&|| zone.open_sources(), &*zone.load_identities()?, zone.site.as_deref(), &scratch, Some(interval_ms))
        .await
}

pub(super) async fn run(
    backups: &LocationArgs,
    decryption: &DecryptionArgs,
    site: Option<&str>,
    interval_ms: Option<u64>,
) -> Result<()> {
    block_in_place(|| decryption.check_key_location(backups))?;
    run_rounds(
        &|| Ok(vec![decryption.open_source(backups)?]),
        &*decryption.load_identities()?,
        site,
        decryption.scratch_folder(),
        interval_ms,
    )
    .await
}

/// Returns the key that signs reports, and prints its public part.
fn announce_signing_key(identities: &Identities) -> SigningKey {
    let key = identities.signing_key();
    println!(
        "reports count with this line in [backup] of the settings or node.toml: zone = \"{}\"",
        key.verifying_key().to_base64()
    );
    key
}

/// Tests all regions once, or repeatedly at the interval `interval_ms`. Then a failed round is printed and retried.
async fn run_rounds(
    sources: OpenSources<'_>,
    identities: &Identities,
    site: Option<&str>,
    scratch: &Path,
    interval_ms: Option<u64>,
) -> Result<()> {
    // Invalid options end the command now; a location that is unreachable later only fails a round.
    block_in_place(sources)?;
    let key = announce_signing_key(identities);
    loop {
        let result = block_in_place(|| {
            let failures = sources()?.into_iter().filter_map(|source| test_restore(&source, scratch, &key, site).err());
            let failures: Vec<String> = failures.map(|error| format!("{error:#}")).collect();
            ensure!(failures.is_empty(), failures.join("\n"));
            Ok(())
        });
        let Some(mut pause_ms) = interval_ms else { return result };
        if let Err(error) = result {
            eprintln!("holdfast: {error:#}");
            pause_ms = pause_ms.min(RETRY_AFTER_MS);
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

fn test_restore(source: &RestoreSource, scratch: &Path, key: &SigningKey, site: Option<&str>) -> Result<()> {
    let location = ZoneLocation { site: site.map(str::to_owned), machine: machine_id() };
    let region = &source.catalog.region;
    match backup::restore::zone::run_test_restore(source, scratch, key, location, &SystemClock::new())?.outcome {
        TestRestoreOutcome::Restored { number, files, restore_ms, .. } => {
            let seconds = restore_ms as f64 / 1_000.0;
            let last = source.catalog.manifest(number)?;
            if last.recipients.is_some() {
                warn_of_missing_blobs(&source.catalog, last.full..=number)?;
            }
            let age = format_age(&last);
            println!("{region}: {files} files were checked, and backup {number} was restored in {seconds:.1} s; {age}");
            Ok(())
        }
        TestRestoreOutcome::Failed(reason) => {
            bail!("the test restore failed, which is reported to {region}: {}", show::sanitise(&reason))
        }
    }
}
