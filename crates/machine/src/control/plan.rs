//! Plans: proposals whose effects are entire requests, so that one approval covers all changes of a file.
//!
//! A request that matches a step records its id in the plan. Its commands then need no proposal of their own, if the
//! person who approved the plan could have approved them.

use super::proposal;
use super::state::{Control, ControlOutcome};
use crate::draft::AuditDraft;
use crate::view::View;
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
    Begin(u64, String),
    End(u64),
}

/// The `document` of a plan.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Progress {
    /// The id of the latest request for each step.
    requests: BTreeMap<usize, String>,
    /// The steps that have used the approval.
    used: BTreeSet<usize>,
}

impl Progress {
    fn of(plan: &Proposal, by: UserId, now_ms: u64) -> Option<Self> {
        (plan.author == by && plan.is_open(now_ms)).then(|| serde_json::from_str(&plan.document).ok())?
    }

    fn unused(&self, plan: &Proposal, step: &String) -> Option<usize> {
        plan.effects.iter().position(|known| known == step).filter(|at| !self.used.contains(at))
    }

    fn text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

/// Executes a command, and names its proposal in `draft`.
pub(super) fn change(
    control: &mut Control,
    view: &mut View,
    (by, change): (UserId, PlanChange),
    draft: &mut AuditDraft,
    now_ms: u64,
) -> ControlOutcome {
    let (id, step) = match change {
        PlanChange::Propose(tenant, steps) => {
            let outcome = propose(control, view, (tenant, by), steps, now_ms);
            if let ControlOutcome::Proposed(plan) = &outcome {
                draft.resource = Some(format!("proposals/{}", plan.id));
            }
            return outcome;
        }
        PlanChange::Begin(id, step) => (id, Some(step)),
        PlanChange::End(id) => (id, None),
    };
    draft.resource = Some(format!("proposals/{id}"));
    let plan = control.proposals.get(&id).filter(|plan| plan.stage == ProposalStage::Approved);
    let Some((mut progress, plan)) =
        plan.and_then(|plan| Some((Progress::of(plan, by, now_ms)?, Proposal::clone(plan))))
    else {
        return ControlOutcome::Forbidden(format!("proposal {id} is no approved plan of yours"));
    };
    let Some(step) = step else {
        proposal::close(control, view, plan, ProposalStage::Done);
        return ControlOutcome::Noted;
    };
    let Some((at, request)) = progress.unused(&plan, &step).zip(draft.request_id.clone()) else {
        return ControlOutcome::Forbidden(format!("proposal {id} has no such step left"));
    };
    progress.requests.insert(at, request);
    proposal::put(control, view, Proposal { document: progress.text(), ..plan });
    ControlOutcome::Noted
}

fn propose(
    control: &mut Control,
    view: &mut View,
    (tenant, by): (TenantId, UserId),
    effects: Vec<String>,
    at_ms: u64,
) -> ControlOutcome {
    let deciders = control.second_people(tenant, by, at_ms);
    let has_all = |plan: &Proposal| {
        plan.tenant == tenant
            && plan.decided_by.is_none_or(|decider| deciders.contains(&decider))
            && Progress::of(plan, by, at_ms)
                .is_some_and(|progress| effects.iter().all(|step| progress.unused(plan, step).is_some()))
    };
    if let Some(known) = control.proposals.values().rfind(|plan| has_all(plan)) {
        return ControlOutcome::Proposed(Box::new(Proposal::clone(known)));
    } else if deciders.is_empty() {
        return ControlOutcome::Forbidden(proposal::NO_APPROVER.into());
    }
    let digest = blake3::hash(&encode(&effects)).into();
    let document = Progress::default().text();
    let stage = ProposalStage::Waiting;
    proposal::open(
        control,
        view,
        Proposal {
            id: 0,
            tenant,
            author: by,
            effects,
            document,
            digest,
            created_ms: at_ms,
            stage,
            decided_by: None,
            signers: None,
        },
    )
}

/// Returns the plan whose approval covers an action of this request, as it is once the action has succeeded.
pub(super) fn covering(control: &Control, act: &Proposal, request: &str) -> Option<Proposal> {
    let mut approved =
        control.proposals.values().filter(|plan| plan.stage == ProposalStage::Approved && plan.tenant == act.tenant);
    approved.find_map(|plan| {
        let mut progress = Progress::of(plan, act.author, act.created_ms)?;
        progress.used.insert(*progress.requests.iter().find(|(_, known)| *known == request)?.0);
        let is_backed = control.deciders(act, act.created_ms).contains(&plan.decided_by?);
        is_backed.then(|| Proposal { document: progress.text(), ..Proposal::clone(plan) })
    })
}
