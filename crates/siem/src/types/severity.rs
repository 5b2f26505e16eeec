//! The severity, priority and status of alerts and incidents.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The severity of an alert or incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// For information only.
    Informational,
    /// Can wait.
    Low,
    /// Needs attention this week.
    Medium,
    /// Needs attention today.
    High,
    /// Needs attention now.
    Critical,
}

/// The urgency of an incident, derived from its severity and risk unless a person sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    /// To be handled when there is time.
    Low,
    /// To be handled in turn.
    Medium,
    /// To be handled before others.
    High,
    /// To be handled now.
    Critical,
}

/// The status of an incident, as in an OCSF Incident Finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentStatus {
    /// Nobody has looked at it.
    New,
    /// Someone is working on it.
    InProgress,
    /// Work is paused until something else happens.
    OnHold,
    /// The cause is removed; the post-mortem is still to be written.
    Resolved,
    /// Finished, with a post-mortem.
    Closed,
}

impl IncidentStatus {
    /// All statuses, in the order of an incident's life cycle.
    pub const ALL: [Self; 5] = [Self::New, Self::InProgress, Self::OnHold, Self::Resolved, Self::Closed];

    /// The name used in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::InProgress => "in_progress",
            Self::OnHold => "on_hold",
            Self::Resolved => "resolved",
            Self::Closed => "closed",
        }
    }
}
