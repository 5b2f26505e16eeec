//! The route that counts records.

use crate::extract::{InTable, Query, Who};
use crate::filter;
use crate::guard::Api;
use crate::headers::{ReadHead, ReadHeaderDoc, SESSION};
use crate::openapi::places::{TableDoc, TenantDoc};
use crate::problem::Problem;
use crate::routes::records::read_options;
use crate::routes::{header, json};
use crate::types::{KeyRange, RecordCount};
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn router() -> OpenApiRouter<Api> {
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
/// The number is that of one moment, which the `Holdfast-Session` of the answer names.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/count", tag = "records",
    security(("session" = [])),
    params(TenantDoc, TableDoc, CountQuery, ReadHeaderDoc),
    responses((status = 200, body = RecordCount, headers(("Holdfast-Session" = String)))))]
async fn count_records(
    State(api): State<Api>,
    who: Who,
    at: InTable,
    Query(query): Query<CountQuery>,
    head: ReadHead,
) -> Result<Response, Problem> {
    let filter = query.filter.as_deref().map(filter::parse).transpose();
    let filter = filter.map_err(|message| Problem::invalid("filter", message))?.unwrap_or_default();
    let options = read_options(None, None, None, head.token)?;
    let range = KeyRange { filter, ..KeyRange::default() };
    let read = api.core.count(&who.caller, &who.session, &at.tenant, &at.table, &range, &options).await?;
    let mut response = json(StatusCode::OK, &read.value)?;
    response.headers_mut().insert(SESSION, header(&read.token)?);
    Ok(response)
}
