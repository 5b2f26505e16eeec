//! Reprocessing of events that arrived too late for the state of a correlation. The detector names the time spans that
//! must be reprocessed; the caller reads their stored events and passes them to [`reprocess_span`].
//!
//! Invariant: a late event that needs reprocessing is either added to a span or reported as lost coverage.

use super::{Detector, Effect, Input, Options};
use crate::alert::Alert;
use crate::correlation::{EvictionCounts, GroupKey};
use crate::id::{AlertId, EventId};
use crate::rules::{Origin, RuleSet, feeders};
use events::Event;
use events::event::{HOST_FIELD, TENANT_FIELD};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of spans that wait for the caller. Late events beyond it are reported as lost coverage.
const SPANS_MAX: usize = 1_024;
/// The maximum number of late events in one span.
const LATE_EVENTS_MAX: usize = 256;
/// Spans begin and end at multiples of this interval, so that events that are late together share a span.
const STEP_MS: u64 = 60_000;

/// A time span whose stored events must be reprocessed for a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReprocessSpans {
    /// The id of the correlation.
    pub rule: Arc<str>,
    /// The values by which the correlation groups. Its other groups are not affected.
    pub group: BTreeMap<String, String>,
    /// The start of the span.
    pub from_ms: u64,
    /// The end of the span, inclusive.
    pub to_ms: u64,
    /// The ids of the late events. These events are among the stored ones.
    pub events: BTreeSet<EventId>,
    /// Whether all of them were in time for their own streams and late only for others. Each stream was then evaluated
    /// separately, so only alerts with events of several streams are new.
    #[serde(default)]
    pub apart: bool,
}

impl Detector {
    /// Returns the spans to reprocess since the last call. The caller must take them together with the rows, and store
    /// both together.
    pub fn take_late(&mut self) -> Vec<ReprocessSpans> {
        std::mem::take(&mut self.spans).into_values().collect()
    }

    /// Requests the reprocessing of an entry that arrived too late for its group's state.
    pub(super) fn request_reprocess(
        &mut self,
        now_ms: u64,
        correlation: usize,
        group: &GroupKey,
        ((time_ms, event), apart): ((u64, EventId), bool),
        effects: &mut Vec<Effect>,
    ) {
        let reach_ms = self.reaches[correlation];
        // Isolated spans start 1 ms earlier, so that a store keyed by the start does not merge the two kinds.
        let from_ms = (time_ms.saturating_sub(reach_ms) / STEP_MS * STEP_MS).saturating_sub(u64::from(apart));
        let to_ms = time_ms.saturating_add(reach_ms) / STEP_MS * STEP_MS + STEP_MS;
        let plan = self.rules.correlations[correlation].clone();
        let key = (correlation, group.clone(), from_ms);
        let is_full = self.spans.len() >= SPANS_MAX && !self.spans.contains_key(&key);
        // Add the event to its span. If there is no room for the span or in it, report the event as lost instead.
        let events = (!is_full).then(|| {
            let group = plan.group_by.iter().cloned().zip(group.iter().cloned()).collect();
            let rule = plan.header.reference.id.clone();
            let new = || ReprocessSpans { rule, group, from_ms, to_ms, events: BTreeSet::new(), apart };
            let span = self.spans.entry(key).or_insert_with(new);
            span.to_ms = span.to_ms.max(to_ms);
            &mut span.events
        });
        match events.filter(|events| events.len() < LATE_EVENTS_MAX) {
            Some(events) => {
                events.insert(event);
            }
            None => {
                let reference = &plan.header.reference;
                let lost = EvictionCounts { late: 1, ..EvictionCounts::default() };
                self.record_loss(now_ms, (reference.id.clone(), reference.title.clone()), lost, effects);
            }
        }
    }
}

impl ReprocessSpans {
    /// Returns the indexes of the rules whose matches [`judge_again`] needs. Other events change nothing in its result.
    pub fn needs(&self, rules: &RuleSet) -> BTreeSet<usize> {
        let mut correlations = affected(rules, self);
        let mut needed = BTreeSet::new();
        // Feeders precede their correlations, so none is visited twice.
        while let Some(index) = correlations.pop_last() {
            for feed in &rules.correlations[index].feeds {
                match feed.origin {
                    Origin::Rule(rule) => needed.insert(rule),
                    Origin::Correlation(other) => correlations.insert(other),
                };
            }
        }
        needed
    }
}

/// Returns the correlation that requested the span, and all correlations that it feeds directly or through others.
fn affected(rules: &RuleSet, span: &ReprocessSpans) -> BTreeSet<usize> {
    let mut affected = BTreeSet::new();
    for (index, plan) in rules.correlations.iter().enumerate() {
        if plan.header.reference.id == span.rule || feeders(rules, index).any(|other| affected.contains(&other)) {
            affected.insert(index);
        }
    }
    affected
}

/// Returns what late events change, given all stored events of the span: alerts marked as `late`, and the earlier
/// alerts that they supersede.
///
/// The events are evaluated with and without the late ones. Both evaluations start without state, so that the border of
/// the span has the same effect on both. An on-close window is reported only if a late event lies in it.
pub fn judge_again<'a>(rules: &RuleSet, options: &Options, span: &ReprocessSpans, events: &'a [Event]) -> Vec<Effect> {
    let late_events = events.iter().filter(|event| span.events.contains(&event.id));
    let late_times: Vec<u64> = late_events.map(|event| options.trusted_ms(event.time_ms, event.received_ms)).collect();
    let with = evaluate(rules, options, events.iter());
    let without = evaluate(rules, options, events.iter().filter(|event| !span.events.contains(&event.id)));
    let affected = affected(rules, span);
    // Other groups and correlations processed these events when they arrived, or request spans of their own. An
    // on-close condition is affected only if a late event lies in the window.
    let is_affected = |alert: &Alert| {
        let is_group = alert.rule.id != span.rule || alert.group_key == span.group;
        let mut plans = affected.iter().map(|index| &rules.correlations[*index]).filter(|_| is_group);
        plans.find(|plan| plan.header.reference == alert.rule).is_some_and(|plan| {
            let end_ms = alert.first_ms.saturating_add(plan.timespan_ms);
            !plan.shape.is_closed() || late_times.iter().any(|time_ms| (alert.first_ms..=end_ms).contains(time_ms))
        })
    };
    let streams: BTreeMap<EventId, _> = if span.apart {
        let pair = |event: &'a Event| (name_of(event), event.text(HOST_FIELD), event.text(TENANT_FIELD));
        events.iter().map(|event| (event.id, pair(event))).collect()
    } else {
        BTreeMap::new()
    };
    let is_not_yet_raised = |alert: &Alert| {
        let sources = alert.events.iter().filter_map(|event| streams.get(&event.id)).collect::<BTreeSet<_>>();
        !span.apart || sources.len() > 1
    };
    let is_raised = |alert: &Alert| !without.contains_key(&alert.id) && is_affected(alert) && is_not_yet_raised(alert);
    let mark_late = |alert: &Arc<Alert>| Effect::Alert(Arc::new(Alert { late: true, ..alert.as_ref().clone() }));
    let raised = with.values().filter(|alert| is_raised(alert)).map(mark_late);
    // An alert that holds only without the late events is superseded. Its replacement is the latest alert of the same
    // rule and group that starts no later than its end, and that the caller already has or gets now.
    let superseded =
        without.values().filter(|alert| !with.contains_key(&alert.id) && is_affected(alert)).filter_map(|old| {
            let is_known = |by: &&Arc<Alert>| without.contains_key(&by.id) || is_raised(by);
            let covers =
                |by: &&Arc<Alert>| by.rule == old.rule && by.group_key == old.group_key && by.first_ms <= old.last_ms;
            let by = with.values().filter(covers).filter(is_known).max_by_key(|by| (by.last_ms, by.id));
            // If the events were in time for their streams, an alert without a replacement still holds.
            (by.is_some() || !span.apart).then(|| Effect::Superseded { old: old.id, by: by.map_or(old.id, |by| by.id) })
        });
    raised.chain(superseded).collect()
}

/// Returns the name of the stream that delivered an event.
fn name_of(event: &Event) -> &str {
    event.position.as_ref().map_or("", |position| &position.stream)
}

fn evaluate<'a>(
    rules: &RuleSet,
    options: &Options,
    events: impl Iterator<Item = &'a Event>,
) -> BTreeMap<AlertId, Arc<Alert>> {
    // No event is late here, because all of them are at hand.
    let options = Options { allowed_lateness_ms: u64::MAX, ..options.clone() };
    let mut detector = Detector::new(rules.clone(), options);
    let mut effects = Vec::new();
    let mut newest_ms = 0;
    for event in events {
        newest_ms = newest_ms.max(event.time_ms);
        detector.step(newest_ms, Input::Event(event.clone()), &mut effects);
    }
    detector.finish(newest_ms, &mut effects);
    let mut alerts = BTreeMap::new();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => {
                alerts.insert(alert.id, alert);
            }
            Effect::Superseded { old, .. } => {
                alerts.remove(&old);
            }
            Effect::Extended { .. } => {}
        }
    }
    alerts
}
