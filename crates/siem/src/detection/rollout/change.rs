//! The phase changes of rules in a rollout, as they are reported in logs, the audit log and alerts.

use detection::alert::{EventSummary, RuleReference};
use detection::rollout::{AbortReason, RuleSetId};
use detection::rules::RuleSet;
use detection::{Alert, EventId, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

const LISTED_MAX: usize = 10;

/// The phase that rules have entered. The usual order is `Shadow`, `Active`, `Settled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PhaseChangeKind {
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
pub(crate) struct PhaseChange {
    pub(crate) kind: PhaseChangeKind,
    /// The identity of the first changed rules.
    set: RuleSetId,
    rules: Vec<Arc<str>>,
    abort_reasons: Vec<AbortReason>,
}

impl PhaseChange {
    pub fn new<'a>(
        kind: PhaseChangeKind,
        set: RuleSetId,
        rules: impl IntoIterator<Item = &'a Arc<str>>,
        abort_reason: Option<AbortReason>,
    ) -> Self {
        Self {
            kind,
            set,
            rules: rules.into_iter().cloned().collect(),
            abort_reasons: abort_reason.into_iter().collect(),
        }
    }

    /// Replaces the ids of the first rules by their names.
    pub fn with_rule_names(mut self, rules: &RuleSet) -> Self {
        for id in self.rules.iter_mut().take(LISTED_MAX) {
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
        self.abort_reasons.extend(other.abort_reasons);
        Ok(())
    }

    /// Returns whether the rollout failed, as opposed to being replaced or reverted by newer rules.
    fn is_failure(&self) -> bool {
        self.abort_reasons.iter().any(|abort_reason| !abort_reason.is_intended())
    }

    /// Returns the reason why the new rules failed, or `None` if they did not.
    pub(crate) fn failure_reason(&self) -> Option<String> {
        self.is_failure().then(|| self.reasons())
    }

    fn reasons(&self) -> String {
        let mut texts: Vec<Arc<str>> =
            self.abort_reasons.iter().map(|abort_reason| abort_reason_text(abort_reason).into()).collect();
        texts.dedup();
        join_first(&texts, "; ")
    }

    /// Returns an alert if the new rules have failed, since people rely on the rules that they requested.
    pub fn failure_alert(&self, now_ms: u64) -> Option<Alert> {
        let reason = self.failure_reason()?;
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
        let key = BTreeMap::from([("why".to_owned(), reason)]);
        Some(Alert::new("platform".into(), reference, Severity::Medium, key, vec![event]))
    }
}

fn join_first(texts: &[Arc<str>], separator: &str) -> String {
    let first = texts[..texts.len().min(LISTED_MAX)].join(separator);
    match texts.len().saturating_sub(LISTED_MAX) {
        0 => first,
        more => format!("{first}{separator}and {more} more"),
    }
}

pub(super) fn abort_reason_text(abort_reason: &AbortReason) -> String {
    match abort_reason {
        AbortReason::InvalidRules { documents } => format!("{documents} documents were refused"),
        AbortReason::Failed { rule, reason } => format!("{rule} failed: {reason}"),
        AbortReason::TooManyAlerts { rule, alerts, allowed } => {
            format!("{rule} raised, or would have raised, {alerts} alerts where {allowed} are allowed")
        }
        AbortReason::Replaced => "replaced by newer rules".to_owned(),
        AbortReason::Reverted => "the change was reverted".to_owned(),
        AbortReason::Cancelled => "the rollout was abandoned".to_owned(),
    }
}

impl fmt::Display for PhaseChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.kind {
            PhaseChangeKind::Shadow => "on trial in shadow",
            PhaseChangeKind::Active => "in charge, and watched",
            PhaseChangeKind::Settled => "in charge",
            PhaseChangeKind::Immediate => "in charge at once",
            PhaseChangeKind::RolledBack => "rolled back",
            PhaseChangeKind::Discarded => "discarded",
        };
        write!(formatter, "{label}")?;
        if !self.rules.is_empty() {
            write!(formatter, ": {}", join_first(&self.rules, ", "))?;
        }
        if !self.abort_reasons.is_empty() {
            write!(formatter, " ({})", self.reasons())?;
        }
        Ok(())
    }
}
