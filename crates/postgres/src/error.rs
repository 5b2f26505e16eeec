//! Errors with their SQLSTATE, as PostgreSQL's appendix A lists them.

use pgwire::messages::response::ErrorResponse;
use serde_json::Value;

pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
pub(crate) const NOT_SUPPORTED: &str = "0A000";
pub(crate) const INVALID_ENCODING: &str = "22021";
pub(crate) const INVALID_VALUE: &str = "22023";
pub(crate) const INVALID_BINARY: &str = "22P03";
pub(crate) const READ_ONLY: &str = "25006";
pub(crate) const NO_TRANSACTION: &str = "25P01";
pub(crate) const FAILED_TRANSACTION: &str = "25P02";
pub(crate) const NO_STATEMENT: &str = "26000";
pub(crate) const NOT_AUTHORISED: &str = "28000";
pub(crate) const INVALID_PASSWORD: &str = "28P01";
pub(crate) const NO_PORTAL: &str = "34000";
pub(crate) const NO_SAVEPOINT: &str = "3B001";
pub(crate) const NO_DATABASE: &str = "3D000";
/// Clients retry a transaction that fails with this state.
pub(crate) const SERIALIZATION_FAILURE: &str = "40001";
pub(crate) const SYNTAX_ERROR: &str = "42601";
pub(crate) const NO_OBJECT: &str = "42704";
pub(crate) const DUPLICATE_PORTAL: &str = "42P03";
pub(crate) const DUPLICATE_STATEMENT: &str = "42P05";
pub(crate) const OUT_OF_MEMORY: &str = "53200";
pub(crate) const TOO_MANY_CONNECTIONS: &str = "53300";
pub(crate) const LIMIT_EXCEEDED: &str = "54000";
pub(crate) const CANCELLED: &str = "57014";
pub(crate) const SHUTDOWN: &str = "57P01";
pub(crate) const IDLE_TIMEOUT: &str = "57P05";
pub(crate) const INTERNAL: &str = "XX000";

/// The states of the errors of queries, by a part of their message. The first that matches counts.
const SQLSTATE_BY_MESSAGE: [(&str, &str); 29] = [
    ("syntax error", SYNTAX_ERROR),
    ("there is no table", "42P01"),
    ("there is no column", "42703"),
    ("there is no function", "42883"),
    ("the catalog has no", NO_OBJECT),
    ("has no value", "42P02"),
    ("several columns are named", "42702"),
    ("is not supported", NOT_SUPPORTED),
    ("must be in GROUP BY", "42803"),
    ("an aggregate cannot be", "42803"),
    ("a window function cannot be", "42P20"),
    ("takes longer than", CANCELLED),
    ("MiB of memory", OUT_OF_MEMORY),
    ("has more than", LIMIT_EXCEEDED),
    ("takes more than", LIMIT_EXCEEDED),
    ("is nested", "54001"),
    ("division by zero", "22012"),
    ("cannot be zero", INVALID_VALUE),
    ("is between 0 and 1", "22003"),
    ("has several rows", "21000"),
    ("date or time is out of range", "22008"),
    ("out of range", "22003"),
    ("is no date or time", "22007"),
    ("is no interval", "22007"),
    ("a text is n", "22P02"),
    ("do not go together", "42804"),
    ("cannot be converted", "42846"),
    ("does not take (", "42883"),
    ("), not (", "42883"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PgError {
    pub(crate) sqlstate: &'static str,
    pub(crate) message: String,
    /// Whether the connection ends.
    pub(crate) is_fatal: bool,
}

pub(crate) type Result<T> = std::result::Result<T, PgError>;

/// PostgreSQL's words, by which drivers know that they have to prepare a statement again.
pub(crate) const CHANGED_TYPE_MESSAGE: &str = "cached plan must not change result type";

impl PgError {
    pub(crate) fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        Self { sqlstate, message: message.into(), is_fatal: false }
    }

    #[must_use]
    pub(crate) fn fatal(self) -> Self {
        Self { is_fatal: true, ..self }
    }

    /// Translates the document of a problem of the API.
    pub(crate) fn from_problem(problem: &Value) -> Self {
        let message = problem["violations"][0]["message"].as_str().or(problem["detail"].as_str()).unwrap_or_default();
        let kind = problem["type"].as_str().and_then(|uri| uri.strip_prefix(api::TYPE_BASE)).unwrap_or_default();
        let sqlstate = match (problem["status"].as_u64().unwrap_or(500), kind) {
            (401, "session-invalid" | "session-missing") => INVALID_PASSWORD,
            (401, _) => NOT_AUTHORISED,
            (403, _) => "42501",
            (404, _) if problem["object"] == "tenant" => NO_DATABASE,
            (404, _) if problem["object"] == "table" => "42P01",
            (404, _) => {
                return Self::new(NOT_SUPPORTED, "the node that has this tenant needs an upgrade for this port");
            }
            (413, _) => LIMIT_EXCEEDED,
            (422, _) if problem["violations"][0]["at"] == "sql" => SQLSTATE_BY_MESSAGE
                .iter()
                .find(|(part, _)| message.contains(part))
                .map_or("42000", |(_, sqlstate)| *sqlstate),
            (429, _) => "53400",
            (425, _) | (503, "timeout") => SERIALIZATION_FAILURE,
            (503, _) => "57P03",
            (400..500, _) => INVALID_VALUE,
            _ => INTERNAL,
        };
        Self { sqlstate, message: message.to_owned(), is_fatal: problem["status"] == 401 }
    }

    pub(crate) fn to_response(&self) -> ErrorResponse {
        let severity = if self.is_fatal { "FATAL" } else { "ERROR" };
        // A zero would end the field, and let the rest pass for further ones.
        let message = self.message.replace('\0', "\\0").chars().take(4_000).collect();
        let mut fields =
            vec![(b'S', severity.into()), (b'V', severity.into()), (b'C', self.sqlstate.into()), (b'M', message)];
        fields.extend((self.message == CHANGED_TYPE_MESSAGE).then(|| (b'R', "RevalidateCachedQuery".into())));
        ErrorResponse::new(fields)
    }
}

impl From<api::Problem> for PgError {
    fn from(problem: api::Problem) -> Self {
        Self::from_problem(&problem.to_document(0))
    }
}

impl From<std::io::Error> for PgError {
    fn from(error: std::io::Error) -> Self {
        Self::new("08006", error.to_string()).fatal()
    }
}
