//! Plans: proposals whose effects are entire requests, so that one approval covers all changes of a file.
//!
//! A request that matches a step records its id in the plan. Its commands then need no proposal of their own, if the
//! person who approved the plan could have approved them.

use super::proposal;
use super::state::{ControlOutcome, ControlState};
use crate::draft::AuditDraft;
use crate::view::StateView;
use identity::strict::{Proposal, ProposalStage};
use model::codec::encode;
use model::{TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A command on a plan. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum PlanChange {
    /// Opens a plan, unless an open one of the author has all these steps left.
    Propose(TenantId, Vec<String>),
    /// Ties a step of an approved plan to the request of the command's draft.
    StartStep(u64, String),
    Finish(u64),
}

/// The `document` of a plan.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PlanProgress {
    /// The id of the latest request for each step.
    requests: BTreeMap<usize, String>,
    /// The steps that have used the approval.
    used: BTreeSet<usize>,
}

impl PlanProgress {
    fn from_plan(plan: &Proposal, author: UserId, now_ms: u64) -> Option<Self> {
        (plan.author == author && plan.is_open(now_ms)).then(|| serde_json::from_str(&plan.document).ok())?
    }

    fn unused_step(&self, plan: &Proposal, step: &String) -> Option<usize> {
        plan.effects.iter().position(|effect| effect == step).filter(|position| !self.used.contains(position))
    }

    fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

/// Executes a command, and names its proposal in `draft`.
pub(super) fn apply_change(
    control: &mut ControlState,
    view: &mut StateView,
    (author, change): (UserId, PlanChange),
    draft: &mut AuditDraft,
    now_ms: u64,
) -> ControlOutcome {
    let (id, step) = match change {
        PlanChange::Propose(tenant, steps) => {
            let outcome = propose(control, view, (tenant, author), steps, now_ms);
            if let ControlOutcome::Proposed(plan) = &outcome {
                draft.resource = Some(format!("proposals/{}", plan.id));
            }
            return outcome;
        }
        PlanChange::StartStep(id, step) => (id, Some(step)),
        PlanChange::Finish(id) => (id, None),
    };
    draft.resource = Some(format!("proposals/{id}"));
    let plan = control.proposals.get(&id).filter(|plan| plan.stage == ProposalStage::Approved);
    let Some((mut progress, plan)) =
        plan.and_then(|plan| Some((PlanProgress::from_plan(plan, author, now_ms)?, Proposal::clone(plan))))
    else {
        return ControlOutcome::Forbidden(format!("proposal {id} is no approved plan of yours"));
    };
    let Some(step) = step else {
        proposal::close(control, view, plan, ProposalStage::Done);
        return ControlOutcome::Done;
    };
    let Some((position, request)) = progress.unused_step(&plan, &step).zip(draft.request_id.clone()) else {
        return ControlOutcome::Forbidden(format!("proposal {id} has no such step left"));
    };
    progress.requests.insert(position, request);
    proposal::put(control, view, Proposal { document: progress.to_json(), ..plan });
    ControlOutcome::Done
}

fn propose(
    control: &mut ControlState,
    view: &mut StateView,
    (tenant, author): (TenantId, UserId),
    effects: Vec<String>,
    now_ms: u64,
) -> ControlOutcome {
    let deciders = control.eligible_approvers(tenant, author, now_ms);
    let has_all_steps = |plan: &Proposal| {
        plan.tenant == tenant
            && plan.decided_by.is_none_or(|decider| deciders.contains(&decider))
            && PlanProgress::from_plan(plan, author, now_ms)
                .is_some_and(|progress| effects.iter().all(|step| progress.unused_step(plan, step).is_some()))
    };
    if let Some(existing) = control.proposals.values().rfind(|plan| has_all_steps(plan)) {
        return ControlOutcome::Proposed(Box::new(Proposal::clone(existing)));
    } else if deciders.is_empty() {
        return ControlOutcome::Forbidden(proposal::NO_APPROVER.into());
    }
    let digest = blake3::hash(&encode(&effects)).into();
    let document = PlanProgress::default().to_json();
    let stage = ProposalStage::Waiting;
    proposal::open(
        control,
        view,
        Proposal {
            id: 0,
            tenant,
            author,
            effects,
            document,
            digest,
            created_ms: now_ms,
            stage,
            decided_by: None,
            signers: None,
        },
    )
}

/// Returns the plan whose approval covers an action of this request, as it is once the action has succeeded.
pub(super) fn covering_plan(control: &ControlState, candidate: &Proposal, request: &str) -> Option<Proposal> {
    let mut approved = control
        .proposals
        .values()
        .filter(|plan| plan.stage == ProposalStage::Approved && plan.tenant == candidate.tenant);
    approved.find_map(|plan| {
        let mut progress = PlanProgress::from_plan(plan, candidate.author, candidate.created_ms)?;
        progress.used.insert(*progress.requests.iter().find(|(_, request_id)| *request_id == request)?.0);
        let is_approval_valid = control.deciders(candidate, candidate.created_ms).contains(&plan.decided_by?);
        is_approval_valid.then(|| Proposal { document: progress.to_json(), ..Proposal::clone(plan) })
    })
}
