//! Handlers for proposals. The state machine opens one when strict mode defers a request until a second person
//! approves.

use super::AccessWorkflow;
use crate::types::{ProposalDecision, ProposalList, ProposalView};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Session;
use identity::strict::{Proposal, ProposalStage};
use machine::control::CLOSED_PROPOSALS_RETAINED;
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use machine::draft::AuditDraft;
use model::UserId;
use replica::audit_log::record::with_resource_and_values;
use std::sync::Arc;

impl AccessWorkflow {
    pub async fn list_proposals(&self, requester: &Requester) -> ApiResult<ProposalList> {
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let mut closed_count = 0;
        let is_listed = |proposal: &&Arc<Proposal>| {
            closed_count += usize::from(!proposal.is_open(now_ms));
            proposal.is_open(now_ms) || closed_count <= CLOSED_PROPOSALS_RETAINED
        };
        let visible = control.proposals.values().rev().filter(self.visibility_filter(&control, &requester.session));
        let proposals = visible
            .filter(is_listed)
            .map(|listed| proposal_view(&control, listed, requester.session.user(), now_ms))
            .collect();
        self.node.audit_view(requester, "proposals").await?;
        Ok(ProposalList { proposals })
    }

    pub async fn get_proposal(&self, requester: &Requester, id: u64) -> ApiResult<ProposalView> {
        let proposal = self.find_proposal(requester, id)?;
        self.node.audit_view(requester, &format!("proposals/{id}")).await?;
        Ok(proposal)
    }

    pub async fn decide_proposal(
        &self,
        requester: &Requester,
        id: u64,
        decision: ProposalDecision,
    ) -> ApiResult<ProposalView> {
        let proposal = self.find_proposal(requester, id)?;
        let action = if decision.approve { audit::Action::ProposalApprove } else { audit::Action::ProposalRefuse };
        let values = serde_json::json!({"author": proposal.author, "effects": proposal.effects, "why": decision.why});
        let draft = AuditDraft { tenant: Some(proposal.tenant.clone()), ..self.node.caller_draft(requester, action) };
        let draft = with_resource_and_values(draft, format!("proposals/{id}"), &values);
        let decider = requester.session.user();
        let is_approved = decision.approve;
        match self
            .node
            .submit_control(&ControlCommand::DecideProposal { proposal: id, actor: decider, is_approved, draft })
            .await?
        {
            ControlOutcome::Done => {
                let control = self.node.control();
                let decided = control.proposals.get(&id);
                Ok(decided.map_or(proposal, |decided| {
                    proposal_view(&control, decided, decider, self.node.world.clock.wall_ms())
                }))
            }
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::not_found("proposal")),
        }
    }

    /// Returns the number of proposals that a person can approve.
    pub(crate) fn count_waiting_proposals(&self, session: &Session) -> u64 {
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        control.proposals.values().filter(|proposal| control.may_approve(proposal, session.user(), now_ms)).count()
            as u64
    }

    fn find_proposal(&self, requester: &Requester, id: u64) -> ApiResult<ProposalView> {
        self.require_person(&requester.session)?;
        let control = self.node.control();
        let proposal = control.proposals.get(&id).filter(self.visibility_filter(&control, &requester.session));
        let proposal = proposal.ok_or(Problem::not_found("proposal"))?;
        Ok(proposal_view(&control, proposal, requester.session.user(), self.node.world.clock.wall_ms()))
    }

    /// Returns a filter for the proposals that a person wrote or can approve, and for all those of the own tenant if
    /// the person is one of its approvers or auditors.
    fn visibility_filter<'a>(
        &self,
        control: &'a ControlState,
        session: &Session,
    ) -> impl Fn(&&Arc<Proposal>) -> bool + use<'a> {
        let user = session.user();
        let tenant = session.tenant();
        let now_ms = self.node.world.clock.wall_ms();
        let sees_all = self.may_see_all(session) || control.approvers(tenant, Some(now_ms)).contains(&user);
        move |proposal| {
            proposal.author == user
                || sees_all && proposal.tenant == tenant
                || control.may_approve(proposal, user, now_ms)
        }
    }
}

fn proposal_view(control: &ControlState, proposal: &Proposal, viewer: UserId, now_ms: u64) -> ProposalView {
    let login = |id: UserId| control.users.get(&id).map(|account| account.login.as_str().to_owned());
    let stage = match proposal.stage {
        ProposalStage::Done => "done",
        ProposalStage::Refused => "refused",
        _ if !proposal.is_open(now_ms) => "expired",
        ProposalStage::Waiting => "waiting",
        ProposalStage::Approved => "approved",
    };
    ProposalView {
        id: proposal.id,
        tenant: control.tenants.get(&proposal.tenant).map(|tenant| tenant.name.clone()).unwrap_or_default(),
        author: login(proposal.author).unwrap_or_default(),
        effects: proposal.effects.clone(),
        hash: hex::encode(proposal.digest),
        policy: serde_json::from_str(&proposal.document).ok(),
        diff: proposal.document.starts_with("--- ").then(|| proposal.document.clone()),
        stage: stage.into(),
        decided_by: proposal.decided_by.and_then(login),
        at_ms: proposal.created_ms,
        expires_ms: proposal.expires_ms(),
        waits_for_you: control.may_approve(proposal, viewer, now_ms),
    }
}
