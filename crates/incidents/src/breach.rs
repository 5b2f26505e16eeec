//! Reporting deadlines: obligations that run from the time at which a breach becomes known.
//!
//! GDPR art. 33(1): 72 hours to the authority; art. 33(2): the processor notifies the controller without undue delay;
//! NIS2 art. 23(4): early warning within 24 hours, notification within 72. Pure: computes deadlines and sends nothing.

use model::duration::HOUR_MS;
use serde::{Deserialize, Serialize};

/// A kind of reporting obligation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClockKind {
    /// The report of a personal data breach to the supervisory authority.
    GdprAuthority,
    /// The early warning of a significant incident to the CSIRT.
    Nis2EarlyWarning,
    /// The notification of a significant incident to the CSIRT.
    Nis2Notification,
    /// The notice of a personal data breach from us as processor to a controller; a contract sets the time limit.
    ProcessorNotice,
}

impl ClockKind {
    /// Returns the time limit: the legal maximum, or the default if a contract may set another one.
    pub const fn limit_ms(self) -> u64 {
        match self {
            Self::Nis2EarlyWarning | Self::ProcessorNotice => 24 * HOUR_MS,
            Self::GdprAuthority | Self::Nis2Notification => 72 * HOUR_MS,
        }
    }
    /// Returns whether a time limit is allowed. A contract cannot extend a legal limit; a processor's notice may take
    /// up to 72 hours.
    pub const fn admits(self, limit_ms: u64) -> bool {
        limit_ms > 0
            && limit_ms <= 72 * HOUR_MS
            && (limit_ms <= self.limit_ms() || matches!(self, Self::ProcessorNotice))
    }
}

/// A reporting obligation of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    pub kind: ClockKind,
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
pub enum ClockState {
    /// The deadline has not passed.
    Running {
        /// The milliseconds left.
        left_ms: u64,
    },
    /// The deadline has passed without a report.
    Overdue {
        /// The milliseconds since the deadline.
        over_ms: u64,
    },
    /// The report was made in time.
    Met,
    /// The report was late; the law asks for the reasons of the delay.
    MetLate {
        /// The delay in milliseconds.
        over_ms: u64,
    },
    /// The obligation does not exist.
    Stopped,
}

impl Clock {
    pub fn state(&self, now_ms: u64) -> ClockState {
        match &self.met {
            Some((at_ms, _)) if *at_ms <= self.due_ms => ClockState::Met,
            Some((at_ms, _)) => ClockState::MetLate { over_ms: at_ms - self.due_ms },
            None if self.stopped => ClockState::Stopped,
            None if now_ms <= self.due_ms => ClockState::Running { left_ms: self.due_ms - now_ms },
            None => ClockState::Overdue { over_ms: now_ms - self.due_ms },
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
    fn a_clock_runs_from_knowledge_and_is_met_late_when_it_is() {
        let due_ms = 10 + ClockKind::Nis2EarlyWarning.limit_ms();
        let mut clock = Clock {
            kind: ClockKind::Nis2EarlyWarning,
            subject: "csirt".into(),
            aware_ms: 10,
            due_ms,
            met: None,
            stopped: false,
        };
        assert_eq!(clock.state(due_ms), ClockState::Running { left_ms: 0 });
        assert_eq!(clock.state(due_ms + 1), ClockState::Overdue { over_ms: 1 });
        clock.met = Some((due_ms + 5, "A-1".into()));
        assert_eq!(clock.state(due_ms + 9), ClockState::MetLate { over_ms: 5 });
        clock.met = Some((due_ms, "A-1".into()));
        assert_eq!(clock.state(due_ms + 9), ClockState::Met);
    }

    #[test]
    fn no_contract_extends_what_the_law_gives() {
        assert!(!ClockKind::Nis2EarlyWarning.admits(25 * HOUR_MS));
        assert!(!ClockKind::GdprAuthority.admits(73 * HOUR_MS));
        assert!(ClockKind::ProcessorNotice.admits(48 * HOUR_MS));
        assert!(!ClockKind::ProcessorNotice.admits(0));
    }
}
