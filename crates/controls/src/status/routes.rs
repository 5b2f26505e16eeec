//! Routes for the state of the measures, and for the signatures that they wait for.

use super::Assessor;
use crate::catalogue::{self, MeasureCheck};
use crate::permission::authorize_scope;
use crate::probes;
use crate::types::{Assessment, Inbox, MeasureDetail, MeasureProbe};
use api::ApiResult;
use api::extract::{NoQuery, Path, Query, State};
use api::problem::Problem;
use api::response::json;
use api::types::Requester;
use axum::response::Response;
use http::StatusCode;
use replica::wait::run_blocking;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub fn router() -> OpenApiRouter<Arc<Assessor>> {
    OpenApiRouter::new().routes(routes!(assess_measures)).routes(routes!(explain_measure)).routes(routes!(inbox))
}

/// The parameters of an assessment.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct AssessmentQuery {
    /// The name of the tenant. Default: the session's own, which for the platform's staff is the whole cluster.
    tenant: Option<String>,
}

/// Get the state of all measures
#[utoipa::path(get, path = "/v1/controls", tag = "controls", params(AssessmentQuery),
    responses((status = 200, body = Assessment)))]
async fn assess_measures(
    assessor: State<Assessor>,
    requester: Requester,
    Query(query): Query<AssessmentQuery>,
) -> ApiResult<Response> {
    json(StatusCode::OK, &authorize_and_assess(&assessor, &requester, &query, "controls").await?)
}

/// Get one measure, with the steps of its probes
#[utoipa::path(get, path = "/v1/controls/{id}", tag = "controls",
    params(("id" = String, Path, description = "The id of the measure, such as `tom-4.7.2`."), AssessmentQuery),
    responses((status = 200, body = MeasureDetail)))]
async fn explain_measure(
    assessor: State<Assessor>,
    requester: Requester,
    Path(id): Path<String>,
    Query(query): Query<AssessmentQuery>,
) -> ApiResult<Response> {
    let definition = catalogue::find_measure(&id).ok_or(Problem::not_found("measure"))?;
    let Assessment { tenant, sample, measures, .. } =
        authorize_and_assess(&assessor, &requester, &query, &format!("controls/{}", definition.id)).await?;
    let measure = measures.into_iter().find(|measure| measure.id == definition.id).ok_or(Problem::Internal)?;
    let describe = |check: &MeasureCheck| {
        let MeasureCheck::Probe { probe } = check else { return None };
        Some(MeasureProbe { name: probe.clone(), steps: probes::find_probe(probe)?.describe() })
    };
    let probes = definition.checks.iter().filter_map(describe).collect();
    json(StatusCode::OK, &MeasureDetail { tenant, sample, measure, probes })
}

/// List everything that waits for you
///
/// Policies to acknowledge, requests and proposals to decide on, reviews to sign, and deadlines that you can meet.
#[utoipa::path(get, path = "/v1/inbox", tag = "controls", responses((status = 200, body = Inbox)))]
async fn inbox(assessor: State<Assessor>, requester: Requester, _: NoQuery) -> ApiResult<Response> {
    json(StatusCode::OK, &crate::deadlines::view::inbox(&assessor.node, &requester).await?)
}

/// Returns the state of the measures that a session may see.
pub async fn session_assessment(assessor: &Arc<Assessor>, requester: &Requester) -> ApiResult<Assessment> {
    authorize_and_assess(assessor, requester, &AssessmentQuery { tenant: None }, "controls").await
}

async fn authorize_and_assess(
    assessor: &Arc<Assessor>,
    requester: &Requester,
    query: &AssessmentQuery,
    resource: &str,
) -> ApiResult<Assessment> {
    let tenant = authorize_scope(&assessor.node, requester, query.tenant.as_deref(), resource).await?;
    let assessor = Arc::clone(assessor);
    run_blocking(move || assessor.assess(tenant.as_deref())).await?
}
