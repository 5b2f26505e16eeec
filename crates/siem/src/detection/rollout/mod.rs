//! The rollout of a shard's new rules. They first run in shadow beside the old ones, and are then active and
//! watched. If they raise too many alerts, they are rolled back.
//!
//! Rules that depend on each other are on trial together, and independently of all others. An edit elsewhere neither
//! restarts nor ends their trial. `detection::rollout` decides for each such part. This module assembles the set of
//! active rules, and runs a second detector beside it. The second one contains the rules in shadow and, while new
//! rules are watched, the previous ones, but only those that the active set lacks. When two sets change places, each
//! continues with the other's state. On the next leaseholder, the second detector starts without state.

pub(crate) mod change;
pub(super) mod part;
#[cfg(test)]
mod tests;

use super::status::{OnTrial, Rejected, Status, most};
use crate::rules::snapshot::Forecasts;
use change::{Change, Kind};
use detection::engine::{Detector, Effect};
use detection::rollout::{self, Input, RolloutLimits, SetId};
use detection::rules::{Difference, RuleSet};
use detection::{Owner, RawEvent};
use part::Wanted;
use part::{Differences, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The second detector, beside the active one.
struct Beside {
    detector: Detector,
    /// The number of alerts of each rule that were counted already.
    counted: BTreeMap<Arc<str>, u64>,
}

impl Beside {
    fn of(detector: Detector) -> Self {
        let counted = detector.shadows().iter().map(|(rule, seen)| (rule.clone(), seen.alerts)).collect();
        Self { detector, counted }
    }

    /// Returns the number of alerts that each rule would have raised since the last call.
    fn new_alerts(&mut self) -> BTreeMap<Arc<str>, u64> {
        let mut alerts = BTreeMap::new();
        for (rule, seen) in self.detector.shadows() {
            let known = self.counted.insert(rule.clone(), seen.alerts).unwrap_or(0);
            if seen.alerts > known {
                alerts.insert(rule.clone(), seen.alerts - known);
            }
        }
        alerts
    }
}

pub(crate) struct Trial {
    limits: RolloutLimits,
    /// The requested rules.
    known: Arc<RuleSet>,
    /// The active rules: the requested ones, with the previous ones where these are still active.
    in_charge: Arc<RuleSet>,
    in_charge_id: SetId,
    /// The parts that are not active yet, are watched, or have failed.
    parts: Vec<Part>,
    beside: Option<Beside>,
    /// The number of events that were not reported to the parts yet.
    events: u64,
    changes: Vec<Change>,
    /// Whether the detectors must be brought in line with the decisions.
    is_unsettled: bool,
}

impl Trial {
    /// Starts with the given active rules, since the previous ones are not available.
    pub fn new(known: Arc<RuleSet>, limits: RolloutLimits) -> Self {
        Self {
            limits,
            in_charge: Arc::clone(&known),
            in_charge_id: known.fingerprint(),
            known,
            parts: Vec::new(),
            beside: None,
            events: 0,
            changes: Vec::new(),
            is_unsettled: false,
        }
    }

    /// Returns the active rules.
    pub(crate) fn in_charge(&self) -> &Arc<RuleSet> {
        &self.in_charge
    }

    /// Returns the phase of the least advanced part as one word.
    pub fn phase(&self) -> &'static str {
        let trials = || self.parts.iter().filter(|part| part.trial().is_some());
        match (trials().any(Part::is_in_shadow), trials().next()) {
            (true, _) => "shadow",
            (false, Some(_)) => "watched",
            (false, None) => "steady",
        }
    }

    /// Takes the rules that this node has loaded, and their forecast if it is available.
    pub fn propose(&mut self, now_ms: u64, new: Arc<RuleSet>, forecast: Option<&Forecasts>) {
        self.pass_events(now_ms);
        if !Arc::ptr_eq(&self.known, &new) && self.known.identity() != new.identity() {
            self.take_up(now_ms, new);
        }
        if let Some(forecast) = forecast {
            self.step_all(now_ms, |part| Some(part.forecast(forecast)));
        }
    }

    /// Compares the requested rules with the active ones, part by part.
    fn take_up(&mut self, now_ms: u64, new: Arc<RuleSet>) {
        let mut differences = Differences::new(self.in_charge.differences(&new));
        let mut came = Vec::new();
        self.parts.retain_mut(|part| match differences.go_on(part) {
            Ok(()) => true,
            Err(gone) => {
                came.extend(gone.map(|(kind, why)| part.change(kind, Some(why))));
                false
            }
        });
        // Rules that raise no new alerts need no trial.
        let (tried, at_once): (Vec<Difference>, Vec<Difference>) =
            differences.left().into_iter().partition(|difference| !difference.raises.is_empty());
        if !at_once.is_empty() || tried.is_empty() && came.is_empty() {
            // These rules are active at once.
            let rules = at_once.iter().flat_map(|difference| &difference.ids);
            came.push(Change::of(Kind::Otherwise, new.fingerprint(), rules, None));
        }
        let ids: BTreeSet<Arc<str>> = tried.iter().flat_map(|difference| difference.ids.clone()).collect();
        let before = Arc::new(if ids.is_empty() { RuleSet::default() } else { self.in_charge.part(&ids) });
        for difference in tried {
            let part = Part::new(now_ms, difference, &before, self.limits.clone());
            came.push(part.change(Kind::Shadow, None));
            self.parts.push(part);
        }
        self.known = new;
        self.decided(came);
    }

    /// Returns the status of the rollout.
    pub fn status(&self, now_ms: u64) -> Status {
        let trials = || self.parts.iter().filter_map(Part::trial);
        let first = most(self.parts.iter().filter(|part| part.trial().is_some()).flat_map(Part::alerts));
        let part_of = |rule: &Arc<str>| self.parts.iter().find(|part| part.raises.contains(rule));
        let allowed = |(rule, alerts): &(Arc<str>, u64)| {
            let allowed = part_of(rule).and_then(|part| part.allowed(rule, now_ms));
            (rule.clone(), *alerts, allowed)
        };
        let trial = trials().map(rollout::Trial::since_ms).min().map(|since_ms| OnTrial {
            set: Some(self.known.fingerprint()),
            since_ms,
            events: trials().map(rollout::Trial::events).max().unwrap_or(0),
            is_foretold: trials().all(rollout::Trial::is_foretold),
            new: self.parts.iter().filter(|part| part.trial().is_some()).map(|part| part.raises.len() as u64).sum(),
            first: first.iter().map(allowed).collect(),
            standing: first.iter().filter_map(|(rule, _)| Some((rule.clone(), part_of(rule)?.standing()?))).collect(),
        });
        Status {
            in_charge: Some(self.in_charge_id),
            phase: self.phase().into(),
            trial,
            rejected: Rejected::of(self.parts.iter().filter_map(|part| Some((part.wrong.as_deref()?, &part.raises)))),
            ..Status::default()
        }
    }

    /// Returns the second detector. Its rules raise no alerts, but count those that they would raise.
    pub fn beside(&self) -> Option<&Detector> {
        self.beside.as_ref().map(|beside| &beside.detector)
    }

    /// Returns whether a rule of the second detector is a new one in shadow, rather than a previous one.
    pub(crate) fn is_in_shadow(&self, rule: &str) -> bool {
        self.parts.iter().any(|part| part.is_in_shadow() && part.raises.contains(rule))
    }

    /// Passes an event to the second detector.
    pub fn take(&mut self, now_ms: u64, raw: &RawEvent, owner: Owner<'_>) {
        if let Some(beside) = &mut self.beside {
            // The active detector has already reported events that cannot be parsed.
            let _ = beside.detector.gather(now_ms, raw, owner, &mut Vec::new());
        }
    }

    /// Advances the time. Everything that was received before `read_ms` has been read.
    pub fn tick(&mut self, now_ms: u64, read_ms: u64) {
        if let Some(beside) = &mut self.beside {
            beside.detector.step(read_ms, detection::engine::Input::Tick, &mut Vec::new());
        }
        self.pass_events(now_ms);
        self.step_all(now_ms, |_| Some(Input::Tick));
    }

    /// Counts events that were read, and alerts that followed under the active rules or in shadow.
    pub(crate) fn saw(&mut self, now_ms: u64, events: usize, effects: &[Effect]) {
        if let Some(beside) = &mut self.beside {
            beside.detector.settle(now_ms, &mut Vec::new());
        }
        if self.parts.is_empty() {
            return;
        }
        self.events += events as u64;
        let in_shadow = self.beside.as_mut().map(Beside::new_alerts).unwrap_or_default();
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
            // Until the detectors know the part's phase, their alerts belong to the previous one.
            let own = seen.iter().filter(|(rule, _)| part.is_settled && part.raises.contains(*rule));
            let alerts: BTreeMap<Arc<str>, u64> = own.map(|(rule, count)| (rule.clone(), *count)).collect();
            (!alerts.is_empty()).then_some(Input::Seen { events: 0, alerts })
        });
    }

    /// Returns whether there are rules in shadow, which an operator may want active at once.
    pub(crate) fn waits(&self) -> bool {
        self.parts.iter().any(Part::is_in_shadow)
    }

    /// Promotes rules that an operator wants there at once.
    pub(crate) fn charge(&mut self, now_ms: u64, wanted: &[Wanted]) {
        self.step_all(now_ms, |part| part.is_wanted(wanted).then_some(Input::Charge));
    }

    /// Reports the number of events read to all parts.
    fn pass_events(&mut self, now_ms: u64) {
        let events = std::mem::take(&mut self.events);
        if events > 0 {
            self.step_all(now_ms, |_| Some(Input::Seen { events, alerts: BTreeMap::new() }));
        }
    }

    fn step_all(&mut self, now_ms: u64, input: impl Fn(&Part) -> Option<Input>) {
        let mut came = Vec::new();
        for part in &mut self.parts {
            if let Some((kind, why)) = input(part).and_then(|input| part.step(now_ms, input)) {
                came.push(part.change(kind, why));
            }
        }
        if !came.is_empty() {
            self.parts.retain(|part| !part.is_over);
            self.decided(came);
        }
    }

    /// Collects the changes, and assembles the active rules.
    fn decided(&mut self, came: Vec<Change>) {
        let is_told = |change: &Change| change.kind != Kind::Settled;
        for change in came.into_iter().filter(is_told) {
            let left = match self.changes.last_mut() {
                Some(last) => last.absorb(change),
                None => Err(change),
            };
            self.changes.extend(left.err());
        }
        self.in_charge = match before(self.parts.iter().filter(|part| part.is_held_back())) {
            held if held.is_empty() => Arc::clone(&self.known),
            held => Arc::new(self.known.with(&held)),
        };
        self.in_charge_id = self.in_charge.fingerprint();
        self.is_unsettled = true;
    }

    /// Brings both detectors in line with the decisions.
    pub fn settle(&mut self, detector: &mut Detector) {
        if !std::mem::take(&mut self.is_unsettled) {
            return;
        }
        self.parts.iter_mut().for_each(|part| part.is_settled = true);
        let was = self.beside.take().map(|beside| beside.detector);
        let trials: Vec<&Part> = self.parts.iter().filter(|part| part.trial().is_some()).collect();
        if !trials.is_empty() {
            let in_shadow = trials.iter().filter(|part| part.is_in_shadow()).flat_map(|part| part.ids.iter().cloned());
            let new = self.known.part(&in_shadow.collect());
            let all = new.with(&before(trials.into_iter().filter(|part| !part.is_in_shadow())));
            let own = all.beyond(&self.in_charge).in_shadow();
            self.beside = Some(Beside::of(detector.beside(own, was.as_ref())));
        }
        if !Arc::ptr_eq(&detector.shared_rules(), &self.in_charge) {
            let rules = Arc::clone(&self.in_charge);
            let detection::engine::Reloaded { carried, keys, begun, dropped } = detector.exchange(rules, was.as_ref());
            tracing::info!(carried, keys, begun, dropped, "the rules in charge have changed");
        }
    }

    /// Returns the changes since the last call.
    pub fn changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes).into_iter().map(|change| change.named(&self.known)).collect()
    }
}

/// Returns the previous rules of the given parts, grouped by the set that contains them.
fn before<'a>(parts: impl Iterator<Item = &'a Part>) -> Vec<(&'a RuleSet, BTreeSet<Arc<str>>)> {
    let mut sets: Vec<(&RuleSet, BTreeSet<Arc<str>>)> = Vec::new();
    for part in parts {
        let ids = part.ids.iter().cloned();
        match sets.iter_mut().find(|(set, _)| std::ptr::eq(*set, &*part.before)) {
            Some((_, known)) => known.extend(ids),
            None => sets.push((&part.before, ids.collect())),
        }
    }
    sets
}
