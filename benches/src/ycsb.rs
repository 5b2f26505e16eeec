//! The core workloads of YCSB (A to F), with the same code for all products.
//!
//! As in YCSB, some records are much more popular than others (Zipf's law with an exponent of 0.99), a record has 1,000
//! bytes, and a scan reads 1 to 100 records. A record has a single value here, since etcd has no fields.

use crate::etcd::{Etcd, EtcdSecurity};
use crate::lineup::Lineup;
use crate::load::{KeyValueClient, LoadPlan, Product, wait_until_idle};
use crate::postgres::Postgres;
use crate::random::Random;
use crate::turn::{self, TurnResult, Worker};
use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::task::JoinSet;

const VALUE_BYTES: usize = 1_000;
/// The number of clients that write the records before the first workload.
const LOADERS: usize = 24;
/// The exponent of the popularity of records.
const ZIPF_EXPONENT: f64 = 0.99;
/// The longest scan.
const SCAN_RECORDS_MAX: usize = 100;
/// Spreads popular records over all keys. It is prime, and larger than any number of records.
const KEY_MULTIPLIER: usize = 2_654_435_761;

#[derive(Args)]
#[command(next_help_heading = "Options of --only ycsb")]
pub struct YcsbOptions {
    /// The workloads, in this order.
    #[arg(long, value_enum, value_delimiter = ',', ignore_case = true, default_value = "a,b,c,d,e,f")]
    workloads: Vec<Workload>,
    /// Number of concurrent clients.
    #[arg(long, default_value = "32")]
    ycsb_clients: NonZeroUsize,
    /// Number of records before the first workload. Default: 10000; 1000 with --quick.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..100_000_000))]
    ycsb_records: Option<u32>,
    /// Use one etcd for all workloads, to show how much earlier writes slow it down.
    #[arg(long)]
    keep_etcd: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Workload {
    A,
    B,
    C,
    D,
    E,
    F,
}

/// The percentages of a workload's operations. The rest are reads.
#[derive(Clone, Copy, Default)]
struct OperationMix {
    updates: usize,
    inserts: usize,
    scans: usize,
    /// Reads that are followed by a write of the same record.
    read_modify_writes: usize,
}

impl Workload {
    fn name_and_mix(self) -> (&'static str, OperationMix) {
        let reads = OperationMix::default();
        match self {
            Self::A => ("A: half updates", OperationMix { updates: 50, ..reads }),
            Self::B => ("B: mostly reads", OperationMix { updates: 5, ..reads }),
            Self::C => ("C: reads only", reads),
            Self::D => ("D: reads of the latest", OperationMix { inserts: 5, ..reads }),
            Self::E => ("E: short scans", OperationMix { inserts: 5, scans: 95, ..reads }),
            Self::F => ("F: half reads, half read and write", OperationMix { read_modify_writes: 50, ..reads }),
        }
    }
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct YcsbResults {
    records: usize,
    clients: usize,
    plan: LoadPlan,
    postgres: Option<String>,
    turns: Vec<TurnResult>,
}

/// Draws records by their popularity.
struct ZipfDistribution(Vec<f64>);

impl ZipfDistribution {
    fn new(records: usize) -> Self {
        let mut sum = 0.0;
        let cumulative = (1..=records).map(|rank| {
            sum += (rank as f64).powf(-ZIPF_EXPONENT);
            sum
        });
        Self(cumulative.collect())
    }

    /// Returns the rank of a record, from 0.
    fn sample_rank(&self, random: &mut Random) -> usize {
        let target = random.next_fraction() * self.0.last().copied().unwrap_or_default();
        self.0.partition_point(|sum| *sum < target).min(self.0.len() - 1)
    }

    fn key_for_rank(&self, rank: usize) -> String {
        record_key(rank * KEY_MULTIPLIER % self.0.len())
    }
}

fn record_key(record: usize) -> String {
    format!("user{record:08}")
}

fn random_value(random: &mut Random) -> String {
    (0..VALUE_BYTES).map(|_| char::from(b'a' + random.below(26) as u8)).collect()
}

/// Runs the workloads, with the products in turn.
pub async fn run(
    lineup: &Lineup<'_>,
    options: &YcsbOptions,
    plan: &LoadPlan,
    quick: bool,
    work_folder: &Path,
) -> Result<YcsbResults> {
    let records = options.ycsb_records.unwrap_or(if quick { 1_000 } else { 10_000 }) as usize;
    let plan = if quick { LoadPlan { warm_up_s: 0.25, seconds: 1.0, ..plan.clone() } } else { plan.clone() };
    let (builds, postgres) = lineup.start(work_folder, 1).await?;
    for holdfast in &builds {
        load_records(holdfast, records).await?;
    }
    if let Some(postgres) = &postgres {
        load_records(postgres, records).await?;
    }
    let popularity = Arc::new(ZipfDistribution::new(records));
    let clients = options.ycsb_clients.get();
    let mut turns: Vec<TurnResult> = Vec::new();
    let mut etcd: Option<(Etcd, TempDir)> = None;
    for (number, &workload) in options.workloads.repeat(plan.rounds).iter().enumerate() {
        // etcd 3.4 reads more slowly after a burst of writes, so each workload gets a new one.
        etcd = etcd.filter(|_| options.keep_etcd);
        if etcd.is_none() && lineup.etcd_variants.contains(&EtcdSecurity::Tls) {
            let folder = tempfile::tempdir_in(work_folder)?;
            let fresh_etcd = Etcd::start(lineup.etcd_binary, folder.path(), EtcdSecurity::Tls).await?;
            load_records(&fresh_etcd, records).await?;
            etcd = Some((fresh_etcd, folder));
        }
        let round = YcsbRound { number, workload, popularity: &popularity, clients, plan: &plan, work_folder };
        for holdfast in &builds {
            turns.push(round.run(holdfast).await?);
        }
        if let Some(postgres) = &postgres {
            turns.push(round.run(postgres).await?);
        }
        if let Some((etcd, _)) = &etcd {
            turns.push(round.run(etcd).await?);
        }
    }
    Ok(YcsbResults { records, clients, plan, postgres: postgres.as_ref().map(Postgres::version), turns })
}

/// Writes the records that all workloads use, and checks that an update and a scan do the same as in other products.
async fn load_records<P: Product>(product: &P, records: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for (number, mut client) in product.open_clients(LOADERS, 1).await?.into_iter().enumerate() {
        tasks.spawn(async move {
            for record in (number..records).step_by(LOADERS) {
                client.write(&record_key(record), &random_value(&mut Random::new(record))).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result?.with_context(|| product.name())?;
    }
    let first = records / 2;
    let scanned = (first..records).take(SCAN_RECORDS_MAX);
    let mut expected: Vec<_> =
        scanned.map(|record| (record_key(record), random_value(&mut Random::new(record)))).collect();
    expected[0].1 = random_value(&mut Random::new(records));
    let mut client = product.open_clients(1, 1).await?.remove(0);
    client.update(&expected[0].0, &expected[0].1).await?;
    ensure!(
        client.list(&record_key(first), SCAN_RECORDS_MAX).await? == expected,
        "{}: a scan has wrong records",
        product.name()
    );
    wait_until_idle(&product.pids()).await.map(drop)
}

/// One workload, with the same requests for each product.
struct YcsbRound<'a> {
    number: usize,
    workload: Workload,
    popularity: &'a Arc<ZipfDistribution>,
    clients: usize,
    plan: &'a LoadPlan,
    work_folder: &'a Path,
}

impl YcsbRound<'_> {
    async fn run<P: Product>(&self, product: &P) -> Result<TurnResult> {
        let (name, mix) = self.workload.name_and_mix();
        let clients = product.open_clients(self.clients, 1).await?.into_iter().enumerate();
        let workers = clients.map(|(number, client)| YcsbWorker {
            client,
            mix,
            popularity: Arc::clone(self.popularity),
            random: Random::for_client(self.number, number),
            key_prefix: format!("new-{}-{number}", self.number),
            inserted: 0,
        });
        turn::run(product, name, workers.collect(), self.plan, self.work_folder).await
    }
}

struct YcsbWorker<C> {
    client: C,
    mix: OperationMix,
    popularity: Arc<ZipfDistribution>,
    random: Random,
    /// The prefix of the keys that this worker inserts.
    key_prefix: String,
    inserted: usize,
}

impl<C: KeyValueClient> Worker for YcsbWorker<C> {
    async fn step(&mut self) -> Result<()> {
        let OperationMix { updates, inserts, scans, read_modify_writes } = self.mix;
        let roll = self.random.below(100);
        let rank = self.popularity.sample_rank(&mut self.random);
        let key = self.popularity.key_for_rank(rank);
        if roll < updates {
            self.client.update(&key, &random_value(&mut self.random)).await
        } else if roll < updates + inserts {
            let key = format!("{}-{}", self.key_prefix, self.inserted);
            self.client.write(&key, &random_value(&mut self.random)).await?;
            self.inserted += 1;
            Ok(())
        } else if roll < updates + inserts + scans {
            self.client.scan(&key, 1 + self.random.below(SCAN_RECORDS_MAX)).await
        } else {
            // With inserts, the latest records are the most popular. Each client knows its own.
            let key = self.inserted.checked_sub(rank + 1).map_or(key, |latest| format!("{}-{latest}", self.key_prefix));
            self.client.read(&key, false).await?;
            if roll >= 100 - read_modify_writes {
                self.client.update(&key, &random_value(&mut self.random)).await?;
            }
            Ok(())
        }
    }
}

impl YcsbResults {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { records, clients, plan: LoadPlan { rounds, seconds, warm_up_s, .. }, postgres, turns } = self;
        let postgres = postgres.as_ref().map(|version| format!("; {version}")).unwrap_or_default();
        writeln!(out, "\n### YCSB\n")?;
        writeln!(out, "{records} records of {VALUE_BYTES} bytes, {clients} clients, one tenant{postgres}.")?;
        writeln!(out, "Medians of {rounds} rounds of {seconds} s after {warm_up_s} s of warm-up, products in turn.\n")?;
        turn::write_table(out, turns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ycsb_zipf_distribution_is_skewed_and_has_distinct_keys() {
        let popularity = ZipfDistribution::new(10_000);
        let mut random = Random::new(1);
        let popular = (0..20_000).filter(|_| popularity.sample_rank(&mut random) < 100).count();
        assert!((9_000..13_000).contains(&popular), "{popular} of 20000 for a hundredth of the records");
        assert_eq!((0..10_000).map(|rank| popularity.key_for_rank(rank)).collect::<BTreeSet<_>>().len(), 10_000);
    }
}
