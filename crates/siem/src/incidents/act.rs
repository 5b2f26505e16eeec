//! Converts the API's actions on incidents to commands of the incident engine.

use crate::types as wire;
use crate::types::IncidentAction;
use api::ApiResult;
use api::problem::Problem;
use detection::{IncidentId, Severity};
use incidents::breach::DeadlineKind;
use incidents::{IncidentCommand, LifecycleStatus, Priority};

const fn verdict(verdict: wire::IncidentVerdict) -> &'static str {
    match verdict {
        wire::IncidentVerdict::TruePositive => "true positive",
        wire::IncidentVerdict::Benign => "benign",
        wire::IncidentVerdict::FalsePositive => "false positive",
    }
}

/// Returns the reason that the user gave for an action, and its commands in order.
pub(super) fn of(action: IncidentAction, now_ms: u64) -> ApiResult<(Option<String>, Vec<IncidentCommand>)> {
    let one = |why: Option<String>, act: IncidentCommand| Ok((why, vec![act]));
    match action {
        IncidentAction::Acknowledge => one(None, IncidentCommand::Acknowledge),
        IncidentAction::Assign(assign) => one(None, IncidentCommand::Assign { to: assign.assignee }),
        IncidentAction::Unassign => one(None, IncidentCommand::Unassign),
        IncidentAction::Comment(comment) => one(None, IncidentCommand::Comment { text: comment.text }),
        IncidentAction::SetStatus(set) => one(set.why, IncidentCommand::SetStatus { to: status(set.status) }),
        IncidentAction::SetSeverity(set) => {
            one(set.why, IncidentCommand::SetSeverity { to: set.severity.map(severity) })
        }
        IncidentAction::SetPriority(set) => {
            one(set.why, IncidentCommand::SetPriority { to: set.priority.map(priority) })
        }
        IncidentAction::PostMortem(text) => one(None, IncidentCommand::PostMortem { text: text.text }),
        IncidentAction::Close(close) => {
            let parts = close.cause.zip(close.actions);
            let post_mortem = parts.map(|(cause, actions)| format!("Cause: {cause}\nActions: {actions}"));
            one(
                close.verdict.map(|given| verdict(given).to_owned()),
                IncidentCommand::Close { post_mortem: post_mortem.unwrap_or_default() },
            )
        }
        IncidentAction::Merge(merge) => {
            let from = |id: &String| Ok(IncidentCommand::Merge { from: incident_id(id)? });
            Ok((merge.why, merge.incidents.iter().map(from).collect::<ApiResult<_>>()?))
        }
        IncidentAction::Split(split) => {
            let alerts = split.alerts.iter().map(|id| id.parse().map_err(|_| Problem::not_found("alert")));
            let alerts = alerts.collect::<ApiResult<_>>()?;
            one(split.why, IncidentCommand::Split { alerts })
        }
        IncidentAction::Undo(undo) => {
            let change = undo.change.parse().map_err(|_| Problem::not_found("change"))?;
            one(Some(undo.why), IncidentCommand::Undo { change })
        }
        IncidentAction::Suppress(suppress) => {
            one(Some(suppress.why), IncidentCommand::Mute { until_ms: suppress.until_ms })
        }
        IncidentAction::Unsuppress => one(None, IncidentCommand::Unmute),
        IncidentAction::StartClock(start) => {
            let aware_ms = start.aware_ms.unwrap_or(now_ms);
            let clock = clock(start.clock);
            let limit_ms = start.limit_hours.map(|hours| hours.saturating_mul(3_600_000));
            one(
                start.why,
                IncidentCommand::StartDeadline { deadline: clock, subject: start.subject, aware_ms, limit_ms },
            )
        }
        IncidentAction::MeetClock(met) => {
            let at_ms = met.at_ms.unwrap_or(now_ms);
            let clock = clock(met.clock);
            one(
                None,
                IncidentCommand::MeetDeadline {
                    deadline: clock,
                    subject: met.subject,
                    at_ms,
                    reference: met.reference,
                },
            )
        }
        IncidentAction::StopClock(stop) => {
            one(Some(stop.why), IncidentCommand::StopDeadline { deadline: clock(stop.clock), subject: stop.subject })
        }
    }
}

/// Returns the name of the action's time field and its permitted values, for the error if it is out of range.
pub(super) const fn time(action: &IncidentAction) -> (&'static str, &'static str) {
    match action {
        IncidentAction::Suppress(_) => ("until_ms", "must be at most seven days in the future"),
        IncidentAction::StartClock(_) => ("aware_ms", "must be in the past, with no more hours than the law allows"),
        _ => ("at_ms", "must be in the past"),
    }
}

const fn status(status: wire::IncidentStatus) -> LifecycleStatus {
    match status {
        wire::IncidentStatus::New => LifecycleStatus::New,
        wire::IncidentStatus::InProgress => LifecycleStatus::InProgress,
        wire::IncidentStatus::OnHold => LifecycleStatus::OnHold,
        wire::IncidentStatus::Resolved => LifecycleStatus::Resolved,
        wire::IncidentStatus::Closed => LifecycleStatus::Closed,
    }
}

const fn severity(severity: wire::Severity) -> Severity {
    match severity {
        wire::Severity::Informational => Severity::Informational,
        wire::Severity::Low => Severity::Low,
        wire::Severity::Medium => Severity::Medium,
        wire::Severity::High => Severity::High,
        wire::Severity::Critical => Severity::Critical,
    }
}

const fn priority(priority: wire::Priority) -> Priority {
    match priority {
        wire::Priority::Low => Priority::Low,
        wire::Priority::Medium => Priority::Medium,
        wire::Priority::High => Priority::High,
        wire::Priority::Critical => Priority::Critical,
    }
}

const fn clock(clock: wire::ClockKind) -> DeadlineKind {
    match clock {
        wire::ClockKind::GdprAuthority => DeadlineKind::GdprAuthority,
        wire::ClockKind::Nis2EarlyWarning => DeadlineKind::Nis2EarlyWarning,
        wire::ClockKind::Nis2Notification => DeadlineKind::Nis2Notification,
        wire::ClockKind::ProcessorNotice => DeadlineKind::ProcessorNotice,
    }
}

pub(super) fn incident_id(text: &str) -> ApiResult<IncidentId> {
    text.parse().map_err(|_| Problem::not_found("incident"))
}
