//! Reminders of deadlines: notifications to the people concerned, and a daily entry in the audit log for rules.
//!
//! One reminder covers a whole kind, so that a thousand devices are not a thousand mails or alerts.

use super::access::APPROVALS;
use super::deadline::{Deadline, Report, is_person};
use super::list;
use crate::registers::dates;
use crate::types::RegisterDueView;
use api::ApiResult;
use detection::Severity;
use iam::access::notifications;
use machine::control::{ControlCommand, ControlState};
use machine::draft::AuditDraft;
use model::NodeId;
use model::duration::DAY_MS;
use pipeline::sink::{Notification, Sink, Topic};
use replica::Node;
use replica::problems::internal_problem;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const AUDIT_INTERVAL: Duration = Duration::from_secs(60 * 60);
const NOTIFY_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two entries in the audit log about the same thing.
const REPEAT_MS: u64 = DAY_MS;
/// The days before a deadline on which people are notified again.
const AGAIN_DAYS: [u64; 4] = [14, 7, 1, 0];
/// The days before its expiry from which a secret gets its own audit entry, on which released rules rely.
const SECRET_DAYS: u64 = 14;
/// The most items that one reminder lists, most urgent first.
const LISTED_MAX: usize = 100;

/// Writes the entries of the audit log until the node stops. Only the leader of the control group does.
pub async fn run(node: Arc<Node>) {
    let mut reminded: BTreeMap<_, u64> = BTreeMap::new();
    // The first delay is short, so that a node that restarts often still reminds.
    for pause in std::iter::once(NOTIFY_INTERVAL).chain(std::iter::repeat(AUDIT_INTERVAL)) {
        tokio::time::sleep(pause).await;
        let control = node.control();
        let now_ms = node.world.clock.wall_ms();
        if !node.control.group.is_leader() {
            continue;
        }
        reminded.retain(|_, at_ms| now_ms < at_ms.saturating_add(REPEAT_MS));
        for draft in drafts(&control, node.local.id, now_ms) {
            let subject = (draft.action.clone(), draft.tenant.clone(), draft.resource.clone(), draft.fields.clone());
            if reminded.contains_key(&subject) {
                continue;
            }
            match node.propose_control(&ControlCommand::Audit(draft)).await {
                Ok(_) => drop(reminded.insert(subject, now_ms)),
                Err(error) => tracing::warn!(?error, "a reminder could not be recorded; retrying in an hour"),
            }
        }
    }
}

/// Returns the entries that are due for the audit log. The stage is in `fields`, and the text in `refused`.
pub fn drafts(control: &ControlState, node: NodeId, now_ms: u64) -> Vec<AuditDraft> {
    let mut all = list::of_control(control, None, now_ms);
    all.retain(|one| one.asked_ms() <= now_ms);
    all.sort_by_key(|one| one.due_ms);
    let draft = |action, tenant, resource: &str, why| AuditDraft {
        tenant: control.tenants.get(&tenant).map(|tenant| tenant.name.clone()),
        resource: Some(resource.to_owned()),
        refused: Some(why),
        node,
        ..AuditDraft::new(action)
    };
    let mut drafts = Vec::new();
    let mut entries = BTreeMap::<_, Vec<&RegisterDueView>>::new();
    let mut vital = BTreeMap::<_, Vec<&Deadline>>::new();
    for one in &all {
        let is_urgent = one.is_urgent(now_ms);
        let is_ahead = now_ms < one.due_ms;
        let days = one.due_ms.abs_diff(now_ms) / DAY_MS;
        match &one.report {
            Some(Report::Secret(resource)) if is_ahead && days < SECRET_DAYS => {
                drafts.push(draft(
                    audit::Action::ServiceAccountExpiring,
                    one.tenant,
                    resource,
                    format!("the secret ends in {days} days"),
                ));
                continue;
            }
            Some(Report::Orphan(resource)) => {
                let why = "it needs a new owner or a new secret".into();
                drafts.push(draft(audit::Action::ServiceAccountOrphaned, one.tenant, resource, why));
            }
            Some(Report::Review { resource, .. }) if is_urgent => {
                drafts.push(draft(
                    audit::Action::AccessOverdue,
                    one.tenant,
                    resource,
                    format!("the review is due since {days} days"),
                ));
            }
            Some(Report::Register(view)) => {
                entries
                    .entry((one.tenant, &view.kind, if is_ahead { "soon" } else { "overdue" }))
                    .or_default()
                    .push(view);
                if !is_urgent {
                    continue;
                }
            }
            _ => {}
        }
        if one.is_vital && is_ahead {
            vital.entry((one.tenant, one.kind, if is_urgent { "urgent" } else { "soon" })).or_default().push(one);
        }
    }
    // Without an actor, their alerts would join all others by node and region.
    for ((tenant, kind, stage), group) in vital {
        let why = format!("{}{}", group[0].text(now_ms), more(group.len()));
        let user = Some("holdfast:deadlines".to_owned());
        let fields = vec![stage.to_owned()];
        drafts.push(AuditDraft {
            user,
            fields,
            ..draft(audit::Action::DeadlineNear, tenant, &format!("deadlines/{kind}"), why)
        });
    }
    for ((tenant, kind, stage), group) in entries {
        let RegisterDueView { id, owner, topic, due_ms, .. } = group[0];
        let topic = topic.as_ref().map(|topic| format!(" ({topic})")).unwrap_or_default();
        let why = format!("{id}{topic} of {owner} is due on {}{}", dates::day(*due_ms), more(group.len()));
        drafts.push(AuditDraft {
            user: Some("holdfast:registers".to_owned()),
            fields: vec![stage.to_owned()],
            values: Some((None, Some(serde_json::json!({"due": group[..group.len().min(LISTED_MAX)]}).to_string()))),
            ..draft(audit::Action::RegisterDue, tenant, &format!("registers/{kind}"), why)
        });
    }
    drafts
}

/// Stores notifications for the outbox until the node stops. One node of a region does, if a sink wants them.
pub async fn notify(node: Arc<Node>, sinks: Vec<Arc<dyn Sink>>) {
    while !sinks.is_empty() {
        tokio::time::sleep(NOTIFY_INTERVAL).await;
        if node.home_group().group.is_leader()
            && let Err(problem) = store(&node, &sinks).await
        {
            tracing::warn!(%problem, "the reminder of a deadline could not be stored; retrying in a minute");
        }
    }
}

async fn store(node: &Arc<Node>, sinks: &[Arc<dyn Sink>]) -> ApiResult<()> {
    let reader = Arc::clone(node);
    let all = node.world.background.spawn_blocking(move || notices(&reader)).await;
    notifications::store_notifications(
        node,
        sinks,
        all.map_err(|error| internal_problem("the deadlines could not be listed", &error))??,
    )
    .await
}

/// Returns a notification for each person, kind, day and stage. Its key says all four, so each is sent once.
pub fn notices(node: &Node) -> ApiResult<Vec<Notification>> {
    let control = node.control();
    let now_ms = node.world.clock.wall_ms();
    let all = list::of(node, &control, None, now_ms)?;
    let mut groups = BTreeMap::<_, Vec<&Deadline>>::new();
    // A service account without an owner is always due now, and has its daily alert.
    let is_told = |one: &&Deadline| !APPROVALS.contains(&one.kind) && !matches!(one.report, Some(Report::Orphan(_)));
    for one in all.iter().filter(is_told).filter(|one| one.asked_ms() <= now_ms) {
        for user in BTreeSet::from_iter(one.actors.iter().chain(&one.concerned)) {
            groups.entry((*user, one.tenant, one.kind, one.due_ms / DAY_MS)).or_default().push(one);
        }
    }
    let mut notices = Vec::new();
    for ((user, tenant, kind, _), group) in groups {
        let Some(person) = control.account(user).filter(|account| is_person(&control, account)) else { continue };
        let to = person.login.as_str();
        let tenant = node.tenant_name(tenant).unwrap_or_default();
        let first = group[0];
        let stages = AGAIN_DAYS.map(|days| first.due_ms.saturating_sub(days * DAY_MS));
        let at_ms = stages.into_iter().filter(|at_ms| *at_ms <= now_ms).fold(first.asked_ms(), u64::max);
        let listed = group.iter().take(LISTED_MAX);
        let tasks: Vec<String> = listed.clone().map(|one| one.text(now_ms)).collect();
        let commands: Vec<&String> =
            listed.filter(|one| one.actors.contains(&user)).flat_map(|one| &one.next).collect();
        notices.push(Notification {
            key: format!(
                "deadlines/{tenant}/{kind}/{}-{}/{to}",
                dates::day(first.due_ms),
                (first.due_ms - at_ms) / DAY_MS
            ),
            topic: Topic::Access,
            tenant,
            at_ms,
            severity: if first.is_urgent(now_ms) { Severity::Medium } else { Severity::Informational },
            subject: format!("Please {}{}", first.text(now_ms), more(group.len())),
            to: vec![to.to_owned()],
            body: serde_json::json!({"kind": kind, "due_ms": first.due_ms, "waits_for": to, "tasks": tasks,
                "commands": commands})
            .to_string(),
        });
    }
    Ok(notices)
}

fn more(count: usize) -> String {
    if count > 1 { format!(", and {} more", count - 1) } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Register, RegisterEntry};
    use model::{Tenant, TenantId};

    #[test]
    fn a_kind_has_one_reminder_for_each_stage_except_in_the_tenant_of_the_probes() {
        let mut control = ControlState::default();
        let mut register = Register::default();
        let id = TenantId::new(5);
        for (name, days) in [("a", 2), ("b", 1), ("c", 20), ("d", 90)] {
            let kind = "nda".into();
            let owner = "ann".into();
            let expires_ms = Some(days * DAY_MS);
            let content = EntryContent { kind, id: name.into(), owner, expires_ms, ..EntryContent::default() };
            register.insert(RegisterEntry { content, ..RegisterEntry::default() });
        }
        let name = "acme".into();
        let allowed_regions = Vec::new();
        control.tenants.insert(id, Arc::new(Tenant { id, name, allowed_regions, continuity_class: 0, tables: vec![] }));
        control.registers.insert(id, Arc::new(register));
        let texts = |control: &ControlState| {
            let drafts = drafts(control, NodeId::new(1), 2 * DAY_MS).into_iter();
            drafts.map(|draft| format!("{}: {}", draft.fields[0], draft.refused.unwrap())).collect::<Vec<_>>()
        };
        let expected = ["overdue: b of ann is due on 1970-01-02, and 1 more", "soon: c of ann is due on 1970-01-21"];
        assert_eq!(texts(&control), expected);
        control.probe_tenant = Some(id);
        assert!(texts(&control).is_empty());
    }
}
