//! Conversion of failures to problems, the errors of the API.

use crate::raft::batch::{COMMAND_BYTES_MAX, SubmitError};
use api::problem::{Problem, UnavailableReason};
use std::time::Duration;

/// The time after which a client may try again.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

pub fn submit_problem(error: SubmitError) -> Problem {
    let unavailable = |reason, detail: &str| Problem::unavailable(reason, detail, RETRY_AFTER);
    match error {
        SubmitError::NoLeader => unavailable(
            UnavailableReason::NoQuorum,
            "no majority of this data's replicas can be reached; nothing was done",
        ),
        SubmitError::OutcomeUnknown => unavailable(
            UnavailableReason::Timeout,
            "the request timed out: the outcome is unknown; retry with the same Idempotency-Key",
        ),
        SubmitError::TooLarge => Problem::TooLarge { max_bytes: COMMAND_BYTES_MAX as u64 },
        SubmitError::Moved => {
            unavailable(UnavailableReason::Moved, "the tenant is moving to other nodes; nothing was done")
        }
        SubmitError::Busy => Problem::TooManyRequests { retry_after: RETRY_AFTER },
        SubmitError::Stopped => unavailable(UnavailableReason::ShuttingDown, "the node is stopping; nothing was done"),
    }
}

/// Converts a failed proposal to the control group, which needs a majority of the nodes of all regions.
pub fn control_submit_problem(error: SubmitError) -> Problem {
    if error != SubmitError::NoLeader {
        return submit_problem(error);
    }
    let detail = "tenants, tables and users change only while a majority of the nodes of all regions can be reached; \
                  nothing was done";
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}

/// Logs a defect and returns a problem without details.
pub fn internal_problem(message: &str, error: &dyn std::fmt::Display) -> Problem {
    tracing::error!(%error, "{message}");
    Problem::Internal
}

/// Returns the problem for a cluster that has not been set up yet.
pub fn starting_problem() -> Problem {
    Problem::unavailable(UnavailableReason::Starting, "the control plane has not started yet", RETRY_AFTER)
}
