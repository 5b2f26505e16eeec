//! Checks the names of zones, flows and threats, and the names that they refer to.

use super::analysis::Bia;
use super::entries::{LINK_SERVICE, SpannedName};
use super::error::{BiaViolation, Violations};
use model::cluster::PROTECTED_ZONE;
use std::collections::BTreeSet;

pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns a violation at the offset of `name`.
pub(super) fn violation_at(
    name: &SpannedName,
    to_violation: impl FnOnce(Box<str>) -> BiaViolation,
) -> (usize, BiaViolation) {
    (name.span().start, to_violation(name.get_ref().as_str().into()))
}

pub(super) fn check_references(bia: &Bia, violations: &mut Violations) {
    let mut zones = check_definitions("zone", bia.zones.iter().map(|zone| &zone.name), violations);
    zones.insert(PROTECTED_ZONE);
    check_definitions("flow", bia.flows.iter().map(|flow| &flow.name), violations);
    check_definitions("threat", bia.threats.iter().map(|threat| &threat.name), violations);
    check_defined("zone", bia.flows.iter().flat_map(|flow| [&flow.from, &flow.to]), &zones, violations);
    let assets = bia.assets.iter().map(|asset| asset.name.as_str()).collect();
    check_defined("asset", bia.flows.iter().flat_map(|flow| &flow.assets), &assets, violations);
    check_defined("asset", bia.threats.iter().flat_map(|threat| &threat.assets), &assets, violations);
    check_defined("asset", bia.measures.iter().flat_map(|measure| &measure.assets), &assets, violations);
    let empty = bia.zones.iter().filter(|zone| zone.networks.is_empty() && zone.name.get_ref() != PROTECTED_ZONE);
    violations.extend(empty.map(|zone| violation_at(&zone.name, BiaViolation::NoNetworks)));
    for flow in &bia.flows {
        if flow.port.is_none() && !flow.has_default_port() && (flow.is_inbound() || flow.is_outbound()) {
            violations.push(violation_at(&flow.name, BiaViolation::NoPort));
        }
        if flow.service == LINK_SERVICE && !(flow.is_inbound() && flow.is_outbound()) {
            violations.push(violation_at(&flow.name, BiaViolation::LinkOutsideProtectedZone));
        }
    }
    let tables = bia.assets.iter().flat_map(|asset| &asset.covers.tables);
    let malformed = tables.filter(|table| table.get_ref().split('/').count() != 2);
    violations.extend(malformed.map(|table| violation_at(table, BiaViolation::InvalidTablePattern)));
}

/// Checks the names of a kind of entry, and returns them.
fn check_definitions<'a>(
    kind: &'static str,
    names: impl Iterator<Item = &'a SpannedName>,
    violations: &mut Violations,
) -> BTreeSet<&'a str> {
    let mut defined_names = BTreeSet::new();
    for name in names {
        if !defined_names.insert(name.get_ref().as_str()) || !is_valid_name(name.get_ref()) {
            violations.push(violation_at(name, |name| BiaViolation::InvalidName(kind, name)));
        }
    }
    defined_names
}

fn check_defined<'a>(
    kind: &'static str,
    names: impl Iterator<Item = &'a SpannedName>,
    defined_names: &BTreeSet<&str>,
    violations: &mut Violations,
) {
    let unknown = names.filter(|name| !defined_names.contains(name.get_ref().as_str()));
    violations.extend(unknown.map(|name| violation_at(name, |name| BiaViolation::UnknownReference(kind, name))));
}
