//! The deadlines of registers, of the business impact analysis, and of drills.

use super::deadline::{
    Deadline, DeadlineAuditEvent, DeadlineCollector, is_enabled_person, people_with_role, shell_quote,
};
use crate::continuity;
use crate::registers::due::{self, DueItem};
use crate::registers::kinds::{ANSWER, ENQUIRY, ENTRY_REVIEW, VULNERABILITY};
use crate::types::InboxAction;
use api::ApiResult;
use identity::Role;
use identity::access::REVIEW_INTERVAL_MS;
use machine::control::register::REQUEST_KIND;
use model::register::{RegisterEntry, kind};
use replica::Node;

/// The kinds without which records are no longer processed, or sinks and backups refuse their recipient.
const CRITICAL_KINDS: [&str; 4] = [kind::AGREEMENT, kind::APPLICATION, kind::RECIPIENT, "nda"];

pub(super) fn collect(collector: &mut DeadlineCollector<'_>) {
    let control = collector.control;
    let tenant = collector.tenant.id;
    let now_ms = collector.now_ms;
    let register = control.register(tenant);
    for item in due::expiries(register).filter(|item| item.due_ms <= now_ms.saturating_add(due::WARNING_MS)) {
        let content = &item.entry.content;
        let owner =
            control.user(&content.owner).filter(|owner| owner.tenant == tenant && is_enabled_person(control, owner));
        let mut deadline =
            if item.topic.is_some() { evidence_deadline(collector, &item) } else { entry_deadline(collector, &item) };
        // An owner attests an entry without any role, but signs no visits.
        let may_act = item.topic.is_some_and(|topic| topic != ENTRY_REVIEW);
        (if may_act { &mut deadline.actors } else { &mut deadline.also_notified }).extend(owner.map(|owner| owner.id));
        let is_critical = CRITICAL_KINDS.contains(&content.kind.as_str())
            && (item.topic.is_none() || content.kind == kind::RECIPIENT);
        collector.add_task(Deadline {
            warning_ms: item.warning_ms,
            is_critical,
            audit_event: Some(DeadlineAuditEvent::Register(item.to_view())),
            ..deadline
        });
    }
    for site in register.open_entries(kind::SITE) {
        if site.field("type") == "server" && site.latest_evidence(ENTRY_REVIEW).is_none() {
            collector.add_first_task(site_review_deadline(
                collector,
                site,
                site.created_ms.saturating_add(REVIEW_INTERVAL_MS),
            ));
        }
    }
    register.open_entries(kind::POLICY).for_each(|policy| collect_acknowledgements(collector, policy));
}

fn entry_deadline(collector: &DeadlineCollector<'_>, item: &DueItem<'_>) -> Deadline {
    let kind = item.entry.content.kind.as_str();
    let id = shell_quote(&item.entry.content.id);
    let mut actors = collector.administrators.clone();
    let (task, command) = match kind {
        VULNERABILITY => {
            actors.extend(people_with_role(collector.control, collector.tenant.id, collector.now_ms, |grant| {
                grant.role == Role::Soc
            }));
            ("mend", format!("holdfast registers close {kind} {id}"))
        }
        ENQUIRY => {
            actors = collector.platform_administrators();
            let tenant = &collector.tenant.name;
            ("answer", format!("holdfast registers attest {kind} {id} {ANSWER} --tenant {tenant} --text TEXT"))
        }
        REQUEST_KIND => ("carry out and answer", next_subject_command(item.entry, &id)),
        _ => ("renew or close", format!("holdfast registers put {kind} {id} --expires DATE")),
    };
    let tenant_suffix = if kind == ENQUIRY { format!(" of {}", collector.tenant.name) } else { String::new() };
    collector
        .new_deadline("entry", format!("{task} the {kind} {id}{tenant_suffix}"), item.due_ms)
        .with_command(&actors, command)
}

/// Returns the command for the next step of a data subject's request. Closing it is the last.
fn next_subject_command(request: &RegisterEntry, id: &str) -> String {
    let is_done = |step| request.latest_evidence(step).is_some();
    let action = match request.field("right") {
        "erasure" => Some("erase"),
        "access" | "portability" => Some("export"),
        "restriction" => Some("restrict"),
        _ => None,
    };
    match action.filter(|action| !is_done(action)) {
        Some(_) if !is_done("find") && !is_done("add") => format!("holdfast subjects find {id} VALUE"),
        Some(action) => format!("holdfast subjects {action} {id}"),
        None => format!("holdfast subjects close {id} --answer TEXT"),
    }
}

fn evidence_deadline(collector: &DeadlineCollector<'_>, item: &DueItem<'_>) -> Deadline {
    let kind = &item.entry.content.kind;
    let id = shell_quote(&item.entry.content.id);
    let topic = item.topic.unwrap_or_default();
    if topic == ENTRY_REVIEW {
        return site_review_deadline(collector, item.entry, item.due_ms);
    }
    let deadline =
        collector.new_deadline("evidence", format!("renew the evidence '{topic}' of the {kind} {id}"), item.due_ms);
    deadline
        .with_command(&collector.administrators, format!("holdfast registers attest {kind} {id} {topic} --file FILE"))
}

fn site_review_deadline(collector: &DeadlineCollector<'_>, site: &RegisterEntry, due_ms: u64) -> Deadline {
    let id = shell_quote(&site.content.id);
    let actors = [&collector.auditors[..], &collector.administrators[..]].concat();
    let deadline = collector.new_deadline("evidence", format!("review the visits of the site {id}"), due_ms);
    deadline.with_command(&actors, format!("holdfast sites review {id}")).with_signature(
        InboxAction::ReviewSite,
        &site.content.id,
        None,
    )
}

/// Adds a deadline to acknowledge a required policy for everybody, and an optional policy for the people who have
/// acknowledged it before.
fn collect_acknowledgements(collector: &mut DeadlineCollector<'_>, policy: &RegisterEntry) {
    let control = collector.control;
    let id = shell_quote(&policy.content.id);
    for person in control.accounts_in(collector.tenant.id).filter(|account| is_enabled_person(control, account)) {
        let due_ms = policy.acknowledged_until(person.id).max(policy.changed_ms);
        let deadline = collector.new_deadline(
            "acknowledgement",
            format!("acknowledge the policy {id} as {}", person.login),
            due_ms,
        );
        let deadline = deadline.with_command(&[person.id], format!("holdfast registers acknowledge policy {id}"));
        let deadline = deadline.with_signature(InboxAction::AcknowledgePolicy, &policy.content.id, None);
        if policy.field("required") == "yes" || collector.is_eager {
            collector.add_task(deadline);
        } else if policy.acknowledged.contains_key(&person.id) {
            collector.add_expiry(deadline);
        }
    }
}

/// Lists the analysis and the drills, which are the platform's and are stored outside the control plane.
pub(super) fn collect_continuity(collector: &mut DeadlineCollector<'_>, node: &Node) -> ApiResult<()> {
    let (analysis_ms, drills) = continuity::expiry_times_ms(node)?;
    if let Some(due_ms) = analysis_ms {
        let deadline = collector.new_deadline("analysis", "review the business impact analysis".into(), due_ms);
        collector.add_task(deadline.with_command(&collector.administrators, "holdfast bia apply FILE"));
    }
    for (scenario, due_ms) in drills {
        let deadline = collector.new_deadline("drill", format!("repeat the drill {scenario}"), due_ms);
        collector.add_expiry(deadline.with_command(&collector.administrators, "holdfast bia drills import FILE"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Evidence};

    #[test]
    fn erasure_request_reminder_suggests_next_command() {
        let command = |steps: &[&str]| {
            let content =
                EntryContent { fields: [("right".to_owned(), "erasure".to_owned())].into(), ..EntryContent::default() };
            let evidence = steps.iter().map(|step| Evidence { topic: (*step).into(), ..Evidence::default() }).collect();
            next_subject_command(&RegisterEntry { content, evidence, ..RegisterEntry::default() }, "t-1")
        };
        assert_eq!(command(&[]), "holdfast subjects find t-1 VALUE");
        assert_eq!(command(&["find"]), "holdfast subjects erase t-1");
        assert_eq!(command(&["find", "erase"]), "holdfast subjects close t-1 --answer TEXT");
    }
}
