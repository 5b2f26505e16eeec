//! A part of a shard's rules in a rollout: rules that depend on each other.

use super::change::{Change, Kind, told};
use crate::detection::status::Standing;
use crate::rules::snapshot::Forecasts;
use detection::SemanticHash;
use detection::rollout::{self, Effect, Fault, Input, Phase, Rollout, RolloutLimits, SetId};
use detection::rules::{Difference, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A part that is on trial, is watched, or has failed.
pub(super) struct Part {
    /// The ids of its rules and correlations, before and after the change.
    pub(super) ids: BTreeSet<Arc<str>>,
    /// The rules whose alerts count: those that raise alerts now and did not before.
    pub(super) raises: BTreeSet<Arc<str>>,
    /// The current meaning of each of its rules.
    meanings: BTreeSet<(Arc<str>, SemanticHash)>,
    was: SetId,
    pub(super) now: SetId,
    /// The previous rules, including those of other parts that changed at the same time.
    pub(super) before: Arc<RuleSet>,
    rollout: Rollout,
    limits: RolloutLimits,
    /// The reason why the rollout failed. It is not repeated until the part changes.
    pub(super) wrong: Option<String>,
    /// Whether the detectors know the part's phase.
    pub(super) is_settled: bool,
    /// Whether the rollout is complete.
    pub(super) is_over: bool,
}

impl Part {
    /// Starts the part's rollout in shadow.
    pub fn new(now_ms: u64, difference: Difference, before: &Arc<RuleSet>, limits: RolloutLimits) -> Self {
        let Difference { ids, before: was, now, meanings, raises } = difference;
        let mut rollout = Rollout::new(was, limits.clone());
        rollout.step(now_ms, Input::Propose { set: now, refused: 0 }, &mut Vec::new());
        let (before, wrong) = (Arc::clone(before), None);
        Self { ids, raises, meanings, was, now, before, rollout, limits, wrong, is_settled: false, is_over: false }
    }

    /// Does one step of the rollout. Returns the resulting change, if any.
    pub fn step(&mut self, now_ms: u64, input: Input) -> Option<(Kind, Option<Fault>)> {
        let mut effects = Vec::new();
        self.rollout.step(now_ms, input, &mut effects);
        let came = match effects.pop()? {
            Effect::Shadow(_) => (Kind::Shadow, None),
            Effect::Promote(_) => (Kind::InCharge, None),
            Effect::RollBack { why, .. } => (Kind::Back, Some(why)),
            Effect::Discard { why, .. } => (Kind::Discarded, Some(why)),
            Effect::Settled(_) => (Kind::Settled, None),
        };
        self.is_settled = false;
        self.is_over = matches!(came.0, Kind::Settled);
        self.wrong = came.1.as_ref().map(told);
        Some(came)
    }

    /// Describes a change of this part.
    pub fn change(&self, kind: Kind, why: Option<Fault>) -> Change {
        Change::of(kind, self.now, &self.raises, why)
    }

    /// Returns the forecast of the part's rules. The rest of the forecast is not kept.
    pub fn forecast(&self, all: &Forecasts) -> Input {
        let forecast = self.raises.iter().filter_map(|id| Some((id.clone(), *all.get(id)?))).collect();
        Input::Forecast { set: self.now, forecast }
    }

    /// Returns the progress of the trial, or `None` if there is none, for example after a failure.
    pub fn trial(&self) -> Option<&rollout::Trial> {
        match self.rollout.phase() {
            Phase::Steady => None,
            Phase::Shadow(trial) | Phase::Watched { trial, .. } => Some(trial),
        }
    }

    pub(super) fn is_in_shadow(&self) -> bool {
        matches!(self.rollout.phase(), Phase::Shadow(_))
    }

    /// Returns whether the previous rules are still active.
    pub(super) fn is_held_back(&self) -> bool {
        self.rollout.in_charge() != self.now
    }

    /// Returns whether an operator wants one of its rules active at once.
    pub(super) fn is_wanted(&self, wanted: &[Wanted]) -> bool {
        let since_ms = self.trial().map_or(0, rollout::Trial::since_ms);
        let is_wanted = |one: &Wanted| {
            one.at_ms.saturating_add(WANTED_BEFORE_MS) >= since_ms
                && self.meanings.contains(&(one.rule.clone(), one.meaning))
        };
        self.is_in_shadow() && wanted.iter().any(is_wanted)
    }

    /// Returns the number of alerts of each rule in this phase.
    pub fn alerts(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let seen = self.trial().map(rollout::Trial::alerts);
        self.raises.iter().map(move |rule| (rule.clone(), seen.and_then(|seen| seen.get(rule)).copied().unwrap_or(0)))
    }

    /// Returns the number of alerts that a rule may have raised until now, or `None` while that is unknown.
    pub fn allowed(&self, rule: &str, now_ms: u64) -> Option<u64> {
        self.trial()?.allowed(rule, now_ms, &self.limits)
    }

    /// Returns the phase, with its start and its planned end.
    pub fn standing(&self) -> Option<Standing> {
        let trial = self.trial()?;
        let (phase, takes_ms) =
            if self.is_in_shadow() { ("shadow", self.limits.shadow_ms) } else { ("watched", self.limits.watch_ms) };
        let since_ms = trial.since_ms();
        Some(Standing { phase: phase.into(), since_ms, until_ms: since_ms.saturating_add(takes_ms) })
    }
}

/// The differences between the active rules and the requested ones.
pub(super) struct Differences {
    all: Vec<Option<Difference>>,
    places: BTreeMap<Arc<str>, usize>,
}

impl Differences {
    pub fn new(all: Vec<Difference>) -> Self {
        let places = all.iter().enumerate().flat_map(|(place, one)| one.ids.iter().map(move |id| (id.clone(), place)));
        Self { places: places.collect(), all: all.into_iter().map(Some).collect() }
    }

    /// Returns the difference that concerns any rule of a part.
    fn about(&mut self, part: &Part) -> Option<&mut Option<Difference>> {
        let place = part.ids.iter().find_map(|id| self.places.get(id))?;
        self.all.get_mut(*place)
    }

    /// Decides whether a part continues under the requested rules. If not, the error contains the change to report, if
    /// any.
    pub(super) fn go_on(&mut self, part: &mut Part) -> Result<(), Option<(Kind, Fault)>> {
        let is_held_back = part.is_held_back();
        let Some(found) = self.about(part) else {
            // The active rules are the requested ones.
            return match (is_held_back, &part.wrong) {
                (false, _) => Ok(()),
                (true, None) => Err(Some((Kind::Discarded, Fault::TakenBack))),
                (true, Some(_)) => Err(None),
            };
        };
        let is_same = |one: &&mut Difference| one.ids == part.ids;
        match found.as_mut().filter(is_same) {
            Some(one) if is_held_back && one.now == part.now => {
                let is_repaired = one.raises.is_empty() || part.wrong.is_some() && one.raises != part.raises;
                if is_repaired {
                    return Err(None);
                }
                part.raises = std::mem::take(&mut one.raises);
                *found = None;
                Ok(())
            }
            // The previous rules are still available, so they need no trial.
            Some(one) if !is_held_back && one.now == part.was => {
                *found = None;
                Err(Some((Kind::Back, Fault::TakenBack)))
            }
            _ if is_held_back && part.wrong.is_none() => Err(Some((Kind::Discarded, Fault::Replaced))),
            _ => Err(None),
        }
    }

    /// Returns the differences that no existing part covers.
    pub fn left(self) -> Vec<Difference> {
        self.all.into_iter().flatten().collect()
    }
}

/// The time by which a request to promote a rule may precede the rule's trial. Nodes load changed rules one after
/// the other.
pub(super) const WANTED_BEFORE_MS: u64 = 3_600_000;

/// An operator's request to promote a rule at once, whatever its trial has shown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wanted {
    /// The rule's id.
    pub(crate) rule: Arc<str>,
    /// The rule's meaning. Another rule with the same id remains on trial.
    pub(crate) meaning: SemanticHash,
    pub(crate) at_ms: u64,
    pub(crate) by: String,
    pub(crate) why: Option<String>,
}
