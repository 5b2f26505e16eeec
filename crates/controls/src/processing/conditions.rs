//! The conditions on agreements, recipients, and the transmission of data to them.

use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding};
use crate::types::CheckState;
use identity::{Account, Role};
use machine::control::ControlState;
use machine::control::transfer::{RegisteredRecipient, SECURITY_EVENTS, has_adequacy_decision};
use model::duration::DAY_MS;
use model::register::{EntryContent, RegisterEntry, kind, safeguard};
use model::{Tenant, TenantId};

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "baseline-required",
        claim: "Keys rotate, pagers and firewalls are tested, reports are signed, and cut-off regions stop.",
        remedy: "Run `holdfast registers put safeguard baseline`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::BASELINE)),
    },
    Condition {
        name: "budgets-required",
        claim: "Reads beyond the budget of their grant are exports, and people's lists are masked.",
        remedy: "Run `holdfast registers put safeguard budgets`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::BUDGETS)),
    },
    Condition {
        name: "grants-required",
        claim: "Administrators and service accounts get their roles by requests too.",
        remedy: "Run `holdfast registers put safeguard grants`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::GRANTS)),
    },
    Condition {
        name: "retention-required",
        claim: "Each tenant's agreement bounds its retention, and decides who keeps its backups.",
        remedy: "Run `holdfast registers put safeguard retention`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::RETENTION)),
    },
    Condition {
        name: "agreed-backups",
        claim: "The tenant's agreement allows the recipient of its backups.",
        remedy: "Name the recipient of `backup.recipient`, and its purpose, in the agreement.",
        test: ConditionTest::Tenant(check_agreed_backups),
    },
    Condition {
        name: "agreement",
        claim: "The tenant has a valid processing agreement, with the parties, the date and the hash of the document.",
        remedy: "Register it with `holdfast registers put agreement dpa`, and set controller, sha256 and signed.",
        test: ConditionTest::Tenant(check_agreement),
    },
    Condition {
        name: "agreements-required",
        claim: "No tenant's records are processed without an agreement.",
        remedy: "Register each tenant's agreement, then run `holdfast registers put safeguard agreements`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::AGREEMENTS)),
    },
    Condition {
        name: "applications-declared",
        claim: "Each service account that reads data is registered as internal, or as a recipient's.",
        remedy: "Run `holdfast registers put application LOGIN purpose=PURPOSE` with `recipient=ID` or `internal=yes`.",
        test: ConditionTest::Tenant(check_applications_declared),
    },
    Condition {
        name: "swapped-categories",
        claim: "The categories of each swapped table were written for its own fields.",
        remedy: "Classify the table again with `holdfast registers put categories`.",
        test: ConditionTest::Tenant(|ctx, tenant| check_swapped_categories(ctx.control, tenant)),
    },
    Condition {
        name: "recipients-required",
        claim: "Sinks and backups deliver only to registered recipients.",
        remedy: "Give each sink and backup its `recipient`, then run `holdfast registers put safeguard recipients`.",
        test: ConditionTest::Cluster(|ctx| check_safeguard_enabled(ctx, safeguard::RECIPIENTS)),
    },
    Condition {
        name: "recipients-valid",
        claim: "Each recipient has a purpose, and its registration has not expired.",
        remedy: "Renew or close the entry: see `holdfast registers list recipient`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            check_recipients(ctx, tenant, |recipient| recipient.check_validity(ctx.now_ms))
        }),
    },
    Condition {
        name: "recipient-safeguards",
        claim: "Each recipient outside the EEA has an adequacy decision, or clauses or rules with an assessment.",
        remedy: "Set `transfer_tool`, `assessment` and `assessment_sha256` with `holdfast registers put recipient`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            let is_assessed = |recipient: RegisteredRecipient<'_>| {
                !recipient.is_in_eea()
                    && (recipient.entry.field("transfer_tool") != "adequacy"
                        || !has_adequacy_decision(recipient.entry.field("country")))
            };
            let document = |recipient: RegisteredRecipient<'_>| {
                check_document(recipient, is_assessed(recipient).then_some(recipient.entry), "assessment_sha256")
            };
            check_recipients_with_documents(
                ctx,
                tenant,
                |recipient| recipient.check_safeguard().and(recipient.check_adequacy()),
                document,
            )
        }),
    },
    Condition {
        name: "recipient-ndas",
        claim: "Each recipient has a valid NDA that covers all categories for which it is registered.",
        remedy: "Register or renew the NDA with its `sha256`, and name it in the recipient's `nda`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            let check = |recipient: RegisteredRecipient<'_>| {
                recipient.check_nda(&Vec::from_iter(recipient.entry.list("categories")), ctx.now_ms)
            };
            check_recipients_with_documents(ctx, tenant, check, |recipient| {
                check_document(
                    recipient,
                    recipient.register.get("nda", recipient.entry.field("nda")).map(|nda| &**nda),
                    "sha256",
                )
            })
        }),
    },
    Condition {
        name: "recipient-security",
        claim: "Each recipient has recent evidence of its security.",
        remedy: "Add its certificate or questionnaire: `holdfast registers attest recipient ID security --file FILE`.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            check_recipients(ctx, tenant, |recipient| recipient.check_security(ctx.now_ms))
        }),
    },
    Condition {
        name: "recipient-contracts",
        claim: "Each sub-processor has a written contract.",
        remedy: "Set `contract` and `contract_sha256` with `holdfast registers put recipient`, or close the entry.",
        test: ConditionTest::TenantAndPlatform(|ctx, tenant| {
            check_recipients_with_documents(
                ctx,
                tenant,
                |recipient| recipient.check_contract(),
                |recipient| {
                    check_document(
                        recipient,
                        Some(recipient.entry).filter(|entry| entry.field("role") == "sub-processor"),
                        "contract_sha256",
                    )
                },
            )
        }),
    },
    Condition {
        name: "transmission-protected",
        claim: "No listener, sink or backup reaches another machine without TLS and authentication.",
        remedy: "Mend what `holdfast strict show --cluster` lists, and run `holdfast strict enable --cluster`.",
        test: ConditionTest::Cluster(check_transmission),
    },
    Condition {
        name: "processing-observed",
        claim: "Reads and writes reach the record of processing: it has the latest ones of the probes.",
        remedy: "Set the probes up, and run `holdfast controls probe`.",
        test: ConditionTest::Cluster(check_processing_observed),
    },
];

fn check_agreement(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let Some(agreement) = ctx.control.agreement(tenant.id) else {
        return match ctx.node.has_events(tenant.id) {
            true => Finding::failed("its events are stored, and it has no agreement"),
            false => Finding::missing("it has no agreement"),
        };
    };
    if agreement.list("categories").all(|category| category != SECURITY_EVENTS) && ctx.node.has_events(tenant.id) {
        return Finding::failed(format!("its events are stored, and its agreement does not name {SECURITY_EVENTS}"));
    }
    match ["controller", "sha256", "signed"].into_iter().find(|name| agreement.field(name).is_empty()) {
        _ if !agreement.is_valid(ctx.now_ms) => Finding::failed("its agreement has ended"),
        Some(name) => Finding::missing(format!("its agreement lacks the field `{name}`")),
        None => Finding::passed(format!("version {}, signed on {}", agreement.version, agreement.field("signed"))),
    }
}

/// The rules about recipients apply to a service account only once it is registered as internal or as a recipient's.
fn check_applications_declared(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let control = ctx.control;
    let is_declared = |account: &Account| {
        let entry = control.register(tenant.id).get(kind::APPLICATION, account.login.as_str());
        entry.is_some_and(|item| {
            !item.field("recipient").is_empty() || item.is_open() && item.field("internal") == "yes"
        })
    };
    let reads_data = |account: &Account| {
        control
            .roles(account, ctx.now_ms)
            .iter()
            .any(|role| role.withheld.is_none() && role.grant.role.includes(Role::Reader))
    };
    let is_service =
        |account: &Account| control.profiles.get(&account.id).is_some_and(|item| item.service_account.is_some());
    match control
        .accounts_in(tenant.id)
        .filter(|item| !item.disabled && is_service(item) && !is_declared(item) && reads_data(item))
        .count()
    {
        0 => Finding::passed("it is on record whose each service account is"),
        count => Finding::missing(format!("service accounts that read data, and may be a recipient's: {count}")),
    }
}

fn check_agreed_backups(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    for region in tenant.allowed_regions.iter().map(|region| ctx.node.region_name(*region)) {
        let Some(recipient) = backup::schedule::recipient::observed_recipient(ctx.node, &region) else {
            return Finding::missing(format!("the backups of {region} have no valid recipient"));
        };
        if let Err(reason) = ctx.control.check_delivery(tenant.id, &recipient, &[], ctx.now_ms) {
            return Finding::failed(reason);
        }
    }
    Finding::passed("the backups of each region go to an agreed recipient")
}

/// In the third release, a swap left the categories with the table's name, so a renamed field fell back to the category
/// of `*`.
fn check_swapped_categories(control: &ControlState, tenant: &Tenant) -> Finding {
    let mut swapped = tenant.tables.iter().filter(|table| control.former_names.contains_key(&(tenant.id, table.id)));
    let stale = swapped.find_map(|table| {
        let entry = control.register(tenant.id).get(kind::CATEGORIES, &table.name).filter(|entry| entry.is_open())?;
        let field = control.unknown_field(tenant.id, table, &entry.content)?;
        Some(format!("the categories of {} name '{field}', which the table has lacked since a swap", table.name))
    });
    stale.map_or_else(|| Finding::passed("no swap has left categories behind"), Finding::failed)
}

fn check_safeguard_enabled(ctx: &AssessmentContext<'_>, name: &str) -> Finding {
    match ctx.control.register(TenantId::PLATFORM).get(kind::SAFEGUARD, name) {
        Some(entry) if entry.is_open() => Finding::passed(format!("the safeguard `{name}` is on")),
        Some(_) => Finding::failed(format!("the safeguard `{name}` was turned off")),
        None => Finding::missing(format!("the safeguard `{name}` is not on")),
    }
}

/// Checks the open recipients of a tenant's register, and those of the platform that its agreement names.
fn check_recipients(
    ctx: &AssessmentContext<'_>,
    tenant: &Tenant,
    check: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>,
) -> Finding {
    let control = ctx.control;
    let registered = control.register(tenant.id).open_entries(kind::RECIPIENT).map(|entry| entry.content.id.as_str());
    let agreed = control.agreement(tenant.id).into_iter().flat_map(|agreement| agreement.list("recipients"));
    let mut count = 0;
    for id in registered.chain(agreed).collect::<std::collections::BTreeSet<_>>() {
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

/// Like [`check_recipients`], but reports missing evidence if all pass and a recipient's document has no hash.
fn check_recipients_with_documents(
    ctx: &AssessmentContext<'_>,
    tenant: &Tenant,
    check: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>,
    has_document: impl Fn(RegisteredRecipient<'_>) -> Result<(), String>,
) -> Finding {
    let finding = check_recipients(ctx, tenant, check);
    let document_finding = check_recipients(ctx, tenant, has_document);
    if finding.state == CheckState::Passed && document_finding.state != CheckState::Passed {
        Finding::missing(document_finding.detail)
    } else {
        finding
    }
}

/// Checks that `document`, the entry that describes one of a recipient's documents, has the document's hash in `field`.
/// Passes if there is no such entry.
fn check_document(
    recipient: RegisteredRecipient<'_>,
    document: Option<&RegisterEntry>,
    field: &str,
) -> Result<(), String> {
    match document.filter(|document| document.field(field).is_empty()).map(|document| &document.content) {
        Some(EntryContent { kind, id, .. }) => Err(format!(
            "a paper of the recipient '{}' has no hash: set `{field}` of the {kind} {id}",
            recipient.entry.content.id
        )),
        None => Ok(()),
    }
}

fn check_transmission(ctx: &AssessmentContext<'_>) -> Finding {
    match ctx.node.exposures().as_deref() {
        Err(error) => Finding::missing(error.to_string()),
        Ok([(node, _), ..]) => Finding::failed(format!("{node} is configured to use a connection without them")),
        Ok([]) if ctx.control.is_strict(TenantId::PLATFORM) => {
            Finding::passed("strict mode refuses them, and no node has one")
        }
        Ok([]) => Finding::missing("no node has one, but only a strict cluster refuses them"),
    }
}

fn check_processing_observed(ctx: &AssessmentContext<'_>) -> Finding {
    let uses = ctx.control.probe_tenant.and_then(|tenant| ctx.node.table_uses(tenant).ok()).unwrap_or_default();
    match uses.iter().any(|(usage, days)| !usage.purpose.is_empty() && days.last + 1 >= ctx.now_ms / DAY_MS) {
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
    fn compliance_check_reports_classified_field_lost_in_table_swap() {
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
            check_swapped_categories(&control, &acme).detail
        };
        assert_eq!(detail("card"), "the categories of calls name 'card', which the table has lacked since a swap");
        assert_eq!(detail("pan"), "no swap has left categories behind");
    }
}
