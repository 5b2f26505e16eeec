//! Converts the API's actions on incidents to commands of the incident engine.

use crate::types as wire;
use crate::types::IncidentAction;
use api::ApiResult;
use api::problem::Problem;
use detection::{IncidentId, Severity};
use incidents::breach::DeadlineKind;
use incidents::{IncidentCommand, LifecycleStatus, Priority};

const fn verdict_text(verdict: wire::IncidentVerdict) -> &'static str {
    match verdict {
        wire::IncidentVerdict::TruePositive => "true positive",
        wire::IncidentVerdict::Benign => "benign",
        wire::IncidentVerdict::FalsePositive => "false positive",
    }
}

/// Returns the reason that the user gave for an action, and its commands in order.
pub(super) fn to_commands(action: IncidentAction, now_ms: u64) -> ApiResult<(Option<String>, Vec<IncidentCommand>)> {
    let single = |reason: Option<String>, command: IncidentCommand| Ok((reason, vec![command]));
    match action {
        IncidentAction::Acknowledge => single(None, IncidentCommand::Acknowledge),
        IncidentAction::Assign(assign) => single(None, IncidentCommand::Assign { to: assign.assignee }),
        IncidentAction::Unassign => single(None, IncidentCommand::Unassign),
        IncidentAction::Comment(comment) => single(None, IncidentCommand::Comment { text: comment.text }),
        IncidentAction::SetStatus(set) => {
            single(set.why, IncidentCommand::SetStatus { to: to_engine_status(set.status) })
        }
        IncidentAction::SetSeverity(set) => {
            single(set.why, IncidentCommand::SetSeverity { to: set.severity.map(to_engine_severity) })
        }
        IncidentAction::SetPriority(set) => {
            single(set.why, IncidentCommand::SetPriority { to: set.priority.map(to_engine_priority) })
        }
        IncidentAction::PostMortem(text) => single(None, IncidentCommand::PostMortem { text: text.text }),
        IncidentAction::Close(close) => {
            let parts = close.cause.zip(close.actions);
            let post_mortem = parts.map(|(cause, actions)| format!("Cause: {cause}\nActions: {actions}"));
            single(
                close.verdict.map(|verdict| verdict_text(verdict).to_owned()),
                IncidentCommand::Close { post_mortem: post_mortem.unwrap_or_default() },
            )
        }
        IncidentAction::Merge(merge) => {
            let from = |id: &String| Ok(IncidentCommand::Merge { from: parse_incident_id(id)? });
            Ok((merge.why, merge.incidents.iter().map(from).collect::<ApiResult<_>>()?))
        }
        IncidentAction::Split(split) => {
            let alerts = split.alerts.iter().map(|id| id.parse().map_err(|_| Problem::not_found("alert")));
            let alerts = alerts.collect::<ApiResult<_>>()?;
            single(split.why, IncidentCommand::Split { alerts })
        }
        IncidentAction::Undo(undo) => {
            let change = undo.change.parse().map_err(|_| Problem::not_found("change"))?;
            single(Some(undo.why), IncidentCommand::Undo { change })
        }
        IncidentAction::Mute(mute) => single(Some(mute.why), IncidentCommand::Mute { until_ms: mute.until_ms }),
        IncidentAction::Unmute => single(None, IncidentCommand::Unmute),
        IncidentAction::StartDeadline(start) => {
            let aware_ms = start.aware_ms.unwrap_or(now_ms);
            let deadline = to_engine_deadline(start.clock);
            let limit_ms = start.limit_hours.map(|hours| hours.saturating_mul(3_600_000));
            single(start.why, IncidentCommand::StartDeadline { deadline, subject: start.subject, aware_ms, limit_ms })
        }
        IncidentAction::MeetDeadline(met) => {
            let at_ms = met.at_ms.unwrap_or(now_ms);
            let deadline = to_engine_deadline(met.clock);
            single(
                None,
                IncidentCommand::MeetDeadline { deadline, subject: met.subject, at_ms, reference: met.reference },
            )
        }
        IncidentAction::StopDeadline(stop) => single(
            Some(stop.why),
            IncidentCommand::StopDeadline { deadline: to_engine_deadline(stop.clock), subject: stop.subject },
        ),
    }
}

/// Returns the name of the action's time field and its permitted values, for the error if it is out of range.
pub(super) const fn time_field(action: &IncidentAction) -> (&'static str, &'static str) {
    match action {
        IncidentAction::Mute(_) => ("until_ms", "must be at most seven days in the future"),
        IncidentAction::StartDeadline(_) => ("aware_ms", "must be in the past, with no more hours than the law allows"),
        _ => ("at_ms", "must be in the past"),
    }
}

const fn to_engine_status(status: wire::IncidentStatus) -> LifecycleStatus {
    match status {
        wire::IncidentStatus::New => LifecycleStatus::New,
        wire::IncidentStatus::InProgress => LifecycleStatus::InProgress,
        wire::IncidentStatus::OnHold => LifecycleStatus::OnHold,
        wire::IncidentStatus::Resolved => LifecycleStatus::Resolved,
        wire::IncidentStatus::Closed => LifecycleStatus::Closed,
    }
}

const fn to_engine_severity(severity: wire::Severity) -> Severity {
    match severity {
        wire::Severity::Informational => Severity::Informational,
        wire::Severity::Low => Severity::Low,
        wire::Severity::Medium => Severity::Medium,
        wire::Severity::High => Severity::High,
        wire::Severity::Critical => Severity::Critical,
    }
}

const fn to_engine_priority(priority: wire::Priority) -> Priority {
    match priority {
        wire::Priority::Low => Priority::Low,
        wire::Priority::Medium => Priority::Medium,
        wire::Priority::High => Priority::High,
        wire::Priority::Critical => Priority::Critical,
    }
}

const fn to_engine_deadline(deadline: wire::DeadlineKind) -> DeadlineKind {
    match deadline {
        wire::DeadlineKind::GdprAuthority => DeadlineKind::GdprAuthority,
        wire::DeadlineKind::Nis2EarlyWarning => DeadlineKind::Nis2EarlyWarning,
        wire::DeadlineKind::Nis2Notification => DeadlineKind::Nis2Notification,
        wire::DeadlineKind::ProcessorNotice => DeadlineKind::ProcessorNotice,
    }
}

pub(super) fn parse_incident_id(text: &str) -> ApiResult<IncidentId> {
    text.parse().map_err(|_| Problem::not_found("incident"))
}
