//! Conditions on the registers. Tenants see the findings about the platform, so these have numbers and no names.

use super::due::is_answered;
use super::evidence::is_undated;
use super::kinds::{self, ENQUIRY, SCAN, SERVER, VULNERABILITY};
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding, enabled_people};
use model::duration::DAY_MS;
use model::register::{Evidence, Register, RegisterEntry, kind};
use model::{Tenant, TenantId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Three years, and half a year for a certificate that is issued before the last one ends.
const CERTIFICATE_MS_MAX: u64 = 1_280 * DAY_MS;

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "certificate-terms",
        claim: "No certificate of ISO/IEC 27001 is registered for longer than the three years for which one is issued.",
        remedy: "Correct its end: `holdfast registers put certificate ID --expires DATE`.",
        test: ConditionTest::Cluster(check_certificate_terms),
    },
    Condition {
        name: "servers-registered",
        claim: "Every node runs on a registered server.",
        remedy: "Run `holdfast registers put server NAME node=NODE` for each node.",
        test: ConditionTest::Cluster(check_servers_registered),
    },
    Condition {
        name: "vulnerabilities-in-time",
        claim: "Servers are scanned, and no vulnerability is past its deadline.",
        remedy: "Import a scan with `holdfast registers import vulnerability FILE --server NAME`; mend and close the \
               entries in `holdfast registers due`.",
        test: ConditionTest::Cluster(check_vulnerability_deadlines),
    },
    Condition {
        name: "equipment-returned",
        claim: "Equipment is registered, and no leaver still has any.",
        remedy: "Register devices; collect those of leavers, and run `holdfast registers close device ID`.",
        test: ConditionTest::Cluster(check_equipment_returned),
    },
    Condition {
        name: "devices-registered",
        claim: "Everybody whose roles count, also an administrator, has an open entry of a device.",
        remedy: "Register each person's device: `holdfast registers put device ID user=LOGIN`.",
        test: ConditionTest::TenantAndPlatform(check_devices_registered),
    },
    Condition {
        name: "processes-owned",
        claim: "Every process has an owner who has not left.",
        remedy: "Run `holdfast registers put process ID --owner LOGIN`.",
        test: ConditionTest::Cluster(check_processes_owned),
    },
    Condition {
        name: "agreement-clauses",
        claim: "The agreement regulates liability and the eight subjects of GDPR article 28(3).",
        remedy: "Amend the contract, and name its clauses with `holdfast registers put agreement dpa clauses=...`.",
        test: ConditionTest::Tenant(check_agreement_clauses),
    },
    Condition {
        name: "enquiries-answered",
        claim: "No enquiry of the controller is past its deadline.",
        remedy: "Answer with `holdfast registers attest enquiry ID answer --tenant TENANT --text TEXT`.",
        test: ConditionTest::Tenant(check_enquiries_answered),
    },
];

fn platform_register<'a>(ctx: &AssessmentContext<'a>) -> &'a Register {
    ctx.control.register(TenantId::PLATFORM)
}

fn has_left(ctx: &AssessmentContext<'_>, login: &str) -> bool {
    ctx.control.user(login).is_none_or(|account| account.disabled)
}

fn check_certificate_terms(ctx: &AssessmentContext<'_>) -> Finding {
    let latest_ms = ctx.now_ms.saturating_add(CERTIFICATE_MS_MAX);
    let certificates = platform_register(ctx)
        .open_entries("certificate")
        .filter(|certificate| certificate.field("standard") == "iso-27001");
    match certificates.filter(|certificate| certificate.is_valid(latest_ms)).count() {
        0 => Finding::passed("none ends later than it can"),
        count => Finding::failed(format!("certificates that end in more than three years: {count}")),
    }
}

fn check_servers_registered(ctx: &AssessmentContext<'_>) -> Finding {
    let is_registered =
        |name: &str| platform_register(ctx).open_entries(SERVER).any(|server| server.field("node") == name);
    let nodes = ctx.node.cluster().nodes().count();
    let cluster = ctx.node.cluster();
    let missing = Vec::from_iter(cluster.nodes().map(|(_, node)| &*node.name).filter(|name| !is_registered(name)));
    match missing.len() {
        0 => Finding::passed(format!("all {nodes} nodes are registered")),
        _ if platform_register(ctx).entries_of_kind(SERVER).any(|server| missing.contains(&server.field("node"))) => {
            Finding::failed("a node runs on a server whose entry is closed")
        }
        missing => Finding::missing(format!("{missing} of {nodes} nodes have no entry")),
    }
}

fn check_vulnerability_deadlines(ctx: &AssessmentContext<'_>) -> Finding {
    let register = platform_register(ctx);
    let open = register.open_entries(VULNERABILITY).count();
    // An empty register proves nothing unless the servers were scanned.
    let mut scans = register.open_entries(SERVER).map(|server| server.latest_evidence(SCAN)).peekable();
    let is_recent = |scan: &Evidence| ctx.now_ms < scan.expires_ms && !is_undated(scan);
    let is_scanned = scans.peek().is_some() && scans.all(|scan| scan.is_some_and(is_recent));
    // Closing an overdue finding of a scanner does not count until the next scan confirms it.
    let is_hidden = |entry: &&Arc<RegisterEntry>| {
        let server = entry.field("component").split(' ').next().and_then(|id| register.get(SERVER, id));
        let scan = server.filter(|server| server.is_open()).and_then(|server| server.latest_evidence(SCAN));
        let was_overdue = |closed_ms: &u64| entry.content.expires_ms.is_some_and(|due_ms| due_ms <= *closed_ms);
        entry.closed_ms.filter(was_overdue).zip(scan).is_some_and(|(closed_ms, scan)| scan.arrived_ms < closed_ms)
    };
    let hidden = register.entries_of_kind(VULNERABILITY).filter(is_hidden).count();
    match register.open_entries(VULNERABILITY).filter(|entry| !entry.is_valid(ctx.now_ms)).count() {
        0 if hidden > 0 => {
            Finding::failed(format!("overdue vulnerabilities that were closed without a new scan: {hidden}"))
        }
        0 if is_scanned => Finding::passed(format!("{open} vulnerabilities are open, and none is overdue")),
        0 => Finding::missing("not every server is registered with a recent scan"),
        overdue => Finding::failed(format!("{overdue} of {open} open vulnerabilities are overdue")),
    }
}

fn check_devices_registered(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let control = ctx.control;
    let register = ctx.control.register(tenant.id);
    let users: BTreeSet<&str> = register.open_entries(kind::DEVICE).map(|device| device.field("user")).collect();
    let without_device = enabled_people(control, tenant.id)
        .filter(|account| !users.contains(account.login.as_str()) && ctx.has_effective_role(account));
    let without_device: BTreeSet<&str> = without_device.map(|account| account.login.as_str()).collect();
    match without_device.len() {
        0 => Finding::passed("everybody who works has a registered device"),
        _ if register.entries_of_kind(kind::DEVICE).any(|closed| without_device.contains(closed.field("user"))) => {
            Finding::failed("somebody works on although the entry of their device is closed")
        }
        count => Finding::missing(format!("people who work without a registered device: {count}")),
    }
}

fn check_equipment_returned(ctx: &AssessmentContext<'_>) -> Finding {
    let devices = platform_register(ctx).open_entries(kind::DEVICE).count();
    let users = platform_register(ctx).open_entries(kind::DEVICE).map(|device| device.field("user"));
    match users.filter(|user| !user.is_empty() && has_left(ctx, user)).count() {
        _ if devices == 0 => Finding::missing("no device is registered"),
        0 => Finding::passed(format!("{devices} devices are registered, and none is with a leaver")),
        unreturned => Finding::failed(format!("{unreturned} of {devices} devices are still with leavers")),
    }
}

fn check_processes_owned(ctx: &AssessmentContext<'_>) -> Finding {
    let processes = platform_register(ctx).open_entries("process").count();
    match platform_register(ctx).open_entries("process").filter(|process| has_left(ctx, &process.content.owner)).count()
    {
        _ if processes == 0 => Finding::missing("no process is registered"),
        0 => Finding::passed(format!("all {processes} processes have an owner")),
        orphaned => Finding::failed(format!("the owners of {orphaned} of {processes} processes have left")),
    }
}

fn check_agreement_clauses(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let Some(agreement) = ctx.control.agreement(tenant.id) else {
        return Finding::missing("the tenant has no processing agreement");
    };
    if !agreement.is_valid(ctx.now_ms) {
        return Finding::failed("the processing agreement has ended");
    }
    let field = kinds::find_kind(kind::AGREEMENT).and_then(|kind| kind.field("clauses"));
    let clauses = field.into_iter().flat_map(|field| &field.choices).map(String::as_str);
    let missing: Vec<&str> =
        clauses.filter(|clause| agreement.list("clauses").all(|listed| listed != *clause)).collect();
    if missing.is_empty() {
        return Finding::passed("the agreement names all clauses");
    }
    Finding::missing(format!("the agreement names no clause on {}", missing.join(", ")))
}

fn check_enquiries_answered(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let waiting = || ctx.control.register(tenant.id).open_entries(ENQUIRY).filter(|enquiry| !is_answered(enquiry));
    match waiting().filter(|enquiry| !enquiry.is_valid(ctx.now_ms)).count() {
        0 => Finding::passed(format!("{} enquiries wait for an answer, and none is overdue", waiting().count())),
        overdue => Finding::failed(format!("{overdue} enquiries are past their deadline without an answer")),
    }
}
