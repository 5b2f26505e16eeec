//! The OpenAPI document: the parts that all routes share.

mod errors;
pub mod parameters;
pub mod schemas;

use crate::problem::{MissingSequence, Violation};
use serde::Serialize;
use utoipa::openapi::schema::{Object, Schema};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{OpenApi, Ref, RefOr};
use utoipa::{Modify, OpenApi as _, ToSchema};

/// Problem details (RFC 9457): `type` is stable and for programs, `detail` is for people.
#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
#[allow(dead_code, reason = "only its description is used")]
struct ProblemDocument {
    /// The kind of problem: `https://holdfast.dev/problems/…`.
    r#type: String,
    /// The reason phrase of the HTTP status.
    title: String,
    /// The HTTP status.
    status: u16,
    /// The explanation of this occurrence.
    detail: String,
    /// The id of the request, as in the logs: `urn:holdfast:request:…`.
    instance: String,
    /// The time after which to retry, in milliseconds.
    retry_after_ms: Option<u64>,
    /// The faults of the request.
    violations: Option<Vec<Violation>>,
    /// The changes that the session has seen and this region does not have yet.
    missing: Option<Vec<MissingSequence>>,
    /// The kind of object that does not exist: `tenant`, `table`, `record`, …
    object: Option<String>,
    /// The index of the operation that caused the problem, if the request is a transaction.
    operation: Option<usize>,
    /// The size limit that was exceeded, in bytes.
    max_bytes: Option<u64>,
    /// The number of the proposal that awaits approval.
    proposal: Option<u64>,
    /// A consistency token to continue with after writes were lost.
    repaired: Option<String>,
}

#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Holdfast Core API", description = "Tenants' data in many regions, with its security operations.\n\nRequests may write whole numbers as text, and times as RFC 3339 or in milliseconds since 1970.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")),
    components(schemas(ProblemDocument)),
    modifiers(&SessionScheme)
)]
struct BaseDocument;

struct SessionScheme;

impl Modify for SessionScheme {
    fn modify(&self, document: &mut OpenApi) {
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(
            "The token from POST /v1/sessions, valid only from the login's address; or a service account's secret.",
        ));
        let components = document.components.get_or_insert_default();
        components.add_security_scheme("session", SecurityScheme::Http(scheme.build()));
    }
}

/// Turns titled alternatives into named schemas, because some client generators drop unnamed ones.
fn name_alternatives(document: &mut OpenApi) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    let mut extracted = Vec::new();
    for schema in schemas.values_mut() {
        let RefOr::T(Schema::OneOf(one_of)) = schema else { continue };
        for item in &mut one_of.items {
            if let RefOr::T(Schema::Object(Object { title: Some(title), .. })) = item {
                let name = title.clone();
                let reference = RefOr::Ref(Ref::from_schema_name(&name));
                extracted.push((name, std::mem::replace(item, reference)));
            }
        }
    }
    schemas.extend(extracted);
}

/// Completes the generated document: rewrites axum's wildcard `{*name}` as `{name}`, and adds the error responses.
pub(crate) fn finish_document(routes: OpenApi) -> OpenApi {
    let mut document = BaseDocument::openapi().merge_from(routes);
    let paths = std::mem::take(&mut document.paths.paths);
    document.paths.paths = paths.into_iter().map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    name_alternatives(&mut document);
    errors::add_error_responses(&mut document);
    document
}
