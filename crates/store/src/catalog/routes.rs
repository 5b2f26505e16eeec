//! The routes for tenants and tables.

use super::{Catalog, CheckMode};
use crate::types::{
    NewCopy, NewTable, NewTenant, TableChanges, TableCopy, TableList, TableView, TenantChanges, TenantList, TenantView,
};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State, TablePath, TenantPath};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::problem::Problem;
use api::response::{empty, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Catalog>> {
    OpenApiRouter::new()
        .routes(routes!(create_tenant, tenants))
        .routes(routes!(tenant, change_tenant))
        .routes(routes!(create_table, tables))
        .routes(routes!(table, change_table, drop_table))
        .routes(routes!(restore_table))
        .routes(routes!(copy_table))
}

/// Create a tenant
#[utoipa::path(post, path = "/v1/tenants", tag = "tenants", request_body = NewTenant,
    responses((status = 201, body = TenantView)))]
async fn create_tenant(
    topic: State<Catalog>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewTenant>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.create_tenant(&requester, request.value).await?)
}

/// List the tenants that the session may see
#[utoipa::path(get, path = "/v1/tenants", tag = "tenants", responses((status = 200, body = TenantList)))]
async fn tenants(topic: State<Catalog>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_tenants(&requester).await?)
}

/// Get a tenant
#[utoipa::path(get, path = "/v1/tenants/{tenant}", tag = "tenants", params(TenantDoc),
    responses((status = 200, body = TenantView)))]
async fn tenant(
    topic: State<Catalog>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_tenant(&requester, &tenant).await?)
}

/// Change a tenant
#[utoipa::path(patch, path = "/v1/tenants/{tenant}", tag = "tenants", request_body = TenantChanges,
    params(TenantDoc, IfMatchHeaderDoc), responses((status = 200, body = TenantView)))]
async fn change_tenant(
    topic: State<Catalog>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    conditions: ConditionalHeaders,
    request: Json<TenantChanges>,
) -> ApiResult<Response> {
    if request.value == TenantChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    json(StatusCode::OK, &topic.change_tenant(&requester, &tenant, request.value, &conditions).await?)
}

/// Create a table
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables", tag = "tables", request_body = NewTable, params(TenantDoc),
    responses((status = 201, body = TableView)))]
async fn create_table(
    topic: State<Catalog>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
    request: Json<NewTable>,
) -> ApiResult<Response> {
    model::value::check_integers(&request.bytes).map_err(|error| Problem::invalid("body", error.to_string()))?;
    json(StatusCode::CREATED, &topic.create_table(&requester, &tenant, request.value).await?)
}

/// List the tables of a tenant
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables", tag = "tables", params(TenantDoc),
    responses((status = 200, body = TableList)))]
async fn tables(
    topic: State<Catalog>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_tables(&requester, &tenant).await?)
}

/// Get a table
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables", params(TenantDoc, TableDoc),
    responses((status = 200, body = TableView)))]
async fn table(topic: State<Catalog>, requester: Requester, path: TablePath, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.get_table(&requester, &path.tenant, &path.table).await?)
}

/// The parameters of a change of a table.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ChangeTableQuery {
    /// Whether to change nothing, and only report the records in the way under `check`.
    dry_run: Option<bool>,
    /// Whether to refuse the change with `422` if records are in its way. Without the parameter, that is done only for
    /// a text field that gets another type.
    check: Option<bool>,
}

/// Change a table
///
/// Clients continue reading and writing meanwhile. A new index is built in the background in each region; until it is
/// `ready`, lists of records do not use it. After `200`, a new constraint holds in every region.
#[utoipa::path(patch, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables", request_body = TableChanges,
    params(TenantDoc, TableDoc, ChangeTableQuery, IfMatchHeaderDoc), responses((status = 200, body = TableView),
    (status = 202, body = TableView, description = "The table is changed, but `pending_regions` may still accept writes \
        that break its new constraints. Repeat the request to learn when they do not.")))]
async fn change_table(
    topic: State<Catalog>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<ChangeTableQuery>,
    conditions: ConditionalHeaders,
    request: Json<TableChanges>,
) -> ApiResult<Response> {
    model::value::check_integers(&request.bytes).map_err(|error| Problem::invalid("body", error.to_string()))?;
    if request.value == TableChanges::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    let mode = match (query.dry_run, query.check) {
        (Some(true), _) => CheckMode::DryRun,
        (_, Some(true)) => CheckMode::All,
        (_, Some(false)) => CheckMode::Skip,
        (_, None) => CheckMode::Conversions,
    };
    let view = topic.alter_table(&requester, (&path.tenant, &path.table), request.value, mode, &conditions).await?;
    json(if view.pending_regions.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED }, &view)
}

/// Drop a table
///
/// Its records are hidden, and can be restored with it. Another table can have its name.
#[utoipa::path(delete, path = "/v1/tenants/{tenant}/tables/{table}", tag = "tables", params(TenantDoc, TableDoc),
    responses((status = 204)))]
async fn drop_table(topic: State<Catalog>, requester: Requester, path: TablePath, _: NoQuery) -> ApiResult<Response> {
    topic.drop_table(&requester, &path.tenant, &path.table).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// The parameters of the restore of a dropped table.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RestoreQuery {
    /// The time at which it was dropped, as the list of tables has it. Default: the last time.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    dropped_ms: Option<u64>,
}

/// Restore a dropped table
///
/// Restores a table of this name, with its records.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/restore", tag = "tables",
    params(TenantDoc, TableDoc, RestoreQuery), responses((status = 200, body = TableView)))]
async fn restore_table(
    topic: State<Catalog>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<RestoreQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.restore_table(&requester, &path.tenant, &path.table, query.dropped_ms).await?)
}

/// Copy a table
///
/// The new table has the fields, rules, indexes and records that the other one had at one moment. It appears when it
/// has all records; until then, the list of tables has it under `copying`.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/tables/{table}/copy", tag = "tables", request_body = NewCopy,
    params(TenantDoc, TableDoc), responses((status = 202, body = TableCopy)))]
async fn copy_table(
    topic: State<Catalog>,
    requester: Requester,
    path: TablePath,
    _: NoQuery,
    request: Json<NewCopy>,
) -> ApiResult<Response> {
    let copy = topic.copy_table(&requester, &path.tenant, &path.table, request.value).await?;
    json(StatusCode::ACCEPTED, &copy)
}
