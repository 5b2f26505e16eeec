//! Checks that an analysis is complete: it has a scope and flows, each asset a threat, and each high impact a measure.

use super::analysis::Bia;
use super::error::{BiaError, BiaViolation, Violations, to_line_errors};
use super::parse::parse_with_violations;
use super::references::violation_at;
use super::terms::SecurityProperty;
use std::collections::BTreeSet;

/// Parses an analysis that must be complete. `is_measure` returns whether an id is in the catalogue of measures.
///
/// # Errors
/// Returns all violations, sorted by line. A syntax error hides the others.
pub fn lint(text: &str, is_measure: impl Fn(&str) -> bool) -> Result<Bia, Vec<BiaError>> {
    let (bia, mut violations) = parse_with_violations(text);
    if let Some(bia) = bia {
        check_completeness(&bia, &mut violations);
        let controls = bia.measures.iter().flat_map(|measure| &measure.controls);
        violations.extend(
            controls.filter(|id| !is_measure(id.get_ref())).map(|id| violation_at(id, BiaViolation::UnknownMeasure)),
        );
        if violations.is_empty() {
            return Ok(bia);
        }
    }
    violations.sort_by_key(|(offset, _)| *offset);
    Err(to_line_errors(text, violations))
}

fn check_completeness(bia: &Bia, violations: &mut Violations) {
    let sections = [
        (bia.scope.description.trim().is_empty(), "a [scope] with a description"),
        (bia.assets.is_empty(), "an [[asset]]"),
        (bia.flows.is_empty(), "a [[flow]]"),
    ];
    violations.extend(
        sections
            .into_iter()
            .filter(|(is_missing, _)| *is_missing)
            .map(|(_, section)| (0, BiaViolation::MissingSection(section))),
    );
    let threatened = bia.threats.iter().flat_map(|threat| &threat.assets);
    let threatened: BTreeSet<&String> = threatened.map(|name| name.get_ref()).collect();
    let mut protected = BTreeSet::<(&String, SecurityProperty)>::new();
    for measure in bia.measures.iter().filter(|measure| !measure.controls.is_empty()) {
        protected.extend(measure.assets.iter().map(|name| (name.get_ref(), measure.impact)));
    }
    for asset in &bia.assets {
        let name = || Box::<str>::from(asset.name.as_str());
        if asset.owner.trim().is_empty() {
            violations.push((asset.offset, BiaViolation::NoOwner(name())));
        }
        if !threatened.contains(&asset.name) {
            violations.push((asset.offset, BiaViolation::NoThreat(name())));
        }
        let unprotected =
            asset.impacts.high_impact_properties().filter(|property| !protected.contains(&(&asset.name, *property)));
        violations.extend(unprotected.map(|property| (asset.offset, BiaViolation::NoMeasure(name(), property))));
    }
}
