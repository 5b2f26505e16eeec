//! The core workloads of YCSB (A to F), with the same code for all products.
//!
//! As in YCSB, some records are much more popular than others (Zipf's law with an exponent of 0.99), a record has 1,000
//! bytes, and a scan reads 1 to 100 records. A record has a single value here, since etcd has no fields.

use crate::etcd::{Etcd, Wire};
use crate::lineup::Lineup;
use crate::load::{Client, Plan, Product, rest};
use crate::postgres::Postgres;
use crate::random::Random;
use crate::turn::{self, Turn, Worker};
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
const EXPONENT: f64 = 0.99;
/// The longest scan.
const SCANNED_MAX: usize = 100;
/// Spreads popular records over all keys. It is prime, and larger than any number of records.
const SPREAD: usize = 2_654_435_761;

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
struct Mix {
    updates: usize,
    inserts: usize,
    scans: usize,
    /// Reads that are followed by a write of the same record.
    changes: usize,
}

impl Workload {
    fn described(self) -> (&'static str, Mix) {
        let reads = Mix::default();
        match self {
            Self::A => ("A: half updates", Mix { updates: 50, ..reads }),
            Self::B => ("B: mostly reads", Mix { updates: 5, ..reads }),
            Self::C => ("C: reads only", reads),
            Self::D => ("D: reads of the latest", Mix { inserts: 5, ..reads }),
            Self::E => ("E: short scans", Mix { inserts: 5, scans: 95, ..reads }),
            Self::F => ("F: half reads, half read and write", Mix { changes: 50, ..reads }),
        }
    }
}

/// All measurements.
#[derive(Clone, Debug, Serialize)]
pub struct Ycsb {
    records: usize,
    clients: usize,
    plan: Plan,
    postgres: Option<String>,
    turns: Vec<Turn>,
}

/// Draws records by their popularity.
struct Popularity(Vec<f64>);

impl Popularity {
    fn new(records: usize) -> Self {
        let mut sum = 0.0;
        let cumulative = (1..=records).map(|rank| {
            sum += (rank as f64).powf(-EXPONENT);
            sum
        });
        Self(cumulative.collect())
    }

    /// Returns the rank of a record, from 0.
    fn draw(&self, random: &mut Random) -> usize {
        let at = random.share() * self.0.last().copied().unwrap_or_default();
        self.0.partition_point(|sum| *sum < at).min(self.0.len() - 1)
    }

    fn key_of(&self, rank: usize) -> String {
        key(rank * SPREAD % self.0.len())
    }
}

fn key(record: usize) -> String {
    format!("user{record:08}")
}

fn value(random: &mut Random) -> String {
    (0..VALUE_BYTES).map(|_| char::from(b'a' + random.below(26) as u8)).collect()
}

/// Runs the workloads, with the products in turn.
pub async fn run(lineup: &Lineup<'_>, options: &YcsbOptions, plan: &Plan, quick: bool, home: &Path) -> Result<Ycsb> {
    let records = options.ycsb_records.unwrap_or(if quick { 1_000 } else { 10_000 }) as usize;
    let plan = if quick { Plan { warm_up_s: 0.25, seconds: 1.0, ..plan.clone() } } else { plan.clone() };
    let (builds, postgres) = lineup.start(home, 1).await?;
    for holdfast in &builds {
        prepare(holdfast, records).await?;
    }
    if let Some(postgres) = &postgres {
        prepare(postgres, records).await?;
    }
    let popularity = Arc::new(Popularity::new(records));
    let clients = options.ycsb_clients.get();
    let mut turns: Vec<Turn> = Vec::new();
    let mut etcd: Option<(Etcd, TempDir)> = None;
    for (number, &workload) in options.workloads.repeat(plan.rounds).iter().enumerate() {
        // etcd 3.4 reads more slowly after a burst of writes, so each workload gets a new one.
        etcd = etcd.filter(|_| options.keep_etcd);
        if etcd.is_none() && lineup.wires.contains(&Wire::Tls) {
            let folder = tempfile::tempdir_in(home)?;
            let started = Etcd::start(lineup.etcd, folder.path(), Wire::Tls).await?;
            prepare(&started, records).await?;
            etcd = Some((started, folder));
        }
        let round = Round { number, workload, popularity: &popularity, clients, plan: &plan, home };
        for holdfast in &builds {
            turns.push(round.of(holdfast).await?);
        }
        if let Some(postgres) = &postgres {
            turns.push(round.of(postgres).await?);
        }
        if let Some((etcd, _)) = &etcd {
            turns.push(round.of(etcd).await?);
        }
    }
    Ok(Ycsb { records, clients, plan, postgres: postgres.as_ref().map(Postgres::version), turns })
}

/// Writes the records that all workloads use, and checks that an update and a scan do the same as in other products.
async fn prepare<P: Product>(product: &P, records: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for (number, mut client) in product.clients(LOADERS, 1).await?.into_iter().enumerate() {
        tasks.spawn(async move {
            for record in (number..records).step_by(LOADERS) {
                client.write(&key(record), &value(&mut Random::new(record))).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done?.with_context(|| product.name())?;
    }
    let first = records / 2;
    let scanned = (first..records).take(SCANNED_MAX);
    let mut expected: Vec<_> = scanned.map(|record| (key(record), value(&mut Random::new(record)))).collect();
    expected[0].1 = value(&mut Random::new(records));
    let mut client = product.clients(1, 1).await?.remove(0);
    client.update(&expected[0].0, &expected[0].1).await?;
    ensure!(client.list(&key(first), SCANNED_MAX).await? == expected, "{}: a scan has wrong records", product.name());
    rest(&product.processes()).await.map(drop)
}

/// One workload, with the same requests for each product.
struct Round<'a> {
    number: usize,
    workload: Workload,
    popularity: &'a Arc<Popularity>,
    clients: usize,
    plan: &'a Plan,
    home: &'a Path,
}

impl Round<'_> {
    async fn of<P: Product>(&self, product: &P) -> Result<Turn> {
        let (name, mix) = self.workload.described();
        let opened = product.clients(self.clients, 1).await?.into_iter().enumerate();
        let users = opened.map(|(number, client)| User {
            client,
            mix,
            popularity: Arc::clone(self.popularity),
            random: Random::of_client(self.number, number),
            label: format!("new-{}-{number}", self.number),
            inserted: 0,
        });
        turn::run(product, name, users.collect(), self.plan, self.home).await
    }
}

struct User<C> {
    client: C,
    mix: Mix,
    popularity: Arc<Popularity>,
    random: Random,
    /// The prefix of the keys that this worker inserts.
    label: String,
    inserted: usize,
}

impl<C: Client> Worker for User<C> {
    async fn step(&mut self) -> Result<()> {
        let Mix { updates, inserts, scans, changes } = self.mix;
        let dice = self.random.below(100);
        let rank = self.popularity.draw(&mut self.random);
        let key = self.popularity.key_of(rank);
        if dice < updates {
            self.client.update(&key, &value(&mut self.random)).await
        } else if dice < updates + inserts {
            let key = format!("{}-{}", self.label, self.inserted);
            self.client.write(&key, &value(&mut self.random)).await?;
            self.inserted += 1;
            Ok(())
        } else if dice < updates + inserts + scans {
            self.client.scan(&key, 1 + self.random.below(SCANNED_MAX)).await
        } else {
            // With inserts, the latest records are the most popular. Each client knows its own.
            let key = self.inserted.checked_sub(rank + 1).map_or(key, |latest| format!("{}-{latest}", self.label));
            self.client.read(&key, false).await?;
            if dice >= 100 - changes {
                self.client.update(&key, &value(&mut self.random)).await?;
            }
            Ok(())
        }
    }
}

impl Ycsb {
    pub fn write_table(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let Self { records, clients, plan: Plan { rounds, seconds, warm_up_s, .. }, postgres, turns } = self;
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
    fn few_records_get_most_requests_and_every_rank_has_its_own_key() {
        let popularity = Popularity::new(10_000);
        let mut random = Random::new(1);
        let popular = (0..20_000).filter(|_| popularity.draw(&mut random) < 100).count();
        assert!((9_000..13_000).contains(&popular), "{popular} of 20000 for a hundredth of the records");
        assert_eq!((0..10_000).map(|rank| popularity.key_of(rank)).collect::<BTreeSet<_>>().len(), 10_000);
    }
}
