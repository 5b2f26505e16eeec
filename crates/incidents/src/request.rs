//! Validates commands, as far as that needs no other incident, and converts them to changes.

use crate::change::ChangeKind;
use crate::command::IncidentCommand;
use crate::refusal::Refusal;
use crate::status::Status;
use detection::id::{IdHasher, IncidentId};
use model::Hlc;

impl IncidentCommand {
    /// Checks that required texts and reasons are present and that reported times are not in the future.
    pub(super) fn check(&self, now_ms: u64, status: Status, why: Option<&str>) -> Result<(), Refusal> {
        let has_text = |text: &str| !text.trim().is_empty();
        let needs_reason = match self {
            Self::SetStatus { .. } => status == Status::Closed,
            Self::Suppress { .. } | Self::StopClock { .. } | Self::Undo { .. } => true,
            _ => false,
        };
        match why {
            Some(why) if !has_text(why) => return Err(Refusal::TextRequired),
            None if needs_reason => return Err(Refusal::ReasonRequired),
            _ => {}
        }
        let is_complete = match self {
            Self::Assign { to: text } | Self::Comment { text } | Self::PostMortem { text } => has_text(text),
            Self::StartClock { subject, .. } => has_text(subject),
            Self::MeetClock { subject, reference, .. } => has_text(subject) && has_text(reference),
            _ => true,
        };
        if !is_complete {
            return Err(Refusal::TextRequired);
        }
        match self {
            Self::StartClock { aware_ms: at_ms, .. } | Self::MeetClock { at_ms, .. } if *at_ms > now_ms => {
                Err(Refusal::TimeOutOfRange)
            }
            _ => Ok(()),
        }
    }

    /// Converts the command to a kind of change. The id of an incident created by a split derives from the original
    /// incident, the time and the alerts.
    pub(super) fn kind(self, id: IncidentId, hlc: Hlc) -> ChangeKind {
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
            Self::Suppress { until_ms } => ChangeKind::Suppressed { until_ms },
            Self::Unsuppress => ChangeKind::Unsuppressed,
            Self::StartClock { clock, subject, aware_ms, limit_ms } => {
                ChangeKind::ClockStarted { clock, subject, aware_ms, limit_ms: limit_ms.unwrap_or(clock.limit_ms()) }
            }
            Self::MeetClock { clock, subject, at_ms, reference } => {
                ChangeKind::ClockMet { clock, subject, at_ms, reference }
            }
            Self::StopClock { clock, subject } => ChangeKind::ClockStopped { clock, subject },
            Self::Notified { notification, target } => ChangeKind::Notified { notification, target },
            Self::NotNotified { target, reason } => ChangeKind::NotNotified { target, reason },
        }
    }
}
