//! The status of a shard. Its leaseholder stores it in a row of the leased task, where every node can read it.

use super::gauge::counters;
use detection::SemanticHash;
use detection::engine::{Detector, DetectorCounts};
use detection::rollout::RuleSetId;
use machine::command::RowUpdate;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key of the row with the status.
pub(crate) const STATUS: &[u8] = b"h";
const UPDATE_INTERVAL_MS: u64 = 10_000;
/// The maximum number of rules in each list. Those with the most alerts are listed.
pub(crate) const RULES_LISTED_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// The time of the status, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// The identity of all rules that the node has loaded, for all shards: [`detection::rules::RuleSet::content_hash`].
    pub(crate) known: Option<SemanticHash>,
    /// The identity of the shard's active rules.
    #[serde(rename = "in_charge")]
    pub(crate) active: Option<RuleSetId>,
    pub(crate) rules: u64,
    pub(crate) correlations: u64,
    /// The rollout phase: `steady`, `shadow` or `watched`.
    pub(crate) phase: String,
    pub(crate) trial: Option<InRollout>,
    pub(crate) rejected: Option<Rejected>,
    /// The rules in shadow, with the number of alerts that each would have raised.
    pub(crate) shadows: Vec<(Arc<str>, u64)>,
    /// The number of spans of late events that wait for reprocessing.
    pub(crate) late_spans: u64,
    /// The size of the detector's state: `keys` and `remembered` of [`DetectorCounts`].
    pub(crate) keys: u64,
    pub(crate) remembered: u64,
    /// All counters since the node took over the shard.
    pub(crate) counts: BTreeMap<String, u64>,
}

/// The rules in rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct InRollout {
    pub(crate) set: Option<RuleSetId>,
    pub(crate) since_ms: u64,
    pub(crate) events: u64,
    /// Whether the backtest has delivered its forecast.
    pub(crate) is_foretold: bool,
    /// The number of rules in rollout. The others are active already, or raise no alerts.
    pub(crate) new: u64,
    /// The rules in rollout with the most alerts: id, alerts in this phase, and the number allowed until now.
    pub(crate) first: Vec<(Arc<str>, u64, Option<u64>)>,
    /// The phase of each of these rules.
    #[serde(default, rename = "standing")]
    pub(crate) phases: BTreeMap<Arc<str>, RulePhase>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RulePhase {
    /// The phase: `shadow` or `watched`.
    pub(crate) phase: String,
    /// The start of the phase, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// The planned end of the phase, in milliseconds since 1970.
    pub(crate) until_ms: u64,
}

/// The rules whose rollout has failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rejected {
    pub(crate) why: String,
    /// The ids of the first of these rules.
    pub(crate) rules: Vec<Arc<str>>,
}

impl Rejected {
    /// Combines the failed parts of a rollout, or returns `None` if there are none.
    pub fn of<'a>(failed: impl Iterator<Item = (&'a str, &'a BTreeSet<Arc<str>>)>) -> Option<Self> {
        let (why, rules): (Vec<&str>, Vec<&BTreeSet<Arc<str>>>) = failed.take(RULES_LISTED_MAX).unzip();
        let rules = rules.into_iter().flatten().take(RULES_LISTED_MAX).cloned().collect();
        (!why.is_empty()).then(|| Self { why: why.join("; "), rules })
    }
}

impl Status {
    pub(crate) fn with_counts(mut self, detector: &Detector) -> Self {
        let counts: DetectorCounts = detector.counts();
        self.keys = counts.keys;
        self.remembered = counts.dedup_ids;
        self.counts = counters(counts).into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
        let rules = detector.rules();
        self.rules = rules.rules().len() as u64;
        self.correlations = rules.correlations().len() as u64;
        self.shadows = top_rules(detector.shadows().iter().map(|(rule, shadow)| (rule.clone(), shadow.count)));
        self
    }

    pub fn read(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).inspect_err(|error| tracing::warn!(%error, "a shard's status cannot be read")).ok()
    }
}

/// Returns the rules with the most alerts.
pub(crate) fn top_rules(rules: impl Iterator<Item = (Arc<str>, u64)>) -> Vec<(Arc<str>, u64)> {
    let mut rules: Vec<_> = rules.collect();
    rules.sort_by(|one, other| (other.1, &one.0).cmp(&(one.1, &other.0)));
    rules.truncate(RULES_LISTED_MAX);
    rules
}

/// Detects changes of the status, and holds its row until the shard's next checkpoint takes it.
#[derive(Default)]
pub(crate) struct StatusPublisher {
    published: Status,
    checked_ms: Option<u64>,
    row: Option<RowUpdate>,
}

impl StatusPublisher {
    pub(crate) fn is_due(&self, now_ms: u64) -> bool {
        self.checked_ms.is_none_or(|checked_ms| now_ms >= checked_ms.saturating_add(UPDATE_INTERVAL_MS))
    }

    /// Makes the next check due at once, because the stored status is outdated.
    pub(crate) const fn invalidate(&mut self) {
        self.checked_ms = None;
    }

    /// Prepares the row if the status has changed. Returns whether there is something to store.
    pub fn update(&mut self, now_ms: u64, status: Status) -> bool {
        self.checked_ms = Some(now_ms);
        if (Status { at_ms: self.published.at_ms, ..status.clone() }) == self.published {
            return false;
        }
        self.published = Status { at_ms: now_ms, ..status };
        self.row = serde_json::to_vec(&self.published).ok().map(|row| (STATUS.to_vec(), Some(row)));
        true
    }

    pub(crate) fn take_row(&mut self) -> Option<RowUpdate> {
        self.row.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_as_it_was_is_not_stored_again() {
        let mut publisher = StatusPublisher::default();
        assert!(publisher.is_due(0));
        let status = Status { phase: "steady".into(), ..Status::default() };
        assert!(publisher.update(1, status.clone()) && publisher.take_row().is_some());
        assert!(!publisher.is_due(10_000) && publisher.is_due(10_001));
        publisher.invalidate();
        assert!(publisher.is_due(2));
        assert!(!publisher.update(10_001, status.clone()) && publisher.take_row().is_none());
        assert!(publisher.update(20_001, Status { late_spans: 1, ..status }));
        let (key, row) = publisher.take_row().unwrap();
        let read = Status::read(&row.unwrap()).unwrap();
        assert_eq!((key.as_slice(), read.at_ms, read.late_spans), (STATUS, 20_001, 1));
    }

    #[test]
    fn a_row_of_another_version_says_what_it_says() {
        assert_eq!(Status::read(b"{\"at_ms\":7,\"news\":true}"), Some(Status { at_ms: 7, ..Status::default() }));
        assert_eq!(Status::read(b"?"), None);
    }

    #[test]
    fn those_with_most_alerts_are_told_first() {
        let rules = (0..200_u64).map(|number| (Arc::from(format!("r{number:03}")), number % 150));
        let most = top_rules(rules);
        assert_eq!((most.len(), &*most[0].0, most[0].1), (RULES_LISTED_MAX, "r149", 149));
    }
}
