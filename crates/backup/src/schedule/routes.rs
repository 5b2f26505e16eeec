//! The routes for backups.

use super::Scheduler;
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

pub fn router() -> OpenApiRouter<Arc<Scheduler>> {
    OpenApiRouter::new().routes(routes!(backups, back_up))
}

/// The parameters of a request for the state of backups.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct StateQuery {
    /// Whether the other regions are asked for their last backups too, for a second at most.
    #[serde(default)]
    others: bool,
    /// Whether the destination is asked for the moments that can be restored.
    #[serde(default)]
    chains: bool,
}

/// Get the schedule of the region's backups, and the last one
#[utoipa::path(get, path = "/v1/backups", tag = "cluster", params(StateQuery),
    responses((status = 200, body = Backups)))]
async fn backups(topic: State<Scheduler>, who: Requester, Query(query): Query<StateQuery>) -> ApiResult<Response> {
    let mut state = topic.backups(&who, query.others).await?;
    if query.chains {
        state.chains = topic.chains().await?;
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
async fn back_up(topic: State<Scheduler>, who: Requester, Query(query): Query<BackupQuery>) -> ApiResult<Response> {
    json(StatusCode::ACCEPTED, &topic.back_up(&who, query.full).await?)
}
