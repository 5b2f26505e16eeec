//! The operations of clients with their outcomes. Checkers use no other evidence.

use serde::Serialize;

/// The outcome of an operation, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationOutcome {
    /// The operation was acknowledged.
    Ok,
    /// The operation was certainly not carried out.
    Failed,
    /// The outcome is unknown and stays so.
    Unknown,
}

/// The kind of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// Creates a new record.
    Create {
        /// The key, used once.
        key: String,
    },
    /// Sets a register that only its home region writes. Values are unique.
    RegisterWrite {
        /// The register.
        key: String,
        /// The written value.
        value: u64,
    },
    /// Reads such a register, linearizably.
    RegisterRead {
        /// The register.
        key: String,
        /// The value; `None` if it is unchanged since its creation.
        value: Option<u64>,
    },
    /// Sets a field that every region writes. The last writer wins.
    HotWrite {
        /// The record.
        key: String,
        /// The written value.
        value: u64,
    },
    /// Adds one to a counter that every region uses.
    Add {
        /// The counter.
        key: String,
    },
    /// Writes the next number of a session that moves between regions.
    RoamWrite {
        /// The session's record, which no other session writes.
        key: String,
        /// The number, one more than before.
        value: u64,
    },
    /// Reads the number of a session in another region, with the session's token.
    RoamRead {
        /// The session's record.
        key: String,
        /// The number; `None` if there is no record.
        value: Option<u64>,
    },
}

impl OperationKind {
    /// Returns the record's key.
    pub fn key(&self) -> &str {
        match self {
            Self::Create { key }
            | Self::RegisterWrite { key, .. }
            | Self::RegisterRead { key, .. }
            | Self::HotWrite { key, .. }
            | Self::Add { key }
            | Self::RoamWrite { key, .. }
            | Self::RoamRead { key, .. } => key,
        }
    }

    /// Whether the operation changes data.
    pub const fn is_write(&self) -> bool {
        !matches!(self, Self::RegisterRead { .. } | Self::RoamRead { .. })
    }
}

/// An operation of a client. Times are microseconds since the run began, on one monotonic clock.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Operation {
    /// The kind.
    pub act: OperationKind,
    /// The region of the client.
    pub home: usize,
    /// The region that responded.
    pub served: Option<usize>,
    /// The start time.
    pub invoked_us: u64,
    /// The time of the response, or the time at which the client gave up.
    pub completed_us: u64,
    pub outcome: OperationOutcome,
    /// The server's id of the successful request.
    pub request: Option<String>,
    /// Whether the response is the stored one of an earlier attempt.
    pub is_replayed: bool,
    /// The error of the last failed attempt.
    pub error: Option<String>,
}

impl Operation {
    /// Returns an operation that has started and not completed.
    pub const fn in_flight(act: OperationKind, home: usize, invoked_us: u64) -> Self {
        Self {
            act,
            home,
            served: None,
            invoked_us,
            completed_us: u64::MAX,
            outcome: OperationOutcome::Unknown,
            request: None,
            is_replayed: false,
            error: None,
        }
    }
    /// Whether the operation was acknowledged.
    pub fn is_ok(&self) -> bool {
        self.outcome == OperationOutcome::Ok
    }
    pub fn is_acknowledged_write(&self) -> bool {
        self.is_ok() && self.act.is_write()
    }
    /// Returns the time from the start to the response.
    pub fn latency_us(&self) -> u64 {
        self.completed_us.saturating_sub(self.invoked_us)
    }
}

/// The numbers of operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OperationCounts {
    pub operations: u64,
    /// Acknowledged operations.
    pub ok: u64,
    /// Operations that were certainly not carried out.
    pub failed: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Acknowledged writes.
    pub writes: u64,
}

impl OperationCounts {
    /// Counts operations.
    pub fn from_operations<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> Self {
        let mut counts = Self::default();
        for operation in operations {
            counts.operations += 1;
            match operation.outcome {
                OperationOutcome::Ok => counts.ok += 1,
                OperationOutcome::Failed => counts.failed += 1,
                OperationOutcome::Unknown => counts.unknown += 1,
            }
            counts.writes += u64::from(operation.is_acknowledged_write());
        }
        counts
    }
}

pub mod fixtures {
    //! Short constructors of operations for the tests of measurements and checkers.

    use super::*;

    pub fn operation(act: OperationKind, invoked_us: u64, completed_us: u64, outcome: OperationOutcome) -> Operation {
        Operation {
            act,
            home: 0,
            served: Some(0),
            invoked_us,
            completed_us,
            outcome,
            request: None,
            is_replayed: false,
            error: None,
        }
    }
    pub fn write(value: u64, invoked_us: u64, completed_us: u64) -> Operation {
        operation(
            OperationKind::RegisterWrite { key: "r".into(), value },
            invoked_us,
            completed_us,
            OperationOutcome::Ok,
        )
    }
    pub fn unacknowledged_write(value: u64, invoked_us: u64) -> Operation {
        operation(
            OperationKind::RegisterWrite { key: "r".into(), value },
            invoked_us,
            invoked_us + 5,
            OperationOutcome::Unknown,
        )
    }
    pub fn read(value: Option<u64>, invoked_us: u64, completed_us: u64) -> Operation {
        operation(
            OperationKind::RegisterRead { key: "r".into(), value },
            invoked_us,
            completed_us,
            OperationOutcome::Ok,
        )
    }
    pub fn create(key: &str, completed_us: u64, outcome: OperationOutcome) -> Operation {
        operation(OperationKind::Create { key: key.into() }, completed_us.saturating_sub(1), completed_us, outcome)
    }
}
