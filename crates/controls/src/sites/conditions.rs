//! The conditions on sites and on the disposal of servers. Tenants read the findings of a `Test::Cluster`.

use super::absence::Absences;
use super::review::reviewed_until;
use super::roster::{self, BADGE, Roster, SENSOR, SERVER_PURPOSES, SITE, is_server};
use super::{ledger, watch};
use crate::condition::{Condition, Facts, Finding, Test, established_nodes};
use crate::types::{CheckState, SiteDevice, SiteDeviceState};
use api::ApiResult;
use machine::control::transfer::{has_adequacy_decision, is_in_eea};
use model::TenantId;
use model::duration::{self, DAY_MS};
use model::register::{Register, RegisterEntry};
use std::sync::Arc;

/// The time within which the keys of an erasure have to be destroyed.
const DESTRUCTION_MS: u64 = 30 * DAY_MS;

/// The longest silence that a device may be allowed, and still count as watched.
const SILENCE_MS_MAX: u64 = 7 * DAY_MS;

pub(crate) const ALL: &[Condition] = &[
    Condition {
        name: "site-regions",
        holds: "Every region of the cluster is at a registered server site.",
        next: "Register each site: `holdfast registers put site ID type=server regions=REGION …`.",
        test: Test::Cluster(regions),
    },
    Condition {
        name: "site-transfers",
        holds: "Every site outside the EEA has an adequacy decision, or clauses or rules with an assessment.",
        next: "Set each site's `country`, and outside the EEA `transfer_tool` and `assessment_sha256`.",
        test: Test::Provider(|facts| each_site(facts, |_| true, |site| Ok(transfer(site)))),
    },
    Condition {
        name: "site-groups",
        holds: "Every site names an access group that is granted only with approvals.",
        next: "Add a group that is not automatic to the platform's access policy, and name it in the site's `group`.",
        test: Test::Provider(|facts| each_site(facts, |_| true, |site| Ok(group(facts, site)))),
    },
    Condition {
        name: "site-purposes",
        holds: "Entry to server sites is granted only for maintenance and emergencies.",
        next: "Limit the group's `purposes` to maintenance and emergency, and revoke its other grants.",
        test: Test::Provider(|facts| each_site(facts, is_server, |site| Ok(purposes(facts, site)))),
    },
    Condition {
        name: "site-factors",
        holds: "Every server site states at least two factors for entry.",
        next: "Fit a second factor to the doors, and state the number in the site's `factors`.",
        test: Test::Provider(|facts| each_site(facts, is_server, |site| Ok(factors(site)))),
    },
    Condition {
        name: "site-readers",
        holds: "The badge readers of every site have reported within the time that it allows.",
        next: "Send the readers' events to the platform; `holdfast sites show SITE` names the silent ones.",
        test: Test::Provider(readers),
    },
    Condition {
        name: "site-entries",
        holds: "No door has opened without a grant since the last review.",
        next: "Clear up the mismatches in `holdfast sites reconcile SITE`, then sign `holdfast sites review SITE`.",
        test: Test::Provider(|facts| each_site(facts, |_| true, |site| entries(facts, site))),
    },
    Condition {
        name: "site-badges",
        holds: "No leaver has an open badge, and nobody else for longer than an hour after losing the grant.",
        next: "Register the badges. Disable those in `holdfast sites show SITE`, then close their entries.",
        test: Test::Cluster(badges),
    },
    Condition {
        name: "site-fire",
        holds: "Every server site has smoke sensors that report and are in range.",
        next: "Register a sensor with `quantity=smoke`, and send its readings.",
        test: Test::Provider(|facts| sensors(facts, &["smoke", "fire"])),
    },
    Condition {
        name: "site-water",
        holds: "Every server site has water sensors that report and are in range.",
        next: "Register a sensor with `quantity=water`, and send its readings.",
        test: Test::Provider(|facts| sensors(facts, &["water", "leak"])),
    },
    Condition {
        name: "site-power",
        holds: "Every server site has sensors of its power supply that report and are in range.",
        next: "Register the UPS as a sensor with `quantity=power`, and send its readings.",
        test: Test::Provider(|facts| sensors(facts, &["power", "ups", "battery", "voltage"])),
    },
    Condition {
        name: "site-climate",
        holds: "Every server site has sensors of its climate that report and are in range.",
        next: "Register a sensor with `quantity=temperature`, and send its readings.",
        test: Test::Provider(|facts| sensors(facts, &["temperature", "humidity"])),
    },
    Condition {
        name: "site-sensors",
        holds: "Every server site has the sensors that it lists, and all of them report and are in range.",
        next: "`holdfast sites show SITE` names the sensors that are silent or out of range.",
        test: Test::Provider(|facts| sensors(facts, &[])),
    },
    Condition {
        name: "server-disposal",
        holds: "Every node is a registered server, and no server was closed without evidence of its disposal.",
        next: "Register each node as a `server`. Attest `disposal` before you close its entry.",
        test: Test::Provider(disposal),
    },
    Condition {
        name: "erased-keys",
        holds: "Every node has destroyed the keys that opened erased data.",
        next: "Encrypt all nodes, run `holdfast keys destroy`, and follow it with `holdfast keys status`.",
        test: Test::Cluster(erased_keys),
    },
];

fn register<'a>(facts: &Facts<'a>) -> &'a Register {
    facts.control.register(TenantId::PLATFORM)
}

/// Tests the open sites that `filter` selects, and returns the worst finding. `test` returns `None` for a site that
/// passes.
fn each_site(
    facts: &Facts<'_>,
    only: fn(&RegisterEntry) -> bool,
    test: impl Fn(&RegisterEntry) -> ApiResult<Option<Finding>>,
) -> Finding {
    let sites: Vec<&Arc<RegisterEntry>> = register(facts).open_entries(SITE).filter(|site| only(site)).collect();
    let mut objections = Vec::new();
    for site in &sites {
        let found = test(site).unwrap_or_else(|_| Some(Finding::missing("its records cannot be read")));
        objections.extend(found.map(|one| Finding { detail: format!("{}: {}", site.content.id, one.detail), ..one }));
    }
    let ids: Vec<&str> = sites.iter().map(|site| site.content.id.as_str()).collect();
    match worst(objections) {
        Some(objection) => objection,
        None if ids.is_empty() => Finding::missing("no such site is registered"),
        None => Finding::passed(format!("holds for {}", ids.join(", "))),
    }
}

fn worst(objections: impl IntoIterator<Item = Finding>) -> Option<Finding> {
    objections.into_iter().min_by_key(|finding| finding.state != CheckState::Failed)
}

fn regions(facts: &Facts<'_>) -> Finding {
    let sites = || register(facts).open_entries(SITE).filter(|site| is_server(site) && site.is_valid(facts.now_ms));
    let names = facts.control.topology.cluster.regions.iter().map(|region| region.name.as_str());
    let lacking: Vec<&str> =
        names.filter(|name| !sites().any(|site| site.list("regions").any(|at| at == *name))).collect();
    match lacking.is_empty() {
        true => Finding::passed(format!("{} server sites", sites().count())),
        false => {
            let detail = format!("no valid server site names the region {}", lacking.join(", "));
            let has_ended =
                register(facts).entries_of_kind(SITE).any(|site| site.list("regions").any(|at| lacking.contains(&at)));
            if has_ended { Finding::failed(detail) } else { Finding::missing(detail) }
        }
    }
}

/// Data goes to a server site, and is read at a terminal site, as it does to a recipient in that country.
fn transfer(site: &RegisterEntry) -> Option<Finding> {
    let country = site.field("country");
    let is_assessed = !site.field("assessment_sha256").is_empty();
    match site.field("transfer_tool") {
        _ if country.is_empty() => Some(Finding::missing("it does not state its country")),
        _ if is_in_eea(country) => None,
        "" => Some(Finding::failed(format!("it is in {country}, outside the EEA, without a transfer safeguard"))),
        "adequacy" if has_adequacy_decision(country) => None,
        _ if is_assessed => None,
        "adequacy" => Some(Finding::failed(format!("no adequacy decision is known for {country}"))),
        _ => Some(Finding::failed(format!("it is in {country} without a transfer impact assessment"))),
    }
}

fn group(facts: &Facts<'_>, site: &RegisterEntry) -> Option<Finding> {
    let policy = facts.control.access.policy(TenantId::PLATFORM);
    let Some(group) = policy.groups.get(site.field("group")) else {
        return Some(Finding::missing("it names no group of the platform's access policy"));
    };
    let grants = roster::active(facts.control, site, facts.now_ms);
    let is_automatic = group.is_automatic || grants.iter().any(|access| access.is_automatic());
    is_automatic.then(|| Finding::failed("its group is granted without approvals"))
}

fn purposes(facts: &Facts<'_>, site: &RegisterEntry) -> Option<Finding> {
    let policy = facts.control.access.policy(TenantId::PLATFORM);
    let Some(known) = policy.groups.get(site.field("group")) else { return group(facts, site) };
    if known.purposes.is_empty() || known.purposes.iter().any(|one| !SERVER_PURPOSES.contains(&one.as_str())) {
        return Some(Finding::failed("its group can be requested for other purposes"));
    }
    let grants = roster::active(facts.control, site, facts.now_ms);
    let others = grants.iter().filter(|access| !roster::is_for(site, access)).count();
    (others > 0).then(|| Finding::failed(format!("{others} of its grants are for other purposes")))
}

fn factors(site: &RegisterEntry) -> Option<Finding> {
    match site.field("factors").parse::<f64>() {
        Ok(count) => (count < 2.0).then(|| Finding::failed("entry needs fewer than two factors")),
        Err(_) => Some(Finding::missing("it does not state its factors")),
    }
}

fn readers(facts: &Facts<'_>) -> Finding {
    let is_watched = |site: &RegisterEntry| is_server(site) || !site.field("reader_silence").is_empty();
    each_site(facts, is_watched, |site| {
        Ok(worst(watch::readers(facts.node, site, facts.now_ms)?.iter().filter_map(|one| fault("reader", one))))
    })
}

/// Tests the sensors of these quantities; without any, all sensors and the list of the site.
fn sensors(facts: &Facts<'_>, quantities: &[&str]) -> Finding {
    each_site(facts, is_server, |site| {
        let measures = |sensor: &SiteDevice, quantity: &str| sensor.quantity.as_deref() == Some(quantity);
        let mut sensors = watch::sensors(facts.node, register(facts), site, facts.now_ms)?;
        sensors.retain(|sensor| quantities.is_empty() || quantities.iter().any(|one| measures(sensor, one)));
        let mut objections: Vec<Finding> = sensors.iter().filter_map(|sensor| fault("sensor", sensor)).collect();
        for closed in register(facts).entries_of_kind(SENSOR).filter(|one| one.field("site") == site.content.id) {
            let is_sought = quantities.is_empty() || quantities.contains(&closed.field("quantity"));
            if is_sought && watch::is_closed_but_alarming(facts.node, closed, facts.now_ms)? {
                objections.push(Finding::failed(format!(
                    "the sensor {} is closed, and still reports a fault",
                    closed.content.id
                )));
            }
        }
        objections.extend(sensors.is_empty().then(|| Finding::missing("no such sensor is registered")));
        for listed in site.list("sensors").filter(|_| quantities.is_empty()) {
            if !sensors.iter().any(|sensor| sensor.name == listed || measures(sensor, &listed.to_lowercase())) {
                objections.push(Finding::missing(format!("no sensor is registered for {listed}")));
            }
        }
        Ok(worst(objections))
    })
}

fn fault(kind: &str, device: &SiteDevice) -> Option<Finding> {
    let name = &device.name;
    match device.state {
        SiteDeviceState::Ok if device.heard_ms.is_some_and(|ms| device.due_ms > ms.saturating_add(SILENCE_MS_MAX)) => {
            Some(Finding::failed(format!("a {kind} may be silent for more than a week")))
        }
        SiteDeviceState::Ok => None,
        SiteDeviceState::Waiting => Some(Finding::missing(format!("a {kind} has not reported yet"))),
        SiteDeviceState::Silent => Some(Finding::failed(format!("a {kind} is silent"))),
        SiteDeviceState::OutOfRange => Some(Finding::failed(format!("the {kind} {name} is out of range"))),
    }
}

fn entries(facts: &Facts<'_>, site: &RegisterEntry) -> ApiResult<Option<Finding>> {
    let mismatch = ledger::latest(facts.node, &ledger::mismatch(&site.content.id))?;
    let is_unreviewed = mismatch.is_some_and(|mismatch| mismatch.at_ms >= reviewed_until(site));
    Ok(is_unreviewed.then(|| Finding::failed("a door has opened without a grant, and nobody has reviewed that")))
}

fn badges(facts: &Facts<'_>) -> Finding {
    let register = register(facts);
    if register.open_entries(SITE).next().is_none() || register.entries_of_kind(BADGE).next().is_none() {
        return Finding::missing("no site with badges is registered");
    }
    let Ok((absences, _)) = Absences::read(facts.node, facts.control) else {
        return Finding::missing("the audit log cannot be read");
    };
    let roster = Roster { control: facts.control, absences: &absences };
    let all: Vec<_> =
        register.entries_of_kind(BADGE).filter_map(|badge| roster.revocation(badge, facts.now_ms)).collect();
    let overdue =
        all.iter().filter(|one| one.closed_ms.is_none() && (one.leaver || one.due_ms <= facts.now_ms)).count();
    let delays = all.iter().filter(|one| one.closed_ms.is_some()).map(|one| one.delay_ms);
    match (overdue, delays.max()) {
        (0, None) => Finding::passed("no badge is overdue, and none had to be closed so far"),
        (0, Some(ms)) => {
            Finding::passed(format!("no badge is overdue; the longest delay was {}", duration::format(ms)))
        }
        _ => Finding::failed(format!("{overdue} badges are overdue")),
    }
}

fn disposal(facts: &Facts<'_>) -> Finding {
    let closed: Vec<_> = register(facts).entries_of_kind("server").filter(|server| !server.is_open()).collect();
    if let Some(server) =
        closed.iter().find(|server| server.latest_evidence("disposal").is_none_or(|one| !one.is_passed))
    {
        return Finding::failed(format!(
            "the server {} was closed without evidence of its disposal",
            server.content.id
        ));
    }
    let mut nodes = facts.control.topology.cluster.regions.iter().flat_map(|region| &region.nodes);
    match nodes.find(|node| register(facts).open_entries("server").all(|server| server.field("node") != node.name)) {
        Some(node) => Finding::missing(format!("the node {} is no registered server", node.name)),
        None => Finding::passed(format!("{} servers were disposed of, each with evidence", closed.len())),
    }
}

fn erased_keys(facts: &Facts<'_>) -> Finding {
    let control = facts.control;
    let is_old = |at_ms: u64| at_ms.saturating_add(DESTRUCTION_MS) <= facts.now_ms;
    let pending = control.erasures_with_keys();
    if pending.iter().filter_map(|id| control.erasures.get(id)?.ended_ms).any(is_old) {
        return Finding::failed("keys that opened erased data still exist after 30 days");
    }
    let Some(rotation) = control.rotations.values().rfind(|rotation| rotation.destroys) else {
        return Finding::missing("no keys have been destroyed yet");
    };
    let mut nodes = established_nodes(&control.topology).into_iter();
    match nodes.find(|node| rotation.nodes.get(&node.id).is_none_or(|replaced| replaced.key.is_none())) {
        None => Finding::passed("every node has reported the last destruction of keys"),
        Some(node) if rotation.nodes.contains_key(&node.id) => {
            Finding::failed(format!("{} is not encrypted", node.name))
        }
        Some(node) => Finding::missing(format!("{} has not yet destroyed its keys", node.name)),
    }
}
