//! The status of a shard. The node that runs the shard stores it in a row of the leased task, so that every node of the
//! region can read it.

use super::gauge::counted;
use detection::SemanticHash;
use detection::engine::{Counts, Detector};
use detection::rollout::SetId;
use machine::command::Row;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The row with the status.
pub(crate) const STATUS: &[u8] = b"h";
/// The minimum interval between two updates of the row.
const TELL_EVERY_MS: u64 = 10_000;
/// The maximum number of rules in each list. Those with the most alerts are listed.
pub(crate) const RULES_TOLD: usize = 100;

/// The status of a shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    /// The time of the status, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// The identity of all rules that the node has loaded, for all shards: [`detection::rules::RuleSet::identity`].
    pub(crate) known: Option<SemanticHash>,
    /// The identity of the shard's active rules.
    pub(crate) in_charge: Option<SetId>,
    pub(crate) rules: u64,
    pub(crate) correlations: u64,
    /// The rollout phase: `steady`, `shadow` or `watched`.
    pub(crate) phase: String,
    pub(crate) trial: Option<OnTrial>,
    pub(crate) rejected: Option<Rejected>,
    /// The rules in shadow, with the number of alerts that each would have raised.
    pub(crate) shadows: Vec<(Arc<str>, u64)>,
    pub(crate) late_spans: u64,
    pub(crate) keys: u64,
    pub(crate) remembered: u64,
    /// All counters since the node took over the shard.
    pub(crate) counts: BTreeMap<String, u64>,
}

/// The rules on trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct OnTrial {
    pub(crate) set: Option<SetId>,
    pub(crate) since_ms: u64,
    pub(crate) events: u64,
    pub(crate) is_foretold: bool,
    /// The number of rules on trial. The others are active already, or raise no alerts.
    pub(crate) new: u64,
    /// The rules on trial with the most alerts: id, alerts in this phase, and the number allowed until now.
    pub(crate) first: Vec<(Arc<str>, u64, Option<u64>)>,
    /// The phase of each of these rules.
    #[serde(default)]
    pub(crate) standing: BTreeMap<Arc<str>, Standing>,
}

/// The phase of a rule on trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Standing {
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
    pub fn of<'a>(wrong: impl Iterator<Item = (&'a str, &'a BTreeSet<Arc<str>>)>) -> Option<Self> {
        let (why, rules): (Vec<&str>, Vec<&BTreeSet<Arc<str>>>) = wrong.take(RULES_TOLD).unzip();
        let rules = rules.into_iter().flatten().take(RULES_TOLD).cloned().collect();
        (!why.is_empty()).then(|| Self { why: why.join("; "), rules })
    }
}

impl Status {
    /// Adds the counters and the rules of the detector.
    pub(crate) fn counting(mut self, detector: &Detector) -> Self {
        let counts: Counts = detector.counts();
        (self.keys, self.remembered) = (counts.keys, counts.remembered);
        self.counts = counted(counts).into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
        let rules = detector.rules();
        (self.rules, self.correlations) = (rules.rules().len() as u64, rules.correlations().len() as u64);
        self.shadows = most(detector.shadows().iter().map(|(rule, shadow)| (rule.clone(), shadow.alerts)));
        self
    }

    /// Decodes a stored status, or returns `None` if that fails.
    pub fn read(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).inspect_err(|error| tracing::warn!(%error, "a shard's status cannot be read")).ok()
    }
}

/// Returns the rules with the most alerts.
pub(crate) fn most(rules: impl Iterator<Item = (Arc<str>, u64)>) -> Vec<(Arc<str>, u64)> {
    let mut rules: Vec<_> = rules.collect();
    rules.sort_by(|one, other| (other.1, &one.0).cmp(&(one.1, &other.0)));
    rules.truncate(RULES_TOLD);
    rules
}

/// The status that was stored last.
#[derive(Default)]
pub(crate) struct StatusPublisher {
    told: Status,
    looked_ms: Option<u64>,
    row: Option<Row>,
}

impl StatusPublisher {
    /// Returns whether it is time to check the status again.
    pub(crate) fn is_due(&self, now_ms: u64) -> bool {
        self.looked_ms.is_none_or(|looked_ms| now_ms >= looked_ms.saturating_add(TELL_EVERY_MS))
    }

    /// Makes the next check due at once, because the stored status is outdated.
    pub(crate) const fn hurry(&mut self) {
        self.looked_ms = None;
    }

    /// Prepares the row if the status has changed. Returns whether there is something to store.
    pub fn tell(&mut self, now_ms: u64, status: Status) -> bool {
        self.looked_ms = Some(now_ms);
        if (Status { at_ms: self.told.at_ms, ..status.clone() }) == self.told {
            return false;
        }
        self.told = Status { at_ms: now_ms, ..status };
        self.row = serde_json::to_vec(&self.told).ok().map(|row| (STATUS.to_vec(), Some(row)));
        true
    }

    pub(crate) fn take_row(&mut self) -> Option<Row> {
        self.row.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_as_it_was_is_not_stored_again() {
        let mut teller = StatusPublisher::default();
        assert!(teller.is_due(0));
        let status = Status { phase: "steady".into(), ..Status::default() };
        assert!(teller.tell(1, status.clone()) && teller.take_row().is_some());
        assert!(!teller.is_due(10_000) && teller.is_due(10_001));
        teller.hurry();
        assert!(teller.is_due(2));
        assert!(!teller.tell(10_001, status.clone()) && teller.take_row().is_none());
        assert!(teller.tell(20_001, Status { late_spans: 1, ..status }));
        let (key, row) = teller.take_row().unwrap();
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
        let most = most(rules);
        assert_eq!((most.len(), &*most[0].0, most[0].1), (RULES_TOLD, "r149", 149));
    }
}
