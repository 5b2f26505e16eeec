//! Computes the pages that are due for an incident, and the time of the next step.
//!
//! A step is due a fixed time after the alarm began (the incident was opened, reopened or became more severe), so every
//! caller gets the same ids at any time. The only state is the list of sent notifications, which the incident records.

pub use super::state::{ActivePolicy, State, Stop};

use super::config::{Channel, EscalationConfig, Policy, Recipient, Target};
use crate::Cause;
use detection::id::{IdHasher, IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A notification to send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DuePage {
    /// The id, which depends neither on the caller nor on the time of the call.
    pub id: NotificationId,
    pub incident: IncidentId,
    pub policy: Arc<str>,
    /// The round of steps, from 0; the final fallback has the number of repeats plus one.
    pub round: u32,
    /// The step, from 0.
    pub step: u32,
    /// The target: `person:ann`, `team:soc/ann`, `schedule:primary`, `webhook:pager`.
    pub target: String,
    /// The login of the person behind the target at this time; `None` for a webhook.
    pub person: Option<Arc<str>>,
    #[serde(skip)]
    pub channel: Channel,
    /// The time at which the notification became due.
    pub due_ms: u64,
    /// The time until which someone should acknowledge; the next step follows then.
    pub acknowledge_by_ms: u64,
}

/// The state of an incident's escalation. It is recomputed on each call; the first variant that applies wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunStatus {
    /// The escalation stopped.
    Stopped(Stop),
    /// No policy covers the incident.
    NoPolicy,
    /// Pages are muted.
    Quiet,
    /// Further steps will follow.
    Running,
    /// All steps have passed without an acknowledgement. Monitoring should raise an alarm of its own.
    Exhausted,
}

/// A step that has become due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The round of steps, from 0.
    pub round: u32,
    /// The step, from 0.
    pub step: u32,
    /// The time at which the step became due.
    pub at_ms: u64,
    /// The time until which someone should acknowledge.
    pub acknowledge_by_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// The notifications to send, the longest due first.
    pub notifications: Vec<DuePage>,
    /// The time at which to call [`due`] again, unless the incident changes earlier.
    pub next_ms: Option<u64>,
    pub status: RunStatus,
    /// The last step that became due; `None` if the escalation stopped, is muted or has no policy.
    pub reached: Option<Reached>,
    /// The policy that applies and the time from which its steps count.
    pub begun: Option<ActivePolicy>,
}

/// A step of a policy, with the time at which it becomes due.
#[derive(Clone, Copy)]
struct Slot<'a> {
    round: u32,
    step: u32,
    at_ms: u64,
    within_ms: u64,
    notify: &'a [Target],
}

/// Returns the notifications that are due for an incident at `now_ms`. Each channel gets only the one of its latest
/// step, and sent ones are left out. If nobody is on call, the fallback is notified as well.
pub fn due(config: &EscalationConfig, state: &State, now_ms: u64) -> Due {
    let nothing = |status, next_ms| Due { notifications: Vec::new(), next_ms, status, reached: None, begun: None };
    if let Some(stop) = state.stop {
        return nothing(RunStatus::Stopped(stop), None);
    }
    let Some((policy, from_ms)) = config.select_policy(state, now_ms) else {
        return nothing(RunStatus::NoPolicy, None);
    };
    if let Some(until_ms) = state.quiet_until_ms.filter(|until_ms| now_ms < *until_ms) {
        return nothing(RunStatus::Quiet, Some(until_ms));
    }
    let slots = slots(policy, from_ms);
    let next_ms = slots.iter().map(|slot| slot.at_ms).find(|at_ms| *at_ms > now_ms);
    let mut notifications = Vec::new();
    // Goes through past steps from the latest, so that a channel gets only the page of its latest step.
    let mut paged: BTreeSet<Channel> = BTreeSet::new();
    for slot in slots.iter().rev().filter(|slot| slot.at_ms <= now_ms) {
        for (target, person, channel) in recipients(config, policy, slot, now_ms) {
            if !paged.insert(channel.clone()) {
                continue;
            }
            let id = id_of(state, slot, &target, &channel);
            if !state.sent.contains(&id) {
                notifications.push(DuePage {
                    id,
                    incident: state.incident,
                    policy: policy.name.clone(),
                    round: slot.round,
                    step: slot.step,
                    target,
                    person,
                    channel,
                    due_ms: slot.at_ms,
                    acknowledge_by_ms: slot.at_ms.saturating_add(slot.within_ms),
                });
            }
        }
    }
    notifications.sort_by_key(|one| (one.due_ms, one.id));
    let status = if next_ms.is_some() { RunStatus::Running } else { RunStatus::Exhausted };
    let reached = slots.iter().rev().find(|slot| slot.at_ms <= now_ms).map(|slot| Reached {
        round: slot.round,
        step: slot.step,
        at_ms: slot.at_ms,
        acknowledge_by_ms: slot.at_ms.saturating_add(slot.within_ms),
    });
    let begun = Some(ActivePolicy { policy: policy.name.clone(), from_ms });
    Due { notifications, next_ms, status, reached, begun }
}

/// Returns the steps of all rounds in order; the last is the fallback.
fn slots(policy: &Policy, begun_ms: u64) -> Vec<Slot<'_>> {
    let mut slots = Vec::new();
    let mut at_ms = begun_ms;
    for round in 0..=policy.repeats {
        for (step, index) in policy.steps.iter().zip(0..) {
            let within_ms = step.acknowledge_within_ms;
            slots.push(Slot { round, step: index, at_ms, within_ms, notify: &step.notify });
            at_ms = at_ms.saturating_add(within_ms);
        }
    }
    slots.push(Slot { round: policy.repeats + 1, step: 0, at_ms, within_ms: 0, notify: &policy.fallback });
    slots
}

/// Resolves the targets of a step to the people on call at `now_ms`. Target names do not depend on who that is.
fn recipients(
    config: &EscalationConfig,
    policy: &Policy,
    slot: &Slot<'_>,
    now_ms: u64,
) -> Vec<(String, Option<Arc<str>>, Channel)> {
    let mut all = Vec::new();
    let mut somebody_is_missing = false;
    for target in slot.notify {
        let found = config.resolve(target, now_ms);
        somebody_is_missing |= found.is_empty();
        all.extend(found);
    }
    if somebody_is_missing {
        all.extend(policy.fallback.iter().flat_map(|target| config.resolve(target, now_ms)));
    }
    all.into_iter().flat_map(Recipient::by_channel).collect()
}

fn id_of(state: &State, slot: &Slot<'_>, target: &str, channel: &Channel) -> NotificationId {
    let mut hash = IdHasher::new("holdfast notification 1");
    hash.add_part(state.incident.as_bytes());
    match &state.cause {
        Cause::Opened => hash.add_part(b"opened"),
        Cause::Graver { severity } => hash.add_part(b"graver").add_part(severity.name().as_bytes()),
        Cause::Reopened { change } => hash.add_part(b"reopened").add_part(change.as_bytes()),
    };
    hash.add_part(&slot.round.to_le_bytes()).add_part(&slot.step.to_le_bytes()).add_part(target.as_bytes());
    hash.add_part(channel.kind().as_bytes());
    NotificationId::from_hasher(hash)
}
