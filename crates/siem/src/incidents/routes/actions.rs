//! Routes for actions on incidents, one for each action.
//!
//! Every action accepts `If-Match` and is then refused if the incident has changed since the client saw it. It is
//! optional: actions are appended to the history and never overwrite it, so that nothing is lost without it.

use super::incidents::tagged;
use crate::incidents::Incidents;
use crate::types::{
    Assign, Close, Comment, IncidentAction, IncidentView, MeetClock, Merge, SetPriority, SetSeverity, SetStatus, Split,
    StartClock, StopClock, Suppress, Undo,
};
use api::ApiResult;
use api::extract::{IdPath, Json, NoQuery};
use api::headers::{ConditionalHeaders, IfMatchHeaderDoc, ReadHeaders};
use api::openapi::parameters::IdDoc;
use api::problem::Problem;
use api::response::REASON_BYTES_MAX;
use api::types::{Precondition, Requester};
use axum::extract::FromRequestParts;
use axum::response::Response;
use http::request::Parts;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of a comment or post-mortem, in bytes.
pub(crate) const TEXT_BYTES_MAX: usize = 8 * 1024;
/// The highest number of incidents to merge, or of alerts to split off, in one request.
const ITEMS_MAX: usize = 256;

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new()
        .routes(routes!(acknowledge))
        .routes(routes!(assign))
        .routes(routes!(unassign))
        .routes(routes!(comment))
        .routes(routes!(set_status))
        .routes(routes!(set_severity))
        .routes(routes!(set_priority))
        .routes(routes!(post_mortem))
        .routes(routes!(close))
        .routes(routes!(merge))
        .routes(routes!(split))
        .routes(routes!(undo))
        .routes(routes!(suppress))
        .routes(routes!(unsuppress))
        .routes(routes!(start_clock))
        .routes(routes!(meet_clock))
        .routes(routes!(stop_clock))
}

/// The parts that all requests for an action have.
struct ActionRequest {
    topic: Arc<Incidents>,
    who: Requester,
    id: IdPath,
    head: ReadHeaders,
}

impl FromRequestParts<Arc<Incidents>> for ActionRequest {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, topic: &Arc<Incidents>) -> Result<Self, Problem> {
        let who = Requester::from_request_parts(parts, topic).await?;
        let id = IdPath::from_request_parts(parts, topic).await?;
        NoQuery::from_request_parts(parts, topic).await?;
        Ok(Self { topic: Arc::clone(topic), who, id, head: ReadHeaders::from_request_parts(parts, topic).await? })
    }
}

impl ActionRequest {
    async fn act(self, action: IncidentAction) -> ApiResult<Response> {
        let Self { topic, who, id, head } = self;
        let precondition = head.conditions.into_precondition();
        if matches!(precondition, Precondition::Absent | Precondition::Differs(_) | Precondition::ExistsOtherwise(_)) {
            return Err(Problem::invalid("If-None-Match", "not supported for actions: use If-Match"));
        }
        let view = topic.act_on_incident(&who, &id.0, action, precondition).await?;
        tagged(&view, Some(&view.etag), &ConditionalHeaders::default())
    }
}

/// Refuses texts that are empty or longer than [`TEXT_BYTES_MAX`].
pub(crate) fn check_text(at: &str, text: &str) -> Result<(), Problem> {
    check_within(TEXT_BYTES_MAX, at, text)
}

/// Refuses reasons, names and references that are empty or longer than [`REASON_BYTES_MAX`].
fn check_reason(at: &str, text: &str) -> Result<(), Problem> {
    check_within(REASON_BYTES_MAX, at, text)
}

fn check_within(bytes_max: usize, at: &str, text: &str) -> Result<(), Problem> {
    if text.trim().is_empty() || text.len() > bytes_max {
        return Err(Problem::invalid(at, format!("1 to {bytes_max} bytes of text")));
    }
    Ok(())
}

fn check_why(why: Option<&str>) -> Result<(), Problem> {
    why.map_or(Ok(()), |why| check_reason("why", why))
}

fn check_count(at: &str, items: &[String]) -> Result<(), Problem> {
    match items.len() {
        1..=ITEMS_MAX => Ok(()),
        count => Err(Problem::invalid(at, format!("1 to {ITEMS_MAX} of them, not {count}"))),
    }
}

/// Acknowledge an incident
///
/// Stops the notifications about it until its severity rises or it is reopened.
#[utoipa::path(post, path = "/v1/incidents/{id}/acknowledge", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn acknowledge(on: ActionRequest) -> ApiResult<Response> {
    on.act(IncidentAction::Acknowledge).await
}

/// Assign an incident to a user
#[utoipa::path(post, path = "/v1/incidents/{id}/assign", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Assign, responses((status = 200, body = IncidentView)))]
async fn assign(on: ActionRequest, request: Json<Assign>) -> ApiResult<Response> {
    check_reason("assignee", &request.value.assignee)?;
    on.act(IncidentAction::Assign(request.value)).await
}

/// Remove the assignee of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/unassign", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn unassign(on: ActionRequest) -> ApiResult<Response> {
    on.act(IncidentAction::Unassign).await
}

/// Comment on an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/comments", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Comment, responses((status = 200, body = IncidentView)))]
async fn comment(on: ActionRequest, request: Json<Comment>) -> ApiResult<Response> {
    check_text("text", &request.value.text)?;
    on.act(IncidentAction::Comment(request.value)).await
}

/// Change the status of an incident
///
/// The new status is `in_progress`, `on_hold` or `resolved`. Closing has its own route. Reopening an incident needs a
/// reason.
#[utoipa::path(post, path = "/v1/incidents/{id}/status", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetStatus, responses((status = 200, body = IncidentView)))]
async fn set_status(on: ActionRequest, request: Json<SetStatus>) -> ApiResult<Response> {
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::SetStatus(request.value)).await
}

/// Set the severity of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/severity", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetSeverity, responses((status = 200, body = IncidentView)))]
async fn set_severity(on: ActionRequest, request: Json<SetSeverity>) -> ApiResult<Response> {
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::SetSeverity(request.value)).await
}

/// Set the priority of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/priority", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetPriority, responses((status = 200, body = IncidentView)))]
async fn set_priority(on: ActionRequest, request: Json<SetPriority>) -> ApiResult<Response> {
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::SetPriority(request.value)).await
}

/// Write the post-mortem of an incident
///
/// A later one replaces it; the history keeps both.
#[utoipa::path(post, path = "/v1/incidents/{id}/post-mortem", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Comment, responses((status = 200, body = IncidentView)))]
async fn post_mortem(on: ActionRequest, request: Json<Comment>) -> ApiResult<Response> {
    check_text("text", &request.value.text)?;
    on.act(IncidentAction::PostMortem(request.value)).await
}

/// Close an incident
///
/// Needs the cause and the actions taken, which are appended to the post-mortem, unless a post-mortem was written
/// before. Refused while a reporting deadline is open.
#[utoipa::path(post, path = "/v1/incidents/{id}/close", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Close, responses((status = 200, body = IncidentView)))]
async fn close(on: ActionRequest, request: Json<Close>) -> ApiResult<Response> {
    match (&request.value.cause, &request.value.actions) {
        (Some(cause), Some(actions)) => {
            check_text("cause", cause)?;
            check_text("actions", actions)?;
        }
        (None, None) => {}
        _ => {
            return Err(Problem::invalid(
                "cause",
                "specify both cause and actions, or neither if they are already recorded",
            ));
        }
    }
    on.act(IncidentAction::Close(request.value)).await
}

/// Merge incidents into this one
///
/// Each merge is a separate change that can be undone. If one of them is refused, the previous ones remain.
#[utoipa::path(post, path = "/v1/incidents/{id}/merge", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Merge, responses((status = 200, body = IncidentView)))]
async fn merge(on: ActionRequest, request: Json<Merge>) -> ApiResult<Response> {
    check_count("incidents", &request.value.incidents)?;
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::Merge(request.value)).await
}

/// Move some alerts to a new incident
#[utoipa::path(post, path = "/v1/incidents/{id}/split", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Split, responses((status = 200, body = IncidentView)))]
async fn split(on: ActionRequest, request: Json<Split>) -> ApiResult<Response> {
    check_count("alerts", &request.value.alerts)?;
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::Split(request.value)).await
}

/// Undo a merge, a split or an undo
#[utoipa::path(post, path = "/v1/incidents/{id}/undo", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Undo, responses((status = 200, body = IncidentView)))]
async fn undo(on: ActionRequest, request: Json<Undo>) -> ApiResult<Response> {
    check_reason("why", &request.value.why)?;
    on.act(IncidentAction::Undo(request.value)).await
}

/// Mute the notifications of an incident for a while
///
/// Its risk is still computed, and a rise in severity still notifies people.
#[utoipa::path(post, path = "/v1/incidents/{id}/suppress", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Suppress, responses((status = 200, body = IncidentView)))]
async fn suppress(on: ActionRequest, request: Json<Suppress>) -> ApiResult<Response> {
    check_reason("why", &request.value.why)?;
    on.act(IncidentAction::Suppress(request.value)).await
}

/// Unmute the notifications of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/unsuppress", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn unsuppress(on: ActionRequest) -> ApiResult<Response> {
    on.act(IncidentAction::Unsuppress).await
}

/// Start a reporting deadline
///
/// The time runs from the moment the incident became known. An incident cannot be closed while a deadline is open.
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = StartClock, responses((status = 200, body = IncidentView)))]
async fn start_clock(on: ActionRequest, request: Json<StartClock>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_why(request.value.why.as_deref())?;
    on.act(IncidentAction::StartClock(request.value)).await
}

/// Record that a report was made
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks/met", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = MeetClock, responses((status = 200, body = IncidentView)))]
async fn meet_clock(on: ActionRequest, request: Json<MeetClock>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_reason("reference", &request.value.reference)?;
    on.act(IncidentAction::MeetClock(request.value)).await
}

/// Cancel a reporting deadline because no report is needed
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks/stopped", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = StopClock, responses((status = 200, body = IncidentView)))]
async fn stop_clock(on: ActionRequest, request: Json<StopClock>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_reason("why", &request.value.why)?;
    on.act(IncidentAction::StopClock(request.value)).await
}
