//! The route that exports the records of one snapshot.

use super::records::read_options;
use crate::records::Records;
use crate::records::export::ExportRequest;
use crate::types::ValueForm;
use api::ApiResult;
use api::extract::{Query, State, TablePath, page_limit};
use api::headers::{ReadHeaderDoc, ReadHeaders, SESSION};
use api::openapi::parameters::{TableDoc, TenantDoc};
use api::page::PageSealer;
use api::response::{header_value, record_page};
use api::types::{RecordList, Requester};
use axum::response::Response;
use model::limit::PAGE_RECORDS_MAX;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Records>> {
    OpenApiRouter::new().routes(routes!(export_records))
}

/// The parameters of an export.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportParameters {
    /// Export only records that fulfil these conditions, as in a list of records. Needs no index.
    #[param(min_length = 1, max_length = 4096, example = "city = \"Basel\"")]
    filter: Option<String>,
    /// The names of the fields to return, separated by commas; all if absent.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}(,[a-z][a-z0-9_-]{0,63}){0,255}$", example = "name,city")]
    fields: Option<String>,
    /// The format of values: `text` writes whole numbers as text, which no parser rounds, and times as RFC 3339.
    /// Default `number`.
    #[param(inline)]
    values: Option<ValueForm>,
    /// The highest number of records of a page: 1 to 500, default 500.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page, with the same `filter` and `fields`, at the same node, within a
    /// minute. If it is refused, begin the export again.
    #[param(max_length = 16384)]
    page_token: Option<String>,
    /// Whether to end the export of `page_token` before its last page, which frees its place among the unfinished ones.
    /// The response has no records.
    end: Option<bool>,
}

/// Export the records of one moment
///
/// All pages show the table as it was at the first one. `Holdfast-Session` names that moment in the change feed. A page
/// may be empty before the last one.
#[utoipa::path(get, path = "/v1/tenants/{tenant}/tables/{table}/export", tag = "records",
    params(TenantDoc, TableDoc, ExportParameters, ReadHeaderDoc),
    responses((status = 200, body = RecordList, headers(("Holdfast-Session" = String)))))]
async fn export_records(
    topic: State<Records>,
    requester: Requester,
    path: TablePath,
    Query(query): Query<ExportParameters>,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let options = read_options(None, query.fields.as_deref(), query.values, headers.token)?;
    let parameters = [Some(path.tenant.as_str()), Some(&path.table), query.filter.as_deref(), query.fields.as_deref()];
    let sealer = PageSealer::new(topic.node.page_secrets(), &requester.session, "export", &parameters);
    let after = sealer.open(query.page_token.as_deref())?;
    let limit = page_limit(query.limit.or(Some(PAGE_RECORDS_MAX)))?;
    if query.end == Some(true) {
        topic.end_export(after.as_deref())?;
        return record_page(&RecordList { records: Vec::new(), next_page_token: None });
    }
    let request = ExportRequest { filter: query.filter.as_deref(), after: after.as_deref(), limit };
    let read = topic.export_page(&requester, (&path.tenant, &path.table), &request, &options).await?;
    let next_page_token = read.value.next.map(|after| sealer.seal(&after));
    let mut response = record_page(&RecordList { records: read.value.records, next_page_token })?;
    response.headers_mut().insert(SESSION, header_value(&read.token)?);
    Ok(response)
}
