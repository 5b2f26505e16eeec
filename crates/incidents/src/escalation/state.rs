//! The state of an incident as far as escalation depends on it.

use crate::{AlarmCause, Incident, LifecycleStatus, Priority, risk};
use detection::alert::Severity;
use detection::id::{IncidentId, NotificationId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The reason why an escalation stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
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
pub struct EscalationState {
    pub incident: IncidentId,
    /// The tenant that owns the incident.
    pub tenant: Arc<str>,
    pub cause: AlarmCause,
    /// The start of the alarm.
    pub started_ms: u64,
    /// The severity at the start of the alarm, which selects the policy.
    pub severity: Severity,
    pub urgency: Urgency,
    /// The policy that has already paged people, if there is one.
    pub active_policy: Option<ActivePolicy>,
    /// The reason why the escalation stopped, if it did.
    pub stop_reason: Option<StopReason>,
    /// The end of the mute, if the incident is muted.
    pub muted_until_ms: Option<u64>,
    pub sent: BTreeSet<NotificationId>,
}

impl EscalationState {
    /// Returns the state of an incident with its risk and priority at `now_ms`.
    pub fn with_risk(incident: &Incident, weights: &risk::RiskWeights, now_ms: u64) -> Self {
        let risk = risk::incident_risk(incident, weights, now_ms);
        let urgency =
            Urgency { priority: risk::priority(incident, &risk), risk: risk.score, last_ms: incident.last_ms };
        Self { urgency, ..Self::from_incident(incident) }
    }

    /// Returns the state of an incident without computing its risk.
    pub fn from_incident(incident: &Incident) -> Self {
        let stop_reason = if incident.merged_into.is_some() {
            Some(StopReason::Merged)
        } else if matches!(incident.status, LifecycleStatus::Resolved | LifecycleStatus::Closed) {
            Some(StopReason::Ended)
        } else {
            incident.alarm.acknowledged.as_ref().map(|_| StopReason::Acknowledged)
        };
        Self {
            incident: incident.id,
            tenant: incident.tenant.clone(),
            cause: incident.alarm.cause,
            started_ms: incident.alarm.started_ms,
            severity: incident.alarm.severity,
            urgency: Urgency { priority: Priority::Low, risk: 0, last_ms: incident.last_ms },
            active_policy: None,
            stop_reason,
            // Time 0 returns the end of the mute even if it has passed; `due_pages` compares it with the clock.
            muted_until_ms: incident.muted_until_ms(0),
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
