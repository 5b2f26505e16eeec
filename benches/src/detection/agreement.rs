//! Compares which rules two engines match on the same events, as a second check of correctness.

use super::RawEvent;
use super::rate::feed_events;
use anyhow::{Result, ensure};
use detection::engine::{Detector, DetectorOptions, Effect};
use detection::rules::RuleSet;
use serde::Serialize;
use std::collections::BTreeSet;

/// The ids of the rules that match an event.
pub(super) type MatchedRules = BTreeSet<String>;

/// A rule that only one engine matched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Disagreement {
    /// The line of the event, from 1.
    pub line: usize,
    /// The id of the rule.
    pub rule: String,
    /// Whether Holdfast matched it.
    pub ours: bool,
}

/// The result of the comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Agreement {
    /// The number of compared events.
    pub events: usize,
    /// The number of matches that both engines found.
    pub both: usize,
    /// The matches that only one engine found.
    #[serde(rename = "apart")]
    pub disagreements: Vec<Disagreement>,
}

impl Agreement {
    /// Compares the matches of both engines on each event.
    pub(super) fn compare(ours: &[MatchedRules], theirs: &[MatchedRules]) -> Result<Self> {
        ensure!(ours.len() == theirs.len(), "Holdfast saw {} events, rsigma {}", ours.len(), theirs.len());
        let mut agreement = Self { events: ours.len(), ..Self::default() };
        for ((ours, theirs), line) in ours.iter().zip(theirs).zip(1..) {
            agreement.both += ours.intersection(theirs).count();
            let disagreement = |rule: &String, ours| Disagreement { line, rule: rule.clone(), ours };
            agreement.disagreements.extend(ours.difference(theirs).map(|rule| disagreement(rule, true)));
            agreement.disagreements.extend(theirs.difference(ours).map(|rule| disagreement(rule, false)));
        }
        Ok(agreement)
    }
}

/// Returns for each event the rules that raise an alert on it alone.
pub(super) fn match_each_event(rules: &RuleSet, events: &[RawEvent]) -> Result<Vec<MatchedRules>> {
    let match_event = |raw: &RawEvent, detector: &mut Detector| {
        let mut matched = MatchedRules::new();
        feed_events(detector, std::slice::from_ref(raw), &mut |effect| {
            if let Effect::Alert(alert) = effect {
                matched.insert(alert.rule.id.to_string());
            }
        })?;
        Ok(matched)
    };
    let mut detector = Detector::new(rules.clone(), DetectorOptions::default());
    events.iter().map(|raw| match_event(raw, &mut detector)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::detection::events::raw_event;
    use detection::SourceKind;
    use detection::rules::load_texts;

    fn rule_ids(ids: &[&str]) -> MatchedRules {
        ids.iter().map(|id| (*id).to_owned()).collect()
    }

    #[test]
    fn detection_engine_comparison_lists_each_disagreement() {
        let ours = [rule_ids(&["a"]), rule_ids(&["a", "b"]), rule_ids(&[])];
        assert_eq!(Agreement::compare(&ours, &ours).unwrap().disagreements, []);
        let theirs = [rule_ids(&["a"]), rule_ids(&["b", "c"]), rule_ids(&["a"])];
        let agreement = Agreement::compare(&ours, &theirs).unwrap();
        let disagreement = |line, rule: &str, ours| Disagreement { line, rule: rule.into(), ours };
        assert_eq!(
            agreement.disagreements,
            [disagreement(2, "a", true), disagreement(2, "c", false), disagreement(3, "a", false)]
        );
        assert_eq!((agreement.events, agreement.both), (3, 2));
        assert!(Agreement::compare(&ours, &theirs[1..]).is_err());
    }

    #[test]
    fn benchmark_matcher_returns_matching_rule_ids_per_event() {
        let rule = |id: &str, value: &str| {
            format!(
                "title: {id}\nid: {id}\nlogsource: {{product: p}}\ndetection: {{s: {{f: {value}}}, condition: s}}\n"
            )
        };
        let [suffix_rule, exact_rule] =
            ["4c6a8a6e-0000-4000-8000-000000000001", "4c6a8a6e-0000-4000-8000-000000000002"];
        let text = [rule(suffix_rule, "'*x'"), rule(exact_rule, "yx")].join("---\n");
        let (rules, errors) = load_texts(vec![("two.yml".to_owned(), text)]);
        assert!(errors.is_empty(), "{errors:?}");
        let lines = ["x", "yx", "z"].map(|value| format!("{{\"f\":\"{value}\",\"product\":\"p\"}}"));
        let events: Vec<RawEvent> =
            (0..).zip(lines).map(|(number, line)| raw_event(number, SourceKind::Ndjson, line)).collect();
        let ours = match_each_event(&rules, &events).unwrap();
        assert_eq!(ours, [rule_ids(&[suffix_rule]), rule_ids(&[suffix_rule, exact_rule]), rule_ids(&[])]);
    }
}
