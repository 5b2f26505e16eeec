//! Admission of people's commands: attributes each to the audit log of the tenant that it affects, and applies strict
//! mode and change control.
//!
//! It runs in the state machine, so no route can skip it, and no node decides on a stale copy of the accounts.
//! [`admit`] runs before a command, and [`Admitted::finish`] after one that has succeeded.

use super::change::{Change, deciding_tenants, draft_of};
use super::command::ControlCommand;
use super::concern::{Concern, Demand, Review};
use super::erasure::ErasureChange;
use super::register::{PROBE_TENANT, Signatures};
use super::retention::RetentionChange;
use super::state::{Control, ControlOutcome};
use super::{proposal, strict};
use crate::draft::AuditDraft;
use crate::view::View;
use audit::Action;
use identity::strict::{Proposal, ProposalStage};
use model::TenantId;
use model::UserId;
use model::codec::encode;
use std::collections::BTreeSet;

/// A command that may be executed.
#[derive(Default)]
pub(super) struct Admitted {
    /// The proposal whose approval it uses, in its state after the command.
    approval: Option<Proposal>,
    /// Further audit entries to record if it succeeds.
    drafts: Vec<AuditDraft>,
    pub signatures: Signatures,
}

/// The outcome and the audit entry of a command that is refused or postponed.
type Refusal = Box<(ControlOutcome, AuditDraft)>;

impl Admitted {
    /// Returns the number of the proposal whose approval it uses.
    pub fn proposal(&self) -> Option<u64> {
        self.approval.as_ref().map(|approval| approval.id)
    }

    /// Uses the approval up, and returns the entries to record after the command's own.
    pub fn finish(self, control: &mut Control, view: &mut View) -> Vec<AuditDraft> {
        if let Some(approval) = self.approval {
            proposal::put(control, view, approval);
        }
        self.drafts
    }
}

/// Admits a command, or returns its outcome and its audit entry if it is refused or postponed.
pub(super) fn admit(
    control: &mut Control,
    view: &mut View,
    command: &mut ControlCommand,
    now_ms: u64,
) -> Result<Admitted, Refusal> {
    if let ControlCommand::CreateTenant { name, draft, .. } = command
        && draft.session.is_some()
    {
        if name.as_str() == PROBE_TENANT {
            let why = format!("the name {PROBE_TENANT} is reserved for the probes: choose another");
            return Err(Box::new((ControlOutcome::Invalid(why), draft.clone())));
        }
        draft.tenant = Some(name.clone());
    }
    if matches!(command, ControlCommand::Topology { update, .. } if update.topology.epoch != control.topology.epoch + 1)
        || matches!(command, ControlCommand::Settings { version, .. } if version.number != control.settings_version() + 1)
    {
        // It has lost a race, and is refused without a proposal.
        return Ok(Admitted::default());
    }
    if let Some(draft) = draft_of(command).cloned() {
        return admit_change(control, view, command, draft, now_ms);
    }
    let Some((tenant, draft)) = subject(command) else { return Ok(Admitted::default()) };
    // The system's own commands have no session: setting a cluster up, or recovering a login on a node's machine.
    let actor = draft.session.and(draft.user.as_deref()).and_then(|login| control.user(login)).cloned();
    let (Some(actor), Some(owner)) = (actor, control.tenants.get(&tenant)) else { return Ok(Admitted::default()) };
    draft.tenant = Some(owner.name.clone());
    let draft = draft.clone();
    strict::note_set_up(control, view, tenant);

    let Review { concerns, ids, document, .. } = Review::of(control, &actor, tenant, command, now_ms);
    let noted = |action| {
        let fields = concerns.iter().map(|one| one.kind.to_owned()).collect::<BTreeSet<_>>().into_iter().collect();
        let entry = AuditDraft { action, fields, values: None, ..draft.clone() };
        Ok(Admitted { drafts: Vec::from_iter((!concerns.is_empty()).then_some(entry)), ..Admitted::default() })
    };
    let forbidden = |why: &str| Err(denied(format!("strict mode: {why}"), &draft));
    if control.drill_tenant == Some(tenant) {
        return Err(denied("the tenant of drills is managed by `holdfast drill` alone".into(), &draft));
    }
    if control.probe_tenant == Some(tenant) && actor.tenant != tenant {
        return Err(denied("the tenant of the probes is managed by the probes alone".into(), &draft));
    }
    let demanded = |demand| concerns.iter().find(|one: &&Concern| one.demand == demand);
    // Grants follow the names of tables, so a swap changes who reads what.
    let is_change = matches!(command, ControlCommand::SwapTables { .. }) && control.controls_changes(tenant);
    if concerns.is_empty() || !(control.is_strict(tenant) || is_change) {
        return noted(audit::Action::AccessBypass);
    }
    if let Some(concern) = demanded(Demand::Never) {
        return forbidden(&concern.text);
    }
    if demanded(Demand::SecondPerson).is_none() && !control.is_set_up(tenant) && !is_change {
        return noted(audit::Action::AccessSetup);
    }
    if control.second_people(tenant, actor.id, now_ms).is_empty() {
        return forbidden(proposal::NO_APPROVER);
    }
    let effects: Vec<String> = concerns.into_iter().map(|one| one.text).collect();
    let change = Change { tenant, effects, plan: ids, signers: None };
    seek_approval(control, view, Proposal { document, ..proposed(change, actor.id, now_ms) }, draft)
}

/// Admits a command that change control may postpone.
fn admit_change(
    control: &mut Control,
    view: &mut View,
    command: &ControlCommand,
    draft: AuditDraft,
    now_ms: u64,
) -> Result<Admitted, Refusal> {
    let actor = draft.session.and(draft.user.as_deref()).and_then(|login| control.user(login)).cloned();
    let Some(actor) = actor else { return Ok(Admitted::default()) };
    if let ControlCommand::Retain { changes, .. } = command
        && deciding_tenants(control, actor.tenant, changes).len() > 1
    {
        let why = "the approvers of different tenants decide on these changes: send those of each tenant separately";
        return Err(denied(why.into(), &draft));
    }
    let mut admitted = match Change::of(control, actor.tenant, command) {
        None => Admitted::default(),
        Some(change) => {
            strict::note_set_up(control, view, change.tenant);
            let mut act = proposed(change, actor.id, now_ms);
            if let ControlCommand::Settings { diff, .. } = command {
                act.document.clone_from(diff);
            }
            if control.deciders(&act, now_ms).is_empty() {
                let why = match act.signers {
                    Some(_) => {
                        "nobody else may sign a release off: the safeguard `releases` names the group of signers"
                    }
                    None => proposal::NO_APPROVER,
                };
                return Err(denied(why.into(), &draft));
            }
            let tenant = control.tenants.get(&act.tenant).map(|tenant| tenant.name.clone());
            seek_approval(control, view, act, AuditDraft { tenant, ..draft.clone() })?
        }
    };
    if let ControlCommand::Retain { changes, .. } = command {
        admitted.drafts.extend(retention_drafts(control, changes, &draft));
    }
    admitted.signatures.by = Some(actor.id);
    Ok(admitted)
}

fn proposed(Change { tenant, effects, plan, signers }: Change, by: UserId, at_ms: u64) -> Proposal {
    let digest = blake3::hash(&encode(&(&effects, plan, &signers))).into();
    let stage = ProposalStage::Waiting;
    let document = String::new();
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
        signers,
    }
}

fn denied(why: String, draft: &AuditDraft) -> Refusal {
    Box::new((ControlOutcome::Forbidden(why), AuditDraft { action: Action::Denied, values: None, ..draft.clone() }))
}

/// Admits an action whose proposal is approved. Otherwise opens that proposal, unless it is waiting already.
fn seek_approval(
    control: &mut Control,
    view: &mut View,
    act: Proposal,
    draft: AuditDraft,
) -> Result<Admitted, Refusal> {
    let entry = |action, id: u64| AuditDraft { action, resource: Some(format!("proposals/{id}")), ..draft.clone() };
    let known = proposal::find(control, &act);
    let own = known.clone().filter(|known| known.stage == ProposalStage::Approved);
    let own = own.map(|own| Proposal { stage: ProposalStage::Done, document: String::new(), ..own });
    if let Some(used) =
        draft.request_id.as_deref().and_then(|request| super::plan::covering(control, &act, request)).or(own)
    {
        let fields = vec![format!("blake3:{}", hex::encode(used.digest))];
        let done = AuditDraft { fields, values: None, ..entry(audit::Action::ProposalDone, used.id) };
        let signatures = Signatures { by: Some(used.author), approved_by: used.decided_by };
        return Ok(Admitted { approval: Some(used), drafts: vec![done], signatures });
    }
    let outcome = match known {
        Some(waiting) => ControlOutcome::Proposed(Box::new(waiting)),
        None => proposal::open(control, view, act),
    };
    let entry = match &outcome {
        ControlOutcome::Proposed(open) => {
            let values = serde_json::json!({"effects": open.effects, "document": open.document}).to_string();
            AuditDraft { values: Some((None, Some(values))), ..entry(audit::Action::ProposalOpen, open.id) }
        }
        _ => AuditDraft { action: Action::Denied, values: None, ..draft.clone() },
    };
    Err(Box::new((outcome, entry)))
}

/// Returns the tenant that a command acts on, and its draft, if the platform can send it or strict mode limits it.
fn subject(command: &mut ControlCommand) -> Option<(TenantId, &mut AuditDraft)> {
    use ControlCommand as C;
    match command {
        C::CreateUser { account, draft } | C::UpdateUser { account, draft } | C::KeepUser { account, draft, .. } => {
            Some((account.tenant, draft))
        }
        C::SetConcept { tenant, draft, .. }
        | C::SwapTables { tenant, draft, .. }
        | C::SetQuota { tenant, draft, .. }
        | C::SetStorageQuota { tenant, draft, .. }
        | C::Strict { tenant, draft, .. }
        | C::Erase { change: ErasureChange::Tenant(tenant) | ErasureChange::TakeBack(tenant), draft } => {
            Some((*tenant, draft))
        }
        _ => None,
    }
}

/// Returns an entry for each other tenant whose retention or legal hold is changed. The reasons stay with the author.
fn retention_drafts(control: &Control, changes: &[RetentionChange], draft: &AuditDraft) -> Vec<AuditDraft> {
    let tenant = |change: &RetentionChange| match change {
        RetentionChange::Table(tenant, ..) | RetentionChange::Hold(tenant, _) => control.tenants.get(tenant),
        RetentionChange::Time(..) => None,
    };
    let names: BTreeSet<&String> = changes.iter().filter_map(tenant).map(|tenant| &tenant.name).collect();
    let others = names.into_iter().filter(|name| draft.session.is_some() && draft.tenant.as_ref() != Some(*name));
    others.map(|name| AuditDraft { tenant: Some(name.clone()), values: None, ..draft.clone() }).collect()
}
