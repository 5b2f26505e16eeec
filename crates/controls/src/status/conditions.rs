//! Conditions on the audit log, retention, redundancy, and the assessment itself.

use super::heartbeat;
use super::outcome::format_day;
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding};
use crate::periods::RetentionPeriod;
use identity::access::LogKind;
use machine::control::retention::{RetentionKind, parse_agreed_period};
use machine::inventory::Place;
use model::duration::DAY_MS;
use model::{Tenant, TenantId};

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "tenant-rules",
        claim: "No required rule is silenced or muted for the tenant's events.",
        remedy: "Narrow the exceptions that name the tenant, and end its mutes.",
        test: ConditionTest::Tenant(check_tenant_rules),
    },
    Condition {
        name: "audit-retention",
        claim: "Entries of the audit log are kept for a stated period of at least three years.",
        remedy: "Run `holdfast retention change audit-log=1096d`.",
        test: ConditionTest::Cluster(|ctx| match ctx.control.retention.is_set(RetentionKind::AuditLog) {
            true => check_retention_minimum(ctx, RetentionKind::AuditLog),
            false => Finding::failed("nobody has decided on a period, so entries stay for 100 years"),
        }),
    },
    Condition {
        name: "undo-periods",
        claim: "Dropped tables and deleted tenants can be restored for at least a day.",
        remedy: "Run `holdfast retention change dropped-tables=30d deleted-tenants=30d`.",
        test: ConditionTest::Cluster(check_undo_periods),
    },
    Condition {
        name: "retention-periods",
        claim: "Each table of a tenant has a retention period, or the tenant's agreement states one.",
        remedy: "Run `holdfast retention change TENANT/TABLE=365d`, or fill in the field `retention` of the agreement.",
        test: ConditionTest::Tenant(check_retention_periods),
    },
    Condition {
        name: "agreed-retention",
        claim: "No table, version, log or backup keeps a tenant's data longer than its agreement states. The audit log \
                may keep values for three years, unless the agreement says less.",
        remedy: "Give the agreement a `retention` such as 365d, and turn the safeguard `retention` on. Shorten \
               `history_days`, `keep_days` and the periods of `holdfast retention show`, or agree on `audit_values` \
               and `backup_retention`.",
        test: ConditionTest::Tenant(check_agreed_retention),
    },
    Condition {
        name: "access-log-review",
        claim: "In each region of a tenant, an auditor has signed a review of the access log within the last quarter.",
        remedy: "An auditor of the tenant or of the platform runs `holdfast access logs access-log` in each region, and \
               signs it.",
        test: ConditionTest::Tenant(check_access_log_review),
    },
    Condition {
        name: "several-regions",
        claim: "Each tenant's data is in at least two regions, each of which accepts writes.",
        remedy: "Add a region with `holdfast tenants move`. For a tenant that must stay in one, register an exception.",
        test: ConditionTest::Tenant(|_, tenant| match tenant.allowed_regions.len() {
            0 | 1 => Finding::failed("the data is in one region only"),
            count => Finding::passed(format!("the data is in {count} regions")),
        }),
    },
    Condition {
        name: "assessed",
        claim: "All measures are assessed every minute for each tenant, and every change is stored.",
        remedy: "Run `holdfast controls setup`; then `holdfast cluster status` must show the first region as running.",
        test: ConditionTest::Cluster(check_assessments_running),
    },
];

/// Compares a retention period with its minimum, which a cluster for development lets people go below.
fn check_retention_minimum(ctx: &AssessmentContext<'_>, kind: RetentionKind) -> Finding {
    let time_ms = ctx.control.retention.period_ms(kind);
    let detail = format!("`{}` is kept for {} days", kind.name(), time_ms / DAY_MS);
    if time_ms >= kind.min_ms() { Finding::passed(detail) } else { Finding::failed(detail) }
}

fn check_undo_periods(ctx: &AssessmentContext<'_>) -> Finding {
    let tables = check_retention_minimum(ctx, RetentionKind::DroppedTables);
    let tenants = check_retention_minimum(ctx, RetentionKind::DeletedTenants);
    Finding { state: tables.state.max(tenants.state), detail: format!("{}, {}", tables.detail, tenants.detail) }
}

fn check_retention_periods(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let agreement = ctx.control.agreement(tenant.id).filter(|agreement| agreement.is_valid(ctx.now_ms));
    let periods = &ctx.control.retention.tables;
    match tenant.tables.iter().filter(|table| !periods.contains_key(&(tenant.id, table.id))).count() {
        0 => Finding::passed("no table lacks a retention period"),
        _ if agreement.is_some_and(|agreement| !agreement.field("retention").is_empty()) => {
            Finding::passed("the agreement states the retention")
        }
        count => Finding::missing(format!("tables without a retention period: {count}")),
    }
}

fn check_agreed_retention(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let text = ctx.control.agreement(tenant.id).map_or("", |agreement| agreement.field("retention"));
    if !text.is_empty() && parse_agreed_period(text).is_none() {
        return Finding::missing("the agreement does not state its period in days");
    }
    let control = ctx.control;
    let exceeded = Place::ALL.iter().filter_map(|location| {
        let period =
            Some(RetentionPeriod::new(ctx.node, control, tenant, *location)).filter(RetentionPeriod::is_exceeded)?;
        Some(format!("{} for {} days", location.name(), period.retained_ms? / DAY_MS))
    });
    let exceeded: Vec<String> = exceeded.collect();
    if !exceeded.is_empty() {
        return Finding::failed(format!("kept longer than agreed: {}", exceeded.join("; ")));
    }
    let is_longer = |id| {
        let retained_ms = control.retention_ms(tenant.id, id).unwrap_or(u64::MAX);
        control.agreed_retention_ms(tenant.id, id).is_some_and(|agreed_ms| retained_ms > agreed_ms)
    };
    match tenant.tables.iter().filter(|table| is_longer(table.id)).count() {
        0 => Finding::passed("no table keeps records longer than agreed"),
        count => Finding::failed(format!("tables that keep records longer than agreed: {count}")),
    }
}

/// Checks the reviews of a tenant's regions. One by the platform's auditor covers the entries of all tenants.
fn check_access_log_review(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let mut oldest_ms = ctx.now_ms;
    for region in &tenant.allowed_regions {
        let reviewed_until = |reviewer: TenantId| {
            ctx.control.access.reviewed_until_ms.get(&(reviewer, LogKind::AccessLog, *region)).copied()
        };
        let Some(until_ms) = reviewed_until(tenant.id).max(reviewed_until(TenantId::PLATFORM)) else {
            return Finding::missing(format!("never reviewed in {}", ctx.node.region_name(*region)));
        };
        oldest_ms = oldest_ms.min(until_ms);
    }
    match ctx.now_ms < oldest_ms.saturating_add(LogKind::AccessLog.review_interval_ms()) {
        true => Finding::passed(format!("reviewed until {}", format_day(oldest_ms))),
        false => Finding::failed(format!("not reviewed since {}", format_day(oldest_ms))),
    }
}

fn check_tenant_rules(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    for region in tenant.allowed_regions.iter().map(|region| ctx.node.region_name(*region)) {
        let Some(silenced) = ctx.node.observation(siem::incidents::readiness::SILENCED_OBSERVATION, &region) else {
            return Finding::missing(format!("no result yet in {region}"));
        };
        if silenced.detail.split(' ').any(|id| id.parse() == Ok(tenant.id.get())) {
            return Finding::failed(format!("a required rule is silent in {region}"));
        }
    }
    Finding::passed("no required rule was found silent")
}

fn check_assessments_running(ctx: &AssessmentContext<'_>) -> Finding {
    match heartbeat::last_ms(ctx.node).ok().flatten() {
        Some(last_ms) if heartbeat::is_stale(last_ms, ctx.now_ms) => {
            Finding::missing(format!("the assessments stopped on {}", format_day(last_ms)))
        }
        Some(_) => Finding::passed("the assessments are running"),
        None => Finding::missing("no assessment is stored"),
    }
}
