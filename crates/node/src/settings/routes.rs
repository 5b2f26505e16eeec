//! Routes for the stored settings.

use super::SettingsService;
use super::files::UNPACKED_BYTES_MAX;
use crate::types::{SettingsChange, SettingsChanged, SettingsFiles, SettingsStatus};
use api::ApiResult;
use api::extract::{LimitedJson, NoQuery, Path, Query, State};
use api::response::json;
use api::types::Requester;
use axum::extract::{FromRequest as _, Request};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// JSON escapes quotes and the ends of lines.
const BODY_BYTES_MAX: usize = UNPACKED_BYTES_MAX + UNPACKED_BYTES_MAX / 3;

pub fn router() -> OpenApiRouter<Arc<SettingsService>> {
    OpenApiRouter::new()
        .routes(routes!(settings, change_settings))
        .routes(routes!(settings_version))
        .routes(routes!(settings_of_nodes))
}

/// List the versions of the stored settings, and the one that each node runs
#[utoipa::path(get, path = "/v1/settings", tag = "cluster", responses((status = 200, body = SettingsStatus)))]
async fn settings(topic: State<SettingsService>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.status(&requester).await?)
}

/// Change the stored settings
///
/// All nodes check the new version first. The platform's analysts may change rules and exceptions, and its
/// administrators all files. The body may have 16 MiB.
#[utoipa::path(patch, path = "/v1/settings", tag = "cluster", request_body = SettingsChange,
    responses((status = 200, body = SettingsChanged)))]
async fn change_settings(
    topic: State<SettingsService>,
    requester: Requester,
    _: NoQuery,
    request: Request,
) -> ApiResult<Response> {
    // Before the body is read, since that may be large.
    topic.authorize_changes(&requester).await?;
    let LimitedJson(change) = LimitedJson::<_, BODY_BYTES_MAX>::from_request(request, &()).await?;
    json(StatusCode::OK, &topic.change(&requester, change).await?)
}

/// Get the files of a version of the settings
#[utoipa::path(get, path = "/v1/settings/versions/{number}", tag = "cluster",
    params(("number" = u64, Path, description = "The number of the version.", example = 1)),
    responses((status = 200, body = SettingsFiles)))]
async fn settings_version(
    topic: State<SettingsService>,
    requester: Requester,
    Path(number): Path<u64>,
    _: NoQuery,
) -> ApiResult<Response> {
    json(StatusCode::OK, &SettingsFiles { files: topic.get_version(&requester, number).await? })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct NodeFilesQuery {
    /// The nodes whose files count in a region whose nodes differ, separated by commas.
    from: Option<String>,
}

/// Get the settings in the nodes' own files
///
/// They have the form in which they can be stored. Secrets stay on the nodes.
#[utoipa::path(get, path = "/v1/settings/node-files", tag = "cluster", params(NodeFilesQuery),
    responses((status = 200, body = SettingsFiles)))]
async fn settings_of_nodes(
    topic: State<SettingsService>,
    requester: Requester,
    Query(query): Query<NodeFilesQuery>,
) -> ApiResult<Response> {
    let preferred_nodes: Vec<&str> = query.from.iter().flat_map(|names| names.split(',')).collect();
    json(StatusCode::OK, &SettingsFiles { files: topic.merge_node_files(&requester, &preferred_nodes).await? })
}
