//! `holdfast backups`: shows the schedule of backups, and creates, lists, verifies, describes and tests them.
//!
//! Invariant: `create` succeeds only once the copying of recordings has reached its backup too, and `list` fails if a
//! manifest is damaged or missing.

use super::options::{DecryptionArgs, LocationArgs, advance_progress, format_age, progress_bar, warn_of_missing_blobs};
use super::zone;
use crate::connection::{Remote, Response};
use crate::terminal::show::{self, cells, format_time, sanitise, span};
use anyhow::{Context as _, Result, bail, ensure};
use backup::restore::scratch;
use backup::types::{LastBackup, RecordingBackups};
use backup::{Catalog, Manifest, ManifestError};
use clap::Subcommand;
use serde_json::json;
use std::time::Duration;
use tokio::task::block_in_place;

/// The time for which `create` waits.
const CREATE_TIMEOUT: Duration = Duration::from_secs(600);
/// The most by which an existing backup's timestamp can be ahead of the request for a new one, if the clocks are right.
const CLOCK_AHEAD_MS_MAX: u64 = 10_000;
/// The number of damaged backups that `list` names.
const ERRORS_SHOWN_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Commands for backups.
#[derive(Subcommand)]
pub enum Command {
    /// Show how often the region is backed up, and the last backup.
    Status {
        /// Show the recovery point objectives that the interval follows from.
        #[arg(long)]
        explain: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Back the region up now, and wait for it.
    Create {
        /// Make a full backup, which depends on no earlier one.
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// List the backups of a region.
    List {
        #[command(flatten)]
        backups: LocationArgs,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Check that a region can be restored. With --identity everything is decrypted and rebuilt in a temporary folder;
    /// without it, the files are compared with their manifests.
    Verify {
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
    },
    /// In the backup zone: print the cluster.toml of the nodes and regions that the cluster had, for a restore.
    Describe {
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
    },
    /// In the backup zone: check every file that is kept, test a restore of the last backup, and leave a
    /// signed report for the region, whose audit log and metrics then have it.
    Test {
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        /// Keep running, and repeat it at this interval, such as 1d.
        #[arg(long, value_name = "DURATION", value_parser = zone::parse_interval, conflicts_with = "at")]
        every: Option<u64>,
        /// The site at which this runs, for the report.
        #[arg(long)]
        site: Option<String>,
    },
}

pub async fn run(command: &Command) -> Result<()> {
    match command {
        Command::Status { explain, remote } => status(remote, *explain).await,
        Command::Create { full, remote } => create(remote, *full).await,
        Command::List { backups, json } => block_in_place(|| list(&backups.open_catalog()?, *json)),
        Command::Verify { backups, decryption } => block_in_place(|| verify(backups, decryption)),
        Command::Describe { backups, decryption } => block_in_place(|| describe(backups, decryption)),
        Command::Test { backups, decryption, every, site } => {
            zone::run(backups, decryption, site.as_deref(), *every).await
        }
    }
}

async fn status(remote: &Remote, explain: bool) -> Result<()> {
    let response = remote.connect().await?.get("/v1/backups").await?;
    if remote.json {
        return remote.print(&response, |()| String::new());
    }
    let status: backup::types::Backups = response.parse()?;
    let region = status.region;
    let interval = span(status.every_seconds * 1_000);
    let destination = status.to.with_context(|| {
        format!("region {region} is not backed up: add a section [backup] to node.toml of its nodes")
    })?;
    println!("region {region} is backed up to {destination} every {interval} while there is something new");
    println!("full backups every {} days, kept for {} days", status.full_every_days, status.keep_days);
    println!("signed with {}", status.signer);
    let [site, environment] =
        [status.site, status.environment].map(|item| sanitise(item.as_deref().unwrap_or("not stated")));
    let lock = status.lock_days.map_or_else(|| "none known".into(), |days| format!("{days} days"));
    println!("site: {site}; environment: {environment}; object lock: {lock}");
    status.concerns.iter().for_each(|concern| println!("warning: {concern}"));
    if explain {
        let rows = status.classes.iter().map(|item| {
            cells![format!("{} {}", item.class, item.name), span(item.recovery_point_seconds * 1_000), item.tenants]
        });
        println!("{}", show::table(["class", "may lose", "tenants"], rows));
        println!(
            "The interval is half of the shortest time that a tenant's class may lose, from 4 seconds to an hour."
        );
    }
    match status.last {
        None => println!("there is no backup yet"),
        Some(last) => println!("last backup: {} at {}, {} bytes", last.number, format_time(last.moment_ms), last.bytes),
    }
    if let Some(recordings) = &status.recordings {
        println!("recordings are copied up to backup {}", recordings.through);
        recording_warnings(recordings).iter().for_each(|warning| println!("{warning}"));
    }
    status.failed.map_or(Ok(()), |reason| bail!("the latest attempt failed: {reason}"))
}

/// Describes the recordings that the backups lack.
fn recording_warnings(RecordingBackups { missing, purged, failed, .. }: &RecordingBackups) -> Vec<String> {
    let warnings = [
        (*missing > 0).then(|| {
            format!("warning: files of recordings or events that are missing, and are tried again: {missing}")
        }),
        (*purged > 0).then(|| {
            format!(
                "note: files that were deleted or given up before they were copied: {purged}. Only a restore to a \
                 moment at which they existed lacks them; there is nothing to do."
            )
        }),
        failed.as_ref().map(|reason| format!("warning: the last failure to copy recordings: {}", sanitise(reason))),
    ];
    warnings.into_iter().flatten().collect()
}

async fn create(remote: &Remote, is_full: bool) -> Result<()> {
    let client = remote.connect().await?;
    let before: backup::types::Backups =
        client.post_empty(if is_full { "/v1/backups?full=true" } else { "/v1/backups" }).await?.parse()?;
    // A backup that was already running lacks the last writes, so wait for one that covers the time of the request. If
    // the node does not report that time, any later backup counts. An existing backup that a wrong clock has dated
    // after the request never counts.
    let is_ahead = |last: &&LastBackup| before.requested_ms.is_some_and(|ms| last.moment_ms > ms + CLOCK_AHEAD_MS_MAX);
    let misdated = before.last.as_ref().filter(is_ahead).map(|last| last.number);
    let is_new = |last: &LastBackup| match before.requested_ms {
        _ if Some(last.number) == misdated => false,
        Some(requested_ms) => requested_ms <= if is_full { last.full_ms } else { last.moment_ms },
        None => before.last.as_ref().is_none_or(|earlier| last.number > earlier.number),
    };
    let completed = async {
        // The first backup that covers the request, and its number. Its recordings are copied after it.
        let mut completed = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut response = client.get("/v1/backups").await?;
            let status: backup::types::Backups = response.parse()?;
            // An unchanged `failed_ms` is a failure from before the request, which is ignored.
            if let Some(reason) = status.failed.filter(|_| status.failed_ms != before.failed_ms) {
                bail!("the backup failed, and will be retried: {reason}");
            }
            if let Some(last) = status.last.as_ref().filter(|last| completed.is_none() && is_new(last)) {
                completed = Some((Response(response.0["last"].take()), last.number));
            }
            let through = status.recordings.as_ref().map_or(u64::MAX, |recordings| recordings.through);
            if let Some((last, _)) = completed.take_if(|(_, number)| *number <= through) {
                status.recordings.iter().flat_map(recording_warnings).for_each(|warning| eprintln!("{warning}"));
                return Ok(last);
            }
        }
    };
    let last = tokio::time::timeout(CREATE_TIMEOUT, completed)
        .await
        .context("the backup is still running: see `holdfast backups status`")??;
    if remote.json {
        // One line, so that scripts can append it to a log.
        println!("{}", last.0);
        return Ok(());
    }
    remote.print(&last, |last: LastBackup| {
        format!("backup {} of {}: {} bytes", last.number, format_time(last.moment_ms), last.bytes)
    })
}

/// Lists the backups, and fails afterwards if one is damaged or missing.
fn list(catalog: &Catalog, as_json: bool) -> Result<()> {
    let mut manifests = Vec::<Manifest>::new();
    let mut errors = Vec::new();
    for (number, result) in catalog.numbers(0)?.into_iter().flat_map(|numbers| catalog.manifests(numbers)) {
        match result {
            Ok(manifest) => {
                // A backup that continues its predecessor records the predecessor's digest.
                let previous = manifests.last().filter(|previous| manifest.continues && previous.number + 1 == number);
                let is_gap = previous.is_some_and(|previous| manifest.previous != Some(previous.digest()));
                errors.extend(is_gap.then(|| ManifestError::Gap(catalog.manifest_name(number))));
                manifests.push(manifest);
            }
            Err(error) if error.is_damage() => errors.push(error),
            Err(error) => return Err(error.into()),
        }
    }
    let view = |manifest: &Manifest| {
        json!({"number": manifest.number, "full": manifest.is_full(), "moment_ms": manifest.timestamp_ms, "bytes": manifest.size_bytes(),
            "node": manifest.node, "blake3": manifest.digest(), "continues": manifest.continues})
    };
    let row = |manifest: &Manifest| {
        let kind = match (manifest.is_full(), manifest.continues || manifest.number == 1) {
            (false, _) => "increment",
            (true, true) => "full",
            (true, false) => "full, after a gap",
        };
        cells![manifest.number, backup::format_time(manifest.timestamp_ms), kind, manifest.size_bytes(), manifest.node]
    };
    match as_json {
        true => println!("{}", serde_json::to_string_pretty(&manifests.iter().map(view).collect::<Vec<_>>())?),
        false => println!("{}", show::table(["backup", "moment", "kind", "bytes", "by"], manifests.iter().map(row))),
    }
    if manifests.is_empty() && errors.is_empty() {
        eprintln!("{} has no backup of {}/{}", catalog.store.location(), catalog.cluster, catalog.region);
    }
    errors.iter().take(ERRORS_SHOWN_MAX).for_each(|error| eprintln!("{error}"));
    if let Some(last) = manifests.last().filter(|last| errors.is_empty() && last.recipients.is_some()) {
        warn_of_missing_blobs(catalog, last.full..=last.number)?;
    }
    ensure!(
        errors.is_empty(),
        "damaged or missing backups: {}; each blocks restores up to the next full backup",
        errors.len()
    );
    Ok(())
}

fn describe(backups: &LocationArgs, decryption: &DecryptionArgs) -> Result<()> {
    decryption.check_key_location(backups)?;
    print!(
        "{}",
        scratch::cluster_description(&decryption.open_source(backups)?, decryption.scratch_folder())?.to_toml()
    );
    Ok(())
}

/// Checks the `chain` for a point in time: a full backup and its increments. With a private key (`source`) it is
/// restored into a temporary folder; without one, its files are only compared with their manifests.
fn verify(backups: &LocationArgs, decryption: &DecryptionArgs) -> Result<()> {
    let open = || decryption.check_key_location(backups).and_then(|_| decryption.open_source(backups));
    let source = decryption.identity.is_some().then(open).transpose()?;
    let catalog = source.as_ref().map_or_else(|| backups.open_catalog(), |source| Ok(source.catalog.clone()))?;
    let chain = catalog.chain(source.as_ref().map_or(backups.at, |source| source.at_ms))?;
    let bar = progress_bar("checking", chain.size_bytes())?;
    let number = chain.last.number;
    let progress = |size_bytes| advance_progress(&bar, size_bytes);
    let result = match &source {
        Some(source) => scratch::test_restore(source, &chain, None, decryption.scratch_folder(), &progress)
            .map(|report| Some(report.blobs)),
        None => backup::restore::verify_chain(&catalog, &chain, &progress).map(|()| None),
    };
    bar.finish_and_clear();
    let outcome = match result? {
        Some(blobs) => {
            let notes = blobs.notes();
            ensure!(notes.is_empty(), "backup {number}: the records can be restored. {}", sanitise(&notes.join(" ")));
            "all files are there and as they were written, and what comes out is what was backed up"
        }
        None if chain.last.recipients.is_some() && warn_of_missing_blobs(&catalog, chain.links[0].number..=number)? => {
            "the files of the records are as they were written; --identity shows whether a restore lacks recordings"
        }
        None => {
            "all files are there and as they were written; only a restore with --identity proves that they open, and that they \
                 continue each other"
        }
    };
    println!("backup {number}: {outcome}");
    println!("{}", format_age(&chain.last));
    Ok(())
}
