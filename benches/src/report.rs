//! The report of a run, as JSON for programs and as tables for people.

mod detection_tables;

use crate::background_work::{self, BackgroundCost};
use crate::contact_centre::{LookupResults, SumResults};
use crate::detection::DetectionResults;
use crate::disk_sync::SyncLatency;
use crate::fairness::FairnessResults;
use crate::holdfast;
use crate::idle::IdleUsage;
use crate::index_cost::{self, IndexCost};
use crate::load::{self, LoadOperation, LoadPlan, LoadReading};
use crate::remote::RemoteLatency;
use crate::ycsb::YcsbResults;
use anyhow::{Context as _, Result};
use serde::Serialize;
use std::fmt::Write as _;
use std::path::PathBuf;

/// The lines that enclose the tables in the README.
const START_MARKER: &str = "<!-- results: written by `./dev bench --write-readme` -->";
const END_MARKER: &str = "<!-- end of results -->";

/// The measurements of one part of a run.
#[derive(Clone, Debug, Serialize)]
pub struct BenchReport {
    pub machine: MachineInfo,
    /// The time in UTC.
    #[serde(rename = "taken")]
    pub measured_at: String,
    /// The command line.
    pub command: String,
    /// The duration and the extent of the load.
    pub plan: LoadPlan,
    /// Whether every core was kept awake.
    pub spinners: bool,
    /// The number of tenants that the load was spread over.
    pub tenants: usize,
    /// The number of Raft groups that hold the tenants.
    pub groups: usize,
    /// Whether the nodes evaluated detection rules on their own audit log.
    pub rules: bool,
    /// The measurements of writes and reads.
    pub load: Vec<ComparisonRow>,
    /// The measurements between regions.
    pub remote: Vec<RemoteLatency>,
    /// The measurements of detection.
    pub detection: Option<DetectionResults>,
    /// The measurements of idle nodes.
    pub idle: Option<IdleUsage>,
    /// The measurements of quiet tenants beside one that floods.
    pub fairness: Option<FairnessResults>,
    /// The measurements of clients beside other work.
    pub shares: Vec<BackgroundCost>,
    /// The measurement of detection's lag.
    pub lag: Option<crate::lag::DetectionLag>,
    /// The measurements of more nodes and of moves.
    pub topology: Option<crate::topology::TopologyResults>,
    /// The measurements of recordings.
    pub objects: Option<crate::objects::ObjectResults>,
    /// The measurements of tables with and without an index.
    pub index: Vec<IndexCost>,
    /// The outcomes of the YCSB workloads.
    pub ycsb: Option<YcsbResults>,
    /// The measurements of finding callers.
    pub lookups: Option<LookupResults>,
    /// The measurements of sums in SQL.
    pub sums: Option<SumResults>,
}

#[derive(Clone, Debug, Serialize)]
pub struct MachineInfo {
    /// The processor's name.
    pub processor: String,
    /// The number of cores.
    pub cores: usize,
    pub memory_gib: f64,
    /// The kernel's release.
    pub kernel: String,
    /// The load average of the minute before the run.
    pub load_before: f64,
    /// The latency of the disk before the run.
    pub sync: SyncLatency,
}

/// The results of one operation with one number of clients.
#[derive(Clone, Debug, Serialize)]
pub struct ComparisonRow {
    pub operation: LoadOperation,
    pub plan: LoadPlan,
    /// The number of clients.
    pub clients: usize,
    /// The medians of all products, with Holdfast first.
    pub products: Vec<ProductMedian>,
    /// Every measurement behind the medians.
    pub readings: Vec<(&'static str, LoadReading)>,
}

/// The median of a product.
#[derive(Clone, Debug, Serialize)]
pub struct ProductMedian {
    pub product: &'static str,
    /// The median.
    pub reading: LoadReading,
}

impl ComparisonRow {
    /// Computes the medians of a row.
    pub fn new(
        operation: LoadOperation,
        clients: usize,
        plan: &LoadPlan,
        readings: Vec<(&'static str, LoadReading)>,
    ) -> Self {
        let mut names: Vec<&'static str> = Vec::new();
        for (name, _) in &readings {
            if !names.contains(name) {
                names.push(name);
            }
        }
        let product_median = |product_name: &'static str| {
            let product_readings: Vec<LoadReading> =
                readings.iter().filter(|(name, _)| *name == product_name).map(|(_, reading)| *reading).collect();
            load::median_reading(&product_readings)
        };
        let products = names.into_iter().map(|product| ProductMedian { product, reading: product_median(product) });
        Self { operation, plan: plan.clone(), clients, products: products.collect(), readings }
    }

    /// Formats Holdfast's figure divided by that of another product.
    fn format_ratio(&self, product: &'static str, field: fn(&LoadReading) -> f64) -> String {
        let rounds = |product_name| {
            self.readings.iter().filter(move |(name, _)| *name == product_name).map(|(_, reading)| field(reading))
        };
        if product == holdfast::NAME || rounds(holdfast::NAME).next().is_none() {
            return String::new();
        }
        crate::turn::median_and_range(rounds(holdfast::NAME).zip(rounds(product)).map(|(ours, theirs)| ours / theirs))
    }
}

impl MachineInfo {
    /// Describes this machine.
    pub fn detect(sync: SyncLatency) -> Self {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let field_value = |text: &str, name: &str| -> Option<String> {
            let line = text.lines().find(|line| line.starts_with(name))?;
            Some(line.split_once(':')?.1.trim().to_owned())
        };
        let kibibytes = field_value(&read("/proc/meminfo"), "MemTotal").unwrap_or_default();
        let kibibytes: f64 = kibibytes.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(0.0);
        let load = read("/proc/loadavg");
        Self {
            processor: field_value(&read("/proc/cpuinfo"), "model name").unwrap_or_else(|| "unknown".into()),
            cores: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            memory_gib: kibibytes / 1024.0 / 1024.0,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            load_before: load.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(0.0),
            sync,
        }
    }
}

impl BenchReport {
    /// Returns the lines that say when, where and how it was measured.
    pub fn heading(&self) -> String {
        let Self {
            measured_at,
            command,
            machine: MachineInfo { processor, cores, memory_gib, kernel, load_before, sync },
            ..
        } = self;
        format!(
            "Measured {measured_at} on {cores} cores ({processor}), {memory_gib:.0} GiB of memory, Linux {kernel}; \
             load average before the run {load_before:.1}.\n\
             A sync of the idle disk took {sync}.\nCommand: `{command}`.\n"
        )
    }

    /// Formats the measurements as Markdown.
    pub fn to_markdown(&self) -> String {
        let mut text = String::new();
        self.write_to(&mut text).expect("writing to a String cannot fail");
        text
    }

    fn write_to(&self, out: &mut String) -> std::fmt::Result {
        for operation in
            [LoadOperation::Write, LoadOperation::Read, LoadOperation::LocalRead, LoadOperation::CombinedRead]
        {
            self.write_load(out, operation)?;
        }
        self.write_remote(out)?;
        if let Some(ycsb) = &self.ycsb {
            ycsb.write_table(out)?;
        }
        if let Some(lookups) = &self.lookups {
            lookups.write_tables(out)?;
        }
        if let Some(sums) = &self.sums {
            sums.write_tables(out)?;
        }
        if !self.index.is_empty() {
            index_cost::write_table(out, &self.index)?;
        }
        if let Some(fairness) = &self.fairness {
            fairness.write_tables(out)?;
        }
        if let Some(lag) = &self.lag {
            lag.write_table(out)?;
        }
        if let Some(topology) = &self.topology {
            topology.write_tables(out)?;
        }
        if let Some(objects) = &self.objects {
            objects.write_tables(out)?;
        }
        if !self.shares.is_empty() {
            background_work::write_table(out, &self.shares)?;
        }
        if let Some(detection) = &self.detection {
            detection_tables::write(out, detection)?;
        }
        if let Some(idle) = &self.idle {
            writeln!(out, "\n### Idle nodes\n")?;
            writeln!(
                out,
                "| nodes | memory mean / largest | share of a core mean / busiest | target | most wake-ups a second |\n\
                 |--:|--:|--:|--:|--:|"
            )?;
            let memory = (idle.resident_mb_mean, idle.resident_mb_max);
            let share = (idle.core_percent_mean, idle.core_percent_max);
            writeln!(
                out,
                "| {} | {:.0} / {:.0} MB | {:.2} / {:.2} % | 150 MB, 1 % | {:.0} |",
                idle.nodes, memory.0, memory.1, share.0, share.1, idle.wake_ups_max
            )?;
        }
        Ok(())
    }

    fn write_load(&self, out: &mut String, operation: LoadOperation) -> std::fmt::Result {
        let rows: Vec<&ComparisonRow> = self.load.iter().filter(|row| row.operation == operation).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let title = match operation {
            LoadOperation::Write => "Durable writes (100-byte values, new keys)",
            LoadOperation::Read => "Linearizable reads (100-byte values)",
            LoadOperation::LocalRead => "Reads that may be old, each with its own audit log entry (100-byte values)",
            LoadOperation::CombinedRead => "Reads that may be old, from tables with `combine_reads` (100-byte values)",
        };
        let plan = &rows[0].plan;
        writeln!(out, "\n### {title}\n")?;
        let connections = if plan.sharing == 1 {
            "a connection for each client".into()
        } else {
            format!("{} clients to a connection", plan.sharing)
        };
        let spinners = if self.spinners { "on" } else { "off" };
        let rules = if self.rules { "on" } else { "off" };
        writeln!(
            out,
            "Medians of {} rounds of {} s after {} s of warm-up, products in turn; {connections} for all; \
             SCHED_IDLE spinners {spinners}; Holdfast with {} tenants in {} Raft groups, its detection {rules}.\n",
            plan.rounds, plan.seconds, plan.warm_up_s, self.tenants, self.groups
        )?;
        writeln!(
            out,
            "| clients | product | per second | Holdfast ÷ this | p50 ms | p99 ms | per server CPU-second | Holdfast ÷ this | server cores | client cores | per sync | failed |"
        )?;
        writeln!(out, "|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|")?;
        for row in rows {
            for ProductMedian { product, reading } in &row.products {
                let rate_ratio = row.format_ratio(product, |reading| reading.per_second);
                let cpu_ratio = row.format_ratio(product, |reading| reading.per_cpu_second);
                writeln!(
                    out,
                    "| {} | {product} | {:.0} | {rate_ratio} | {:.2} | {:.2} | {:.0} | {cpu_ratio} | {:.2} | {:.2} | {} | {} |",
                    row.clients,
                    reading.per_second,
                    reading.p50_ms,
                    reading.p99_ms,
                    reading.per_cpu_second,
                    reading.server_cores,
                    reading.client_cores,
                    reading.per_sync.map_or("–".into(), |value| format!("{value:.1}")),
                    reading.failures
                )?;
            }
        }
        Ok(())
    }

    fn write_remote(&self, out: &mut String) -> std::fmt::Result {
        if self.remote.is_empty() {
            return Ok(());
        }
        writeln!(out, "\n### Between two regions\n")?;
        writeln!(
            out,
            "| round trip ms | commit to remote-durable p50 ms | target | mean ms | seen by a client there p50 ms | followed here p50 ms | followed there p50 ms | `remote:1` p50 ms | p99 ms | `remote:1` writes/s, 8 clients |"
        )?;
        writeln!(out, "|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|")?;
        for remote in &self.remote {
            writeln!(
                out,
                "| {} | {:.1} | < {:.0} | {:.1} | {:.1} | {:.1} | {:.1} | {:.1} | {:.1} | {:.0} |",
                remote.round_trip_ms,
                remote.durable_p50_ms,
                remote.target_p50_ms,
                remote.durable_mean_ms,
                remote.seen_p50_ms,
                remote.fed_here_p50_ms,
                remote.fed_there_p50_ms,
                remote.remote_1_p50_ms,
                remote.remote_1_p99_ms,
                remote.remote_1_per_second
            )?;
        }
        Ok(())
    }
}

/// Replaces the tables in the README.
pub fn write_readme(tables: &str) -> Result<PathBuf> {
    let path = PathBuf::from("benches/README.md");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    std::fs::write(
        &path,
        replace_results(&text, tables).with_context(|| format!("{}: result markers not found", path.display()))?,
    )?;
    Ok(path)
}

fn replace_results(text: &str, tables: &str) -> Option<String> {
    let (before, rest) = text.split_once(START_MARKER)?;
    let (_, after) = rest.split_once(END_MARKER)?;
    Some(format!("{before}{START_MARKER}\n{}\n{END_MARKER}{after}", tables.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_update_replaces_only_text_between_result_markers() {
        let text = format!("one\n{START_MARKER}\nold\n{END_MARKER}\ntwo\n");
        assert_eq!(replace_results(&text, "new\n").unwrap(), format!("one\n{START_MARKER}\nnew\n{END_MARKER}\ntwo\n"));
        assert_eq!(replace_results("no marks", "new"), None);
    }
}
