//! Routes for the cluster: health, endpoints, status and the comparison of regions.

use super::{ClusterOverview, missing};
use crate::types::{ClusterMetrics, ClusterStatus, ClusterUsage, Convergence, Endpoints};
use crate::types::{MissingData, NewRecovery};
use api::ApiResult;
use api::extract::{Json, TenantPath};
use api::extract::{NoQuery, Query, State};
use api::openapi::parameters::TenantDoc;
use api::response::json;
use api::types::{Health, Requester};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<ClusterOverview>> {
    OpenApiRouter::new()
        .routes(routes!(health))
        .routes(routes!(ready))
        .routes(routes!(endpoints))
        .routes(routes!(status))
        .routes(routes!(metrics))
        .routes(routes!(cluster_usage))
        .routes(routes!(convergence))
        .routes(routes!(check_files))
        .routes(routes!(missing_data, recover))
}

/// Check that this node works
#[utoipa::path(get, path = "/healthz", tag = "cluster", security(()), responses((status = 200, body = Health)))]
async fn health(topic: State<ClusterOverview>) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.health().await?)
}

/// Check that this node can take traffic
#[utoipa::path(get, path = "/readyz", tag = "cluster", security(()), responses((status = 200, body = Health)))]
async fn ready(topic: State<ClusterOverview>) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.ready().await?)
}

/// Get the API addresses of all regions
///
/// Clients use them to fail over to another region.
#[utoipa::path(get, path = "/v1/endpoints", tag = "cluster", security(()), responses((status = 200, body = Endpoints)))]
async fn endpoints(topic: State<ClusterOverview>, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.endpoints().await?)
}

/// Get the status of the cluster, including everything that is stuck
#[utoipa::path(get, path = "/v1/cluster/status", tag = "cluster", responses((status = 200, body = ClusterStatus)))]
async fn status(topic: State<ClusterOverview>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.cluster_status(&requester).await?)
}

/// The parameters of the cluster's metrics.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct MetricsQuery {
    /// The length of the time span that ends now: 60 by default. A node keeps 360.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    minutes: Option<u64>,
}

/// Get throughput, latency, errors, load, disk use and data at risk of all nodes over the last hours
#[utoipa::path(get, path = "/v1/cluster/metrics", tag = "cluster", params(MetricsQuery),
    responses((status = 200, body = ClusterMetrics)))]
async fn metrics(
    topic: State<ClusterOverview>,
    requester: Requester,
    Query(query): Query<MetricsQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.cluster_metrics(&requester, query.minutes.unwrap_or(60)).await?)
}

/// Get the sizes of tenants and tables, and the last slow requests
///
/// For the platform's administrators. The audit log of each tenant in the response records the look.
#[utoipa::path(get, path = "/v1/cluster/usage", tag = "cluster", responses((status = 200, body = ClusterUsage)))]
async fn cluster_usage(topic: State<ClusterOverview>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.usage(&requester).await?)
}

/// The parameters of the convergence hashes.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ConvergenceQuery {
    /// Whether to compare the replicas of each group of this region too, which takes up to 8 seconds.
    replicas: Option<bool>,
}

/// Get the hash and version vector of each partition
///
/// Regions with equal vectors must have equal hashes.
#[utoipa::path(get, path = "/v1/cluster/convergence", tag = "cluster", params(ConvergenceQuery),
    responses((status = 200, body = Convergence)))]
async fn convergence(
    topic: State<ClusterOverview>,
    requester: Requester,
    Query(query): Query<ConvergenceQuery>,
) -> ApiResult<Response> {
    let mut convergence = topic.convergence(&requester).await?;
    if query.replicas == Some(true) {
        convergence.replicas = Some(topic.compare_replicas().await);
    }
    json(StatusCode::OK, &convergence)
}

/// Look for the files of all recordings of this region again
///
/// `GET /v1/cluster/convergence` has the result.
#[utoipa::path(post, path = "/v1/cluster/convergence", tag = "cluster", responses((status = 204)))]
async fn check_files(topic: State<ClusterOverview>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    topic.node.authorize(&requester, identity::Action::ClusterManage, model::TenantId::PLATFORM, "convergence").await?;
    topic.node.audit_view(&requester, "convergence").await?;
    topic.recordings.repair.recheck_region().await;
    Ok(api::response::empty(StatusCode::NO_CONTENT))
}

/// List the data of a tenant that is missing after a loss
#[utoipa::path(get, path = "/v1/tenants/{tenant}/missing", tag = "tenants", params(TenantDoc),
    responses((status = 200, body = MissingData)))]
async fn missing_data(
    topic: State<ClusterOverview>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &missing::list(&topic.node, &requester, &tenant).await?)
}

/// Accept the loss of missing data, or report it as restored
///
/// The named tables and buckets are served as they are from now on. The response has what is still missing.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/missing", tag = "tenants", params(TenantDoc),
    request_body = NewRecovery, responses((status = 200, body = MissingData)))]
async fn recover(
    topic: State<ClusterOverview>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<NewRecovery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &missing::resolve(&topic.node, &requester, &tenant, &request.value).await?)
}
