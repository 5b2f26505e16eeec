//! Routes for certificates and keys.

use super::submit::RESOURCE;
use super::view::view;
use super::{authority, nodes, signatures, signing};
use crate::manager::Manager;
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

pub(crate) fn router() -> OpenApiRouter<Arc<Manager>> {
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
async fn get_trust(topic: State<Manager>, who: Requester, _: NoQuery) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterRead, TenantId::PLATFORM, RESOURCE).await?;
    topic.node.audit_view(&who, RESOURCE).await?;
    json(StatusCode::OK, &view(&topic).await)
}

/// Revoke the key of a node
///
/// The other nodes close its connections, and refuse it for ever.
#[utoipa::path(post, path = "/v1/trust/revocations", tag = "cluster", request_body = NewRevocation,
    responses((status = 200, body = TrustView)))]
async fn revoke_node(
    topic: State<Manager>,
    who: Requester,
    _: NoQuery,
    request: Json<NewRevocation>,
) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let done = nodes::revoke(&topic, &who, &request.value).await;
    topic.node.audit_if_rejected(&who, audit::Action::NodeRevoke, RESOURCE.into(), done).await?;
    json(StatusCode::OK, &view(&topic).await)
}

/// Rotate the online authority
///
/// The nodes trust both authorities, replace their certificates, and drop the old one.
#[utoipa::path(post, path = "/v1/trust/authorities", tag = "cluster", request_body = NewAuthority,
    responses((status = 202, body = TrustView)))]
async fn rotate_authority(
    topic: State<Manager>,
    who: Requester,
    _: NoQuery,
    request: Json<NewAuthority>,
) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let done = authority::rotate(&topic, &who, &request.value).await;
    topic.node.audit_if_rejected(&who, audit::Action::AuthorityRotate, RESOURCE.into(), done).await?;
    json(StatusCode::ACCEPTED, &view(&topic).await)
}

/// Get what the offline authority has to sign
///
/// `holdfast cluster sign` signs it, so that clients need no other authority.
#[utoipa::path(get, path = "/v1/trust/signing-requests", tag = "cluster",
    responses((status = 200, body = SigningRequests)))]
async fn get_signing_requests(topic: State<Manager>, who: Requester, _: NoQuery) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    json(StatusCode::OK, &signatures::requests(&topic.node).await?)
}

/// Store certificates of the offline authority
///
/// The nodes send them to clients within seconds.
#[utoipa::path(post, path = "/v1/trust/signatures", tag = "cluster", request_body = NewSignatures,
    responses((status = 200, body = TrustView)))]
async fn store_signatures(
    topic: State<Manager>,
    who: Requester,
    _: NoQuery,
    request: Json<NewSignatures>,
) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let draft = topic.node.caller_draft(&who, audit::Action::CertificateRenew);
    let done = signatures::store(&topic, &request.value.certificates, draft).await;
    topic.node.audit_if_rejected(&who, audit::Action::CertificateRenew, RESOURCE.into(), done).await?;
    json(StatusCode::OK, &view(&topic).await)
}

/// Rotate the session key
///
/// Sessions stay valid until they expire, unless the request ends them.
#[utoipa::path(post, path = "/v1/trust/session-keys", tag = "cluster", request_body = NewSessionKey,
    responses((status = 202, body = TrustView)))]
async fn rotate_session_key(
    topic: State<Manager>,
    who: Requester,
    _: NoQuery,
    request: Json<NewSessionKey>,
) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let done = signing::rotate_session_key(&topic, &who, &request.value).await;
    topic.node.audit_if_rejected(&who, audit::Action::SessionKeyRotate, RESOURCE.into(), done).await?;
    json(StatusCode::ACCEPTED, &view(&topic).await)
}

/// Rotate the audit key of a region
///
/// The new key signs its checkpoints and countersignatures. The earlier public keys stay listed.
#[utoipa::path(post, path = "/v1/trust/audit-keys", tag = "cluster", request_body = NewAuditKey,
    responses((status = 200, body = TrustView)))]
async fn rotate_audit_key(
    topic: State<Manager>,
    who: Requester,
    _: NoQuery,
    request: Json<NewAuditKey>,
) -> ApiResult<Response> {
    topic.node.authorize(&who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
    let done = signing::rotate_audit_key(&topic, &who, &request.value).await;
    topic.node.audit_if_rejected(&who, audit::Action::AuditKeyRotate, RESOURCE.into(), done).await?;
    json(StatusCode::OK, &view(&topic).await)
}
