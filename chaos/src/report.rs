//! The report of a drill as JSON and Markdown, with the contents that ISO 22301 (8.5) and DORA (articles 11, 12, 24)
//! require.
//!
//! It includes failed and void runs.

use crate::drill::RunResult;
use crate::scenario::Scenario;
use crate::verdict::{RecoveryVerdict, reliability_lower_bound};
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The days after a missed target until the fault must be repaired and tested again.
const RETEST_DAYS: u64 = 30;
const DAY_SECONDS: u64 = 86_400;

/// The machine on which the drill ran.
#[derive(Clone, Debug, Serialize)]
pub struct MachineInfo {
    /// The number of available processors.
    pub processors: usize,
    /// The kernel and its release.
    pub kernel: String,
    pub memory_kib: u64,
}

/// The distribution of a measurement over several runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    /// The number of runs.
    pub n: usize,
    /// The median.
    pub p50_ms: u64,
    /// The 95th percentile.
    pub p95_ms: u64,
    /// The largest value.
    pub max_ms: u64,
}

/// A drill's report.
#[derive(Clone, Debug, Serialize)]
pub struct DrillReport {
    /// The id: scenario and time.
    pub id: String,
    /// The time of the report, in seconds since 1970.
    pub time_s: u64,
    /// The date in UTC.
    pub date: String,
    /// The version of the program under test.
    pub build: String,
    pub machine: MachineInfo,
    /// Whether the short phases for continuous integration were used.
    pub is_short: bool,
    pub scenario: Scenario,
    /// The conditions that abort a run.
    pub abort_rules: &'static str,
    /// The recovery times of the runs that are not void.
    pub rto_slo: Distribution,
    /// The times to the first write of the runs that are not void.
    pub rto_first: Distribution,
    /// The probability in percent that the next run is clean, at 95 % confidence. It is 0 unless all runs were clean.
    pub confidence_percent: f64,
    /// The verdict of all runs together.
    pub verdict: RecoveryVerdict,
    /// The role that is responsible for the findings.
    pub owner: String,
    /// The date by which findings must be repaired and tested again; `None` if there are none.
    pub retest_by: Option<String>,
    /// The previous drill, if its report was kept.
    #[serde(rename = "before")]
    pub previous: Option<PreviousDrill>,
    /// The runs, including void ones.
    pub runs: Vec<RunResult>,
}

/// The previous drill of the same scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PreviousDrill {
    pub id: String,
    /// The recovery times.
    pub rto_slo: Distribution,
    pub verdict: RecoveryVerdict,
}

impl DrillReport {
    pub fn new(scenario: Scenario, is_short: bool, owner: String, build: String, runs: Vec<RunResult>) -> Self {
        let time_s = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let valid_runs: Vec<&RunResult> = runs.iter().filter(|run| run.verdict != RecoveryVerdict::Void).collect();
        let clean_count = valid_runs.iter().filter(|run| run.verdict == RecoveryVerdict::Met).count();
        let verdict = overall_verdict(&runs);
        let is_all_clean = clean_count == valid_runs.len() && clean_count > 0;
        Self {
            id: format!("{}-{time_s}", scenario.name),
            time_s,
            date: format_date(time_s),
            build,
            machine: machine_info(),
            is_short,
            abort_rules: "a node ends by itself; a node is not ready in time; the run is interrupted",
            rto_slo: distribution(valid_runs.iter().filter_map(|run| run.recovery.rto_slo_ms).collect()),
            rto_first: distribution(valid_runs.iter().filter_map(|run| run.recovery.rto_first_ms).collect()),
            confidence_percent: if is_all_clean {
                reliability_lower_bound(u32::try_from(clean_count).unwrap_or(u32::MAX))
            } else {
                0.0
            },
            verdict,
            owner,
            retest_by: (verdict != RecoveryVerdict::Met).then(|| format_date(time_s + RETEST_DAYS * DAY_SECONDS)),
            previous: None,
            runs,
            scenario,
        }
    }

    /// Writes `NAME.json` and `NAME.md` into a folder. First reads the previous report there, for comparison.
    pub fn write(&mut self, folder: &Path) -> Result<PathBuf> {
        std::fs::create_dir_all(folder).with_context(|| format!("{}: cannot be created", folder.display()))?;
        let path = folder.join(format!("{}.json", self.scenario.name));
        self.previous = std::fs::read(&path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let json = serde_json::to_vec_pretty(self).context("cannot encode the report as JSON")?;
        std::fs::write(&path, json).with_context(|| format!("{}: cannot be written", path.display()))?;
        let markdown = path.with_extension("md");
        std::fs::write(&markdown, self.to_markdown())
            .with_context(|| format!("{}: cannot be written", markdown.display()))?;
        Ok(markdown)
    }

    /// Formats the report as Markdown.
    pub fn to_markdown(&self) -> String {
        let mut text = String::new();
        let scenario = &self.scenario;
        let _ = writeln!(text, "# Drill {}: {}\n\nVerdict: **{}**\n", self.id, scenario.title, self.verdict);
        let _ = writeln!(text, "| | |\n|---|---|\n| date | {} |\n| build | {} |", self.date, self.build);
        let machine = &self.machine;
        let memory_gib = machine.memory_kib / 1024 / 1024;
        let _ = writeln!(text, "| machine | {} processors, {memory_gib} GiB, {} |", machine.processors, machine.kernel);
        let _ = writeln!(
            text,
            "| asset, disruption | {}, {} |\n| owner | {} |",
            scenario.asset,
            scenario.disruption.as_str(),
            self.owner
        );
        let _ = writeln!(
            text,
            "| hypothesis | {} |\n| blast radius | {} |\n| stop when | {} |",
            scenario.hypothesis, scenario.blast_radius, self.abort_rules
        );
        if let Some(retest) = &self.retest_by {
            let _ = writeln!(text, "| retest by | {retest} |");
        }
        if let Some(previous) = &self.previous {
            let _ = writeln!(
                text,
                "| before | {}: {}, RTO p95 {} ms |",
                previous.id, previous.verdict, previous.rto_slo.p95_ms
            );
        }
        let slo = self.rto_slo;
        let _ = writeln!(
            text,
            "\nRTO over {} runs: p50 {} ms, p95 {} ms, max {} ms.",
            slo.n, slo.p50_ms, slo.p95_ms, slo.max_ms
        );
        let bound = self.confidence_percent;
        let _ = writeln!(
            text,
            "Clean runs show that the next is clean too with at least {bound:.1} % (at 95 % confidence)."
        );
        for (index, run) in self.runs.iter().enumerate() {
            write_run_section(&mut text, index + 1, run);
        }
        text
    }
}

fn write_run_section(text: &mut String, number: usize, run: &RunResult) {
    let format_ms = |value: Option<u64>| value.map_or("none".to_owned(), |value| format!("{value} ms"));
    let target = run.objective.target;
    let _ = writeln!(text, "\n## Run {number}: {}\n", run.verdict);
    for milestone in &run.timeline {
        let _ = writeln!(text, "- {:.3} s: {}", milestone.at_ms as f64 / 1_000.0, milestone.description);
    }
    let _ = writeln!(text, "\n| | measured | target | verdict |\n|---|---|---|---|");
    let _ = writeln!(
        text,
        "| RTO (level met again) | {} | {} ms | {} |",
        format_ms(run.recovery.rto_slo_ms),
        target.rto_ms,
        run.rto
    );
    let _ = writeln!(text, "| RTO (first write) | {} | | |", format_ms(run.recovery.rto_first_ms));
    let _ = writeln!(text, "| longest stop of writes | {} ms | | |", run.recovery.write_stop_ms);
    let healing = &run.healing;
    let _ =
        writeln!(text, "| the same after the healing | {} | {} ms | |", format_ms(healing.rto_slo_ms), target.rto_ms);
    let _ = writeln!(
        text,
        "| RPO | {} writes, {} ms | {} ms | {} |",
        run.loss.writes, run.loss.window_ms, target.rpo_ms, run.rpo
    );
    if let Some(loss) = run.loss_during {
        let _ = writeln!(
            text,
            "| RPO while the region was gone | {} writes, {} ms | {} ms | |",
            loss.writes, loss.window_ms, target.rpo_ms
        );
    }
    let _ = writeln!(text, "\n| operations | total | ok | failed | unknown | slow |\n|---|---|---|---|---|---|");
    for (name, recovery) in [
        ("faulty region, after the fault", &run.recovery),
        ("faulty region, after the healing", &run.healing),
        ("other regions, after the fault", &run.elsewhere),
    ] {
        let counts = recovery.counts;
        let _ = writeln!(
            text,
            "| {name} | {} | {} | {} | {} | {} |",
            counts.operations, counts.ok, counts.failed, counts.unknown, recovery.slow
        );
    }
    let _ = writeln!(
        text,
        "\nBaseline: p50 {:.1} ms, p99 {:.1} ms.",
        run.baseline.p50_us as f64 / 1e3,
        run.baseline.p99_us as f64 / 1e3
    );
    let _ = writeln!(text, "\n| property | examined | violated |\n|---|---|---|");
    for finding in &run.findings {
        let _ = writeln!(text, "| {} | {} | {} |", finding.property, finding.examined, finding.violated);
    }
    for finding in run.findings.iter().filter(|finding| !finding.holds()) {
        let _ = writeln!(text, "\n{}:\n", finding.property);
        for violation in &finding.violations {
            let _ = writeln!(text, "- {violation}");
        }
    }
    if !run.errors.is_empty() {
        let _ = writeln!(text, "\nErrors:\n");
        for (error, count) in &run.errors {
            let _ = writeln!(text, "- {count} × {error}");
        }
    }
}

/// Returns the worst verdict of all runs. Void runs count only if there are no others.
fn overall_verdict(runs: &[RunResult]) -> RecoveryVerdict {
    let has = |verdict| runs.iter().any(|run| run.verdict == verdict);
    match () {
        () if has(RecoveryVerdict::Breached) => RecoveryVerdict::Breached,
        () if has(RecoveryVerdict::Unproven) => RecoveryVerdict::Unproven,
        () if has(RecoveryVerdict::Met) => RecoveryVerdict::Met,
        () => RecoveryVerdict::Void,
    }
}

fn distribution(mut values: Vec<u64>) -> Distribution {
    values.sort_unstable();
    let quantile = |fraction: f64| {
        values.get(((values.len() as f64 * fraction).ceil() as usize).saturating_sub(1)).copied().unwrap_or(0)
    };
    Distribution { n: values.len(), p50_ms: quantile(0.5), p95_ms: quantile(0.95), max_ms: quantile(1.0) }
}

/// Describes this machine.
pub fn machine_info() -> MachineInfo {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let memory = read("/proc/meminfo");
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().split(' ').next()?.parse().ok());
    MachineInfo {
        processors: std::thread::available_parallelism().map_or(1, usize::from),
        kernel: format!("Linux {}", read("/proc/sys/kernel/osrelease").trim()),
        memory_kib: total.unwrap_or(0),
    }
}

/// Formats a day in UTC (Howard Hinnant, chrono-compatible low-level date algorithms).
pub fn format_date(time_s: u64) -> String {
    let days = time_s / DAY_SECONDS + 719_468;
    let era = days / 146_097;
    let day_of_era = days % 146_097;
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    let (month, year_carry) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    format!("{:04}-{month:02}-{day:02}", year + era * 400 + year_carry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_date_converts_unix_seconds_to_utc_date() {
        assert_eq!(format_date(0), "1970-01-01");
        assert_eq!(format_date(951_782_400), "2000-02-29");
        assert_eq!(format_date(1_795_478_399), "2026-11-23");
    }

    #[test]
    fn drill_report_computes_median_p95_and_maximum() {
        assert_eq!(distribution(vec![3, 1, 2]), Distribution { n: 3, p50_ms: 2, p95_ms: 3, max_ms: 3 });
        assert_eq!(distribution(vec![]), Distribution::default());
    }
}
