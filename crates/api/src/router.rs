//! The router and its OpenAPI document. Both come from the same definitions, so that they cannot disagree.

use crate::cors::AllowedOrigins;
use crate::extract::NoQuery;
use crate::gateway::Gateway;
use crate::guard::{GuardState, GuardedRoute};
use crate::openapi;
use crate::problem::Problem;
use crate::response::raw;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use http::{StatusCode, Uri};
use std::sync::{Arc, OnceLock};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The routes of all topics, for any node of type `N`. Building their OpenAPI description is slow, and the simulator
/// starts many nodes in one process: so they are built once, and bound to a node only in [`Routes::router`].
pub struct Routes<N> {
    topics: Vec<Box<dyn Fn(&N) -> Router + Send + Sync>>,
    openapi: OpenApi,
    document_route: Router<Bytes>,
    document_json: OnceLock<Bytes>,
}

impl<N> Default for Routes<N> {
    fn default() -> Self {
        let (document_route, description) = OpenApiRouter::new().routes(routes!(document)).split_for_parts();
        Self { topics: Vec::new(), openapi: description, document_route, document_json: OnceLock::new() }
    }
}

impl<N: 'static> Routes<N> {
    /// Adds the routes of a topic, whose handlers get the part of the node that `state` selects.
    #[must_use]
    pub fn with_topic<T: Send + Sync + 'static>(
        mut self,
        routes: OpenApiRouter<Arc<T>>,
        state: fn(&N) -> &Arc<T>,
    ) -> Self {
        let (router, description) = routes.split_for_parts();
        self.openapi.merge(description);
        self.topics.push(Box::new(move |node| router.clone().with_state(Arc::clone(state(node)))));
        self
    }

    /// Adds routes that need no state and are not in the OpenAPI document.
    #[must_use]
    pub fn with_undocumented(mut self, router: Router) -> Self {
        self.topics.push(Box::new(move |_| router.clone()));
        self
    }

    /// Returns the OpenAPI document.
    pub fn document(&self) -> OpenApi {
        openapi::finish_document(self.openapi.clone())
    }

    /// Returns the router of a node. `origins` is for CORS. Requests need a [`crate::ClientAddress`] among their extensions.
    pub fn router(&self, node: &N, gateway: Arc<dyn Gateway>, origins: AllowedOrigins) -> Router {
        let json = || self.document().to_json().expect("the document has only strings for keys").into();
        let base = self.document_route.clone().with_state(self.document_json.get_or_init(json).clone());
        let guard = Arc::new(GuardState { gateway, origins });
        let router = self.topics.iter().fold(base, |router, topic| router.merge(topic(node)));
        router
            .fallback(|uri: Uri| async move { Problem::not_found(missing_object(uri.path())) })
            .method_not_allowed_fallback(|| async { Problem::MethodNotAllowed })
            .layer(tower::layer::layer_fn(move |route| GuardedRoute { guard: Arc::clone(&guard), route }))
            .with_state(())
    }
}

/// Get this document
#[utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", security(()),
    responses((status = 200, content_type = "application/json", body = Object)))]
async fn document(State(json): State<Bytes>, _: NoQuery) -> Response {
    raw(StatusCode::OK, "application/json", json)
}

/// Returns the object that a 404 names. `/v1/tenants/T/tables/T/records/KEY` has seven segments; an eighth usually
/// means an unescaped slash in the key.
fn missing_object(path: &str) -> &'static str {
    let mut parts = path.trim_start_matches('/').splitn(8, '/');
    let is_deep = parts.clone().count() == 8;
    // The first, second, fourth and sixth segment.
    match [parts.next(), parts.next(), parts.nth(1), parts.nth(1)] {
        [Some("v1"), Some("tenants"), Some("tables"), Some("records")] if is_deep => {
            "resource; write a slash inside a record's key as %2F"
        }
        _ => "resource",
    }
}
