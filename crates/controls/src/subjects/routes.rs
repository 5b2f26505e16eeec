//! Routes for the requests of data subjects.

use super::Subjects;
use crate::types::{NewSubjectRequest, SubjectRequest, SubjectRequestList, SubjectStepInput};
use api::ApiResult;
use api::extract::{IdPath, Json, NoQuery, State};
use api::openapi::parameters::IdDoc;
use api::response::{check_reason_size, json};
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Subjects>> {
    super::readers::router()
        .routes(routes!(subject_requests, open_subject_request))
        .routes(routes!(act_on_subject_request))
}

/// List the requests of one's own tenant's data subjects
#[utoipa::path(get, path = "/v1/subject-requests", tag = "controls",
    responses((status = 200, body = SubjectRequestList)))]
async fn subject_requests(subjects: State<Subjects>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &subjects.list(&requester).await?)
}

/// Register the request of a data subject
#[utoipa::path(post, path = "/v1/subject-requests", tag = "controls", request_body = NewSubjectRequest,
    responses((status = 201, body = SubjectRequest)))]
async fn open_subject_request(
    subjects: State<Subjects>,
    requester: Requester,
    _: NoQuery,
    request: Json<NewSubjectRequest>,
) -> ApiResult<Response> {
    json(StatusCode::CREATED, &subjects.open(&requester, request.value).await?)
}

/// Find, add, remove, export, restrict or erase the records of a data subject, or close the request
#[utoipa::path(post, path = "/v1/subject-requests/{id}", tag = "controls", request_body = SubjectStepInput, params(IdDoc),
    responses((status = 200, body = SubjectRequest)))]
async fn act_on_subject_request(
    subjects: State<Subjects>,
    requester: Requester,
    id: IdPath,
    _: NoQuery,
    request: Json<SubjectStepInput>,
) -> ApiResult<Response> {
    check_reason_size(request.value.text.as_ref())?;
    json(StatusCode::OK, &subjects.handle_step(&requester, &id.0, request.value).await?)
}
