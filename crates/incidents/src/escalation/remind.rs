//! Reminders of reporting deadlines: sent after half of the time, after three quarters, and at the deadline.
//!
//! Pure. Only the latest mark that has passed is due. Ids depend neither on the caller nor on the time of the call, so
//! a caller that stores the sent ids sends each reminder once.

use super::config::{Channel, EscalationConfig, Recipient};
use crate::Incident;
use crate::breach::{DeadlineKind, ReportingDeadline};
use detection::id::{IdHasher, IncidentId, NotificationId};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The share of a deadline's time after which a reminder is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ReminderMark {
    /// Half of the time.
    Half,
    /// Three quarters of the time.
    ThreeQuarters,
    /// All of the time: the report is overdue.
    Over,
}

impl ReminderMark {
    pub const ALL: [Self; 3] = [Self::Half, Self::ThreeQuarters, Self::Over];

    const fn quarters(self) -> u64 {
        match self {
            Self::Half => 2,
            Self::ThreeQuarters => 3,
            Self::Over => 4,
        }
    }

    fn at_ms(self, deadline: &ReportingDeadline) -> u64 {
        let span_ms = deadline.due_ms.saturating_sub(deadline.aware_ms);
        deadline.aware_ms.saturating_add(span_ms / 4 * self.quarters() + span_ms % 4 * self.quarters() / 4)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reminder {
    /// The id, which depends neither on the caller nor on the time of the call.
    pub id: NotificationId,
    pub incident: IncidentId,
    pub deadline: DeadlineKind,
    /// The tenant, controller or authority concerned.
    pub subject: String,
    /// The mark that has passed.
    pub mark: ReminderMark,
    pub at_ms: u64,
    /// The deadline of the report.
    pub due_ms: u64,
    /// The name of the target, such as `schedule:primary`.
    pub target: String,
    /// The login of the person behind the target at this time; `None` for a webhook.
    pub person: Option<Arc<str>>,
    pub channel: Channel,
}

/// Returns the reminders that are due for an incident, and the time of the next mark.
pub fn due_reminders(config: &EscalationConfig, incident: &Incident, now_ms: u64) -> (Vec<Reminder>, Option<u64>) {
    let mut reminders = Vec::new();
    let mut next_ms = None::<u64>;
    // Deadlines do not depend on severity: if no policy covers the incident's severity, use the policy for critical
    // incidents.
    let policy =
        config.policy(&incident.tenant, incident.severity).or_else(|| config.critical_policy(&incident.tenant));
    for deadline in incident.deadlines.iter().filter(|deadline| deadline.is_open()) {
        let next_mark_ms = ReminderMark::ALL.into_iter().map(|mark| mark.at_ms(deadline)).find(|at_ms| *at_ms > now_ms);
        next_ms = [next_ms, next_mark_ms].into_iter().flatten().min();
        let passed = ReminderMark::ALL.into_iter().rev().find(|mark| mark.at_ms(deadline) <= now_ms);
        let (Some(mark), Some(policy)) = (passed, policy) else { continue };
        // Reminds the targets of the first step, or the fallback if they resolve to nobody; each channel once.
        let first_targets = policy.steps.first().map_or(&[][..], |step| &step.notify);
        let mut recipients: Vec<_> = first_targets.iter().flat_map(|target| config.resolve(target, now_ms)).collect();
        if recipients.is_empty() {
            recipients = policy.fallback.iter().flat_map(|target| config.resolve(target, now_ms)).collect();
        }
        let mut reminded = BTreeSet::new();
        let channels = recipients.into_iter().flat_map(Recipient::into_channels);
        for (target, person, channel) in channels.filter(|(_, _, channel)| reminded.insert(channel.clone())) {
            let kind = deadline.kind;
            let subject = deadline.subject.clone();
            let id = reminder_id(incident.id, deadline, mark, &target, &channel);
            let at_ms = mark.at_ms(deadline);
            let due_ms = deadline.due_ms;
            let incident = incident.id;
            reminders.push(Reminder {
                id,
                incident,
                deadline: kind,
                subject,
                mark,
                at_ms,
                due_ms,
                target,
                person,
                channel,
            });
        }
    }
    (reminders, next_ms)
}

fn reminder_id(
    incident: IncidentId,
    deadline: &ReportingDeadline,
    mark: ReminderMark,
    target: &str,
    channel: &Channel,
) -> NotificationId {
    let kind: &[u8] = match deadline.kind {
        DeadlineKind::GdprAuthority => b"gdpr_authority",
        DeadlineKind::Nis2EarlyWarning => b"nis2_early_warning",
        DeadlineKind::Nis2Notification => b"nis2_notification",
        DeadlineKind::ProcessorNotice => b"processor_notice",
    };
    let mut hash = IdHasher::new("holdfast reminder 1");
    hash.add_part(incident.as_bytes())
        .add_part(kind)
        .add_part(deadline.subject.as_bytes())
        .add_part(&deadline.due_ms.to_le_bytes());
    hash.add_part(&mark.quarters().to_le_bytes()).add_part(target.as_bytes()).add_part(channel.kind().as_bytes());
    NotificationId::from_hasher(hash)
}
