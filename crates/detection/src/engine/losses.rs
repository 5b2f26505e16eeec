//! "Coverage degraded" alerts, which tell operators that a limit may have caused the detector to miss something.
//!
//! Invariant: a rule's first loss raises an alert at once. Further losses are added up, and reported at most once an
//! hour.

use super::{Detector, Effect, RuleLoss};
use crate::alert::{Alert, RuleReference, Severity};
use crate::correlation::LossCounts;
use crate::entity::{Entity, EntityKind};
use crate::id::{EventId, IdHasher, SemanticHash};
use crate::summary::EventSummary;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The interval in which each rule gets at most one such alert.
const ALERT_INTERVAL_MS: u64 = 3_600_000;

/// The rule id of these alerts.
pub const COVERAGE_DEGRADED: &str = "holdfast-coverage-degraded";

impl Detector {
    /// Records lost state of a rule, given by id and title. Alerts at once, unless it did so within the hour.
    pub(super) fn record_loss(
        &mut self,
        now_ms: u64,
        rule: (Arc<str>, Arc<str>),
        lost: LossCounts,
        effects: &mut Vec<Effect>,
    ) {
        self.counts.keys_evicted += lost.keys;
        self.counts.entries_lost += lost.entries;
        self.counts.finalised_early += lost.finalised_early;
        self.counts.evicted_early += lost.dedup_ids + lost.streams;
        self.counts.late_skipped += lost.late;
        self.counts.stalled += lost.stalled;
        self.counts.rows_lost += lost.rows;
        let (id, title) = rule;
        match self.losses.get_mut(&id) {
            Some(loss) => loss.lost.add(lost),
            None => {
                self.raise_loss(now_ms, &id, &title, lost, effects);
                self.losses.insert(id, RuleLoss { title, alerted_ms: now_ms, lost: LossCounts::default() });
            }
        }
    }

    /// Reports evicted streams and event ids. Runs after every event, so that the alert is stored with the loss.
    pub(super) fn report_stream_loss(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let lost = self.streams.take_lost();
        if !lost.is_zero() {
            self.record_loss(now_ms, ("streams".into(), "Source streams".into()), lost, effects);
        }
    }

    /// Raises the alerts that are due an hour after the previous ones, each about everything that was lost since.
    pub(super) fn report_due_losses(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let is_due = |loss: &RuleLoss| now_ms >= loss.alerted_ms.saturating_add(ALERT_INTERVAL_MS);
        let due: BTreeMap<Arc<str>, RuleLoss> = self.losses.extract_if(.., |_, loss| is_due(loss)).collect();
        for (id, loss) in due.into_iter().filter(|(_, loss)| !loss.lost.is_zero()) {
            self.raise_loss(now_ms, &id, &loss.title, loss.lost, effects);
            self.losses.insert(id, RuleLoss { alerted_ms: now_ms, lost: LossCounts::default(), ..loss });
        }
    }

    fn raise_loss(&mut self, now_ms: u64, rule: &str, title: &str, lost: LossCounts, effects: &mut Vec<Effect>) {
        let text = format!("\"{title}\" may miss something: {lost}");
        self.counts.alerts += 1;
        let alert = coverage_degraded_alert(self.options.tenant.clone(), now_ms, rule, text);
        effects.push(Effect::Alert(Arc::new(alert)));
    }

    /// Records late events of a rule that the caller could not reprocess.
    pub fn record_skipped_late(&mut self, now_ms: u64, rule: &Arc<str>, count: u64, effects: &mut Vec<Effect>) {
        let references = self.rules.correlations.iter().map(|plan| &plan.header.reference);
        let title =
            references.into_iter().find(|reference| reference.id == *rule).map(|reference| reference.title.clone());
        let title = title.unwrap_or_else(|| rule.clone());
        self.record_loss(now_ms, (rule.clone(), title), LossCounts { late: count, ..LossCounts::default() }, effects);
    }
}

/// Returns the alert that detection may have missed something. `subject` is the affected rule or part of the detector.
pub fn coverage_degraded_alert(tenant: Arc<str>, now_ms: u64, subject: &str, text: String) -> Alert {
    let mut hash = IdHasher::new("holdfast coverage degraded 1");
    hash.add_part(subject.as_bytes()).add_part(&now_ms.to_le_bytes());
    let event = EventSummary {
        id: EventId::from_hasher(hash),
        time_ms: now_ms,
        class_uid: 0,
        activity_id: 0,
        text,
        // A common entity groups these alerts into one incident, whichever rules they are about.
        entities: BTreeSet::from([Entity { kind: EntityKind::User, name: "detector".into() }]),
    };
    let reference = RuleReference {
        id: COVERAGE_DEGRADED.into(),
        title: "Coverage degraded: the detector forgot state".into(),
        semantic_hash: SemanticHash::from_hasher(IdHasher::new(COVERAGE_DEGRADED)),
        tags: Vec::new(),
    };
    let key = BTreeMap::from([("rule".to_owned(), subject.to_owned())]);
    Alert::new(tenant, reference, Severity::High, key, vec![event])
}
