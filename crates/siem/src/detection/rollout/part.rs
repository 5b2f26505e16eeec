//! The unit of a rollout: a group of rules that depend on each other.
//!
//! Its rollout has two phases: in shadow its alerts are only counted, and then it is active but watched. It is held
//! back, so that its previous rules stay active, while it is in shadow and after it has failed.

use super::change::{Change, Kind, fault_text};
use super::memo::Watched;
use crate::detection::status::RulePhase;
use crate::rules::snapshot::Forecasts;
use detection::SemanticHash;
use detection::rollout::{self, AbortReason, Effect, Input, Rollout, RolloutLimits, RolloutPhase, RuleSetId};
use detection::rules::{PartChange, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A rule group that is in shadow, is watched, or has failed.
pub(super) struct Part {
    /// The ids of its rules and correlations, before and after the change.
    pub(super) ids: BTreeSet<Arc<str>>,
    /// The rules whose alerts count: those that raise alerts now and did not before.
    pub(super) raises: BTreeSet<Arc<str>>,
    /// The semantic hash of each of its new rules.
    meanings: BTreeSet<(Arc<str>, SemanticHash)>,
    /// The semantic hashes of the group before and after the change.
    was: RuleSetId,
    pub(super) now: RuleSetId,
    /// The previous rules, including those of other groups that changed at the same time.
    pub(super) before: Arc<RuleSet>,
    /// The version of the settings that has those.
    pub(super) before_version: u64,
    rollout: Rollout,
    limits: RolloutLimits,
    /// The reason why the rollout failed. It is not repeated until the group changes.
    pub(super) failure: Option<String>,
    /// Whether the detectors run the rules of the current phase.
    pub(super) is_applied: bool,
    pub(super) is_over: bool,
}

impl Part {
    /// Starts the group's rollout in shadow.
    pub fn new(now_ms: u64, difference: PartChange, before: &Arc<RuleSet>, limits: RolloutLimits) -> Self {
        let PartChange {
            ids,
            old_fingerprint: was,
            new_fingerprint: now,
            semantic_hashes: meanings,
            newly_alerting: raises,
        } = difference;
        let mut rollout = Rollout::new(was, limits.clone());
        rollout.step(now_ms, Input::Propose { set: now, refused: 0 }, &mut Vec::new());
        let before = Arc::clone(before);
        let failure = None;
        Self {
            ids,
            raises,
            meanings,
            was,
            now,
            before,
            before_version: 0,
            rollout,
            limits,
            failure,
            is_applied: false,
            is_over: false,
        }
    }

    pub fn step(&mut self, now_ms: u64, input: Input) -> Option<(Kind, Option<AbortReason>)> {
        let mut effects = Vec::new();
        self.rollout.step(now_ms, input, &mut effects);
        let change = match effects.pop()? {
            Effect::Shadow(_) => (Kind::Shadow, None),
            Effect::Promote(_) => (Kind::Active, None),
            Effect::RollBack { reason: why, .. } => (Kind::RolledBack, Some(why)),
            Effect::Discard { reason: why, .. } => (Kind::Discarded, Some(why)),
            Effect::Settled(_) => (Kind::Settled, None),
        };
        self.is_applied = false;
        self.is_over = matches!(change.0, Kind::Settled);
        self.failure = change.1.as_ref().map(fault_text);
        Some(change)
    }

    /// Ends the rollout of a group that has failed under an earlier leaseholder.
    pub(super) fn fail_again(&mut self, failure: String) {
        self.rollout = Rollout::new(self.was, self.limits.clone());
        self.failure = Some(failure);
    }

    pub(super) fn watched(&self) -> Watched {
        Watched { before_version: self.before_version, rollout: self.rollout.clone() }
    }

    /// Continues the watch that an earlier leaseholder has started.
    pub(super) fn continuing(self, Watched { before_version, rollout }: Watched) -> Self {
        // The detector was restored with these rules, so their first alerts count already.
        Self { before_version, rollout, is_applied: true, ..self }
    }

    pub fn change(&self, kind: Kind, why: Option<AbortReason>) -> Change {
        Change::of(kind, self.now, &self.raises, why)
    }

    /// Returns the forecast of the group's rules. The rest of the forecast is not kept.
    pub fn forecast(&self, all: &Forecasts) -> Input {
        let forecast = self.raises.iter().filter_map(|id| Some((id.clone(), *all.get(id)?))).collect();
        Input::Forecast { set: self.now, forecast }
    }

    /// Returns the progress of the rollout, or `None` if there is none, for example after a failure.
    pub fn trial(&self) -> Option<&rollout::RolloutCandidate> {
        match self.rollout.phase() {
            RolloutPhase::Steady => None,
            RolloutPhase::Shadow(trial) | RolloutPhase::Watched { candidate: trial, .. } => Some(trial),
        }
    }

    pub(super) fn is_in_shadow(&self) -> bool {
        matches!(self.rollout.phase(), RolloutPhase::Shadow(_))
    }

    /// Returns whether the previous rules are still active.
    pub(super) fn is_held_back(&self) -> bool {
        self.rollout.active() != self.now
    }

    /// Returns whether the group is in shadow and an operator has promoted one of its rules.
    pub(super) fn is_promoted(&self, promotions: &[Promotion]) -> bool {
        let since_ms = self.trial().map_or(0, rollout::RolloutCandidate::since_ms);
        let applies = |one: &Promotion| {
            one.at_ms.saturating_add(PROMOTION_LEAD_MS) >= since_ms
                && self.meanings.contains(&(one.rule.clone(), one.meaning))
        };
        self.is_in_shadow() && promotions.iter().any(applies)
    }

    /// Returns the number of alerts of each rule in this phase.
    pub fn alerts(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let seen = self.trial().map(rollout::RolloutCandidate::alerts);
        self.raises.iter().map(move |rule| (rule.clone(), seen.and_then(|seen| seen.get(rule)).copied().unwrap_or(0)))
    }

    /// Returns the number of alerts that a rule may have raised until now, or `None` while that is unknown.
    pub fn allowed(&self, rule: &str, now_ms: u64) -> Option<u64> {
        self.trial()?.allowed_alerts(rule, now_ms, &self.limits)
    }

    /// Returns the phase, with its start and its planned end.
    pub fn rule_phase(&self) -> Option<RulePhase> {
        let trial = self.trial()?;
        let (phase, takes_ms) =
            if self.is_in_shadow() { ("shadow", self.limits.shadow_ms) } else { ("watched", self.limits.watch_ms) };
        let since_ms = trial.since_ms();
        Some(RulePhase { phase: phase.into(), since_ms, until_ms: since_ms.saturating_add(takes_ms) })
    }
}

/// The effect of newly requested rules on a group's rollout.
pub(super) enum Reconciliation {
    Continue,
    /// The rollout ends with a change that must be reported.
    End(Kind, AbortReason),
    EndSilently,
}

/// The differences between the active rules and the requested ones.
pub(super) struct Differences {
    all: Vec<Option<PartChange>>,
    indexes: BTreeMap<Arc<str>, usize>,
}

impl Differences {
    pub fn new(all: Vec<PartChange>) -> Self {
        let indexes = all.iter().enumerate().flat_map(|(index, one)| one.ids.iter().map(move |id| (id.clone(), index)));
        Self { indexes: indexes.collect(), all: all.into_iter().map(Some).collect() }
    }

    /// Returns the difference that concerns any rule of a group.
    fn overlapping(&mut self, part: &Part) -> Option<&mut Option<PartChange>> {
        let index = part.ids.iter().find_map(|id| self.indexes.get(id))?;
        self.all.get_mut(*index)
    }

    /// Decides whether a group's rollout continues under the requested rules. A difference that is dealt with here is
    /// removed; the others start new groups.
    pub(super) fn reconcile(&mut self, part: &mut Part) -> Reconciliation {
        let is_held_back = part.is_held_back();
        let Some(found) = self.overlapping(part) else {
            // The active rules are the requested ones. So a watched group continues, and a held-back one was withdrawn.
            return match (is_held_back, &part.failure) {
                (false, _) => Reconciliation::Continue,
                (true, None) => Reconciliation::End(Kind::Discarded, AbortReason::Reverted),
                (true, Some(_)) => Reconciliation::EndSilently,
            };
        };
        let is_same = |one: &&mut PartChange| one.ids == part.ids;
        match found.as_mut().filter(is_same) {
            // The same change is requested again. It continues, unless the rules that raise alerts are gone, or differ
            // after a failure.
            Some(one) if is_held_back && one.new_fingerprint == part.now => {
                let is_repaired =
                    one.newly_alerting.is_empty() || part.failure.is_some() && one.newly_alerting != part.raises;
                if is_repaired {
                    return Reconciliation::EndSilently;
                }
                part.raises = std::mem::take(&mut one.newly_alerting);
                *found = None;
                Reconciliation::Continue
            }
            // An active change is reverted. The previous rules are still available, so they need no rollout.
            Some(one) if !is_held_back && one.new_fingerprint == part.was => {
                *found = None;
                Reconciliation::End(Kind::RolledBack, AbortReason::Reverted)
            }
            // Another change replaces the group. That is reported only if it was in shadow.
            _ if is_held_back && part.failure.is_none() => Reconciliation::End(Kind::Discarded, AbortReason::Replaced),
            _ => Reconciliation::EndSilently,
        }
    }

    /// Returns the differences that no existing group covers.
    pub fn left(self) -> Vec<PartChange> {
        self.all.into_iter().flatten().collect()
    }
}

/// The time by which a promotion may precede the rule's rollout, since nodes load changed rules at different times.
pub(super) const PROMOTION_LEAD_MS: u64 = 3_600_000;

/// An operator's request to promote a rule at once, whatever its rollout has shown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Promotion {
    pub(crate) rule: Arc<str>,
    /// The rule's semantic hash. Another version of the rule remains in shadow.
    pub(crate) meaning: SemanticHash,
    pub(crate) at_ms: u64,
    pub(crate) by: String,
    pub(crate) why: Option<String>,
}
