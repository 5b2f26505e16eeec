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
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Each region waits this much longer than the one before it, so that usually only the first stores a notification.
const REGION_DELAY_MS: u64 = 2 * 60 * 1000;

/// Stores notifications for the outbox until the node stops. One node of a region does, if a sink wants them.
pub async fn run(node: Arc<Node>, sinks: Vec<Arc<dyn Sink>>) {
    let mut changes = node.control.machine.subscribe();
    while !sinks.is_empty() {
        if node.home_group().group.is_leader()
            && let Err(problem) = store(&node, &sinks, waiting(&node.control(), node.now_ms())).await
        {
            tracing::warn!(%problem, "an access notification could not be stored; retrying in a minute");
        }
        let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

fn waiting(control: &ControlState, now_ms: u64) -> Vec<Notification> {
    let of_proposals = control.proposals.values().flat_map(|proposal| to_approve(control, proposal, now_ms));
    control.access.grants.values().flat_map(|access| due(control, access, now_ms)).chain(of_proposals).collect()
}

/// Stores those of these notifications that a sink wants and that no region has stored. They name people by login.
pub async fn store(node: &Node, sinks: &[Arc<dyn Sink>], all: Vec<Notification>) -> ApiResult<()> {
    let control = node.control();
    let now_ms = node.now_ms();
    let serving = node.serving_regions();
    let region_index = serving.iter().position(|region| *region == node.region.id).unwrap_or(serving.len()) as u64;
    // The requests and proposals of probes wait for nobody.
    let probes = control.probe_tenant.and_then(|tenant| node.tenant_name(tenant));
    for notice in all {
        if probes.as_ref() == Some(&notice.tenant) {
            continue;
        }
        // Skip it until it is this region's turn, and once any region has stored it.
        if now_ms < notice.at_ms + region_index * REGION_DELAY_MS
            || node.json_record::<Notification>(platform::NOTIFICATIONS, &notice.key)?.is_some()
        {
            continue;
        }
        let sent = Notification { to: node.email_addresses(&notice.to), ..notice.clone() };
        if sinks.iter().any(|sink| sink.accepts(&sent)) {
            let draft = platform_draft(node, audit::Action::AccessNotification, notice.key.clone());
            let draft = AuditDraft { tenant: Some(notice.tenant.clone()), user: None, ..draft };
            node.store_json(platform::NOTIFICATIONS, notice.key.clone(), WriteCondition::Absent, &notice, draft)
                .await?;
        }
    }
    Ok(())
}

/// Returns a notification for each person who can take the next step: of the request, or else a review that is due.
fn due(control: &ControlState, access: &AccessGrant, now_ms: u64) -> Vec<Notification> {
    let last_ms = access.steps.last().map(|step| step.at_ms);
    let (act, command, since_ms) = match access.stage {
        WorkflowStage::Submitted => ("sign", "approve", last_ms),
        WorkflowStage::Signed => ("approve", "approve", last_ms),
        WorkflowStage::Approved => ("grant", "grant", last_ms),
        _ => ("review", "reviews keep", access.review_due_ms(now_ms).filter(|due_ms| *due_ms <= now_ms)),
    };
    let (Some(at_ms), Some(requester)) = (since_ms, control.account(access.user)) else { return Vec::new() };
    let id = access.id;
    let login = &requester.login;
    let group = &access.request.group;
    let notice = |to: &str| Notification {
        key: format!("access/{id}/{act}-{at_ms}/{to}"),
        topic: Topic::Access,
        tenant: control.tenants.get(&access.tenant).map(|tenant| tenant.name.clone()).unwrap_or_default(),
        at_ms,
        severity: if access.is_emergency { Severity::High } else { Severity::Informational },
        subject: format!("Please {act} access {id}: {login} to {group}"),
        to: vec![to.to_owned()],
        body: serde_json::json!({"access": id, "login": login, "group": group, "act": act, "waits_for": to,
            "commands": [format!("holdfast access show {id}"), format!("holdfast access {command} {id}")]})
        .to_string(),
    };
    let people = deciders(control, access, now_ms).into_iter().filter_map(|user| control.account(user));
    people.filter(|account| !account.disabled).map(|account| notice(account.login.as_str())).collect()
}

/// Returns a notification for each person who can approve a proposal that is waiting.
fn to_approve(control: &ControlState, proposal: &Proposal, now_ms: u64) -> Vec<Notification> {
    let is_waiting = proposal.stage == ProposalStage::Waiting && proposal.is_open(now_ms);
    let Some(author) = control.account(proposal.author).filter(|_| is_waiting) else { return Vec::new() };
    let id = proposal.id;
    let login = &author.login;
    let notice = |to: &str| Notification {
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
    people.filter_map(|user| control.account(user)).map(|account| notice(account.login.as_str())).collect()
}

/// Returns the people who can take the next step. The candidates are holders of an office (CIO, CTO), deputies, the
/// superior and the group's owner. Of these, a waiting request needs its next approver, and a grant its reviewer.
pub fn deciders(control: &ControlState, access: &AccessGrant, now_ms: u64) -> BTreeSet<UserId> {
    let policy = control.access.policy(access.tenant);
    let requester = control.requester(access.user);
    let superior = control.profile(requester).superior;
    let owner = policy.groups.get(&access.request.group).map(|group| group.owner);
    // An owner's own access is reviewed by the superior.
    let reviewer = owner.filter(|owner| *owner != requester).or(superior);
    let terms = policy.offices.values().flatten().chain(policy.deputies.iter().map(|deputy| &deputy.term));
    let is_decider = |by: &UserId| match access.is_waiting() {
        true => {
            control.with_decision_context(access, (*by, false), now_ms, |context| access.is_waiting_for(&context))
                == Some(true)
        }
        false => *by != requester && reviewer.is_some_and(|of| policy.acts_for(*by, of, now_ms)),
    };
    terms.map(|term| term.holder).chain(superior).chain(owner).filter(is_decider).collect()
}
