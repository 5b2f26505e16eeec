//! The routes for backups.

use super::BackupScheduler;
use crate::types::Backups;
use api::ApiResult;
use api::extract::{Query, State};
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<BackupScheduler>> {
    OpenApiRouter::new().routes(routes!(backups, back_up))
}

/// The parameters of a request for the state of backups.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct StatusQuery {
    /// Whether the other regions are asked for their last backups too, for a second at most.
    #[serde(default)]
    others: bool,
    /// Whether the destination is asked for the moments that can be restored.
    #[serde(default)]
    chains: bool,
}

/// Get the schedule of the region's backups, and the last one
#[utoipa::path(get, path = "/v1/backups", tag = "cluster", params(StatusQuery),
    responses((status = 200, body = Backups)))]
async fn backups(
    scheduler: State<BackupScheduler>,
    requester: Requester,
    Query(query): Query<StatusQuery>,
) -> ApiResult<Response> {
    let mut state = scheduler.get_backups(&requester, query.others).await?;
    if query.chains {
        state.chains = scheduler.list_chains().await?;
    }
    json(StatusCode::OK, &state)
}

/// The parameters of a backup.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BackupQuery {
    /// Whether it is a full one, which depends on no earlier backup.
    #[serde(default)]
    full: bool,
}

/// Back the region up now
///
/// The response does not wait for the backup: it exists once the moment of `last` has reached `requested_ms`.
#[utoipa::path(post, path = "/v1/backups", tag = "cluster", params(BackupQuery),
    responses((status = 202, body = Backups)))]
async fn back_up(
    scheduler: State<BackupScheduler>,
    requester: Requester,
    Query(query): Query<BackupQuery>,
) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &scheduler.request_backup(&requester, query.full).await?)
}
