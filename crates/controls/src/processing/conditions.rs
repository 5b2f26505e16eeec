//! The conditions on agreements, recipients, and the transmission of data to them.

use crate::condition::{Condition, Facts, Finding, Test};
use crate::types::CheckState;
use identity::{Account, Role};
use machine::control::ControlState;
use machine::control::transfer::{RegisteredRecipient, SECURITY_EVENTS, has_adequacy_decision};
use model::duration::DAY_MS;
use model::register::{EntryContent, RegisterEntry, kind, safeguard};
use model::{Tenant, TenantId};

pub(crate) const ALL: &[Condition] = &[
    Condition {
        name: "baseline-required",
        holds: "Keys rotate, pagers and firewalls are tested, reports are signed, and cut-off regions stop.",
        next: "Run `holdfast registers put safeguard baseline`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::BASELINE)),
    },
    Condition {
        name: "budgets-required",
        holds: "Reads beyond the budget of their grant are exports, and people's lists are masked.",
        next: "Run `holdfast registers put safeguard budgets`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::BUDGETS)),
    },
    Condition {
        name: "grants-required",
        holds: "Administrators and service accounts get their roles by requests too.",
        next: "Run `holdfast registers put safeguard grants`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::GRANTS)),
    },
    Condition {
        name: "retention-required",
        holds: "Each tenant's agreement bounds its retention, and decides who keeps its backups.",
        next: "Run `holdfast registers put safeguard retention`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::RETENTION)),
    },
    Condition {
        name: "agreed-backups",
        holds: "The tenant's agreement allows the recipient of its backups.",
        next: "Name the recipient of `backup.recipient`, and its purpose, in the agreement.",
        test: Test::Tenant(agreed_backups),
    },
    Condition {
        name: "agreement",
        holds: "The tenant has a valid processing agreement, with the parties, the date and the hash of the document.",
        next: "Register it with `holdfast registers put agreement dpa`, and set controller, sha256 and signed.",
        test: Test::Tenant(agreement),
    },
    Condition {
        name: "agreements-required",
        holds: "No tenant's records are processed without an agreement.",
        next: "Register each tenant's agreement, then run `holdfast registers put safeguard agreements`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::AGREEMENTS)),
    },
    Condition {
        name: "applications-declared",
        holds: "Each service account that reads data is registered as internal, or as a recipient's.",
        next: "Run `holdfast registers put application LOGIN purpose=PURPOSE` with `recipient=ID` or `internal=yes`.",
        test: Test::Tenant(applications_declared),
    },
    Condition {
        name: "swapped-categories",
        holds: "The categories of each swapped table were written for its own fields.",
        next: "Classify the table again with `holdfast registers put categories`.",
        test: Test::Tenant(|facts, tenant| swapped_categories(facts.control, tenant)),
    },
    Condition {
        name: "recipients-required",
        holds: "Sinks and backups deliver only to registered recipients.",
        next: "Give each sink and backup its `recipient`, then run `holdfast registers put safeguard recipients`.",
        test: Test::Cluster(|facts| switch(facts, safeguard::RECIPIENTS)),
    },
    Condition {
        name: "recipients-valid",
        holds: "Each recipient has a purpose, and its registration has not expired.",
        next: "Renew or close the entry: see `holdfast registers list recipient`.",
        test: Test::TenantAndPlatform(|facts, tenant| each(facts, tenant, |one| one.check_validity(facts.now_ms))),
    },
    Condition {
        name: "recipient-safeguards",
        holds: "Each recipient outside the EEA has an adequacy decision, or clauses or rules with an assessment.",
        next: "Set `transfer_tool`, `assessment` and `assessment_sha256` with `holdfast registers put recipient`.",
        test: Test::TenantAndPlatform(|facts, tenant| {
            let is_assessed = |one: RegisteredRecipient<'_>| {
                !one.is_in_eea()
                    && (one.entry.field("transfer_tool") != "adequacy"
                        || !has_adequacy_decision(one.entry.field("country")))
            };
            let paper = |one: RegisteredRecipient<'_>| {
                check_document(one, is_assessed(one).then_some(one.entry), "assessment_sha256")
            };
            documented(facts, tenant, |one| one.check_safeguard().and(one.check_adequacy()), paper)
        }),
    },
    Condition {
        name: "recipient-ndas",
        holds: "Each recipient has a valid NDA that covers all categories for which it is registered.",
        next: "Register or renew the NDA with its `sha256`, and name it in the recipient's `nda`.",
        test: Test::TenantAndPlatform(|facts, tenant| {
            let check = |one: RegisteredRecipient<'_>| {
                one.check_nda(&Vec::from_iter(one.entry.list("categories")), facts.now_ms)
            };
            documented(facts, tenant, check, |one| {
                check_document(one, one.register.get("nda", one.entry.field("nda")).map(|nda| &**nda), "sha256")
            })
        }),
    },
    Condition {
        name: "recipient-security",
        holds: "Each recipient has recent evidence of its security.",
        next: "Add its certificate or questionnaire: `holdfast registers attest recipient ID security --file FILE`.",
        test: Test::TenantAndPlatform(|facts, tenant| each(facts, tenant, |one| one.check_security(facts.now_ms))),
    },
    Condition {
        name: "recipient-contracts",
        holds: "Each sub-processor has a written contract.",
        next: "Set `contract` and `contract_sha256` with `holdfast registers put recipient`, or close the entry.",
        test: Test::TenantAndPlatform(|facts, tenant| {
            documented(
                facts,
                tenant,
                |one| one.check_contract(),
                |one| {
                    check_document(
                        one,
                        Some(one.entry).filter(|entry| entry.field("role") == "sub-processor"),
                        "contract_sha256",
                    )
                },
            )
        }),
    },
    Condition {
        name: "transmission-protected",
        holds: "No listener, sink or backup reaches another machine without TLS and authentication.",
        next: "Mend what `holdfast strict show --cluster` lists, and run `holdfast strict enable --cluster`.",
        test: Test::Cluster(transmission),
    },
    Condition {
        name: "processing-observed",
        holds: "Reads and writes reach the record of processing: it has the latest ones of the probes.",
        next: "Set the probes up, and run `holdfast controls probe`.",
        test: Test::Cluster(observed),
    },
];

fn agreement(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let Some(agreement) = facts.control.agreement(tenant.id) else {
        return match facts.node.has_events(tenant.id) {
            true => Finding::failed("its events are stored, and it has no agreement"),
            false => Finding::missing("it has no agreement"),
        };
    };
    if agreement.list("categories").all(|named| named != SECURITY_EVENTS) && facts.node.has_events(tenant.id) {
        return Finding::failed(format!("its events are stored, and its agreement does not name {SECURITY_EVENTS}"));
    }
    match ["controller", "sha256", "signed"].into_iter().find(|name| agreement.field(name).is_empty()) {
        _ if !agreement.is_valid(facts.now_ms) => Finding::failed("its agreement has ended"),
        Some(name) => Finding::missing(format!("its agreement lacks the field `{name}`")),
        None => Finding::passed(format!("version {}, signed on {}", agreement.version, agreement.field("signed"))),
    }
}

/// The rules about recipients apply to a service account only once it is registered as internal or as a recipient's.
fn applications_declared(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let control = facts.control;
    let is_declared = |account: &Account| {
        let entry = control.register(tenant.id).get(kind::APPLICATION, account.login.as_str());
        entry.is_some_and(|one| !one.field("recipient").is_empty() || one.is_open() && one.field("internal") == "yes")
    };
    let reads = |account: &Account| {
        control
            .roles(account, facts.now_ms)
            .iter()
            .any(|role| role.withheld.is_none() && role.grant.role.includes(Role::Reader))
    };
    let is_service =
        |account: &Account| control.profiles.get(&account.id).is_some_and(|one| one.service_account.is_some());
    match control
        .accounts_in(tenant.id)
        .filter(|one| !one.disabled && is_service(one) && !is_declared(one) && reads(one))
        .count()
    {
        0 => Finding::passed("it is on record whose each service account is"),
        count => Finding::missing(format!("service accounts that read data, and may be a recipient's: {count}")),
    }
}

fn agreed_backups(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    for region in tenant.allowed_regions.iter().map(|region| facts.node.region_name(*region)) {
        let Some(recipient) = backup::schedule::recipient::observed_recipient(facts.node, &region) else {
            return Finding::missing(format!("the backups of {region} have no valid recipient"));
        };
        if let Err(reason) = facts.control.check_delivery(tenant.id, &recipient, &[], facts.now_ms) {
            return Finding::failed(reason);
        }
    }
    Finding::passed("the backups of each region go to an agreed recipient")
}

/// In the third release, categories stayed with the table's name in a swap, so a renamed field fell back to that of
/// `*`.
fn swapped_categories(control: &ControlState, tenant: &Tenant) -> Finding {
    let mut swapped = tenant.tables.iter().filter(|table| control.former_names.contains_key(&(tenant.id, table.id)));
    let stale = swapped.find_map(|table| {
        let entry = control.register(tenant.id).get(kind::CATEGORIES, &table.name).filter(|entry| entry.is_open())?;
        let field = control.unknown_field(tenant.id, table, &entry.content)?;
        Some(format!("the categories of {} name '{field}', which the table has lacked since a swap", table.name))
    });
    stale.map_or_else(|| Finding::passed("no swap has left categories behind"), Finding::failed)
}

fn switch(facts: &Facts<'_>, name: &str) -> Finding {
    match facts.control.register(TenantId::PLATFORM).get(kind::SAFEGUARD, name) {
        Some(entry) if entry.is_open() => Finding::passed(format!("the safeguard `{name}` is on")),
        Some(_) => Finding::failed(format!("the safeguard `{name}` was turned off")),
        None => Finding::missing(format!("the safeguard `{name}` is not on")),
    }
}

/// Checks the open recipients of a tenant's register, and those of the platform that its agreement names.
fn each(facts: &Facts<'_>, tenant: &Tenant, check: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>) -> Finding {
    let control = facts.control;
    let own = control.register(tenant.id).open_entries(kind::RECIPIENT).map(|entry| entry.content.id.as_str());
    let agreed = control.agreement(tenant.id).into_iter().flat_map(|agreement| agreement.list("recipients"));
    let mut count = 0;
    for id in own.chain(agreed).collect::<std::collections::BTreeSet<_>>() {
        let Some(recipient) = control.recipient(tenant.id, id) else {
            return Finding::missing(format!("the agreement names the recipient '{id}', which is not registered"));
        };
        // A closed recipient gets no data, so its documents may lapse.
        if recipient.entry.is_open() {
            count += 1;
            if let Err(reason) = check(recipient) {
                return Finding::failed(reason);
            }
        }
    }
    Finding::passed(format!("recipients: {count}"))
}

/// Like [`each`], but reports missing evidence if all pass and a recipient's document has no hash.
fn documented(
    facts: &Facts<'_>,
    tenant: &Tenant,
    check: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>,
    has_document: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>,
) -> Finding {
    let found = each(facts, tenant, check);
    let papers = each(facts, tenant, has_document);
    if found.state == CheckState::Passed && papers.state != CheckState::Passed {
        Finding::missing(papers.detail)
    } else {
        found
    }
}

/// Checks that the entry which must name a document of a recipient, if any, has its hash in a field.
fn check_document(
    recipient: RegisteredRecipient<'_>,
    paper: Option<&RegisterEntry>,
    field: &str,
) -> Result<(), String> {
    match paper.filter(|paper| paper.field(field).is_empty()).map(|paper| &paper.content) {
        Some(EntryContent { kind, id, .. }) => Err(format!(
            "a paper of the recipient '{}' has no hash: set `{field}` of the {kind} {id}",
            recipient.entry.content.id
        )),
        None => Ok(()),
    }
}

fn transmission(facts: &Facts<'_>) -> Finding {
    match facts.node.exposures().as_deref() {
        Err(problem) => Finding::missing(problem.to_string()),
        Ok([(node, _), ..]) => Finding::failed(format!("{node} is configured to use a connection without them")),
        Ok([]) if facts.control.is_strict(TenantId::PLATFORM) => {
            Finding::passed("strict mode refuses them, and no node has one")
        }
        Ok([]) => Finding::missing("no node has one, but only a strict cluster refuses them"),
    }
}

fn observed(facts: &Facts<'_>) -> Finding {
    let uses = facts.control.probe_tenant.and_then(|tenant| facts.node.table_uses(tenant).ok()).unwrap_or_default();
    match uses.iter().any(|(one, days)| !one.purpose.is_empty() && days.last + 1 >= facts.now_ms / DAY_MS) {
        true => Finding::passed("the record of processing shows the probes' reads and writes, with purposes"),
        false => Finding::missing("the record of processing shows no read or write of the probes since yesterday"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Register, RegisterEntry};
    use model::{Field, FieldId, FieldKind, MergeRule, Table, TableId};

    #[test]
    fn categories_that_a_swap_has_left_with_the_name_are_reported() {
        let detail = |classified: &str| {
            let pan = Field { id: FieldId::new(1), name: "pan".into(), kind: FieldKind::Text, merge: MergeRule::Lww };
            let calls = Table { id: TableId::new(2), name: "calls".into(), fields: vec![pan], version: 2 };
            let id = TenantId::new(1);
            let mut control = ControlState::default();
            let mut register = Register::default();
            let fields = [(classified.to_owned(), "payment".to_owned())].into();
            let content =
                EntryContent { kind: kind::CATEGORIES.into(), id: "calls".into(), fields, ..EntryContent::default() };
            register.insert(RegisterEntry { content, ..RegisterEntry::default() });
            control.registers.insert(id, register.into());
            control.former_names.insert((id, calls.id), ["copy".to_owned()].into());
            let tables = vec![calls];
            let acme = Tenant { id, name: "acme".into(), allowed_regions: Vec::new(), continuity_class: 0, tables };
            swapped_categories(&control, &acme).detail
        };
        assert_eq!(detail("card"), "the categories of calls name 'card', which the table has lacked since a swap");
        assert_eq!(detail("pan"), "no swap has left categories behind");
    }
}
