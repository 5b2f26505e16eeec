//! The errors of S3, and the code of each error of a node.

use crate::headers;
use api::{AuthFailure, Problem};
use http::StatusCode;
use recordings::Error;
use s3s::{S3Error, S3ErrorCode as Code};
use std::borrow::Cow;

pub type Result<T, E = EndpointError> = std::result::Result<T, E>;

/// An error of S3, into which `?` converts those of a node.
#[derive(Debug)]
pub struct EndpointError(pub S3Error);

impl EndpointError {
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self(S3Error::with_message(code, message))
    }

    /// Returns an error whose code `s3s` does not list.
    pub fn custom(code: &'static str, status: StatusCode, message: impl Into<Cow<'static, str>>) -> Self {
        let mut error = S3Error::with_message(Code::Custom(code.into()), message);
        error.set_status_code(status);
        Self(error)
    }

    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        let mut header_map = self.0.headers().cloned().unwrap_or_default();
        headers::set(&mut header_map, name, value);
        self.0.set_headers(header_map);
        self
    }

    fn with_delete_marker(self, version_id: &str) -> Self {
        self.with_header("x-amz-delete-marker", "true").with_header("x-amz-version-id", version_id)
    }
}

impl From<EndpointError> for S3Error {
    fn from(failure: EndpointError) -> Self {
        failure.0
    }
}

impl From<Error> for EndpointError {
    fn from(error: Error) -> Self {
        let text = error.to_string();
        let code = match error {
            Error::Problem(problem) => return problem.into(),
            Error::NoSuchKey { marker: Some(id) } => return Self::new(Code::NoSuchKey, text).with_delete_marker(&id),
            Error::NoSuchKey { marker: None } => {
                return Self::new(Code::NoSuchKey, text).with_header("x-amz-delete-marker", "false");
            }
            Error::DeleteMarker(id) => return Self::new(Code::MethodNotAllowed, text).with_delete_marker(&id),
            Error::DiskFull => return Self::custom("InsufficientStorage", StatusCode::INSUFFICIENT_STORAGE, text),
            Error::OverQuota => return Self::custom("QuotaExceeded", StatusCode::FORBIDDEN, text),
            Error::InvalidTag => Code::InvalidTag,
            Error::NoSuchBucket => Code::NoSuchBucket,
            Error::NoSuchVersion => Code::NoSuchVersion,
            Error::NoSuchUpload => Code::NoSuchUpload,
            Error::BucketExists => Code::BucketAlreadyOwnedByYou,
            Error::NameTaken => Code::BucketAlreadyExists,
            Error::BucketNotEmpty => Code::BucketNotEmpty,
            Error::InvalidBucketName(_) => Code::InvalidBucketName,
            Error::InvalidBucketState(_) => Code::InvalidBucketState,
            Error::NameTooLong => Code::KeyTooLongError,
            Error::MetadataTooLarge => Code::MetadataTooLarge,
            Error::Invalid(_) => Code::InvalidArgument,
            Error::InvalidPart(_) => Code::InvalidPart,
            Error::InvalidPartOrder => Code::InvalidPartOrder,
            Error::PartTooSmall(_) => Code::EntityTooSmall,
            Error::TooLarge => Code::EntityTooLarge,
            Error::PreconditionFailed => Code::PreconditionFailed,
            Error::ObjectLockDisabled => Code::InvalidRequest,
            Error::Locked(_) => Code::AccessDenied,
        };
        Self::new(code, text)
    }
}

impl From<Problem> for EndpointError {
    fn from(problem: Problem) -> Self {
        let failure = match &problem {
            Problem::Unauthenticated(reason) => unauthenticated(*reason),
            Problem::Invalid { violations } => {
                let messages: Vec<&str> = violations.iter().map(|violation| violation.message.as_str()).collect();
                Self::new(Code::InvalidArgument, messages.join("; "))
            }
            other => Self::new(code_for_status(other.status()), other.to_string()),
        };
        match problem.retry_after() {
            Some(after) => failure.with_header("retry-after", &after.as_millis().div_ceil(1_000).max(1).to_string()),
            None => failure,
        }
    }
}

fn unauthenticated(reason: AuthFailure) -> EndpointError {
    let (code, detail) = match reason {
        AuthFailure::SessionInvalid => (Code::InvalidAccessKeyId, "was not issued by this cluster"),
        AuthFailure::SessionExpired => (Code::ExpiredToken, "has expired"),
        AuthFailure::SessionIpMismatch => (Code::AccessDenied, "is not valid at this IP address"),
        AuthFailure::SessionUnconfirmed => (Code::AccessDenied, "cannot be confirmed while this region is cut off"),
        _ => (Code::AccessDenied, "belongs to a session, a secret or an account that was revoked"),
    };
    EndpointError::new(code, format!("the access key {detail}: get another with `holdfast s3-credentials`"))
}

fn code_for_status(status: StatusCode) -> Code {
    match status {
        StatusCode::FORBIDDEN => Code::AccessDenied,
        StatusCode::NOT_FOUND => Code::NoSuchResource,
        StatusCode::METHOD_NOT_ALLOWED => Code::MethodNotAllowed,
        StatusCode::CONFLICT => Code::OperationAborted,
        StatusCode::PRECONDITION_FAILED => Code::PreconditionFailed,
        StatusCode::PAYLOAD_TOO_LARGE => Code::EntityTooLarge,
        StatusCode::TOO_MANY_REQUESTS => Code::SlowDown,
        StatusCode::TOO_EARLY | StatusCode::SERVICE_UNAVAILABLE => Code::ServiceUnavailable,
        StatusCode::INTERNAL_SERVER_ERROR => Code::InternalError,
        _ => Code::InvalidRequest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn exhausted_quota_becomes_s3_slow_down_with_retry_after() {
        let problem = Problem::OverQuota { detail: "used up".into(), retry_after: Duration::from_millis(1_200) };
        let EndpointError(error) = Error::Problem(problem).into();
        assert_eq!((error.code(), error.status_code()), (&Code::SlowDown, Some(StatusCode::SERVICE_UNAVAILABLE)));
        assert_eq!(error.headers().unwrap()["retry-after"], "2");
    }
}
