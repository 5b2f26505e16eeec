//! The logs that auditors must review regularly.

use model::duration::DAY_MS;
use serde::{Deserialize, Serialize};

/// A log that is reviewed. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LogKind {
    FailedLogins,
    /// Reads and changes of records.
    AccessLog,
}

impl LogKind {
    pub const ALL: [Self; 2] = [Self::FailedLogins, Self::AccessLog];

    /// Returns the name, as in the API and in the audit log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::FailedLogins => "failed-logins",
            Self::AccessLog => "access-log",
        }
    }

    /// The time between two reviews: a week, or a quarter.
    pub const fn review_interval_ms(self) -> u64 {
        match self {
            Self::FailedLogins => 7 * DAY_MS,
            Self::AccessLog => 91 * DAY_MS,
        }
    }
}
