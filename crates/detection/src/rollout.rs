//! Staged rollout of rule sets, as a pure state machine. The caller runs the detectors, reports their results as
//! [`Input`]s, and executes the [`Effect`]s. The state can be stored.
//!
//! - Steady to Shadow: a new set is proposed. It runs beside the active set and raises no alerts.
//! - Shadow to Watched: it has a forecast and has run long enough, or an operator promotes it. It is now active.
//! - Watched to Steady: it has a forecast and the watch period has passed. The previous set is dropped.
//!
//! An abort ([`AbortReason`]) also leads to Steady: a set in shadow is discarded, and a watched set is rolled back.

use crate::report::Forecast;
use model::duration::HOUR_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most rules whose alerts are counted individually.
pub const RULES_MAX: usize = crate::rules::RULES_MAX;
const DAY_MS: f64 = model::duration::DAY_MS as f64;

/// The id of a rule set: its [`crate::rules::RuleSet::fingerprint`].
pub type RuleSetId = crate::id::SemanticHash;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RolloutLimits {
    /// The time for which changed rules run in shadow mode, in which they raise no alerts.
    pub shadow_ms: u64,
    /// The number of events after which shadow mode ends earlier.
    pub shadow_events: u64,
    /// The time for which rules that went live are watched and can be rolled back; a day by default.
    pub watch_ms: u64,
    /// The factor by which a rule may exceed its forecast.
    pub factor: f64,
    /// The number of alerts that any rule may raise in a phase, whatever its forecast.
    pub alerts_free: u64,
}

impl Default for RolloutLimits {
    fn default() -> Self {
        Self { shadow_ms: 600_000, shadow_events: 10_000_000, watch_ms: 24 * HOUR_MS, factor: 3.0, alerts_free: 1_000 }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A new set was compiled.
    Propose {
        set: RuleSetId,
        /// The number of its documents that were refused; if there are any, the set is not rolled out.
        refused: usize,
    },
    /// The backtest of a set finished. The set stays in shadow until then, unless an operator activates it.
    Forecast {
        set: RuleSetId,
        /// The forecast volume of each rule that the backtest covered, by rule id.
        forecast: BTreeMap<Arc<str>, Forecast>,
    },
    /// The new set processed more events, and its rules raised alerts, or would have raised them in shadow.
    Progress {
        /// The number of additional events.
        events: u64,
        /// The number of additional alerts by rule id.
        alerts: BTreeMap<Arc<str>, u64>,
    },
    /// A rule of the new set failed: its state was evicted, or its detector could not continue.
    Failed {
        /// The rule's id.
        rule: Arc<str>,
        reason: String,
    },
    /// An operator cancels the rollout.
    Cancel,
    /// An operator promotes the set in shadow immediately. It is still watched.
    Promote,
    Tick,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// Run the set in shadow beside the active one.
    Shadow(RuleSetId),
    /// Activate the set and keep the old one. Correlations with the same semantic hash keep their state.
    Promote(RuleSetId),
    /// Activate the old set again.
    RollBack {
        /// The set that is rolled back.
        from: RuleSetId,
        /// The set that was active before.
        to: RuleSetId,
        reason: AbortReason,
    },
    /// Drop a set that never was active.
    Discard { set: RuleSetId, reason: AbortReason },
    /// The active set stays; the one before it can be dropped.
    Settled(RuleSetId),
}

/// The reason why a set is dropped or rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AbortReason {
    /// Some of its documents were refused.
    InvalidRules { documents: usize },
    /// A rule failed.
    Failed {
        /// The rule's id.
        rule: Arc<str>,
        reason: String,
    },
    /// A rule raised more alerts than allowed.
    TooManyAlerts {
        /// The rule's id.
        rule: Arc<str>,
        /// The number of alerts that it raised.
        alerts: u64,
        /// The number of alerts allowed until then.
        allowed: u64,
    },
    /// A newer set was proposed.
    Replaced,
    /// The previously active set was proposed again.
    Reverted,
    /// An operator cancelled the rollout.
    Cancelled,
}

impl AbortReason {
    /// Returns whether the set was dropped because another one was proposed, and not because it failed.
    pub fn is_intended(&self) -> bool {
        matches!(self, Self::Replaced | Self::Reverted)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RolloutPhase {
    /// One set is active and no rollout is in progress.
    Steady,
    /// A set runs in shadow.
    Shadow(RolloutCandidate),
    /// A new set is active; the one before it is kept.
    Watched {
        /// The active set.
        candidate: RolloutCandidate,
        /// The set that was active before.
        previous: RuleSetId,
    },
}

/// The set that is being rolled out, with its counts in the current phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RolloutCandidate {
    set: RuleSetId,
    since_ms: u64,
    events: u64,
    alerts: BTreeMap<Arc<str>, u64>,
    /// The backtest's forecast by rule id. Without it a set leaves shadow only if an operator activates it.
    forecast: Option<BTreeMap<Arc<str>, Forecast>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    limits: RolloutLimits,
    active: RuleSetId,
    phase: RolloutPhase,
}

impl Rollout {
    /// Starts in the steady phase, with the set that is active at process start.
    pub fn new(active: RuleSetId, limits: RolloutLimits) -> Self {
        Self { limits, active, phase: RolloutPhase::Steady }
    }

    pub fn active(&self) -> RuleSetId {
        self.active
    }

    pub fn phase(&self) -> &RolloutPhase {
        &self.phase
    }

    /// Processes one input and appends the resulting actions to `effects`.
    pub fn step(&mut self, now_ms: u64, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Propose { set, refused } => self.propose(now_ms, set, refused, effects),
            Input::Forecast { set, forecast } => {
                if let Some(candidate) = self.candidate_mut().filter(|candidate| candidate.set == set) {
                    // Keep the first forecast: a later backtest would include the alerts that the forecast is to judge.
                    candidate.forecast.get_or_insert(forecast);
                }
                self.advance(now_ms, effects);
            }
            Input::Progress { events, alerts } => {
                if let Some(candidate) = self.candidate_mut() {
                    candidate.events = candidate.events.saturating_add(events);
                    for (rule, added) in alerts {
                        if candidate.alerts.len() < RULES_MAX || candidate.alerts.contains_key(&rule) {
                            let count = candidate.alerts.entry(rule).or_default();
                            *count = count.saturating_add(added);
                        }
                    }
                }
                self.advance(now_ms, effects);
            }
            Input::Failed { rule, reason } => self.abort(AbortReason::Failed { rule, reason }, effects),
            Input::Cancel => self.abort(AbortReason::Cancelled, effects),
            Input::Promote => match std::mem::replace(&mut self.phase, RolloutPhase::Steady) {
                RolloutPhase::Shadow(candidate) => self.promote(now_ms, candidate, effects),
                phase => self.phase = phase,
            },
            Input::Tick => self.advance(now_ms, effects),
        }
    }

    fn candidate_mut(&mut self) -> Option<&mut RolloutCandidate> {
        match &mut self.phase {
            RolloutPhase::Steady => None,
            RolloutPhase::Shadow(candidate) | RolloutPhase::Watched { candidate, .. } => Some(candidate),
        }
    }

    fn propose(&mut self, now_ms: u64, set: RuleSetId, refused: usize, effects: &mut Vec<Effect>) {
        if set == self.active {
            // Drop a set in shadow, because the active one is wanted again. A watched active set stays watched.
            if matches!(self.phase, RolloutPhase::Shadow(_)) {
                self.abort(AbortReason::Reverted, effects);
            }
            return;
        }
        if refused > 0 {
            return effects.push(Effect::Discard { set, reason: AbortReason::InvalidRules { documents: refused } });
        }
        match &self.phase {
            RolloutPhase::Shadow(candidate) if candidate.set == set => return,
            RolloutPhase::Watched { previous, .. } if *previous == set => {
                return self.abort(AbortReason::Reverted, effects);
            }
            _ => {}
        }
        // There is one candidate at a time: a newer set settles a watched one and replaces one in shadow.
        match std::mem::replace(&mut self.phase, RolloutPhase::Steady) {
            RolloutPhase::Shadow(candidate) => {
                effects.push(Effect::Discard { set: candidate.set, reason: AbortReason::Replaced })
            }
            RolloutPhase::Watched { candidate, .. } => effects.push(Effect::Settled(candidate.set)),
            RolloutPhase::Steady => {}
        }
        effects.push(Effect::Shadow(set));
        let alerts = BTreeMap::new();
        let forecast = None;
        self.phase = RolloutPhase::Shadow(RolloutCandidate { set, since_ms: now_ms, events: 0, alerts, forecast });
    }

    /// Aborts the rollout if a rule raised too many alerts, and otherwise enters the next phase if it is due.
    fn advance(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let limits = self.limits.clone();
        // Without a forecast a set is neither rolled back for its volume nor promoted or settled.
        let Some(candidate) = self.candidate_mut().filter(|candidate| candidate.has_forecast()) else { return };
        if let Some(reason) = candidate.check_volume(now_ms, &limits) {
            return self.abort(reason, effects);
        }
        let elapsed_ms = now_ms.saturating_sub(candidate.since_ms);
        let is_shadow_done = elapsed_ms >= limits.shadow_ms || candidate.events >= limits.shadow_events;
        match std::mem::replace(&mut self.phase, RolloutPhase::Steady) {
            RolloutPhase::Shadow(candidate) if is_shadow_done => self.promote(now_ms, candidate, effects),
            RolloutPhase::Watched { candidate, .. } if elapsed_ms >= limits.watch_ms => {
                effects.push(Effect::Settled(candidate.set))
            }
            phase => self.phase = phase,
        }
    }

    fn promote(&mut self, now_ms: u64, candidate: RolloutCandidate, effects: &mut Vec<Effect>) {
        effects.push(Effect::Promote(candidate.set));
        let previous = std::mem::replace(&mut self.active, candidate.set);
        let candidate = RolloutCandidate { since_ms: now_ms, events: 0, alerts: BTreeMap::new(), ..candidate };
        self.phase = RolloutPhase::Watched { candidate, previous };
    }

    fn abort(&mut self, reason: AbortReason, effects: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.phase, RolloutPhase::Steady) {
            RolloutPhase::Steady => {}
            RolloutPhase::Shadow(candidate) => effects.push(Effect::Discard { set: candidate.set, reason }),
            RolloutPhase::Watched { candidate, previous } => {
                self.active = previous;
                effects.push(Effect::RollBack { from: candidate.set, to: previous, reason });
            }
        }
    }
}

impl RolloutCandidate {
    /// Returns the number of alerts by rule id that the set raised in this phase, or would have raised in shadow.
    pub fn alerts(&self) -> &BTreeMap<Arc<str>, u64> {
        &self.alerts
    }

    /// Returns the start of this phase.
    pub fn since_ms(&self) -> u64 {
        self.since_ms
    }

    /// Returns the number of events that the set processed in this phase.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns whether the forecast has arrived.
    pub fn has_forecast(&self) -> bool {
        self.forecast.is_some()
    }

    /// Returns how many alerts a rule may have raised in this phase until `now_ms`; `None` without a forecast.
    pub fn allowed_alerts(&self, rule: &str, now_ms: u64, limits: &RolloutLimits) -> Option<u64> {
        // Count at least one hour: a shorter time is too little to extrapolate from.
        let days = now_ms.saturating_sub(self.since_ms).max(HOUR_MS) as f64 / DAY_MS;
        let daily_max = self.forecast.as_ref()?.get(rule).map_or(0.0, |forecast| forecast.at_most_per_day);
        Some(limits.alerts_free.max((limits.factor * daily_max * days).ceil() as u64))
    }

    fn check_volume(&self, now_ms: u64, limits: &RolloutLimits) -> Option<AbortReason> {
        self.alerts.iter().find_map(|(rule, alerts)| {
            let allowed = self.allowed_alerts(rule, now_ms, limits)?;
            (*alerts > allowed).then(|| AbortReason::TooManyAlerts { rule: rule.clone(), alerts: *alerts, allowed })
        })
    }
}
