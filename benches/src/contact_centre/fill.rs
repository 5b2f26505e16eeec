//! Starts Holdfast and PostgreSQL, and fills a table of each with the same rows in the fastest way that it has.

use crate::cluster::LocalCluster;
use crate::disk::folder_size_bytes;
use crate::holdfast::{self, Holdfast, HoldfastClient};
use crate::load::{Product, wait_until_idle_with_timeout};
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
const PROGRESS_ROWS: usize = 2_000 * TRANSACTION_ROWS;
/// An estimate of the disk space of a row in both products, with all copies, indexes, logs and archives.
const ROW_BYTES: u64 = 3_500;
/// Filling fails if less disk space than this would remain.
const RESERVE_BYTES: u64 = 3_000_000_000;
/// The time for which a refused transaction is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Three nodes archive an event for each row, mostly after the load.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

/// A table in both products.
#[derive(Clone, Copy)]
pub struct TableSpec {
    pub name: &'static str,
    pub rows: usize,
    /// The names and types of the fields in Holdfast.
    pub fields: &'static [(&'static str, &'static str)],
    /// The columns of Holdfast's indexes, one each.
    pub indexes: &'static [&'static str],
    /// The statements that PostgreSQL runs before the table is created.
    pub setup_sql: &'static str,
    /// Its columns after the tenant: the key, the fields, and generated ones.
    pub columns: &'static str,
    /// The statements that create its indexes after the load.
    pub index_sql: &'static str,
    /// Returns the values of a row, by its number and the number of all rows.
    pub generate_row: fn(usize, usize) -> Vec<Value>,
}

/// The cost of filling the table in one product.
#[derive(Clone, Debug, Serialize)]
pub struct FillCost {
    product: String,
    /// The time until all rows were acknowledged and indexed.
    seconds: f64,
    /// The time after that until the servers were idle.
    deferred_s: f64,
    /// The size of the folders of all three servers.
    disk_bytes: u64,
}

/// Both products with their tables.
pub struct Databases {
    pub holdfast: Holdfast,
    pub postgres: Postgres,
    pub rows: usize,
    pub fill_costs: Vec<FillCost>,
    /// Comes last, so that it is removed after the servers have stopped.
    _folder: TempDir,
}

impl Databases {
    pub async fn start(
        (binary, rules): (&Path, Option<&Path>),
        cache_bytes: u64,
        postgres_bin: &Path,
        work_folder: &Path,
        table: TableSpec,
    ) -> Result<Self> {
        require_space(work_folder, table.rows as u64 * ROW_BYTES)?;
        let folder = tempfile::tempdir_in(work_folder)?;
        let [holdfast_folder, postgres_folder]: [PathBuf; 2] =
            ["holdfast", "postgres"].map(|name| folder.path().join(name));
        let postgres = Postgres::start(postgres_bin, &postgres_folder).await?;
        let postgres_cost =
            measure_fill(&postgres, postgres.version(), &postgres_folder, fill_postgres(&postgres, table)).await?;
        let mut cluster = LocalCluster::init(binary, &holdfast_folder, "eu", 3, rules)?;
        cluster.append_config(&format!("[storage]\ncache_bytes = {cache_bytes}"))?;
        cluster.start().await?;
        let holdfast = Holdfast::from_cluster(cluster, 1).await?;
        let holdfast_cost = measure_fill(
            &holdfast,
            holdfast::NAME.into(),
            &holdfast_folder,
            fill_holdfast(&holdfast, table, work_folder),
        )
        .await?;
        Ok(Self {
            holdfast,
            postgres,
            rows: table.rows,
            fill_costs: vec![holdfast_cost, postgres_cost],
            _folder: folder,
        })
    }
}

/// Returns the key of a row.
pub fn row_key(row: usize) -> String {
    format!("r{row:09}")
}

/// Returns a text without its quotes, and any other value as JSON.
pub fn to_plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

async fn measure_fill(
    product: &impl Product,
    name: String,
    folder: &Path,
    filling: impl Future<Output = Result<()>>,
) -> Result<FillCost> {
    let started = Instant::now();
    filling.await.with_context(|| format!("loading {name}"))?;
    let seconds = started.elapsed().as_secs_f64();
    eprintln!("    {name}: loaded in {seconds:.0} s; waiting until its servers are idle");
    wait_until_idle_with_timeout(&product.pids(), IDLE_TIMEOUT).await?;
    let deferred_s = started.elapsed().as_secs_f64() - seconds;
    let disk_bytes = folder_size_bytes(folder);
    eprintln!("    {name}: idle after {deferred_s:.0} s more, with {} MB", disk_bytes / 1_000_000);
    product.check_alerts().await?;
    Ok(FillCost { product: name, seconds, deferred_s, disk_bytes })
}

/// Returns the free bytes, if they are enough for `needed_bytes` and the reserve.
fn require_space(folder: &Path, needed_bytes: u64) -> Result<u64> {
    let disk = rustix::fs::statvfs(folder)?;
    let free_bytes = disk.f_bavail * disk.f_frsize;
    let required_bytes = needed_bytes + RESERVE_BYTES;
    let [free_gb, required_gb] = [free_bytes, required_bytes].map(|bytes| bytes as f64 / 1e9);
    ensure!(
        free_bytes >= required_bytes,
        "{free_gb:.1} GB are free, {required_gb:.1} needed: use fewer rows or another --folder"
    );
    Ok(free_bytes)
}

async fn fill_postgres(postgres: &Postgres, table: TableSpec) -> Result<()> {
    let mut admin = postgres.connect_as_admin().await?;
    admin.query(table.setup_sql).await?;
    postgres.create_table(table.name, table.columns).await?;
    for first_row in (0..table.rows).step_by(COPY_ROWS) {
        let mut lines = String::new();
        for row in (first_row..table.rows).take(COPY_ROWS) {
            let values: Vec<String> = (table.generate_row)(row, table.rows).iter().map(to_plain_text).collect();
            writeln!(lines, "{TENANT}\t{}\t{}", row_key(row), values.join("\t"))?;
        }
        admin.copy(table.name, &lines).await?;
    }
    let primary_key_sql = format!("ALTER TABLE {} ADD PRIMARY KEY (tenant, key)", table.name);
    for sql in [primary_key_sql.as_str(), table.index_sql, "VACUUM ANALYZE", "CHECKPOINT"] {
        admin.query(sql).await?;
    }
    Ok(())
}

async fn fill_holdfast(holdfast: &Holdfast, table: TableSpec, work_folder: &Path) -> Result<()> {
    let fields: Vec<Value> = table.fields.iter().map(|(name, kind)| json!({"name": name, "kind": kind})).collect();
    let indexes: Vec<[&str; 1]> = table.indexes.iter().map(|column| [*column]).collect();
    let definition = json!({"name": table.name, "fields": fields, "indexes": indexes}).to_string();
    holdfast
        .open_clients(1, 1)
        .await?
        .remove(0)
        .tenant_request(Method::POST, "/tables", definition.into())
        .await?
        .into_success_body()?;
    for start in (0..table.rows).step_by(PROGRESS_ROWS) {
        let started = Instant::now();
        let end = table.rows.min(start + PROGRESS_ROWS);
        let mut tasks = JoinSet::new();
        for (number, mut client) in holdfast.open_clients(LOADERS, 1).await?.into_iter().enumerate() {
            tasks.spawn(async move {
                for first_row in (start + number * TRANSACTION_ROWS..end).step_by(LOADERS * TRANSACTION_ROWS) {
                    commit_with_retries(&mut client, transaction_body(table, first_row)).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(result) = tasks.join_next().await {
            result??;
        }
        let rate = (end - start) as f64 / started.elapsed().as_secs_f64();
        let free_bytes = require_space(work_folder, 0)?;
        eprintln!("    {end} of {} rows, {rate:.0}/s, {:.1} GB free", table.rows, free_bytes as f64 / 1e9);
    }
    Ok(())
}

/// Returns the body of the transaction that starts at a row.
fn transaction_body(table: TableSpec, first_row: usize) -> Bytes {
    let put = |row: usize| {
        let names = table.fields.iter().map(|(name, _)| (*name).to_owned());
        let fields: Map<String, Value> = names.zip((table.generate_row)(row, table.rows)).collect();
        json!({"op": "put", "table": table.name, "key": row_key(row), "fields": fields})
    };
    let operations: Vec<Value> = (first_row..table.rows).take(TRANSACTION_ROWS).map(put).collect();
    json!({ "operations": operations }).to_string().into()
}

async fn commit_with_retries(client: &mut HoldfastClient, body: Bytes) -> Result<()> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut is_retry = false;
    loop {
        let response = client.tenant_request(Method::POST, "/transactions", body.clone()).await?;
        // The records exist, so an earlier attempt with an unknown outcome has succeeded.
        if is_retry && response.status == StatusCode::PRECONDITION_REQUIRED {
            return Ok(());
        }
        // A node that does not know the table yet answers 404.
        if !matches!(response.status.as_u16(), 404 | 429 | 503 | 504) || Instant::now() > deadline {
            return response.into_success_body().map(drop);
        }
        is_retry = true;
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

pub fn write_table(out: &mut impl Write, costs: &[FillCost]) -> std::fmt::Result {
    writeln!(out, "\n| product | loaded in s | idle after further s | MB of three servers |\n|---|--:|--:|--:|")?;
    for FillCost { product, seconds, deferred_s, disk_bytes } in costs {
        writeln!(out, "| {product} | {seconds:.0} | {deferred_s:.0} | {} |", disk_bytes / 1_000_000)?;
    }
    Ok(())
}
