//! Measures the cost of new rules while events come in: compiling them, and then taking over the state. Checks that the
//! reload changes no alert.

use super::RawEvent;
use super::rate::{TICK_EVERY, feed, thread_seconds};
use anyhow::{Result, bail, ensure};
use detection::engine::{Detector, DetectorOptions, Effect};
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use serde::Serialize;
use std::collections::BTreeMap;

/// The measurements of one reload, with the same rules.
#[derive(Clone, Debug, Serialize)]
pub struct Reload {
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
    raws: &[RawEvent],
    load: impl Fn() -> Result<(RuleSet, Vec<RuleError>)>,
) -> Result<Reload> {
    let mut undisturbed = BTreeMap::new();
    let mut detector = Detector::new(load()?.0, DetectorOptions::default());
    feed(&mut detector, raws, &mut |effect| count(effect, &mut undisturbed))?;

    // At a tick, so that both runs report the growth of bursts at the same times.
    let half = raws.len() / 2;
    let (first, second) = raws.split_at(if half < TICK_EVERY { half } else { half - half % TICK_EVERY });
    let mut changed = BTreeMap::new();
    let mut detector = Detector::new(load()?.0, DetectorOptions::default());
    feed(&mut detector, first, &mut |effect| count(effect, &mut changed))?;
    let begun = thread_seconds();
    let (rules, errors) = load()?;
    let load_ms = (thread_seconds() - begun) * 1e3;
    if let Some(error) = errors.first() {
        bail!("{error}");
    }
    let count_of_rules = rules.rules().len() + rules.correlations().len();
    let begun = thread_seconds();
    let reloaded = detector.reload(rules);
    let pause_ms = (thread_seconds() - begun) * 1e3;
    ensure!(reloaded.started + reloaded.dropped == 0, "{kind}: state was lost: {reloaded:?}");
    feed(&mut detector, second, &mut |effect| count(effect, &mut changed))?;
    let lost = apart(&undisturbed, &changed);
    Ok(Reload { kind, rules: count_of_rules, load_ms, pause_ms, keys: reloaded.keys, lost })
}

fn count(effect: &Effect, told: &mut BTreeMap<String, usize>) {
    let name = match effect {
        Effect::Alert(alert) => format!("alert {:?}", alert.id),
        other => format!("{other:?}"),
    };
    *told.entry(name).or_default() += 1;
}

/// Returns the number of effects that occur in only one of two runs.
fn apart(one: &BTreeMap<String, usize>, other: &BTreeMap<String, usize>) -> usize {
    let of = |counts: &BTreeMap<String, usize>, name: &str| counts.get(name).copied().unwrap_or(0);
    let names: std::collections::BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    names.into_iter().map(|name| of(one, name).abs_diff(of(other, name))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_effect_that_is_missing_or_told_twice_counts() {
        let of = |names: &[&str]| {
            let mut counts = BTreeMap::new();
            names.iter().for_each(|name| *counts.entry((*name).to_owned()).or_default() += 1);
            counts
        };
        assert_eq!(apart(&of(&["a", "b"]), &of(&["b", "a"])), 0);
        assert_eq!(apart(&of(&["a", "b"]), &of(&["a", "a", "c"])), 3);
    }
}
