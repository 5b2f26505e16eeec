//! Routes for earlier versions of records.

use super::records::read_options;
use crate::records::Records;
use crate::types::ValueForm;
use api::ApiResult;
use api::extract::{Query, RecordPath, State, page_limit};
use api::headers::{ReadHeaderDoc, ReadHeaders, SESSION};
use api::openapi::parameters::{RecordDoc, TableDoc, TenantDoc};
use api::page::PageSealer;
use api::response::{header_value, json};
use api::types::{PageBounds, Requester, VersionView};
use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(record_versions))
}

/// The parameters of a list of versions.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct VersionsQuery {
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
    /// The highest number of versions to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// A page of a record's versions.
#[derive(Serialize, ToSchema)]
pub(crate) struct VersionList {
    /// The versions, newest first.
    versions: Vec<VersionView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    next_page_token: Option<String>,
}

/// List the versions of a record
///
/// Only tables with `history_days` keep earlier versions. The times are those at which the changes took effect in this
/// region, so a page token works only here. A page ends with the version that brings it to 1 MiB.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/records/{key}/versions", tag = "records",
    params(TenantDoc, TableDoc, RecordDoc, VersionsQuery, ReadHeaderDoc),
    responses((status = 200, body = VersionList, headers(("Holdfast-Session" = String)))))]
async fn record_versions(
    topic: State<Records>,
    requester: Requester,
    RecordPath(location): RecordPath,
    Query(query): Query<VersionsQuery>,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let options = read_options(None, None, query.values, headers.token)?;
    let parameters = [Some(location.tenant.as_str()), Some(&location.table), Some(&location.key)];
    let sealer = PageSealer::new(topic.node.page_secrets(), &requester.session, "versions/2", &parameters);
    let page = PageBounds { after: sealer.open(query.page_token.as_deref())?, limit: page_limit(query.limit)? };
    let read = topic.list_versions(&requester, &location, &page, &options).await?;
    let next_page_token = read.value.next.map(|after| sealer.seal(&after));
    let mut response = json(StatusCode::OK, &VersionList { versions: read.value.versions, next_page_token })?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}
