//! Measures the throughput of detection: events per second on one core, from raw bytes to alerts.
//!
//! One thread does for each event what the node with a detection shard does: it parses the event, matches all rules,
//! correlates, and raises alerts. Reading from disk, and storing state and alerts, are not included. If paths of
//! external rules and events are given, these are measured too, alternating with rsigma if wanted.

mod agreement;
mod distinct_values;
mod events;
mod latency;
mod rate;
mod reload;
mod rsigma;

pub use agreement::{Agreement, Disagreement};
pub use distinct_values::DistinctCost;
pub use latency::DetectionLatency;
pub use rate::DetectionRate;
pub use reload::ReloadCost;

use anyhow::{Context as _, Result, ensure};
use detection::rules::{load_dir, load_texts, load_tree};
use detection::sigma::Pipeline;
use detection::{RawEvent, SourceKind};
use events::raw_event;
use rate::LoadedRules;
use rsigma::RsigmaProcess;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of rounds over external events, of which the median counts.
const ROUNDS: usize = 9;
/// The number of such rounds in a short run.
const ROUNDS_QUICK: usize = 3;

/// The options of the measurements.
#[derive(Clone, Debug, Default)]
pub struct DetectionConfig {
    /// The folder of Holdfast's own rules.
    pub rules: PathBuf,
    /// The number of events of each kind to generate.
    pub events: u64,
    /// Whether to run a short measurement.
    pub quick: bool,
    /// External rules and events.
    pub external: Option<ExternalCorpus>,
    /// The folder in which to build rsigma, if it is to be measured for comparison.
    pub rsigma_cache: Option<PathBuf>,
    /// Whether to compare which rules both engines match on each event.
    pub compare_matches: bool,
}

/// Paths of external rules and events.
#[derive(Clone, Debug, Default)]
pub struct ExternalCorpus {
    /// A folder of Sigma rules, including its subfolders.
    pub rules: PathBuf,
    /// Events as JSON, one per line; `.gz` if compressed.
    pub events: PathBuf,
}

/// All measurements of detection.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DetectionResults {
    /// Throughput.
    pub rates: Vec<DetectionRate>,
    /// Latency of events.
    pub latency: Vec<DetectionLatency>,
    /// Cost of counting distinct values.
    pub values: Vec<DistinctCost>,
    /// Cost of reloading rules.
    pub reload: Vec<ReloadCost>,
    /// Comparison of matches with rsigma.
    pub agreement: Option<Agreement>,
}

/// Measures external events and rules first, then Holdfast's own.
pub fn run(config: &DetectionConfig) -> Result<DetectionResults> {
    let mut results = DetectionResults::default();
    // The external rules come first. Later, the memory that rules take could come from memory freed earlier, and would
    // not be measured.
    if let Some(corpus) = &config.external {
        measure_external(config, corpus, &mut results)?;
    }
    let seconds = if config.quick { 1.0 } else { 5.0 };
    let shipped_rules = LoadedRules::load(|| Ok(load_dir(&config.rules)))?;
    let customer_rules = LoadedRules::load(|| Ok(load_texts(vec![("audit.yml".to_owned(), events::audit_rules())])))?;
    let audit_events = events::generate_audit(config.events);
    for (kind, rules, events) in [
        ("audit events, own rules", &shipped_rules, &audit_events),
        ("syslog lines, own rules", &shipped_rules, &events::generate_syslog(config.events)),
        ("both in turn, own rules", &shipped_rules, &events::generate_mixed(config.events)),
        ("audit events, customer's rules", &customer_rules, &audit_events),
    ] {
        let mut rate = rules.empty_rate(kind, events);
        for _ in 0..if config.quick { 1 } else { 3 } {
            rules.run_round(events, &mut rate)?;
        }
        if kind.starts_with("audit") {
            results.latency.push(latency::run(&rate, rules, events, seconds)?);
        }
        results.rates.push(rate);
    }
    results.reload.push(reload::run("audit events, own rules", &audit_events, || Ok(load_dir(&config.rules)))?);
    results.values = distinct_values::run(if config.quick { 10_000 } else { 50_000 })?;
    Ok(results)
}

/// Measures external rules on external events.
fn measure_external(config: &DetectionConfig, corpus: &ExternalCorpus, results: &mut DetectionResults) -> Result<()> {
    let text = read_lines(&corpus.events)?;
    let events: Vec<RawEvent> =
        (0..).zip(text.lines()).map(|(number, line)| raw_event(number, SourceKind::Ndjson, line.to_owned())).collect();
    let load = || Ok(load_tree(&corpus.rules, &Pipeline::default()));
    let rules = LoadedRules::load(load)?;
    let mut rates = vec![rules.empty_rate("Windows events, SigmaHQ", &events)];
    let mut rsigma = match &config.rsigma_cache {
        Some(cache) => Some(RsigmaProcess::start(&RsigmaProcess::build(cache)?, &corpus.rules, &text)?),
        None => None,
    };
    if let Some(rsigma) = &rsigma {
        let holdfast_rules = rules.set.rules().len();
        let rsigma_rules = rsigma.hello.rules;
        ensure!(holdfast_rules == rsigma_rules, "Holdfast loaded {holdfast_rules} rules, rsigma {rsigma_rules}");
        let hello = &rsigma.hello;
        let template = DetectionRate { load_ms: hello.load_ms, rules_bytes: hello.rules_bytes, ..rates[0].clone() };
        rates.extend(
            hello
                .modes
                .iter()
                .map(|mode| DetectionRate { product: format!("rsigma 0.23, {mode}"), ..template.clone() }),
        );
    }
    for _ in 0..if config.quick { ROUNDS_QUICK } else { ROUNDS } {
        rules.run_round(&events, &mut rates[0])?;
        let Some(rsigma) = &mut rsigma else { continue };
        for (rate, mode) in rates[1..].iter_mut().zip(rsigma.hello.modes.clone()) {
            let round = rsigma.run_round(&mode)?;
            ensure!(round.events == events.len(), "rsigma read {} of {} events", round.events, events.len());
            rate.alerts = round.hits;
            rate.per_cpu_second.push(round.events as f64 / round.seconds.max(1e-6));
        }
    }
    let holdfast_rate = rates[0].median();
    rates[1..].iter_mut().for_each(|rate| rate.ratio = Some(holdfast_rate / rate.median()));
    results.latency.push(latency::run(&rates[0], &rules, &events, if config.quick { 1.0 } else { 10.0 })?);
    results.reload.push(reload::run("Windows events, SigmaHQ", &events, load)?);
    if let Some(rsigma) = rsigma.as_mut().filter(|_| config.compare_matches) {
        results.agreement =
            Some(Agreement::compare(&agreement::match_each_event(&rules.set, &events)?, &rsigma.match_each_event()?)?);
    }
    results.rates.append(&mut rates);
    Ok(())
}

fn read_lines(path: &Path) -> Result<String> {
    if path.extension().is_none_or(|extension| extension != "gz") {
        return std::fs::read_to_string(path).with_context(|| path.display().to_string());
    }
    let output = Command::new("gzip").arg("-dc").arg(path).output().context("gzip")?;
    ensure!(output.status.success(), "{}: gzip cannot read it", path.display());
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detection_benchmark_events_parse_and_raise_alerts() {
        let rules = PathBuf::from("../cluster/rules");
        let config = DetectionConfig { rules, events: 2_000, quick: true, ..DetectionConfig::default() };
        let results = run(&config).unwrap();
        for rate in results.rates {
            let expects_alerts = rate.correlations > 0;
            assert!(!expects_alerts || rate.alerts > 0, "{}: the events raise no alert", rate.kind);
            assert!(rate.event_bytes > 90, "{}", rate.kind);
        }
        assert!(results.reload.iter().all(|reload| reload.lost == 0 && reload.keys > 0));
    }
}
