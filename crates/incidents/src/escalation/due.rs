//! Computes the pages that are due for an incident, and the time of the next step.
//!
//! A step is due a fixed time after the alarm began (the incident was opened, reopened or became more severe), so every
//! caller gets the same ids at any time. The only state is the list of sent notifications, which the incident records.

pub use super::state::{ActivePolicy, EscalationState, StopReason};

use super::config::{Channel, EscalationConfig, Policy, Recipient, Target};
use crate::AlarmCause;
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
    Stopped(StopReason),
    /// No policy covers the incident.
    NoPolicy,
    /// Pages are muted.
    #[serde(rename = "quiet")]
    Muted,
    /// Further steps will follow.
    Running,
    /// All steps have passed without an acknowledgement. Monitoring should raise an alarm of its own.
    Exhausted,
}

/// A step that has become due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedStep {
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
pub struct DuePages {
    /// The notifications to send, the longest due first.
    pub notifications: Vec<DuePage>,
    /// The time at which to call [`due_pages`] again, unless the incident changes earlier.
    pub next_ms: Option<u64>,
    pub status: RunStatus,
    /// The last step that became due; `None` if the escalation stopped, is muted or has no policy.
    pub reached: Option<ReachedStep>,
    /// The policy that applies and the time from which its steps count.
    pub active_policy: Option<ActivePolicy>,
}

/// A step of a policy, with the time at which it becomes due.
#[derive(Clone, Copy)]
struct ScheduledStep<'a> {
    round: u32,
    step: u32,
    at_ms: u64,
    within_ms: u64,
    notify: &'a [Target],
}

/// Returns the notifications that are due for an incident at `now_ms`. Each channel gets only the notification of its
/// latest step, and sent notifications are left out. If nobody is on call, the fallback is notified as well.
pub fn due_pages(config: &EscalationConfig, state: &EscalationState, now_ms: u64) -> DuePages {
    let no_pages =
        |status, next_ms| DuePages { notifications: Vec::new(), next_ms, status, reached: None, active_policy: None };
    if let Some(stop_reason) = state.stop_reason {
        return no_pages(RunStatus::Stopped(stop_reason), None);
    }
    let Some((policy, from_ms)) = config.select_policy(state, now_ms) else {
        return no_pages(RunStatus::NoPolicy, None);
    };
    if let Some(until_ms) = state.muted_until_ms.filter(|until_ms| now_ms < *until_ms) {
        return no_pages(RunStatus::Muted, Some(until_ms));
    }
    let scheduled_steps = schedule_steps(policy, from_ms);
    let next_ms = scheduled_steps.iter().map(|scheduled| scheduled.at_ms).find(|at_ms| *at_ms > now_ms);
    let mut notifications = Vec::new();
    // Goes through past steps from the latest, so that a channel gets only the page of its latest step.
    let mut paged: BTreeSet<Channel> = BTreeSet::new();
    for scheduled in scheduled_steps.iter().rev().filter(|scheduled| scheduled.at_ms <= now_ms) {
        for (target, person, channel) in recipients(config, policy, scheduled, now_ms) {
            if !paged.insert(channel.clone()) {
                continue;
            }
            let id = page_id(state, scheduled, &target, &channel);
            if !state.sent.contains(&id) {
                notifications.push(DuePage {
                    id,
                    incident: state.incident,
                    policy: policy.name.clone(),
                    round: scheduled.round,
                    step: scheduled.step,
                    target,
                    person,
                    channel,
                    due_ms: scheduled.at_ms,
                    acknowledge_by_ms: scheduled.at_ms.saturating_add(scheduled.within_ms),
                });
            }
        }
    }
    notifications.sort_by_key(|page| (page.due_ms, page.id));
    let status = if next_ms.is_some() { RunStatus::Running } else { RunStatus::Exhausted };
    let reached =
        scheduled_steps.iter().rev().find(|scheduled| scheduled.at_ms <= now_ms).map(|scheduled| ReachedStep {
            round: scheduled.round,
            step: scheduled.step,
            at_ms: scheduled.at_ms,
            acknowledge_by_ms: scheduled.at_ms.saturating_add(scheduled.within_ms),
        });
    let active_policy = Some(ActivePolicy { policy: policy.name.clone(), from_ms });
    DuePages { notifications, next_ms, status, reached, active_policy }
}

/// Returns the steps of all rounds in order; the last is the fallback.
fn schedule_steps(policy: &Policy, started_ms: u64) -> Vec<ScheduledStep<'_>> {
    let mut scheduled_steps = Vec::new();
    let mut at_ms = started_ms;
    for round in 0..=policy.repeats {
        for (step, index) in policy.steps.iter().zip(0..) {
            let within_ms = step.acknowledge_within_ms;
            scheduled_steps.push(ScheduledStep { round, step: index, at_ms, within_ms, notify: &step.notify });
            at_ms = at_ms.saturating_add(within_ms);
        }
    }
    scheduled_steps.push(ScheduledStep {
        round: policy.repeats + 1,
        step: 0,
        at_ms,
        within_ms: 0,
        notify: &policy.fallback,
    });
    scheduled_steps
}

/// Resolves the targets of a step to the people on call at `now_ms`. Target names do not depend on who that is.
fn recipients(
    config: &EscalationConfig,
    policy: &Policy,
    scheduled: &ScheduledStep<'_>,
    now_ms: u64,
) -> Vec<(String, Option<Arc<str>>, Channel)> {
    let mut resolved = Vec::new();
    let mut has_unresolved_target = false;
    for target in scheduled.notify {
        let target_recipients = config.resolve(target, now_ms);
        has_unresolved_target |= target_recipients.is_empty();
        resolved.extend(target_recipients);
    }
    if has_unresolved_target {
        resolved.extend(policy.fallback.iter().flat_map(|target| config.resolve(target, now_ms)));
    }
    resolved.into_iter().flat_map(Recipient::into_channels).collect()
}

fn page_id(state: &EscalationState, scheduled: &ScheduledStep<'_>, target: &str, channel: &Channel) -> NotificationId {
    let mut hash = IdHasher::new("holdfast notification 1");
    hash.add_part(state.incident.as_bytes());
    match &state.cause {
        AlarmCause::Opened => hash.add_part(b"opened"),
        AlarmCause::SeverityRaised { severity } => hash.add_part(b"graver").add_part(severity.name().as_bytes()),
        AlarmCause::Reopened { change } => hash.add_part(b"reopened").add_part(change.as_bytes()),
    };
    hash.add_part(&scheduled.round.to_le_bytes()).add_part(&scheduled.step.to_le_bytes()).add_part(target.as_bytes());
    hash.add_part(channel.kind().as_bytes());
    NotificationId::from_hasher(hash)
}
