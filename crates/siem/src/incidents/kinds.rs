//! Converts the incident engine's severities, priorities, statuses and deadline kinds to the enums of the API.

use crate::types::{ClockKind, IncidentStatus, Priority, Severity};
use incidents::{LifecycleStatus, breach};

pub(super) const fn status(status: LifecycleStatus) -> IncidentStatus {
    match status {
        LifecycleStatus::New => IncidentStatus::New,
        LifecycleStatus::InProgress => IncidentStatus::InProgress,
        LifecycleStatus::OnHold => IncidentStatus::OnHold,
        LifecycleStatus::Resolved => IncidentStatus::Resolved,
        LifecycleStatus::Closed => IncidentStatus::Closed,
    }
}

pub(super) const fn clock_kind(kind: breach::DeadlineKind) -> ClockKind {
    match kind {
        breach::DeadlineKind::GdprAuthority => ClockKind::GdprAuthority,
        breach::DeadlineKind::Nis2EarlyWarning => ClockKind::Nis2EarlyWarning,
        breach::DeadlineKind::Nis2Notification => ClockKind::Nis2Notification,
        breach::DeadlineKind::ProcessorNotice => ClockKind::ProcessorNotice,
    }
}

pub(super) const fn priority(priority: incidents::Priority) -> Priority {
    match priority {
        incidents::Priority::Low => Priority::Low,
        incidents::Priority::Medium => Priority::Medium,
        incidents::Priority::High => Priority::High,
        incidents::Priority::Critical => Priority::Critical,
    }
}

pub(crate) const fn severity(severity: detection::Severity) -> Severity {
    match severity {
        detection::Severity::Informational => Severity::Informational,
        detection::Severity::Low => Severity::Low,
        detection::Severity::Medium => Severity::Medium,
        detection::Severity::High => Severity::High,
        detection::Severity::Critical => Severity::Critical,
    }
}
