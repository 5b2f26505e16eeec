//! Reminders of entries and evidence that expire soon or have expired.
//!
//! The leader of the control group writes them to the audit log once a day, where rules turn them into alerts. One
//! entry covers a whole kind, so that a thousand devices are not a thousand alerts.

use super::{dates, due};
use crate::types::RegisterDueView;
use machine::control::{Control, ControlCommand};
use machine::draft::AuditDraft;
use model::NodeId;
use model::duration::DAY_MS;
use replica::Node;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The time between two reminders of the same kind.
const REPEAT_MS: u64 = DAY_MS;
/// The number of things that one reminder lists, most urgent first.
const LISTED_MAX: usize = 100;

/// Runs until the node stops. It writes nothing while the registers are empty.
pub async fn run(node: Arc<Node>) {
    let mut reminded: BTreeMap<_, u64> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !node.control.group.is_leader() {
            continue;
        }
        let now_ms = node.world.clock.wall_ms();
        reminded.retain(|_, at_ms| now_ms < at_ms.saturating_add(REPEAT_MS));
        let drafts = drafts(&node.control(), node.local.id, now_ms);
        for draft in drafts {
            let subject = (draft.tenant.clone(), draft.resource.clone(), draft.fields.clone());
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

/// Returns a reminder for each tenant, kind and stage. The stage is in `fields`, and the text in `refused`.
fn drafts(control: &Control, node: NodeId, now_ms: u64) -> Vec<AuditDraft> {
    let mut drafts = Vec::new();
    for (id, register) in &control.registers {
        // The probes keep expired entries on purpose.
        let is_reminded = control.probe_tenant != Some(*id) && !control.is_deleted(*id);
        let Some(tenant) = control.tenants.get(id).filter(|_| is_reminded) else { continue };
        let mut groups: BTreeMap<_, Vec<RegisterDueView>> = BTreeMap::new();
        for one in due::all(register, now_ms) {
            let stage = if one.due_ms <= now_ms { "overdue" } else { "soon" };
            groups.entry((one.kind.clone(), stage)).or_default().push(one);
        }
        for ((kind, stage), mut group) in groups {
            group.sort_by_key(|one| one.due_ms);
            let refused = group.first().map(|first| text(first, group.len()));
            group.truncate(LISTED_MAX);
            drafts.push(AuditDraft {
                tenant: Some(tenant.name.clone()),
                // Without an actor, its alert would join all others by node and region.
                user: Some("holdfast:registers".to_owned()),
                resource: Some(format!("registers/{kind}")),
                fields: vec![stage.to_owned()],
                refused,
                values: Some((None, Some(serde_json::json!({"due": group}).to_string()))),
                node,
                ..AuditDraft::new(audit::Action::RegisterDue)
            });
        }
    }
    drafts
}

fn text(first: &RegisterDueView, count: usize) -> String {
    let topic = first.topic.as_ref().map(|topic| format!(" ({topic})")).unwrap_or_default();
    let more = if count > 1 { format!(", and {} more", count - 1) } else { String::new() };
    format!("{}{topic} of {} is due on {}{more}", first.id, first.owner, dates::day(first.due_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{Content, Entry, Register};
    use model::{Tenant, TenantId};

    #[test]
    fn a_kind_has_one_reminder_for_each_stage_except_in_the_tenant_of_the_probes() {
        let (mut control, mut register, id) = (Control::default(), Register::default(), TenantId::new(5));
        for (name, days) in [("a", 2), ("b", 1), ("c", 20), ("d", 90)] {
            let (kind, owner, expires_ms) = ("nda".into(), "ann".into(), Some(days * DAY_MS));
            let content = Content { kind, id: name.into(), owner, expires_ms, ..Content::default() };
            register.insert(Entry { content, ..Entry::default() });
        }
        let (name, allowed_regions) = ("acme".into(), Vec::new());
        control.tenants.insert(id, Arc::new(Tenant { id, name, allowed_regions, continuity_class: 0, tables: vec![] }));
        control.registers.insert(id, Arc::new(register));
        let texts = |control: &Control| {
            let drafts = drafts(control, NodeId::new(1), 2 * DAY_MS).into_iter();
            drafts.map(|draft| format!("{}: {}", draft.fields[0], draft.refused.unwrap())).collect::<Vec<_>>()
        };
        let expected = ["overdue: b of ann is due on 1970-01-02, and 1 more", "soon: c of ann is due on 1970-01-21"];
        assert_eq!(texts(&control), expected);
        control.probe_tenant = Some(id);
        assert!(texts(&control).is_empty());
    }
}
