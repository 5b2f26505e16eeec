//! Routes for tickets, which are opened for incidents and sent to other systems.

use super::actions::{TEXT_BYTES_MAX, check_text};
use super::incidents::json_with_etag;
use crate::incidents::Incidents;
use crate::types::{ChangeTicket, NewTicket, TicketFilter, TicketList, TicketState, TicketView};
use api::ApiResult;
use api::extract::{IdPath, Json, NoQuery, Query, State};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc, IfNoneMatchHeaderDoc, ReadHeaders};
use api::list::{check_lengths, check_name_length, parse_page, seal_next_position};
use api::openapi::parameters::IdDoc;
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

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new().routes(routes!(tickets, open_ticket)).routes(routes!(ticket, change_ticket))
}

/// The parameters of a list of tickets.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct TicketQuery {
    /// Return only tickets about this incident.
    #[param(pattern = "^[0-9A-Fa-f]{32}$")]
    incident: Option<String>,
    /// Return only tickets of this queue.
    #[param(max_length = 512)]
    queue: Option<String>,
    /// Return only tickets in this state.
    #[param(inline)]
    state: Option<TicketState>,
    /// The highest number of tickets to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

/// List tickets, most recently changed first
#[utoipa::path(get, path = "/v1/tickets", tag = "tickets", params(TicketQuery),
    responses((status = 200, body = TicketList)))]
async fn tickets(
    topic: State<Incidents>,
    requester: Requester,
    Query(query): Query<TicketQuery>,
) -> ApiResult<Response> {
    check_lengths([("incident", &query.incident), ("queue", &query.queue)])?;
    let state = query.state.map(|state| format!("{state:?}"));
    let parameters = [query.incident.as_deref(), query.queue.as_deref(), state.as_deref()];
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "tickets", &parameters);
    let page = parse_page(&seal, query.limit, query.page_token.as_deref())?;
    let filter = TicketFilter { incident: query.incident, queue: query.queue, state: query.state, page };
    let mut list = topic.list_tickets(&requester, &filter).await?;
    seal_next_position(&seal, &mut list.next);
    json(StatusCode::OK, &list)
}

/// Open a ticket for an incident
///
/// An incident can have one ticket in each queue. Each revision is sent to the sinks that accept tickets, under the
/// same key for every attempt.
#[utoipa::path(post, path = "/v1/tickets", tag = "tickets", request_body = NewTicket,
    responses((status = 201, body = TicketView)))]
async fn open_ticket(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewTicket>,
) -> ApiResult<Response> {
    check_name_length("queue", Some(&request.value.queue))?;
    check_name_length("title", request.value.title.as_deref())?;
    if request.value.description.len() > TEXT_BYTES_MAX {
        return Err(Problem::invalid("description", format!("at most {TEXT_BYTES_MAX} bytes")));
    }
    json(StatusCode::CREATED, &topic.open_ticket(&requester, request.value).await?)
}

/// Get a ticket with its synchronisation status
#[utoipa::path(get, path = "/v1/tickets/{id}", tag = "tickets", params(IdDoc, IfNoneMatchHeaderDoc),
    responses((status = 200, body = TicketView, headers(("ETag" = String))), (status = 304)))]
async fn ticket(
    topic: State<Incidents>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let view = topic.get_ticket(&requester, &id.0).await?;
    json_with_etag(&view, Some(&view.etag), &headers.conditions)
}

/// Change a ticket
///
/// Makes all requested changes or none.
#[utoipa::path(patch, path = "/v1/tickets/{id}", tag = "tickets", params(IdDoc, IfMatchHeaderDoc),
    request_body = ChangeTicket, responses((status = 200, body = TicketView, headers(("ETag" = String)))))]
async fn change_ticket(
    topic: State<Incidents>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
    headers: ReadHeaders,
    request: Json<ChangeTicket>,
) -> ApiResult<Response> {
    if request.value == ChangeTicket::default() {
        return Err(Problem::invalid("body", "nothing to change"));
    }
    let ChangeTicket { title, comment, link, unlink, .. } = &request.value;
    check_name_length("title", title.as_deref())?;
    check_name_length("link", link.as_deref())?;
    check_name_length("unlink", unlink.as_deref())?;
    comment.as_deref().map_or(Ok(()), |comment| check_text("comment", comment))?;
    let view = topic.change_ticket(&requester, &id.0, request.value, headers.conditions.into_precondition()).await?;
    json_with_etag(&view, Some(&view.etag), &ConditionalHeaders::default())
}
