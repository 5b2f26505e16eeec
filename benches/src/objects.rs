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

use crate::cluster::Lab;
use crate::holdfast::{Holdfast, NAME};
use crate::load::Product as _;
use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use client::Endpoint;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args)]
#[command(next_help_heading = "Options of --only objects")]
pub struct Options {
    /// The parts to measure; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    object_parts: Vec<Part>,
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
enum Part {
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
pub struct Objects {
    rates: Vec<rates::Rate>,
    memory: Option<memory::Memory>,
    records: Option<records::Records>,
    repair: Option<repair::Repair>,
    move_out: Option<move_out::MoveOut>,
}

/// The binary to measure, and the size of the measurements.
pub struct Asked<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    pub options: &'a Options,
    pub quick: bool,
    pub sustained: bool,
    pub rounds: usize,
    /// The duration of one measurement of records.
    pub seconds: f64,
}

impl Options {
    fn peer(&self, name: &str) -> Result<PathBuf> {
        let folder = self.peers.as_deref().context("pass --peers with the folder of garage and minio, or --alone")?;
        let program = folder.join(name);
        ensure!(program.is_file(), "{}: no such program", program.display());
        Ok(program)
    }
}

impl Asked<'_> {
    fn bytes_max(&self) -> u64 {
        self.options.object_gib.unwrap_or(if self.sustained { 24 } else { 3 }) << 30
    }
}

pub async fn run(asked: Asked<'_>, home: &Path) -> Result<Objects> {
    let options = asked.options;
    let mut objects = Objects::default();
    let wanted = |part| options.object_parts.is_empty() || options.object_parts.contains(&part);
    ensure!(
        !(options.alone && options.object_parts.contains(&Part::MoveOut)),
        "move-out needs MinIO: leave out --alone"
    );
    if wanted(Part::Rates) {
        objects.rates = compare(&asked, home).await?;
    }
    let size_mb = options.large_mb.unwrap_or(if asked.quick { 200 } else { 5_000 });
    if wanted(Part::MoveOut) && !options.alone {
        let folder = tempfile::tempdir_in(home)?;
        let minio = peers::minio(&options.peer("minio")?, &folder.path().join("minio"), options.minio_drives).await?;
        let lab = Lab::init(asked.binary, &folder.path().join("cluster"), "eu", 3, asked.rules)?;
        objects.move_out = Some(move_out::run(lab, &minio.endpoint, folder.path(), size_mb).await?);
    }
    if ![Part::Memory, Part::Records, Part::Repair].into_iter().any(wanted) {
        return Ok(objects);
    }
    let folder = tempfile::tempdir_in(home)?;
    let (store, endpoint) = start(&asked, folder.path()).await?;
    if wanted(Part::Memory) {
        objects.memory = Some(memory::run(&endpoint, size_mb).await?);
    }
    if wanted(Part::Records) {
        let lasting = Duration::from_secs_f64(asked.seconds);
        objects.records = Some(records::run(&store, &endpoint, asked.rounds, lasting, asked.bytes_max()).await?);
    }
    store.check_alerts().await?;
    if wanted(Part::Repair) {
        if options.stored_recordings > 0 {
            repair::fill(&endpoint, options.stored_recordings).await?;
        }
        objects.repair = Some(repair::run(store.into_lab(), endpoint, if asked.quick { 32 } else { 256 }).await?);
    }
    Ok(objects)
}

/// Measures one product after the other. Garage keeps deleted blocks for ten minutes, so room is made by deleting clusters.
async fn compare(asked: &Asked<'_>, home: &Path) -> Result<Vec<rates::Rate>> {
    let options = asked.options;
    let mut programs = Vec::new();
    for name in ["garage", "minio"].into_iter().filter(|_| !options.alone) {
        programs.push(options.peer(name)?);
    }
    let (sizes_kib, seconds): (&[u64], _) = match (asked.sustained, asked.quick) {
        (true, _) => (&[2_048], asked.seconds as u64),
        (_, true) => (&[100, 2_048], 1),
        _ => (&[100, 2_048, 102_400], 2),
    };
    let plan = rates::Plan {
        sizes_kib: if options.object_kib.is_empty() { sizes_kib } else { options.object_kib.as_slice() },
        rounds: asked.rounds,
        lasting: Duration::from_secs(options.object_seconds.unwrap_or(seconds)),
        bytes_max: asked.bytes_max(),
    };
    let mut all = {
        let folder = tempfile::tempdir_in(home)?;
        let (store, ours) = start(asked, folder.path()).await?;
        let rates = rates::run(&ours, &plan).await?;
        store.check_alerts().await?;
        rates
    };
    for program in programs {
        let folder = tempfile::tempdir_in(home)?;
        let peer = match program.ends_with("garage") {
            true => peers::garage(&program, &folder.path().join("garage")).await?,
            false => peers::minio(&program, &folder.path().join("minio"), options.minio_drives).await?,
        };
        all.extend(rates::run(&peer.endpoint, &plan).await?);
    }
    all.sort_by_key(|rate| rate.size_kib);
    Ok(all)
}

/// Starts one region of three nodes, with a bucket.
async fn start(asked: &Asked<'_>, folder: &Path) -> Result<(Holdfast, Endpoint)> {
    let store = Holdfast::start(NAME, asked.binary, folder, 1, asked.rules).await?;
    let endpoint = endpoint::open(&store).await?;
    Ok((store, endpoint))
}

impl Objects {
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
