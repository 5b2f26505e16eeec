//! The route for queries in SQL.

use crate::records::Records;
use crate::types::{ReadOptions, SqlQuery, SqlResult, ValueForm};
use api::ApiResult;
use api::extract::{InTenant, Json, Query, State};
use api::headers::{ReadHead, ReadHeaderDoc, SESSION};
use api::openapi::parameters::TenantDoc;
use api::response::{header, json};
use api::types::Who;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(run_sql))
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
    who: Who,
    InTenant(tenant): InTenant,
    Query(query): Query<SqlParameters>,
    head: ReadHead,
    body: Json<SqlQuery>,
) -> ApiResult<Response> {
    let options = ReadOptions { token: head.token, values: query.values.unwrap_or_default(), ..ReadOptions::default() };
    let read = topic.sql(&who, &tenant, &body.value, &options).await?;
    let mut response = json(StatusCode::OK, &read.value)?;
    response.headers_mut().insert(SESSION, header(&read.token)?);
    Ok(response)
}
