//! Routes for plans: proposals that cover several requests.

use super::AccessWorkflow;
use crate::types::{ApprovedPlan, NewPlan, PlanStep};
use api::extract::{Json, NoQuery, Path, State};
use api::openapi::parameters::ProposalDoc;
use api::response::json;
use api::types::Requester;
use api::{ApiResult, Problem};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use identity::Action;
use identity::strict::ProposalStage;
use machine::control::plan::PlanChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use replica::Node;
use replica::audit_log::record::with_resource_and_values;
use replica::problems::control_submit_problem;
use serde_json::json;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

const STEPS_BYTES_MAX: usize = 256 << 10;
/// The routes whose effect follows from the request alone. A rollback of settings, for example, is not such a route.
const PLANNABLE_ROUTES: [&str; 7] = ["tenants", "users", "access/", "registers/", "retention", "bia", "escalation/"];

pub(super) fn router() -> OpenApiRouter<Arc<AccessWorkflow>> {
    OpenApiRouter::new().routes(routes!(propose_plan)).routes(routes!(end_plan))
}

/// Propose several requests at once
///
/// Under change control this is refused with `approval-required` until its proposal is approved. Then send each request
/// once, with the header `Holdfast-Proposal`. Each still needs the permission of its route.
#[utoipa::path(post, path = "/v1/access/plans", tag = "access", request_body = NewPlan,
    responses((status = 200, body = ApprovedPlan)))]
async fn propose_plan(
    topic: State<AccessWorkflow>,
    requester: Requester,
    _: NoQuery,
    plan: Json<NewPlan>,
) -> ApiResult<Response> {
    let node = &*topic.node;
    let NewPlan { tenant: name, steps, always } = plan.value;
    node.authorize(&requester, Action::UserManage, requester.session.tenant(), "proposals").await?;
    let is_managed = |id: &_| node.capability(&requester.session).check_tenant(Action::UserManage, *id).is_ok();
    let tenant =
        node.control().tenant(&name).map(|stored| stored.id).filter(is_managed).ok_or(Problem::not_found("tenant"))?;
    let steps = steps.into_iter().map(validate_step).collect::<ApiResult<Vec<String>>>()?;
    if !always && !node.control().has_change_control(tenant) {
        node.audit_view(&requester, "proposals").await?;
        return json(StatusCode::OK, &ApprovedPlan { proposal: None });
    } else if !(1..=STEPS_BYTES_MAX).contains(&steps.iter().map(String::len).sum()) {
        return Err(Problem::invalid("steps", format!("1 to {STEPS_BYTES_MAX} bytes: split the plan")));
    }
    let draft = AuditDraft { tenant: Some(name), ..node.caller_draft(&requester, audit::Action::ProposalOpen) };
    let draft = with_resource_and_values(draft, "proposals".into(), &json!({"effects": steps}));
    match submit_plan_change(node, &requester, PlanChange::Propose(tenant, steps), draft).await? {
        ControlOutcome::Proposed(plan) if plan.stage == ProposalStage::Approved => {
            json(StatusCode::OK, &ApprovedPlan { proposal: Some(plan.id) })
        }
        ControlOutcome::Proposed(plan) => Err(Problem::ApprovalRequired { proposal: plan.id }),
        _ => Err(Problem::Internal),
    }
}

fn validate_step(PlanStep { method, path, body }: PlanStep) -> ApiResult<String> {
    let is_plannable =
        path.strip_prefix("/v1/").is_some_and(|rest| PLANNABLE_ROUTES.iter().any(|prefix| rest.starts_with(prefix)));
    if !is_plannable || path.contains(' ') || !["POST", "PUT", "PATCH", "DELETE"].contains(&method.as_str()) {
        return Err(Problem::invalid(
            "steps",
            format!("each is a change below /v1/ of: {}", PLANNABLE_ROUTES.join(", ")),
        ));
    }
    Ok(api::plan::step_text(&method, &path, body))
}

/// Close a plan that you have carried out
#[utoipa::path(delete, path = "/v1/access/plans/{number}", tag = "access", params(ProposalDoc),
    responses((status = 204, description = "Its proposal is done.")))]
async fn end_plan(
    topic: State<AccessWorkflow>,
    requester: Requester,
    Path(id): Path<u64>,
    _: NoQuery,
) -> ApiResult<Response> {
    topic.node.authorize(&requester, Action::UserManage, requester.session.tenant(), "proposals").await?;
    topic.get_proposal(&requester, id).await?;
    submit_plan_change(
        &topic.node,
        &requester,
        PlanChange::Finish(id),
        topic.node.caller_draft(&requester, audit::Action::ProposalDone),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Lets this request use the approval of a plan.
pub async fn start_step(node: &Node, requester: &Requester, proposal: u64, step: String) -> ApiResult<()> {
    node.authorize(requester, Action::UserManage, requester.session.tenant(), "proposals").await?;
    submit_plan_change(
        node,
        requester,
        PlanChange::StartStep(proposal, step),
        node.caller_draft(requester, audit::Action::View),
    )
    .await
    .map(drop)
}

async fn submit_plan_change(
    node: &Node,
    requester: &Requester,
    change: PlanChange,
    draft: AuditDraft,
) -> ApiResult<ControlOutcome> {
    let command = ControlCommand::Plan { actor: requester.session.user(), change, draft };
    match node.propose_control(&command).await.map_err(control_submit_problem)? {
        ControlOutcome::Forbidden(reason) => Err(Problem::forbidden(reason)),
        outcome => Ok(outcome),
    }
}
