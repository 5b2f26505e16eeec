//! Conditions on the registers. Tenants see the findings about the platform, so these have numbers and no names.

use super::due::is_answered;
use super::evidence::is_undated;
use super::kinds::{self, ENQUIRY, SCAN, SERVER, VULNERABILITY};
use crate::condition::{Condition, Facts, Finding, Test, people};
use model::duration::DAY_MS;
use model::register::{Evidence, Register, RegisterEntry, kind};
use model::{Tenant, TenantId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Three years, and half a year for a certificate that is issued before the last one ends.
const CERTIFICATE_MS_MAX: u64 = 1_280 * DAY_MS;

pub(crate) const ALL: &[Condition] = &[
    Condition {
        name: "certificate-terms",
        holds: "No certificate of ISO/IEC 27001 is registered for longer than the three years for which one is issued.",
        next: "Correct its end: `holdfast registers put certificate ID --expires DATE`.",
        test: Test::Cluster(certificate_terms),
    },
    Condition {
        name: "servers-registered",
        holds: "Every node runs on a registered server.",
        next: "Run `holdfast registers put server NAME node=NODE` for each node.",
        test: Test::Cluster(servers_registered),
    },
    Condition {
        name: "vulnerabilities-in-time",
        holds: "Servers are scanned, and no vulnerability is past its deadline.",
        next: "Import a scan with `holdfast registers import vulnerability FILE --server NAME`; mend and close the \
               entries in `holdfast registers due`.",
        test: Test::Cluster(vulnerabilities_in_time),
    },
    Condition {
        name: "equipment-returned",
        holds: "Equipment is registered, and no leaver still has any.",
        next: "Register devices; collect those of leavers, and run `holdfast registers close device ID`.",
        test: Test::Cluster(equipment_returned),
    },
    Condition {
        name: "devices-registered",
        holds: "Everybody whose roles count, also an administrator, has an open entry of a device.",
        next: "Register each person's device: `holdfast registers put device ID user=LOGIN`.",
        test: Test::TenantAndPlatform(devices_registered),
    },
    Condition {
        name: "processes-owned",
        holds: "Every process has an owner who has not left.",
        next: "Run `holdfast registers put process ID --owner LOGIN`.",
        test: Test::Cluster(processes_owned),
    },
    Condition {
        name: "agreement-clauses",
        holds: "The agreement regulates liability and the eight subjects of GDPR article 28(3).",
        next: "Amend the contract, and name its clauses with `holdfast registers put agreement dpa clauses=...`.",
        test: Test::Tenant(agreement_clauses),
    },
    Condition {
        name: "enquiries-answered",
        holds: "No enquiry of the controller is past its deadline.",
        next: "Answer with `holdfast registers attest enquiry ID answer --tenant TENANT --text TEXT`.",
        test: Test::Tenant(enquiries_answered),
    },
];

fn platform<'a>(facts: &Facts<'a>) -> &'a Register {
    facts.control.register(TenantId::PLATFORM)
}

fn has_left(facts: &Facts<'_>, login: &str) -> bool {
    facts.control.user(login).is_none_or(|account| account.disabled)
}

fn certificate_terms(facts: &Facts<'_>) -> Finding {
    let latest_ms = facts.now_ms.saturating_add(CERTIFICATE_MS_MAX);
    let certificates = platform(facts).open_entries("certificate").filter(|one| one.field("standard") == "iso-27001");
    match certificates.filter(|one| one.is_valid(latest_ms)).count() {
        0 => Finding::passed("none ends later than it can"),
        count => Finding::failed(format!("certificates that end in more than three years: {count}")),
    }
}

fn servers_registered(facts: &Facts<'_>) -> Finding {
    let is_registered = |name: &str| platform(facts).open_entries(SERVER).any(|server| server.field("node") == name);
    let nodes = facts.node.cluster().nodes().count();
    let cluster = facts.node.cluster();
    let lacking = Vec::from_iter(cluster.nodes().map(|(_, node)| &*node.name).filter(|name| !is_registered(name)));
    match lacking.len() {
        0 => Finding::passed(format!("all {nodes} nodes are registered")),
        _ if platform(facts).entries_of_kind(SERVER).any(|server| lacking.contains(&server.field("node"))) => {
            Finding::failed("a node runs on a server whose entry is closed")
        }
        lacking => Finding::missing(format!("{lacking} of {nodes} nodes have no entry")),
    }
}

fn vulnerabilities_in_time(facts: &Facts<'_>) -> Finding {
    let register = platform(facts);
    let open = register.open_entries(VULNERABILITY).count();
    // An empty register proves nothing unless the servers were scanned.
    let mut scans = register.open_entries(SERVER).map(|server| server.latest_evidence(SCAN)).peekable();
    let is_recent = |scan: &Evidence| facts.now_ms < scan.expires_ms && !is_undated(scan);
    let is_scanned = scans.peek().is_some() && scans.all(|scan| scan.is_some_and(is_recent));
    // Closing an overdue finding of a scanner does not count until the next scan confirms it.
    let is_hidden = |entry: &&Arc<RegisterEntry>| {
        let server = entry.field("component").split(' ').next().and_then(|id| register.get(SERVER, id));
        let scan = server.filter(|server| server.is_open()).and_then(|server| server.latest_evidence(SCAN));
        let was_overdue = |closed_ms: &u64| entry.content.expires_ms.is_some_and(|due_ms| due_ms <= *closed_ms);
        entry.closed_ms.filter(was_overdue).zip(scan).is_some_and(|(closed_ms, scan)| scan.arrived_ms < closed_ms)
    };
    let hidden = register.entries_of_kind(VULNERABILITY).filter(is_hidden).count();
    match register.open_entries(VULNERABILITY).filter(|entry| !entry.is_valid(facts.now_ms)).count() {
        0 if hidden > 0 => {
            Finding::failed(format!("overdue vulnerabilities that were closed without a new scan: {hidden}"))
        }
        0 if is_scanned => Finding::passed(format!("{open} vulnerabilities are open, and none is overdue")),
        0 => Finding::missing("not every server is registered with a recent scan"),
        overdue => Finding::failed(format!("{overdue} of {open} open vulnerabilities are overdue")),
    }
}

fn devices_registered(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let control = facts.control;
    let register = facts.control.register(tenant.id);
    let users: BTreeSet<&str> = register.open_entries(kind::DEVICE).map(|device| device.field("user")).collect();
    let without = people(control, tenant.id).filter(|one| !users.contains(one.login.as_str()) && facts.is_working(one));
    let without: BTreeSet<&str> = without.map(|account| account.login.as_str()).collect();
    match without.len() {
        0 => Finding::passed("everybody who works has a registered device"),
        _ if register.entries_of_kind(kind::DEVICE).any(|closed| without.contains(closed.field("user"))) => {
            Finding::failed("somebody works on although the entry of their device is closed")
        }
        count => Finding::missing(format!("people who work without a registered device: {count}")),
    }
}

fn equipment_returned(facts: &Facts<'_>) -> Finding {
    let devices = platform(facts).open_entries(kind::DEVICE).count();
    let users = platform(facts).open_entries(kind::DEVICE).map(|device| device.field("user"));
    match users.filter(|user| !user.is_empty() && has_left(facts, user)).count() {
        _ if devices == 0 => Finding::missing("no device is registered"),
        0 => Finding::passed(format!("{devices} devices are registered, and none is with a leaver")),
        kept => Finding::failed(format!("{kept} of {devices} devices are still with leavers")),
    }
}

fn processes_owned(facts: &Facts<'_>) -> Finding {
    let processes = platform(facts).open_entries("process").count();
    match platform(facts).open_entries("process").filter(|process| has_left(facts, &process.content.owner)).count() {
        _ if processes == 0 => Finding::missing("no process is registered"),
        0 => Finding::passed(format!("all {processes} processes have an owner")),
        orphaned => Finding::failed(format!("the owners of {orphaned} of {processes} processes have left")),
    }
}

fn agreement_clauses(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let Some(agreement) = facts.control.agreement(tenant.id) else {
        return Finding::missing("the tenant has no processing agreement");
    };
    if !agreement.is_valid(facts.now_ms) {
        return Finding::failed("the processing agreement has ended");
    }
    let field = kinds::find(kind::AGREEMENT).and_then(|kind| kind.field("clauses"));
    let clauses = field.into_iter().flat_map(|field| &field.choices).map(String::as_str);
    let lacking: Vec<&str> = clauses.filter(|clause| agreement.list("clauses").all(|named| named != *clause)).collect();
    if lacking.is_empty() {
        return Finding::passed("the agreement names all clauses");
    }
    Finding::missing(format!("the agreement names no clause on {}", lacking.join(", ")))
}

fn enquiries_answered(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let waiting = || facts.control.register(tenant.id).open_entries(ENQUIRY).filter(|enquiry| !is_answered(enquiry));
    match waiting().filter(|enquiry| !enquiry.is_valid(facts.now_ms)).count() {
        0 => Finding::passed(format!("{} enquiries wait for an answer, and none is overdue", waiting().count())),
        overdue => Finding::failed(format!("{overdue} enquiries are past their deadline without an answer")),
    }
}
