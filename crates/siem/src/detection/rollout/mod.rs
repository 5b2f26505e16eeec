//! The rollout of a shard's new rules. They first run in shadow beside the old ones, and are then active and
//! watched. If they raise too many alerts, they are rolled back.
//!
//! Rules that depend on each other form a `RuleGroup`, which has its own state machine (`detection::rollout`), so an
//! edit elsewhere neither restarts nor ends its rollout. `Rollouts` feeds the state machines and assembles the active
//! rules. It also runs a shadow detector with the rules in shadow and, while new rules are watched, their predecessors,
//! unless those are active anyway. The shadow detector's state is not stored, so it starts empty on the next
//! leaseholder.
//!
//! Invariant: the shadow detector only counts alerts, and never raises one. A rule that moves between the two detectors
//! keeps its correlation state.

pub(crate) mod change;
pub(super) mod rule_group;
pub(super) mod saved;
#[cfg(test)]
mod tests;

use super::status::{RolloutFailure, RolloutStatus, StoredShardStatus, top_rules};
use crate::rules::snapshot::Forecasts;
use change::{PhaseChange, PhaseChangeKind};
use detection::engine::{Detector, Effect};
use detection::rollout::{self, Input, RolloutLimits, RuleSetId};
use detection::rules::{PartChange, RuleSet};
use detection::{EventOwner, RawEvent};
use rule_group::{Promotion, Reconciliation, RuleDifferences, RuleGroup};
use saved::{HeldBackGroup, WatchedGroup};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A second detector for the rules that only count their alerts.
struct ShadowDetector {
    detector: Detector,
    /// The number of alerts of each rule that were counted already.
    counted: BTreeMap<Arc<str>, u64>,
}

impl ShadowDetector {
    fn new(detector: Detector) -> Self {
        let counted = detector.shadows().iter().map(|(rule, shadow)| (rule.clone(), shadow.count)).collect();
        Self { detector, counted }
    }

    /// Returns the number of alerts that each rule would have raised since the last call.
    fn take_alert_counts(&mut self) -> BTreeMap<Arc<str>, u64> {
        let mut alerts = BTreeMap::new();
        for (rule, shadow) in self.detector.shadows() {
            let counted = self.counted.insert(rule.clone(), shadow.count).unwrap_or(0);
            if shadow.count > counted {
                alerts.insert(rule.clone(), shadow.count - counted);
            }
        }
        alerts
    }
}

pub(crate) struct Rollouts {
    pub limits: RolloutLimits,
    /// The version of the settings that has the requested rules.
    pub version: u64,
    /// The shard's share of the rules that the node has loaded.
    requested: Arc<RuleSet>,
    /// The active rules: the requested ones, except that groups in shadow and failed groups keep their previous rules.
    active: Arc<RuleSet>,
    active_id: RuleSetId,
    /// The groups that are not active yet, are watched, or have failed.
    groups: Vec<RuleGroup>,
    shadow_detector: Option<ShadowDetector>,
    /// The number of events that were not reported to the groups yet.
    pending_events: u64,
    changes: Vec<PhaseChange>,
    /// Whether a phase has changed since the last [`Self::apply`].
    needs_apply: bool,
    /// The watched groups as they were last saved, each with whether it had its forecast.
    saved_watched: Option<Vec<(RuleSetId, bool)>>,
}

impl Rollouts {
    /// Starts with the given active rules.
    pub fn new(requested: Arc<RuleSet>, limits: RolloutLimits) -> Self {
        Self {
            limits,
            version: 0,
            active: Arc::clone(&requested),
            active_id: requested.fingerprint(),
            requested,
            groups: Vec::new(),
            shadow_detector: None,
            pending_events: 0,
            changes: Vec::new(),
            needs_apply: false,
            saved_watched: None,
        }
    }

    /// Makes rules active without a rollout.
    pub fn replace(&mut self, rules: Arc<RuleSet>, detector: &mut Detector) {
        *self = Self { needs_apply: true, version: self.version, ..Self::new(rules, self.limits.clone()) };
        self.apply(detector);
    }

    pub(crate) fn active(&self) -> &Arc<RuleSet> {
        &self.active
    }

    /// Returns the phase of the least advanced group as one word.
    pub fn phase(&self) -> &'static str {
        let in_progress = || self.groups.iter().filter(|group| group.progress().is_some());
        match (in_progress().any(RuleGroup::is_in_shadow), in_progress().next()) {
            (true, _) => "shadow",
            (false, Some(_)) => "watched",
            (false, None) => "steady",
        }
    }

    /// Makes the first stored rules active at once. A new cluster's shards can start before its settings are stored,
    /// and would detect nothing during a rollout.
    pub fn activate_initial(&mut self, initial: &Arc<RuleSet>) {
        if self.version == 0
            && self.requested.content_hash() == RuleSet::default().content_hash()
            && initial.content_hash() != self.requested.content_hash()
        {
            self.requested = Arc::clone(initial);
            self.record_changes(vec![PhaseChange::new(
                PhaseChangeKind::Immediate,
                initial.fingerprint(),
                &BTreeSet::new(),
                None,
            )]);
        }
    }

    /// Takes the rules that this node has loaded, and their forecast if it is available.
    pub fn propose(&mut self, now_ms: u64, new: Arc<RuleSet>, forecast: Option<&Forecasts>) {
        self.flush_events(now_ms);
        if !Arc::ptr_eq(&self.requested, &new) && self.requested.content_hash() != new.content_hash() {
            self.start_rollouts(now_ms, new);
        }
        if let Some(forecast) = forecast {
            self.step_all(now_ms, |group| Some(group.forecast_input(forecast)));
        }
    }

    /// Compares new rules with the active ones: ends the rollouts that they make obsolete, and starts the new ones.
    fn start_rollouts(&mut self, now_ms: u64, new: Arc<RuleSet>) {
        let held_back = self.held_back();
        let mut differences = RuleDifferences::new(self.active.changed_parts(&new));
        let mut changes = Vec::new();
        self.groups.retain_mut(|group| match differences.reconcile(group) {
            Reconciliation::Continue => true,
            Reconciliation::EndSilently => false,
            Reconciliation::End(kind, reason) => {
                changes.push(group.change(kind, Some(reason)));
                false
            }
        });
        // Rules that raise no new alerts need no rollout.
        let (staged, immediate): (Vec<PartChange>, Vec<PartChange>) =
            differences.into_remaining().into_iter().partition(|difference| !difference.newly_alerting.is_empty());
        // New rules that neither start nor end a rollout are reported too, even if no semantic hash has changed.
        if !immediate.is_empty() || staged.is_empty() && changes.is_empty() {
            let rules = immediate.iter().flat_map(|difference| &difference.ids);
            changes.push(PhaseChange::new(PhaseChangeKind::Immediate, new.fingerprint(), rules, None));
        }
        let ids: BTreeSet<Arc<str>> = staged.iter().flat_map(|difference| difference.ids.clone()).collect();
        let before = Arc::new(if ids.is_empty() { RuleSet::default() } else { self.active.part(&ids) });
        for difference in staged {
            let mut group = RuleGroup::new(now_ms, difference, &before, self.limits.clone());
            let earlier = held_back.iter().find(|saved| !saved.ids.is_disjoint(&group.ids));
            group.before_version = earlier.map_or(self.version, |saved| saved.before_version);
            changes.push(group.change(PhaseChangeKind::Shadow, None));
            self.groups.push(group);
        }
        self.requested = new;
        self.record_changes(changes);
    }

    pub(crate) fn held_back(&self) -> Vec<HeldBackGroup> {
        let held_back = |RuleGroup { ids, before_version, new_hash, failure, .. }: &RuleGroup| HeldBackGroup {
            ids: ids.clone(),
            before_version: *before_version,
            new_hash: *new_hash,
            failure: failure.clone(),
        };
        self.groups.iter().filter(|group| group.is_held_back()).map(held_back).collect()
    }

    /// Restores the previous leaseholder's state of the groups that were just proposed again.
    pub(crate) fn resume(&mut self, held_back: &[HeldBackGroup]) {
        for group in &mut self.groups {
            let Some(previous) = held_back.iter().find(|saved| !saved.ids.is_disjoint(&group.ids)) else { continue };
            group.before_version = previous.before_version;
            if let Some(failure) = previous.failure.clone().filter(|_| previous.new_hash == group.new_hash) {
                group.restore_failure(failure);
            }
        }
        self.changes.retain(|change| change.kind != PhaseChangeKind::Shadow);
        self.record_changes(
            self.groups
                .iter()
                .filter(|group| group.is_in_shadow())
                .map(|group| group.change(PhaseChangeKind::Shadow, None))
                .collect(),
        );
    }

    /// Returns the watched groups if they have changed since the last call.
    pub(crate) fn take_watched(&mut self) -> Option<Vec<WatchedGroup>> {
        let groups = || {
            self.groups.iter().filter_map(|group| Some((group, group.progress().filter(|_| !group.is_in_shadow())?)))
        };
        let current = Some(Vec::from_iter(groups().map(|(group, progress)| (group.new_hash, progress.has_forecast()))));
        (current != self.saved_watched).then(|| {
            self.saved_watched = current;
            groups().map(|(group, _)| group.to_watched()).collect()
        })
    }

    /// Continues the watches of the previous leaseholder. `versions` has the rules from before each change.
    pub(crate) fn resume_watches(&mut self, watched: Vec<WatchedGroup>, versions: &BTreeMap<u64, Arc<RuleSet>>) {
        let mut rollouts: BTreeMap<(u64, RuleSetId), _> =
            watched.into_iter().map(|item| ((item.before_version, item.rollout.active()), item)).collect();
        for (version, rules) in versions {
            let resumed = rules.changed_parts(&self.active).into_iter();
            let resumed = Vec::from_iter(
                resumed.filter_map(|item| Some((rollouts.remove(&(*version, item.new_fingerprint))?, item))),
            );
            let before = Arc::new(rules.part(&resumed.iter().flat_map(|(_, item)| item.ids.clone()).collect()));
            for (watched, difference) in resumed {
                self.groups.push(RuleGroup::new(0, difference, &before, self.limits.clone()).resume_watch(watched));
                self.needs_apply = true;
            }
        }
    }

    pub fn status(&self, now_ms: u64) -> StoredShardStatus {
        let in_progress = || self.groups.iter().filter_map(RuleGroup::progress);
        let top =
            top_rules(self.groups.iter().filter(|group| group.progress().is_some()).flat_map(RuleGroup::alert_counts));
        let group_with = |rule: &Arc<str>| self.groups.iter().find(|group| group.alerting_rules.contains(rule));
        let allowed = |(rule, alerts): &(Arc<str>, u64)| {
            let allowed = group_with(rule).and_then(|group| group.allowed_alerts(rule, now_ms));
            (rule.clone(), *alerts, allowed)
        };
        let progress = in_progress().map(rollout::RolloutCandidate::since_ms).min().map(|since_ms| RolloutStatus {
            set: Some(self.requested.fingerprint()),
            since_ms,
            events: in_progress().map(rollout::RolloutCandidate::events).max().unwrap_or(0),
            has_forecast: in_progress().all(rollout::RolloutCandidate::has_forecast),
            rule_count: self
                .groups
                .iter()
                .filter(|group| group.progress().is_some())
                .map(|group| group.alerting_rules.len() as u64)
                .sum(),
            top_rules: top.iter().map(allowed).collect(),
            phases: top.iter().filter_map(|(rule, _)| Some((rule.clone(), group_with(rule)?.rule_phase()?))).collect(),
        });
        StoredShardStatus {
            active: Some(self.active_id),
            phase: self.phase().into(),
            rollout: progress,
            rejected: RolloutFailure::combine(
                self.groups.iter().filter_map(|group| Some((group.failure.as_deref()?, &group.alerting_rules))),
            ),
            ..StoredShardStatus::default()
        }
    }

    /// Returns the shadow detector. Its rules raise no alerts, but count those that they would raise.
    pub fn shadow_detector(&self) -> Option<&Detector> {
        self.shadow_detector.as_ref().map(|shadow| &shadow.detector)
    }

    /// Returns whether a rule of the shadow detector is a new one in shadow, rather than a previous one.
    pub(crate) fn is_in_shadow(&self, rule: &str) -> bool {
        self.groups.iter().any(|group| group.is_in_shadow() && group.alerting_rules.contains(rule))
    }

    /// Passes an event to the shadow detector.
    pub fn process(&mut self, now_ms: u64, raw: &RawEvent, owner: EventOwner<'_>) {
        if let Some(shadow) = &mut self.shadow_detector {
            // The active detector has already reported events that cannot be parsed.
            let _ = shadow.detector.process_raw_batched(now_ms, raw, owner, &mut Vec::new());
        }
    }

    /// Advances the time. Everything that was received before `read_ms` has been read.
    pub fn tick(&mut self, now_ms: u64, read_ms: u64) {
        if let Some(shadow) = &mut self.shadow_detector {
            shadow.detector.step(read_ms, detection::engine::Input::Tick, &mut Vec::new());
        }
        self.flush_events(now_ms);
        self.step_all(now_ms, |_| Some(Input::Tick));
    }

    /// Counts the events that were read, and reports alert counts to each group. For a group in shadow they come from
    /// the shadow detector, and otherwise from `effects`.
    pub(crate) fn observe(&mut self, now_ms: u64, events: usize, effects: &[Effect]) {
        if let Some(shadow) = &mut self.shadow_detector {
            shadow.detector.flush(now_ms, &mut Vec::new());
        }
        if self.groups.is_empty() {
            return;
        }
        self.pending_events += events as u64;
        let in_shadow = self.shadow_detector.as_mut().map(ShadowDetector::take_alert_counts).unwrap_or_default();
        let mut raised: BTreeMap<Arc<str>, u64> = BTreeMap::new();
        for effect in effects {
            if let Effect::Alert(alert) = effect {
                *raised.entry(alert.rule.id.clone()).or_default() += 1;
            }
        }
        if in_shadow.is_empty() && raised.is_empty() {
            return;
        }
        self.step_all(now_ms, |group| {
            let counts = if group.is_in_shadow() { &in_shadow } else { &raised };
            // Until the detectors know the group's phase, their alerts belong to the previous one.
            let group_counts =
                counts.iter().filter(|(rule, _)| group.is_applied && group.alerting_rules.contains(*rule));
            let alerts: BTreeMap<Arc<str>, u64> = group_counts.map(|(rule, count)| (rule.clone(), *count)).collect();
            (!alerts.is_empty()).then_some(Input::Progress { events: 0, alerts })
        });
    }

    /// Returns whether there are rules in shadow, which an operator may promote.
    pub(crate) fn has_shadow(&self) -> bool {
        self.groups.iter().any(RuleGroup::is_in_shadow)
    }

    /// Activates the groups in shadow that an operator has promoted.
    pub(crate) fn promote(&mut self, now_ms: u64, promotions: &[Promotion]) {
        self.step_all(now_ms, |group| group.is_promoted(promotions).then_some(Input::Promote));
    }

    fn flush_events(&mut self, now_ms: u64) {
        let events = std::mem::take(&mut self.pending_events);
        if events > 0 {
            self.step_all(now_ms, |_| Some(Input::Progress { events, alerts: BTreeMap::new() }));
        }
    }

    fn step_all(&mut self, now_ms: u64, input: impl Fn(&RuleGroup) -> Option<Input>) {
        let mut changes = Vec::new();
        for group in &mut self.groups {
            if let Some((kind, reason)) = input(group).and_then(|input| group.step(now_ms, input)) {
                changes.push(group.change(kind, reason));
            }
        }
        if !changes.is_empty() {
            self.groups.retain(|group| !group.is_settled);
            self.record_changes(changes);
        }
    }

    /// Queues changes for [`Self::take_changes`], merging consecutive changes of the same kind, and rebuilds the active
    /// rules.
    fn record_changes(&mut self, changes: Vec<PhaseChange>) {
        let is_reported = |change: &PhaseChange| change.kind != PhaseChangeKind::Settled;
        for change in changes.into_iter().filter(is_reported) {
            let merged = match self.changes.last_mut() {
                Some(last) => last.merge(change),
                None => Err(change),
            };
            self.changes.extend(merged.err());
        }
        self.active = match previous_rules(self.groups.iter().filter(|group| group.is_held_back())) {
            held_back if held_back.is_empty() => Arc::clone(&self.requested),
            held_back => Arc::new(self.requested.with_parts(&held_back)),
        };
        self.active_id = self.active.fingerprint();
        self.needs_apply = true;
    }

    /// Loads the active rules into `detector` and rebuilds the shadow detector, if a phase has changed.
    pub fn apply(&mut self, detector: &mut Detector) {
        if !std::mem::take(&mut self.needs_apply) {
            return;
        }
        self.groups.iter_mut().for_each(|group| group.is_applied = true);
        let old = self.shadow_detector.take().map(|shadow| shadow.detector);
        let in_progress: Vec<&RuleGroup> = self.groups.iter().filter(|group| group.progress().is_some()).collect();
        // The shadow detector gets the new rules of groups in shadow and the previous rules of watched groups, without
        // those that are active anyway. It takes over their state from `detector` and `old`.
        if !in_progress.is_empty() {
            let in_shadow =
                in_progress.iter().filter(|group| group.is_in_shadow()).flat_map(|group| group.ids.iter().cloned());
            let new = self.requested.part(&in_shadow.collect());
            let candidates =
                new.with_parts(&previous_rules(in_progress.into_iter().filter(|group| !group.is_in_shadow())));
            let shadow_rules = candidates.changed_from(&self.active).in_shadow();
            self.shadow_detector = Some(ShadowDetector::new(detector.fork(shadow_rules, old.as_ref())));
        }
        if !Arc::ptr_eq(&detector.shared_rules(), &self.active) {
            let rules = Arc::clone(&self.active);
            let detection::engine::ReloadSummary { retained, keys, started, dropped } =
                detector.reload_with(rules, old.as_ref());
            tracing::info!(retained, keys, started, dropped, "the active rules have changed");
        }
    }

    /// Returns the changes since the last call.
    pub fn take_changes(&mut self) -> Vec<PhaseChange> {
        std::mem::take(&mut self.changes).into_iter().map(|change| change.with_rule_names(&self.requested)).collect()
    }
}

/// Returns the previous rules of the given groups, by the set that contains them.
fn previous_rules<'a>(groups: impl Iterator<Item = &'a RuleGroup>) -> Vec<(&'a RuleSet, BTreeSet<Arc<str>>)> {
    let mut sets: Vec<(&RuleSet, BTreeSet<Arc<str>>)> = Vec::new();
    for group in groups {
        let ids = group.ids.iter().cloned();
        match sets.iter_mut().find(|(set, _)| std::ptr::eq(*set, &*group.old_rules)) {
            Some((_, set_ids)) => set_ids.extend(ids),
            None => sets.push((&group.old_rules, ids.collect())),
        }
    }
    sets
}
