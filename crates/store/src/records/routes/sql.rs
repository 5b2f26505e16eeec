//! The route for queries in SQL.

use crate::records::Records;
use crate::types::{ReadOptions, SqlQuery, SqlResult, ValueForm};
use api::extract::{Json, Query, State, TenantPath};
use api::headers::{INTERNAL, ReadHeaderDoc, ReadHeaders, SESSION};
use api::openapi::parameters::TenantDoc;
use api::response::{header_value, json, raw};
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::Response;
use axum::routing::post;
use http::{HeaderMap, StatusCode};
use model::sql::port::Statement;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(run_sql)).route("/v1/tenants/{tenant}/sql/port", post(run_port_sql))
}

/// The parameters of a query in SQL.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct SqlParameters {
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
}

/// Run a query in SQL
///
/// One `SELECT` over the tables that the session may read, all as they were at one moment. It changes nothing, and may
/// be repeated. A query past its limit of time or memory gets `422`.
#[utoipa::path(post, path = "/v1/tenants/{tenant}/sql", tag = "records", request_body = SqlQuery,
    params(TenantDoc, SqlParameters, ReadHeaderDoc),
    responses((status = 200, body = SqlResult, headers(("Holdfast-Session" = String)))))]
async fn run_sql(
    topic: State<Records>,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    Query(query): Query<SqlParameters>,
    read_headers: ReadHeaders,
    body: Json<SqlQuery>,
) -> ApiResult<Response> {
    let options =
        ReadOptions { token: read_headers.token, values: query.values.unwrap_or_default(), ..ReadOptions::default() };
    let read = topic.run_sql(&requester, &tenant, &body.value, &options).await?;
    let mut response = json(StatusCode::OK, &read.value)?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}

/// Serves a query of PostgreSQL's port. As a route it is relayed, counted and guarded like any other request, but it
/// is no part of the API: the port alone bounds the memory of such large results.
async fn run_port_sql(
    topic: State<Records>,
    headers: HeaderMap,
    requester: Requester,
    TenantPath(tenant): TenantPath,
    read_headers: ReadHeaders,
    body: Json<Statement>,
) -> ApiResult<Response> {
    if !headers.contains_key(INTERNAL) {
        return Err(Problem::not_found("resource"));
    }
    let tag = topic.port_etag(&requester, &tenant).await?;
    let result = topic.run_port_sql(&requester, &tenant, body.value, read_headers.token.as_deref()).await?;
    let mut response = raw(StatusCode::OK, "application/octet-stream", result.into_body().into());
    response.headers_mut().insert(http::header::ETAG, header_value(&tag)?);
    Ok(response)
}
