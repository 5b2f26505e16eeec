//! The detector, which turns events into alerts.
//!
//! An event enters in `intake`, which advances its stream's watermark (`streams`) and runs the rules. `process_matches`
//! raises the alerts of single rules and queues entries for correlations; `correlate` inserts them and passes satisfied
//! windows on to further correlations. Ticks `sweep` the state. `rows` stores it, and `late` reprocesses late events.
//!
//! A rule "feeds" the correlations that count its matches as entries. A rule in shadow mode only counts its alerts.
//!
//! Invariant: the detector is pure and deterministic. Time is an argument, and the same inputs give the same effects in
//! the same order.

mod counts;
mod flush;
mod intake;
mod late;
mod losses;
mod options;
mod quota;
mod reload;
mod rows;
mod shadow;
mod streams;

pub use counts::DetectorCounts;
pub use late::{ReprocessSpan, reprocess_span};
pub use losses::{COVERAGE_DEGRADED, coverage_degraded_alert};
pub use options::DetectorOptions;
pub use reload::ReloadSummary;
pub use rows::{RestoreError, RestoreSummary, RowChange};
pub use shadow::ShadowAlerts;

use crate::alert::Alert;
use crate::correlation::{
    BurstUpdate, CorrelationOutcome, Correlator, EntrySource, EntryValue, GroupKey, LossCounts, Occurrence, OrderKey,
    StateUsage, Watermark, Watermarks, WindowEntry,
};
use crate::entity::{EntityCache, entity_fields};
use crate::entity_counts::EntityCounts;
use crate::id::AlertId;
use crate::matched::{EventHeader, MatchedEvent, grouping_text};
use crate::matcher::MatchWorker;
use crate::rules::{Feed, RuleIndex, RuleSet, to_fixed};
use crate::summary::EventSummary;
use events::Event;
use events::event::TENANT_FIELD;
use events::match_record::{MatchRecord, SENT_ACTION};
use quota::Quotas;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use streams::Streams;

/// An input of the detector.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    Event(Event),
    /// An event of a batch. If it is out of order, its effects may be deferred until [`Detector::flush`].
    BatchedEvent(Event),
    /// Time passed. The caller sends it about once a second.
    ///
    /// The time of this step is the reader's progress: everything received before it was read. A reader without a
    /// backlog passes the current time. A reader with a backlog passes the time of receipt of the event that it read
    /// last; otherwise windows would be evaluated before their events are read.
    Tick,
}

/// An output of the detector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A rule is satisfied. The caller must store the alert under its id, because a replay may raise it again.
    Alert(Arc<Alert>),
    /// A late event changed the events with which a burst begins: the alert `old` no longer holds and `by` replaces it.
    Superseded {
        /// The alert that no longer holds.
        old: AlertId,
        /// The alert that covers its events, which was always raised before. Equal to `old` if there is none.
        by: AlertId,
    },
    /// An alert's burst continues. This is reported at once, then less often the longer it lasts, and at its end.
    Extended {
        alert: AlertId,
        /// The number of events of the burst so far.
        count: u64,
        /// The time of the last event.
        last_ms: u64,
        /// The entities that the events concern.
        entities: EntityCounts,
    },
}

/// The circumstances of an event's arrival.
#[derive(Clone, Copy, Debug)]
struct Arrival {
    received_ms: u64,
    stream: u32,
    is_late: bool,
    /// Whether its clock was too far ahead, so that the time of receipt is used instead.
    is_clamped: bool,
}

/// The interval at which entries are finalised and windows evaluated.
const SWEEP_INTERVAL_MS: u64 = 5_000;

/// The detector: rules, and the state of their correlations.
#[derive(Debug)]
pub struct Detector {
    options: DetectorOptions,
    rules: Arc<RuleSet>,
    correlators: Vec<Correlator>,
    /// For each rule or correlation, the correlations that it feeds, each with the position in their feeds.
    feeds: BTreeMap<RuleIndex, Vec<(usize, usize)>>,
    worker: MatchWorker,
    streams: Streams,
    quotas: Quotas,
    entity_cache: EntityCache,
    shadows: BTreeMap<Arc<str>, ShadowAlerts>,
    counts: DetectorCounts,
    /// The reader's progress at the last sweep.
    last_sweep_ms: u64,
    /// The earliest time of the events that wait for [`Detector::flush`]; `u64::MAX` if none does.
    earliest_deferred_ms: u64,
    /// For each rule, the state that was lost and the time of the last alert about it.
    losses: BTreeMap<Arc<str>, RuleLoss>,
    /// The approximate size of all correlations' state.
    usage: StateUsage,
    /// For each rule, by id and title, the stored rows that could not be read and are not reported yet.
    damaged_rows: BTreeMap<(Arc<str>, Arc<str>), LossCounts>,
    /// For each correlation, the maximum time between entries that affect each other, in milliseconds.
    reaches_ms: Vec<u64>,
    /// Spans of stored events that must be reprocessed.
    reprocess_spans: BTreeMap<SpanKey, ReprocessSpan>,
    /// Match records for correlations across regions. `None` in a detector from [`Self::fork`], which sends none.
    match_records: Option<Vec<MatchRecord>>,
    /// The metadata row as it was last stored, so that an unchanged one is not written again.
    stored_meta_row: Vec<u8>,
    /// Stored rows that are no longer needed and must be deleted.
    obsolete_rows: Vec<Vec<u8>>,
}

/// An insertion into a correlation or a removal from it.
enum CorrelationTask {
    Insert { correlation: usize, group: GroupKey, entry: WindowEntry },
    Remove { correlation: usize, group: GroupKey, key: OrderKey },
}

impl Detector {
    pub fn new(rules: impl Into<Arc<RuleSet>>, options: DetectorOptions) -> Self {
        let rules: Arc<RuleSet> = rules.into();
        let feeds = rules.consumers();
        let correlators = rules
            .correlations
            .iter()
            .map(|plan| Correlator::new(plan.clone(), options.tenant.clone(), options.keys_max))
            .collect();
        let streams = Streams::new(&options);
        let worker = rules.matcher.new_worker();
        let reaches_ms = crate::rules::correlation_reaches(&rules);
        Self {
            options,
            rules,
            correlators,
            feeds,
            worker,
            streams,
            quotas: Quotas::default(),
            entity_cache: EntityCache::default(),
            shadows: BTreeMap::new(),
            counts: DetectorCounts::default(),
            last_sweep_ms: 0,
            earliest_deferred_ms: u64::MAX,
            losses: BTreeMap::new(),
            usage: StateUsage::default(),
            damaged_rows: BTreeMap::new(),
            reaches_ms,
            reprocess_spans: BTreeMap::new(),
            match_records: Some(Vec::new()),
            stored_meta_row: Vec::new(),
            obsolete_rows: Vec::new(),
        }
    }

    /// Processes one input and appends the resulting effects to `effects`.
    pub fn step(&mut self, now_ms: u64, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Event(event) => {
                self.process_batched(now_ms, event, effects);
                self.flush(now_ms, effects);
            }
            Input::BatchedEvent(event) => self.process_batched(now_ms, event, effects),
            Input::Tick => self.tick(now_ms, effects),
        }
    }

    pub fn counts(&self) -> DetectorCounts {
        let keys = self.correlators.iter().map(|correlator| correlator.key_count() as u64).sum();
        DetectorCounts { keys, dedup_ids: self.streams.dedup_id_count() as u64, ..self.counts }
    }

    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    /// Evaluates everything that waits for the watermark, at the end of a finite input.
    pub fn finish(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        self.sweep(now_ms, u64::MAX, Some(Watermark::END), effects);
    }

    /// Returns whether the state is close to one of its limits.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let DetectorOptions { keys_max, entries_max, bytes_max, dedup_ids_max, .. } = self.options;
        let keys = self.correlators.iter().map(Correlator::key_count).max().unwrap_or(0);
        let sizes = [keys, self.usage.entries, self.usage.bytes, self.streams.dedup_id_count()];
        sizes.into_iter().zip([keys_max, entries_max, bytes_max, dedup_ids_max]).any(|(size, max)| size > max / 8 * 7)
    }

    /// Stops waiting for events before a time, and frees the state that waited for them.
    pub(crate) fn finish_before(&mut self, now_ms: u64, time_ms: u64, effects: &mut Vec<Effect>) {
        self.streams.advance_all(time_ms);
        self.sweep(now_ms, 0, Some(Watermark { time_ms, projected_ms: time_ms, ..Watermark::END }), effects);
    }

    /// Returns the match records for correlations across regions since the last call. The caller must take them
    /// together with the rows, and store both together.
    pub fn take_match_records(&mut self) -> Vec<MatchRecord> {
        self.match_records.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn tick(&mut self, read_ms: u64, effects: &mut Vec<Effect>) {
        self.flush(read_ms, effects);
        for (rule, lost) in std::mem::take(&mut self.damaged_rows) {
            self.record_loss(read_ms, rule, lost, effects);
        }
        if read_ms < self.last_sweep_ms.saturating_add(SWEEP_INTERVAL_MS) {
            return;
        }
        self.last_sweep_ms = read_ms;
        self.streams.tick(read_ms);
        self.sweep(read_ms, read_ms, None, effects);
        self.report_stream_loss(read_ms, effects);
        self.report_due_losses(read_ms, effects);
    }

    /// Finalises all correlations up to their watermarks. `end` replaces every watermark of a finite input.
    fn sweep(&mut self, now_ms: u64, read_ms: u64, end: Option<Watermark>, effects: &mut Vec<Effect>) {
        let grace_ms = self.options.idle_after_ms.saturating_add(self.options.allowed_lateness_ms);
        let slowest_ms = end.map_or_else(|| self.streams.slowest_ms(), |end| end.time_ms);
        // Each correlation comes after those that feed it.
        for correlation in 0..self.correlators.len() {
            self.flush_correlation(now_ms, correlation, effects);
            let floor_ms = end.map_or_else(|| self.streams.floor_ms(), |end| end.time_ms);
            let by_stream = |stream| end.or_else(|| self.streams.watermark(stream));
            let watermarks = Watermarks { by_stream: &by_stream, floor_ms, slowest_ms };
            let result = self.correlators[correlation].sweep(read_ms, grace_ms, watermarks);
            for (stream, until_ms) in result.gaps.into_iter().filter(|_| end.is_none()) {
                self.streams.record_gap(stream, until_ms);
            }
            for (group, streams, outcome) in result.outcomes {
                let source = EntrySource { received_ms: now_ms, streams: &streams, is_late: false };
                self.propagate(now_ms, correlation, &group, source, outcome, effects);
            }
        }
        self.usage = self.correlators.iter().map(Correlator::usage).sum();
    }

    /// Emits the effects of an outcome and runs the tasks that result from it.
    fn propagate(
        &mut self,
        now_ms: u64,
        correlation: usize,
        group: &GroupKey,
        source: EntrySource<'_>,
        outcome: CorrelationOutcome,
        effects: &mut Vec<Effect>,
    ) {
        let mut tasks = Vec::new();
        self.apply_outcome(now_ms, correlation, group, outcome, &mut tasks, effects);
        self.correlate(now_ms, source, tasks, effects);
    }

    /// Processes the rules that matched an event (`worker.hits()`): their match records, alerts and entries.
    fn process_matches(&mut self, now_ms: u64, arrival: Arrival, event: &impl MatchedEvent, effects: &mut Vec<Effect>) {
        let Arrival { received_ms, stream, is_late, is_clamped } = arrival;
        if self.streams.is_duplicate(stream, event) {
            self.counts.duplicates += 1;
            return;
        }
        let rules = Arc::clone(&self.rules);
        let hits: Vec<usize> = self.worker.hits().collect();
        let tenant = event.text(TENANT_FIELD);
        let shows_text = rules.shows_text(tenant.filter(|tenant| **tenant != *self.options.tenant));
        let summary = if shows_text { EventSummary::from_event } else { EventSummary::without_text };
        let summary = Arc::new(summary(event, &mut self.entity_cache));
        let events: Arc<[Arc<EventSummary>]> = Arc::new([Arc::clone(&summary)]);
        let EventHeader { id, time_ms, sequence, .. } = event.header();
        let key = OrderKey { time_ms, sequence: sequence.unwrap_or(0), id, slot: 0 };
        for index in hits {
            // `owner` is the tenant that gets the alert; `None` if the event's tenant does not have the rule.
            let Some(owner) = rules.alert_owner(index, &self.options.tenant, tenant) else { continue };
            let rule = &rules.rules[index];
            self.counts.matches += 1;
            // A rule has exported fields if it feeds a correlation across regions. The audit event about a sent match
            // record (`SENT_ACTION`) must not cause another one.
            if let (Some(exported_fields), Some(match_records)) = (&rule.exported_fields, &mut self.match_records)
                && event.text("api.operation") != Some(SENT_ACTION)
            {
                match_records.push(build_match_record(
                    &rule.header.reference.id,
                    event,
                    exported_fields,
                    &summary.text,
                ));
            }
            if rules.raises_alerts[index] {
                let mut alert = Alert::new(
                    owner,
                    rule.header.reference.clone(),
                    rule.header.severity,
                    BTreeMap::new(),
                    [Arc::clone(&summary)],
                );
                alert.late = is_late;
                alert.clamped = is_clamped;
                self.raise(rule.header.is_shadow, Arc::new(alert), effects);
            }
            let events = Arc::clone(&events);
            let text = |field: &str| grouping_text(event, field);
            let mut tasks = Vec::new();
            self.enqueue(RuleIndex::Rule(index), Occurrence { key, is_clamped, events }, &text, &mut tasks);
            let source = EntrySource { received_ms, streams: &[stream], is_late };
            self.correlate(now_ms, source, tasks, effects);
        }
    }

    /// Adds the entries that an event or a satisfied window contributes to the correlations that it feeds.
    fn enqueue(
        &mut self,
        rule_index: RuleIndex,
        occurrence: Occurrence,
        text: &dyn Fn(&str) -> Option<String>,
        tasks: &mut Vec<CorrelationTask>,
    ) {
        for &(correlation, index) in self.feeds.get(&rule_index).map_or(&[][..], Vec::as_slice) {
            let plan = &self.rules.correlations[correlation];
            let feed: &Feed = &plan.feeds[index];
            // An event without one of the group fields belongs to no group, and one without a counted value is ignored.
            let first_value =
                |names: &Vec<String>| names.iter().find_map(|name| text(name)).or_else(|| plan.default_value(names));
            let field_values = |fields: &[Vec<String>]| fields.iter().map(first_value).collect::<Option<Vec<_>>>();
            let (Some(group), Some(values)) = (field_values(&feed.group_fields), field_values(&feed.value_fields))
            else {
                continue;
            };
            // The group key of a correlation for tenants begins with the tenant. Skip those that it is not for.
            if plan.header.audience.owner(&self.options.tenant, &group).is_none() {
                continue;
            }
            let value = if plan.condition.needs_numbers() {
                let number: Option<f64> = values.first().and_then(|value| value.trim().parse().ok());
                match number.filter(|number| number.is_finite()) {
                    Some(number) => Some(EntryValue::Number(to_fixed(number))),
                    None => {
                        self.counts.non_numeric += 1;
                        continue;
                    }
                }
            } else if !values.is_empty() {
                Some(EntryValue::Text(values.join("\u{1f}").into()))
            } else {
                Some(EntryValue::Number(i128::from(feed.slot)))
            };
            let key = OrderKey { slot: feed.slot, ..occurrence.key };
            let entry = WindowEntry::new(key, value, occurrence.clone());
            tasks.push(CorrelationTask::Insert { correlation, group, entry });
        }
    }

    /// Runs the tasks and all tasks that result from them. This ends because correlations form no cycles.
    fn correlate(
        &mut self,
        now_ms: u64,
        source: EntrySource<'_>,
        mut tasks: Vec<CorrelationTask>,
        effects: &mut Vec<Effect>,
    ) {
        let floor_ms = if tasks.is_empty() { 0 } else { self.streams.floor_ms() };
        while let Some(task) = tasks.pop() {
            let by_stream = |stream| self.streams.watermark(stream);
            let (correlation, group, mut outcome) = match task {
                CorrelationTask::Insert { correlation, group, entry } => {
                    let event = (entry.key.time_ms, entry.key.id);
                    let correlator = &mut self.correlators[correlation];
                    let usage_before = correlator.usage();
                    let watermarks = Watermarks { by_stream: &by_stream, floor_ms, slowest_ms: floor_ms };
                    let outcome = correlator.insert(&group, source, watermarks, entry);
                    if correlator.has_deferred() {
                        self.earliest_deferred_ms = self.earliest_deferred_ms.min(event.0);
                    }
                    self.usage.replace(usage_before, correlator.usage());
                    // Too late for the group's state. Intake has counted it if it was late for its stream too.
                    if outcome.is_late {
                        self.counts.late += u64::from(!source.is_late);
                        self.request_reprocess(now_ms, correlation, &group, (event, outcome.is_isolated), effects);
                    }
                    (correlation, group, outcome)
                }
                CorrelationTask::Remove { correlation, group, key } => {
                    let correlator = &mut self.correlators[correlation];
                    let usage_before = correlator.usage();
                    let outcome = correlator.remove(&group, source.streams, &key);
                    self.usage.replace(usage_before, correlator.usage());
                    (correlation, group, outcome)
                }
            };
            if source.is_late {
                outcome.raised.iter_mut().for_each(|alert| Arc::make_mut(alert).late = true);
            }
            self.apply_outcome(now_ms, correlation, &group, outcome, &mut tasks, effects);
        }
        self.enforce_limits(now_ms, effects);
    }

    /// Enforces the limits on entries and bytes: the correlation that uses the most drops keys.
    fn enforce_limits(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        loop {
            let weight: fn(StateUsage) -> usize = if self.usage.entries > self.options.entries_max {
                |usage| usage.entries
            } else if self.usage.bytes > self.options.bytes_max {
                |usage| usage.bytes
            } else {
                return;
            };
            let largest = self.correlators.iter_mut().max_by_key(|correlator| weight(correlator.usage()));
            let Some(correlator) = largest.filter(|correlator| correlator.key_count() > 0) else { return };
            let reference = correlator.plan.header.reference.clone();
            let lost = LossCounts { keys: correlator.evict_oldest(), ..LossCounts::default() };
            self.usage = self.correlators.iter().map(Correlator::usage).sum();
            self.record_loss(now_ms, (reference.id, reference.title), lost, effects);
        }
    }

    /// Emits the effects of an outcome and adds the resulting tasks for the correlations that this one feeds.
    fn apply_outcome(
        &mut self,
        now_ms: u64,
        correlation: usize,
        group: &GroupKey,
        outcome: CorrelationOutcome,
        tasks: &mut Vec<CorrelationTask>,
        effects: &mut Vec<Effect>,
    ) {
        self.emit_effects(now_ms, correlation, &outcome, effects);
        let rule_index = RuleIndex::Correlation(correlation);
        if !self.feeds.contains_key(&rule_index) {
            return;
        }
        let plan = self.rules.correlations[correlation].clone();
        let text = |field: &str| {
            let index = plan.group_by.iter().position(|name| name == field)?;
            group.get(index).cloned()
        };
        // Removals must run before insertions, and the task that was pushed last runs first.
        for occurrence in outcome.added_windows {
            self.enqueue(rule_index, occurrence, &text, tasks);
        }
        let mut removals = Vec::new();
        for key in outcome.removed_windows {
            let removed = Occurrence { key, is_clamped: false, events: Arc::new([]) };
            self.enqueue(rule_index, removed, &text, &mut removals);
        }
        tasks.extend(removals.into_iter().map(|tasks| match tasks {
            CorrelationTask::Insert { correlation, group, entry } => {
                CorrelationTask::Remove { correlation, group, key: entry.key }
            }
            remove => remove,
        }));
    }

    /// Emits the alerts of an outcome, their replacements and growth, and reports lost state.
    fn emit_effects(
        &mut self,
        now_ms: u64,
        correlation: usize,
        outcome: &CorrelationOutcome,
        effects: &mut Vec<Effect>,
    ) {
        if !outcome.lost.is_zero() {
            let reference = self.rules.correlations[correlation].header.reference.clone();
            self.record_loss(now_ms, (reference.id, reference.title), outcome.lost, effects);
        }
        if !self.correlators[correlation].plan.raises_alerts {
            return;
        }
        let is_shadow = self.correlators[correlation].plan.header.is_shadow;
        let mut suppressed = BTreeSet::new();
        for alert in &outcome.raised {
            if !self.raise(is_shadow, Arc::clone(alert), effects) {
                suppressed.insert(alert.id);
            }
        }
        if is_shadow {
            return;
        }
        for (old, replacement) in &outcome.superseded {
            // The old alert stays valid if a quota suppresses its replacement.
            if replacement.is_some_and(|replacement| suppressed.contains(&replacement)) {
                continue;
            }
            self.counts.superseded += 1;
            effects.push(Effect::Superseded { old: *old, by: replacement.unwrap_or(*old) });
        }
        for BurstUpdate { alert, count, last_ms, entities } in &outcome.extended {
            let alert = *alert;
            let count = *count;
            let last_ms = *last_ms;
            effects.push(Effect::Extended { alert, count, last_ms, entities: entities.clone() });
        }
    }
}

/// Returns the match record of an event. `text` is the text that an alert may show.
fn build_match_record(
    rule: &Arc<str>,
    event: &impl MatchedEvent,
    exported_fields: &BTreeSet<String>,
    text: &str,
) -> MatchRecord {
    let field = |name: &str| Some((name.to_owned(), grouping_text(event, name)?));
    let mut fields: BTreeMap<String, String> = exported_fields.iter().filter_map(|name| field(name)).collect();
    let entity_field_names = entity_fields(event.text(events::event::PARSER_FIELD)).map(|(name, _)| name);
    fields.extend(entity_field_names.chain([TENANT_FIELD]).filter_map(field));
    if !text.is_empty() {
        fields.entry("message".to_owned()).or_insert_with(|| text.to_owned());
    }
    let EventHeader { id, time_ms, sequence, class_uid, activity_id } = event.header();
    let sequence = sequence.unwrap_or(0);
    MatchRecord { rule: Arc::clone(rule), event: id, sequence, time_ms, class_uid, activity_id, fields }
}

/// The lost state of one rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RuleLoss {
    title: Arc<str>,
    /// The time of the last alert about it.
    alerted_ms: u64,
    /// The state that was lost since then.
    lost: LossCounts,
}

#[cfg(test)]
impl RuleLoss {
    fn example(lost: LossCounts) -> Self {
        Self { title: "X".into(), alerted_ms: 1, lost }
    }
}

/// The key of a span to reprocess: correlation, group and start time.
type SpanKey = (usize, GroupKey, u64);
