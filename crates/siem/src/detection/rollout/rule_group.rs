//! The unit of a rollout: a group of rules that depend on each other.
//!
//! Its rollout has two phases: in shadow its alerts are only counted, and then it is active but watched. It is held
//! back, so that its previous rules stay active, while it is in shadow and after it has failed.

use super::change::{PhaseChange, PhaseChangeKind, abort_reason_text};
use super::saved::WatchedGroup;
use crate::detection::status::RulePhase;
use crate::rules::snapshot::Forecasts;
use detection::SemanticHash;
use detection::rollout::{self, AbortReason, Effect, Input, Rollout, RolloutLimits, RolloutPhase, RuleSetId};
use detection::rules::{PartChange, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A rule group that is in shadow, is watched, or has failed.
pub(super) struct RuleGroup {
    /// The ids of its rules and correlations, before and after the change.
    pub(super) ids: BTreeSet<Arc<str>>,
    /// The rules whose alerts count: those that raise alerts now and did not before.
    pub(super) alerting_rules: BTreeSet<Arc<str>>,
    /// The semantic hash of each of its new rules.
    rule_hashes: BTreeSet<(Arc<str>, SemanticHash)>,
    /// The semantic hashes of the group before and after the change.
    old_hash: RuleSetId,
    pub(super) new_hash: RuleSetId,
    /// The previous rules, including those of other groups that changed at the same time.
    pub(super) old_rules: Arc<RuleSet>,
    /// The version of the settings that contains `old_rules`.
    pub(super) before_version: u64,
    rollout: Rollout,
    limits: RolloutLimits,
    /// The reason why the rollout failed. It is not repeated until the group changes.
    pub(super) failure: Option<String>,
    /// Whether the detectors run the rules of the current phase.
    pub(super) is_applied: bool,
    pub(super) is_settled: bool,
}

impl RuleGroup {
    /// Starts the group's rollout in shadow.
    pub fn new(now_ms: u64, difference: PartChange, old_rules: &Arc<RuleSet>, limits: RolloutLimits) -> Self {
        let PartChange {
            ids,
            old_fingerprint: old_hash,
            new_fingerprint: new_hash,
            semantic_hashes: rule_hashes,
            newly_alerting: alerting_rules,
        } = difference;
        let mut rollout = Rollout::new(old_hash, limits.clone());
        rollout.step(now_ms, Input::Propose { set: new_hash, refused: 0 }, &mut Vec::new());
        let old_rules = Arc::clone(old_rules);
        let failure = None;
        Self {
            ids,
            alerting_rules,
            rule_hashes,
            old_hash,
            new_hash,
            old_rules,
            before_version: 0,
            rollout,
            limits,
            failure,
            is_applied: false,
            is_settled: false,
        }
    }

    pub fn step(&mut self, now_ms: u64, input: Input) -> Option<(PhaseChangeKind, Option<AbortReason>)> {
        let mut effects = Vec::new();
        self.rollout.step(now_ms, input, &mut effects);
        let change = match effects.pop()? {
            Effect::Shadow(_) => (PhaseChangeKind::Shadow, None),
            Effect::Promote(_) => (PhaseChangeKind::Active, None),
            Effect::RollBack { reason, .. } => (PhaseChangeKind::RolledBack, Some(reason)),
            Effect::Discard { reason, .. } => (PhaseChangeKind::Discarded, Some(reason)),
            Effect::Settled(_) => (PhaseChangeKind::Settled, None),
        };
        self.is_applied = false;
        self.is_settled = matches!(change.0, PhaseChangeKind::Settled);
        self.failure = change.1.as_ref().map(abort_reason_text);
        Some(change)
    }

    /// Ends the rollout of a group that has failed under an earlier leaseholder.
    pub(super) fn restore_failure(&mut self, failure: String) {
        self.rollout = Rollout::new(self.old_hash, self.limits.clone());
        self.failure = Some(failure);
    }

    pub(super) fn to_watched(&self) -> WatchedGroup {
        WatchedGroup { before_version: self.before_version, rollout: self.rollout.clone() }
    }

    /// Continues the watch that an earlier leaseholder has started.
    pub(super) fn resume_watch(self, WatchedGroup { before_version, rollout }: WatchedGroup) -> Self {
        // The detector was restored with these rules, so their first alerts count already.
        Self { before_version, rollout, is_applied: true, ..self }
    }

    pub fn change(&self, kind: PhaseChangeKind, reason: Option<AbortReason>) -> PhaseChange {
        PhaseChange::new(kind, self.new_hash, &self.alerting_rules, reason)
    }

    /// Returns the forecast of the group's rules. The rest of the forecast is not kept.
    pub fn forecast_input(&self, forecasts: &Forecasts) -> Input {
        let forecast = self.alerting_rules.iter().filter_map(|id| Some((id.clone(), *forecasts.get(id)?))).collect();
        Input::Forecast { set: self.new_hash, forecast }
    }

    /// Returns the progress of the rollout, or `None` if there is none, for example after a failure.
    pub fn progress(&self) -> Option<&rollout::RolloutCandidate> {
        match self.rollout.phase() {
            RolloutPhase::Steady => None,
            RolloutPhase::Shadow(progress) | RolloutPhase::Watched { candidate: progress, .. } => Some(progress),
        }
    }

    pub(super) fn is_in_shadow(&self) -> bool {
        matches!(self.rollout.phase(), RolloutPhase::Shadow(_))
    }

    /// Returns whether the previous rules are still active.
    pub(super) fn is_held_back(&self) -> bool {
        self.rollout.active() != self.new_hash
    }

    /// Returns whether the group is in shadow and an operator has promoted one of its rules.
    pub(super) fn is_promoted(&self, promotions: &[Promotion]) -> bool {
        let since_ms = self.progress().map_or(0, rollout::RolloutCandidate::since_ms);
        let applies = |promotion: &Promotion| {
            promotion.at_ms.saturating_add(PROMOTION_LEAD_MS) >= since_ms
                && self.rule_hashes.contains(&(promotion.rule.clone(), promotion.semantic_hash))
        };
        self.is_in_shadow() && promotions.iter().any(applies)
    }

    /// Returns the number of alerts of each rule in this phase.
    pub fn alert_counts(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let counts = self.progress().map(rollout::RolloutCandidate::alerts);
        self.alerting_rules
            .iter()
            .map(move |rule| (rule.clone(), counts.and_then(|counts| counts.get(rule)).copied().unwrap_or(0)))
    }

    /// Returns the number of alerts that a rule may have raised until now, or `None` while that is unknown.
    pub fn allowed_alerts(&self, rule: &str, now_ms: u64) -> Option<u64> {
        self.progress()?.allowed_alerts(rule, now_ms, &self.limits)
    }

    /// Returns the phase, with its start and its planned end.
    pub fn rule_phase(&self) -> Option<RulePhase> {
        let progress = self.progress()?;
        let (phase, duration_ms) =
            if self.is_in_shadow() { ("shadow", self.limits.shadow_ms) } else { ("watched", self.limits.watch_ms) };
        let since_ms = progress.since_ms();
        Some(RulePhase { phase: phase.into(), since_ms, until_ms: since_ms.saturating_add(duration_ms) })
    }
}

/// The effect of newly requested rules on a group's rollout.
pub(super) enum Reconciliation {
    Continue,
    /// The rollout ends with a change that must be reported.
    End(PhaseChangeKind, AbortReason),
    EndSilently,
}

/// The differences between the active rules and the requested ones.
pub(super) struct RuleDifferences {
    differences: Vec<Option<PartChange>>,
    index_by_rule: BTreeMap<Arc<str>, usize>,
}

impl RuleDifferences {
    pub fn new(differences: Vec<PartChange>) -> Self {
        let indexes = differences
            .iter()
            .enumerate()
            .flat_map(|(index, difference)| difference.ids.iter().map(move |id| (id.clone(), index)));
        Self { index_by_rule: indexes.collect(), differences: differences.into_iter().map(Some).collect() }
    }

    /// Returns the difference that concerns any rule of a group.
    fn overlapping(&mut self, group: &RuleGroup) -> Option<&mut Option<PartChange>> {
        let index = group.ids.iter().find_map(|id| self.index_by_rule.get(id))?;
        self.differences.get_mut(*index)
    }

    /// Decides whether a group's rollout continues under the requested rules. A difference that is dealt with here is
    /// removed; the others start new groups.
    pub(super) fn reconcile(&mut self, group: &mut RuleGroup) -> Reconciliation {
        let is_held_back = group.is_held_back();
        let Some(slot) = self.overlapping(group) else {
            // The active rules are the requested ones. So a watched group continues, and a held-back one was withdrawn.
            return match (is_held_back, &group.failure) {
                (false, _) => Reconciliation::Continue,
                (true, None) => Reconciliation::End(PhaseChangeKind::Discarded, AbortReason::Reverted),
                (true, Some(_)) => Reconciliation::EndSilently,
            };
        };
        let is_same = |difference: &&mut PartChange| difference.ids == group.ids;
        match slot.as_mut().filter(is_same) {
            // The same change is requested again. It continues, unless the rules that raise alerts are gone, or differ
            // after a failure.
            Some(difference) if is_held_back && difference.new_fingerprint == group.new_hash => {
                let is_repaired = difference.newly_alerting.is_empty()
                    || group.failure.is_some() && difference.newly_alerting != group.alerting_rules;
                if is_repaired {
                    return Reconciliation::EndSilently;
                }
                group.alerting_rules = std::mem::take(&mut difference.newly_alerting);
                *slot = None;
                Reconciliation::Continue
            }
            // An active change is reverted. The previous rules are still available, so they need no rollout.
            Some(difference) if !is_held_back && difference.new_fingerprint == group.old_hash => {
                *slot = None;
                Reconciliation::End(PhaseChangeKind::RolledBack, AbortReason::Reverted)
            }
            // Another change replaces the group. That is reported only if it was in shadow.
            _ if is_held_back && group.failure.is_none() => {
                Reconciliation::End(PhaseChangeKind::Discarded, AbortReason::Replaced)
            }
            _ => Reconciliation::EndSilently,
        }
    }

    /// Returns the differences that no existing group covers.
    pub fn into_remaining(self) -> Vec<PartChange> {
        self.differences.into_iter().flatten().collect()
    }
}

/// The time by which a promotion may precede the rule's rollout, since nodes load changed rules at different times.
pub(super) const PROMOTION_LEAD_MS: u64 = 3_600_000;

/// An operator's request to promote a rule at once, whatever its rollout has shown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Promotion {
    pub(crate) rule: Arc<str>,
    /// The rule's semantic hash. Another version of the rule remains in shadow.
    #[serde(rename = "meaning")]
    pub(crate) semantic_hash: SemanticHash,
    pub(crate) at_ms: u64,
    pub(crate) by: String,
    pub(crate) why: Option<String>,
}
