//! Routes for searches and hunts through stored events, and for their jobs.

use crate::search::Search;
use crate::types::{ArchiveView, EventHunt, EventSearch, JobList, JobState, JobView};
use api::ApiResult;
use api::extract::{Json, NoQuery, Path, Query, State};
use api::openapi::parameters::JobDoc;
use api::problem::Problem;
use api::response::{empty, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use model::limit::NAME_BYTES_MAX;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The size limit of a query, in bytes.
const QUERY_BYTES_MAX: usize = 16 * 1024;
/// The size limit of a hunt's rules, in bytes.
const RULES_BYTES_MAX: usize = 1024 * 1024;
/// The highest number of pipelines for a hunt's rules.
const PIPELINES_MAX: usize = 8;
/// The highest number of rules that a hunt may name.
const SELECTED_RULES_MAX: usize = 1000;
/// The highest number of rows in one response.
const PAGE_ROWS_MAX: usize = 1000;

pub(super) fn router() -> OpenApiRouter<Arc<Search>> {
    OpenApiRouter::new()
        .routes(routes!(search_events))
        .routes(routes!(hunt_events))
        .routes(routes!(event_jobs))
        .routes(routes!(event_job, cancel_event_job))
        .routes(routes!(event_archive))
}

fn check_sizes(tenant: Option<&String>, texts: &[(&str, Option<&String>, usize)]) -> Result<(), Problem> {
    if tenant.is_some_and(|tenant| tenant.len() > NAME_BYTES_MAX) {
        return Err(Problem::not_found("tenant"));
    }
    let too_long = texts.iter().find(|(_, text, max)| text.is_some_and(|text| text.len() > *max));
    too_long.map_or(Ok(()), |(field, _, max)| Err(Problem::invalid(*field, format!("more than {max} bytes"))))
}

fn job_response(view: &JobView) -> ApiResult<Response> {
    let status = if view.state == JobState::Running { StatusCode::ACCEPTED } else { StatusCode::OK };
    json(status, view)
}

/// Search stored events
///
/// If the result is ready in time, the response is 200 with the result. Otherwise it is 202 with a job, from which the
/// result can be read later.
#[utoipa::path(post, path = "/v1/events/search", tag = "events", request_body = EventSearch,
    responses((status = 200, body = JobView), (status = 202, body = JobView)))]
async fn search_events(
    topic: State<Search>,
    requester: Requester,
    _: NoQuery,
    request: Json<EventSearch>,
) -> ApiResult<Response> {
    let request = request.value;
    let texts = [("query", request.query.as_ref(), QUERY_BYTES_MAX), ("sql", request.sql.as_ref(), QUERY_BYTES_MAX)];
    check_sizes(request.tenant.as_ref(), &texts)?;
    if request.query.is_some() == request.sql.is_some() {
        return Err(Problem::invalid("query", "either query or sql"));
    }
    if request.interval_ms.is_some_and(|interval_ms| interval_ms == 0 || request.sql.is_some()) {
        return Err(Problem::invalid("interval_ms", "at least 1, and only with query"));
    }
    job_response(&topic.search_events(&requester, request).await?)
}

/// Run detection rules over stored events
#[utoipa::path(post, path = "/v1/events/hunt", tag = "events", request_body = EventHunt,
    responses((status = 200, body = JobView), (status = 202, body = JobView)))]
async fn hunt_events(
    topic: State<Search>,
    requester: Requester,
    _: NoQuery,
    request: Json<EventHunt>,
) -> ApiResult<Response> {
    let request = request.value;
    check_sizes(request.tenant.as_ref(), &[("rules", request.rules.as_ref(), RULES_BYTES_MAX)])?;
    if request.only.len() > SELECTED_RULES_MAX {
        return Err(Problem::invalid("only", format!("more than {SELECTED_RULES_MAX} rules")));
    }
    let pipelines = &request.pipelines;
    if pipelines.len() > PIPELINES_MAX || pipelines.iter().map(String::len).sum::<usize>() > RULES_BYTES_MAX {
        let detail = format!("more than {PIPELINES_MAX} pipelines, or {RULES_BYTES_MAX} bytes of them");
        return Err(Problem::invalid("pipelines", detail));
    }
    if request.rules.is_none() && !pipelines.is_empty() {
        return Err(Problem::invalid("pipelines", "pipelines apply only to rules sent with the request"));
    }
    job_response(&topic.hunt_events(&requester, request).await?)
}

/// List searches and hunts that are running or ended within the last hour
#[utoipa::path(get, path = "/v1/events/jobs", tag = "events", responses((status = 200, body = JobList)))]
async fn event_jobs(topic: State<Search>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.list_jobs(&requester).await?)
}

/// The parameters of a read of a job's rows.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobQuery {
    /// The number of rows to skip: the `next` of the previous page.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    after: Option<usize>,
    /// The highest number of rows to return: 1 to 1000, default 1000.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

fn parse_job_id(text: &str) -> Result<u128, Problem> {
    let parsed = (text.len() == 32).then(|| u128::from_str_radix(text, 16).ok()).flatten();
    parsed.ok_or(Problem::not_found("job"))
}

/// Get the progress and the results of a search or hunt
#[utoipa::path(get, path = "/v1/events/jobs/{id}", tag = "events", params(JobDoc, JobQuery),
    responses((status = 200, body = JobView)))]
async fn event_job(
    topic: State<Search>,
    requester: Requester,
    Path(text): Path<String>,
    Query(query): Query<JobQuery>,
) -> ApiResult<Response> {
    let limit = query.limit.unwrap_or(PAGE_ROWS_MAX);
    if !(1..=PAGE_ROWS_MAX).contains(&limit) {
        return Err(Problem::invalid("limit", format!("1 to {PAGE_ROWS_MAX}")));
    }
    let view = topic.get_job(&requester, parse_job_id(&text)?, query.after.unwrap_or(0), limit).await?;
    json(StatusCode::OK, &view)
}

/// Cancel a search or hunt, or delete one that has ended
#[utoipa::path(delete, path = "/v1/events/jobs/{id}", tag = "events", params(JobDoc), responses((status = 204)))]
async fn cancel_event_job(
    topic: State<Search>,
    requester: Requester,
    Path(text): Path<String>,
    _: NoQuery,
) -> ApiResult<Response> {
    topic.cancel_job(&requester, parse_job_id(&text)?).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Describe the event archive of the responding node
#[utoipa::path(get, path = "/v1/events/archive", tag = "events", responses((status = 200, body = ArchiveView)))]
async fn event_archive(topic: State<Search>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &topic.describe_archive(&requester).await?)
}
