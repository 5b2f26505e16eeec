//! Reprocessing of events that arrived too late for the state of a correlation. The detector names the time spans that
//! must be reprocessed; the caller reads their stored events and passes them to [`reprocess_span`].
//!
//! Invariant: a late event that needs reprocessing is either added to a span or reported as lost coverage.

use super::{Detector, DetectorOptions, Effect, Input};
use crate::alert::Alert;
use crate::correlation::{GroupKey, LossCounts};
use crate::id::{AlertId, EventId};
use crate::rules::{RuleIndex, RuleSet, input_correlations};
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
const SPAN_ALIGNMENT_MS: u64 = 60_000;

/// A time span whose stored events must be reprocessed for a correlation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReprocessSpan {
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
    #[serde(rename = "apart")]
    pub is_isolated: bool,
}

impl Detector {
    /// Returns the spans to reprocess since the last call. The caller must take them together with the rows, and store
    /// both together.
    pub fn take_reprocess_spans(&mut self) -> Vec<ReprocessSpan> {
        std::mem::take(&mut self.reprocess_spans).into_values().collect()
    }

    /// Requests the reprocessing of an entry that arrived too late for its group's state.
    pub(super) fn request_reprocess(
        &mut self,
        now_ms: u64,
        correlation: usize,
        group: &GroupKey,
        ((time_ms, event), is_isolated): ((u64, EventId), bool),
        effects: &mut Vec<Effect>,
    ) {
        let reach_ms = self.reaches_ms[correlation];
        // Isolated spans start 1 ms earlier, so that a store keyed by the start does not merge the two kinds.
        let from_ms = (time_ms.saturating_sub(reach_ms) / SPAN_ALIGNMENT_MS * SPAN_ALIGNMENT_MS)
            .saturating_sub(u64::from(is_isolated));
        let to_ms = time_ms.saturating_add(reach_ms) / SPAN_ALIGNMENT_MS * SPAN_ALIGNMENT_MS + SPAN_ALIGNMENT_MS;
        let plan = self.rules.correlations[correlation].clone();
        let key = (correlation, group.clone(), from_ms);
        let is_full = self.reprocess_spans.len() >= SPANS_MAX && !self.reprocess_spans.contains_key(&key);
        // Add the event to its span. If there is no room for the span or in it, report the event as lost instead.
        let events = (!is_full).then(|| {
            let group = plan.group_by.iter().cloned().zip(group.iter().cloned()).collect();
            let rule = plan.header.reference.id.clone();
            let new_span = || ReprocessSpan { rule, group, from_ms, to_ms, events: BTreeSet::new(), is_isolated };
            let span = self.reprocess_spans.entry(key).or_insert_with(new_span);
            span.to_ms = span.to_ms.max(to_ms);
            &mut span.events
        });
        match events.filter(|events| events.len() < LATE_EVENTS_MAX) {
            Some(events) => {
                events.insert(event);
            }
            None => {
                let reference = &plan.header.reference;
                let lost = LossCounts { late: 1, ..LossCounts::default() };
                self.record_loss(now_ms, (reference.id.clone(), reference.title.clone()), lost, effects);
            }
        }
    }
}

impl ReprocessSpan {
    /// Returns the indexes of the rules whose matches [`reprocess_span`] needs. Other events change nothing in its result.
    pub fn needed_rules(&self, rules: &RuleSet) -> BTreeSet<usize> {
        let mut correlations = affected_correlations(rules, self);
        let mut needed = BTreeSet::new();
        // Feeders precede their correlations, so none is visited twice.
        while let Some(index) = correlations.pop_last() {
            for feed in &rules.correlations[index].feeds {
                match feed.input {
                    RuleIndex::Rule(rule) => needed.insert(rule),
                    RuleIndex::Correlation(other) => correlations.insert(other),
                };
            }
        }
        needed
    }
}

/// Returns the correlation that requested the span, and all correlations that it feeds directly or through others.
fn affected_correlations(rules: &RuleSet, span: &ReprocessSpan) -> BTreeSet<usize> {
    let mut affected = BTreeSet::new();
    for (index, plan) in rules.correlations.iter().enumerate() {
        if plan.header.reference.id == span.rule
            || input_correlations(rules, index).any(|other| affected.contains(&other))
        {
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
pub fn reprocess_span<'a>(
    rules: &RuleSet,
    options: &DetectorOptions,
    span: &ReprocessSpan,
    events: &'a [Event],
) -> Vec<Effect> {
    let late_events = events.iter().filter(|event| span.events.contains(&event.id));
    let late_times: Vec<u64> =
        late_events.map(|event| options.effective_time_ms(event.time_ms, event.received_ms)).collect();
    let with_late = evaluate_events(rules, options, events.iter());
    let without_late = evaluate_events(rules, options, events.iter().filter(|event| !span.events.contains(&event.id)));
    let affected = affected_correlations(rules, span);
    // Other groups and correlations processed these events when they arrived, or request spans of their own. An
    // on-close condition is affected only if a late event lies in the window.
    let is_affected = |alert: &Alert| {
        let is_same_group = alert.rule.id != span.rule || alert.group_key == span.group;
        let mut plans = affected.iter().map(|index| &rules.correlations[*index]).filter(|_| is_same_group);
        plans.find(|plan| plan.header.reference == alert.rule).is_some_and(|plan| {
            let end_ms = alert.first_ms.saturating_add(plan.timespan_ms);
            !plan.condition.evaluates_on_close()
                || late_times.iter().any(|time_ms| (alert.first_ms..=end_ms).contains(time_ms))
        })
    };
    let streams: BTreeMap<EventId, _> = if span.is_isolated {
        let stream_key = |event: &'a Event| (stream_name(event), event.text(HOST_FIELD), event.text(TENANT_FIELD));
        events.iter().map(|event| (event.id, stream_key(event))).collect()
    } else {
        BTreeMap::new()
    };
    let is_not_yet_raised = |alert: &Alert| {
        let sources = alert.events.iter().filter_map(|event| streams.get(&event.id)).collect::<BTreeSet<_>>();
        !span.is_isolated || sources.len() > 1
    };
    let is_raised =
        |alert: &Alert| !without_late.contains_key(&alert.id) && is_affected(alert) && is_not_yet_raised(alert);
    let mark_late = |alert: &Arc<Alert>| Effect::Alert(Arc::new(Alert { late: true, ..alert.as_ref().clone() }));
    let raised = with_late.values().filter(|alert| is_raised(alert)).map(mark_late);
    // An alert that holds only without the late events is superseded. Its replacement is the latest alert of the same
    // rule and group that starts no later than its end, and that the caller already has or gets now.
    let superseded = without_late
        .values()
        .filter(|alert| !with_late.contains_key(&alert.id) && is_affected(alert))
        .filter_map(|old| {
            let is_known_to_caller =
                |replacement: &&Arc<Alert>| without_late.contains_key(&replacement.id) || is_raised(replacement);
            let covers = |replacement: &&Arc<Alert>| {
                replacement.rule == old.rule
                    && replacement.group_key == old.group_key
                    && replacement.first_ms <= old.last_ms
            };
            let replacement = with_late
                .values()
                .filter(covers)
                .filter(is_known_to_caller)
                .max_by_key(|replacement| (replacement.last_ms, replacement.id));
            // If the events were in time for their streams, an alert without a replacement still holds.
            (replacement.is_some() || !span.is_isolated).then(|| Effect::Superseded {
                old: old.id,
                by: replacement.map_or(old.id, |replacement| replacement.id),
            })
        });
    raised.chain(superseded).collect()
}

/// Returns the name of the stream that delivered an event.
fn stream_name(event: &Event) -> &str {
    event.position.as_ref().map_or("", |position| &position.stream)
}

fn evaluate_events<'a>(
    rules: &RuleSet,
    options: &DetectorOptions,
    events: impl Iterator<Item = &'a Event>,
) -> BTreeMap<AlertId, Arc<Alert>> {
    // No event is late here, because all of them are at hand.
    let options = DetectorOptions { allowed_lateness_ms: u64::MAX, ..options.clone() };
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
