//! Starts Holdfast and PostgreSQL, and fills a table of each with the same rows in the fastest way that it has.

use crate::cluster::Lab;
use crate::disk::size_bytes;
use crate::holdfast::{self, Holdfast, HoldfastClient};
use crate::load::{Product, rest_within};
use crate::postgres::{Postgres, TENANT};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::task::JoinSet;

/// The most operations that a transaction of Holdfast may have.
const TRANSACTION_ROWS: usize = 128;
const LOADERS: usize = 6;
const COPY_ROWS: usize = 100_000;
/// The number of rows after which progress is printed and the free space is checked.
const STEP_ROWS: usize = 2_000 * TRANSACTION_ROWS;
/// An estimate of the disk space of a row in both products, with all copies, indexes, logs and archives.
const ROW_BYTES: u64 = 3_500;
/// Filling fails if less disk space than this would remain.
const RESERVE_BYTES: u64 = 3_000_000_000;
/// The time for which a refused transaction is retried.
const RETRY_WITHIN: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Three nodes archive an event for each row, mostly after the load.
const REST_WITHIN: Duration = Duration::from_secs(2 * 3_600);

/// A table in both products.
#[derive(Clone, Copy)]
pub struct Table {
    pub name: &'static str,
    pub rows: usize,
    /// The names and types of the fields in Holdfast.
    pub fields: &'static [(&'static str, &'static str)],
    /// The columns of Holdfast's indexes, one each.
    pub indexes: &'static [&'static str],
    /// The statements that PostgreSQL runs before the table is created.
    pub before: &'static str,
    /// Its columns after the tenant: the key, the fields, and generated ones.
    pub columns: &'static str,
    /// The statements that create its indexes after the load.
    pub after: &'static str,
    /// Returns the values of a row, by its number and the number of all rows.
    pub row: fn(usize, usize) -> Vec<Value>,
}

/// The cost of filling the table in one product.
#[derive(Clone, Debug, Serialize)]
pub struct Load {
    product: String,
    /// The time until all rows were acknowledged and indexed.
    seconds: f64,
    /// The time after that until the servers were idle.
    deferred_s: f64,
    /// The size of the folders of all three servers.
    disk_bytes: u64,
}

/// Both products with their tables.
pub struct Stores {
    pub holdfast: Holdfast,
    pub postgres: Postgres,
    pub rows: usize,
    pub loads: Vec<Load>,
    /// Comes last, so that it is removed after the servers have stopped.
    _folder: TempDir,
}

impl Stores {
    pub async fn start(
        (binary, rules): (&Path, Option<&Path>),
        cache_bytes: u64,
        programs: &Path,
        home: &Path,
        table: Table,
    ) -> Result<Self> {
        require_space(home, table.rows as u64 * ROW_BYTES)?;
        let folder = tempfile::tempdir_in(home)?;
        let [ours, theirs]: [PathBuf; 2] = ["holdfast", "postgres"].map(|name| folder.path().join(name));
        let postgres = Postgres::start(programs, &theirs).await?;
        let copied = measured(&postgres, postgres.version(), &theirs, copy(&postgres, table)).await?;
        let mut lab = Lab::init(binary, &ours, "eu", 3, rules)?;
        lab.configure(&format!("[storage]\ncache_bytes = {cache_bytes}"))?;
        lab.start().await?;
        let holdfast = Holdfast::over(lab, 1).await?;
        let written = measured(&holdfast, holdfast::NAME.into(), &ours, transact(&holdfast, table, home)).await?;
        Ok(Self { holdfast, postgres, rows: table.rows, loads: vec![written, copied], _folder: folder })
    }
}

/// Returns the key of a row.
pub fn key(row: usize) -> String {
    format!("r{row:09}")
}

/// Returns a text without its quotes, and any other value as JSON.
pub fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

async fn measured(
    product: &impl Product,
    name: String,
    folder: &Path,
    filling: impl Future<Output = Result<()>>,
) -> Result<Load> {
    let began = Instant::now();
    filling.await.with_context(|| format!("loading {name}"))?;
    let seconds = began.elapsed().as_secs_f64();
    eprintln!("    {name}: loaded in {seconds:.0} s; waiting until its servers are idle");
    rest_within(&product.processes(), REST_WITHIN).await?;
    let deferred_s = began.elapsed().as_secs_f64() - seconds;
    let disk_bytes = size_bytes(folder);
    eprintln!("    {name}: idle after {deferred_s:.0} s more, with {} MB", disk_bytes / 1_000_000);
    product.check_alerts().await?;
    Ok(Load { product: name, seconds, deferred_s, disk_bytes })
}

/// Returns the free bytes, if they are enough for `needed_bytes` and the reserve.
fn require_space(folder: &Path, needed_bytes: u64) -> Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    let free_bytes = disk.f_bavail * disk.f_frsize;
    let least_bytes = needed_bytes + RESERVE_BYTES;
    let [free, least] = [free_bytes, least_bytes].map(|bytes| bytes as f64 / 1e9);
    ensure!(free_bytes >= least_bytes, "{free:.1} GB are free, {least:.1} needed: use fewer rows or another --folder");
    Ok(free_bytes)
}

async fn copy(postgres: &Postgres, table: Table) -> Result<()> {
    let mut admin = postgres.admin().await?;
    admin.query(table.before).await?;
    postgres.create_table(table.name, table.columns).await?;
    for first in (0..table.rows).step_by(COPY_ROWS) {
        let mut lines = String::new();
        for row in (first..table.rows).take(COPY_ROWS) {
            let values: Vec<String> = (table.row)(row, table.rows).iter().map(plain).collect();
            writeln!(lines, "{TENANT}\t{}\t{}", key(row), values.join("\t"))?;
        }
        admin.copy(table.name, &lines).await?;
    }
    let key = format!("ALTER TABLE {} ADD PRIMARY KEY (tenant, key)", table.name);
    for sql in [key.as_str(), table.after, "VACUUM ANALYZE", "CHECKPOINT"] {
        admin.query(sql).await?;
    }
    Ok(())
}

async fn transact(holdfast: &Holdfast, table: Table, home: &Path) -> Result<()> {
    let fields: Vec<Value> = table.fields.iter().map(|(name, kind)| json!({"name": name, "kind": kind})).collect();
    let indexes: Vec<[&str; 1]> = table.indexes.iter().map(|column| [*column]).collect();
    let new = json!({"name": table.name, "fields": fields, "indexes": indexes}).to_string();
    holdfast.clients(1, 1).await?.remove(0).request(Method::POST, "/tables", new.into()).await?.accepted()?;
    for begin in (0..table.rows).step_by(STEP_ROWS) {
        let began = Instant::now();
        let end = table.rows.min(begin + STEP_ROWS);
        let mut tasks = JoinSet::new();
        for (number, mut client) in holdfast.clients(LOADERS, 1).await?.into_iter().enumerate() {
            tasks.spawn(async move {
                for first in (begin + number * TRANSACTION_ROWS..end).step_by(LOADERS * TRANSACTION_ROWS) {
                    commit(&mut client, transaction(table, first)).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(done) = tasks.join_next().await {
            done??;
        }
        let rate = (end - begin) as f64 / began.elapsed().as_secs_f64();
        let free_bytes = require_space(home, 0)?;
        eprintln!("    {end} of {} rows, {rate:.0}/s, {:.1} GB free", table.rows, free_bytes as f64 / 1e9);
    }
    Ok(())
}

/// Returns the body of the transaction that starts at a row.
fn transaction(table: Table, first: usize) -> Bytes {
    let put = |row: usize| {
        let names = table.fields.iter().map(|(name, _)| (*name).to_owned());
        let fields: Map<String, Value> = names.zip((table.row)(row, table.rows)).collect();
        json!({"op": "put", "table": table.name, "key": key(row), "fields": fields})
    };
    let operations: Vec<Value> = (first..table.rows).take(TRANSACTION_ROWS).map(put).collect();
    json!({ "operations": operations }).to_string().into()
}

async fn commit(client: &mut HoldfastClient, body: Bytes) -> Result<()> {
    let deadline = Instant::now() + RETRY_WITHIN;
    let mut is_retry = false;
    loop {
        let answer = client.request(Method::POST, "/transactions", body.clone()).await?;
        // The records exist, so an earlier attempt with an unknown outcome has succeeded.
        if is_retry && answer.status == StatusCode::PRECONDITION_REQUIRED {
            return Ok(());
        }
        // A node that does not know the table yet answers 404.
        if !matches!(answer.status.as_u16(), 404 | 429 | 503 | 504) || Instant::now() > deadline {
            return answer.accepted().map(drop);
        }
        is_retry = true;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

pub fn write_table(out: &mut impl Write, loads: &[Load]) -> std::fmt::Result {
    writeln!(out, "\n| product | loaded in s | idle after further s | MB of three servers |\n|---|--:|--:|--:|")?;
    for Load { product, seconds, deferred_s, disk_bytes } in loads {
        writeln!(out, "| {product} | {seconds:.0} | {deferred_s:.0} | {} |", disk_bytes / 1_000_000)?;
    }
    Ok(())
}
