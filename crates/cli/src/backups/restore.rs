//! `holdfast restore`: restores a region, or parts of one into a running cluster, and hands keys over for a restore.
//!
//! Invariant: a restore into a running cluster checks the location of the private key before it writes anything, and a
//! handover is written only after a test restore has succeeded.

use super::options::{DecryptionArgs, HandoverScope, LocationArgs, STRICT_MODE_ERROR, advance_progress, progress_bar};
use super::{events, recordings, tables, tenant};
use crate::connection::{Client, Remote};
use crate::data::name::TableName;
use crate::terminal::show::sanitise;
use anyhow::{Context as _, Result};
use backup::restore::scratch::RestoredTenant;
use backup::restore::{RestoreSource, scratch};
use backup::{Recipients, format_time};
use clap::Subcommand;
use iam::types::StrictView;
use node::host::restore::RegionRestore;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use tokio::task::block_in_place;

/// Commands that restore backups.
#[derive(Subcommand)]
pub enum Command {
    /// Restore a region into the empty data folder of its first node. After all disks of the cluster were lost, do so in each
    /// region, start one of these nodes, and then all other nodes with --rejoin. If it is interrupted, run it again to
    /// continue.
    #[command(after_help = "Example:\n  \
        holdfast restore region --config node.toml --identity once.key --handover eu.handover")]
    Region {
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        /// Restore into a temporary folder, and remove it again.
        #[arg(long)]
        dry_run: bool,
        /// Restore a copy that may run beside the original: it writes no backups, notifies nobody, and connects to no
        /// other node.
        #[arg(long, conflicts_with = "dry_run")]
        trial: bool,
    },
    /// In the backup zone: test a restore, and encrypt the keys of the files that it reads for a node, so that the private key
    /// stays here.
    #[command(after_help = "Example:\n  \
        holdfast restore handover --recipient age1… --out eu.handover --identity backup.key \\\n    \
        --location /mnt/backups --region main/eu --signer KEY")]
    Handover {
        /// The public key of a pair that `age-keygen` has generated on the node.
        #[arg(long, alias = "for", value_name = "RECIPIENT")]
        recipient: String,
        /// The new file, for --handover of `holdfast restore region` and `holdfast restore tables`.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
    },
    /// Restore tables of a tenant under new names, beside the live ones, with their rules and indexes. `holdfast tables
    /// swap` puts one in the live one's place. If it is interrupted, run it again.
    #[command(after_help = "Example:\n  \
        holdfast restore tables acme/contacts --at 2026-03-02T09:00:00Z --identity backup.key \\\n    \
        --location /mnt/backups --region main/eu --signer KEY")]
    Tables {
        /// The tables of one tenant, or the tenant alone for all its tables.
        #[arg(required = true, value_name = "TENANT/TABLE")]
        tables: Vec<String>,
        /// The ending of the new names.
        #[arg(long, default_value = "-restored", allow_hyphen_values = true, value_parser = parse_suffix)]
        suffix: String,
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        /// Only show what would be restored.
        #[arg(long)]
        dry_run: bool,
        /// Restore the setting `expires_at` too, which deletes the records whose time has passed.
        #[arg(long)]
        with_expiry: bool,
        /// Let the retention period of each record begin now, and not at its last write.
        #[arg(long)]
        renew: bool,
        #[command(flatten)]
        remote: Remote,
    },
    /// Restore a tenant into the running cluster. Its tables take the place of the live ones, or after a loss of the
    /// missing ones, and its recordings come back. If it is interrupted, run it again.
    #[command(after_help = "Example:\n  \
        holdfast restore tenant acme --identity backup.key --location /mnt/backups --region main/eu --signer KEY")]
    Tenant {
        /// The tenant.
        tenant: String,
        /// The ending of the names that the replaced tables get. Default: -replaced- and the restored time of day.
        #[arg(long, allow_hyphen_values = true, value_parser = parse_suffix)]
        suffix: Option<String>,
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        #[command(flatten)]
        confirmation: crate::terminal::prompt::Confirmation,
        #[command(flatten)]
        remote: Remote,
    },
    /// Restore recordings that are gone, and files that are lost or damaged, into the running cluster. Those that
    /// exist stay as they are.
    #[command(after_help = "Example:\n  \
        holdfast restore recordings acme/calls --name 2026/03/4711.wav --at 2026-03-02T09:00:00Z \\\n    \
        --identity backup.key --location /mnt/backups --region main/eu --signer KEY")]
    Recordings {
        /// The bucket.
        #[arg(value_name = "TENANT/BUCKET")]
        bucket: crate::data::buckets::BucketName,
        #[command(flatten)]
        selection: recordings::RecordingSelection,
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        #[command(flatten)]
        remote: Remote,
    },
    /// Restore the files of a region's archive of events that are lost or damaged, into the running region.
    #[command(after_help = "Example:\n  \
        holdfast restore events --identity backup.key --location /mnt/backups --region main/eu --signer KEY")]
    Events {
        #[command(flatten)]
        backups: LocationArgs,
        #[command(flatten)]
        decryption: DecryptionArgs,
        #[command(flatten)]
        remote: Remote,
    },
}

pub async fn run(command: &Command) -> Result<()> {
    match command {
        Command::Region { backups, decryption, dry_run, trial } => {
            block_in_place(|| restore_region(backups, decryption, *dry_run, *trial))
        }
        Command::Handover { recipient, out, backups, decryption } => {
            block_in_place(|| hand_over(backups, decryption, recipient, out))
        }
        Command::Tables { tables, suffix, backups, decryption, dry_run, with_expiry, renew, remote } => {
            let (tenant, tables) = parse_table_names(tables)?;
            // Connected first, because a restore may take long.
            let client = match remote.connect().await {
                Ok(client) => Some(client.with_retries()),
                Err(error) if *dry_run => {
                    eprintln!("erasures and existing tables are not looked at: {error:#}");
                    None
                }
                Err(error) => return Err(error),
            };
            let (_, scratch) = unpack_tenant(client.as_ref(), &tenant, backups, decryption).await?;
            tables::restore(client.as_ref(), &scratch, &tables, suffix, *dry_run, (*with_expiry, *renew)).await
        }
        Command::Tenant { tenant, suffix, backups, decryption, confirmation, remote } => {
            let client = remote.connect().await?.with_retries();
            let (source, scratch) = unpack_tenant(Some(&client), tenant, backups, decryption).await?;
            confirmation.require(&format!(
                "Put the tables of {tenant} back to that moment? Later writes are then only in the replaced tables."
            ))?;
            tenant::restore(&client, &source, &scratch, suffix.clone()).await
        }
        Command::Recordings { bucket: name, selection, backups, decryption, remote } => {
            let client = &remote.connect().await?.with_retries();
            let (source, scratch) = &unpack_tenant(Some(client), &name.tenant, backups, decryption).await?;
            let bucket = scratch
                .tenant
                .bucket(&name.bucket)
                .with_context(|| format!("there was no bucket {name} at that point in time"))?;
            let is_complete = recordings::RecordingRestore { client, source, scratch, bucket, selection }.run().await?;
            anyhow::ensure!(is_complete, "some recordings were not restored");
            Ok(())
        }
        Command::Events { backups, decryption, remote } => {
            let client = remote.connect().await?.with_retries();
            let has_private_key = block_in_place(|| decryption.check_key_location(backups))?;
            anyhow::ensure!(!(has_private_key && is_strict(&client, "platform").await), "{STRICT_MODE_ERROR}");
            events::restore(&client, &block_in_place(|| decryption.open_source(backups))?).await
        }
    }
}

/// Checks the user and the key, and unpacks a tenant from the backups.
async fn unpack_tenant(
    client: Option<&Client>,
    tenant: &str,
    backups: &LocationArgs,
    decryption: &DecryptionArgs,
) -> Result<(RestoreSource, RestoredTenant)> {
    let has_private_key = block_in_place(|| decryption.check_key_location(backups))?;
    let source = block_in_place(|| decryption.open_source(backups))?;
    block_in_place(|| backups.check_time(&source))?;
    if let Some(client) = client {
        anyhow::ensure!(!(has_private_key && is_strict(client, tenant).await), "{STRICT_MODE_ERROR}");
        tables::require_roles(client, tenant).await?;
    }
    let scratch = block_in_place(|| tables::unpack(&source, tenant, decryption.scratch_folder()))?;
    eprintln!("The backups have {tenant} as it was at {}.", format_time(scratch.point_in_time_ms));
    scratch.locks.note().iter().for_each(|note| eprintln!("{note}"));
    Ok((source, scratch))
}

/// Returns whether the running cluster reports a tenant as strict. Nodes of earlier versions do not know the request.
async fn is_strict(client: &Client, tenant: &str) -> bool {
    client.read::<StrictView>(&format!("/v1/tenants/{tenant}/strict")).await.is_ok_and(|view| view.strict)
}

/// Returns the tenant and the names of its tables. No names means all tables.
fn parse_table_names(given: &[String]) -> Result<(String, Vec<String>)> {
    if let [tenant] = given
        && !tenant.contains('/')
    {
        return Ok((tenant.clone(), Vec::new()));
    }
    let names = given.iter().map(|name| name.parse()).collect::<Result<Vec<TableName>>>()?;
    anyhow::ensure!(names.iter().all(|name| name.tenant == names[0].tenant), "restore one tenant at a time");
    Ok((names[0].tenant.clone(), names.into_iter().map(|name| name.table).collect()))
}

fn parse_suffix(text: &str) -> Result<String, &'static str> {
    let reason = "a restore never writes into a live table: restore beside it, then `holdfast tables swap`";
    if text.is_empty() { Err(reason) } else { Ok(text.to_owned()) }
}

fn restore_region(backups: &LocationArgs, decryption: &DecryptionArgs, dry_run: bool, is_trial: bool) -> Result<()> {
    let (config, cluster) = backups.load_config()?.context("--config: name the node whose region is restored")?;
    let has_private_key = decryption.check_key_location(backups)?;
    let source = decryption.open_source(backups)?;
    backups.check_time(&source)?;
    let chain = source.region_chain()?;
    let job =
        RegionRestore { source: &source, chain: &chain, config: &config, cluster: &cluster, has_private_key, is_trial };
    let bar = progress_bar("restoring", chain.size_bytes())?;
    let progress = |size_bytes| advance_progress(&bar, size_bytes);
    let restored = if dry_run { job.test_restore(decryption.scratch_folder(), &progress) } else { job.run(&progress) };
    bar.finish_and_clear();
    let restored = restored?;
    let region = format!("{}/{}", cluster.name, source.catalog.region);
    let point_in_time = format_time(restored.point_in_time_ms);
    let first = chain.links[0].number;
    match dry_run {
        true => {
            println!("{region} would be as it was at {point_in_time}, from backups {first} to {}.", restored.number)
        }
        false => println!("{}: {region} is as it was at {point_in_time}.", config.data.display()),
    }
    if restored.blobs.intact > 0 {
        println!("Files of recordings that match their hashes: {}.", restored.blobs.intact);
        println!("At its start the region repeats the later erasures that the last backup knows, so fewer may remain.");
    }
    restored.notes.iter().for_each(|note| println!("{}", sanitise(note)));
    if is_trial {
        println!("Start this node alone. It writes no backups, notifies nobody, and connects to no other node.");
        return Ok(());
    }
    let (node_region, own_node) = cluster.node_by_name(&config.node).context("the configuration was checked")?;
    // Operators compare these two counts between regions to find the newest backup of the control group.
    let (restores, entries) = restored.restore.knowledge.progress;
    // With several regions, only the node with the region's lowest id can rejoin a cluster from a restore.
    if let Some(first) = node_region
        .nodes
        .iter()
        .min_by_key(|node| node.id)
        .filter(|first| first.id != own_node.id && cluster.regions.len() > 1)
    {
        println!("This node can only start a cluster. To rejoin one, restore the region on {}.", first.name);
    }
    match cluster.regions.len() {
        1 => println!("Start the restored node as usual, and then the others with --rejoin."),
        _ => println!(
            "If other regions still run, start all nodes of this one with --rejoin.\n\
             Otherwise restore each region. Start the one with the newest control plane as usual, and then all other nodes with \
             --rejoin. This one has: restores {restores}, entries {entries}."
        ),
    }
    println!(
        "A cluster that starts from backups has no sessions. Credentials and revocations are those of the last backup."
    );
    Ok(())
}

fn hand_over(backups: &LocationArgs, decryption: &DecryptionArgs, recipient: &str, out: &Path) -> Result<()> {
    let recipients = Recipients::parse(&[recipient.to_owned()]).context("--recipient")?;
    let identities = decryption.load_identities()?;
    anyhow::ensure!(!out.exists(), "{}: the file exists already", out.display());
    decryption.check_key_location(backups)?;
    let source = RestoreSource {
        catalog: backups.open_catalog()?,
        cipher: identities.clone(),
        at_ms: backups.at,
        defect: model::PlantedDefect::NONE,
    };
    backups.check_time(&source)?;
    let chain = source.region_chain()?;
    let bar = progress_bar("testing", chain.size_bytes())?;
    // The test restore also collects the key of each file that it opens; `identities.export_handover` exports these
    // keys.
    let restored = scratch::test_restore(&source, &chain, None, decryption.scratch_folder(), &|size_bytes| {
        advance_progress(&bar, size_bytes)
    });
    bar.finish_and_clear();
    let restored = restored?;
    restored.notes.iter().for_each(|note| println!("{}", sanitise(note)));
    let point_in_time = format_time(restored.point_in_time_ms);
    let catalog = source.catalog;
    let scope = HandoverScope { cluster: catalog.cluster, region: catalog.region, at_ms: source.at_ms };
    let handover = identities.export_handover(&serde_json::to_string(&scope)?, &recipients)?;
    std::fs::File::create_new(out)
        .and_then(|mut file| file.write_all(&handover))
        .with_context(|| out.display().to_string())?;
    println!(
        "{} opens the backups that restore {}/{} as it was at {point_in_time}.",
        out.display(),
        scope.cluster,
        scope.region
    );
    Ok(())
}
