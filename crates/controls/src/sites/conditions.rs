//! The conditions on sites and on the disposal of servers. Tenants read the findings of a `ConditionTest::Cluster`.

use super::absence::Absences;
use super::review::reviewed_until_ms;
use super::roster::{self, BADGE, Roster, SENSOR, SERVER_PURPOSES, SITE, is_server_site};
use super::{devices, ledger};
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding, established_nodes};
use crate::types::{CheckState, SiteDevice, SiteDeviceState};
use api::ApiResult;
use machine::control::transfer::{has_adequacy_decision, is_in_eea};
use model::TenantId;
use model::duration::{self, DAY_MS};
use model::register::{Register, RegisterEntry};
use std::sync::Arc;

/// The time within which the keys of an erasure have to be destroyed.
const KEY_DESTRUCTION_MS_MAX: u64 = 30 * DAY_MS;

/// The longest silence that a device may be allowed, and still count as watched.
const SILENCE_MS_MAX: u64 = 7 * DAY_MS;

pub(crate) const CONDITIONS: &[Condition] = &[
    Condition {
        name: "site-regions",
        claim: "Every region of the cluster is at a registered server site.",
        remedy: "Register each site: `holdfast registers put site ID type=server regions=REGION …`.",
        test: ConditionTest::Cluster(check_regions),
    },
    Condition {
        name: "site-transfers",
        claim: "Every site outside the EEA has an adequacy decision, or clauses or rules with an assessment.",
        remedy: "Set each site's `country`, and outside the EEA `transfer_tool` and `assessment_sha256`.",
        test: ConditionTest::Provider(|ctx| check_sites(ctx, |_| true, |site| Ok(check_transfer(site)))),
    },
    Condition {
        name: "site-groups",
        claim: "Every site names an access group that is granted only with approvals.",
        remedy: "Add a group that is not automatic to the platform's access policy, and name it in the site's `group`.",
        test: ConditionTest::Provider(|ctx| check_sites(ctx, |_| true, |site| Ok(check_group(ctx, site)))),
    },
    Condition {
        name: "site-purposes",
        claim: "Entry to server sites is granted only for maintenance and emergencies.",
        remedy: "Limit the group's `purposes` to maintenance and emergency, and revoke its other grants.",
        test: ConditionTest::Provider(|ctx| check_sites(ctx, is_server_site, |site| Ok(check_purposes(ctx, site)))),
    },
    Condition {
        name: "site-factors",
        claim: "Every server site states at least two factors for entry.",
        remedy: "Fit a second factor to the doors, and state the number in the site's `factors`.",
        test: ConditionTest::Provider(|ctx| check_sites(ctx, is_server_site, |site| Ok(check_factors(site)))),
    },
    Condition {
        name: "site-readers",
        claim: "The badge readers of every site have reported within the time that it allows.",
        remedy: "Send the readers' events to the platform; `holdfast sites show SITE` names the silent ones.",
        test: ConditionTest::Provider(check_readers),
    },
    Condition {
        name: "site-entries",
        claim: "No door has opened without a grant since the last review.",
        remedy: "Clear up the mismatches in `holdfast sites reconcile SITE`, then sign `holdfast sites review SITE`.",
        test: ConditionTest::Provider(|ctx| check_sites(ctx, |_| true, |site| check_entries(ctx, site))),
    },
    Condition {
        name: "site-badges",
        claim: "No leaver has an open badge, and nobody else for longer than an hour after losing the grant.",
        remedy: "Register the badges. Disable those in `holdfast sites show SITE`, then close their entries.",
        test: ConditionTest::Cluster(check_badges),
    },
    Condition {
        name: "site-fire",
        claim: "Every server site has smoke sensors that report and are in range.",
        remedy: "Register a sensor with `quantity=smoke`, and send its readings.",
        test: ConditionTest::Provider(|ctx| check_sensors(ctx, &["smoke", "fire"])),
    },
    Condition {
        name: "site-water",
        claim: "Every server site has water sensors that report and are in range.",
        remedy: "Register a sensor with `quantity=water`, and send its readings.",
        test: ConditionTest::Provider(|ctx| check_sensors(ctx, &["water", "leak"])),
    },
    Condition {
        name: "site-power",
        claim: "Every server site has sensors of its power supply that report and are in range.",
        remedy: "Register the UPS as a sensor with `quantity=power`, and send its readings.",
        test: ConditionTest::Provider(|ctx| check_sensors(ctx, &["power", "ups", "battery", "voltage"])),
    },
    Condition {
        name: "site-climate",
        claim: "Every server site has sensors of its climate that report and are in range.",
        remedy: "Register a sensor with `quantity=temperature`, and send its readings.",
        test: ConditionTest::Provider(|ctx| check_sensors(ctx, &["temperature", "humidity"])),
    },
    Condition {
        name: "site-sensors",
        claim: "Every server site has the sensors that it lists, and all of them report and are in range.",
        remedy: "`holdfast sites show SITE` names the sensors that are silent or out of range.",
        test: ConditionTest::Provider(|ctx| check_sensors(ctx, &[])),
    },
    Condition {
        name: "server-disposal",
        claim: "Every node is a registered server, and no server was closed without evidence of its disposal.",
        remedy: "Register each node as a `server`. Attest `disposal` before you close its entry.",
        test: ConditionTest::Provider(check_disposal),
    },
    Condition {
        name: "erased-keys",
        claim: "Every node has destroyed the keys that opened erased data.",
        remedy: "Encrypt all nodes, run `holdfast keys destroy`, and follow it with `holdfast keys status`.",
        test: ConditionTest::Cluster(check_erased_keys),
    },
];

fn platform_register<'a>(ctx: &AssessmentContext<'a>) -> &'a Register {
    ctx.control.register(TenantId::PLATFORM)
}

/// Tests the open sites that `filter` selects, and returns the worst finding. `test` returns `None` for a site that
/// passes.
fn check_sites(
    ctx: &AssessmentContext<'_>,
    filter: fn(&RegisterEntry) -> bool,
    test: impl Fn(&RegisterEntry) -> ApiResult<Option<Finding>>,
) -> Finding {
    let sites: Vec<&Arc<RegisterEntry>> =
        platform_register(ctx).open_entries(SITE).filter(|site| filter(site)).collect();
    let mut findings = Vec::new();
    for site in &sites {
        let result = test(site).unwrap_or_else(|_| Some(Finding::missing("its records cannot be read")));
        findings.extend(
            result.map(|finding| Finding { detail: format!("{}: {}", site.content.id, finding.detail), ..finding }),
        );
    }
    let ids: Vec<&str> = sites.iter().map(|site| site.content.id.as_str()).collect();
    match worst_finding(findings) {
        Some(finding) => finding,
        None if ids.is_empty() => Finding::missing("no such site is registered"),
        None => Finding::passed(format!("holds for {}", ids.join(", "))),
    }
}

fn worst_finding(findings: impl IntoIterator<Item = Finding>) -> Option<Finding> {
    findings.into_iter().min_by_key(|finding| finding.state != CheckState::Failed)
}

fn check_regions(ctx: &AssessmentContext<'_>) -> Finding {
    let sites =
        || platform_register(ctx).open_entries(SITE).filter(|site| is_server_site(site) && site.is_valid(ctx.now_ms));
    let names = ctx.control.topology.cluster.regions.iter().map(|region| region.name.as_str());
    let missing: Vec<&str> =
        names.filter(|name| !sites().any(|site| site.list("regions").any(|listed| listed == *name))).collect();
    match missing.is_empty() {
        true => Finding::passed(format!("{} server sites", sites().count())),
        false => {
            let detail = format!("no valid server site names the region {}", missing.join(", "));
            let has_ended = platform_register(ctx)
                .entries_of_kind(SITE)
                .any(|site| site.list("regions").any(|listed| missing.contains(&listed)));
            if has_ended { Finding::failed(detail) } else { Finding::missing(detail) }
        }
    }
}

/// Storing data at a server site, or reading it at a terminal site, counts as a transfer to a recipient in the site's
/// country.
fn check_transfer(site: &RegisterEntry) -> Option<Finding> {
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

fn check_group(ctx: &AssessmentContext<'_>, site: &RegisterEntry) -> Option<Finding> {
    let policy = ctx.control.access.policy(TenantId::PLATFORM);
    let Some(group) = policy.groups.get(site.field("group")) else {
        return Some(Finding::missing("it names no group of the platform's access policy"));
    };
    let grants = roster::active_grants(ctx.control, site, ctx.now_ms);
    let is_automatic = group.is_automatic || grants.iter().any(|grant| grant.is_automatic());
    is_automatic.then(|| Finding::failed("its group is granted without approvals"))
}

fn check_purposes(ctx: &AssessmentContext<'_>, site: &RegisterEntry) -> Option<Finding> {
    let policy = ctx.control.access.policy(TenantId::PLATFORM);
    let Some(group) = policy.groups.get(site.field("group")) else { return check_group(ctx, site) };
    if group.purposes.is_empty() || group.purposes.iter().any(|purpose| !SERVER_PURPOSES.contains(&purpose.as_str())) {
        return Some(Finding::failed("its group can be requested for other purposes"));
    }
    let grants = roster::active_grants(ctx.control, site, ctx.now_ms);
    let others = grants.iter().filter(|grant| !roster::purpose_opens_site(site, grant)).count();
    (others > 0).then(|| Finding::failed(format!("{others} of its grants are for other purposes")))
}

fn check_factors(site: &RegisterEntry) -> Option<Finding> {
    match site.field("factors").parse::<f64>() {
        Ok(count) => (count < 2.0).then(|| Finding::failed("entry needs fewer than two factors")),
        Err(_) => Some(Finding::missing("it does not state its factors")),
    }
}

fn check_readers(ctx: &AssessmentContext<'_>) -> Finding {
    let is_watched = |site: &RegisterEntry| is_server_site(site) || !site.field("reader_silence").is_empty();
    check_sites(ctx, is_watched, |site| {
        Ok(worst_finding(
            devices::reader_states(ctx.node, site, ctx.now_ms)?
                .iter()
                .filter_map(|reader| check_device("reader", reader)),
        ))
    })
}

/// Tests the sensors of these quantities; without any, all sensors and the list of the site.
fn check_sensors(ctx: &AssessmentContext<'_>, quantities: &[&str]) -> Finding {
    check_sites(ctx, is_server_site, |site| {
        let measures = |sensor: &SiteDevice, quantity: &str| sensor.quantity.as_deref() == Some(quantity);
        let mut sensors = devices::sensor_states(ctx.node, platform_register(ctx), site, ctx.now_ms)?;
        sensors.retain(|sensor| quantities.is_empty() || quantities.iter().any(|item| measures(sensor, item)));
        let mut findings: Vec<Finding> = sensors.iter().filter_map(|sensor| check_device("sensor", sensor)).collect();
        for closed in
            platform_register(ctx).entries_of_kind(SENSOR).filter(|item| item.field("site") == site.content.id)
        {
            let is_selected = quantities.is_empty() || quantities.contains(&closed.field("quantity"));
            if is_selected && devices::is_closed_but_alarming(ctx.node, closed, ctx.now_ms)? {
                findings.push(Finding::failed(format!(
                    "the sensor {} is closed, and still reports a fault",
                    closed.content.id
                )));
            }
        }
        findings.extend(sensors.is_empty().then(|| Finding::missing("no such sensor is registered")));
        for listed in site.list("sensors").filter(|_| quantities.is_empty()) {
            if !sensors.iter().any(|sensor| sensor.name == listed || measures(sensor, &listed.to_lowercase())) {
                findings.push(Finding::missing(format!("no sensor is registered for {listed}")));
            }
        }
        Ok(worst_finding(findings))
    })
}

fn check_device(kind: &str, device: &SiteDevice) -> Option<Finding> {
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

fn check_entries(ctx: &AssessmentContext<'_>, site: &RegisterEntry) -> ApiResult<Option<Finding>> {
    let mismatch = ledger::load_latest(ctx.node, &ledger::mismatch_key(&site.content.id))?;
    let is_unreviewed = mismatch.is_some_and(|mismatch| mismatch.at_ms >= reviewed_until_ms(site));
    Ok(is_unreviewed.then(|| Finding::failed("a door has opened without a grant, and nobody has reviewed that")))
}

fn check_badges(ctx: &AssessmentContext<'_>) -> Finding {
    let register = platform_register(ctx);
    if register.open_entries(SITE).next().is_none() || register.entries_of_kind(BADGE).next().is_none() {
        return Finding::missing("no site with badges is registered");
    }
    let Ok((absences, _)) = Absences::load(ctx.node, ctx.control) else {
        return Finding::missing("the audit log cannot be read");
    };
    let roster = Roster { control: ctx.control, absences: &absences };
    let revocations: Vec<_> =
        register.entries_of_kind(BADGE).filter_map(|badge| roster.revocation(badge, ctx.now_ms)).collect();
    let overdue = revocations
        .iter()
        .filter(|revocation| revocation.closed_ms.is_none() && (revocation.leaver || revocation.due_ms <= ctx.now_ms))
        .count();
    let delays =
        revocations.iter().filter(|revocation| revocation.closed_ms.is_some()).map(|revocation| revocation.delay_ms);
    match (overdue, delays.max()) {
        (0, None) => Finding::passed("no badge is overdue, and none had to be closed so far"),
        (0, Some(ms)) => {
            Finding::passed(format!("no badge is overdue; the longest delay was {}", duration::format(ms)))
        }
        _ => Finding::failed(format!("{overdue} badges are overdue")),
    }
}

fn check_disposal(ctx: &AssessmentContext<'_>) -> Finding {
    let closed: Vec<_> = platform_register(ctx).entries_of_kind("server").filter(|server| !server.is_open()).collect();
    if let Some(server) =
        closed.iter().find(|server| server.latest_evidence("disposal").is_none_or(|evidence| !evidence.is_passed))
    {
        return Finding::failed(format!(
            "the server {} was closed without evidence of its disposal",
            server.content.id
        ));
    }
    let mut nodes = ctx.control.topology.cluster.regions.iter().flat_map(|region| &region.nodes);
    match nodes
        .find(|node| platform_register(ctx).open_entries("server").all(|server| server.field("node") != node.name))
    {
        Some(node) => Finding::missing(format!("the node {} is no registered server", node.name)),
        None => Finding::passed(format!("{} servers were disposed of, each with evidence", closed.len())),
    }
}

fn check_erased_keys(ctx: &AssessmentContext<'_>) -> Finding {
    let control = ctx.control;
    let is_old = |at_ms: u64| at_ms.saturating_add(KEY_DESTRUCTION_MS_MAX) <= ctx.now_ms;
    let pending = control.erasures_awaiting_key_destruction();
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
