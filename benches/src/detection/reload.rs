//! Measures the cost of new rules while events come in: compiling them, and then taking over the state. Checks that the
//! reload changes no alert.

use super::RawEvent;
use super::rate::{EVENTS_PER_TICK, feed_events, thread_cpu_seconds};
use anyhow::{Result, bail, ensure};
use detection::engine::{Detector, DetectorOptions, Effect};
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use serde::Serialize;
use std::collections::BTreeMap;

/// The measurements of one reload, with the same rules.
#[derive(Clone, Debug, Serialize)]
pub struct ReloadCost {
    /// The kind of events.
    pub kind: &'static str,
    /// The number of rules and correlations.
    pub rules: usize,
    /// Processor time to read and compile the rules. Meanwhile the old rules evaluate events.
    pub load_ms: f64,
    /// Processor time in which no event is evaluated, because the new rules take over the state.
    pub pause_ms: f64,
    /// The number of correlation keys that kept their state.
    pub keys: usize,
    /// The number of alerts that the reload lost or duplicated.
    pub lost: usize,
}

/// Feeds half of the events, reloads the rules, and feeds the other half.
pub(super) fn run(
    kind: &'static str,
    events: &[RawEvent],
    load: impl Fn() -> Result<(RuleSet, Vec<RuleError>)>,
) -> Result<ReloadCost> {
    let mut without_reload = BTreeMap::new();
    let mut detector = Detector::new(load()?.0, DetectorOptions::default());
    feed_events(&mut detector, events, &mut |effect| count_effect(effect, &mut without_reload))?;

    // The events are split at a tick, so that both runs report the growth of bursts at the same times.
    let half = events.len() / 2;
    let (first_half, second_half) =
        events.split_at(if half < EVENTS_PER_TICK { half } else { half - half % EVENTS_PER_TICK });
    let mut with_reload = BTreeMap::new();
    let mut detector = Detector::new(load()?.0, DetectorOptions::default());
    feed_events(&mut detector, first_half, &mut |effect| count_effect(effect, &mut with_reload))?;
    let start_s = thread_cpu_seconds();
    let (rules, errors) = load()?;
    let load_ms = (thread_cpu_seconds() - start_s) * 1e3;
    if let Some(error) = errors.first() {
        bail!("{error}");
    }
    let rule_count = rules.rules().len() + rules.correlations().len();
    let start_s = thread_cpu_seconds();
    let reloaded = detector.reload(rules);
    let pause_ms = (thread_cpu_seconds() - start_s) * 1e3;
    ensure!(reloaded.started + reloaded.dropped == 0, "{kind}: state was lost: {reloaded:?}");
    feed_events(&mut detector, second_half, &mut |effect| count_effect(effect, &mut with_reload))?;
    let lost = count_differences(&without_reload, &with_reload);
    Ok(ReloadCost { kind, rules: rule_count, load_ms, pause_ms, keys: reloaded.keys, lost })
}

fn count_effect(effect: &Effect, counts: &mut BTreeMap<String, usize>) {
    let name = match effect {
        Effect::Alert(alert) => format!("alert {:?}", alert.id),
        other => format!("{other:?}"),
    };
    *counts.entry(name).or_default() += 1;
}

/// Returns the number of effects that occur in only one of two runs.
fn count_differences(left: &BTreeMap<String, usize>, right: &BTreeMap<String, usize>) -> usize {
    let count_in = |counts: &BTreeMap<String, usize>, name: &str| counts.get(name).copied().unwrap_or(0);
    let names: std::collections::BTreeSet<&String> = left.keys().chain(right.keys()).collect();
    names.into_iter().map(|name| count_in(left, name).abs_diff(count_in(right, name))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_reload_benchmark_counts_missing_and_duplicate_alerts() {
        let to_counts = |names: &[&str]| {
            let mut counts = BTreeMap::new();
            names.iter().for_each(|name| *counts.entry((*name).to_owned()).or_default() += 1);
            counts
        };
        assert_eq!(count_differences(&to_counts(&["a", "b"]), &to_counts(&["b", "a"])), 0);
        assert_eq!(count_differences(&to_counts(&["a", "b"]), &to_counts(&["a", "a", "c"])), 3);
    }
}
