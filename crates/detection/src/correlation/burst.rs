//! Progress reports about a burst after its alert: the number of its events and the entities that they concern.
//!
//! A burst is a run of satisfied windows, each within the timespan of the one before. It contains all events from its
//! first one to the last one that satisfied a window.
//!
//! Invariant: finalised events are counted once, in order. Pending events are only counted on a copy, so a report does
//! not depend on their order of arrival.

use super::entry::{BurstRole, OrderKey};
use super::evaluator::BurstUpdate;
use super::pending::PendingEntries;
use crate::alert::Alert;
use crate::entity_counts::EntityCounts;
use crate::id::{AlertId, EventId};
use crate::summary::EventSummary;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum delay before new entities are reported.
const ENTITIES_DELAY_MAX_MS: u64 = 60_000;
/// The maximum delay before a higher count is reported.
const COUNT_DELAY_MAX_MS: u64 = 3_600_000;
/// The minimum number of pending entries for which their counts are cached between two reports.
const CACHED_ENTRIES_MIN: usize = 16;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Burst {
    alert: AlertId,
    first_ms: u64,
    last_ms: u64,
    count: u64,
    /// The entities of the counted events.
    entities: EntityCounts,
    /// The number of events and of entities in the alert itself.
    initial_counts: (u64, u64),
    /// Events since the last satisfied window. They join the burst when another window is satisfied.
    trailing: (u64, EntityCounts),
    /// The time of the newest counted events. Later windows may contain them again, so `newest_ids` holds their ids.
    newest_ms: u64,
    newest_ids: BTreeSet<EventId>,
}

/// The time and the counts of the last report about a burst.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LastReport {
    /// The time of the first report; `last_ms` is that of the last one.
    first_ms: u64,
    last_ms: u64,
    event_count: u64,
    entity_count: u64,
}

/// The bursts of a key that are not fully reported yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Bursts {
    /// The last burst whose first window is finalised.
    last: Option<Box<Burst>>,
    /// Earlier bursts, which have ended.
    ended: Vec<Burst>,
    /// The last report about each burst that has not ended.
    reports: BTreeMap<AlertId, LastReport>,
    /// Whether everything is reported and no entry has changed since, so that `take_reports` has nothing to do.
    #[serde(skip)]
    is_up_to_date: bool,
    /// `last` and later bursts, with all pending entries up to the given key counted in.
    #[serde(skip)]
    cache: Option<(OrderKey, Vec<Burst>)>,
}

impl Burst {
    fn new(alert: &Alert) -> Self {
        let mut entities = EntityCounts::default();
        alert.events.iter().for_each(|event| entities.add_event(event));
        let last_events = alert.events.iter().filter(|event| event.time_ms == alert.last_ms);
        let count = alert.events.len() as u64;
        Self {
            alert: alert.id,
            first_ms: alert.first_ms,
            last_ms: alert.last_ms,
            count,
            initial_counts: (count, entities.len() as u64),
            entities,
            trailing: (0, EntityCounts::default()),
            newest_ms: alert.last_ms,
            newest_ids: last_events.map(|event| event.id).collect(),
        }
    }

    /// Counts the events of an entry: into the burst if the entry satisfied a window, otherwise into `trailing`.
    fn count_events(&mut self, time_ms: u64, events: &[Arc<EventSummary>], is_satisfied: bool) {
        if is_satisfied {
            let (count, entities) = std::mem::take(&mut self.trailing);
            self.count += count;
            self.entities.add_all(&entities);
            self.last_ms = self.last_ms.max(time_ms);
        }
        let (count, entities) = if is_satisfied {
            (&mut self.count, &mut self.entities)
        } else {
            (&mut self.trailing.0, &mut self.trailing.1)
        };
        for event in events {
            if event.time_ms > self.newest_ms {
                self.newest_ms = event.time_ms;
                self.newest_ids = BTreeSet::new();
            }
            if event.time_ms == self.newest_ms && self.newest_ids.insert(event.id) {
                *count += 1;
                entities.add_event(event);
            }
        }
    }

    /// Returns a new report if the burst has grown and one is due: it is the final or the first one, or the delay since
    /// the last one has passed.
    fn due_report(&self, now_ms: u64, is_final: bool, report: Option<&LastReport>) -> Option<LastReport> {
        let (event_count, entity_count) =
            report.map_or(self.initial_counts, |report| (report.event_count, report.entity_count));
        let current = (self.count, self.entities.len() as u64);
        if current == (event_count, entity_count) {
            return None;
        }
        let is_due = report.is_none_or(|report| now_ms >= report.next_due_ms(now_ms, current.1 > entity_count));
        let first_ms = report.map_or(now_ms, |report| report.first_ms);
        (is_final || is_due).then_some(LastReport {
            first_ms,
            last_ms: now_ms,
            event_count: current.0,
            entity_count: current.1,
        })
    }
}

impl LastReport {
    /// Returns when the next report is due: after a quarter of the time since the first one, up to the maximum delay.
    fn next_due_ms(&self, now_ms: u64, has_new_entities: bool) -> u64 {
        let delay_max_ms = if has_new_entities { ENTITIES_DELAY_MAX_MS } else { COUNT_DELAY_MAX_MS };
        self.last_ms.saturating_add((now_ms.saturating_sub(self.first_ms) / 4).min(delay_max_ms))
    }
}

impl Bursts {
    /// Returns a burst of which only the count is known, for a key that was stored without a row of bursts.
    pub(super) fn from_count(alert: AlertId, count: u64, last_ms: u64) -> Self {
        let trailing = (0, EntityCounts::default());
        let entities = EntityCounts::default();
        let newest_ids = BTreeSet::new();
        let first_ms = last_ms;
        let newest_ms = last_ms;
        let initial_counts = (count, 0);
        let last = Burst { alert, first_ms, last_ms, count, entities, initial_counts, trailing, newest_ms, newest_ids };
        Self { last: Some(Box::new(last)), ..Self::default() }
    }

    /// Counts events that the watermark has passed, in order.
    pub(super) fn add_finalised(&mut self, key: OrderKey, events: &[Arc<EventSummary>], role: &BurstRole) {
        self.is_up_to_date = false;
        self.cache.take_if(|(last, _)| key > *last || matches!(role, BurstRole::Starts(_)));
        if let BurstRole::Starts(alert) = role {
            self.ended.extend(self.last.replace(Box::new(Burst::new(alert))).map(|previous| *previous));
        } else if let Some(last) = &mut self.last {
            last.count_events(key.time_ms, events, matches!(role, BurstRole::Continues));
        }
    }

    /// Counts late events if they lie within the last burst. Others may still complete windows of pending events.
    pub(super) fn add_late(&mut self, time_ms: u64, events: &[Arc<EventSummary>]) {
        self.is_up_to_date = false;
        self.cache = None;
        if let Some(last) = self.last.as_mut().filter(|last| (last.first_ms..=last.last_ms).contains(&time_ms)) {
            last.count += events.len() as u64;
            events.iter().for_each(|event| last.entities.add_event(event));
        }
    }

    /// Records that a pending entry was added or removed.
    pub(super) fn mark_dirty(&mut self, key: OrderKey) {
        self.is_up_to_date = false;
        self.invalidate_from(key);
    }

    /// Records that the roles of the pending entries from this one on may change.
    pub(super) fn invalidate_from(&mut self, key: OrderKey) {
        self.cache.take_if(|(last, _)| key <= *last);
    }

    /// Returns `last` and later bursts with the pending entries counted in. Only the new entries are read.
    fn count_pending(&mut self, pending: Option<&PendingEntries>) -> Vec<Burst> {
        let (after, mut bursts) = match self.cache.take() {
            Some((last, bursts)) => (Some(last), bursts),
            None => (None, Vec::from_iter(self.last.as_deref().cloned())),
        };
        let Some(pending) = pending.filter(|pending| !bursts.is_empty() || pending.has_matches()) else {
            return bursts;
        };
        for (entry, role) in pending.roles_after(after) {
            match (&role, bursts.last_mut()) {
                (BurstRole::Starts(alert), _) => bursts.push(Burst::new(alert)),
                (_, Some(last)) => {
                    last.count_events(entry.key.time_ms, &entry.events, matches!(role, BurstRole::Continues))
                }
                (_, None) => {}
            }
        }
        let last = pending.entries().last_key().filter(|_| pending.entries().len() >= CACHED_ENTRIES_MIN);
        self.cache = last.map(|last| (last, bursts.clone()));
        bursts
    }

    /// Returns the reports that are due, and whether the stored row of the bursts changes. If `is_final` is set, all
    /// unreported growth is due.
    pub(super) fn take_reports(
        &mut self,
        now_ms: u64,
        is_final: bool,
        pending: Option<&PendingEntries>,
    ) -> (Vec<BurstUpdate>, bool) {
        let is_throttled = |report: &LastReport| now_ms < report.next_due_ms(now_ms, true);
        let all_throttled = || !self.reports.is_empty() && self.reports.values().all(is_throttled);
        // Nothing is due if nothing changed, or if no burst has ended and even the shorter delay is not up for any.
        if self.is_up_to_date || (!is_final && self.ended.is_empty() && all_throttled()) {
            return (Vec::new(), false);
        }
        // The ended bursts come first, then a copy of the last one, extended by the pending entries and their bursts.
        let mut bursts = std::mem::take(&mut self.ended);
        let ended_count = bursts.len();
        bursts.extend(self.count_pending(pending));
        let mut updates = Vec::new();
        let mut is_up_to_date = true;
        let mut previous_reports = std::mem::take(&mut self.reports);
        let reports_before = previous_reports.len();
        for (index, burst) in bursts.into_iter().enumerate() {
            let has_ended = index < ended_count;
            let report = previous_reports.remove(&burst.alert);
            let due = burst.due_report(now_ms, is_final || has_ended, report.as_ref());
            // A burst is up to date if it is reported now or has not grown.
            is_up_to_date &= due.is_some() || burst.due_report(now_ms, true, report.as_ref()).is_none();
            if !has_ended {
                self.reports.extend(due.clone().or(report).map(|report| (burst.alert, report)));
            }
            if due.is_some() {
                let Burst { alert, count, last_ms, entities, .. } = burst;
                updates.push(BurstUpdate { alert, count, last_ms, entities });
            }
        }
        self.is_up_to_date = is_up_to_date;
        let is_changed = ended_count > 0 || !updates.is_empty() || self.reports.len() != reports_before;
        (updates, is_changed)
    }

    /// Returns the number of events of the last burst, which the key's row stores.
    pub(super) fn count(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.count)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.last.is_none() && self.ended.is_empty() && self.reports.is_empty()
    }

    /// Returns the approximate memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        const ENTITY_NAME_BYTES: usize = 96;
        self.last
            .as_ref()
            .map_or(0, |last| size_of::<Burst>() + (last.entities.len() + last.trailing.1.len()) * ENTITY_NAME_BYTES)
    }
}
