//! Changes of the active rules or in shadow, as they are reported to people.

use detection::alert::{EventSummary, RuleReference};
use detection::rollout::{Fault, SetId};
use detection::rules::RuleSet;
use detection::{Alert, EventId, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The maximum number of rules that are listed by name.
const NAMED_MAX: usize = 10;

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The rules run in shadow.
    Shadow,
    /// The rules are active, and watched.
    InCharge,
    /// The rules were watched for long enough.
    Settled,
    /// The rules are active at once, since they raise no new alerts.
    Otherwise,
    /// The rules were active, and the previous ones have replaced them.
    Back,
    /// The rules were discarded before they came into charge.
    Discarded,
}

/// A change of several rules at the same time.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) kind: Kind,
    /// The identity of the first changed rules.
    set: SetId,
    rules: Vec<Arc<str>>,
    why: Vec<Fault>,
}

impl Change {
    /// Describes a change of the rules of a set.
    pub fn of<'a>(kind: Kind, set: SetId, rules: impl IntoIterator<Item = &'a Arc<str>>, why: Option<Fault>) -> Self {
        Self { kind, set, rules: rules.into_iter().cloned().collect(), why: why.into_iter().collect() }
    }

    /// Replaces the ids of the first rules by their names.
    pub fn named(mut self, known: &RuleSet) -> Self {
        for id in self.rules.iter_mut().take(NAMED_MAX) {
            if let Some(name) = known.header(id).and_then(|header| header.name.clone()) {
                *id = name;
            }
        }
        self
    }

    /// Merges a change of the same kind into this one. Returns the other change if the kinds differ.
    pub(super) fn absorb(&mut self, other: Self) -> Result<(), Self> {
        if self.kind != other.kind || self.is_wrong() != other.is_wrong() {
            return Err(other);
        }
        self.rules.extend(other.rules);
        self.why.extend(other.why);
        Ok(())
    }

    fn is_wrong(&self) -> bool {
        self.why.iter().any(|why| !why.is_wish())
    }

    /// Returns the reason why the new rules failed, or `None` if they did not.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.is_wrong().then(|| self.why())
    }

    fn why(&self) -> String {
        let mut all: Vec<Arc<str>> = self.why.iter().map(|why| told(why).into()).collect();
        all.dedup();
        listed(&all, "; ")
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

fn listed(all: &[Arc<str>], between: &str) -> String {
    let first = all[..all.len().min(NAMED_MAX)].join(between);
    match all.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first}{between}and {more} more"),
    }
}

pub(super) fn told(why: &Fault) -> String {
    match why {
        Fault::Refused { documents } => format!("{documents} documents were refused"),
        Fault::Failed { rule, why } => format!("{rule} went wrong: {why}"),
        Fault::Volume { rule, alerts, allowed } => {
            format!("{rule} raised, or would have raised, {alerts} alerts where {allowed} are allowed")
        }
        Fault::Replaced => "newer rules came".to_owned(),
        Fault::TakenBack => "the change was taken back".to_owned(),
        Fault::Abandoned => "it was called off".to_owned(),
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let became = match self.kind {
            Kind::Shadow => "on trial in shadow",
            Kind::InCharge => "in charge, and watched",
            Kind::Settled => "in charge",
            Kind::Otherwise => "in charge at once",
            Kind::Back => "rolled back",
            Kind::Discarded => "discarded",
        };
        write!(formatter, "{became}")?;
        if !self.rules.is_empty() {
            write!(formatter, ": {}", listed(&self.rules, ", "))?;
        }
        if !self.why.is_empty() {
            write!(formatter, " ({})", self.why())?;
        }
        Ok(())
    }
}
