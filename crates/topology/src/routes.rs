//! Routes for the topology.

use crate::service::TopologyService;
use crate::types::{
    InvitationView, NewDestruction, NewInvitation, NewTopologyChange, NodeList, TopologyCancellation, TopologyChange,
    TopologyPlan, TopologyView,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<TopologyService>> {
    OpenApiRouter::new()
        .routes(routes!(list_nodes))
        .routes(routes!(topology))
        .routes(routes!(adopt_topology))
        .routes(routes!(plan_topology_change))
        .routes(routes!(begin_topology_change))
        .routes(routes!(cancel_topology_change))
        .routes(routes!(invite_node))
        .routes(routes!(record_destruction))
        .merge(crate::regions::router())
        .merge(crate::trust::router())
        .merge(crate::enrolment::router())
}

/// List the nodes for this session
///
/// A client asks again when the header `Holdfast-Topology` of a response has a higher epoch.
#[utoipa::path(get, path = "/v1/nodes", tag = "cluster",
    responses((status = 200, body = NodeList)))]
async fn list_nodes(service: State<TopologyService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &service.nodes_for(&requester))
}

/// Get the topology
///
/// It has the regions and nodes, the running change with its progress, and the removed nodes.
#[utoipa::path(get, path = "/v1/topology", tag = "cluster",
    responses((status = 200, body = TopologyView)))]
async fn topology(service: State<TopologyService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &service.get_topology(&requester).await?)
}

/// Adopt the cluster
///
/// The control plane takes the topology over from `cluster.toml`. The first token or change does this too.
#[utoipa::path(post, path = "/v1/topology/adoption", tag = "cluster",
    responses((status = 200, body = TopologyView)))]
async fn adopt_topology(service: State<TopologyService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &service.adopt_on_request(&requester).await?)
}

/// Plan a change of the topology
///
/// Nothing changes. An impossible change is refused with the reason.
#[utoipa::path(post, path = "/v1/topology/plans", tag = "cluster", request_body = TopologyChange,
    responses((status = 200, body = TopologyPlan)))]
async fn plan_topology_change(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<TopologyChange>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &service.preview_change(&requester, &request.value).await?)
}

/// Begin a change of the topology
///
/// One change runs at a time. It goes on after any crash.
#[utoipa::path(post, path = "/v1/topology/changes", tag = "cluster", request_body = NewTopologyChange,
    responses((status = 202, body = TopologyView)))]
async fn begin_topology_change(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewTopologyChange>,
) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &service.start_change(&requester, &request.value).await?)
}

/// Cancel the running change
///
/// Replicas and partitions that have moved go back.
#[utoipa::path(post, path = "/v1/topology/cancellation", tag = "cluster", request_body = TopologyCancellation,
    responses((status = 200, body = TopologyView)))]
async fn cancel_topology_change(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<TopologyCancellation>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &service.cancel_change(&requester, request.value.id).await?)
}

/// Issue a token for a new node
///
/// It works once, for an hour. The node is admitted as soon as it runs and no other change does.
#[utoipa::path(post, path = "/v1/topology/tokens", tag = "cluster", request_body = NewInvitation,
    responses((status = 201, body = InvitationView)))]
async fn invite_node(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewInvitation>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &service.invite(&requester, request.value).await?)
}

/// Record that the disk of a removed node is destroyed
///
/// This is for a node that could not destroy its key, or had none.
#[utoipa::path(post, path = "/v1/topology/destructions", tag = "cluster", request_body = NewDestruction,
    responses((status = 200, body = TopologyView)))]
async fn record_destruction(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewDestruction>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &service.attest_destruction(&requester, &request.value).await?)
}
