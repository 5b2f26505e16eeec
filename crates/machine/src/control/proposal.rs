//! Proposals: actions that strict mode has postponed until a second person approves them.

use super::state::{ControlOutcome, ControlState};
use crate::keys;
use crate::view::StateView;
use identity::strict::{Proposal, ProposalStage};
use model::codec::encode;
use model::{TenantId, UserId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The highest number of open proposals of one account.
const OPEN_PROPOSALS_MAX: usize = 64;
/// The lowest number of closed proposals that are kept of a tenant.
pub const CLOSED_PROPOSALS_RETAINED: usize = 100;

pub(super) const NO_APPROVER: &str =
    "this needs a second person, and the tenant has no other approver: appoint one first";

impl ControlState {
    /// Returns whether a person can approve a proposal now.
    pub fn may_approve(&self, proposal: &Proposal, actor: UserId, now_ms: u64) -> bool {
        let is_waiting = proposal.stage == ProposalStage::Waiting && proposal.is_open(now_ms);
        is_waiting && self.deciders(proposal, now_ms).contains(&actor)
    }

    /// Returns the people who can decide on a proposal. Its author is never among them.
    pub fn deciders(&self, proposal: &Proposal, now_ms: u64) -> BTreeSet<UserId> {
        match &proposal.signers {
            Some(group) => &self.group_members(proposal.tenant, group, now_ms) - &BTreeSet::from([proposal.author]),
            None => self.eligible_approvers(proposal.tenant, proposal.author, now_ms),
        }
    }
}

/// Returns the open proposal for the same action by the same author. An approval counts only while the person who gave
/// it is still an approver.
pub(super) fn find_open(control: &ControlState, candidate: &Proposal) -> Option<Proposal> {
    let is_same = |existing: &&Arc<Proposal>| {
        (existing.tenant, existing.author, existing.digest) == (candidate.tenant, candidate.author, candidate.digest)
    };
    let is_still_approver = |approver| control.deciders(candidate, candidate.created_ms).contains(&approver);
    let mut matching = control.proposals.values().rev().filter(is_same);
    matching
        .find(|existing| existing.is_open(candidate.created_ms) && existing.decided_by.is_none_or(is_still_approver))
        .map(|existing| Proposal::clone(existing))
}

/// Stores a new proposal under the next number.
pub(super) fn open(control: &mut ControlState, view: &mut StateView, candidate: Proposal) -> ControlOutcome {
    if control
        .proposals
        .values()
        .filter(|existing| existing.author == candidate.author && existing.is_open(candidate.created_ms))
        .count()
        >= OPEN_PROPOSALS_MAX
    {
        return ControlOutcome::Forbidden(format!("you have {OPEN_PROPOSALS_MAX} open proposals: withdraw some first"));
    }
    let proposal = Proposal { id: control.proposals.last_key_value().map_or(1, |(id, _)| id + 1), ..candidate };
    purge(control, view, proposal.tenant, proposal.created_ms);
    put(control, view, proposal.clone());
    ControlOutcome::Proposed(Box::new(proposal))
}

/// Removes a tenant's older closed proposals, and the documents of expired ones. The audit log keeps both.
fn purge(control: &mut ControlState, view: &mut StateView, tenant: TenantId, now_ms: u64) {
    let is_closed = |existing: &&Arc<Proposal>| existing.tenant == tenant && !existing.is_open(now_ms);
    let mut closed: Vec<_> = control.proposals.values().rev().filter(is_closed).cloned().collect();
    // Many are removed at once, because every node loads the whole state again after a deletion.
    if closed.len() >= 2 * CLOSED_PROPOSALS_RETAINED {
        for old in closed.split_off(CLOSED_PROPOSALS_RETAINED) {
            view.delete(keys::DATA, row_key(old.id));
            control.proposals.remove(&old.id);
        }
    }
    for expired in closed.into_iter().filter(|existing| !existing.document.is_empty()) {
        put(control, view, Proposal { document: String::new(), ..Arc::unwrap_or_clone(expired) });
    }
}

/// Approves or refuses a proposal. Its author can refuse it too, and an approval can be taken back until it is used.
pub(super) fn decide(
    control: &mut ControlState,
    view: &mut StateView,
    id: u64,
    (actor, is_approved): (UserId, bool),
    now_ms: u64,
) -> ControlOutcome {
    let Some(existing) = control.proposals.get(&id).map(|existing| Proposal::clone(existing)) else {
        return ControlOutcome::Missing;
    };
    if !existing.is_open(now_ms) || is_approved && existing.stage == ProposalStage::Approved {
        return ControlOutcome::Invalid("the proposal is decided already, or has expired".into());
    }
    let is_withdrawn = actor == existing.author && !is_approved;
    if !is_withdrawn && !control.deciders(&existing, now_ms).contains(&actor) {
        let eligible =
            existing.signers.map_or("an approver of the tenant".into(), |group| format!("a member of {group}"));
        return ControlOutcome::Forbidden(format!("{eligible} other than its author has to decide on it"));
    }
    let decided = Proposal { decided_by: Some(actor), ..existing };
    if is_approved {
        put(control, view, Proposal { stage: ProposalStage::Approved, ..decided });
    } else {
        close(control, view, decided, ProposalStage::Refused);
    }
    ControlOutcome::Done
}

pub(super) fn close(control: &mut ControlState, view: &mut StateView, proposal: Proposal, stage: ProposalStage) {
    put(control, view, Proposal { stage, document: String::new(), ..proposal });
}

/// Blanks the proposals of an erased tenant. The numbers stay, so that none is used again.
pub(super) fn clear_tenant(control: &mut ControlState, view: &mut StateView, tenant: TenantId) {
    let tenant_proposals: Vec<_> =
        control.proposals.values().filter(|existing| existing.tenant == tenant).cloned().collect();
    for existing in tenant_proposals {
        close(
            control,
            view,
            Proposal { effects: Vec::new(), ..Arc::unwrap_or_clone(existing) },
            ProposalStage::Refused,
        );
    }
}

pub(super) fn put(control: &mut ControlState, view: &mut StateView, proposal: Proposal) {
    view.put(keys::DATA, row_key(proposal.id), encode(&proposal));
    control.proposals.insert(proposal.id, Arc::new(proposal));
}

fn row_key(id: u64) -> Vec<u8> {
    [b"v".as_slice(), &id.to_be_bytes()].concat()
}
