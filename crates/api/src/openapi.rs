//! The router and its OpenAPI document. Both come from the same definitions, so that they cannot disagree.

pub(crate) mod places;
mod refusals;
pub(crate) mod words;

use crate::core::Core;
use crate::cors::Origins;
use crate::guard::{Api, Guarded, Shared};
use crate::problem::{Missing, Problem, Violation};
use crate::routes;
use axum::Router;
use bytes::Bytes;
use http::Uri;
use serde::Serialize;
use std::sync::{Arc, LazyLock};
use utoipa::openapi::schema::{Object, Schema};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{OpenApi, Ref, RefOr};
use utoipa::{Modify, OpenApi as _, ToSchema};
use utoipa_axum::router::OpenApiRouter;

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
    missing: Option<Vec<Missing>>,
    /// The kind of object that does not exist: `tenant`, `table`, `record`, …
    object: Option<String>,
    /// The index of the operation that caused the problem, if the request is a transaction.
    operation: Option<usize>,
    /// The size limit that was exceeded, in bytes.
    max_bytes: Option<u64>,
    /// A session token to continue with after writes were lost.
    repaired: Option<String>,
}

#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Holdfast Core API", description = "Tenants' data in many regions, with its security operations.\n\nRequests may write whole numbers as text, and times as RFC 3339 or in milliseconds since 1970.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")),
    components(schemas(ProblemDocument)),
    modifiers(&SessionScheme)
)]
struct Document;

struct SessionScheme;

impl Modify for SessionScheme {
    fn modify(&self, document: &mut OpenApi) {
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(
            "The token of POST /v1/sessions, only from the address that logged in; or the secret of a program.",
        ));
        let components = document.components.get_or_insert_default();
        components.add_security_scheme("session", SecurityScheme::Http(scheme.build()));
    }
}

fn described() -> OpenApiRouter<Api> {
    OpenApiRouter::with_openapi(Document::openapi())
        .merge(routes::session::router())
        .merge(routes::passkey::router())
        .merge(routes::oidc::router())
        .merge(routes::scim::router())
        .merge(routes::admin::router())
        .merge(routes::access::router())
        .merge(routes::programs::router())
        .merge(routes::records::router())
        .merge(routes::count::router())
        .merge(routes::duplicates::router())
        .merge(routes::history::router())
        .merge(routes::changes::router())
        .merge(routes::transactions::router())
        .merge(routes::audit::router())
        .merge(routes::detection::router())
        .merge(routes::alerts::router())
        .merge(routes::search::router())
        .merge(routes::saved_searches::router())
        .merge(routes::incidents::router())
        .merge(routes::incident_acts::router())
        .merge(routes::escalation::router())
        .merge(routes::tickets::router())
        .merge(routes::notices::router())
        .merge(routes::pipeline::router())
        .merge(routes::cluster::router())
        .merge(routes::retention::router())
        .merge(routes::erasure::router())
        .merge(routes::keys::router())
}

/// Returns the name of the missing object for a 404. The usual cause of a deep path is a slash in a record's key.
fn unknown(path: &str) -> &'static str {
    let mut parts = path.trim_start_matches('/').splitn(8, '/');
    let is_deep = parts.clone().count() == 8;
    match [parts.next(), parts.next(), parts.nth(1), parts.nth(1)] {
        [Some("v1"), Some("tenants"), Some("tables"), Some("records")] if is_deep => {
            "resource; write a slash inside a record's key as %2F"
        }
        _ => "resource",
    }
}

/// Turns titled alternatives into named schemas, because some client generators drop unnamed ones.
fn name_alternatives(document: &mut OpenApi) {
    let schemas = &mut document.components.get_or_insert_default().schemas;
    let mut named = Vec::new();
    for schema in schemas.values_mut() {
        let RefOr::T(Schema::OneOf(one_of)) = schema else { continue };
        for item in &mut one_of.items {
            if let RefOr::T(Schema::Object(Object { title: Some(title), .. })) = item {
                let name = title.clone();
                let reference = RefOr::Ref(Ref::from_schema_name(&name));
                named.push((name, std::mem::replace(item, reference)));
            }
        }
    }
    schemas.extend(named);
}

/// Completes the generated document. Replaces the router's syntax for a parameter that is the rest of a path.
fn finished(mut document: OpenApi) -> OpenApi {
    let paths = std::mem::take(&mut document.paths.paths);
    document.paths.paths = paths.into_iter().map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    name_alternatives(&mut document);
    refusals::add(&mut document);
    document
}

/// Returns the OpenAPI document.
pub fn document() -> OpenApi {
    finished(described().split_for_parts().1)
}

/// Returns the router of the whole API, which calls `core`. Web pages of `origins` may call it too. Requests need a
/// [`crate::Peer`] among their extensions.
pub fn router(core: Arc<dyn Core>, origins: Origins) -> Router {
    // The simulator starts many nodes in one process.
    static DESCRIBED: LazyLock<(Router<Api>, Bytes)> = LazyLock::new(|| {
        let (router, document) = described().split_for_parts();
        (router, Bytes::from(finished(document).to_json().expect("the document has only strings for keys")))
    });
    let (router, document) = DESCRIBED.clone();
    let api = Arc::new(Shared { core, origins, document });
    let shared = Arc::clone(&api);
    router
        .merge(crate::console::router())
        .fallback(|uri: Uri| async move { Problem::not_found(unknown(uri.path())) })
        .method_not_allowed_fallback(|| async { Problem::MethodNotAllowed })
        .layer(tower::layer::layer_fn(move |route| Guarded { api: Arc::clone(&shared), route }))
        .with_state(api)
}
