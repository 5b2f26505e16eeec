//! Routes for saved searches.

use crate::search::Search;
use crate::types::{NewSavedSearch, SavedSearch, SavedSearchList};
use api::ApiResult;
use api::extract::{IdPath, Json, NoQuery, State};
use api::openapi::parameters::IdDoc;
use api::problem::Problem;
use api::response::{empty, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of a name, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// The size limit of a text, in bytes. It fits into a field of a record even if JSON escapes every byte.
const TEXT_BYTES_MAX: usize = 8 * 1024;

pub(super) fn router() -> OpenApiRouter<Arc<Search>> {
    OpenApiRouter::new().routes(routes!(saved_searches, save_search)).routes(routes!(delete_saved_search))
}

/// List the saved searches of one's own tenant
#[utoipa::path(get, path = "/v1/events/searches", tag = "events", responses((status = 200, body = SavedSearchList)))]
async fn saved_searches(topic: State<Search>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_saved_searches(&requester).await?)
}

/// Save a search for all analysts of one's own tenant
#[utoipa::path(post, path = "/v1/events/searches", tag = "events", request_body = NewSavedSearch,
    responses((status = 200, body = SavedSearch)))]
async fn save_search(
    topic: State<Search>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewSavedSearch>,
) -> ApiResult<Response> {
    let request = request.value;
    if request.name.trim().is_empty() || request.name.len() > NAME_BYTES_MAX {
        return Err(Problem::invalid("name", format!("1 to {NAME_BYTES_MAX} bytes")));
    }
    if request.text.len() > TEXT_BYTES_MAX {
        return Err(Problem::invalid("text", format!("at most {TEXT_BYTES_MAX} bytes")));
    }
    json(StatusCode::OK, &topic.save_search(&requester, request).await?)
}

/// Delete a saved search
#[utoipa::path(delete, path = "/v1/events/searches/{id}", tag = "events", params(IdDoc), responses((status = 204)))]
async fn delete_saved_search(
    topic: State<Search>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
) -> ApiResult<Response> {
    topic.delete_saved_search(&requester, &id.0).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
