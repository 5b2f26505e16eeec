//! The route that counts records.

use super::records::read_options;
use crate::records::Records;
use crate::types::{RecordCount, RecordListOptions};
use api::ApiResult;
use api::extract::{Query, State, TablePath};
use api::headers::{ReadHeaderDoc, ReadHeaders, SESSION};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::response::{header_value, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(count_records))
}

/// The parameters of a count.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct CountQuery {
    /// Count only records that fulfil these conditions, as in a list of records. Needs an index.
    #[param(min_length = 1, max_length = 4096, example = "city = \"Basel\"")]
    filter: Option<String>,
}

/// Count the records of a table
///
/// The number is that of one moment, which the `Holdfast-Session` of the response names.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/count", tag = "records",
    params(TenantDoc, TableDoc, CountQuery, ReadHeaderDoc),
    responses((status = 200, body = RecordCount, headers(("Holdfast-Session" = String)))))]
async fn count_records(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<CountQuery>,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let options = read_options(None, None, None, headers.token)?;
    let range = RecordListOptions { filter: query.filter, ..RecordListOptions::default() };
    let read = topic.get_count(&requester, &path.tenant, &path.table, &range, &options).await?;
    let mut response = json(StatusCode::OK, &read.value)?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}
