//! Admission of people's commands: attributes each to the audit log of the tenant that it affects, and applies strict
//! mode and change control.
//!
//! It runs in the state machine, so no route can skip it, and no node decides on a stale copy of the accounts.
//! [`admit`] runs before a command, and [`CommandAdmission::finish`] after one that has succeeded.

use super::change_control::{ControlledChange, deciding_tenants, draft_mut};
use super::command::ControlCommand;
use super::concern::{Concern, ConcernCollector, StrictRequirement};
use super::erasure::ErasureChange;
use super::register::{ChangeSigners, PROBE_TENANT};
use super::retention::RetentionChange;
use super::state::{ControlOutcome, ControlState};
use super::{proposal, strict};
use crate::draft::AuditDraft;
use crate::view::StateView;
use audit::Action;
use identity::strict::{Proposal, ProposalStage};
use model::TenantId;
use model::UserId;
use model::codec::encode;
use std::collections::BTreeSet;

/// A command that may be executed.
#[derive(Default)]
pub(super) struct CommandAdmission {
    /// The proposal whose approval it uses, in its state after the command.
    approval: Option<Proposal>,
    /// Further audit entries to record if it succeeds.
    drafts: Vec<AuditDraft>,
    pub signers: ChangeSigners,
}

/// The outcome and the audit entry of a command that is refused or postponed.
type AdmissionRefusal = Box<(ControlOutcome, AuditDraft)>;

impl CommandAdmission {
    /// Returns the number of the proposal whose approval it uses.
    pub fn proposal_id(&self) -> Option<u64> {
        self.approval.as_ref().map(|approval| approval.id)
    }

    /// Uses the approval up, and returns the entries to record after the command's own.
    pub fn finish(self, control: &mut ControlState, view: &mut StateView) -> Vec<AuditDraft> {
        if let Some(approval) = self.approval {
            proposal::put(control, view, approval);
        }
        self.drafts
    }
}

/// Admits a command, or returns its outcome and its audit entry if it is refused or postponed.
pub(super) fn admit(
    control: &mut ControlState,
    view: &mut StateView,
    command: &mut ControlCommand,
    now_ms: u64,
) -> Result<CommandAdmission, AdmissionRefusal> {
    if let ControlCommand::CreateTenant { name, draft, .. } = command
        && draft.session.is_some()
    {
        if name.as_str() == PROBE_TENANT {
            let reason = format!("the name {PROBE_TENANT} is reserved for the probes: choose another");
            return Err(Box::new((ControlOutcome::Invalid(reason), draft.clone())));
        }
        draft.tenant = Some(name.clone());
    }
    if matches!(command, ControlCommand::Topology { update, .. } if update.topology.epoch != control.topology.epoch + 1)
        || matches!(command, ControlCommand::Settings { version, .. } if version.number != control.settings_version() + 1)
    {
        // The command has lost a race against another update, so executing it refuses it. It needs no proposal.
        return Ok(CommandAdmission::default());
    }
    if let Some(draft) = draft_mut(command).cloned() {
        return admit_change(control, view, command, draft, now_ms);
    }
    let Some((tenant, draft)) = target_tenant(command) else { return Ok(CommandAdmission::default()) };
    // The system's own commands have no session: setting a cluster up, or recovering a login on a node's machine.
    let actor = draft.session.and(draft.user.as_deref()).and_then(|login| control.user(login)).cloned();
    let (Some(actor), Some(tenant_info)) = (actor, control.tenants.get(&tenant)) else {
        return Ok(CommandAdmission::default());
    };
    draft.tenant = Some(tenant_info.name.clone());
    let draft = draft.clone();
    strict::persist_set_up(control, view, tenant);

    let ConcernCollector { concerns, ids, document, .. } =
        ConcernCollector::collect(control, &actor, tenant, command, now_ms);
    let admit_with_audit = |action| {
        let fields =
            concerns.iter().map(|candidate| candidate.kind.to_owned()).collect::<BTreeSet<_>>().into_iter().collect();
        let concern_draft = AuditDraft { action, fields, values: None, ..draft.clone() };
        Ok(CommandAdmission {
            drafts: Vec::from_iter((!concerns.is_empty()).then_some(concern_draft)),
            ..CommandAdmission::default()
        })
    };
    let forbid = |reason: &str| Err(deny(format!("strict mode: {reason}"), &draft));
    if control.drill_tenant == Some(tenant) {
        return Err(deny("the tenant of drills is managed by `holdfast drill` alone".into(), &draft));
    }
    if control.probe_tenant == Some(tenant) && actor.tenant != tenant {
        return Err(deny("the tenant of the probes is managed by the probes alone".into(), &draft));
    }
    let find_concern = |requirement| concerns.iter().find(|candidate: &&Concern| candidate.requirement == requirement);
    // Grants follow the names of tables, so a swap changes who reads what.
    let is_controlled_change =
        matches!(command, ControlCommand::SwapTables { .. }) && control.has_change_control(tenant);
    if concerns.is_empty() || !(control.is_strict(tenant) || is_controlled_change) {
        return admit_with_audit(audit::Action::AccessBypass);
    }
    if let Some(concern) = find_concern(StrictRequirement::Forbidden) {
        return forbid(&concern.text);
    }
    if find_concern(StrictRequirement::SecondPerson).is_none() && !control.is_set_up(tenant) && !is_controlled_change {
        return admit_with_audit(audit::Action::AccessSetup);
    }
    if control.eligible_approvers(tenant, actor.id, now_ms).is_empty() {
        return forbid(proposal::NO_APPROVER);
    }
    let effects: Vec<String> = concerns.into_iter().map(|candidate| candidate.text).collect();
    let change = ControlledChange { tenant, effects, payload: ids, signers: None };
    seek_approval(control, view, Proposal { document, ..new_proposal(change, actor.id, now_ms) }, draft)
}

/// Admits a command that change control may postpone.
fn admit_change(
    control: &mut ControlState,
    view: &mut StateView,
    command: &ControlCommand,
    draft: AuditDraft,
    now_ms: u64,
) -> Result<CommandAdmission, AdmissionRefusal> {
    let actor = draft.session.and(draft.user.as_deref()).and_then(|login| control.user(login)).cloned();
    let Some(actor) = actor else { return Ok(CommandAdmission::default()) };
    if let ControlCommand::ChangeRetention { changes, .. } = command
        && deciding_tenants(control, actor.tenant, changes).len() > 1
    {
        let reason = "the approvers of different tenants decide on these changes: send those of each tenant separately";
        return Err(deny(reason.into(), &draft));
    }
    let mut admission = match ControlledChange::from_command(control, actor.tenant, command) {
        None => CommandAdmission::default(),
        Some(change) => {
            strict::persist_set_up(control, view, change.tenant);
            let mut candidate = new_proposal(change, actor.id, now_ms);
            if let ControlCommand::Settings { diff, .. } = command {
                candidate.document.clone_from(diff);
            }
            if control.deciders(&candidate, now_ms).is_empty() {
                let reason = match candidate.signers {
                    Some(_) => {
                        "nobody else may sign a release off: the safeguard `releases` names the group of signers"
                    }
                    None => proposal::NO_APPROVER,
                };
                return Err(deny(reason.into(), &draft));
            }
            let tenant = control.tenants.get(&candidate.tenant).map(|tenant| tenant.name.clone());
            seek_approval(control, view, candidate, AuditDraft { tenant, ..draft.clone() })?
        }
    };
    if let ControlCommand::ChangeRetention { changes, .. } = command {
        admission.drafts.extend(retention_drafts(control, changes, &draft));
    }
    admission.signers.by = Some(actor.id);
    Ok(admission)
}

fn new_proposal(
    ControlledChange { tenant, effects, payload, signers }: ControlledChange,
    author: UserId,
    at_ms: u64,
) -> Proposal {
    let digest = blake3::hash(&encode(&(&effects, payload, &signers))).into();
    let stage = ProposalStage::Waiting;
    let document = String::new();
    Proposal { id: 0, tenant, author, effects, document, digest, created_ms: at_ms, stage, decided_by: None, signers }
}

fn deny(reason: String, draft: &AuditDraft) -> AdmissionRefusal {
    Box::new((ControlOutcome::Forbidden(reason), AuditDraft { action: Action::Denied, values: None, ..draft.clone() }))
}

/// Admits an action whose proposal is approved. Otherwise opens that proposal, unless it is waiting already.
fn seek_approval(
    control: &mut ControlState,
    view: &mut StateView,
    candidate: Proposal,
    draft: AuditDraft,
) -> Result<CommandAdmission, AdmissionRefusal> {
    let audit_draft =
        |action, id: u64| AuditDraft { action, resource: Some(format!("proposals/{id}")), ..draft.clone() };
    let existing = proposal::find_open(control, &candidate);
    let approved = existing.clone().filter(|existing| existing.stage == ProposalStage::Approved);
    let approved =
        approved.map(|approved| Proposal { stage: ProposalStage::Done, document: String::new(), ..approved });
    if let Some(approval) = draft
        .request_id
        .as_deref()
        .and_then(|request| super::plan::covering_plan(control, &candidate, request))
        .or(approved)
    {
        let fields = vec![format!("blake3:{}", hex::encode(approval.digest))];
        let done_draft = AuditDraft { fields, values: None, ..audit_draft(audit::Action::ProposalDone, approval.id) };
        let signers = ChangeSigners { by: Some(approval.author), approved_by: approval.decided_by };
        return Ok(CommandAdmission { approval: Some(approval), drafts: vec![done_draft], signers });
    }
    let outcome = match existing {
        Some(waiting) => ControlOutcome::Proposed(Box::new(waiting)),
        None => proposal::open(control, view, candidate),
    };
    let audit_draft = match &outcome {
        ControlOutcome::Proposed(open) => {
            let values = serde_json::json!({"effects": open.effects, "document": open.document}).to_string();
            AuditDraft { values: Some((None, Some(values))), ..audit_draft(audit::Action::ProposalOpen, open.id) }
        }
        _ => AuditDraft { action: Action::Denied, values: None, ..draft.clone() },
    };
    Err(Box::new((outcome, audit_draft)))
}

/// Returns the tenant that a command acts on, and its draft, if the platform can send it or strict mode limits it.
fn target_tenant(command: &mut ControlCommand) -> Option<(TenantId, &mut AuditDraft)> {
    use ControlCommand as C;
    match command {
        C::CreateUser { account, draft } | C::UpdateUser { account, draft } | C::UpsertUser { account, draft, .. } => {
            Some((account.tenant, draft))
        }
        C::SetAccessPolicy { tenant, draft, .. }
        | C::SwapTables { tenant, draft, .. }
        | C::SetQuota { tenant, draft, .. }
        | C::SetStorageQuota { tenant, draft, .. }
        | C::Strict { tenant, draft, .. }
        | C::Erase { change: ErasureChange::Tenant(tenant) | ErasureChange::Undelete(tenant), draft } => {
            Some((*tenant, draft))
        }
        _ => None,
    }
}

/// Returns an entry for each other tenant whose retention or legal hold is changed. The reasons stay with the author.
fn retention_drafts(control: &ControlState, changes: &[RetentionChange], draft: &AuditDraft) -> Vec<AuditDraft> {
    let affected_tenant = |change: &RetentionChange| match change {
        RetentionChange::Table(affected_tenant, ..) | RetentionChange::Hold(affected_tenant, _) => {
            control.tenants.get(affected_tenant)
        }
        RetentionChange::Period(..) => None,
    };
    let names: BTreeSet<&String> =
        changes.iter().filter_map(affected_tenant).map(|affected_tenant| &affected_tenant.name).collect();
    let others = names.into_iter().filter(|name| draft.session.is_some() && draft.tenant.as_ref() != Some(*name));
    others.map(|name| AuditDraft { tenant: Some(name.clone()), values: None, ..draft.clone() }).collect()
}
