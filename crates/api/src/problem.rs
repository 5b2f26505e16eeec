//! Errors of the API, as RFC 9457 problem details.

use identity::SessionError;
use identity::scim::ScimError;
use serde::Serialize;
use std::time::Duration;
use utoipa::ToSchema;

/// A fault in a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Violation {
    /// The position of the fault: a JSON path, a header or a query parameter.
    pub at: String,
    /// The description of the fault.
    pub message: String,
}

/// The reason why a request is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthFailure {
    /// The request has no bearer token.
    SessionMissing,
    /// The token was not issued by this cluster.
    SessionInvalid,
    /// The session has expired.
    SessionExpired,
    /// The session began at another address.
    SessionIpMismatch,
    /// The session was ended.
    SessionRevoked,
    /// The service account is disabled, or its secret was revoked.
    SecretRevoked,
    /// The session began in another region, and this one is cut off.
    SessionUnconfirmed,
    /// The login or the password is wrong; the response does not tell which.
    CredentialsRefused,
    /// A passkey or the assertion of an identity provider is refused, for this reason.
    ProofRefused(&'static str),
    /// The account has a passkey and no one-time codes.
    PasskeyRequired,
    /// A one-time code is needed but missing.
    MfaRequired,
    /// The one-time code is wrong.
    CodeWrong {
        /// The node's clock, in Unix milliseconds: codes depend on the time.
        now_ms: u64,
    },
    /// The one-time code has expired.
    CodeLate {
        /// The time since it expired, in seconds.
        seconds: u64,
    },
    /// The one-time code was used before.
    CodeUsed,
}

/// The reason why the service is temporarily unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnavailableReason {
    /// No leader, or no majority reachable in time. The outcome of a write is unknown only if `detail` says so.
    NoQuorum,
    /// Other regions lag so far behind that more writes would violate the recovery point objective.
    RpoGuard,
    /// The node is stopping; other nodes still serve requests.
    ShuttingDown,
    /// The node is starting.
    Starting,
    /// The request took too long. The outcome of a write is unknown: retry with the same `Idempotency-Key`.
    Timeout,
    /// The region has lost data, and has not got it back. Nothing was done.
    DataMissing,
    /// An identity provider cannot be reached.
    Provider,
    /// The tenant is moving within its region, and nothing was done. Clients see it as `no-quorum`, which all retry.
    Moved,
}

/// An error of a request. Each has a stable type and status.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Problem {
    /// 400: malformed HTTP or JSON.
    #[error("{detail}")]
    Malformed {
        /// The description of the error.
        detail: String,
    },
    /// 401.
    #[error("{0:?}")]
    Unauthenticated(AuthFailure),
    /// 403: the session lacks a permission.
    #[error("{detail}")]
    Forbidden {
        /// The missing permission.
        detail: String,
    },
    /// 403: the password must be changed first.
    #[error("the password must be changed first: PUT /v1/me/password")]
    MustChangePassword,
    /// 403: in strict mode a second person has to approve the request, which can then be repeated.
    #[error("this needs a second person: an approver runs `holdfast proposals approve {proposal}`, then you repeat it")]
    ApprovalRequired {
        /// The number of the proposal.
        proposal: u64,
    },
    /// 403: the tenant's processing agreement or its register does not allow it.
    #[error("{detail}")]
    NotInstructed {
        /// The missing instruction, registration or acknowledgement.
        detail: String,
    },
    /// 404: unknown, or of another tenant.
    #[error("there is no such {object}")]
    NotFound {
        /// The kind of object: `tenant`, `table`, `record`, …
        object: &'static str,
    },
    /// 405.
    #[error("this method is not allowed here")]
    MethodNotAllowed,
    /// 409: an object of this name exists, or the state of the object does not allow the change.
    #[error("{detail}")]
    Conflict {
        /// The exact conflict.
        detail: String,
    },
    /// 422: the idempotency key was used for another request.
    #[error("this Idempotency-Key was used for another request")]
    IdempotencyReuse,
    /// 410: writes that the consistency token covers were lost with a region.
    #[error("writes this session had seen were lost with region {region}")]
    LostWrites {
        /// The region.
        region: String,
        /// A consistency token without the lost writes, to continue with.
        repaired: String,
    },
    /// 410: the changes after a consumer's position have expired, or the position is of an earlier table of this name.
    #[error(
        "the changes after this position have expired, the table was replaced, or its records look different without a \
         change, as after a restriction: read the records again, and follow from the position in that response"
    )]
    ChangesGone,
    /// 412.
    #[error("ETag does not match: read the resource again")]
    PreconditionFailed {
        /// The index of the operation, if the request is a transaction.
        operation: Option<usize>,
    },
    /// 412: the condition on the record's values does not hold.
    #[error("the record does not match the filter in 'if'")]
    FilterMismatch,
    /// The error of one operation of a transaction.
    #[error("operations[{operation}]: {problem}")]
    InOperation {
        /// The index of the operation.
        operation: usize,
        /// The error.
        problem: Box<Problem>,
    },
    /// 413.
    #[error("the request is larger than {max_bytes} bytes")]
    TooLarge {
        /// The size limit, in bytes.
        max_bytes: u64,
    },
    /// 415.
    #[error("the content type must be {expected}")]
    UnsupportedMediaType {
        /// The expected content type.
        expected: &'static str,
    },
    /// 415: the body is compressed with an unsupported method.
    #[error("the content encoding is not supported: send the body uncompressed, or with Content-Encoding: gzip")]
    UnsupportedCoding,
    /// 422: well-formed, but not acceptable.
    #[error("the request is not valid")]
    Invalid {
        /// The invalid parts of the request.
        violations: Vec<Violation>,
    },
    /// 425: this region does not have everything yet that the consistency token covers.
    #[error("this region has not caught up with the consistency token: retry later")]
    Behind {
        /// The missing changes: for each origin the required and the available sequence number.
        missing: Vec<MissingSequence>,
        /// The time after which to retry.
        retry_after: Duration,
    },
    /// 428: the object to create exists.
    #[error("it already exists: send If-Match with its ETag, or * to overwrite")]
    PreconditionRequired,
    /// 428: a change without a precondition.
    #[error("a precondition is required: send If-Match with its ETag, or * to overwrite")]
    PreconditionMissing,
    /// 429.
    #[error("too many requests")]
    TooManyRequests {
        /// The time after which to retry.
        retry_after: Duration,
    },
    /// 429: the tenant has used up its quota.
    #[error("{detail}")]
    OverQuota {
        /// The limit.
        detail: String,
        /// The time after which to retry.
        retry_after: Duration,
    },
    /// 500: a bug. The details are in the log under the request's id, never in the response.
    #[error("internal error: the node's log has the cause under this request's id")]
    Internal,
    /// 503.
    #[error("{detail}")]
    Unavailable {
        /// The reason.
        reason: UnavailableReason,
        /// Details.
        detail: String,
        /// The time after which to retry.
        retry_after: Duration,
    },
}

/// Changes that a consistency token covers and this region does not have yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = Missing)]
pub struct MissingSequence {
    /// The origin of the changes: region and incarnation, such as `r1.0`.
    pub origin: String,
    /// The last sequence number that the session has seen.
    pub wanted: u64,
    /// The last sequence number that this region has.
    pub known: u64,
}

impl Problem {
    /// Returns a 400 with details.
    pub fn malformed(detail: impl Into<String>) -> Self {
        Self::Malformed { detail: detail.into() }
    }
    /// Returns a 401 for a missing bearer token.
    pub const fn unauthenticated() -> Self {
        Self::Unauthenticated(AuthFailure::SessionMissing)
    }
    /// Returns a 403 with the missing permission.
    pub fn forbidden(detail: impl Into<String>) -> Self {
        Self::Forbidden { detail: detail.into() }
    }
    /// Returns a 404 for an object that does not exist or belongs to another tenant.
    pub const fn not_found(object: &'static str) -> Self {
        Self::NotFound { object }
    }
    /// Returns a 409 with the conflict.
    pub fn conflict(detail: impl Into<String>) -> Self {
        Self::Conflict { detail: detail.into() }
    }
    /// Returns a 422 with one violation.
    pub fn invalid(at: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Invalid { violations: vec![Violation { at: at.into(), message: message.into() }] }
    }
    /// Adds the index of the operation that caused the error, if there is one.
    #[must_use]
    pub fn in_operation(self, operation: Option<usize>) -> Self {
        match operation {
            Some(operation) => Self::InOperation { operation, problem: Box::new(self) },
            None => self,
        }
    }
    /// Returns a 503.
    pub fn unavailable(reason: UnavailableReason, detail: impl Into<String>, retry_after: Duration) -> Self {
        Self::Unavailable { reason, detail: detail.into(), retry_after }
    }
}

impl From<SessionError> for Problem {
    fn from(error: SessionError) -> Self {
        Self::Unauthenticated(match error {
            SessionError::Malformed | SessionError::UnknownKey => AuthFailure::SessionInvalid,
            SessionError::Expired(_) => AuthFailure::SessionExpired,
            SessionError::AddressMismatch(_) => AuthFailure::SessionIpMismatch,
            SessionError::Revoked(_) | SessionError::AccountDisabled(_) => AuthFailure::SessionRevoked,
        })
    }
}

/// The result of a handler.
pub type ApiResult<T> = Result<T, Problem>;

/// Puts the `scimType` into the violation's `at`.
impl From<ScimError> for Problem {
    fn from(error: ScimError) -> Self {
        Self::invalid(error.kind, error.detail)
    }
}
