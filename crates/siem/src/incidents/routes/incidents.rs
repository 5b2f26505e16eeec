//! Routes for reading incidents, and for muting notifications about entities and rules.

use crate::incidents::Incidents;
use crate::types::{
    IncidentFilter, IncidentList, IncidentSort, IncidentStatus, IncidentView, IncidentsRevision, MuteList, MuteView,
    NewMute, Priority, Severity, Timeline,
};
use api::ApiResult;
use api::extract::{IdPath, Json, NoQuery, Query, State};
use api::headers::{ConditionalHeaders, IfNoneMatchHeaderDoc, ReadHeaders};
use api::list::{check_lengths, parse_entity, parse_page, seal_next_position};
use api::openapi::parameters::IdDoc;
use api::page::PageSealer;
use api::problem::Problem;
use api::response::{empty, etag_header, json, raw, to_json_bytes};
use api::types::{Etag, Requester};
use axum::response::Response;
use http::StatusCode;
use http::header::ETAG;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn router() -> OpenApiRouter<Arc<Incidents>> {
    OpenApiRouter::new()
        .routes(routes!(incidents))
        .routes(routes!(incidents_revision))
        .routes(routes!(incident))
        .routes(routes!(incident_timeline))
        .routes(routes!(mutes, mute))
        .routes(routes!(unmute))
}

/// The parameters of a list of incidents.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct IncidentQuery {
    /// Return only incidents with one of these statuses, separated by commas: `new`, `in_progress`, `on_hold`,
    /// `resolved`, `closed`; `open` stands for all but `closed`.
    #[param(
        pattern = "^(new|in_progress|on_hold|resolved|closed|open)(,(new|in_progress|on_hold|resolved|closed|open))*$",
        example = "open"
    )]
    status: Option<String>,
    /// Return only incidents of at least this severity.
    #[param(inline)]
    severity: Option<Severity>,
    /// Return only incidents of at least this priority.
    #[param(inline)]
    priority: Option<Priority>,
    /// Return only incidents assigned to this login, or unassigned ones if it is empty.
    #[param(max_length = 512)]
    assignee: Option<String>,
    /// Return only incidents of this tenant.
    #[param(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    tenant: Option<String>,
    /// Return only incidents that involve this entity, given as kind and name, such as `user:ann`.
    #[param(
        max_length = 512,
        pattern = "^(user|address|session|host|tenant|node|region|badge|number):.+$",
        example = "user:ann"
    )]
    entity: Option<String>,
    /// Return only incidents with this text in their id, title, entities, rules or comments. A text such as `user:ann`
    /// is searched among the entities.
    #[param(max_length = 512)]
    text: Option<String>,
    /// Whether to combine incidents with the same title, severity, status, tenant and assignee into one row.
    alike: Option<bool>,
    /// The order of the list; `newest` if absent.
    #[param(inline)]
    sort: Option<IncidentSort>,
    /// The highest number of incidents to return: 1 to 500, default 100.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
    /// The `next_page_token` of the previous page. All other parameters must be the same.
    #[param(max_length = 4096)]
    page_token: Option<String>,
}

fn parse_statuses(text: &str) -> Result<BTreeSet<IncidentStatus>, Problem> {
    let mut statuses = BTreeSet::new();
    for name in text.split(',') {
        match IncidentStatus::ALL.into_iter().find(|status| status.name() == name) {
            Some(status) => drop(statuses.insert(status)),
            None if name == "open" => {
                statuses.extend(IncidentStatus::ALL.into_iter().filter(|status| *status != IncidentStatus::Closed));
            }
            None => {
                let valid_names = IncidentStatus::ALL.map(IncidentStatus::name).join(", ");
                return Err(Problem::invalid("status", format!("{valid_names} or open, separated by commas")));
            }
        }
    }
    Ok(statuses)
}

impl IncidentQuery {
    fn into_filter(self, seal: &PageSealer) -> Result<IncidentFilter, Problem> {
        check_lengths([("assignee", &self.assignee), ("entity", &self.entity)])?;
        check_lengths([("tenant", &self.tenant), ("text", &self.text)])?;
        Ok(IncidentFilter {
            statuses: self.status.as_deref().map(parse_statuses).transpose()?.unwrap_or_default(),
            severity: self.severity,
            priority: self.priority,
            assignee: self.assignee,
            tenant: self.tenant,
            entity: self.entity.as_deref().map(parse_entity).transpose()?,
            text: self.text,
            alike: self.alike.unwrap_or(false),
            sort: self.sort.unwrap_or_default(),
            page: parse_page(seal, self.limit, self.page_token.as_deref())?,
        })
    }
}

/// List incidents
///
/// Incidents that were merged into others are not listed. A client that polls can send the `ETag` as `If-None-Match`
/// and gets 304 while the response is unchanged.
#[utoipa::path(get, path = "/v1/incidents", tag = "incidents", params(IncidentQuery, IfNoneMatchHeaderDoc),
    responses((status = 200, body = IncidentList, headers(("ETag" = String))), (status = 304)))]
async fn incidents(
    topic: State<Incidents>,
    requester: Requester,
    Query(query): Query<IncidentQuery>,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let severity = query.severity.map(|severity| format!("{severity:?}"));
    let priority = query.priority.map(|priority| format!("{priority:?}"));
    let sort = query.sort.map(|sort| format!("{sort:?}"));
    let alike = query.alike.filter(|alike| *alike).map(|_| "alike".to_owned());
    let texts = [&query.status, &query.assignee, &query.tenant, &query.entity, &query.text];
    let options = [&severity, &priority, &sort, &alike];
    let parameters: Vec<Option<&str>> = texts.into_iter().chain(options).map(Option::as_deref).collect();
    let seal = PageSealer::new(topic.node.page_secrets(), &requester.session, "incidents", &parameters);
    let mut list = topic.list_incidents(&requester, &query.into_filter(&seal)?).await?;
    seal_next_position(&seal, &mut list.next);
    json_with_etag(&list, None, &headers.conditions)
}

/// Get the revision of all incidents
///
/// A live view polls this, and reads incidents again when it changes. It shows no data and is not in the audit log.
#[utoipa::path(get, path = "/v1/incidents/revision", tag = "incidents",
    responses((status = 200, body = IncidentsRevision)))]
async fn incidents_revision(topic: State<Incidents>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.incidents_revision(&requester).await?)
}

/// Returns a response with an entity tag, or 304 if the client already has this version. If `etag` is `None`, the tag
/// is a hash of the body.
pub(crate) fn json_with_etag(
    value: &impl Serialize,
    etag: Option<&Etag>,
    conditions: &ConditionalHeaders,
) -> ApiResult<Response> {
    let bytes = to_json_bytes(value)?;
    let body_hash = Etag::new(blake3::hash(&bytes).to_hex()[..32].to_owned());
    let etag = etag.cloned().or(body_hash).ok_or(Problem::Internal)?;
    let mut response = match conditions.is_not_modified(&etag)? {
        true => empty(StatusCode::NOT_MODIFIED),
        false => raw(StatusCode::OK, "application/json", bytes),
    };
    response.headers_mut().insert(ETAG, etag_header(&etag)?);
    Ok(response)
}

/// Get an incident
///
/// The response contains its alerts, events, entity graph, risk, ATT&CK techniques, reporting deadlines and history.
/// The `ETag` changes with actions and alerts, but not while the risk decreases or a burst continues.
#[utoipa::path(get, path = "/v1/incidents/{id}", tag = "incidents", params(IdDoc, IfNoneMatchHeaderDoc),
    responses((status = 200, body = IncidentView, headers(("ETag" = String))), (status = 304)))]
async fn incident(
    topic: State<Incidents>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let view = topic.get_incident(&requester, &id.0).await?;
    json_with_etag(&view, Some(&view.etag), &headers.conditions)
}

/// Get the timeline of an incident: events, alerts and actions in chronological order
#[utoipa::path(get, path = "/v1/incidents/{id}/timeline", tag = "incidents", params(IdDoc, IfNoneMatchHeaderDoc),
    responses((status = 200, body = Timeline, headers(("ETag" = String))), (status = 304)))]
async fn incident_timeline(
    topic: State<Incidents>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
    headers: ReadHeaders,
) -> ApiResult<Response> {
    let timeline = topic.incident_timeline(&requester, &id.0).await?;
    json_with_etag(&timeline, None, &headers.conditions)
}

/// List the entities and rules whose notifications are muted
#[utoipa::path(get, path = "/v1/mutes", tag = "incidents", responses((status = 200, body = MuteList)))]
async fn mutes(topic: State<Incidents>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_mutes(&requester).await?)
}

/// Mute notifications about an entity or a rule for a while
///
/// Its alerts still open and join incidents and add to their risk, but nobody is notified.
#[utoipa::path(post, path = "/v1/mutes", tag = "incidents", request_body = NewMute,
    responses((status = 201, body = MuteView)))]
async fn mute(
    topic: State<Incidents>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewMute>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &topic.mute(&requester, request.value).await?)
}

/// Unmute notifications about an entity or a rule
#[utoipa::path(delete, path = "/v1/mutes/{id}", tag = "incidents", params(IdDoc), responses((status = 204)))]
async fn unmute(topic: State<Incidents>, requester: Requester, id: IdPath, _: NoQuery) -> ApiResult<Response> {
    topic.unmute(&requester, &id.0).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}
