//! Converts the incident engine's severities, priorities, statuses and deadline kinds to the enums of the API.

use crate::types::{DeadlineKind, IncidentStatus, Priority, Severity};
use incidents::{LifecycleStatus, breach};

pub(super) const fn to_api_status(status: LifecycleStatus) -> IncidentStatus {
    match status {
        LifecycleStatus::New => IncidentStatus::New,
        LifecycleStatus::InProgress => IncidentStatus::InProgress,
        LifecycleStatus::OnHold => IncidentStatus::OnHold,
        LifecycleStatus::Resolved => IncidentStatus::Resolved,
        LifecycleStatus::Closed => IncidentStatus::Closed,
    }
}

pub(super) const fn to_api_deadline(kind: breach::DeadlineKind) -> DeadlineKind {
    match kind {
        breach::DeadlineKind::GdprAuthority => DeadlineKind::GdprAuthority,
        breach::DeadlineKind::Nis2EarlyWarning => DeadlineKind::Nis2EarlyWarning,
        breach::DeadlineKind::Nis2Notification => DeadlineKind::Nis2Notification,
        breach::DeadlineKind::ProcessorNotice => DeadlineKind::ProcessorNotice,
    }
}

pub(super) const fn to_api_priority(priority: incidents::Priority) -> Priority {
    match priority {
        incidents::Priority::Low => Priority::Low,
        incidents::Priority::Medium => Priority::Medium,
        incidents::Priority::High => Priority::High,
        incidents::Priority::Critical => Priority::Critical,
    }
}

pub(crate) const fn to_api_severity(severity: detection::Severity) -> Severity {
    match severity {
        detection::Severity::Informational => Severity::Informational,
        detection::Severity::Low => Severity::Low,
        detection::Severity::Medium => Severity::Medium,
        detection::Severity::High => Severity::High,
        detection::Severity::Critical => Severity::Critical,
    }
}
