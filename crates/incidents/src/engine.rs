//! The incident engine: groups alerts into incidents, turns commands into changes and refuses invalid ones.
//!
//! Invariant: the same inputs in the same order make the same changes. Changes contain the engine's decisions, so an
//! engine with other options folds them to the same incidents.
//!
//! An incident's *survivor* is the incident itself, or the one that it was merged into. A *void* change is recorded but
//! has no effect.

use crate::alert_summary::AlertSummary;
use crate::change::{Change, ChangeKind, DETECTOR};
use crate::command::{IncidentCommand, IncidentEffect, IncidentInput};
use crate::index::IncidentIndex;
use crate::link::{EntityFrequencies, join_score, joinable_entities};
use crate::refusal::IncidentRefusal;
use crate::sharing::{is_shared_entity, is_unseen_alert};
use crate::state::Incident;
use crate::status::LifecycleStatus;
use crate::{ALERTS_MAX, ALERTS_MERGED_MAX, ENTITIES_MAX, HISTORY_MAX, LOG_MAX, SPAN_MAX_MS};
use detection::alert::{Alert, Entity, EntityKind, Severity};
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, ChangeId, IdHasher, IncidentId};
use model::{Hlc, RegionId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineOptions {
    /// The region that makes the changes.
    pub region: RegionId,
    /// The longest time between the events of an alert and those of an incident that it joins, in milliseconds. At this
    /// distance shared entities weigh half.
    pub join_window_ms: u64,
    /// The lowest summed weight of shared entities for an alert to join an incident, in thousandths of a bit.
    pub join_score_min: u32,
    /// The lowest weight that an alert must share with a second incident to merge it into the first, in thousandths of
    /// a bit. Only incidents that nobody works on are merged.
    pub merge_score_min: u32,
    /// The entities that never join alerts, such as a monitor's address.
    pub stop_list: BTreeSet<Entity>,
    /// The number of incidents in memory above which closed and merged ones are evicted, until at most half as many are
    /// left. The store keeps them.
    pub closed_max: usize,
}

/// The default of [`EngineOptions::join_window_ms`].
pub const JOIN_WINDOW_MS: u64 = 60 * 60 * 1_000;

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            region: RegionId::default(),
            join_window_ms: JOIN_WINDOW_MS,
            join_score_min: 2_000,
            merge_score_min: 10_000,
            stop_list: BTreeSet::new(),
            closed_max: 4_096,
        }
    }
}

/// The incident engine with its incidents in memory and their index by entity.
#[derive(Debug)]
pub struct IncidentEngine {
    options: EngineOptions,
    incidents: IncidentIndex,
    /// The hours in which alerts had each entity. The fewer they are, the more the entity weighs.
    frequencies: EntityFrequencies,
    clock: Hlc,
    by_entity: BTreeMap<Entity, BTreeSet<IncidentId>>,
    /// The inverse of `by_entity`, for removing outdated entries.
    entities_by_incident: BTreeMap<IncidentId, BTreeSet<Entity>>,
    has_evicted: bool,
}

/// An incident that an alert may join, with the total weight of their shared entities and the heaviest of them.
struct JoinCandidate {
    score: u32,
    incident: IncidentId,
    shared: Entity,
}

impl IncidentEngine {
    pub fn new(options: EngineOptions) -> Self {
        Self {
            options,
            incidents: IncidentIndex::new(),
            frequencies: EntityFrequencies::default(),
            clock: Hlc::ZERO,
            by_entity: BTreeMap::new(),
            entities_by_incident: BTreeMap::new(),
            has_evicted: false,
        }
    }

    /// Sets the stop list and the join window for future alerts; earlier decisions stay.
    pub fn set_join_options(&mut self, stop_list: BTreeSet<Entity>, join_window_ms: u64) {
        self.options.stop_list = stop_list;
        self.options.join_window_ms = join_window_ms;
    }

    /// Adds stored changes, after a restart or failover or from another region. Returns the incidents that changed.
    pub fn restore(&mut self, changes: impl IntoIterator<Item = Change>) -> BTreeSet<IncidentId> {
        let mut latest_hlc = self.clock;
        let changed = self.incidents.extend(changes.into_iter().inspect(|change| {
            latest_hlc = latest_hlc.max(change.effective_hlc());
            match &change.kind {
                ChangeKind::Opened { summary, .. } | ChangeKind::AlertJoined { summary, .. } => {
                    summary.entities.iter().for_each(|entity| self.frequencies.record(entity, summary.last_ms));
                }
                ChangeKind::AlertExtended { entities, last_ms, .. } => {
                    entities.iter().for_each(|(entity, _)| self.frequencies.record(entity, *last_ms));
                }
                _ => {}
            }
        }));
        self.clock = latest_hlc;
        self.reindex(&changed);
        changed
    }

    pub fn get(&self, id: IncidentId) -> Option<&Incident> {
        self.incidents.get(id)
    }
    /// Returns all incidents in memory, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter()
    }
    /// Returns whether some closed incidents are no longer in memory.
    pub const fn has_evicted(&self) -> bool {
        self.has_evicted
    }
    /// Returns the time of the latest change; new changes get a later one.
    pub const fn clock(&self) -> Hlc {
        self.clock
    }
    pub fn incidents(&self) -> &IncidentIndex {
        &self.incidents
    }

    /// Processes one input and appends its effects. Deterministic in `now_ms` and the order of inputs.
    pub fn step(&mut self, now_ms: u64, input: IncidentInput, effects: &mut Vec<IncidentEffect>) {
        match input {
            IncidentInput::Alert(alert) => self.group_alert(now_ms, &alert, effects),
            IncidentInput::Superseded { old, by } => {
                self.update_alert(now_ms, old, ChangeKind::AlertSuperseded { old, by }, effects);
            }
            // More events of an alert's burst. Of the counts by entity, only new or higher ones are recorded.
            IncidentInput::Extended { alert, count, last_ms, entities } => {
                let incident = self.incidents.incident_of_alert(alert).and_then(|id| self.incidents.get(id));
                let summary = incident.and_then(|incident| incident.alerts.get(&alert));
                let entities =
                    summary.map_or_else(EntityCounts::default, |summary| entities.newer_than(&summary.entity_counts()));
                entities.iter().for_each(|(entity, _)| self.frequencies.record(entity, last_ms));
                // Password guessing brings new logins and addresses all the time, so only a new host pages again. A
                // critical burst grows only if the attacker gets in again, so in a critical burst every new entity
                // pages again.
                let is_unseen = incident.zip(summary).is_some_and(|(incident, summary)| {
                    let is_significant =
                        |entity: &&Entity| summary.severity == Severity::Critical || entity.kind == EntityKind::Host;
                    is_unseen_alert(
                        incident,
                        summary.severity,
                        entities.iter().map(|(entity, _)| entity).filter(is_significant),
                        now_ms,
                    )
                });
                let kind = ChangeKind::AlertExtended { alert, count, last_ms, entities, is_unseen };
                self.update_alert(now_ms, alert, kind, effects);
            }
            IncidentInput::Command { incident, by, reason, expected_versions, command } => {
                // The expected versions work like `If-Match`. A missing incident is refused as `Unknown` instead.
                let is_current = expected_versions.is_none_or(|expected_versions| {
                    self.incidents.version(incident).is_some_and(|version| expected_versions.contains(&version))
                });
                let result = match is_current || self.incidents.get(incident).is_none() {
                    true => self.execute_command(now_ms, incident, by, reason, command, effects).map(|_| ()),
                    false => Err(IncidentRefusal::Changed),
                };
                if let Err(refusal) = result {
                    effects.push(IncidentEffect::Refused { incident, reason: refusal });
                }
            }
            IncidentInput::Changes(changes) => {
                self.restore(changes);
            }
        }
        if self.incidents.len() > self.options.closed_max {
            // Drop half at once, so that this pass over all incidents is rare.
            let evicted = self.incidents.evict_settled(self.options.closed_max / 2);
            self.has_evicted |= !evicted.is_empty();
            self.reindex(&evicted);
        }
    }

    /// Joins an alert to the best matching open incident, or opens a new one. If the alert also matches another
    /// incident strongly enough, merges that one in.
    fn group_alert(&mut self, now_ms: u64, alert: &Alert, effects: &mut Vec<IncidentEffect>) {
        if self.incidents.incident_of_alert(alert.id).is_some() {
            return;
        }
        let summary = Box::new(AlertSummary::from_alert(alert));
        summary.entities.iter().for_each(|entity| self.frequencies.record(entity, summary.last_ms));
        let mut candidates = self.join_candidates(alert, &summary).into_iter();
        let best = candidates.next();
        let (id, kind) = match &best {
            Some(JoinCandidate { score, incident, shared }) => {
                let shared = shared.clone();
                let score_millibits = *score;
                let is_unseen = self
                    .get(*incident)
                    .is_some_and(|incident| is_unseen_alert(incident, summary.severity, &summary.entities, now_ms));
                (*incident, ChangeKind::AlertJoined { alert: alert.id, shared, score_millibits, summary, is_unseen })
            }
            None => {
                let id = incident_id_for(alert.id);
                (id, ChangeKind::Opened { alert: alert.id, tenant: alert.tenant.to_string(), summary })
            }
        };
        match self.record_detector_change(now_ms, id, kind, effects) {
            Ok(_) => {}
            // The alert is in no incident; without this effect nobody would notice.
            Err(reason @ IncidentRefusal::TextTooLong) => {
                return effects.push(IncidentEffect::Refused { incident: id, reason });
            }
            Err(_) => return,
        }
        let merge_candidate = candidates.find(|candidate| self.may_merge(id, candidate, now_ms));
        if let Some(JoinCandidate { incident: from, .. }) = merge_candidate {
            let _ = self.record_detector_change(now_ms, id, ChangeKind::Merged { from }, effects);
        }
    }

    /// Returns the open incidents that an alert may join, the highest weight first.
    fn join_candidates(&self, alert: &Alert, summary: &AlertSummary) -> Vec<JoinCandidate> {
        let mut shared: BTreeMap<IncidentId, Vec<&Entity>> = BTreeMap::new();
        for entity in joinable_entities(&summary.entities, &self.options.stop_list) {
            for id in self.by_entity.get(entity).into_iter().flatten() {
                shared.entry(*id).or_default().push(entity);
            }
        }
        let window_ms = self.options.join_window_ms;
        let mut candidates: Vec<(u32, u64, JoinCandidate)> = Vec::new();
        for (id, mut entities) in shared {
            let Some(incident) = self.incidents.get(id) else { continue };
            // The time between the events of the alert and those of the incident; 0 if they overlap.
            let gap_ms = alert.first_ms.saturating_sub(incident.last_ms);
            let gap_ms = gap_ms.max(incident.first_ms.saturating_sub(alert.last_ms));
            let from_ms = incident.first_ms.min(alert.first_ms);
            let to_ms = incident.last_ms.max(alert.last_ms);
            let is_eligible = incident.tenant == alert.tenant
                && gap_ms <= window_ms
                && to_ms - from_ms <= SPAN_MAX_MS
                && incident.alerts.len() < ALERTS_MAX
                && incident.entities.union(&summary.entities).count() <= ENTITIES_MAX
                && incident.history.len() < HISTORY_MAX;
            entities.retain(|entity| is_eligible && is_shared_entity(entity, summary, incident));
            let (score, heaviest) = join_score(&self.frequencies, entities, gap_ms, window_ms);
            if let (true, Some(shared)) = (is_eligible && score >= self.options.join_score_min, heaviest) {
                candidates.push((
                    score,
                    incident.last_ms,
                    JoinCandidate { score, incident: id, shared: shared.clone() },
                ));
            }
        }
        candidates.sort_by_key(|(score, last_ms, candidate)| std::cmp::Reverse((*score, *last_ms, candidate.incident)));
        candidates.into_iter().map(|(_, _, candidate)| candidate).collect()
    }

    /// Returns whether the candidate may be merged into `id`: only if nobody has worked on it, no person separated the
    /// two, the merge silences no alert that people have not seen, and the result stays within the limits.
    fn may_merge(&self, id: IncidentId, candidate: &JoinCandidate, now_ms: u64) -> bool {
        let (Some(target), Some(source)) = (self.incidents.get(id), self.incidents.get(candidate.incident)) else {
            return false;
        };
        candidate.score >= self.options.merge_score_min
            && source.status == LifecycleStatus::New
            && source.assignee.is_none()
            && source.severity_set.is_none()
            && source.priority_set.is_none()
            && !source
                .alerts
                .values()
                .any(|summary| is_unseen_alert(target, summary.severity, &summary.entities, now_ms))
            && target.alerts.len() + source.alerts.len() <= ALERTS_MAX.min(ALERTS_MERGED_MAX)
            && target.entities.union(&source.entities).count() <= ENTITIES_MAX
            && !target.was_separated_from(source.id)
            && !source.was_separated_from(target.id)
    }

    fn update_alert(&mut self, now_ms: u64, alert: AlertId, kind: ChangeKind, effects: &mut Vec<IncidentEffect>) {
        // Keep room in the log for people's changes, however long a burst continues.
        if let Some(id) = self.incidents.incident_of_alert(alert).filter(|id| self.incidents.log_len(*id) < LOG_MAX / 2)
        {
            let _ = self.record_detector_change(now_ms, id, kind, effects);
        }
    }

    /// Makes a change whose author is the detector.
    fn record_detector_change(
        &mut self,
        now_ms: u64,
        id: IncidentId,
        kind: ChangeKind,
        effects: &mut Vec<IncidentEffect>,
    ) -> Result<ChangeId, IncidentRefusal> {
        self.record_change(now_ms, id, DETECTOR.to_owned(), None, kind, effects)
    }

    fn execute_command(
        &mut self,
        now_ms: u64,
        id: IncidentId,
        by: String,
        reason: Option<String>,
        command: IncidentCommand,
        effects: &mut Vec<IncidentEffect>,
    ) -> Result<ChangeId, IncidentRefusal> {
        let addressed = self.incidents.get(id).ok_or(IncidentRefusal::Unknown)?;
        let status = self.incidents.survivor(id).ok_or(IncidentRefusal::Unknown)?.status;
        // Acknowledging and closing stay possible when the history is full. Otherwise an alarm could not be stopped.
        let is_exempt = matches!(command, IncidentCommand::Acknowledge | IncidentCommand::Close { .. });
        let is_delivery = matches!(command, IncidentCommand::Notified { .. } | IncidentCommand::NotNotified { .. });
        if !is_exempt && !is_delivery && addressed.manual_change_count() >= HISTORY_MAX {
            return Err(IncidentRefusal::HistoryFull);
        }
        // Records of notifications have their own limit, which leaves half of the log to other changes.
        if is_delivery && self.incidents.log_len(id) >= LOG_MAX / 2 {
            return Err(IncidentRefusal::HistoryFull);
        }
        if let IncidentCommand::Merge { from } = &command {
            self.incidents.get(*from).ok_or(IncidentRefusal::Unknown)?;
        }
        command.validate(now_ms, status, reason.as_deref())?;
        let kind = command.into_change_kind(id, self.clock.advance(Hlc::new(now_ms, 0)));
        self.record_change(now_ms, id, by, reason, kind, effects)
    }

    /// Timestamps and applies a change, and emits it. A change that would be void is refused and not kept.
    fn record_change(
        &mut self,
        now_ms: u64,
        id: IncidentId,
        by: String,
        reason: Option<String>,
        kind: ChangeKind,
        effects: &mut Vec<IncidentEffect>,
    ) -> Result<ChangeId, IncidentRefusal> {
        let hlc = self.clock.advance(Hlc::new(now_ms, 0));
        let previous = self.incidents.survivor(id).and_then(|incident| previous_value(incident, &kind));
        let mut change =
            Change { incident: id, hlc, region: self.options.region, by, reason, kind, previous, corrected_hlc: None };
        if change.texts_with_limits().any(|(text, size_bytes_max)| text.len() > size_bytes_max) {
            return Err(IncidentRefusal::TextTooLong);
        }
        if change.encode().is_err() {
            // The alert itself keeps its events, so its summary can omit them.
            if let ChangeKind::Opened { summary, .. } | ChangeKind::AlertJoined { summary, .. } = &mut change.kind {
                summary.events.clear();
            }
            change.encode().map_err(|_| IncidentRefusal::TextTooLong)?;
        }
        let (entry, changed) = self.incidents.try_apply(change)?;
        self.clock = hlc;
        self.reindex(&changed);
        let change = entry.id;
        if let Some(incident) = self.incidents.get(id) {
            effects.push(IncidentEffect::Changed { incident: Box::new(incident.clone()), change: entry });
        }
        Ok(change)
    }

    /// Updates the index by entity. Only open incidents are in it.
    fn reindex(&mut self, changed: &BTreeSet<IncidentId>) {
        for id in changed {
            for entity in self.entities_by_incident.remove(id).unwrap_or_default() {
                if let Some(ids) = self.by_entity.get_mut(&entity) {
                    ids.remove(id);
                    if ids.is_empty() {
                        self.by_entity.remove(&entity);
                    }
                }
            }
            let Some(incident) = self.incidents.get(*id).filter(|incident| !incident.is_settled()) else { continue };
            for entity in &incident.entities {
                self.by_entity.entry(entity.clone()).or_default().insert(*id);
            }
            self.entities_by_incident.insert(*id, incident.entities.clone());
        }
    }
}

/// Returns the value that a change replaces, so that the change can be understood alone.
fn previous_value(incident: &Incident, kind: &ChangeKind) -> Option<String> {
    let as_text = |value: serde_json::Value| value.as_str().map(str::to_owned);
    match kind {
        ChangeKind::StatusSet { .. } | ChangeKind::Closed { .. } => as_text(serde_json::json!(incident.status)),
        ChangeKind::SeveritySet { .. } => as_text(serde_json::json!(incident.severity)),
        ChangeKind::PrioritySet { .. } => as_text(serde_json::json!(incident.priority_set)),
        ChangeKind::Assigned { .. } | ChangeKind::Unassigned => incident.assignee.clone(),
        _ => None,
    }
}

/// Returns the id of the incident that an alert opens.
fn incident_id_for(alert: AlertId) -> IncidentId {
    let mut hash = IdHasher::new("holdfast incident 1");
    hash.add_part(alert.as_bytes());
    IncidentId::from_hasher(hash)
}
