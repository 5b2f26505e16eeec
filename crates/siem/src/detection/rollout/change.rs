//! The phase changes of rules in a rollout, as they are reported in logs, the audit log and alerts.

use detection::alert::{EventSummary, RuleReference};
use detection::rollout::{AbortReason, RuleSetId};
use detection::rules::RuleSet;
use detection::{Alert, EventId, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

const NAMED_MAX: usize = 10;

/// The phase that rules have entered. The usual order is `Shadow`, `Active`, `Settled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The rules run in shadow.
    Shadow,
    /// The rules are active, and watched.
    Active,
    /// The rules were watched for long enough.
    Settled,
    /// The rules skip the rollout, since they raise no new alerts.
    Immediate,
    /// The rules were active, and the previous ones have replaced them.
    RolledBack,
    /// The rules were discarded in shadow, before they became active.
    Discarded,
}

/// A change of several rules at the same time.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) kind: Kind,
    /// The identity of the first changed rules.
    set: RuleSetId,
    rules: Vec<Arc<str>>,
    faults: Vec<AbortReason>,
}

impl Change {
    pub fn of<'a>(
        kind: Kind,
        set: RuleSetId,
        rules: impl IntoIterator<Item = &'a Arc<str>>,
        why: Option<AbortReason>,
    ) -> Self {
        Self { kind, set, rules: rules.into_iter().cloned().collect(), faults: why.into_iter().collect() }
    }

    /// Replaces the ids of the first rules by their names.
    pub fn named(mut self, rules: &RuleSet) -> Self {
        for id in self.rules.iter_mut().take(NAMED_MAX) {
            if let Some(name) = rules.header(id).and_then(|header| header.name.clone()) {
                *id = name;
            }
        }
        self
    }

    /// Merges another change into this one. Returns it instead if the kinds differ, or if only one is a failure.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), Self> {
        if self.kind != other.kind || self.is_failure() != other.is_failure() {
            return Err(other);
        }
        self.rules.extend(other.rules);
        self.faults.extend(other.faults);
        Ok(())
    }

    /// Returns whether the rollout failed, as opposed to being replaced or reverted by newer rules.
    fn is_failure(&self) -> bool {
        self.faults.iter().any(|fault| !fault.is_intended())
    }

    /// Returns the reason why the new rules failed, or `None` if they did not.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.is_failure().then(|| self.reasons())
    }

    fn reasons(&self) -> String {
        let mut all: Vec<Arc<str>> = self.faults.iter().map(|fault| fault_text(fault).into()).collect();
        all.dedup();
        join_first(&all, "; ")
    }

    /// Returns an alert if the new rules have failed, since people rely on the rules that they requested.
    pub fn alert(&self, now_ms: u64) -> Option<Alert> {
        let why = self.refusal()?;
        let event = EventSummary {
            id: EventId::from_bytes(*self.set.as_bytes().first_chunk().expect("a hash has 32 bytes")),
            time_ms: now_ms,
            class_uid: 0,
            activity_id: 0,
            text: self.to_string(),
            entities: BTreeSet::new(),
        };
        let reference = RuleReference {
            id: "holdfast-rules-rolled-back".into(),
            title: "New rules are not in charge".into(),
            semantic_hash: self.set,
            tags: Vec::new(),
        };
        let key = BTreeMap::from([("why".to_owned(), why)]);
        Some(Alert::new("platform".into(), reference, Severity::Medium, key, vec![event]))
    }
}

fn join_first(all: &[Arc<str>], separator: &str) -> String {
    let first = all[..all.len().min(NAMED_MAX)].join(separator);
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first}{separator}and {more} more"),
    }
}

pub(super) fn fault_text(fault: &AbortReason) -> String {
    match fault {
        AbortReason::InvalidRules { documents } => format!("{documents} documents were refused"),
        AbortReason::Failed { rule, reason: why } => format!("{rule} failed: {why}"),
        AbortReason::TooManyAlerts { rule, alerts, allowed } => {
            format!("{rule} raised, or would have raised, {alerts} alerts where {allowed} are allowed")
        }
        AbortReason::Replaced => "replaced by newer rules".to_owned(),
        AbortReason::Reverted => "the change was reverted".to_owned(),
        AbortReason::Cancelled => "the rollout was abandoned".to_owned(),
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let became = match self.kind {
            Kind::Shadow => "on trial in shadow",
            Kind::Active => "in charge, and watched",
            Kind::Settled => "in charge",
            Kind::Immediate => "in charge at once",
            Kind::RolledBack => "rolled back",
            Kind::Discarded => "discarded",
        };
        write!(formatter, "{became}")?;
        if !self.rules.is_empty() {
            write!(formatter, ": {}", join_first(&self.rules, ", "))?;
        }
        if !self.faults.is_empty() {
            write!(formatter, " ({})", self.reasons())?;
        }
        Ok(())
    }
}
