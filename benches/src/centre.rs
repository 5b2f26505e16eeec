//! Benchmarks a contact centre's queries on large tables against PostgreSQL: looking up callers, and summing calls.

mod fill;
mod lookups;
mod sums;

pub use lookups::Lookups;
pub use sums::Sums;

use crate::load::Plan;
use anyhow::{Result, ensure};
use clap::Args;
use fill::{Stores, Table};
use std::num::NonZeroUsize;
use std::path::Path;

#[derive(Args)]
#[command(next_help_heading = "Options of --only lookups,sums")]
pub struct CentreOptions {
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
pub struct Asked<'a> {
    pub binary: &'a Path,
    pub rules: Option<&'a Path>,
    pub postgres: &'a Path,
    pub options: &'a CentreOptions,
    pub plan: &'a Plan,
    pub quick: bool,
    pub home: &'a Path,
}

impl Asked<'_> {
    async fn stores(&self, table: Table) -> Result<Stores> {
        Stores::start((self.binary, self.rules), self.options.cache_mib << 20, self.postgres, self.home, table).await
    }
}

pub async fn lookups(asked: &Asked<'_>) -> Result<Lookups> {
    let callers = asked.options.callers.unwrap_or(if asked.quick { 30_000 } else { 10_000_000 });
    let stores = asked.stores(lookups::table(callers as usize)).await?;
    lookups::run(&stores, &asked.options.lookup_clients, asked.plan, asked.home).await
}

pub async fn sums(asked: &Asked<'_>) -> Result<Sums> {
    let search = asked.binary.with_file_name("holdfast-search");
    ensure!(search.is_file(), "{}: no such program; ./dev bench --only sums builds it", search.display());
    let calls = asked.options.calls.unwrap_or(if asked.quick { 30_000 } else { 3_000_000 });
    sums::run(&asked.stores(sums::table(calls as usize)).await?, asked.options.sum_runs.get()).await
}
