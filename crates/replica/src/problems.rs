//! Conversion of failures to problems, the errors of the API.

use crate::raft::batch::{COMMAND_BYTES_MAX, ProposeFailed};
use api::problem::{Problem, UnavailableReason};
use std::time::Duration;

/// The time after which a client may try again.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

pub fn failed(failure: ProposeFailed) -> Problem {
    let unavailable = |reason, detail: &str| Problem::unavailable(reason, detail, RETRY_AFTER);
    match failure {
        ProposeFailed::NoLeader => unavailable(
            UnavailableReason::NoQuorum,
            "no majority of this data's replicas can be reached; nothing was done",
        ),
        ProposeFailed::Unknown => unavailable(
            UnavailableReason::Timeout,
            "the request timed out: the outcome is unknown; retry with the same Idempotency-Key",
        ),
        ProposeFailed::TooLarge => Problem::TooLarge { max_bytes: COMMAND_BYTES_MAX as u64 },
        ProposeFailed::Moved => {
            unavailable(UnavailableReason::Moved, "the tenant is moving to other nodes; nothing was done")
        }
        ProposeFailed::Busy => Problem::TooManyRequests { retry_after: RETRY_AFTER },
        ProposeFailed::Stopped => {
            unavailable(UnavailableReason::ShuttingDown, "the node is stopping; nothing was done")
        }
    }
}

/// Converts a failed proposal to the control group, which needs a majority of the nodes of all regions.
pub fn failed_in_control(failure: ProposeFailed) -> Problem {
    if failure != ProposeFailed::NoLeader {
        return failed(failure);
    }
    let detail = "tenants, tables and users change only while a majority of the nodes of all regions can be reached; \
                  nothing was done";
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}

/// Logs a defect and returns a problem without details.
pub fn internal(what: &str, error: &dyn std::fmt::Display) -> Problem {
    tracing::error!(%error, "{what}");
    Problem::Internal
}

/// Returns the problem for a cluster that has not been set up yet.
pub fn starting() -> Problem {
    Problem::unavailable(UnavailableReason::Starting, "the control plane has not started yet", RETRY_AFTER)
}
