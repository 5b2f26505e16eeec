//! `holdfast backups`: shows the schedule of backups, and creates, lists, verifies, describes and tests them.
//!
//! Invariant: `create` succeeds only once the copying of recordings has reached its backup too, and `list` fails if a
//! manifest is damaged or missing.

use super::options::{Backups, Opening, advance, age, bar, warn_of_absent};
use super::zone;
use crate::connection::{Remote, Response};
use crate::terminal::show::{self, cells, plain, span, time};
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
const AHEAD_MS_MAX: u64 = 10_000;
/// The number of damaged backups that `list` names.
const FAULTS_SHOWN: usize = 10;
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
        backups: Backups,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Check that a region can be restored. With --identity everything is decrypted and rebuilt in a temporary folder;
    /// without it, the files are compared with their manifests.
    Verify {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
    },
    /// In the backup zone: print the cluster.toml of the nodes and regions that the cluster had, for a restore.
    Describe {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
    },
    /// In the backup zone: check every file that is kept, test a restore of the last backup, and leave a
    /// signed report for the region, whose audit log and metrics then have it.
    Test {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
        /// Keep running, and repeat it at this interval, such as 1d.
        #[arg(long, value_name = "DURATION", value_parser = zone::interval, conflicts_with = "address_hop")]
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
        Command::List { backups, json } => block_in_place(|| list(&backups.catalog()?, *json)),
        Command::Verify { backups, opening } => block_in_place(|| verify(backups, opening)),
        Command::Describe { backups, opening } => block_in_place(|| describe(backups, opening)),
        Command::Test { backups, opening, every, site } => zone::run(backups, opening, site.as_deref(), *every).await,
    }
}

async fn status(remote: &Remote, explain: bool) -> Result<()> {
    let response = remote.connect().await?.get("/v1/backups").await?;
    if remote.json {
        return remote.print(&response, |()| String::new());
    }
    let found: backup::types::Backups = response.read()?;
    let region = found.region;
    let every = span(found.every_seconds * 1_000);
    let to = found.to.with_context(|| {
        format!("region {region} is not backed up: add a section [backup] to node.toml of its nodes")
    })?;
    println!("region {region} is backed up to {to} every {every} while there is something new");
    println!("full backups every {} days, kept for {} days", found.full_every_days, found.keep_days);
    println!("signed with {}", found.signer);
    let [site, environment] = [found.site, found.environment].map(|one| plain(one.as_deref().unwrap_or("not stated")));
    let lock = found.lock_days.map_or_else(|| "none known".into(), |days| format!("{days} days"));
    println!("site: {site}; environment: {environment}; object lock: {lock}");
    found.concerns.iter().for_each(|concern| println!("warning: {concern}"));
    if explain {
        let rows = found.classes.iter().map(|one| {
            cells![format!("{} {}", one.class, one.name), span(one.recovery_point_seconds * 1_000), one.tenants]
        });
        println!("{}", show::table(["class", "may lose", "tenants"], rows));
        println!(
            "The interval is half of the shortest time that a tenant's class may lose, from 4 seconds to an hour."
        );
    }
    match found.last {
        None => println!("there is no backup yet"),
        Some(last) => println!("last backup: {} at {}, {} bytes", last.number, time(last.moment_ms), last.bytes),
    }
    if let Some(recordings) = &found.recordings {
        println!("recordings are copied up to backup {}", recordings.through);
        remarks(recordings).iter().for_each(|remark| println!("{remark}"));
    }
    found.failed.map_or(Ok(()), |reason| bail!("the latest attempt failed: {reason}"))
}

/// Describes the recordings that the backups lack.
fn remarks(RecordingBackups { missing, purged, failed, .. }: &RecordingBackups) -> Vec<String> {
    let all = [
        (*missing > 0).then(|| {
            format!("warning: files of recordings or events that are missing, and are tried again: {missing}")
        }),
        (*purged > 0).then(|| {
            format!(
                "note: files that were deleted or given up before they were copied: {purged}. Only a restore to a \
                 moment at which they existed lacks them; there is nothing to do."
            )
        }),
        failed.as_ref().map(|reason| format!("warning: the last failure to copy recordings: {}", plain(reason))),
    ];
    all.into_iter().flatten().collect()
}

async fn create(remote: &Remote, is_full: bool) -> Result<()> {
    let client = remote.connect().await?;
    let before: backup::types::Backups =
        client.trigger(if is_full { "/v1/backups?full=true" } else { "/v1/backups" }).await?.read()?;
    // A backup that was already running lacks the last writes, so wait for one that covers the time of the request. If
    // the node does not report that time, any later backup counts. An existing backup that a wrong clock has dated
    // after the request never counts.
    let is_ahead = |last: &&LastBackup| before.requested_ms.is_some_and(|ms| last.moment_ms > ms + AHEAD_MS_MAX);
    let misdated = before.last.as_ref().filter(is_ahead).map(|last| last.number);
    let is_new = |last: &LastBackup| match before.requested_ms {
        _ if Some(last.number) == misdated => false,
        Some(requested_ms) => requested_ms <= if is_full { last.full_ms } else { last.moment_ms },
        None => before.last.as_ref().is_none_or(|earlier| last.number > earlier.number),
    };
    let made = async {
        // The first backup that covers the request, and its number. Its recordings are copied after it.
        let mut made = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut response = client.get("/v1/backups").await?;
            let found: backup::types::Backups = response.read()?;
            // An unchanged `failed_ms` is a failure from before the request, which is ignored.
            if let Some(reason) = found.failed.filter(|_| found.failed_ms != before.failed_ms) {
                bail!("the backup failed, and will be retried: {reason}");
            }
            if let Some(last) = found.last.as_ref().filter(|last| made.is_none() && is_new(last)) {
                made = Some((Response(response.0["last"].take()), last.number));
            }
            let through = found.recordings.as_ref().map_or(u64::MAX, |recordings| recordings.through);
            if let Some((last, _)) = made.take_if(|(_, number)| *number <= through) {
                found.recordings.iter().flat_map(remarks).for_each(|remark| eprintln!("{remark}"));
                return Ok(last);
            }
        }
    };
    let last = tokio::time::timeout(CREATE_TIMEOUT, made)
        .await
        .context("the backup is still running: see `holdfast backups status`")??;
    if remote.json {
        // One line, so that scripts can append it to a log.
        println!("{}", last.0);
        return Ok(());
    }
    remote.print(&last, |last: LastBackup| {
        format!("backup {} of {}: {} bytes", last.number, time(last.moment_ms), last.bytes)
    })
}

/// Lists the backups, and fails afterwards if one is damaged or missing.
fn list(catalog: &Catalog, as_json: bool) -> Result<()> {
    let mut manifests = Vec::<Manifest>::new();
    let mut faults = Vec::new();
    for (number, found) in catalog.numbers(0)?.into_iter().flat_map(|numbers| catalog.manifests(numbers)) {
        match found {
            Ok(one) => {
                // A backup that continues its predecessor names that one's digest.
                let before = manifests.last().filter(|before| one.continues && before.number + 1 == number);
                let is_gap = before.is_some_and(|before| one.previous != Some(before.digest()));
                faults.extend(is_gap.then(|| ManifestError::Gap(catalog.manifest_name(number))));
                manifests.push(one);
            }
            Err(error) if error.is_damage() => faults.push(error),
            Err(error) => return Err(error.into()),
        }
    }
    let view = |one: &Manifest| {
        json!({"number": one.number, "full": one.is_full(), "moment_ms": one.timestamp_ms, "bytes": one.size_bytes(),
            "node": one.node, "blake3": one.digest(), "continues": one.continues})
    };
    let row = |one: &Manifest| {
        let kind = match (one.is_full(), one.continues || one.number == 1) {
            (false, _) => "increment",
            (true, true) => "full",
            (true, false) => "full, after a gap",
        };
        cells![one.number, backup::format_time(one.timestamp_ms), kind, one.size_bytes(), one.node]
    };
    match as_json {
        true => println!("{}", serde_json::to_string_pretty(&manifests.iter().map(view).collect::<Vec<_>>())?),
        false => println!("{}", show::table(["backup", "moment", "kind", "bytes", "by"], manifests.iter().map(row))),
    }
    if manifests.is_empty() && faults.is_empty() {
        eprintln!("{} has no backup of {}/{}", catalog.store.location(), catalog.cluster, catalog.region);
    }
    faults.iter().take(FAULTS_SHOWN).for_each(|fault| eprintln!("{fault}"));
    if let Some(last) = manifests.last().filter(|last| faults.is_empty() && last.recipients.is_some()) {
        warn_of_absent(catalog, last.full..=last.number)?;
    }
    ensure!(
        faults.is_empty(),
        "damaged or missing backups: {}; each blocks restores up to the next full backup",
        faults.len()
    );
    Ok(())
}

fn describe(backups: &Backups, opening: &Opening) -> Result<()> {
    opening.check_place(backups)?;
    print!("{}", scratch::cluster_description(&opening.source(backups)?, opening.scratch())?.to_toml());
    Ok(())
}

/// Checks the `chain` for a point in time: a full backup and its increments. With a private key (`source`) it is
/// restored into a temporary folder; without one, its files are only compared with their manifests.
fn verify(backups: &Backups, opening: &Opening) -> Result<()> {
    let open = || opening.check_place(backups).and_then(|_| opening.source(backups));
    let source = opening.identity.is_some().then(open).transpose()?;
    let catalog = source.as_ref().map_or_else(|| backups.catalog(), |source| Ok(source.catalog.clone()))?;
    let chain = catalog.chain(source.as_ref().map_or(backups.at, |source| source.at_ms))?;
    let bar = bar("checking", chain.size_bytes())?;
    let number = chain.last.number;
    let progress = |size_bytes| advance(&bar, size_bytes);
    let result = match &source {
        Some(source) => {
            scratch::test_restore(source, &chain, None, opening.scratch(), &progress).map(|done| Some(done.blobs))
        }
        None => backup::restore::verify_chain(&catalog, &chain, &progress).map(|()| None),
    };
    bar.finish_and_clear();
    let outcome = match result? {
        Some(blobs) => {
            let faults = blobs.notes();
            ensure!(faults.is_empty(), "backup {number}: the records can be restored. {}", plain(&faults.join(" ")));
            "all files are there and as they were written, and what comes out is what was backed up"
        }
        None if chain.last.recipients.is_some() && warn_of_absent(&catalog, chain.links[0].number..=number)? => {
            "the files of the records are as they were written; --identity shows whether a restore lacks recordings"
        }
        None => {
            "all files are there and as they were written; only a restore with --identity proves that they open, and that they \
                 continue each other"
        }
    };
    println!("backup {number}: {outcome}");
    println!("{}", age(&chain.last));
    Ok(())
}
