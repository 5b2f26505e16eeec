//! `benches` measures Holdfast's performance, and that of PostgreSQL and etcd in the same run.
//!
//! It starts and stops everything it measures, in a temporary folder.

mod alerts;
mod arguments;
mod background_work;
mod bucket;
mod change_feed;
mod cluster;
mod compare;
mod contact_centre;
mod detection;
mod disk;
mod disk_sync;
mod etcd;
mod fairness;
mod holdfast;
mod http_connection;
mod idle;
mod index_cost;
mod journal;
mod lag;
mod lineup;
mod load;
mod objects;
mod parts;
mod postgres;
mod process;
mod proxy;
mod random;
mod recovery;
mod remote;
mod report;
mod spin;
mod tenants;
mod topology;
mod turn;
mod ycsb;

use anyhow::{Context as _, Result, bail};
use arguments::{Arguments, BenchPart};
use clap::Parser as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

/// The allocator of a node, because detection is measured in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.spin.is_some() {
        spin::spin();
        return ExitCode::SUCCESS;
    }
    let installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    installed.expect("no crypto provider is installed yet");
    match run(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("benches: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> Result<()> {
    let arguments = arguments.validate()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            interrupted = tokio::signal::ctrl_c() => { interrupted?; bail!("interrupted; everything is stopped") }
            result = run_benchmarks(&arguments) => result,
        }
    })
}

async fn run_benchmarks(arguments: &Arguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => std::env::current_exe()?.with_file_name("holdfast"),
    };
    anyhow::ensure!(
        binary.is_file() || arguments.only == [BenchPart::Detection],
        "{}: no such program; ./dev bench builds it, or pass --binary PATH",
        binary.display()
    );
    let rules = find_rules(&arguments.rules)?;
    let work_folder = match &arguments.folder {
        Some(folder) => tempfile::Builder::new().prefix("bench-").tempdir_in(folder),
        None => tempfile::Builder::new().prefix("holdfast-bench-").tempdir(),
    };
    let work_folder = work_folder.context("cannot create the work folder")?;
    match arguments.disk {
        Some(minutes) => disk::run(&binary, work_folder.path(), Duration::from_secs(60) * minutes).await,
        None if arguments.recovery.is_empty() => parts::run(arguments, &binary, work_folder.path(), &rules).await,
        None => recovery::run(&binary, work_folder.path(), &arguments.recovery, arguments.increments).await,
    }
}

/// Finds the rules below the current folder or beside it.
fn find_rules(given: &Path) -> Result<PathBuf> {
    let path = [given.to_owned(), Path::new("..").join(given)].into_iter().find(|path| path.is_dir());
    path.with_context(|| format!("{}: no such folder of rules; run this from the repository", given.display()))
}
