//! HTTP responses for problems: status, stable type, title and extra members.
//!
//! A problem is stored as an extension of the response until [`crate::guard`], which knows the request's id, writes it.

use crate::problem::{AuthFailure, Problem, UnavailableReason};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// The prefix of the type URI of every problem.
pub const TYPE_BASE: &str = "https://holdfast.dev/problems/";

impl AuthFailure {
    const fn kind(self) -> &'static str {
        match self {
            Self::SessionMissing => "session-missing",
            Self::SessionInvalid => "session-invalid",
            // An unconfirmed session counts as expired, because clients react to this type by logging in again.
            Self::SessionExpired | Self::SessionUnconfirmed => "session-expired",
            Self::SessionIpMismatch => "session-ip-mismatch",
            Self::SessionRevoked | Self::SecretRevoked => "session-revoked",
            Self::CredentialsRefused | Self::ProofRefused(_) => "credentials-refused",
            Self::MfaRequired
            | Self::PasskeyRequired
            | Self::CodeWrong { .. }
            | Self::CodeLate { .. }
            | Self::CodeUsed => "mfa-required",
        }
    }
    fn detail(self) -> String {
        let detail = match self {
            Self::SessionMissing => "log in, and send the token as Authorization: Bearer",
            Self::SessionInvalid => "the token was not issued by this cluster",
            Self::SessionExpired => "the session has expired: log in again, or give the service account a new secret",
            Self::SessionIpMismatch => "the session is bound to another IP address: log in from this one",
            Self::SessionRevoked => "the session was revoked: log in again",
            Self::SecretRevoked => {
                "the service account is disabled, or needs a new owner or secret: see `holdfast service-accounts list`"
            }
            Self::SessionUnconfirmed => "this region is cut off and cannot confirm the session: log in here",
            Self::CredentialsRefused => "the login or password is incorrect",
            Self::ProofRefused(reason) => reason,
            Self::PasskeyRequired => {
                "log in with your passkey, or send a recovery code as totp; for the command line, enrol one-time codes in \
                 the console"
            }
            Self::MfaRequired => {
                "a one-time code is required: send the current code as totp; without a second factor, enrol one first \
                 with PUT /v1/me/second-factor"
            }
            Self::CodeUsed => "the one-time code was used before: wait for the next one",
            Self::CodeLate { seconds } => {
                return format!(
                    "the one-time code expired {seconds} seconds ago: send the current code, or correct your \
                     authenticator's clock"
                );
            }
            Self::CodeWrong { now_ms } => {
                let seconds = now_ms / 1000;
                let hours = seconds / 3600 % 24;
                let minutes = seconds / 60 % 60;
                return format!(
                    "the one-time code is wrong; the server's time is {hours:02}:{minutes:02}:{:02} UTC: check your \
                     authenticator's clock",
                    seconds % 60
                );
            }
        };
        detail.to_owned()
    }
}

impl UnavailableReason {
    const fn kind(self) -> &'static str {
        match self {
            Self::NoQuorum | Self::Moved => "no-quorum",
            Self::RpoGuard => "rpo-guard",
            Self::ShuttingDown => "shutting-down",
            Self::DataMissing => "data-missing",
            Self::Starting => "starting",
            Self::Timeout => "timeout",
            Self::Provider => "provider",
        }
    }
}

impl Problem {
    /// The HTTP status.
    pub const fn status(&self) -> StatusCode {
        match self {
            Self::Malformed { .. } => StatusCode::BAD_REQUEST,
            Self::Unauthenticated(_) => StatusCode::UNAUTHORIZED,
            Self::Forbidden { .. }
            | Self::MustChangePassword
            | Self::ApprovalRequired { .. }
            | Self::NotInstructed { .. } => StatusCode::FORBIDDEN,
            Self::NotFound { .. } => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::Conflict { .. } => StatusCode::CONFLICT,
            Self::LostWrites { .. } | Self::ChangesGone => StatusCode::GONE,
            Self::PreconditionFailed { .. } | Self::FilterMismatch => StatusCode::PRECONDITION_FAILED,
            Self::InOperation { problem, .. } => problem.status(),
            Self::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType { .. } | Self::UnsupportedCoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Invalid { .. } | Self::IdempotencyReuse => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Behind { .. } => StatusCode::TOO_EARLY,
            Self::PreconditionRequired | Self::PreconditionMissing => StatusCode::PRECONDITION_REQUIRED,
            Self::TooManyRequests { .. } | Self::OverQuota { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// The last part of the type URI: stable, for programs.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Malformed { .. } => "malformed",
            Self::Unauthenticated(reason) => reason.kind(),
            Self::Forbidden { .. } => "forbidden",
            Self::MustChangePassword => "must-change-password",
            Self::ApprovalRequired { .. } => "approval-required",
            Self::NotInstructed { .. } => "not-instructed",
            Self::NotFound { .. } => "not-found",
            Self::MethodNotAllowed => "method-not-allowed",
            Self::Conflict { .. } => "conflict",
            Self::IdempotencyReuse => "idempotency-reuse",
            Self::LostWrites { .. } => "lost-writes",
            Self::ChangesGone => "changes-gone",
            Self::PreconditionFailed { .. } | Self::FilterMismatch => "precondition-failed",
            Self::InOperation { problem, .. } => problem.kind(),
            Self::TooLarge { .. } => "too-large",
            Self::UnsupportedMediaType { .. } | Self::UnsupportedCoding => "unsupported-media-type",
            Self::Invalid { .. } => "invalid",
            Self::Behind { .. } => "behind",
            Self::PreconditionRequired | Self::PreconditionMissing => "precondition-required",
            Self::TooManyRequests { .. } | Self::OverQuota { .. } => "too-many-requests",
            Self::Internal => "internal",
            Self::Unavailable { reason, .. } => reason.kind(),
        }
    }

    /// The time after which to retry, if a retry can help.
    pub const fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Behind { retry_after, .. }
            | Self::TooManyRequests { retry_after }
            | Self::OverQuota { retry_after, .. }
            | Self::Unavailable { retry_after, .. } => Some(*retry_after),
            _ => None,
        }
    }

    fn add_members(&self, members: &mut Map<String, Value>) {
        let (name, value) = match self {
            Self::Invalid { violations } => ("violations", json!(violations)),
            Self::Behind { missing, .. } => ("missing", json!(missing)),
            Self::NotFound { object } => ("object", json!(object)),
            Self::LostWrites { repaired, .. } => ("repaired", json!(repaired)),
            Self::PreconditionFailed { operation: Some(operation) } | Self::InOperation { operation, .. } => {
                ("operation", json!(operation))
            }
            Self::ApprovalRequired { proposal } => ("proposal", json!(proposal)),
            Self::TooLarge { max_bytes } => ("max_bytes", json!(max_bytes)),
            _ => return,
        };
        members.insert(name.into(), value);
    }

    /// Returns the JSON document for the request with this id.
    pub fn to_document(&self, request_id: u128) -> Value {
        let status = self.status();
        let detail = match self {
            Self::Unauthenticated(reason) => reason.detail(),
            other => other.to_string(),
        };
        let mut members = Map::new();
        members.insert("type".into(), format!("{TYPE_BASE}{}", self.kind()).into());
        members.insert("title".into(), status.canonical_reason().unwrap_or("Error").into());
        members.insert("status".into(), status.as_u16().into());
        members.insert("detail".into(), detail.into());
        members.insert("instance".into(), format!("urn:holdfast:request:{request_id:032x}").into());
        if let Some(delay) = self.retry_after() {
            members.insert("retry_after_ms".into(), u64::try_from(delay.as_millis()).unwrap_or(u64::MAX).into());
        }
        self.add_members(&mut members);
        Value::Object(members)
    }

    /// Writes the document into a response.
    pub fn write_to(&self, response: &mut Response, request_id: u128) {
        *response.status_mut() = self.status();
        *response.body_mut() = Body::from(self.to_document(request_id).to_string());
        let headers = response.headers_mut();
        headers.remove(http::header::CONTENT_LENGTH);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if matches!(self, Self::Unauthenticated(_)) {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if *self == Self::UnsupportedCoding {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        if let Some(delay) = self.retry_after() {
            let seconds = delay.as_secs() + u64::from(delay.subsec_nanos() > 0);
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds.max(1)));
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = self.status().into_response();
        response.extensions_mut().insert(self);
        response
    }
}
