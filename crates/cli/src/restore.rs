//! `holdfast restore`: brings back a region, or tables beside the living ones.

use crate::backup::{Backups, Opening, bar};
use crate::remote::{Client, Remote};
use crate::show;
use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::Method;
use model::{Record, Table};
use node::restore::scratch::Scratch;
use node::restore::{Source, region};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use tokio::task::block_in_place;

/// The number of records in a transaction.
const BATCH_RECORDS: usize = 100;
/// The size of a transaction's fields, in bytes, from which on it takes no more records.
const BATCH_BYTES: usize = 256 * 1024;
/// The number of transactions at once.
const AT_ONCE: usize = 8;

/// Commands that restore backups.
#[derive(Subcommand)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum RestoreCommand {
    /// Restore a region into the empty data folder of one of its nodes, after all disks of the cluster were lost. Start
    /// that node, and the other nodes of the cluster with --rejoin: they get everything from it. Run it again if it was
    /// cut off: it goes on where it was.
    #[command(after_help = "Example:\n  \
        holdfast restore region --config node.toml --from /mnt/backups --identity backup.key")]
    Region {
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
        /// Only check what would be restored.
        #[arg(long)]
        dry_run: bool,
    },
    /// Restore tables of a tenant under new names, beside the living ones, to look at and to copy back. Run it again if it
    /// was cut off.
    #[command(after_help = "Example:\n  \
        holdfast restore tables acme contacts --at 2026-03-02T09:00:00Z --identity backup.key \\\n    \
        --from /mnt/backups --region main/eu --signer KEY")]
    Tables {
        /// The tenant.
        tenant: String,
        /// The tables; all of them if none is named.
        tables: Vec<String>,
        /// The ending of the new names.
        #[arg(long, default_value = "-restored", allow_hyphen_values = true)]
        suffix: String,
        #[command(flatten)]
        backups: Backups,
        #[command(flatten)]
        opening: Opening,
        /// Only show what would be restored.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        remote: Remote,
    },
}

/// Runs a command.
pub async fn run(command: &RestoreCommand) -> Result<()> {
    match command {
        RestoreCommand::Region { backups, opening, dry_run } => {
            block_in_place(|| restore_region(backups, opening, *dry_run))
        }
        RestoreCommand::Tables { tenant, tables, suffix, backups, opening, dry_run, remote } => {
            let identities = opening.identities()?;
            // Asked for first, because a restore may take long.
            let client = if *dry_run { None } else { Some(remote.connect().await?.patient()) };
            let scratch = block_in_place(|| {
                let source = backups.source(identities)?;
                let bar = bar("reading", 0)?;
                let scratch = Scratch::restore(&source, tenant, opening.scratch(), &|size_bytes| {
                    bar.inc_length(size_bytes);
                    bar.inc(size_bytes);
                });
                bar.finish_and_clear();
                scratch
            })?;
            for table in chosen(&scratch, tables)? {
                let name = format!("{}{suffix}", table.name);
                match &client {
                    Some(client) => restore_table(client, &scratch, table, &name).await?,
                    None => println!(
                        "{tenant}/{}: {} records would be in {tenant}/{name}",
                        table.name,
                        count(&scratch, table)?
                    ),
                }
            }
            Ok(())
        }
    }
}

fn restore_region(backups: &Backups, opening: &Opening, dry_run: bool) -> Result<()> {
    let (config, cluster) = backups.config()?.context("--config: name the node whose region is restored")?;
    let source = backups.source(opening.identities()?)?;
    let chain = source.chain()?;
    let last = chain.last().context("there is no backup")?;
    let bar = bar("restoring", Source::size_bytes(&chain, &region::parts(&cluster))?)?;
    let progress = |size_bytes| bar.inc(size_bytes);
    if dry_run {
        source.check(&chain, &progress)?;
        bar.finish_and_clear();
        println!(
            "{}/{} would be as it was at {}, from backups {} to {}; their files are as they were written",
            source.cluster,
            source.region,
            show::time(&source.at_ms.unwrap_or(last.moment_ms).into()),
            chain[0].number,
            last.number
        );
        return Ok(());
    }
    let restored = region::restore(&source, &config, &cluster, &progress)?;
    bar.finish_and_clear();
    println!(
        "{}: {}/{} is as it was at {}.",
        config.data.display(),
        source.cluster,
        source.region,
        show::time(&restored.moment_ms.into())
    );
    println!(
        "Start node {} now. Prepare all other nodes with `holdfast format --rejoin`, and start them too.",
        config.node
    );
    println!("All sessions have ended. What was changed later has to be done again, such as disabling accounts.");
    Ok(())
}

fn chosen<'a>(scratch: &'a Scratch, names: &[String]) -> Result<Vec<&'a Table>> {
    let tenant = &scratch.tenant;
    if names.is_empty() {
        return Ok(tenant.tables.iter().collect());
    }
    let known = || tenant.tables.iter().map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
    let find = |name: &String| {
        tenant
            .table(name)
            .with_context(|| format!("{} had no table '{name}' at that moment; it had {}", tenant.name, known()))
    };
    names.iter().map(find).collect()
}

fn count(scratch: &Scratch, table: &Table) -> Result<usize> {
    let (mut count, mut after) = (0, None);
    loop {
        let (records, more) = scratch.records(table, after)?;
        count += records.len();
        match more {
            Some(more) => after = Some(more),
            None => return Ok(count),
        }
    }
}

/// Writes the records of a table into a new one.
async fn restore_table(client: &Client, scratch: &Scratch, table: &Table, name: &str) -> Result<()> {
    let tenant = &scratch.tenant.name;
    let erased = erased(client, scratch, table).await?;
    create(client, tenant, table, name).await?;
    let (mut after, mut count, mut left_out) = (None, 0, 0);
    loop {
        let (mut records, more) = block_in_place(|| scratch.records(table, after))?;
        records.retain(|(key, _)| !erased.contains(key));
        let mut operations = Vec::with_capacity(records.len());
        for (key, record) in &records {
            let fields = fields(table, record);
            if fields.is_empty() {
                left_out += 1;
                continue;
            }
            let size_bytes = fields.values().map(|value| value.as_str().map_or(16, str::len)).sum::<usize>();
            operations.push((
                size_bytes,
                json!({"op": "put", "table": name, "key": key, "fields": fields, "overwrite": true}),
            ));
        }
        count += operations.len();
        let path = format!("/v1/tenants/{tenant}/transactions");
        let written = stream::iter(batches(operations))
            .map(|batch| client.ask(Method::POST, &path, Some(json!({"operations": batch}))))
            .buffer_unordered(AT_ONCE);
        written.try_for_each(|_| async { Ok(()) }).await.context("run this again: it writes the same records again")?;
        match more {
            Some(more) => after = Some(more),
            None => break,
        }
    }
    println!("{tenant}/{name}: {count} records of {}", table.name);
    if left_out > 0 {
        println!("{left_out} records had only values of fields that were removed, and were left out");
    }
    Ok(())
}

/// Returns the keys of records that were erased after the moment. They must not come back.
async fn erased(client: &Client, scratch: &Scratch, table: &Table) -> Result<BTreeSet<String>> {
    let all = client.get("/v1/erasures").await.context("erased records must not come back")?;
    let later = |one: &&Value| one["requested_ms"].as_u64() >= Some(scratch.moment_ms);
    let later = all["erasures"].as_array().into_iter().flatten().filter(later);
    let keys = later.flat_map(|one| one["keys"][&table.name].as_array()).flatten();
    Ok(keys.filter_map(|key| key.as_str().map(str::to_owned)).collect())
}

/// Creates the new table. One that an earlier attempt has left is used again.
async fn create(client: &Client, tenant: &str, table: &Table, name: &str) -> Result<()> {
    let field = |field: &model::Field| json!({"name": field.name, "kind": field.kind, "merge": field.merge});
    let fields: Vec<Value> = table.fields.iter().map(field).collect();
    if let Some(found) = client.find(&format!("/v1/tenants/{tenant}/tables/{name}")).await? {
        let same =
            |(one, other): (&Value, &Value)| ["name", "kind", "merge"].iter().all(|part| one[*part] == other[*part]);
        let known = found["fields"].as_array().cloned().unwrap_or_default();
        if known.len() == fields.len() && known.iter().zip(&fields).all(same) {
            return Ok(());
        }
        bail!("{tenant}/{name} exists and has other fields: choose another --suffix");
    }
    let body = json!({"name": name, "fields": fields});
    client.ask(Method::POST, &format!("/v1/tenants/{tenant}/tables"), Some(body)).await.map(drop)
}

fn fields(table: &Table, record: &Record) -> Map<String, Value> {
    let visible =
        record.visible().filter_map(|(id, state)| Some((table.field_by_id(id)?.name.clone(), state.value().to_json())));
    visible.collect()
}

/// Groups operations into transactions.
fn batches(operations: Vec<(usize, Value)>) -> Vec<Vec<Value>> {
    let (mut batches, mut size_bytes) = (vec![Vec::new()], 0);
    for (more, operation) in operations {
        let last = batches.last_mut().expect("there is one");
        if last.len() >= BATCH_RECORDS || size_bytes >= BATCH_BYTES {
            batches.push(vec![operation]);
            size_bytes = more;
        } else {
            last.push(operation);
            size_bytes += more;
        }
    }
    batches.retain(|batch| !batch.is_empty());
    batches
}
