//! The state of an incident as far as escalation depends on it.

use crate::{Cause, Incident, Priority, Status, risk};
use detection::alert::Severity;
use detection::id::{IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The reason why an escalation stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stop {
    /// Someone acknowledged the incident.
    Acknowledged,
    /// The incident is resolved or closed.
    Ended,
    /// The incident was merged into another one, which has its own escalation.
    Merged,
}

/// A policy that applies to an incident, with the start of its steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivePolicy {
    pub policy: Arc<str>,
    /// The time from which the policy's steps count.
    pub from_ms: u64,
}

/// The state of an incident as escalation needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    pub incident: IncidentId,
    /// The tenant that owns the incident.
    pub tenant: Arc<str>,
    pub cause: Cause,
    /// The start of the alarm.
    pub begun_ms: u64,
    /// The severity at the start of the alarm, which selects the policy.
    pub severity: Severity,
    pub urgency: Urgency,
    /// The policy that has already paged people, if there is one.
    pub active: Option<ActivePolicy>,
    /// The reason why the escalation stopped, if it did.
    pub stop: Option<Stop>,
    /// The end of the mute, if the incident is muted.
    pub quiet_until_ms: Option<u64>,
    pub sent: BTreeSet<NotificationId>,
}

impl State {
    /// Returns the state of an incident with its risk and priority at `now_ms`.
    pub fn at(incident: &Incident, weights: &risk::Weights, now_ms: u64) -> Self {
        let risk = risk::of_incident(incident, weights, now_ms);
        let urgency =
            Urgency { priority: risk::priority(incident, &risk), risk: risk.score, last_ms: incident.last_ms };
        Self { urgency, ..Self::of(incident) }
    }

    /// Returns the state of an incident without computing its risk.
    pub fn of(incident: &Incident) -> Self {
        let stop = if incident.merged_into.is_some() {
            Some(Stop::Merged)
        } else if matches!(incident.status, Status::Resolved | Status::Closed) {
            Some(Stop::Ended)
        } else {
            incident.alarm.acknowledged.as_ref().map(|_| Stop::Acknowledged)
        };
        Self {
            incident: incident.id,
            tenant: incident.tenant.clone(),
            cause: incident.alarm.cause,
            begun_ms: incident.alarm.begun_ms,
            severity: incident.alarm.severity,
            urgency: Urgency { priority: Priority::Low, risk: 0, last_ms: incident.last_ms },
            active: None,
            stop,
            // Time 0 returns the end of the mute even if it has passed; `due_pages` compares it with the clock.
            quiet_until_ms: incident.quiet_until_ms(0),
            sent: incident.notified.clone(),
        }
    }
}

/// The urgency of an incident, against which conditions are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Urgency {
    /// The priority; see [`crate::risk::priority`].
    pub priority: Priority,
    /// The risk score, in points.
    pub risk: u64,
    /// The time of the last event.
    pub last_ms: u64,
}
