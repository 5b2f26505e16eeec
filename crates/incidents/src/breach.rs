//! Reporting deadlines: obligations that run from the time at which a breach becomes known.
//!
//! GDPR art. 33(1): 72 hours to the authority; art. 33(2): the processor notifies the controller without undue delay;
//! NIS2 art. 23(4): early warning within 24 hours, notification within 72. Pure: computes deadlines and sends nothing.

use model::duration::HOUR_MS;
use serde::{Deserialize, Serialize};

/// A kind of reporting obligation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeadlineKind {
    /// The report of a personal data breach to the supervisory authority.
    GdprAuthority,
    /// The early warning of a significant incident to the CSIRT.
    Nis2EarlyWarning,
    /// The notification of a significant incident to the CSIRT.
    Nis2Notification,
    /// The notice of a personal data breach from us as processor to a controller; a contract sets the time limit.
    ProcessorNotice,
}

impl DeadlineKind {
    /// Returns the time limit: the legal maximum, or the default if a contract may set another one.
    pub const fn limit_ms(self) -> u64 {
        match self {
            Self::Nis2EarlyWarning | Self::ProcessorNotice => 24 * HOUR_MS,
            Self::GdprAuthority | Self::Nis2Notification => 72 * HOUR_MS,
        }
    }
    /// Returns whether a time limit is allowed. A contract cannot extend a legal limit; a processor's notice may take
    /// up to 72 hours.
    pub const fn allows_limit(self, limit_ms: u64) -> bool {
        limit_ms > 0
            && limit_ms <= 72 * HOUR_MS
            && (limit_ms <= self.limit_ms() || matches!(self, Self::ProcessorNotice))
    }
}

/// A reporting obligation of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportingDeadline {
    pub kind: DeadlineKind,
    /// The tenant, controller or authority concerned.
    pub subject: String,
    /// The time at which the breach became known.
    pub aware_ms: u64,
    /// The deadline of the report.
    pub due_ms: u64,
    /// The time and reference of the report, if it was made.
    pub met: Option<(u64, String)>,
    /// Whether the obligation turned out not to exist.
    pub stopped: bool,
}

/// The state of a reporting obligation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadlineState {
    /// The deadline has not passed.
    Running {
        /// The milliseconds left.
        remaining_ms: u64,
    },
    /// The deadline has passed without a report.
    Overdue {
        /// The milliseconds since the deadline.
        overdue_ms: u64,
    },
    /// The report was made in time.
    Met,
    /// The report was late; the law asks for the reasons of the delay.
    MetLate {
        /// The delay in milliseconds.
        overdue_ms: u64,
    },
    /// The obligation does not exist.
    Stopped,
}

impl ReportingDeadline {
    pub fn state(&self, now_ms: u64) -> DeadlineState {
        match &self.met {
            Some((at_ms, _)) if *at_ms <= self.due_ms => DeadlineState::Met,
            Some((at_ms, _)) => DeadlineState::MetLate { overdue_ms: at_ms - self.due_ms },
            None if self.stopped => DeadlineState::Stopped,
            None if now_ms <= self.due_ms => DeadlineState::Running { remaining_ms: self.due_ms - now_ms },
            None => DeadlineState::Overdue { overdue_ms: now_ms - self.due_ms },
        }
    }
    /// Returns whether the report is still to be made.
    pub fn is_open(&self) -> bool {
        self.met.is_none() && !self.stopped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reporting_deadline_state_depends_on_due_and_report_times() {
        let due_ms = 10 + DeadlineKind::Nis2EarlyWarning.limit_ms();
        let mut deadline = ReportingDeadline {
            kind: DeadlineKind::Nis2EarlyWarning,
            subject: "csirt".into(),
            aware_ms: 10,
            due_ms,
            met: None,
            stopped: false,
        };
        assert_eq!(deadline.state(due_ms), DeadlineState::Running { remaining_ms: 0 });
        assert_eq!(deadline.state(due_ms + 1), DeadlineState::Overdue { overdue_ms: 1 });
        deadline.met = Some((due_ms + 5, "A-1".into()));
        assert_eq!(deadline.state(due_ms + 9), DeadlineState::MetLate { overdue_ms: 5 });
        deadline.met = Some((due_ms, "A-1".into()));
        assert_eq!(deadline.state(due_ms + 9), DeadlineState::Met);
    }

    #[test]
    fn contract_cannot_extend_legal_reporting_deadline() {
        assert!(!DeadlineKind::Nis2EarlyWarning.allows_limit(25 * HOUR_MS));
        assert!(!DeadlineKind::GdprAuthority.allows_limit(73 * HOUR_MS));
        assert!(DeadlineKind::ProcessorNotice.allows_limit(48 * HOUR_MS));
        assert!(!DeadlineKind::ProcessorNotice.allows_limit(0));
    }
}
