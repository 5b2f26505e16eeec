//! Routes for notifications that a sink permanently rejected: list, replay, delete.

use crate::incidents::Incidents;
use crate::types::{NotificationSelection, NotificationsAffected, RejectedFilter, RejectedList};
use api::ApiResult;
use api::extract::{Json, NoQuery, Query, State};
use api::list::{check_lengths, check_name_length, parse_page, seal_next_position};
use api::page::PageSealer;
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The highest number of keys in one request.
const KEYS_MAX: usize = 500;

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new().routes(routes!(refused)).routes(routes!(replay)).routes(routes!(drop_refused))
}

/// The parameters of a list of rejected notifications.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct RejectedQuery {
    /// Return only notifications to this sink.
    #[param(max_length = 512)]
    sink: Option<String>,
    /// The highest number of notifications to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// List notifications that a sink permanently rejected, newest first
#[utoipa::path(get, path = "/v1/notices/refused", tag = "notices", params(RejectedQuery),
    responses((status = 200, body = RejectedList)))]
async fn refused(
    topic: State<Incidents>,
    requester: Requester,
    Query(query): Query<RejectedQuery>,
) -> ApiResult<Response> {
    check_lengths([("sink", &query.sink)])?;
    let seal =
        PageSealer::new(topic.node.page_secrets(), &requester.session, "notices/refused", &[query.sink.as_deref()]);
    let page = parse_page(&seal, query.limit, query.page_token.as_deref())?;
    let filter = RejectedFilter { sink: query.sink, page };
    let mut list = topic.list_rejected_notifications(&requester, &filter).await?;
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Send rejected notifications again
///
/// They keep their keys. Pages that are no longer needed are deleted instead.
#[utoipa::path(post, path = "/v1/notices/refused/replay", tag = "notices", request_body = NotificationSelection,
    responses((status = 200, body = NotificationsAffected)))]
async fn replay(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    request: Json<NotificationSelection>,
) -> ApiResult<Response> {
    check_selection(&request.value)?;
    json(StatusCode::OK, &topic.replay_notifications(&requester, request.value).await?)
}

/// Delete rejected notifications
#[utoipa::path(post, path = "/v1/notices/refused/drop", tag = "notices", request_body = NotificationSelection,
    responses((status = 200, body = NotificationsAffected)))]
async fn drop_refused(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    request: Json<NotificationSelection>,
) -> ApiResult<Response> {
    check_selection(&request.value)?;
    json(StatusCode::OK, &topic.drop_notifications(&requester, request.value).await?)
}

fn check_selection(selection: &NotificationSelection) -> Result<(), Problem> {
    check_name_length("sink", Some(&selection.sink))?;
    let Some(keys) = &selection.keys else { return Ok(()) };
    if keys.is_empty() || keys.len() > KEYS_MAX {
        return Err(Problem::invalid("keys", format!("1 to {KEYS_MAX} keys")));
    }
    keys.iter().try_for_each(|key| check_name_length("keys", Some(key)))
}
