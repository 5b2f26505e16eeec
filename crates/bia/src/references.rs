//! Checks the names of zones, flows and threats, and the names that they refer to.

use super::analysis::Bia;
use super::entries::{LINK, Name};
use super::error::{Rule, Violations};
use model::cluster::PROTECTED_ZONE;
use std::collections::BTreeSet;

pub(super) fn is_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(is_letter)
}

/// Returns a violation at the offset of `name`.
pub(super) fn at(name: &Name, rule: impl FnOnce(Box<str>) -> Rule) -> (usize, Rule) {
    (name.span().start, rule(name.get_ref().as_str().into()))
}

pub(super) fn check(bia: &Bia, found: &mut Violations) {
    let mut zones = defined("zone", bia.zones.iter().map(|zone| &zone.name), found);
    zones.insert(PROTECTED_ZONE);
    defined("flow", bia.flows.iter().map(|flow| &flow.name), found);
    defined("threat", bia.threats.iter().map(|threat| &threat.name), found);
    known("zone", bia.flows.iter().flat_map(|flow| [&flow.from, &flow.to]), &zones, found);
    let assets = bia.assets.iter().map(|asset| asset.name.as_str()).collect();
    known("asset", bia.flows.iter().flat_map(|flow| &flow.assets), &assets, found);
    known("asset", bia.threats.iter().flat_map(|threat| &threat.assets), &assets, found);
    known("asset", bia.measures.iter().flat_map(|measure| &measure.assets), &assets, found);
    let empty = bia.zones.iter().filter(|zone| zone.networks.is_empty() && zone.name.get_ref() != PROTECTED_ZONE);
    found.extend(empty.map(|zone| at(&zone.name, Rule::NoNetworks)));
    for flow in &bia.flows {
        if flow.port.is_none() && !flow.is_described() && (flow.is_inbound() || flow.is_outbound()) {
            found.push(at(&flow.name, Rule::NoPort));
        }
        if flow.service == LINK && !(flow.is_inbound() && flow.is_outbound()) {
            found.push(at(&flow.name, Rule::LinkZone));
        }
    }
    let tables = bia.assets.iter().flat_map(|asset| &asset.covers.tables);
    let malformed = tables.filter(|table| table.get_ref().split('/').count() != 2);
    found.extend(malformed.map(|table| at(table, Rule::TablePattern)));
}

/// Checks the names of a kind of entry, and returns them.
fn defined<'a>(kind: &'static str, names: impl Iterator<Item = &'a Name>, found: &mut Violations) -> BTreeSet<&'a str> {
    let mut all = BTreeSet::new();
    for name in names {
        if !all.insert(name.get_ref().as_str()) || !is_name(name.get_ref()) {
            found.push(at(name, |name| Rule::Name(kind, name)));
        }
    }
    all
}

fn known<'a>(kind: &'static str, names: impl Iterator<Item = &'a Name>, all: &BTreeSet<&str>, found: &mut Violations) {
    let unknown = names.filter(|name| !all.contains(name.get_ref().as_str()));
    found.extend(unknown.map(|name| at(name, |name| Rule::Unknown(kind, name))));
}
