//! Conditions on the audit log, retention, redundancy, and the assessment itself.

use super::heartbeat;
use super::outcome::day;
use crate::condition::{Condition, Facts, Finding, Test};
use crate::periods::Period;
use identity::access::LogKind;
use machine::control::retention::{RetentionKind, parse_agreed_period};
use machine::inventory::Place;
use model::duration::DAY_MS;
use model::{Tenant, TenantId};

pub(crate) const ALL: &[Condition] = &[
    Condition {
        name: "tenant-rules",
        holds: "No required rule is silenced or muted for the tenant's events.",
        next: "Narrow the exceptions that name the tenant, and end its mutes.",
        test: Test::Tenant(tenant_rules),
    },
    Condition {
        name: "audit-retention",
        holds: "Entries of the audit log are kept for a stated period of at least three years.",
        next: "Run `holdfast retention change audit-log=1096d`.",
        test: Test::Cluster(|facts| match facts.control.retention.is_set(RetentionKind::AuditLog) {
            true => kept(facts, RetentionKind::AuditLog),
            false => Finding::failed("nobody has decided on a period, so entries stay for 100 years"),
        }),
    },
    Condition {
        name: "undo-periods",
        holds: "Dropped tables and deleted tenants can be restored for at least a day.",
        next: "Run `holdfast retention change dropped-tables=30d deleted-tenants=30d`.",
        test: Test::Cluster(undo_periods),
    },
    Condition {
        name: "retention-periods",
        holds: "Each table of a tenant has a retention period, or the tenant's agreement states one.",
        next: "Run `holdfast retention change TENANT/TABLE=365d`, or fill in the field `retention` of the agreement.",
        test: Test::Tenant(retention_periods),
    },
    Condition {
        name: "agreed-retention",
        holds: "No table, version, log or backup keeps a tenant's data longer than its agreement states. The audit log \
                may keep values for three years, unless the agreement says less.",
        next: "Give the agreement a `retention` such as 365d, and turn the safeguard `retention` on. Shorten \
               `history_days`, `keep_days` and the periods of `holdfast retention show`, or agree on `audit_values` \
               and `backup_retention`.",
        test: Test::Tenant(agreed_retention),
    },
    Condition {
        name: "access-log-review",
        holds: "In each region of a tenant, an auditor has signed a review of the access log within the last quarter.",
        next: "An auditor of the tenant or of the platform runs `holdfast access logs access-log` in each region, and \
               signs it.",
        test: Test::Tenant(access_log_review),
    },
    Condition {
        name: "several-regions",
        holds: "Each tenant's data is in at least two regions, each of which accepts writes.",
        next: "Add a region with `holdfast tenants move`. For a tenant that must stay in one, register an exception.",
        test: Test::Tenant(|_, tenant| match tenant.allowed_regions.len() {
            0 | 1 => Finding::failed("the data is in one region only"),
            count => Finding::passed(format!("the data is in {count} regions")),
        }),
    },
    Condition {
        name: "assessed",
        holds: "All measures are assessed every minute for each tenant, and every change is stored.",
        next: "Run `holdfast controls setup`; then `holdfast cluster status` must show the first region as running.",
        test: Test::Cluster(assessed),
    },
];

/// Compares a retention period with its minimum, which a cluster for development lets people go below.
fn kept(facts: &Facts<'_>, kind: RetentionKind) -> Finding {
    let time_ms = facts.control.retention.period_ms(kind);
    let detail = format!("`{}` is kept for {} days", kind.name(), time_ms / DAY_MS);
    if time_ms >= kind.min_ms() { Finding::passed(detail) } else { Finding::failed(detail) }
}

fn undo_periods(facts: &Facts<'_>) -> Finding {
    let tables = kept(facts, RetentionKind::DroppedTables);
    let tenants = kept(facts, RetentionKind::DeletedTenants);
    Finding { state: tables.state.max(tenants.state), detail: format!("{}, {}", tables.detail, tenants.detail) }
}

fn retention_periods(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let agreement = facts.control.agreement(tenant.id).filter(|agreement| agreement.is_valid(facts.now_ms));
    let periods = &facts.control.retention.tables;
    match tenant.tables.iter().filter(|table| !periods.contains_key(&(tenant.id, table.id))).count() {
        0 => Finding::passed("no table lacks a retention period"),
        _ if agreement.is_some_and(|agreement| !agreement.field("retention").is_empty()) => {
            Finding::passed("the agreement states the retention")
        }
        count => Finding::missing(format!("tables without a retention period: {count}")),
    }
}

fn agreed_retention(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let text = facts.control.agreement(tenant.id).map_or("", |one| one.field("retention"));
    if !text.is_empty() && parse_agreed_period(text).is_none() {
        return Finding::missing("the agreement does not state its period in days");
    }
    let control = facts.control;
    let exceeded = Place::ALL.iter().filter_map(|place| {
        let period = Some(Period::new(facts.node, control, tenant, *place)).filter(Period::is_exceeded)?;
        Some(format!("{} for {} days", place.name(), period.kept_ms? / DAY_MS))
    });
    let exceeded: Vec<String> = exceeded.collect();
    if !exceeded.is_empty() {
        return Finding::failed(format!("kept longer than agreed: {}", exceeded.join("; ")));
    }
    let is_longer = |id| {
        let kept_ms = control.retention_ms(tenant.id, id).unwrap_or(u64::MAX);
        control.agreed_retention_ms(tenant.id, id).is_some_and(|agreed_ms| kept_ms > agreed_ms)
    };
    match tenant.tables.iter().filter(|table| is_longer(table.id)).count() {
        0 => Finding::passed("no table keeps records longer than agreed"),
        count => Finding::failed(format!("tables that keep records longer than agreed: {count}")),
    }
}

/// Checks the reviews of a tenant's regions. One by the platform's auditor covers the entries of all tenants.
fn access_log_review(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let mut oldest_ms = facts.now_ms;
    for region in &tenant.allowed_regions {
        let reviewed =
            |by: TenantId| facts.control.access.reviewed_until_ms.get(&(by, LogKind::AccessLog, *region)).copied();
        let Some(until_ms) = reviewed(tenant.id).max(reviewed(TenantId::PLATFORM)) else {
            return Finding::missing(format!("never reviewed in {}", facts.node.region_name(*region)));
        };
        oldest_ms = oldest_ms.min(until_ms);
    }
    match facts.now_ms < oldest_ms.saturating_add(LogKind::AccessLog.review_interval_ms()) {
        true => Finding::passed(format!("reviewed until {}", day(oldest_ms))),
        false => Finding::failed(format!("not reviewed since {}", day(oldest_ms))),
    }
}

fn tenant_rules(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    for region in tenant.allowed_regions.iter().map(|region| facts.node.region_name(*region)) {
        let Some(silenced) = facts.node.observation(siem::incidents::readiness::SILENCED_OBSERVATION, &region) else {
            return Finding::missing(format!("no result yet in {region}"));
        };
        if silenced.detail.split(' ').any(|id| id.parse() == Ok(tenant.id.get())) {
            return Finding::failed(format!("a required rule is silent in {region}"));
        }
    }
    Finding::passed("no required rule was found silent")
}

fn assessed(facts: &Facts<'_>) -> Finding {
    match heartbeat::last_ms(facts.node).ok().flatten() {
        Some(last_ms) if heartbeat::is_silent(last_ms, facts.now_ms) => {
            Finding::missing(format!("the assessments stopped on {}", day(last_ms)))
        }
        Some(_) => Finding::passed("the assessments are running"),
        None => Finding::missing("no assessment is stored"),
    }
}
