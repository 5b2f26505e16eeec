//! The deadlines of registers, of the business impact analysis, and of drills.

use super::deadline::{Deadline, Report, Survey, is_person, people_with, quoted};
use crate::continuity;
use crate::registers::due::{self, Due};
use crate::registers::kinds::{ANSWER, ENQUIRY, ENTRY_REVIEW, VULNERABILITY};
use crate::types::InboxAct;
use api::ApiResult;
use identity::Role;
use identity::access::REVIEW_INTERVAL_MS;
use machine::control::register::REQUEST_KIND;
use model::register::{RegisterEntry, kind};
use replica::Node;

/// The kinds without which records are no longer processed, or sinks and backups refuse their recipient.
const VITAL: [&str; 4] = [kind::AGREEMENT, kind::APPLICATION, kind::RECIPIENT, "nda"];

pub(super) fn survey(survey: &mut Survey<'_>) {
    let control = survey.control;
    let tenant = survey.tenant.id;
    let now_ms = survey.now_ms;
    let register = control.register(tenant);
    for one in due::each(register).filter(|one| one.due_ms <= now_ms.saturating_add(due::WARNING_MS)) {
        let content = &one.entry.content;
        let owner = control.user(&content.owner).filter(|owner| owner.tenant == tenant && is_person(control, owner));
        let mut found = if one.topic.is_some() { evidence(survey, &one) } else { entry(survey, &one) };
        // An owner attests an entry without any role, but signs no visits.
        let may_act = one.topic.is_some_and(|topic| topic != ENTRY_REVIEW);
        (if may_act { &mut found.actors } else { &mut found.concerned }).extend(owner.map(|owner| owner.id));
        let is_vital =
            VITAL.contains(&content.kind.as_str()) && (one.topic.is_none() || content.kind == kind::RECIPIENT);
        survey.duty(Deadline {
            warning_ms: one.warning_ms,
            is_vital,
            report: Some(Report::Register(one.view())),
            ..found
        });
    }
    for site in register.open_entries(kind::SITE) {
        if site.field("type") == "server" && site.latest_evidence(ENTRY_REVIEW).is_none() {
            survey.first_duty(visits(survey, site, site.created_ms.saturating_add(REVIEW_INTERVAL_MS)));
        }
    }
    register.open_entries(kind::POLICY).for_each(|policy| acknowledgements(survey, policy));
}

fn entry(survey: &Survey<'_>, one: &Due<'_>) -> Deadline {
    let kind = one.entry.content.kind.as_str();
    let id = quoted(&one.entry.content.id);
    let mut actors = survey.administrators.clone();
    let (task, next) = match kind {
        VULNERABILITY => {
            actors
                .extend(people_with(survey.control, survey.tenant.id, survey.now_ms, |grant| grant.role == Role::Soc));
            ("mend", format!("holdfast registers close {kind} {id}"))
        }
        ENQUIRY => {
            actors = survey.platform_administrators();
            let tenant = &survey.tenant.name;
            ("answer", format!("holdfast registers attest {kind} {id} {ANSWER} --tenant {tenant} --text TEXT"))
        }
        REQUEST_KIND => ("carry out and answer", subject_step(one.entry, &id)),
        _ => ("renew or close", format!("holdfast registers put {kind} {id} --expires DATE")),
    };
    let of = if kind == ENQUIRY { format!(" of {}", survey.tenant.name) } else { String::new() };
    survey.deadline("entry", format!("{task} the {kind} {id}{of}"), one.due_ms).by(&actors, next)
}

/// Returns the command for the next step of a data subject's request. Closing it is the last.
fn subject_step(request: &RegisterEntry, id: &str) -> String {
    let is_done = |step| request.latest_evidence(step).is_some();
    let act = match request.field("right") {
        "erasure" => Some("erase"),
        "access" | "portability" => Some("export"),
        "restriction" => Some("restrict"),
        _ => None,
    };
    match act.filter(|act| !is_done(act)) {
        Some(_) if !is_done("find") && !is_done("add") => format!("holdfast subjects find {id} VALUE"),
        Some(act) => format!("holdfast subjects {act} {id}"),
        None => format!("holdfast subjects close {id} --answer TEXT"),
    }
}

fn evidence(survey: &Survey<'_>, one: &Due<'_>) -> Deadline {
    let kind = &one.entry.content.kind;
    let id = quoted(&one.entry.content.id);
    let topic = one.topic.unwrap_or_default();
    if topic == ENTRY_REVIEW {
        return visits(survey, one.entry, one.due_ms);
    }
    let found = survey.deadline("evidence", format!("renew the evidence '{topic}' of the {kind} {id}"), one.due_ms);
    found.by(&survey.administrators, format!("holdfast registers attest {kind} {id} {topic} --file FILE"))
}

fn visits(survey: &Survey<'_>, site: &RegisterEntry, due_ms: u64) -> Deadline {
    let id = quoted(&site.content.id);
    let actors = [&survey.auditors[..], &survey.administrators[..]].concat();
    let found = survey.deadline("evidence", format!("review the visits of the site {id}"), due_ms);
    found.by(&actors, format!("holdfast sites review {id}")).signed(InboxAct::ReviewSite, &site.content.id, None)
}

/// Lists a required policy for everybody, and any other for those who have acknowledged it before.
fn acknowledgements(survey: &mut Survey<'_>, policy: &RegisterEntry) {
    let control = survey.control;
    let id = quoted(&policy.content.id);
    for person in control.accounts_in(survey.tenant.id).filter(|account| is_person(control, account)) {
        let due_ms = policy.acknowledged_until(person.id).max(policy.changed_ms);
        let one =
            survey.deadline("acknowledgement", format!("acknowledge the policy {id} as {}", person.login), due_ms);
        let one = one.by(&[person.id], format!("holdfast registers acknowledge policy {id}"));
        let one = one.signed(InboxAct::AcknowledgePolicy, &policy.content.id, None);
        if policy.field("required") == "yes" || survey.is_eager {
            survey.duty(one);
        } else if policy.acknowledged.contains_key(&person.id) {
            survey.end(one);
        }
    }
}

/// Lists the analysis and the drills, which are the platform's and are stored outside the control plane.
pub(super) fn continuity(survey: &mut Survey<'_>, node: &Node) -> ApiResult<()> {
    let (analysis_ms, drills) = continuity::ends_ms(node)?;
    if let Some(due_ms) = analysis_ms {
        let one = survey.deadline("analysis", "review the business impact analysis".into(), due_ms);
        survey.duty(one.by(&survey.administrators, "holdfast bia apply FILE"));
    }
    for (scenario, due_ms) in drills {
        let one = survey.deadline("drill", format!("repeat the drill {scenario}"), due_ms);
        survey.end(one.by(&survey.administrators, "holdfast bia drills import FILE"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Evidence};

    #[test]
    fn an_erasure_is_asked_for_before_the_answer() {
        let next = |steps: &[&str]| {
            let content =
                EntryContent { fields: [("right".to_owned(), "erasure".to_owned())].into(), ..EntryContent::default() };
            let evidence = steps.iter().map(|step| Evidence { topic: (*step).into(), ..Evidence::default() }).collect();
            subject_step(&RegisterEntry { content, evidence, ..RegisterEntry::default() }, "t-1")
        };
        assert_eq!(next(&[]), "holdfast subjects find t-1 VALUE");
        assert_eq!(next(&["find"]), "holdfast subjects erase t-1");
        assert_eq!(next(&["find", "erase"]), "holdfast subjects close t-1 --answer TEXT");
    }
}
