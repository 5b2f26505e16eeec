//! `holdfast backup`: shows the schedule of backups, has one made, and lists and checks them.

pub mod options;
pub mod zone;

use crate::remote::Remote;
use crate::show;
use anyhow::{Context as _, Result, bail, ensure};
use backup::{Catalog, Manifest, ManifestError};
use clap::Subcommand;
use holdfast_client::Method;
use indicatif::{ProgressBar, ProgressStyle};
use model::time::Clock as _;
use node::restore::scratch;
use node::world::SystemClock;
use options::{Backups, Opening};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::block_in_place;

/// The time for which `backup now` waits.
const MADE_WITHIN: Duration = Duration::from_secs(600);
/// The number of damaged backups that `backup list` names.
const FAULTS_SHOWN: usize = 10;
const POLL: Duration = Duration::from_millis(500);

/// Commands for backups.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum BackupCommand {
    /// Show how often the region is backed up, and the last backup.
    Plan {
        /// Show from which recovery points the interval follows.
        #[arg(long)]
        explain: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Back the region up now, and wait for it.
    Now {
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
    /// without it, the files are compared with what was noted when they were written.
    Verify {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
    },
    /// Do the work of the backup zone: check every file that is kept, restore the last backup for a test, and leave a
    /// signed report for the region, whose audit log and metrics then have it.
    Zone {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
        /// Keep running, and do it again after this time, such as 1d.
        #[arg(long, value_name = "SPAN", value_parser = zone::interval, conflicts_with = "at")]
        every: Option<u64>,
    },
}

/// Returns a bar for this many bytes.
pub fn bar(doing: &'static str, size_bytes: u64) -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("{prefix} {bar:30} {bytes} of {total_bytes}, {eta} left")?;
    Ok(ProgressBar::new(size_bytes).with_style(style).with_prefix(doing))
}

/// Runs a command.
pub async fn run(command: &BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Plan { explain, remote } => plan(remote, *explain).await,
        BackupCommand::Now { full, remote } => now(remote, *full).await,
        BackupCommand::List { backups, json } => block_in_place(|| list(&backups.catalog()?, *json)),
        BackupCommand::Verify { backups, opening } => block_in_place(|| verify(backups, opening)),
        BackupCommand::Zone { backups, opening, every } => zone::run(backups, opening, *every).await,
    }
}

async fn plan(remote: &Remote, explain: bool) -> Result<()> {
    let found = remote.connect().await?.get("/v1/backups").await?;
    if remote.json {
        println!("{}", serde_json::to_string_pretty(&found)?);
        return Ok(());
    }
    let Some(to) = found["to"].as_str() else {
        bail!(
            "region {} is not backed up: add a section [backup] to node.toml of its nodes",
            show::text(&found["region"])
        );
    };
    let every = show::span(found["every_seconds"].as_u64().unwrap_or(0) * 1_000);
    println!("region {} is backed up to {to} every {every} while there is something new", show::text(&found["region"]));
    println!("full backups every {} days, kept for {} days", found["full_every_days"], found["keep_days"]);
    println!("signed with {}", show::text(&found["signer"]));
    let stated = |name: &str| found[name].as_str().map_or_else(|| "not stated".into(), show::plain);
    let lock = found["lock_days"].as_u64().map_or_else(|| "none known".into(), |days| format!("{days} days"));
    println!("site: {}; environment: {}; object lock: {lock}", stated("site"), stated("environment"));
    found["concerns"].as_array().into_iter().flatten().for_each(|concern| println!("warning: {}", show::text(concern)));
    if explain {
        let classes = found["classes"].as_array().into_iter().flatten();
        let rows = classes.map(|class| {
            let point = show::span(class["recovery_point_seconds"].as_u64().unwrap_or(0) * 1_000);
            [format!("{} {}", class["class"], show::text(&class["name"])), point, show::text(&class["tenants"])]
        });
        println!("{}", show::table(["class", "may lose", "tenants"], rows));
        println!(
            "The interval is half of the shortest time that a tenant's class may lose, from 4 seconds to an hour."
        );
    }
    match &found["last"] {
        Value::Null => println!("there is no backup yet"),
        last => {
            println!("last backup: {} at {}, {} bytes", last["number"], show::time(&last["moment_ms"]), last["bytes"])
        }
    }
    match found["failed"].as_str() {
        Some(reason) => bail!("the latest attempt failed: {reason}"),
        None => Ok(()),
    }
}

async fn now(remote: &Remote, is_full: bool) -> Result<()> {
    let client = remote.connect().await?;
    let before = client.ask(Method::POST, if is_full { "/v1/backups?full=true" } else { "/v1/backups" }, None).await?;
    let made = async {
        loop {
            tokio::time::sleep(POLL).await;
            let found = client.get("/v1/backups").await?;
            if let Some(reason) = found["failed"].as_str()
                && found["failed_ms"] != before["failed_ms"]
            {
                bail!("the backup failed, and is tried again: {reason}");
            }
            // A backup that was under way lacks the last writes before the request.
            let covered_ms = found["last"][if is_full { "full_ms" } else { "moment_ms" }].as_u64();
            let is_later = found["last"]["number"].as_u64() > before["last"]["number"].as_u64();
            if before["requested_ms"].as_u64().map_or(is_later, |requested_ms| covered_ms >= Some(requested_ms)) {
                return Ok(found["last"].clone());
            }
        }
    };
    let last = tokio::time::timeout(MADE_WITHIN, made).await.context("the backup takes long, and goes on")??;
    if remote.json {
        println!("{last}");
    } else {
        println!("backup {} of {}: {} bytes", last["number"], show::time(&last["moment_ms"]), last["bytes"]);
    }
    Ok(())
}

/// Lists the backups, and fails afterwards if one is damaged or missing.
fn list(catalog: &Catalog, as_json: bool) -> Result<()> {
    let (mut manifests, mut faults) = (Vec::<Manifest>::new(), Vec::new());
    for (number, found) in catalog.numbers(0)?.into_iter().flat_map(|numbers| catalog.manifests(numbers)) {
        match found {
            Ok(one) => {
                let before = manifests.last().filter(|before| one.continues && before.number + 1 == number);
                let is_gap = before.is_some_and(|before| one.previous != Some(before.digest()));
                faults.extend(is_gap.then(|| ManifestError::Gap(catalog.name(number))));
                manifests.push(one);
            }
            Err(error) if error.is_damage() => faults.push(error),
            Err(error) => return Err(error.into()),
        }
    }
    let view = |one: &Manifest| {
        json!({"number": one.number, "full": one.is_full(), "moment_ms": one.moment_ms, "bytes": one.size_bytes(),
            "node": one.node, "blake3": one.digest()})
    };
    let row = |one: &Manifest| {
        let kind = match (one.is_full(), one.continues || one.number == 1) {
            (false, _) => "increment",
            (true, true) => "full",
            (true, false) => "full, after a gap",
        };
        [
            one.number.to_string(),
            backup::time(one.moment_ms),
            kind.into(),
            one.size_bytes().to_string(),
            one.node.clone(),
        ]
    };
    match as_json {
        true => println!("{}", serde_json::to_string_pretty(&manifests.iter().map(view).collect::<Vec<_>>())?),
        false => println!("{}", show::table(["backup", "moment", "kind", "bytes", "by"], manifests.iter().map(row))),
    }
    if manifests.is_empty() && faults.is_empty() {
        eprintln!("{} has no backup of {}/{}", catalog.store.place(), catalog.cluster, catalog.region);
    }
    faults.iter().take(FAULTS_SHOWN).for_each(|fault| eprintln!("{fault}"));
    ensure!(
        faults.is_empty(),
        "damaged or missing backups: {}; each blocks the moments up to the next full one",
        faults.len()
    );
    Ok(())
}

fn verify(backups: &Backups, opening: &Opening) -> Result<()> {
    let source = opening.identity.is_some().then(|| opening.source(backups)).transpose()?;
    let catalog = source.as_ref().map_or_else(|| backups.catalog(), |source| Ok(source.catalog.clone()))?;
    let chain = catalog.chain(source.as_ref().map_or(backups.at, |source| source.at_ms))?;
    let bar = bar("checking", chain.size_bytes())?;
    let result = match &source {
        Some(source) => scratch::rehearse(source, &chain, None, opening.scratch(), &|size_bytes| bar.inc(size_bytes))
            .map(|_| ", and what comes out is what was backed up"),
        None => node::restore::check(&catalog, &chain, &|size_bytes| bar.inc(size_bytes))
            .map(|()| "; only a restore with --identity proves that they open"),
    };
    bar.finish_and_clear();
    println!("backup {}: all files are there and as they were written{}", chain.last.number, result?);
    println!("{}", age(&chain.last));
    Ok(())
}

/// Says how old a backup is. Nothing at its place shows that later ones were removed.
fn age(of: &Manifest) -> String {
    let age_ms = SystemClock::new().wall_ms().saturating_sub(of.moment_ms);
    format!("it is of {}, {} ago", backup::time(of.moment_ms), show::span(age_ms - age_ms % 1_000))
}
