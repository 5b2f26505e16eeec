//! Reminders of deadlines: notifications to the people concerned, and a daily entry in the audit log for rules.
//!
//! One reminder covers a whole kind, so that a thousand devices are not a thousand mails or alerts.

use super::access::APPROVAL_KINDS;
use super::deadline::{Deadline, DeadlineAuditEvent, is_enabled_person};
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
const REMINDER_DAYS: [u64; 4] = [14, 7, 1, 0];
/// The days before its expiry from which a secret gets its own audit entry, on which released rules rely.
const SECRET_WARNING_DAYS: u64 = 14;
/// The most items that one reminder lists, most urgent first.
const LISTED_MAX: usize = 100;

/// Writes the entries of the audit log until the node stops. Only the leader of the control group does.
pub async fn run_audit_reminders(node: Arc<Node>) {
    let mut reminded: BTreeMap<_, u64> = BTreeMap::new();
    // The first delay is short, so that a node that restarts often still reminds.
    for delay in std::iter::once(NOTIFY_INTERVAL).chain(std::iter::repeat(AUDIT_INTERVAL)) {
        tokio::time::sleep(delay).await;
        let control = node.control();
        let now_ms = node.world.clock.wall_ms();
        if !node.control.group.is_leader() {
            continue;
        }
        reminded.retain(|_, at_ms| now_ms < at_ms.saturating_add(REPEAT_MS));
        for draft in reminder_drafts(&control, node.local.id, now_ms) {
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
pub fn reminder_drafts(control: &ControlState, node: NodeId, now_ms: u64) -> Vec<AuditDraft> {
    let mut deadlines = list::control_plane_deadlines(control, None, now_ms);
    deadlines.retain(|deadline| deadline.warning_start_ms() <= now_ms);
    deadlines.sort_by_key(|deadline| deadline.due_ms);
    let draft = |action, tenant, resource: &str, reason| AuditDraft {
        tenant: control.tenants.get(&tenant).map(|tenant| tenant.name.clone()),
        resource: Some(resource.to_owned()),
        refused: Some(reason),
        node,
        ..AuditDraft::new(action)
    };
    let mut drafts = Vec::new();
    let mut entries = BTreeMap::<_, Vec<&RegisterDueView>>::new();
    let mut critical = BTreeMap::<_, Vec<&Deadline>>::new();
    for deadline in &deadlines {
        let is_urgent = deadline.is_urgent(now_ms);
        let is_upcoming = now_ms < deadline.due_ms;
        let days = deadline.due_ms.abs_diff(now_ms) / DAY_MS;
        match &deadline.audit_event {
            Some(DeadlineAuditEvent::Secret(resource)) if is_upcoming && days < SECRET_WARNING_DAYS => {
                drafts.push(draft(
                    audit::Action::ServiceAccountExpiring,
                    deadline.tenant,
                    resource,
                    format!("the secret ends in {days} days"),
                ));
                continue;
            }
            Some(DeadlineAuditEvent::Orphan(resource)) => {
                let reason = "it needs a new owner or a new secret".into();
                drafts.push(draft(audit::Action::ServiceAccountOrphaned, deadline.tenant, resource, reason));
            }
            Some(DeadlineAuditEvent::Review { resource, .. }) if is_urgent => {
                drafts.push(draft(
                    audit::Action::AccessOverdue,
                    deadline.tenant,
                    resource,
                    format!("the review is due since {days} days"),
                ));
            }
            Some(DeadlineAuditEvent::Register(view)) => {
                entries
                    .entry((deadline.tenant, &view.kind, if is_upcoming { "soon" } else { "overdue" }))
                    .or_default()
                    .push(view);
                if !is_urgent {
                    continue;
                }
            }
            _ => {}
        }
        if deadline.is_critical && is_upcoming {
            critical
                .entry((deadline.tenant, deadline.kind, if is_urgent { "urgent" } else { "soon" }))
                .or_default()
                .push(deadline);
        }
    }
    // Without an actor, their alerts would join all others by node and region.
    for ((tenant, kind, stage), group) in critical {
        let reason = format!("{}{}", group[0].text(now_ms), and_more(group.len()));
        let user = Some("holdfast:deadlines".to_owned());
        let fields = vec![stage.to_owned()];
        drafts.push(AuditDraft {
            user,
            fields,
            ..draft(audit::Action::DeadlineNear, tenant, &format!("deadlines/{kind}"), reason)
        });
    }
    for ((tenant, kind, stage), group) in entries {
        let RegisterDueView { id, owner, topic, due_ms, .. } = group[0];
        let topic = topic.as_ref().map(|topic| format!(" ({topic})")).unwrap_or_default();
        let reason =
            format!("{id}{topic} of {owner} is due on {}{}", dates::format_day(*due_ms), and_more(group.len()));
        drafts.push(AuditDraft {
            user: Some("holdfast:registers".to_owned()),
            fields: vec![stage.to_owned()],
            values: Some((None, Some(serde_json::json!({"due": group[..group.len().min(LISTED_MAX)]}).to_string()))),
            ..draft(audit::Action::RegisterDue, tenant, &format!("registers/{kind}"), reason)
        });
    }
    drafts
}

/// Stores notifications for the outbox until the node stops. One node of a region does, if a sink wants them.
pub async fn run_notifications(node: Arc<Node>, sinks: Vec<Arc<dyn Sink>>) {
    while !sinks.is_empty() {
        tokio::time::sleep(NOTIFY_INTERVAL).await;
        if node.home_group().group.is_leader()
            && let Err(error) = store_notifications(&node, &sinks).await
        {
            tracing::warn!(%error, "the reminder of a deadline could not be stored; retrying in a minute");
        }
    }
}

async fn store_notifications(node: &Arc<Node>, sinks: &[Arc<dyn Sink>]) -> ApiResult<()> {
    let task_node = Arc::clone(node);
    let listed = node.world.background.spawn_blocking(move || due_notifications(&task_node)).await;
    notifications::store_notifications(
        node,
        sinks,
        listed.map_err(|error| internal_problem("the deadlines could not be listed", &error))??,
    )
    .await
}

/// Returns a notification for each person, kind, day and stage. Its key says all four, so each is sent once.
pub fn due_notifications(node: &Node) -> ApiResult<Vec<Notification>> {
    let control = node.control();
    let now_ms = node.world.clock.wall_ms();
    let deadlines = list::all_deadlines(node, &control, None, now_ms)?;
    let mut groups = BTreeMap::<_, Vec<&Deadline>>::new();
    // A service account without an owner is always due now, and has its daily alert.
    let needs_notification = |deadline: &&Deadline| {
        !APPROVAL_KINDS.contains(&deadline.kind) && !matches!(deadline.audit_event, Some(DeadlineAuditEvent::Orphan(_)))
    };
    for deadline in deadlines.iter().filter(needs_notification).filter(|deadline| deadline.warning_start_ms() <= now_ms)
    {
        for user in BTreeSet::from_iter(deadline.actors.iter().chain(&deadline.also_notified)) {
            groups.entry((*user, deadline.tenant, deadline.kind, deadline.due_ms / DAY_MS)).or_default().push(deadline);
        }
    }
    let mut due = Vec::new();
    for ((user, tenant, kind, _), group) in groups {
        let Some(person) = control.account(user).filter(|account| is_enabled_person(&control, account)) else {
            continue;
        };
        let to = person.login.as_str();
        let tenant = node.tenant_name(tenant).unwrap_or_default();
        let first = group[0];
        let stages = REMINDER_DAYS.map(|days| first.due_ms.saturating_sub(days * DAY_MS));
        let at_ms = stages.into_iter().filter(|at_ms| *at_ms <= now_ms).fold(first.warning_start_ms(), u64::max);
        let listed = group.iter().take(LISTED_MAX);
        let tasks: Vec<String> = listed.clone().map(|deadline| deadline.text(now_ms)).collect();
        let commands: Vec<&String> =
            listed.filter(|deadline| deadline.actors.contains(&user)).flat_map(|deadline| &deadline.command).collect();
        due.push(Notification {
            key: format!(
                "deadlines/{tenant}/{kind}/{}-{}/{to}",
                dates::format_day(first.due_ms),
                (first.due_ms - at_ms) / DAY_MS
            ),
            topic: Topic::Access,
            tenant,
            at_ms,
            severity: if first.is_urgent(now_ms) { Severity::Medium } else { Severity::Informational },
            subject: format!("Please {}{}", first.text(now_ms), and_more(group.len())),
            to: vec![to.to_owned()],
            body: serde_json::json!({"kind": kind, "due_ms": first.due_ms, "waits_for": to, "tasks": tasks,
                "commands": commands})
            .to_string(),
        });
    }
    Ok(due)
}

fn and_more(count: usize) -> String {
    if count > 1 { format!(", and {} more", count - 1) } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Register, RegisterEntry};
    use model::{Tenant, TenantId};

    #[test]
    fn deadline_reminders_are_grouped_by_urgency() {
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
            let drafts = reminder_drafts(control, NodeId::new(1), 2 * DAY_MS).into_iter();
            drafts.map(|draft| format!("{}: {}", draft.fields[0], draft.refused.unwrap())).collect::<Vec<_>>()
        };
        let expected = ["overdue: b of ann is due on 1970-01-02, and 1 more", "soon: c of ann is due on 1970-01-21"];
        assert_eq!(texts(&control), expected);
        control.probe_tenant = Some(id);
        assert!(texts(&control).is_empty());
    }
}
