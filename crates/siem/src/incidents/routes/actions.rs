//! Routes for actions on incidents, one for each action.
//!
//! Every action accepts `If-Match` and is then refused if the incident has changed since the client saw it. It is
//! optional: actions are appended to the history and never overwrite it, so that nothing is lost without it.

use super::incidents::json_with_etag;
use crate::incidents::Incidents;
use crate::types::{
    Assign, Close, Comment, IncidentAction, IncidentView, MeetDeadline, Merge, MuteIncident, SetPriority, SetSeverity,
    SetStatus, Split, StartDeadline, StopDeadline, Undo,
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
        .routes(routes!(mute_incident))
        .routes(routes!(unmute_incident))
        .routes(routes!(start_deadline))
        .routes(routes!(meet_deadline))
        .routes(routes!(stop_deadline))
}

/// The parts that all requests for an action have.
struct ActionRequest {
    topic: Arc<Incidents>,
    requester: Requester,
    id: IdPath,
    headers: ReadHeaders,
}

impl FromRequestParts<Arc<Incidents>> for ActionRequest {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, topic: &Arc<Incidents>) -> Result<Self, Problem> {
        let requester = Requester::from_request_parts(parts, topic).await?;
        let id = IdPath::from_request_parts(parts, topic).await?;
        NoQuery::from_request_parts(parts, topic).await?;
        Ok(Self {
            topic: Arc::clone(topic),
            requester,
            id,
            headers: ReadHeaders::from_request_parts(parts, topic).await?,
        })
    }
}

impl ActionRequest {
    async fn execute(self, action: IncidentAction) -> ApiResult<Response> {
        let Self { topic, requester, id, headers } = self;
        let precondition = headers.conditions.into_precondition();
        if matches!(precondition, Precondition::Absent | Precondition::Differs(_) | Precondition::ExistsOtherwise(_)) {
            return Err(Problem::invalid("If-None-Match", "not supported for actions: use If-Match"));
        }
        let view = topic.act_on_incident(&requester, &id.0, action, precondition).await?;
        json_with_etag(&view, Some(&view.etag), &ConditionalHeaders::default())
    }
}

/// Refuses texts that are empty or longer than [`TEXT_BYTES_MAX`].
pub(crate) fn check_text(field: &str, text: &str) -> Result<(), Problem> {
    check_length(TEXT_BYTES_MAX, field, text)
}

/// Refuses reasons, names and references that are empty or longer than [`REASON_BYTES_MAX`].
fn check_reason(field: &str, text: &str) -> Result<(), Problem> {
    check_length(REASON_BYTES_MAX, field, text)
}

fn check_length(bytes_max: usize, field: &str, text: &str) -> Result<(), Problem> {
    if text.trim().is_empty() || text.len() > bytes_max {
        return Err(Problem::invalid(field, format!("1 to {bytes_max} bytes of text")));
    }
    Ok(())
}

fn check_optional_reason(reason: Option<&str>) -> Result<(), Problem> {
    reason.map_or(Ok(()), |reason| check_reason("why", reason))
}

fn check_count(field: &str, items: &[String]) -> Result<(), Problem> {
    match items.len() {
        1..=ITEMS_MAX => Ok(()),
        count => Err(Problem::invalid(field, format!("1 to {ITEMS_MAX} of them, not {count}"))),
    }
}

/// Acknowledge an incident
///
/// Stops the notifications about it until its severity rises or it is reopened.
#[utoipa::path(post, path = "/v1/incidents/{id}/acknowledge", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn acknowledge(action_request: ActionRequest) -> ApiResult<Response> {
    action_request.execute(IncidentAction::Acknowledge).await
}

/// Assign an incident to a user
#[utoipa::path(post, path = "/v1/incidents/{id}/assign", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Assign, responses((status = 200, body = IncidentView)))]
async fn assign(action_request: ActionRequest, request: Json<Assign>) -> ApiResult<Response> {
    check_reason("assignee", &request.value.assignee)?;
    action_request.execute(IncidentAction::Assign(request.value)).await
}

/// Remove the assignee of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/unassign", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn unassign(action_request: ActionRequest) -> ApiResult<Response> {
    action_request.execute(IncidentAction::Unassign).await
}

/// Comment on an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/comments", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Comment, responses((status = 200, body = IncidentView)))]
async fn comment(action_request: ActionRequest, request: Json<Comment>) -> ApiResult<Response> {
    check_text("text", &request.value.text)?;
    action_request.execute(IncidentAction::Comment(request.value)).await
}

/// Change the status of an incident
///
/// The new status is `in_progress`, `on_hold` or `resolved`. Closing has its own route. Reopening an incident needs a
/// reason.
#[utoipa::path(post, path = "/v1/incidents/{id}/status", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetStatus, responses((status = 200, body = IncidentView)))]
async fn set_status(action_request: ActionRequest, request: Json<SetStatus>) -> ApiResult<Response> {
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::SetStatus(request.value)).await
}

/// Set the severity of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/severity", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetSeverity, responses((status = 200, body = IncidentView)))]
async fn set_severity(action_request: ActionRequest, request: Json<SetSeverity>) -> ApiResult<Response> {
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::SetSeverity(request.value)).await
}

/// Set the priority of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/priority", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = SetPriority, responses((status = 200, body = IncidentView)))]
async fn set_priority(action_request: ActionRequest, request: Json<SetPriority>) -> ApiResult<Response> {
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::SetPriority(request.value)).await
}

/// Write the post-mortem of an incident
///
/// A later one replaces it; the history keeps both.
#[utoipa::path(post, path = "/v1/incidents/{id}/post-mortem", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Comment, responses((status = 200, body = IncidentView)))]
async fn post_mortem(action_request: ActionRequest, request: Json<Comment>) -> ApiResult<Response> {
    check_text("text", &request.value.text)?;
    action_request.execute(IncidentAction::PostMortem(request.value)).await
}

/// Close an incident
///
/// Needs the cause and the actions taken, which are appended to the post-mortem, unless a post-mortem was written
/// before. Refused while a reporting deadline is open.
#[utoipa::path(post, path = "/v1/incidents/{id}/close", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Close, responses((status = 200, body = IncidentView)))]
async fn close(action_request: ActionRequest, request: Json<Close>) -> ApiResult<Response> {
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
    action_request.execute(IncidentAction::Close(request.value)).await
}

/// Merge incidents into this one
///
/// Each merge is a separate change that can be undone. If one of them is refused, the previous ones remain.
#[utoipa::path(post, path = "/v1/incidents/{id}/merge", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Merge, responses((status = 200, body = IncidentView)))]
async fn merge(action_request: ActionRequest, request: Json<Merge>) -> ApiResult<Response> {
    check_count("incidents", &request.value.incidents)?;
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::Merge(request.value)).await
}

/// Move some alerts to a new incident
#[utoipa::path(post, path = "/v1/incidents/{id}/split", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Split, responses((status = 200, body = IncidentView)))]
async fn split(action_request: ActionRequest, request: Json<Split>) -> ApiResult<Response> {
    check_count("alerts", &request.value.alerts)?;
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::Split(request.value)).await
}

/// Undo a merge, a split or an undo
#[utoipa::path(post, path = "/v1/incidents/{id}/undo", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = Undo, responses((status = 200, body = IncidentView)))]
async fn undo(action_request: ActionRequest, request: Json<Undo>) -> ApiResult<Response> {
    check_reason("why", &request.value.why)?;
    action_request.execute(IncidentAction::Undo(request.value)).await
}

/// Mute the notifications of an incident for a while
///
/// Its risk is still computed, and a rise in severity still notifies people.
#[utoipa::path(post, path = "/v1/incidents/{id}/suppress", operation_id = "suppress", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = MuteIncident, responses((status = 200, body = IncidentView)))]
async fn mute_incident(action_request: ActionRequest, request: Json<MuteIncident>) -> ApiResult<Response> {
    check_reason("why", &request.value.why)?;
    action_request.execute(IncidentAction::Mute(request.value)).await
}

/// Unmute the notifications of an incident
#[utoipa::path(post, path = "/v1/incidents/{id}/unsuppress", operation_id = "unsuppress", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    responses((status = 200, body = IncidentView)))]
async fn unmute_incident(action_request: ActionRequest) -> ApiResult<Response> {
    action_request.execute(IncidentAction::Unmute).await
}

/// Start a reporting deadline
///
/// The time runs from the moment the incident became known. An incident cannot be closed while a deadline is open.
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks", operation_id = "start_clock", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = StartDeadline, responses((status = 200, body = IncidentView)))]
async fn start_deadline(action_request: ActionRequest, request: Json<StartDeadline>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_optional_reason(request.value.why.as_deref())?;
    action_request.execute(IncidentAction::StartDeadline(request.value)).await
}

/// Record that a report was made
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks/met", operation_id = "meet_clock", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = MeetDeadline, responses((status = 200, body = IncidentView)))]
async fn meet_deadline(action_request: ActionRequest, request: Json<MeetDeadline>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_reason("reference", &request.value.reference)?;
    action_request.execute(IncidentAction::MeetDeadline(request.value)).await
}

/// Cancel a reporting deadline because no report is needed
#[utoipa::path(post, path = "/v1/incidents/{id}/clocks/stopped", operation_id = "stop_clock", tag = "incidents", params(IdDoc, IfMatchHeaderDoc),
    request_body = StopDeadline, responses((status = 200, body = IncidentView)))]
async fn stop_deadline(action_request: ActionRequest, request: Json<StopDeadline>) -> ApiResult<Response> {
    check_reason("subject", &request.value.subject)?;
    check_reason("why", &request.value.why)?;
    action_request.execute(IncidentAction::StopDeadline(request.value)).await
}
