//! Measures recordings over S3: rates beside Garage and MinIO, and a node's memory, its records and its repair.

mod client;
mod content;
mod endpoint;
mod memory;
mod move_out;
mod peers;
mod rates;
mod records;
mod repair;
mod transfers;

use crate::cluster::LocalCluster;
use crate::holdfast::{Holdfast, NAME};
use crate::load::Product as _;
use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use client::S3Endpoint;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args)]
#[command(next_help_heading = "Options of --only objects")]
pub struct ObjectOptions {
    /// The parts to measure; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    object_parts: Vec<ObjectPart>,
    /// The folder with the programs garage and minio; ./dev bench installs them from conda-forge.
    #[arg(long, env = "HOLDFAST_PEERS", value_name = "FOLDER")]
    peers: Option<PathBuf>,
    /// Measure the rates of Holdfast alone.
    #[arg(long)]
    alone: bool,
    /// The sizes of objects. Default: 100,2048,102400; without the last with --quick; 2048 with --sustained.
    #[arg(long, value_name = "KIB", value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    object_kib: Vec<u64>,
    /// The longest turn of puts or gets. Default: 2; 1 with --quick; 120 with --sustained.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    object_seconds: Option<u64>,
    /// The most that each product gets; the disk needs three times as much. Default: 3; 24 with --sustained.
    #[arg(long, value_name = "GIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    object_gib: Option<u64>,
    /// The size of the object by which memory is measured, and of the recordings that move out. Default: 5000; 200 with --quick.
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u64).range(1..=5_368))]
    large_mb: Option<u64>,
    /// The number of further recordings of 1 KiB that the bucket has before the repair.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    stored_recordings: u64,
    /// The drives of each node of MinIO: with 2 it stores twice the bytes of an object, with 1 one and a half times.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=2))]
    minio_drives: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ObjectPart {
    /// Puts, gets and the first byte of a range.
    Rates,
    /// The memory of nodes during one large upload and download.
    Memory,
    /// The latency of records, alone and beside uploads.
    Records,
    /// The time in which a node gets the recordings that it has missed.
    Repair,
    /// The rate at which recordings move to MinIO, and their first byte afterwards.
    MoveOut,
}

/// All measurements.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ObjectResults {
    rates: Vec<rates::ObjectRate>,
    memory: Option<memory::MemoryUsage>,
    records: Option<records::RecordLatency>,
    repair: Option<repair::RepairResult>,
    move_out: Option<move_out::MoveOutResult>,
}

/// The binary to measure, and the size of the measurements.
pub struct ObjectConfig<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    pub options: &'a ObjectOptions,
    pub quick: bool,
    pub sustained: bool,
    pub rounds: usize,
    /// The duration of one measurement of records.
    pub seconds: f64,
}

impl ObjectOptions {
    fn peer_binary(&self, name: &str) -> Result<PathBuf> {
        let folder = self.peers.as_deref().context("pass --peers with the folder of garage and minio, or --alone")?;
        let binary = folder.join(name);
        ensure!(binary.is_file(), "{}: no such program", binary.display());
        Ok(binary)
    }
}

impl ObjectConfig<'_> {
    fn bytes_max(&self) -> u64 {
        self.options.object_gib.unwrap_or(if self.sustained { 24 } else { 3 }) << 30
    }
}

pub async fn run(config: ObjectConfig<'_>, work_folder: &Path) -> Result<ObjectResults> {
    let options = config.options;
    let mut results = ObjectResults::default();
    let is_selected = |part| options.object_parts.is_empty() || options.object_parts.contains(&part);
    ensure!(
        !(options.alone && options.object_parts.contains(&ObjectPart::MoveOut)),
        "move-out needs MinIO: leave out --alone"
    );
    if is_selected(ObjectPart::Rates) {
        results.rates = compare_rates(&config, work_folder).await?;
    }
    let size_mb = options.large_mb.unwrap_or(if config.quick { 200 } else { 5_000 });
    if is_selected(ObjectPart::MoveOut) && !options.alone {
        let folder = tempfile::tempdir_in(work_folder)?;
        let minio =
            peers::start_minio(&options.peer_binary("minio")?, &folder.path().join("minio"), options.minio_drives)
                .await?;
        let cluster = LocalCluster::init(config.binary, &folder.path().join("cluster"), "eu", 3, config.rules)?;
        results.move_out = Some(move_out::run(cluster, &minio.endpoint, folder.path(), size_mb).await?);
    }
    if ![ObjectPart::Memory, ObjectPart::Records, ObjectPart::Repair].into_iter().any(is_selected) {
        return Ok(results);
    }
    let folder = tempfile::tempdir_in(work_folder)?;
    let (holdfast, endpoint) = start_holdfast(&config, folder.path()).await?;
    if is_selected(ObjectPart::Memory) {
        results.memory = Some(memory::run(&endpoint, size_mb).await?);
    }
    if is_selected(ObjectPart::Records) {
        let duration = Duration::from_secs_f64(config.seconds);
        results.records = Some(records::run(&holdfast, &endpoint, config.rounds, duration, config.bytes_max()).await?);
    }
    holdfast.check_alerts().await?;
    if is_selected(ObjectPart::Repair) {
        if options.stored_recordings > 0 {
            repair::fill(&endpoint, options.stored_recordings).await?;
        }
        results.repair =
            Some(repair::run(holdfast.into_cluster(), endpoint, if config.quick { 32 } else { 256 }).await?);
    }
    Ok(results)
}

/// Measures one product after the other. Garage keeps deleted blocks for ten minutes, so room is made by deleting clusters.
async fn compare_rates(config: &ObjectConfig<'_>, work_folder: &Path) -> Result<Vec<rates::ObjectRate>> {
    let options = config.options;
    let mut binaries = Vec::new();
    for name in ["garage", "minio"].into_iter().filter(|_| !options.alone) {
        binaries.push(options.peer_binary(name)?);
    }
    let (sizes_kib, seconds): (&[u64], _) = match (config.sustained, config.quick) {
        (true, _) => (&[2_048], config.seconds as u64),
        (_, true) => (&[100, 2_048], 1),
        _ => (&[100, 2_048, 102_400], 2),
    };
    let plan = rates::RatePlan {
        sizes_kib: if options.object_kib.is_empty() { sizes_kib } else { options.object_kib.as_slice() },
        rounds: config.rounds,
        turn_duration: Duration::from_secs(options.object_seconds.unwrap_or(seconds)),
        bytes_max: config.bytes_max(),
    };
    let mut all_rates = {
        let folder = tempfile::tempdir_in(work_folder)?;
        let (holdfast, endpoint) = start_holdfast(config, folder.path()).await?;
        let rates = rates::run(&endpoint, &plan).await?;
        holdfast.check_alerts().await?;
        rates
    };
    for binary in binaries {
        let folder = tempfile::tempdir_in(work_folder)?;
        let peer = match binary.ends_with("garage") {
            true => peers::start_garage(&binary, &folder.path().join("garage")).await?,
            false => peers::start_minio(&binary, &folder.path().join("minio"), options.minio_drives).await?,
        };
        all_rates.extend(rates::run(&peer.endpoint, &plan).await?);
    }
    all_rates.sort_by_key(|rate| rate.size_kib);
    Ok(all_rates)
}

/// Starts one region of three nodes, with a bucket.
async fn start_holdfast(config: &ObjectConfig<'_>, folder: &Path) -> Result<(Holdfast, S3Endpoint)> {
    let holdfast = Holdfast::start(NAME, config.binary, folder, 1, config.rules).await?;
    let endpoint = endpoint::open(&holdfast).await?;
    Ok((holdfast, endpoint))
}

impl ObjectResults {
    /// Writes the measurements as tables.
    pub fn write_tables(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        if !self.rates.is_empty() {
            rates::write_table(out, &self.rates)?;
        }
        if let Some(memory) = &self.memory {
            memory.write_table(out)?;
        }
        if let Some(records) = &self.records {
            records.write_table(out)?;
        }
        if let Some(move_out) = &self.move_out {
            move_out.write_table(out)?;
        }
        self.repair.as_ref().map_or(Ok(()), |repair| repair.write_table(out))
    }
}
