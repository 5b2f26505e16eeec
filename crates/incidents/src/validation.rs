//! Validates commands, as far as that needs no other incident, and converts them to changes.

use crate::change::ChangeKind;
use crate::command::IncidentCommand;
use crate::refusal::IncidentRefusal;
use crate::status::LifecycleStatus;
use detection::id::{IdHasher, IncidentId};
use model::Hlc;

impl IncidentCommand {
    /// Checks that required texts and reasons are present and that reported times are not in the future.
    pub(super) fn validate(
        &self,
        now_ms: u64,
        status: LifecycleStatus,
        reason: Option<&str>,
    ) -> Result<(), IncidentRefusal> {
        let has_text = |text: &str| !text.trim().is_empty();
        let needs_reason = match self {
            Self::SetStatus { .. } => status == LifecycleStatus::Closed,
            Self::Mute { .. } | Self::StopDeadline { .. } | Self::Undo { .. } => true,
            _ => false,
        };
        match reason {
            Some(reason) if !has_text(reason) => return Err(IncidentRefusal::TextRequired),
            None if needs_reason => return Err(IncidentRefusal::ReasonRequired),
            _ => {}
        }
        let is_complete = match self {
            Self::Assign { to: text } | Self::Comment { text } | Self::PostMortem { text } => has_text(text),
            Self::StartDeadline { subject, .. } => has_text(subject),
            Self::MeetDeadline { subject, reference, .. } => has_text(subject) && has_text(reference),
            _ => true,
        };
        if !is_complete {
            return Err(IncidentRefusal::TextRequired);
        }
        match self {
            Self::StartDeadline { aware_ms: at_ms, .. } | Self::MeetDeadline { at_ms, .. } if *at_ms > now_ms => {
                Err(IncidentRefusal::TimeOutOfRange)
            }
            _ => Ok(()),
        }
    }

    /// Converts the command to a kind of change. The id of an incident created by a split derives from the original
    /// incident, the time and the alerts.
    pub(super) fn into_change_kind(self, id: IncidentId, hlc: Hlc) -> ChangeKind {
        match self {
            Self::Acknowledge => ChangeKind::Acknowledged,
            Self::Assign { to } => ChangeKind::Assigned { to },
            Self::Unassign => ChangeKind::Unassigned,
            Self::Comment { text } => ChangeKind::Commented { text },
            Self::SetStatus { to } => ChangeKind::StatusSet { to },
            Self::SetSeverity { to } => ChangeKind::SeveritySet { to },
            Self::SetPriority { to } => ChangeKind::PrioritySet { to },
            Self::PostMortem { text } => ChangeKind::PostMortemWritten { text },
            Self::Close { post_mortem } => ChangeKind::Closed { post_mortem },
            Self::Merge { from } => ChangeKind::Merged { from },
            Self::Split { alerts } => {
                let mut hash = IdHasher::new("holdfast incident split 1");
                hash.add_part(id.as_bytes()).add_part(&hlc.bits().to_le_bytes());
                for alert in &alerts {
                    hash.add_part(alert.as_bytes());
                }
                ChangeKind::Split { alerts, into: IncidentId::from_hasher(hash) }
            }
            Self::Undo { change } => ChangeKind::Undone { change },
            Self::Mute { until_ms } => ChangeKind::Muted { until_ms },
            Self::Unmute => ChangeKind::Unmuted,
            Self::StartDeadline { deadline, subject, aware_ms, limit_ms } => ChangeKind::DeadlineStarted {
                deadline,
                subject,
                aware_ms,
                limit_ms: limit_ms.unwrap_or(deadline.limit_ms()),
            },
            Self::MeetDeadline { deadline, subject, at_ms, reference } => {
                ChangeKind::DeadlineMet { deadline, subject, at_ms, reference }
            }
            Self::StopDeadline { deadline, subject } => ChangeKind::DeadlineStopped { deadline, subject },
            Self::Notified { notification, target } => ChangeKind::Notified { notification, target },
            Self::NotNotified { target, reason } => ChangeKind::NotNotified { target, reason },
        }
    }
}
