//! Error responses for the OpenAPI document: each status with the types of its problems.

use http::StatusCode;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::schema::{Object, Type};
use utoipa::openapi::{ContentBuilder, Header, OpenApi, Ref, RefOr, Response, ResponseBuilder};

/// The operations that can return a status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum When {
    /// All operations.
    Always,
    /// Operations that need a session, and the login.
    Session,
    /// Operations that name an object in the path, in the body or as `tenant` in the query.
    Named,
    /// Operations with a body.
    Body,
    /// Operations that change something.
    Change,
    /// Operations that accept `If-Match` or `If-None-Match`, and transactions.
    Condition,
    /// Operations that accept `Holdfast-Session`.
    Seen,
}

/// The statuses, the names of their responses, the operations that return them, and the descriptions.
const REFUSALS: [(u16, &str, When, &str); 15] = [
    (400, "Malformed", When::Always, "The request is not well-formed HTTP or JSON: `malformed`."),
    (
        401,
        "Unauthenticated",
        When::Session,
        "There is no valid session: `session-missing`, `session-invalid`, `session-expired`, `session-ip-mismatch`, \
         `session-revoked`, `credentials-refused`, `mfa-required`.",
    ),
    (403, "Forbidden", When::Session, "The session lacks the permission: `forbidden`, `must-change-password`."),
    (404, "NotFound", When::Named, "The resource does not exist, or belongs to another tenant: `not-found`."),
    (409, "Conflict", When::Change, "The request conflicts with the current state: `conflict`."),
    (
        410,
        "LostWrites",
        When::Seen,
        "Writes that the client has seen were lost with a region: `lost-writes`. The requested changes have expired: \
         `changes-gone`.",
    ),
    (412, "PreconditionFailed", When::Condition, "The ETag does not match: `precondition-failed`."),
    (413, "TooLarge", When::Body, "Over `max_bytes`, uncompressed: `too-large`."),
    (415, "UnsupportedMediaType", When::Body, "Wrong content type or coding: `unsupported-media-type`."),
    (422, "Invalid", When::Always, "`violations` lists what is wrong: `invalid`, `idempotency-reuse`."),
    (425, "Behind", When::Seen, "This region has not caught up with the consistency token: `behind`."),
    (428, "PreconditionRequired", When::Condition, "Send `If-Match`: `precondition-required`."),
    (429, "TooMany", When::Always, "Retry after `Retry-After`: `too-many-requests`."),
    (500, "Internal", When::Always, "An internal error; the node's log has the cause: `internal`."),
    (
        503,
        "Unavailable",
        When::Always,
        "Temporarily unavailable: `no-quorum`, `rpo-guard`, `shutting-down`, `starting`, `provider`; after `timeout` \
         the outcome is unknown.",
    ),
];

/// Adds the error responses to every operation.
pub(crate) fn add(document: &mut OpenApi) {
    let components = document.components.get_or_insert_default();
    for (status, name, _, description) in REFUSALS {
        components.responses.insert(name.to_owned(), RefOr::T(problem(status, description)));
    }
    for (path, item) in &mut document.paths.paths {
        let operations = [
            (false, &mut item.get),
            (true, &mut item.put),
            (true, &mut item.post),
            (true, &mut item.delete),
            (true, &mut item.patch),
        ];
        for (is_change, operation) in operations {
            let Some(operation) = operation else { continue };
            for (status, name, when, _) in REFUSALS {
                if applies(when, path, is_change, operation) {
                    let reference = RefOr::Ref(Ref::from_response_name(name));
                    operation.responses.responses.insert(status.to_string(), reference);
                }
            }
            // Statuses that later versions may add have the same form.
            let other = problem(0, "Problem details");
            operation.responses.responses.insert("default".to_owned(), RefOr::T(other));
            describe(operation);
        }
    }
}

fn applies(when: When, path: &str, is_change: bool, operation: &Operation) -> bool {
    let has = |place: ParameterIn, names: &[&str]| {
        operation.parameters.iter().flatten().any(|parameter| match parameter {
            RefOr::T(parameter) => parameter.parameter_in == place && names.contains(&parameter.name.as_str()),
            RefOr::Ref(_) => false,
        })
    };
    let has_session = operation.security.iter().flatten().any(|security| *security != Default::default());
    match when {
        When::Always => true,
        When::Session => has_session || path.starts_with("/v1/sessions"),
        When::Named => path.contains('{') || operation.request_body.is_some() || has(ParameterIn::Query, &["tenant"]),
        When::Body => operation.request_body.is_some(),
        When::Change => is_change,
        When::Condition => has(ParameterIn::Header, &["If-Match", "If-None-Match"]) || path.ends_with("/transactions"),
        When::Seen => has(ParameterIn::Header, &["Holdfast-Session"]),
    }
}

fn problem(status: u16, description: &str) -> Response {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    let response = ResponseBuilder::new().description(description).content("application/problem+json", content);
    match status {
        425 | 429 | 503 => response.header("Retry-After", Header::new(Object::with_type(Type::Integer))),
        _ => response,
    }
    .build()
}

/// Adds missing descriptions of responses, which OpenAPI requires: the reason phrase of the status.
fn describe(operation: &mut Operation) {
    for (status, response) in &mut operation.responses.responses {
        let RefOr::T(response) = response else { continue };
        if response.description.is_empty() {
            let status = status.parse().ok().and_then(|status| StatusCode::from_u16(status).ok());
            response.description = status.and_then(|status| status.canonical_reason()).unwrap_or("Answer").to_owned();
        }
    }
}
