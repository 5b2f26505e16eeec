//! Routes for certificates and keys.

use super::submit::RESOURCE;
use super::view::trust_view;
use super::{authority, nodes, signatures, signing};
use crate::service::TopologyService;
use crate::types::{
    NewAuditKey, NewAuthority, NewRevocation, NewSessionKey, NewSignatures, SigningRequests, TrustView,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use identity::Action;
use model::TenantId;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Arc<TopologyService>> {
    OpenApiRouter::new()
        .routes(routes!(get_trust))
        .routes(routes!(revoke_node))
        .routes(routes!(rotate_authority))
        .routes(routes!(get_signing_requests))
        .routes(routes!(store_signatures))
        .routes(routes!(rotate_session_key))
        .routes(routes!(rotate_audit_key))
}

/// Get the state of certificates and keys
#[utoipa::path(get, path = "/v1/trust", tag = "cluster", responses((status = 200, body = TrustView)))]
async fn get_trust(service: State<TopologyService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
    service.node.audit_view(&requester, RESOURCE).await?;
    json(StatusCode::OK, &trust_view(&service).await)
}

/// Revoke the key of a node
///
/// The other nodes close its connections, and refuse it for ever.
#[utoipa::path(post, path = "/v1/trust/revocations", tag = "cluster", request_body = NewRevocation,
    responses((status = 200, body = TrustView)))]
async fn revoke_node(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewRevocation>,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let result = nodes::revoke(&service, &requester, &request.value).await;
    service.node.audit_if_rejected(&requester, audit::Action::NodeRevoke, RESOURCE.into(), result).await?;
    json(StatusCode::OK, &trust_view(&service).await)
}

/// Rotate the online authority
///
/// The nodes trust both authorities, replace their certificates, and drop the old one.
#[utoipa::path(post, path = "/v1/trust/authorities", tag = "cluster", request_body = NewAuthority,
    responses((status = 202, body = TrustView)))]
async fn rotate_authority(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewAuthority>,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let result = authority::rotate(&service, &requester, &request.value).await;
    service.node.audit_if_rejected(&requester, audit::Action::AuthorityRotate, RESOURCE.into(), result).await?;
    json(StatusCode::ACCEPTED, &trust_view(&service).await)
}

/// Get what the offline authority has to sign
///
/// `holdfast cluster sign` signs it, so that clients need no other authority.
#[utoipa::path(get, path = "/v1/trust/signing-requests", tag = "cluster",
    responses((status = 200, body = SigningRequests)))]
async fn get_signing_requests(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    json(StatusCode::OK, &signatures::signing_requests(&service.node).await?)
}

/// Store certificates of the offline authority
///
/// The nodes send them to clients within seconds.
#[utoipa::path(post, path = "/v1/trust/signatures", tag = "cluster", request_body = NewSignatures,
    responses((status = 200, body = TrustView)))]
async fn store_signatures(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewSignatures>,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let draft = service.node.caller_draft(&requester, audit::Action::CertificateRenew);
    let result = signatures::store(&service, &request.value.certificates, draft).await;
    service.node.audit_if_rejected(&requester, audit::Action::CertificateRenew, RESOURCE.into(), result).await?;
    json(StatusCode::OK, &trust_view(&service).await)
}

/// Rotate the session key
///
/// Sessions stay valid until they expire, unless the request ends them.
#[utoipa::path(post, path = "/v1/trust/session-keys", tag = "cluster", request_body = NewSessionKey,
    responses((status = 202, body = TrustView)))]
async fn rotate_session_key(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewSessionKey>,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let result = signing::rotate_session_key(&service, &requester, &request.value).await;
    service.node.audit_if_rejected(&requester, audit::Action::SessionKeyRotate, RESOURCE.into(), result).await?;
    json(StatusCode::ACCEPTED, &trust_view(&service).await)
}

/// Rotate the audit key of a region
///
/// The new key signs its checkpoints and countersignatures. The earlier public keys stay listed.
#[utoipa::path(post, path = "/v1/trust/audit-keys", tag = "cluster", request_body = NewAuditKey,
    responses((status = 200, body = TrustView)))]
async fn rotate_audit_key(
    service: State<TopologyService>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewAuditKey>,
) -> ApiResult<Response> {
    service.node.authorize(&requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let result = signing::rotate_audit_key(&service, &requester, &request.value).await;
    service.node.audit_if_rejected(&requester, audit::Action::AuditKeyRotate, RESOURCE.into(), result).await?;
    json(StatusCode::OK, &trust_view(&service).await)
}
