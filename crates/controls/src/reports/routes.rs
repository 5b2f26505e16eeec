//! The route that exports documents about the measures.

use super::Reports;
use crate::types::ControlsExport;
use api::ApiResult;
use api::extract::{Path, Query, State};
use api::openapi::parameters::Octets;
use api::problem::Problem;
use api::response::{header_value, raw};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use http::header::CONTENT_DISPOSITION;
use model::limit::NAME_BYTES_MAX;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Reports>> {
    OpenApiRouter::new().routes(routes!(export_controls))
}

/// The document in a path.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ExportPath {
    /// The document.
    #[param(inline)]
    format: ControlsExport,
}

/// The scope of a document.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ExportQuery {
    /// The tenant that it is about. By default the session's own, which for the platform is the whole cluster.
    #[param(max_length = 64)]
    tenant: Option<String>,
    /// The start of the period, in Unix milliseconds or RFC 3339; 91 days before its end by default.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    from_ms: Option<u64>,
    /// The end of the period; now by default.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    until_ms: Option<u64>,
}

/// Export a document about the measures
///
/// The response is a file to save: HTML for `report`, CSV for `soa` and `article-30`, a line of text for `key`, and
/// JSON for the others. An export of `evidence` is an entry of the audit log, which the other regions countersign.
#[utoipa::path(get, path = "/v1/controls/exports/{format}", tag = "controls", params(ExportPath, ExportQuery),
    responses((status = 200, body = inline(Octets), content_type = "application/octet-stream")))]
async fn export_controls(
    reports: State<Reports>,
    requester: Requester,
    Path(path): Path<ExportPath>,
    Query(query): Query<ExportQuery>,
) -> ApiResult<Response> {
    if query.tenant.as_ref().is_some_and(|name| name.chars().count() > NAME_BYTES_MAX) {
        return Err(Problem::invalid("tenant", format!("at most {NAME_BYTES_MAX} characters")));
    }
    let format = path.format;
    let file = reports.export(&requester, format, query.tenant.as_deref(), (query.from_ms, query.until_ms)).await?;
    let extension = match format {
        ControlsExport::Report => "html",
        ControlsExport::Soa | ControlsExport::Article30 => "csv",
        ControlsExport::Key => "txt",
        _ => "json",
    };
    // Always a download, so that no page with users' text opens at the origin of the console.
    let mut response = raw(StatusCode::OK, "application/octet-stream", file.into());
    let disposition = format!("attachment; filename=\"{}.{extension}\"", replica::platform::variant_name(&format));
    response.headers_mut().insert(CONTENT_DISPOSITION, header_value(&disposition)?);
    Ok(response)
}
