//! Error responses for the OpenAPI document: each status with the types of its problems.

use http::StatusCode;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa::openapi::schema::{Object, Type};
use utoipa::openapi::security::SecurityRequirement;
use utoipa::openapi::{ContentBuilder, Header, OpenApi, Ref, RefOr, Response, ResponseBuilder};

/// The operations that can return a status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ErrorScope {
    /// All operations.
    Always,
    /// Operations that need a session, the login, and links, which act as a session.
    Session,
    /// Operations that name an object in the path, in the body or as `tenant` in the query.
    NamedObject,
    /// Operations with a body.
    Body,
    /// Operations that change something, and queries, which may lack their index.
    Mutation,
    /// Operations that accept `If-Match` or `If-None-Match`, and transactions.
    Condition,
    /// Operations that accept `Holdfast-Session`.
    ConsistencyToken,
}

/// The statuses, the names of their responses, the operations that return them, and the descriptions.
const ERRORS: [(u16, &str, ErrorScope, &str); 15] = [
    (400, "Malformed", ErrorScope::Always, "The request is not well-formed HTTP or JSON: `malformed`."),
    (
        401,
        "Unauthenticated",
        ErrorScope::Session,
        "There is no valid session: `session-missing`, `session-invalid`, `session-expired`, `session-ip-mismatch`, \
         `session-revoked`, `credentials-refused`, `mfa-required`.",
    ),
    (
        403,
        "Forbidden",
        ErrorScope::Session,
        "The session lacks the permission: `forbidden`, `must-change-password`, `approval-required`, `not-instructed`.",
    ),
    (
        404,
        "NotFound",
        ErrorScope::NamedObject,
        "The resource does not exist, or belongs to another tenant: `not-found`.",
    ),
    (409, "Conflict", ErrorScope::Mutation, "The request conflicts with the current state: `conflict`."),
    (
        410,
        "LostWrites",
        ErrorScope::ConsistencyToken,
        "Writes that the client has seen were lost with a region: `lost-writes`. The requested changes have expired: \
         `changes-gone`.",
    ),
    (412, "PreconditionFailed", ErrorScope::Condition, "The ETag or the filter does not match: `precondition-failed`."),
    (413, "TooLarge", ErrorScope::Body, "Over `max_bytes`, uncompressed: `too-large`."),
    (415, "UnsupportedMediaType", ErrorScope::Body, "Wrong content type or coding: `unsupported-media-type`."),
    (422, "Invalid", ErrorScope::Always, "`violations` lists what is wrong: `invalid`, `idempotency-reuse`."),
    (
        425,
        "Behind",
        ErrorScope::ConsistencyToken,
        "This region has not caught up with the consistency token: `behind`.",
    ),
    (428, "PreconditionRequired", ErrorScope::Condition, "Send `If-Match`: `precondition-required`."),
    (429, "TooMany", ErrorScope::Always, "Retry after `Retry-After`: `too-many-requests`."),
    (500, "Internal", ErrorScope::Always, "An internal error; the node's log has the cause: `internal`."),
    (
        503,
        "Unavailable",
        ErrorScope::Always,
        "Temporarily unavailable: `no-quorum`, `rpo-guard`, `shutting-down`, `starting`, `provider`, `data-missing`; \
         after `timeout` the outcome is unknown.",
    ),
];

/// Adds the session and the error responses to every operation.
pub(crate) fn add_error_responses(document: &mut OpenApi) {
    let components = document.components.get_or_insert_default();
    for (status, name, _, description) in ERRORS {
        components.responses.insert(name.to_owned(), RefOr::T(problem_response(status, description)));
    }
    for (path, item) in &mut document.paths.paths {
        let operations = [
            (false, &mut item.get),
            (true, &mut item.put),
            (true, &mut item.post),
            (true, &mut item.delete),
            (true, &mut item.patch),
        ];
        for (is_mutation, operation) in operations {
            let Some(operation) = operation else { continue };
            // A route that needs no session says `security(())`.
            operation.security.get_or_insert_with(|| vec![SecurityRequirement::new("session", [""; 0])]);
            for (status, name, scope, _) in ERRORS {
                if scope_applies(scope, path, is_mutation, operation) {
                    let reference = RefOr::Ref(Ref::from_response_name(name));
                    operation.responses.responses.insert(status.to_string(), reference);
                }
            }
            // The default response stands for statuses that later versions may add. 0 is no status: it gets no header.
            let default_response = problem_response(0, "Problem details");
            operation.responses.responses.insert("default".to_owned(), RefOr::T(default_response));
            add_default_descriptions(operation);
        }
    }
}

fn scope_applies(scope: ErrorScope, path: &str, is_mutation: bool, operation: &Operation) -> bool {
    let has_parameter = |location: ParameterIn, names: &[&str]| {
        operation.parameters.iter().flatten().any(|parameter| match parameter {
            RefOr::T(parameter) => parameter.parameter_in == location && names.contains(&parameter.name.as_str()),
            RefOr::Ref(_) => false,
        })
    };
    // The default requirement is the empty one, of routes without a session.
    let has_session = operation.security.iter().flatten().any(|security| *security != Default::default());
    match scope {
        ErrorScope::Always => true,
        ErrorScope::Session => has_session || path.starts_with("/v1/sessions") || path.starts_with("/v1/listen/"),
        ErrorScope::NamedObject => {
            path.contains('{') || operation.request_body.is_some() || has_parameter(ParameterIn::Query, &["tenant"])
        }
        ErrorScope::Body => operation.request_body.is_some(),
        ErrorScope::Mutation => {
            is_mutation || ["/records", "/count", "/duplicates"].iter().any(|query| path.ends_with(query))
        }
        ErrorScope::Condition => {
            has_parameter(ParameterIn::Header, &["If-Match", "If-None-Match"]) || path.ends_with("/transactions")
        }
        ErrorScope::ConsistencyToken => has_parameter(ParameterIn::Header, &["Holdfast-Session"]),
    }
}

fn problem_response(status: u16, description: &str) -> Response {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    let response = ResponseBuilder::new().description(description).content("application/problem+json", content);
    match status {
        425 | 429 | 503 => response.header("Retry-After", Header::new(Object::with_type(Type::Integer))),
        _ => response,
    }
    .build()
}

/// Adds missing descriptions of responses, which OpenAPI requires: the reason phrase of the status.
fn add_default_descriptions(operation: &mut Operation) {
    for (status, response) in &mut operation.responses.responses {
        let RefOr::T(response) = response else { continue };
        if response.description.is_empty() {
            let status = status.parse().ok().and_then(|status| StatusCode::from_u16(status).ok());
            response.description = status.and_then(|status| status.canonical_reason()).unwrap_or("Answer").to_owned();
        }
    }
}
