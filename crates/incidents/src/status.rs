//! The status and the priority of an incident.

use serde::{Deserialize, Serialize};

/// The status of an incident, as in an OCSF Incident Finding. Acknowledging moves `New` to `InProgress`, people make
/// the moves that `may_become` allows, and closing is possible from any status. A new alert or a continued burst
/// returns a resolved or closed incident to `New`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LifecycleStatus {
    /// Nobody has looked at the incident.
    New,
    /// Someone works on the incident.
    InProgress,
    /// Work is paused until something else has happened.
    OnHold,
    /// The cause is gone; the post-mortem may still be missing.
    Resolved,
    /// The incident is done and has a post-mortem.
    Closed,
}

impl LifecycleStatus {
    /// Returns OCSF's `status_id` of class 2005.
    pub const fn ocsf_id(self) -> u32 {
        match self {
            Self::New => 1,
            Self::InProgress => 2,
            Self::OnHold => 3,
            Self::Resolved => 4,
            Self::Closed => 5,
        }
    }
    /// Returns whether a person may set the status `to`. Closing has its own kind of change.
    pub(super) const fn may_become(self, to: Self) -> bool {
        match to {
            Self::New | Self::Closed => false,
            Self::InProgress => true,
            Self::OnHold => matches!(self, Self::New | Self::InProgress),
            Self::Resolved => matches!(self, Self::New | Self::InProgress | Self::OnHold),
        }
    }
}

/// The urgency of an incident, in OCSF's priorities. Severity is the possible damage, risk the likelihood; priority
/// decides which incident is handled first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    /// Handled when there is time.
    Low,
    /// Handled in the normal order.
    Medium,
    /// Handled before others.
    High,
    /// Handled immediately.
    Critical,
}

impl Priority {
    /// Returns the priority with a lower-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        let by_name =
            [("low", Self::Low), ("medium", Self::Medium), ("high", Self::High), ("critical", Self::Critical)];
        by_name.into_iter().find(|(candidate, _)| *candidate == name).map(|(_, priority)| priority)
    }
}
