//! The command line.

use crate::{contact_centre, objects, ycsb};
use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use std::path::PathBuf;

/// Measure Holdfast, and Debian's PostgreSQL and etcd in the same run for comparison.
///
/// Everything runs on this machine's loopback, in temporary folders, and is stopped at the end. Progress goes to
/// stderr, tables to stdout. Close everything else first: all products and their clients share these cores.
#[derive(Parser)]
#[command(
    name = "benches",
    after_help = "Examples:\n  benches --quick                        a first impression, in a few minutes\n  \
        benches --only ycsb,lookups,sums       applications beside PostgreSQL\n  \
        benches --sustained --report bench.json --write-readme\n  \
        benches --only detection --rsigma --rsigma-agree --sigma-rules DIR --sigma-events FILE\n  \
        benches --only writes --products holdfast --clients 64 --seconds 60    something to attach perf to"
)]
pub struct Arguments {
    /// The program to measure; by default the one beside this program.
    #[arg(long)]
    pub binary: Option<PathBuf>,
    /// Other builds of Holdfast to measure writes, reads and YCSB with, in turn with this one.
    #[arg(long, value_name = "PROGRAM", value_delimiter = ',')]
    pub beside: Vec<PathBuf>,
    /// The etcd program.
    #[arg(long, default_value = "/usr/bin/etcd")]
    pub etcd: PathBuf,
    /// The folder with PostgreSQL's programs; by default Debian's newest version that has pgaudit.
    #[arg(long, value_name = "FOLDER")]
    pub postgres: Option<PathBuf>,
    /// The parts to measure; by default all but lookups, sums and objects.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<BenchPart>,
    /// The products to measure with writes, reads and YCSB; the latter leaves etcd-plain out.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "holdfast,postgres,etcd")]
    pub products: Vec<ProductChoice>,
    /// A short run: one round of two seconds (one for YCSB), fewer records and samples.
    #[arg(long)]
    pub quick: bool,
    /// The published run: all parts, with rounds of 40 seconds for YCSB, writes, look-ups and fairness.
    #[arg(long, conflicts_with = "quick")]
    pub sustained: bool,
    /// Numbers of concurrent clients, one row for each.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    pub clients: Vec<usize>,
    /// Number of clients that share a connection (HTTP/2 for all products); 1 gives each its own.
    #[arg(long, default_value_t = 1)]
    pub sharing: usize,
    /// Seconds of one measurement.
    #[arg(long, default_value_t = 5.0)]
    pub seconds: f64,
    /// Seconds of load before each measurement.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    pub warm_up: f64,
    /// Number of rounds, of which the median counts; the products take turns.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Number of tenants that Holdfast's clients are spread over; etcd has a single key space.
    #[arg(long, default_value_t = 4)]
    pub tenants: usize,
    /// Number of quiet tenants beside the one that floods; creating a thousand takes minutes.
    #[arg(long, default_value = "20")]
    pub quiet_tenants: std::num::NonZeroUsize,
    /// Measure only the use of disks, at 500 writes a second for this many minutes.
    #[arg(long, value_name = "MINUTES", conflicts_with = "only")]
    pub disk: Option<u32>,
    /// Measure only backups and restores, of this many gigabytes each; needs three times as much room.
    #[arg(long, value_name = "GB", value_delimiter = ',', conflicts_with_all = ["only", "disk"])]
    pub recovery: Vec<f64>,
    /// The least number of backups that --recovery restores from; the default is that of a day.
    #[arg(long, value_name = "COUNT", default_value_t = 21_600, requires = "recovery")]
    pub increments: usize,
    /// Duration of the load while the lag of detection is measured.
    #[arg(long, default_value_t = 120.0)]
    pub lag_seconds: f64,
    /// The megabytes of the tenant that is moved, one cluster for each. Default: 100,1000; 1,10 with --quick.
    #[arg(long, value_name = "MB", value_delimiter = ',')]
    pub move_mb: Vec<f64>,
    /// The detection rules that nodes evaluate on their audit log.
    #[arg(long, default_value = "cluster/rules")]
    pub rules: PathBuf,
    /// A folder of Sigma rules, including its subfolders, to measure matching with; needs `--sigma-events`.
    #[arg(long, requires = "sigma_events")]
    pub sigma_rules: Option<PathBuf>,
    /// Events to match against the Sigma rules: JSON, one per line, `.gz` if compressed.
    #[arg(long, requires = "sigma_rules")]
    pub sigma_events: Option<PathBuf>,
    /// Measure rsigma 0.23 too, with the same rules and events; it is built from crates.io, outside of this workspace.
    #[arg(long, requires = "sigma_rules")]
    pub rsigma: bool,
    /// Also compare, event by event, which rules both engines match.
    #[arg(long, requires = "sigma_rules")]
    pub rsigma_agree: bool,
    /// Start nodes without detection rules.
    #[arg(long)]
    pub no_rules: bool,
    /// Keep every core awake with idle-priority work: useful if a sleeping virtual machine wakes slowly, but under load
    /// it takes time from all products.
    #[arg(long)]
    pub spinners: bool,
    /// The parent of temporary folders; it should be on a real disk, because in memory syncs cost nothing.
    #[arg(long)]
    pub folder: Option<PathBuf>,
    /// Write all measurements to this file as JSON, after each part.
    #[arg(long)]
    pub report: Option<PathBuf>,
    /// Skip the parts that --report already has; the options, the build and the processor must be the same.
    #[arg(long, requires = "report")]
    pub resume: bool,
    /// Replace the tables in benches/README.md.
    #[arg(long)]
    pub write_readme: bool,
    /// Only for this program itself: keep one core awake.
    #[arg(value_name = "spin", hide = true)]
    pub spin: Option<SpinCommand>,
    #[command(flatten)]
    pub ycsb: ycsb::YcsbOptions,
    #[command(flatten)]
    pub centre: contact_centre::ContactCentreOptions,
    #[command(flatten)]
    pub objects: objects::ObjectOptions,
}

/// The parts, in the order in which they run. `--spinners` applies up to `Index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, ValueEnum)]
pub enum BenchPart {
    /// Durable writes per second.
    Writes,
    /// Linearizable reads per second.
    Reads,
    /// Reads per second that one server answers from its own state, which may be old.
    LocalReads,
    /// The same from tables that combine reads in the audit log.
    CombinedReads,
    /// Time from a commit in one region to its commit in another.
    Remote,
    /// The workloads of YCSB, with PostgreSQL and etcd in turn.
    Ycsb,
    /// Finding callers by name and by phone number in a large table, with PostgreSQL in turn.
    Lookups,
    /// Sums of calls by queue in SQL, with PostgreSQL in turn.
    Sums,
    /// Writes into tables with and without an index.
    Index,
    /// Latency of quiet tenants beside one that floods.
    Fairness,
    /// The lag of detection under a long full load of reads, and their rate.
    Lag,
    /// The records of each node after three have become six, and the cost of moves to clients.
    Topology,
    /// Recordings over S3, with Garage and MinIO in turn.
    Objects,
    /// Requests that clients lose to catching up, backups and detection.
    Shares,
    /// Events per second through the detector.
    Detection,
    /// Memory and processor time of idle nodes.
    Idle,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ProductChoice {
    Holdfast,
    /// Without encryption of its disks, to show what that costs.
    HoldfastPlain,
    /// With reads that ask for `/healthz` instead of a record, to show what HTTPS and the clients cost.
    HoldfastEmpty,
    /// Without detection rules.
    HoldfastNoRules,
    /// Without the archive of events.
    HoldfastNoArchive,
    /// With clients that are spread over the nodes, as behind a load balancer.
    HoldfastSpread,
    /// A primary and two standbys, with quorum commit, TLS, row-level security and pgaudit.
    Postgres,
    /// With TLS, as in Holdfast.
    Etcd,
    /// Without any encryption.
    EtcdPlain,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum SpinCommand {
    Spin,
}

impl Arguments {
    /// Checks the numbers, and applies `--quick`.
    pub fn validate(mut self) -> Result<Self> {
        let counts = [self.sharing, self.rounds, self.tenants];
        ensure!(
            !self.clients.contains(&0) && !counts.contains(&0),
            "--clients, --sharing, --rounds and --tenants count from 1"
        );
        ensure!((0.5..=1e6).contains(&self.seconds), "--seconds {}: from 0.5 to a million", self.seconds);
        ensure!((0.0..=1e6).contains(&self.warm_up), "--warm-up {}: from 0 to a million", self.warm_up);
        if self.quick {
            self.seconds = 2.0;
            self.warm_up = 0.5;
            self.rounds = 1;
        }
        Ok(self)
    }
}
