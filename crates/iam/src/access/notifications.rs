//! Notifications to the people who must sign, approve or grant an access request, review a grant, or approve a
//! proposal.
//!
//! Notifications and their keys are derived from the control plane's state, so none is lost with a node. A stored one
//! names people by their logins only, so that no e-mail address outlives its account.

use api::ApiResult;
use detection::Severity;
use identity::access::{AccessGrant, WorkflowStage};
use identity::strict::{Proposal, ProposalStage};
use machine::command::WriteCondition;
use machine::control::{ControlState, platform};
use machine::draft::AuditDraft;
use model::UserId;
use pipeline::sink::{Notification, Sink, Topic};
use replica::Node;
use replica::audit_log::record::platform_draft;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The longest and the shortest interval between two scans of all requests and grants.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Each region waits this much longer than the one before it, so that usually only the first stores a notification.
const REGION_DELAY_MS: u64 = 2 * 60 * 1000;

/// Stores notifications for the outbox until the node stops. Only the leader of the region's home group does this, and
/// only for notifications that a sink accepts.
pub async fn run(node: Arc<Node>, sinks: Vec<Arc<dyn Sink>>) {
    let mut changes = node.control.machine.subscribe();
    while !sinks.is_empty() {
        if node.home_group().group.is_leader()
            && let Err(error) =
                store_notifications(&node, &sinks, pending_notifications(&node.control(), node.now_ms())).await
        {
            tracing::warn!(%error, "an access notification could not be stored; retrying in a minute");
        }
        let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
        tokio::time::sleep(POLL_INTERVAL_MIN).await;
    }
}

fn pending_notifications(control: &ControlState, now_ms: u64) -> Vec<Notification> {
    let for_proposals =
        control.proposals.values().flat_map(|proposal| proposal_notifications(control, proposal, now_ms));
    control
        .access
        .grants
        .values()
        .flat_map(|grant| grant_notifications(control, grant, now_ms))
        .chain(for_proposals)
        .collect()
}

/// Stores those of these notifications that a sink wants and that no region has stored. They name people by login.
pub async fn store_notifications(
    node: &Node,
    sinks: &[Arc<dyn Sink>],
    notifications: Vec<Notification>,
) -> ApiResult<()> {
    let control = node.control();
    let now_ms = node.now_ms();
    let serving = node.serving_regions();
    let region_index = serving.iter().position(|region| *region == node.region.id).unwrap_or(serving.len()) as u64;
    // The requests and proposals of probes wait for nobody.
    let probe_tenant = control.probe_tenant.and_then(|tenant| node.tenant_name(tenant));
    for notification in notifications {
        if probe_tenant.as_ref() == Some(&notification.tenant) {
            continue;
        }
        // Skip it until it is this region's turn, and once any region has stored it.
        if now_ms < notification.at_ms + region_index * REGION_DELAY_MS
            || node.json_record::<Notification>(platform::NOTIFICATIONS, &notification.key)?.is_some()
        {
            continue;
        }
        let outgoing = Notification { to: node.email_addresses(&notification.to), ..notification.clone() };
        if sinks.iter().any(|sink| sink.accepts(&outgoing)) {
            let draft = platform_draft(node, audit::Action::AccessNotification, notification.key.clone());
            let draft = AuditDraft { tenant: Some(notification.tenant.clone()), user: None, ..draft };
            node.store_json(
                platform::NOTIFICATIONS,
                notification.key.clone(),
                WriteCondition::Absent,
                &notification,
                draft,
            )
            .await?;
        }
    }
    Ok(())
}

/// Returns a notification for each person who can take the next step: of the request, or else a review that is due.
fn grant_notifications(control: &ControlState, grant: &AccessGrant, now_ms: u64) -> Vec<Notification> {
    let last_ms = grant.steps.last().map(|step| step.at_ms);
    let (step_name, command, since_ms) = match grant.stage {
        WorkflowStage::Submitted => ("sign", "approve", last_ms),
        WorkflowStage::Signed => ("approve", "approve", last_ms),
        WorkflowStage::Approved => ("grant", "grant", last_ms),
        _ => ("review", "reviews keep", grant.review_due_ms(now_ms).filter(|due_ms| *due_ms <= now_ms)),
    };
    let (Some(at_ms), Some(requester)) = (since_ms, control.account(grant.user)) else { return Vec::new() };
    let id = grant.id;
    let login = &requester.login;
    let group = &grant.request.group;
    let notification_for = |to: &str| Notification {
        key: format!("access/{id}/{step_name}-{at_ms}/{to}"),
        topic: Topic::Access,
        tenant: control.tenants.get(&grant.tenant).map(|tenant| tenant.name.clone()).unwrap_or_default(),
        at_ms,
        severity: if grant.is_emergency { Severity::High } else { Severity::Informational },
        subject: format!("Please {step_name} access {id}: {login} to {group}"),
        to: vec![to.to_owned()],
        body: serde_json::json!({"access": id, "login": login, "group": group, "act": step_name, "waits_for": to,
            "commands": [format!("holdfast access show {id}"), format!("holdfast access {command} {id}")]})
        .to_string(),
    };
    let people = next_deciders(control, grant, now_ms).into_iter().filter_map(|user| control.account(user));
    people.filter(|account| !account.disabled).map(|account| notification_for(account.login.as_str())).collect()
}

/// Returns a notification for each person who can approve a proposal that is waiting.
fn proposal_notifications(control: &ControlState, proposal: &Proposal, now_ms: u64) -> Vec<Notification> {
    let is_waiting = proposal.stage == ProposalStage::Waiting && proposal.is_open(now_ms);
    let Some(author) = control.account(proposal.author).filter(|_| is_waiting) else { return Vec::new() };
    let id = proposal.id;
    let login = &author.login;
    let notification_for = |to: &str| Notification {
        key: format!("proposals/{id}/approve-{}/{to}", proposal.created_ms),
        topic: Topic::Access,
        tenant: control.tenants.get(&proposal.tenant).map(|tenant| tenant.name.clone()).unwrap_or_default(),
        at_ms: proposal.created_ms,
        severity: Severity::Informational,
        subject: format!("Please approve proposal {id} by {login}"),
        to: vec![to.to_owned()],
        body: serde_json::json!({"proposal": id, "login": login, "act": "approve", "waits_for": to,
            "commands": [format!("holdfast proposals show {id}"), format!("holdfast proposals approve {id}")]})
        .to_string(),
    };
    let people = control.deciders(proposal, now_ms).into_iter();
    people.filter_map(|user| control.account(user)).map(|account| notification_for(account.login.as_str())).collect()
}

/// Returns the people who can take the next step. The candidates are holders of an office (CIO, CTO), deputies, the
/// superior and the group's owner. Of these, a waiting request needs its next approver, and a grant its reviewer.
pub fn next_deciders(control: &ControlState, grant: &AccessGrant, now_ms: u64) -> BTreeSet<UserId> {
    let policy = control.access.policy(grant.tenant);
    let requester = control.requester(grant.user);
    let superior = control.profile(requester).superior;
    let owner = policy.groups.get(&grant.request.group).map(|group| group.owner);
    // An owner's own access is reviewed by the superior.
    let reviewer = owner.filter(|owner| *owner != requester).or(superior);
    let terms = policy.offices.values().flatten().chain(policy.deputies.iter().map(|deputy| &deputy.term));
    let is_decider = |candidate: &UserId| match grant.is_waiting() {
        true => {
            control.with_decision_context(grant, (*candidate, false), now_ms, |context| grant.is_waiting_for(&context))
                == Some(true)
        }
        false => {
            *candidate != requester && reviewer.is_some_and(|principal| policy.acts_for(*candidate, principal, now_ms))
        }
    };
    terms.map(|term| term.holder).chain(superior).chain(owner).filter(is_decider).collect()
}
