//! `benches` measures Holdfast's performance, and that of PostgreSQL and etcd in the same run.
//!
//! It starts and stops everything it measures, in a temporary folder.

mod alerts;
mod arguments;
mod bucket;
mod centre;
mod cluster;
mod compare;
mod detection;
mod disk;
mod etcd;
mod fairness;
mod feed;
mod holdfast;
mod idle;
mod indexed;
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
mod shares;
mod spin;
mod sync;
mod tenancy;
mod topology;
mod turn;
mod wire;
mod ycsb;

use anyhow::{Context as _, Result, bail};
use arguments::{Arguments, Part};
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
    let arguments = arguments.checked()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            biased;
            interrupted = tokio::signal::ctrl_c() => { interrupted?; bail!("interrupted; everything is stopped") }
            done = bench(&arguments) => done,
        }
    })
}

async fn bench(arguments: &Arguments) -> Result<()> {
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => std::env::current_exe()?.with_file_name("holdfast"),
    };
    anyhow::ensure!(
        binary.is_file() || arguments.only == [Part::Detection],
        "{}: no such program; ./dev bench builds it, or pass --binary PATH",
        binary.display()
    );
    let rules = find_rules(&arguments.rules)?;
    let home = match &arguments.folder {
        Some(folder) => tempfile::Builder::new().prefix("bench-").tempdir_in(folder),
        None => tempfile::Builder::new().prefix("holdfast-bench-").tempdir(),
    };
    let home = home.context("cannot create the work folder")?;
    match arguments.disk {
        Some(minutes) => disk::run(&binary, home.path(), Duration::from_secs(60) * minutes).await,
        None if arguments.recovery.is_empty() => parts::run(arguments, &binary, home.path(), &rules).await,
        None => recovery::run(&binary, home.path(), &arguments.recovery, arguments.increments).await,
    }
}

/// Finds the rules below the current folder or beside it.
fn find_rules(given: &Path) -> Result<PathBuf> {
    let found = [given.to_owned(), Path::new("..").join(given)].into_iter().find(|path| path.is_dir());
    found.with_context(|| format!("{}: no such folder of rules; run this from the repository", given.display()))
}
