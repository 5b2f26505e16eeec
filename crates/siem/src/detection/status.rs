//! The status of a shard. Its leaseholder stores it in a row of the leased task, where every node can read it.

use super::metrics::counters;
use detection::SemanticHash;
use detection::engine::{Detector, DetectorCounts};
use detection::rollout::RuleSetId;
use machine::command::RowUpdate;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The key of the row with the status.
pub(crate) const STATUS_KEY: &[u8] = b"h";
const UPDATE_INTERVAL_MS: u64 = 10_000;
/// The maximum number of rules in each list. Those with the most alerts are listed.
pub(crate) const RULES_LISTED_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredShardStatus {
    /// The time of the status, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// The identity of all rules that the node has loaded, for all shards: [`detection::rules::RuleSet::content_hash`].
    #[serde(rename = "known")]
    pub(crate) loaded_hash: Option<SemanticHash>,
    /// The identity of the shard's active rules.
    #[serde(rename = "in_charge")]
    pub(crate) active: Option<RuleSetId>,
    pub(crate) rules: u64,
    pub(crate) correlations: u64,
    /// The rollout phase: `steady`, `shadow` or `watched`.
    pub(crate) phase: String,
    #[serde(rename = "trial")]
    pub(crate) rollout: Option<RolloutStatus>,
    pub(crate) rejected: Option<RolloutFailure>,
    /// The rules in shadow, with the number of alerts that each would have raised.
    pub(crate) shadows: Vec<(Arc<str>, u64)>,
    /// The number of spans of late events that wait for reprocessing.
    pub(crate) late_spans: u64,
    /// The size of the detector's state: `keys` and `dedup_ids` of [`DetectorCounts`].
    pub(crate) keys: u64,
    pub(crate) remembered: u64,
    /// All counters since the node took over the shard.
    pub(crate) counts: BTreeMap<String, u64>,
}

/// The rules in rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RolloutStatus {
    pub(crate) set: Option<RuleSetId>,
    pub(crate) since_ms: u64,
    pub(crate) events: u64,
    /// Whether the backtest has delivered its forecast.
    #[serde(rename = "is_foretold")]
    pub(crate) has_forecast: bool,
    /// The number of rules in rollout. The others are active already, or raise no alerts.
    #[serde(rename = "new")]
    pub(crate) rule_count: u64,
    /// The rules in rollout with the most alerts: id, alerts in this phase, and the number allowed until now.
    #[serde(rename = "first")]
    pub(crate) top_rules: Vec<(Arc<str>, u64, Option<u64>)>,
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
pub(crate) struct RolloutFailure {
    pub(crate) why: String,
    /// The ids of the first of these rules.
    pub(crate) rules: Vec<Arc<str>>,
}

impl RolloutFailure {
    /// Combines the failed parts of a rollout, or returns `None` if there are none.
    pub fn combine<'a>(failed: impl Iterator<Item = (&'a str, &'a BTreeSet<Arc<str>>)>) -> Option<Self> {
        let (reasons, rules): (Vec<&str>, Vec<&BTreeSet<Arc<str>>>) = failed.take(RULES_LISTED_MAX).unzip();
        let rules = rules.into_iter().flatten().take(RULES_LISTED_MAX).cloned().collect();
        (!reasons.is_empty()).then(|| Self { why: reasons.join("; "), rules })
    }
}

impl StoredShardStatus {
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

    pub fn decode(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).inspect_err(|error| tracing::warn!(%error, "a shard's status cannot be read")).ok()
    }
}

/// Returns the rules with the most alerts.
pub(crate) fn top_rules(rules: impl Iterator<Item = (Arc<str>, u64)>) -> Vec<(Arc<str>, u64)> {
    let mut rules: Vec<_> = rules.collect();
    rules.sort_by(|left, right| (right.1, &left.0).cmp(&(left.1, &right.0)));
    rules.truncate(RULES_LISTED_MAX);
    rules
}

/// Detects changes of the status, and holds its row until the shard's next checkpoint takes it.
#[derive(Default)]
pub(crate) struct StatusPublisher {
    published: StoredShardStatus,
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
    pub fn update(&mut self, now_ms: u64, status: StoredShardStatus) -> bool {
        self.checked_ms = Some(now_ms);
        if (StoredShardStatus { at_ms: self.published.at_ms, ..status.clone() }) == self.published {
            return false;
        }
        self.published = StoredShardStatus { at_ms: now_ms, ..status };
        self.row = serde_json::to_vec(&self.published).ok().map(|row| (STATUS_KEY.to_vec(), Some(row)));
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
    fn unchanged_shard_status_is_not_stored_again() {
        let mut publisher = StatusPublisher::default();
        assert!(publisher.is_due(0));
        let status = StoredShardStatus { phase: "steady".into(), ..StoredShardStatus::default() };
        assert!(publisher.update(1, status.clone()) && publisher.take_row().is_some());
        assert!(!publisher.is_due(10_000) && publisher.is_due(10_001));
        publisher.invalidate();
        assert!(publisher.is_due(2));
        assert!(!publisher.update(10_001, status.clone()) && publisher.take_row().is_none());
        assert!(publisher.update(20_001, StoredShardStatus { late_spans: 1, ..status }));
        let (key, row) = publisher.take_row().unwrap();
        let decoded = StoredShardStatus::decode(&row.unwrap()).unwrap();
        assert_eq!((key.as_slice(), decoded.at_ms, decoded.late_spans), (STATUS_KEY, 20_001, 1));
    }

    #[test]
    fn shard_status_decoding_ignores_unknown_fields() {
        assert_eq!(
            StoredShardStatus::decode(b"{\"at_ms\":7,\"news\":true}"),
            Some(StoredShardStatus { at_ms: 7, ..StoredShardStatus::default() })
        );
        assert_eq!(StoredShardStatus::decode(b"?"), None);
    }

    #[test]
    fn top_rules_are_sorted_by_alert_count() {
        let rules = (0..200_u64).map(|number| (Arc::from(format!("r{number:03}")), number % 150));
        let top = top_rules(rules);
        assert_eq!((top.len(), &*top[0].0, top[0].1), (RULES_LISTED_MAX, "r149", 149));
    }
}
