//! Measures the throughput of detection: events per second on one core, from raw bytes to alerts.
//!
//! One thread does for each event what the node with a detection shard does: it parses the event, matches all rules,
//! correlates, and raises alerts. Reading from disk, and storing state and alerts, are not included. If paths of
//! external rules and events are given, these are measured too, alternating with rsigma if wanted.

mod agreement;
mod beside;
mod events;
mod latency;
mod rate;
mod reload;
mod values;

pub use agreement::{Agreement, Disagreement};
pub use latency::Latency;
pub use rate::Rate;
pub use reload::Reload;
pub use values::Values;

use anyhow::{Context as _, Result, ensure};
use beside::Beside;
use detection::rules::{load_dir, load_texts, load_tree};
use detection::sigma::Pipeline;
use detection::{RawEvent, SourceKind};
use events::raw;
use rate::Rules;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The number of rounds over external events, of which the median counts.
const ROUNDS: usize = 9;
/// The number of such rounds in a short run.
const ROUNDS_QUICK: usize = 3;

/// The options of the measurements.
#[derive(Clone, Debug, Default)]
pub struct Asked {
    /// The folder of Holdfast's own rules.
    pub rules: PathBuf,
    /// The number of events of each kind to generate.
    pub events: u64,
    /// Whether to run a short measurement.
    pub quick: bool,
    /// External rules and events.
    pub packs: Option<Packs>,
    /// The folder in which to build rsigma, if it is to be measured for comparison.
    pub beside: Option<PathBuf>,
    /// Whether to compare which rules both engines match on each event.
    pub agree: bool,
}

/// Paths of external rules and events.
#[derive(Clone, Debug, Default)]
pub struct Packs {
    /// A folder of Sigma rules, including its subfolders.
    pub rules: PathBuf,
    /// Events as JSON, one per line; `.gz` if compressed.
    pub events: PathBuf,
}

/// All measurements of detection.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Detection {
    /// Throughput.
    pub rates: Vec<Rate>,
    /// Latency of events.
    pub latency: Vec<Latency>,
    /// Cost of counting distinct values.
    pub values: Vec<Values>,
    /// Cost of reloading rules.
    pub reload: Vec<Reload>,
    /// Comparison of matches with rsigma.
    pub agreement: Option<Agreement>,
}

/// Measures external events and rules first, then Holdfast's own.
pub fn run(asked: &Asked) -> Result<Detection> {
    let mut measured = Detection::default();
    // The external rules come first. Later, the memory that rules take could come from memory freed earlier, and would
    // not be measured.
    if let Some(packs) = &asked.packs {
        others(asked, packs, &mut measured)?;
    }
    let seconds = if asked.quick { 1.0 } else { 5.0 };
    let own = Rules::load(|| Ok(load_dir(&asked.rules)))?;
    let customer = Rules::load(|| Ok(load_texts(vec![("audit.yml".to_owned(), events::audit_rules())])))?;
    let audit = events::audit(asked.events);
    for (kind, rules, raws) in [
        ("audit events, own rules", &own, &audit),
        ("syslog lines, own rules", &own, &events::syslog(asked.events)),
        ("both in turn, own rules", &own, &events::mixed(asked.events)),
        ("audit events, customer's rules", &customer, &audit),
    ] {
        let mut rate = rules.rate(kind, raws);
        for _ in 0..if asked.quick { 1 } else { 3 } {
            rules.round(raws, &mut rate)?;
        }
        if kind.starts_with("audit") {
            measured.latency.push(latency::run(&rate, rules, raws, seconds)?);
        }
        measured.rates.push(rate);
    }
    measured.reload.push(reload::run("audit events, own rules", &audit, || Ok(load_dir(&asked.rules)))?);
    measured.values = values::run(if asked.quick { 10_000 } else { 50_000 })?;
    Ok(measured)
}

/// Measures external rules on external events.
fn others(asked: &Asked, packs: &Packs, measured: &mut Detection) -> Result<()> {
    let text = read_lines(&packs.events)?;
    let raws: Vec<RawEvent> =
        (0..).zip(text.lines()).map(|(number, line)| raw(number, SourceKind::Ndjson, line.to_owned())).collect();
    let load = || Ok(load_tree(&packs.rules, &Pipeline::default()));
    let rules = Rules::load(load)?;
    let mut rates = vec![rules.rate("Windows events, SigmaHQ", &raws)];
    let mut beside = match &asked.beside {
        Some(cache) => Some(Beside::start(&Beside::build(cache)?, &packs.rules, &text)?),
        None => None,
    };
    if let Some(beside) = &beside {
        let here = rules.set.rules().len();
        let there = beside.hello.rules;
        ensure!(here == there, "Holdfast loaded {here} rules, rsigma {there}");
        let hello = &beside.hello;
        let like = Rate { load_ms: hello.load_ms, rules_bytes: hello.rules_bytes, ..rates[0].clone() };
        rates.extend(hello.modes.iter().map(|mode| Rate { product: format!("rsigma 0.23, {mode}"), ..like.clone() }));
    }
    for _ in 0..if asked.quick { ROUNDS_QUICK } else { ROUNDS } {
        rules.round(&raws, &mut rates[0])?;
        let Some(beside) = &mut beside else { continue };
        for (rate, mode) in rates[1..].iter_mut().zip(beside.hello.modes.clone()) {
            let round = beside.round(&mode)?;
            ensure!(round.events == raws.len(), "rsigma read {} of {} events", round.events, raws.len());
            rate.alerts = round.hits;
            rate.per_cpu_second.push(round.events as f64 / round.seconds.max(1e-6));
        }
    }
    let ours = rates[0].median();
    rates[1..].iter_mut().for_each(|rate| rate.ratio = Some(ours / rate.median()));
    measured.latency.push(latency::run(&rates[0], &rules, &raws, if asked.quick { 1.0 } else { 10.0 })?);
    measured.reload.push(reload::run("Windows events, SigmaHQ", &raws, load)?);
    if let Some(beside) = beside.as_mut().filter(|_| asked.agree) {
        measured.agreement = Some(Agreement::of(&agreement::matches(&rules.set, &raws)?, &beside.matches()?)?);
    }
    measured.rates.append(&mut rates);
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
    fn every_generated_event_is_understood() {
        let rules = PathBuf::from("../cluster/rules");
        let asked = Asked { rules, events: 2_000, quick: true, ..Asked::default() };
        let measured = run(&asked).unwrap();
        for rate in measured.rates {
            let expects_alerts = rate.correlations > 0;
            assert!(!expects_alerts || rate.alerts > 0, "{}: the events raise no alert", rate.kind);
            assert!(rate.event_bytes > 90, "{}", rate.kind);
        }
        assert!(measured.reload.iter().all(|reload| reload.lost == 0 && reload.keys > 0));
    }
}
