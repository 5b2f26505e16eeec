//! The routes for retention and erasure.

use super::Retention;
use crate::types::{ErasureList, ErasureView, NewErasure, RetentionChanges, RetentionView, TenantView};
use api::ApiResult;
use api::extract::{Json, NoQuery, State, TenantPath};
use api::openapi::parameters::TenantDoc;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The highest number of tables, and of holds, in one request.
const CHANGES_MAX: usize = 128;

pub fn router() -> OpenApiRouter<Arc<Retention>> {
    OpenApiRouter::new()
        .routes(routes!(delete_tenant))
        .routes(routes!(restore_tenant))
        .routes(routes!(erase))
        .routes(routes!(erasures))
        .routes(routes!(retention, change_retention))
}

/// Delete a tenant
///
/// Its users cannot log in any more, and nobody sees its data. It can be restored until `begins_ms`; then everything is
/// erased. Its name is never given to another tenant. A legal hold or a locked recording refuses it.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}", tag = "tenants", params(TenantDoc),
    responses((status = 202, body = ErasureView)))]
async fn delete_tenant(
    topic: State<Retention>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &topic.delete_tenant(&requester, &tenant).await?)
}

/// Restore a deleted tenant
#[utoipa::path(post, path = "/v1/tenants/{tenant}/restore", tag = "tenants", params(TenantDoc),
    responses((status = 200, body = TenantView)))]
async fn restore_tenant(
    topic: State<Retention>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.restore_tenant(&requester, &tenant).await?)
}

/// Erase records
///
/// Deletes the records in all regions, with their earlier versions and their old and new values in the audit log. This
/// cannot be undone. The entries of the audit log stay, with the keys of the records.
///
/// Recordings are erased likewise, unless a lock keeps them: `recordings` in the response has the result.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/erasures", tag = "tenants", params(TenantDoc),
    request_body = NewErasure, responses((status = 202, body = ErasureView)))]
async fn erase(
    topic: State<Retention>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<NewErasure>,
) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &topic.request_erasure(&requester, &tenant, request.value).await?)
}

/// List erasures
///
/// Each one says which region has removed what, and until when backups have the data.
#[utoipa::path(get, path = "/v1/erasures", tag = "tenants", responses((status = 200, body = ErasureList)))]
async fn erasures(topic: State<Retention>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_erasures(&requester).await?)
}

/// Get the retention periods and legal holds
#[utoipa::path(get, path = "/v1/retention", tag = "cluster", responses((status = 200, body = RetentionView)))]
async fn retention(topic: State<Retention>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_retention(&requester).await?)
}

/// Change retention periods and legal holds
///
/// Data that has expired is removed within minutes and cannot be undone. A legal hold overrides every period.
#[utoipa::path(patch, path = "/v1/retention", tag = "cluster", request_body = RetentionChanges,
    responses((status = 200, body = RetentionView)))]
async fn change_retention(
    topic: State<Retention>,
    requester: Requester,
    _: NoQuery,
    request: Json<RetentionChanges>,
) -> ApiResult<Response> {
    let changes = request.value;
    if changes.tables.len() > CHANGES_MAX || changes.holds.len() > CHANGES_MAX {
        return Err(Problem::invalid("", format!("at most {CHANGES_MAX} tables and as many holds")));
    }
    json(StatusCode::OK, &topic.change_retention(&requester, changes).await?)
}
