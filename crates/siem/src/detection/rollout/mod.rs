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
pub(super) mod memo;
pub(super) mod part;
#[cfg(test)]
mod tests;

use super::status::{InRollout, Rejected, Status, top_rules};
use crate::rules::snapshot::Forecasts;
use change::{Change, Kind};
use detection::engine::{Detector, Effect};
use detection::rollout::{self, Input, RolloutLimits, RuleSetId};
use detection::rules::{PartChange, RuleSet};
use detection::{EventOwner, RawEvent};
use memo::{HeldBack, Watched};
use part::{Differences, Part, Promotion, Reconciliation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A second detector for the rules that only count their alerts.
struct Secondary {
    detector: Detector,
    /// The number of alerts of each rule that were counted already.
    counted: BTreeMap<Arc<str>, u64>,
}

impl Secondary {
    fn of(detector: Detector) -> Self {
        let counted = detector.shadows().iter().map(|(rule, seen)| (rule.clone(), seen.count)).collect();
        Self { detector, counted }
    }

    /// Returns the number of alerts that each rule would have raised since the last call.
    fn new_alerts(&mut self) -> BTreeMap<Arc<str>, u64> {
        let mut alerts = BTreeMap::new();
        for (rule, seen) in self.detector.shadows() {
            let counted = self.counted.insert(rule.clone(), seen.count).unwrap_or(0);
            if seen.count > counted {
                alerts.insert(rule.clone(), seen.count - counted);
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
    parts: Vec<Part>,
    secondary: Option<Secondary>,
    /// The number of events that were not reported to the groups yet.
    events: u64,
    changes: Vec<Change>,
    /// Whether a phase has changed since the last [`Self::apply`].
    needs_apply: bool,
    /// The watched groups as they were last saved, each with whether it had its forecast.
    taken_watched: Option<Vec<(RuleSetId, bool)>>,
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
            parts: Vec::new(),
            secondary: None,
            events: 0,
            changes: Vec::new(),
            needs_apply: false,
            taken_watched: None,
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
        let trials = || self.parts.iter().filter(|part| part.trial().is_some());
        match (trials().any(Part::is_in_shadow), trials().next()) {
            (true, _) => "shadow",
            (false, Some(_)) => "watched",
            (false, None) => "steady",
        }
    }

    /// Makes the first stored rules active at once. A new cluster's shards can start before its settings are stored,
    /// and would detect nothing during a rollout.
    pub fn begin_with(&mut self, first: &Arc<RuleSet>) {
        if self.version == 0
            && self.requested.content_hash() == RuleSet::default().content_hash()
            && first.content_hash() != self.requested.content_hash()
        {
            self.requested = Arc::clone(first);
            self.record(vec![Change::of(Kind::Immediate, first.fingerprint(), &BTreeSet::new(), None)]);
        }
    }

    /// Takes the rules that this node has loaded, and their forecast if it is available.
    pub fn propose(&mut self, now_ms: u64, new: Arc<RuleSet>, forecast: Option<&Forecasts>) {
        self.flush_events(now_ms);
        if !Arc::ptr_eq(&self.requested, &new) && self.requested.content_hash() != new.content_hash() {
            self.start_rollouts(now_ms, new);
        }
        if let Some(forecast) = forecast {
            self.step_all(now_ms, |part| Some(part.forecast(forecast)));
        }
    }

    /// Compares new rules with the active ones: ends the rollouts that they make obsolete, and starts the new ones.
    fn start_rollouts(&mut self, now_ms: u64, new: Arc<RuleSet>) {
        let held = self.held_back();
        let mut differences = Differences::new(self.active.changed_parts(&new));
        let mut changes = Vec::new();
        self.parts.retain_mut(|part| match differences.reconcile(part) {
            Reconciliation::Continue => true,
            Reconciliation::EndSilently => false,
            Reconciliation::End(kind, why) => {
                changes.push(part.change(kind, Some(why)));
                false
            }
        });
        // Rules that raise no new alerts need no rollout.
        let (staged, at_once): (Vec<PartChange>, Vec<PartChange>) =
            differences.left().into_iter().partition(|difference| !difference.newly_alerting.is_empty());
        // New rules that neither start nor end a rollout are reported too, even if no semantic hash has changed.
        if !at_once.is_empty() || staged.is_empty() && changes.is_empty() {
            let rules = at_once.iter().flat_map(|difference| &difference.ids);
            changes.push(Change::of(Kind::Immediate, new.fingerprint(), rules, None));
        }
        let ids: BTreeSet<Arc<str>> = staged.iter().flat_map(|difference| difference.ids.clone()).collect();
        let before = Arc::new(if ids.is_empty() { RuleSet::default() } else { self.active.part(&ids) });
        for difference in staged {
            let mut part = Part::new(now_ms, difference, &before, self.limits.clone());
            let earlier = held.iter().find(|one| !one.ids.is_disjoint(&part.ids));
            part.before_version = earlier.map_or(self.version, |one| one.before_version);
            changes.push(part.change(Kind::Shadow, None));
            self.parts.push(part);
        }
        self.requested = new;
        self.record(changes);
    }

    pub(crate) fn held_back(&self) -> Vec<HeldBack> {
        let held = |Part { ids, before_version, now, failure, .. }: &Part| HeldBack {
            ids: ids.clone(),
            before_version: *before_version,
            now: *now,
            failure: failure.clone(),
        };
        self.parts.iter().filter(|part| part.is_held_back()).map(held).collect()
    }

    /// Restores the previous leaseholder's state of the groups that were just proposed again.
    pub(crate) fn resume(&mut self, held: &[HeldBack]) {
        for part in &mut self.parts {
            let Some(known) = held.iter().find(|one| !one.ids.is_disjoint(&part.ids)) else { continue };
            part.before_version = known.before_version;
            if let Some(failure) = known.failure.clone().filter(|_| known.now == part.now) {
                part.fail_again(failure);
            }
        }
        self.changes.retain(|change| change.kind != Kind::Shadow);
        self.record(
            self.parts.iter().filter(|part| part.is_in_shadow()).map(|part| part.change(Kind::Shadow, None)).collect(),
        );
    }

    /// Returns the watched groups if they have changed since the last call.
    pub(crate) fn take_watched(&mut self) -> Option<Vec<Watched>> {
        let parts =
            || self.parts.iter().filter_map(|part| Some((part, part.trial().filter(|_| !part.is_in_shadow())?)));
        let now = Some(Vec::from_iter(parts().map(|(part, trial)| (part.now, trial.has_forecast()))));
        (now != self.taken_watched).then(|| {
            self.taken_watched = now;
            parts().map(|(part, _)| part.watched()).collect()
        })
    }

    /// Continues the watches of the previous leaseholder. `versions` has the rules from before each change.
    pub(crate) fn watch_again(&mut self, watched: Vec<Watched>, versions: &BTreeMap<u64, Arc<RuleSet>>) {
        let mut rollouts: BTreeMap<(u64, RuleSetId), _> =
            watched.into_iter().map(|one| ((one.before_version, one.rollout.active()), one)).collect();
        for (version, all) in versions {
            let found = all.changed_parts(&self.active).into_iter();
            let found =
                Vec::from_iter(found.filter_map(|one| Some((rollouts.remove(&(*version, one.new_fingerprint))?, one))));
            let before = Arc::new(all.part(&found.iter().flat_map(|(_, one)| one.ids.clone()).collect()));
            for (watched, difference) in found {
                self.parts.push(Part::new(0, difference, &before, self.limits.clone()).continuing(watched));
                self.needs_apply = true;
            }
        }
    }

    pub fn status(&self, now_ms: u64) -> Status {
        let trials = || self.parts.iter().filter_map(Part::trial);
        let first = top_rules(self.parts.iter().filter(|part| part.trial().is_some()).flat_map(Part::alerts));
        let part_of = |rule: &Arc<str>| self.parts.iter().find(|part| part.raises.contains(rule));
        let allowed = |(rule, alerts): &(Arc<str>, u64)| {
            let allowed = part_of(rule).and_then(|part| part.allowed(rule, now_ms));
            (rule.clone(), *alerts, allowed)
        };
        let trial = trials().map(rollout::RolloutCandidate::since_ms).min().map(|since_ms| InRollout {
            set: Some(self.requested.fingerprint()),
            since_ms,
            events: trials().map(rollout::RolloutCandidate::events).max().unwrap_or(0),
            is_foretold: trials().all(rollout::RolloutCandidate::has_forecast),
            new: self.parts.iter().filter(|part| part.trial().is_some()).map(|part| part.raises.len() as u64).sum(),
            first: first.iter().map(allowed).collect(),
            phases: first.iter().filter_map(|(rule, _)| Some((rule.clone(), part_of(rule)?.rule_phase()?))).collect(),
        });
        Status {
            active: Some(self.active_id),
            phase: self.phase().into(),
            trial,
            rejected: Rejected::of(self.parts.iter().filter_map(|part| Some((part.failure.as_deref()?, &part.raises)))),
            ..Status::default()
        }
    }

    /// Returns the shadow detector. Its rules raise no alerts, but count those that they would raise.
    pub fn secondary(&self) -> Option<&Detector> {
        self.secondary.as_ref().map(|secondary| &secondary.detector)
    }

    /// Returns whether a rule of the shadow detector is a new one in shadow, rather than a previous one.
    pub(crate) fn is_in_shadow(&self, rule: &str) -> bool {
        self.parts.iter().any(|part| part.is_in_shadow() && part.raises.contains(rule))
    }

    /// Passes an event to the shadow detector.
    pub fn process(&mut self, now_ms: u64, raw: &RawEvent, owner: EventOwner<'_>) {
        if let Some(secondary) = &mut self.secondary {
            // The active detector has already reported events that cannot be parsed.
            let _ = secondary.detector.process_raw_batched(now_ms, raw, owner, &mut Vec::new());
        }
    }

    /// Advances the time. Everything that was received before `read_ms` has been read.
    pub fn tick(&mut self, now_ms: u64, read_ms: u64) {
        if let Some(secondary) = &mut self.secondary {
            secondary.detector.step(read_ms, detection::engine::Input::Tick, &mut Vec::new());
        }
        self.flush_events(now_ms);
        self.step_all(now_ms, |_| Some(Input::Tick));
    }

    /// Counts events that were read, and passes each group its alerts: those in shadow, or those among `effects`.
    pub(crate) fn observe(&mut self, now_ms: u64, events: usize, effects: &[Effect]) {
        if let Some(secondary) = &mut self.secondary {
            secondary.detector.flush(now_ms, &mut Vec::new());
        }
        if self.parts.is_empty() {
            return;
        }
        self.events += events as u64;
        let in_shadow = self.secondary.as_mut().map(Secondary::new_alerts).unwrap_or_default();
        let mut raised: BTreeMap<Arc<str>, u64> = BTreeMap::new();
        for effect in effects {
            if let Effect::Alert(alert) = effect {
                *raised.entry(alert.rule.id.clone()).or_default() += 1;
            }
        }
        if in_shadow.is_empty() && raised.is_empty() {
            return;
        }
        self.step_all(now_ms, |part| {
            let seen = if part.is_in_shadow() { &in_shadow } else { &raised };
            // Until the detectors know the group's phase, their alerts belong to the previous one.
            let own = seen.iter().filter(|(rule, _)| part.is_applied && part.raises.contains(*rule));
            let alerts: BTreeMap<Arc<str>, u64> = own.map(|(rule, count)| (rule.clone(), *count)).collect();
            (!alerts.is_empty()).then_some(Input::Progress { events: 0, alerts })
        });
    }

    /// Returns whether there are rules in shadow, which an operator may promote.
    pub(crate) fn has_shadow(&self) -> bool {
        self.parts.iter().any(Part::is_in_shadow)
    }

    /// Activates the groups in shadow that an operator has promoted.
    pub(crate) fn promote(&mut self, now_ms: u64, promotions: &[Promotion]) {
        self.step_all(now_ms, |part| part.is_promoted(promotions).then_some(Input::Promote));
    }

    fn flush_events(&mut self, now_ms: u64) {
        let events = std::mem::take(&mut self.events);
        if events > 0 {
            self.step_all(now_ms, |_| Some(Input::Progress { events, alerts: BTreeMap::new() }));
        }
    }

    fn step_all(&mut self, now_ms: u64, input: impl Fn(&Part) -> Option<Input>) {
        let mut changes = Vec::new();
        for part in &mut self.parts {
            if let Some((kind, why)) = input(part).and_then(|input| part.step(now_ms, input)) {
                changes.push(part.change(kind, why));
            }
        }
        if !changes.is_empty() {
            self.parts.retain(|part| !part.is_over);
            self.record(changes);
        }
    }

    /// Queues changes for [`Self::take_changes`], merging consecutive ones of a kind, and rebuilds the active rules.
    fn record(&mut self, changes: Vec<Change>) {
        let is_reported = |change: &Change| change.kind != Kind::Settled;
        for change in changes.into_iter().filter(is_reported) {
            let left = match self.changes.last_mut() {
                Some(last) => last.merge(change),
                None => Err(change),
            };
            self.changes.extend(left.err());
        }
        self.active = match previous_rules(self.parts.iter().filter(|part| part.is_held_back())) {
            held if held.is_empty() => Arc::clone(&self.requested),
            held => Arc::new(self.requested.with_parts(&held)),
        };
        self.active_id = self.active.fingerprint();
        self.needs_apply = true;
    }

    /// Loads the active rules into `detector` and rebuilds the shadow detector, if a phase has changed.
    pub fn apply(&mut self, detector: &mut Detector) {
        if !std::mem::take(&mut self.needs_apply) {
            return;
        }
        self.parts.iter_mut().for_each(|part| part.is_applied = true);
        let old = self.secondary.take().map(|secondary| secondary.detector);
        let trials: Vec<&Part> = self.parts.iter().filter(|part| part.trial().is_some()).collect();
        // The shadow detector gets the new rules of groups in shadow and the previous rules of watched groups, without
        // those that are active anyway. It takes over their state from `detector` and `old`.
        if !trials.is_empty() {
            let in_shadow = trials.iter().filter(|part| part.is_in_shadow()).flat_map(|part| part.ids.iter().cloned());
            let new = self.requested.part(&in_shadow.collect());
            let all = new.with_parts(&previous_rules(trials.into_iter().filter(|part| !part.is_in_shadow())));
            let own = all.changed_from(&self.active).in_shadow();
            self.secondary = Some(Secondary::of(detector.fork(own, old.as_ref())));
        }
        if !Arc::ptr_eq(&detector.shared_rules(), &self.active) {
            let rules = Arc::clone(&self.active);
            let detection::engine::ReloadSummary { retained: carried, keys, started: begun, dropped } =
                detector.reload_with(rules, old.as_ref());
            tracing::info!(carried, keys, begun, dropped, "the active rules have changed");
        }
    }

    /// Returns the changes since the last call.
    pub fn changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes).into_iter().map(|change| change.named(&self.requested)).collect()
    }
}

/// Returns the previous rules of the given groups, by the set that contains them.
fn previous_rules<'a>(parts: impl Iterator<Item = &'a Part>) -> Vec<(&'a RuleSet, BTreeSet<Arc<str>>)> {
    let mut sets: Vec<(&RuleSet, BTreeSet<Arc<str>>)> = Vec::new();
    for part in parts {
        let ids = part.ids.iter().cloned();
        match sets.iter_mut().find(|(set, _)| std::ptr::eq(*set, &*part.before)) {
            Some((_, all)) => all.extend(ids),
            None => sets.push((&part.before, ids.collect())),
        }
    }
    sets
}
