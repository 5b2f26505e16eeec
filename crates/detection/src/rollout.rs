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
pub type SetId = crate::id::SemanticHash;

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
        set: SetId,
        /// The number of its documents that were refused; if there are any, the set is not rolled out.
        refused: usize,
    },
    /// The backtest of a set finished. The set stays in shadow until then, unless an operator activates it.
    Forecast {
        set: SetId,
        /// The forecast volume of each rule that the backtest covered, by rule id.
        forecast: BTreeMap<Arc<str>, Forecast>,
    },
    /// The new set processed more events, and its rules raised alerts, or would have raised them in shadow.
    Seen {
        /// The number of additional events.
        events: u64,
        /// The number of additional alerts by rule id.
        alerts: BTreeMap<Arc<str>, u64>,
    },
    /// A rule of the new set failed: its state was evicted, or its detector could not continue.
    Failed {
        /// The rule's id.
        rule: Arc<str>,
        why: String,
    },
    /// An operator cancels the rollout.
    Abandon,
    /// An operator promotes the set in shadow immediately. It is still watched.
    Charge,
    Tick,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// Run the set in shadow beside the active one.
    Shadow(SetId),
    /// Activate the set and keep the old one. Correlations with the same semantic hash keep their state.
    Promote(SetId),
    /// Activate the old set again.
    RollBack {
        /// The set that is rolled back.
        from: SetId,
        /// The set that was active before.
        to: SetId,
        why: Fault,
    },
    /// Drop a set that never was active.
    Discard { set: SetId, why: Fault },
    /// The active set stays; the one before it can be dropped.
    Settled(SetId),
}

/// The reason why a set is dropped or rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fault {
    /// Some of its documents were refused.
    Refused { documents: usize },
    /// A rule failed.
    Failed {
        /// The rule's id.
        rule: Arc<str>,
        why: String,
    },
    /// A rule raised more alerts than allowed.
    Volume {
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
    TakenBack,
    /// An operator cancelled the rollout.
    Abandoned,
}

impl Fault {
    /// Returns whether the set was dropped because another one was proposed, and not because it failed.
    pub fn is_intended(&self) -> bool {
        matches!(self, Self::Replaced | Self::TakenBack)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Phase {
    /// One set is active and no rollout is in progress.
    Steady,
    /// A set runs in shadow.
    Shadow(Trial),
    /// A new set is active; the one before it is kept.
    Watched {
        /// The active set.
        trial: Trial,
        /// The set that was active before.
        before: SetId,
    },
}

/// The set that is being rolled out, with its counts in the current phase.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    set: SetId,
    since_ms: u64,
    events: u64,
    alerts: BTreeMap<Arc<str>, u64>,
    /// The backtest's forecast by rule id. Without it a set leaves shadow only if an operator activates it.
    forecast: Option<BTreeMap<Arc<str>, Forecast>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    limits: RolloutLimits,
    active: SetId,
    phase: Phase,
}

impl Rollout {
    /// Starts in the steady phase, with the set that is active at process start.
    pub fn new(active: SetId, limits: RolloutLimits) -> Self {
        Self { limits, active, phase: Phase::Steady }
    }

    pub fn active(&self) -> SetId {
        self.active
    }

    pub fn phase(&self) -> &Phase {
        &self.phase
    }

    /// Returns the set that is kept beside the active one: the candidate in shadow, or the target of a rollback.
    pub fn beside(&self) -> Option<SetId> {
        match &self.phase {
            Phase::Steady => None,
            Phase::Shadow(trial) => Some(trial.set),
            Phase::Watched { before, .. } => Some(*before),
        }
    }

    /// Processes one input and appends the resulting actions to `effects`.
    pub fn step(&mut self, now_ms: u64, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Propose { set, refused } => self.propose(now_ms, set, refused, effects),
            Input::Forecast { set, forecast } => {
                if let Some(trial) = self.trial().filter(|trial| trial.set == set) {
                    // Keep the first forecast: a later backtest would include the alerts that the forecast is to judge.
                    trial.forecast.get_or_insert(forecast);
                }
                self.advance(now_ms, effects);
            }
            Input::Seen { events, alerts } => {
                if let Some(trial) = self.trial() {
                    trial.events = trial.events.saturating_add(events);
                    for (rule, more) in alerts {
                        if trial.alerts.len() < RULES_MAX || trial.alerts.contains_key(&rule) {
                            let count = trial.alerts.entry(rule).or_default();
                            *count = count.saturating_add(more);
                        }
                    }
                }
                self.advance(now_ms, effects);
            }
            Input::Failed { rule, why } => self.end(Fault::Failed { rule, why }, effects),
            Input::Abandon => self.end(Fault::Abandoned, effects),
            Input::Charge => match std::mem::replace(&mut self.phase, Phase::Steady) {
                Phase::Shadow(trial) => self.promote(now_ms, trial, effects),
                phase => self.phase = phase,
            },
            Input::Tick => self.advance(now_ms, effects),
        }
    }

    fn trial(&mut self) -> Option<&mut Trial> {
        match &mut self.phase {
            Phase::Steady => None,
            Phase::Shadow(trial) | Phase::Watched { trial, .. } => Some(trial),
        }
    }

    fn propose(&mut self, now_ms: u64, set: SetId, refused: usize, effects: &mut Vec<Effect>) {
        if set == self.active {
            // Drop a set in shadow, because the active one is wanted again. A watched active set stays watched.
            if matches!(self.phase, Phase::Shadow(_)) {
                self.end(Fault::TakenBack, effects);
            }
            return;
        }
        if refused > 0 {
            return effects.push(Effect::Discard { set, why: Fault::Refused { documents: refused } });
        }
        match &self.phase {
            Phase::Shadow(trial) if trial.set == set => return,
            Phase::Watched { before, .. } if *before == set => return self.end(Fault::TakenBack, effects),
            _ => {}
        }
        // There is one candidate at a time: a newer set settles a watched one and replaces one in shadow.
        match std::mem::replace(&mut self.phase, Phase::Steady) {
            Phase::Shadow(trial) => effects.push(Effect::Discard { set: trial.set, why: Fault::Replaced }),
            Phase::Watched { trial, .. } => effects.push(Effect::Settled(trial.set)),
            Phase::Steady => {}
        }
        effects.push(Effect::Shadow(set));
        let alerts = BTreeMap::new();
        let forecast = None;
        self.phase = Phase::Shadow(Trial { set, since_ms: now_ms, events: 0, alerts, forecast });
    }

    /// Aborts the rollout if a rule raised too many alerts, and otherwise enters the next phase if it is due.
    fn advance(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let limits = self.limits.clone();
        // Without a forecast a set is neither rolled back for its volume nor promoted or settled.
        let Some(trial) = self.trial().filter(|trial| trial.is_foretold()) else { return };
        if let Some(fault) = trial.excess(now_ms, &limits) {
            return self.end(fault, effects);
        }
        let elapsed_ms = now_ms.saturating_sub(trial.since_ms);
        let is_shadow_done = elapsed_ms >= limits.shadow_ms || trial.events >= limits.shadow_events;
        match std::mem::replace(&mut self.phase, Phase::Steady) {
            Phase::Shadow(trial) if is_shadow_done => self.promote(now_ms, trial, effects),
            Phase::Watched { trial, .. } if elapsed_ms >= limits.watch_ms => effects.push(Effect::Settled(trial.set)),
            phase => self.phase = phase,
        }
    }

    fn promote(&mut self, now_ms: u64, trial: Trial, effects: &mut Vec<Effect>) {
        effects.push(Effect::Promote(trial.set));
        let before = std::mem::replace(&mut self.active, trial.set);
        let trial = Trial { since_ms: now_ms, events: 0, alerts: BTreeMap::new(), ..trial };
        self.phase = Phase::Watched { trial, before };
    }

    fn end(&mut self, why: Fault, effects: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.phase, Phase::Steady) {
            Phase::Steady => {}
            Phase::Shadow(trial) => effects.push(Effect::Discard { set: trial.set, why }),
            Phase::Watched { trial, before } => {
                self.active = before;
                effects.push(Effect::RollBack { from: trial.set, to: before, why });
            }
        }
    }
}

impl Trial {
    pub fn set(&self) -> SetId {
        self.set
    }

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
    pub fn is_foretold(&self) -> bool {
        self.forecast.is_some()
    }

    /// Returns how many alerts a rule may have raised in this phase until `now_ms`; `None` without a forecast.
    pub fn allowed(&self, rule: &str, now_ms: u64, limits: &RolloutLimits) -> Option<u64> {
        // Count at least one hour: a shorter time is too little to extrapolate from.
        let days = now_ms.saturating_sub(self.since_ms).max(HOUR_MS) as f64 / DAY_MS;
        let at_most = self.forecast.as_ref()?.get(rule).map_or(0.0, |forecast| forecast.at_most_per_day);
        Some(limits.alerts_free.max((limits.factor * at_most * days).ceil() as u64))
    }

    fn excess(&self, now_ms: u64, limits: &RolloutLimits) -> Option<Fault> {
        self.alerts.iter().find_map(|(rule, alerts)| {
            let allowed = self.allowed(rule, now_ms, limits)?;
            (*alerts > allowed).then(|| Fault::Volume { rule: rule.clone(), alerts: *alerts, allowed })
        })
    }
}
