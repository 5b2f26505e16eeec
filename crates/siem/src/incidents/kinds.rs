//! Converts the incident engine's severities, priorities, statuses and deadline kinds to the enums of the API.

use crate::types::{ClockKind, IncidentStatus, Priority, Severity};
use incidents::{Status, breach};

pub(super) const fn status(status: Status) -> IncidentStatus {
    match status {
        Status::New => IncidentStatus::New,
        Status::InProgress => IncidentStatus::InProgress,
        Status::OnHold => IncidentStatus::OnHold,
        Status::Resolved => IncidentStatus::Resolved,
        Status::Closed => IncidentStatus::Closed,
    }
}

pub(super) const fn clock_kind(kind: breach::ClockKind) -> ClockKind {
    match kind {
        breach::ClockKind::GdprAuthority => ClockKind::GdprAuthority,
        breach::ClockKind::Nis2EarlyWarning => ClockKind::Nis2EarlyWarning,
        breach::ClockKind::Nis2Notification => ClockKind::Nis2Notification,
        breach::ClockKind::ProcessorNotice => ClockKind::ProcessorNotice,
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
