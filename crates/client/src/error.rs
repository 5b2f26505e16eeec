//! Errors: refusals with their reason, and the two ways of getting no answer.

use http::StatusCode;
use serde::{Deserialize, Deserializer};
use std::fmt;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request was refused.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// No node answered in time. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// The answer to a write was lost, and no node can tell whether it took effect. Read before you repeat it.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// An answer has another form than expected.
    #[error("the response cannot be parsed: {0}")]
    Unreadable(String),
    /// An address, a certificate or a value cannot be used. Nothing was sent.
    #[error("{0}")]
    Settings(String),
}

impl Error {
    /// Returns the kind of problem, if the request was refused.
    pub fn kind(&self) -> Option<Kind> {
        match self {
            Self::Refused(problem) => Some(problem.kind),
            _ => None,
        }
    }

    /// Returns the status of the answer, if the request was refused.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused(problem) => Some(problem.status),
            _ => None,
        }
    }
}

/// The kinds of problems: the last part of their `type`. They are stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "the API document describes them")]
pub enum Kind {
    Malformed,
    SessionMissing,
    SessionInvalid,
    SessionExpired,
    SessionIpMismatch,
    SessionRevoked,
    CredentialsRefused,
    MfaRequired,
    Forbidden,
    MustChangePassword,
    NotFound,
    MethodNotAllowed,
    Conflict,
    LostWrites,
    ChangesGone,
    PreconditionFailed,
    PreconditionRequired,
    TooLarge,
    UnsupportedMediaType,
    Invalid,
    IdempotencyReuse,
    Behind,
    TooManyRequests,
    Internal,
    NoQuorum,
    RpoGuard,
    ShuttingDown,
    Starting,
    Timeout,
    Provider,
    /// In strict mode a second person has to approve the request first; `detail` names the proposal.
    ApprovalRequired,
    /// The tenant's processing agreement or its register does not allow it.
    NotInstructed,
    /// The region has lost this data, and has not got it back.
    DataMissing,
    /// A kind of a later version, or an answer from something between this client and the cluster.
    #[default]
    #[serde(other)]
    Other,
}

/// A refusal (RFC 9457). `kind` is for programs, `detail` for people.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The kind of problem.
    #[serde(rename = "type", deserialize_with = "deserialize_kind")]
    pub kind: Kind,
    /// The status of the answer.
    #[serde(skip)]
    pub status: StatusCode,
    /// The name of the status, unless something between this client and the cluster answered.
    pub title: String,
    /// The explanation.
    pub detail: String,
    /// The faults of the request.
    #[serde(deserialize_with = "deserialize_violations")]
    pub violations: Vec<Violation>,
    /// The operation of a transaction that was refused, from 0.
    pub operation: Option<usize>,
    /// The kind of object that was not found, such as `table` or `record`.
    pub object: Option<String>,
}

impl Problem {
    /// Whether a record is missing, and not its table or tenant. The first release says so in `detail` only.
    pub(crate) fn is_missing_record(&self) -> bool {
        self.kind == Kind::NotFound && self.object.as_deref().or(self.detail.rsplit(' ').next()) == Some("record")
    }
}

/// A fault of a request.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Violation {
    /// The place of the fault: a JSON path, a header or a query parameter.
    pub at: String,
    /// The description of the fault.
    pub message: String,
}

fn deserialize_kind<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Kind, D::Error> {
    let uri = String::deserialize(deserializer)?;
    let name = uri.rsplit('/').next().unwrap_or_default();
    Kind::deserialize(serde::de::value::StrDeserializer::<D::Error>::new(name))
}

fn deserialize_violations<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Violation>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.status)?;
        // Most titles only repeat the status.
        let title = Some(&self.title).filter(|title| Some(title.as_str()) != self.status.canonical_reason());
        for text in title.into_iter().chain([&self.detail]).filter(|text| !text.is_empty()) {
            write!(f, " {text}")?;
        }
        self.violations.iter().try_for_each(|violation| write!(f, "; {}: {}", violation.at, violation.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::Answer;
    use bytes::Bytes;
    use http::HeaderMap;

    fn parse_problem(status: u16, body: &'static str) -> Problem {
        let status = StatusCode::from_u16(status).unwrap();
        Problem::from_answer(&Answer { status, headers: HeaderMap::new(), body: Bytes::from_static(body.as_bytes()) })
    }

    #[test]
    fn any_error_response_body_parses_into_displayable_problem() {
        let invalid = r#"{"type":"https://holdfast.dev/problems/invalid","title":"Unprocessable Entity","status":422,
            "detail":"the request is not valid","violations":[{"at":"limit","message":"1 to 500"}]}"#;
        let problem = parse_problem(422, invalid);
        assert_eq!(problem.kind, Kind::Invalid);
        assert_eq!(problem.to_string(), "422 Unprocessable Entity: the request is not valid; limit: 1 to 500");
        let unknown_kind =
            parse_problem(409, r#"{"type":"https://holdfast.dev/problems/new","violations":null,"detail":"so"}"#);
        assert_eq!((unknown_kind.kind, unknown_kind.to_string().as_str()), (Kind::Other, "409 Conflict: so"));
        assert_eq!(parse_problem(502, "<html>").to_string(), "502 Bad Gateway:");
    }

    #[test]
    fn client_knows_every_problem_kind_in_openapi_document() {
        let document = std::fs::read_to_string("../api/openapi.json").unwrap();
        let document: serde_json::Value = serde_json::from_str(&document).unwrap();
        let responses = document["components"]["responses"].as_object().unwrap();
        let mut count = 0;
        for response in responses.values() {
            for name in response["description"].as_str().unwrap().split('`').skip(1).step_by(2) {
                if name.contains(char::is_uppercase) || name.contains('_') || name == "violations" {
                    continue;
                }
                let kind: Kind = serde_json::from_value(name.into()).unwrap();
                assert_ne!(kind, Kind::Other, "{name}");
                count += 1;
            }
        }
        assert!(count > 20, "{count} kinds were found");
    }
}
