//! Benchmarks a contact centre's queries on large tables against PostgreSQL: looking up callers, and summing calls.

mod fill;
mod lookups;
mod sums;

pub use lookups::LookupResults;
pub use sums::SumResults;

use crate::load::LoadPlan;
use anyhow::{Result, ensure};
use clap::Args;
use fill::{Databases, TableSpec};
use std::num::NonZeroUsize;
use std::path::Path;

#[derive(Args)]
#[command(next_help_heading = "Options of --only lookups,sums")]
pub struct ContactCentreOptions {
    /// Number of callers. Default: 10000000; 30000 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..1_000_000_000))]
    callers: Option<u32>,
    /// Numbers of concurrent clients that look callers up.
    #[arg(long, value_delimiter = ',', default_value = "1,8")]
    lookup_clients: Vec<NonZeroUsize>,
    /// Number of calls in 30 days. Default: 3000000; 30000 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u32).range(30..1_000_000_000))]
    calls: Option<u32>,
    /// The cache of each Holdfast node, in MiB. The default is that of each PostgreSQL server.
    #[arg(long, default_value = "2048", value_parser = clap::value_parser!(u64).range(16..=1 << 20))]
    cache_mib: u64,
    /// Number of times that each sum is computed after the first.
    #[arg(long, default_value = "5")]
    sum_runs: NonZeroUsize,
}

/// The binaries to measure, and the size of the measurements.
pub struct ContactCentreConfig<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    pub postgres_bin: &'a Path,
    pub options: &'a ContactCentreOptions,
    pub plan: &'a LoadPlan,
    pub quick: bool,
    pub work_folder: &'a Path,
}

impl ContactCentreConfig<'_> {
    async fn start_databases(&self, table: TableSpec) -> Result<Databases> {
        Databases::start(
            (self.binary, self.rules),
            self.options.cache_mib << 20,
            self.postgres_bin,
            self.work_folder,
            table,
        )
        .await
    }
}

pub async fn run_lookups(config: &ContactCentreConfig<'_>) -> Result<LookupResults> {
    let callers = config.options.callers.unwrap_or(if config.quick { 30_000 } else { 10_000_000 });
    let databases = config.start_databases(lookups::callers_table(callers as usize)).await?;
    lookups::run(&databases, &config.options.lookup_clients, config.plan, config.work_folder).await
}

pub async fn run_sums(config: &ContactCentreConfig<'_>) -> Result<SumResults> {
    let search_binary = config.binary.with_file_name("holdfast-search");
    ensure!(search_binary.is_file(), "{}: no such program; ./dev bench --only sums builds it", search_binary.display());
    let calls = config.options.calls.unwrap_or(if config.quick { 30_000 } else { 3_000_000 });
    sums::run(&config.start_databases(sums::calls_table(calls as usize)).await?, config.options.sum_runs.get()).await
}
