//! Proposals: actions that strict mode has postponed until a second person approves them.

use super::state::{Control, ControlOutcome};
use crate::keys;
use crate::view::View;
use identity::strict::{Proposal, ProposalStage};
use model::codec::encode;
use model::{TenantId, UserId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The highest number of open proposals of one account.
const OPEN_MAX: usize = 64;
/// The lowest number of closed proposals that are kept of a tenant.
pub const CLOSED_KEPT: usize = 100;

pub(super) const NO_APPROVER: &str =
    "this needs a second person, and the tenant has no other approver: appoint one first";

impl Control {
    /// Returns whether a person can approve a proposal now.
    pub fn may_approve(&self, proposal: &Proposal, by: UserId, now_ms: u64) -> bool {
        let is_waiting = proposal.stage == ProposalStage::Waiting && proposal.is_open(now_ms);
        is_waiting && self.deciders(proposal, now_ms).contains(&by)
    }

    /// Returns the people who can decide on a proposal. Its author is never among them.
    pub fn deciders(&self, proposal: &Proposal, now_ms: u64) -> BTreeSet<UserId> {
        match &proposal.signers {
            Some(group) => &self.members(proposal.tenant, group, now_ms) - &BTreeSet::from([proposal.author]),
            None => self.second_people(proposal.tenant, proposal.author, now_ms),
        }
    }
}

/// Returns the open proposal for the same action by the same author. An approval counts only while the person who gave
/// it is still an approver.
pub(super) fn find(control: &Control, act: &Proposal) -> Option<Proposal> {
    let is_same =
        |known: &&Arc<Proposal>| (known.tenant, known.author, known.digest) == (act.tenant, act.author, act.digest);
    let is_backed = |by| control.deciders(act, act.created_ms).contains(&by);
    let mut same = control.proposals.values().rev().filter(is_same);
    same.find(|known| known.is_open(act.created_ms) && known.decided_by.is_none_or(is_backed))
        .map(|known| Proposal::clone(known))
}

/// Stores a new proposal under the next number.
pub(super) fn open(control: &mut Control, view: &mut View, act: Proposal) -> ControlOutcome {
    if control.proposals.values().filter(|known| known.author == act.author && known.is_open(act.created_ms)).count()
        >= OPEN_MAX
    {
        return ControlOutcome::Forbidden(format!("you have {OPEN_MAX} open proposals: withdraw some first"));
    }
    let proposal = Proposal { id: control.proposals.last_key_value().map_or(1, |(id, _)| id + 1), ..act };
    purge(control, view, proposal.tenant, proposal.created_ms);
    put(control, view, proposal.clone());
    ControlOutcome::Proposed(Box::new(proposal))
}

/// Removes a tenant's older closed proposals, and the documents of expired ones. The audit log keeps both.
fn purge(control: &mut Control, view: &mut View, tenant: TenantId, now_ms: u64) {
    let is_closed = |known: &&Arc<Proposal>| known.tenant == tenant && !known.is_open(now_ms);
    let mut closed: Vec<_> = control.proposals.values().rev().filter(is_closed).cloned().collect();
    // Many are removed at once, because every node loads the whole state again after a deletion.
    if closed.len() >= 2 * CLOSED_KEPT {
        for old in closed.split_off(CLOSED_KEPT) {
            view.delete(keys::DATA, key(old.id));
            control.proposals.remove(&old.id);
        }
    }
    for expired in closed.into_iter().filter(|known| !known.document.is_empty()) {
        put(control, view, Proposal { document: String::new(), ..Arc::unwrap_or_clone(expired) });
    }
}

/// Approves or refuses a proposal. Its author can refuse it too, and an approval can be taken back until it is used.
pub(super) fn decide(
    control: &mut Control,
    view: &mut View,
    id: u64,
    (by, is_approved): (UserId, bool),
    now_ms: u64,
) -> ControlOutcome {
    let Some(known) = control.proposals.get(&id).map(|known| Proposal::clone(known)) else {
        return ControlOutcome::Missing;
    };
    if !known.is_open(now_ms) || is_approved && known.stage == ProposalStage::Approved {
        return ControlOutcome::Invalid("the proposal is decided already, or has expired".into());
    }
    let is_withdrawn = by == known.author && !is_approved;
    if !is_withdrawn && !control.deciders(&known, now_ms).contains(&by) {
        let people = known.signers.map_or("an approver of the tenant".into(), |group| format!("a member of {group}"));
        return ControlOutcome::Forbidden(format!("{people} other than its author has to decide on it"));
    }
    let decided = Proposal { decided_by: Some(by), ..known };
    if is_approved {
        put(control, view, Proposal { stage: ProposalStage::Approved, ..decided });
    } else {
        close(control, view, decided, ProposalStage::Refused);
    }
    ControlOutcome::Noted
}

pub(super) fn close(control: &mut Control, view: &mut View, proposal: Proposal, stage: ProposalStage) {
    put(control, view, Proposal { stage, document: String::new(), ..proposal });
}

/// Blanks the proposals of an erased tenant. The numbers stay, so that none is used again.
pub(super) fn clear(control: &mut Control, view: &mut View, tenant: TenantId) {
    let own: Vec<_> = control.proposals.values().filter(|known| known.tenant == tenant).cloned().collect();
    for known in own {
        close(control, view, Proposal { effects: Vec::new(), ..Arc::unwrap_or_clone(known) }, ProposalStage::Refused);
    }
}

pub(super) fn put(control: &mut Control, view: &mut View, proposal: Proposal) {
    view.put(keys::DATA, key(proposal.id), encode(&proposal));
    control.proposals.insert(proposal.id, Arc::new(proposal));
}

fn key(id: u64) -> Vec<u8> {
    [b"v".as_slice(), &id.to_be_bytes()].concat()
}
