//! Routes for the cluster: health, endpoints, status and the comparison of regions.

use crate::extract::{NoQuery, Query, Who};
use crate::guard::Api;
use crate::problem::Problem;
use crate::routes::{json, raw};
use crate::types::{Backups, ClusterMetrics, ClusterStatus, Convergence, Endpoints, Health};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(health))
        .routes(routes!(ready))
        .routes(routes!(document))
        .routes(routes!(endpoints))
        .routes(routes!(status))
        .routes(routes!(metrics))
        .routes(routes!(convergence))
        .routes(routes!(backups, back_up))
}

/// Check that this node works
#[utoipa::path(get, path = "/healthz", tag = "cluster", security(()), responses((status = 200, body = Health)))]
async fn health(State(api): State<Api>) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.health().await?)
}

/// Check that this node can take traffic
#[utoipa::path(get, path = "/readyz", tag = "cluster", security(()), responses((status = 200, body = Health)))]
async fn ready(State(api): State<Api>) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.ready().await?)
}

/// Get this document
#[utoipa::path(get, path = "/v1/openapi.json", tag = "cluster", security(()),
    responses((status = 200, content_type = "application/json", body = Object)))]
async fn document(State(api): State<Api>, _: NoQuery) -> Result<Response, Problem> {
    Ok(raw(StatusCode::OK, "application/json", api.document.clone()))
}

/// Get the API addresses of all regions
///
/// Clients use them to fail over to another region.
#[utoipa::path(get, path = "/v1/endpoints", tag = "cluster", security(()),
    responses((status = 200, body = Endpoints)))]
async fn endpoints(State(api): State<Api>, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.endpoints().await?)
}

/// Get the status of the cluster, including everything that is stuck
#[utoipa::path(get, path = "/v1/cluster/status", tag = "cluster", security(("session" = [])),
    responses((status = 200, body = ClusterStatus)))]
async fn status(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.cluster_status(&who.caller, &who.session).await?)
}

/// The parameters of the cluster's metrics.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct MetricsQuery {
    /// The length of the time span that ends now: 60 by default. A node keeps 360.
    #[serde(default, deserialize_with = "crate::number::some_whole")]
    minutes: Option<u64>,
}

/// Get throughput, latency, disk use and data at risk of all nodes over the last hours
#[utoipa::path(get, path = "/v1/cluster/metrics", tag = "cluster", security(("session" = [])), params(MetricsQuery),
    responses((status = 200, body = ClusterMetrics)))]
async fn metrics(State(api): State<Api>, who: Who, Query(query): Query<MetricsQuery>) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.cluster_metrics(&who.caller, &who.session, query.minutes.unwrap_or(60)).await?)
}

/// Get the hash and version vector of each partition
///
/// Regions with equal vectors must have equal hashes.
#[utoipa::path(get, path = "/v1/cluster/convergence", tag = "cluster", security(("session" = [])),
    responses((status = 200, body = Convergence)))]
async fn convergence(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.convergence(&who.caller, &who.session).await?)
}

/// Get the schedule of the region's backups, and the last one
#[utoipa::path(get, path = "/v1/backups", tag = "cluster", security(("session" = [])),
    responses((status = 200, body = Backups)))]
async fn backups(State(api): State<Api>, who: Who, _: NoQuery) -> Result<Response, Problem> {
    json(StatusCode::OK, &api.core.backups(&who.caller, &who.session).await?)
}

/// The parameters of a backup.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BackupQuery {
    /// Whether it is a full one, which depends on no earlier backup.
    #[serde(default)]
    full: bool,
}

/// Back the region up now
///
/// The answer does not wait for the backup: it exists once the moment of `last` has reached `requested_ms`.
#[utoipa::path(post, path = "/v1/backups", tag = "cluster", security(("session" = [])), params(BackupQuery),
    responses((status = 202, body = Backups)))]
async fn back_up(State(api): State<Api>, who: Who, Query(query): Query<BackupQuery>) -> Result<Response, Problem> {
    json(StatusCode::ACCEPTED, &api.core.back_up(&who.caller, &who.session, query.full).await?)
}
