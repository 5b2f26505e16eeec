//! Checks that an analysis is complete: it has a scope and flows, each asset a threat, and each high impact a measure.

use super::analysis::Bia;
use super::error::{BiaError, Rule, Violations, located};
use super::parse::read;
use super::references::at;
use super::terms::Property;
use std::collections::BTreeSet;

/// Parses an analysis that must be complete. `is_measure` returns whether an id is in the catalogue of measures.
///
/// # Errors
/// Returns all violations, sorted by line. A syntax error hides the others.
pub fn lint(text: &str, is_measure: impl Fn(&str) -> bool) -> Result<Bia, Vec<BiaError>> {
    let (bia, mut found) = read(text);
    if let Some(bia) = bia {
        gaps(&bia, &mut found);
        let controls = bia.measures.iter().flat_map(|measure| &measure.controls);
        found.extend(controls.filter(|id| !is_measure(id.get_ref())).map(|id| at(id, Rule::MeasureUnknown)));
        if found.is_empty() {
            return Ok(bia);
        }
    }
    found.sort_by_key(|(offset, _)| *offset);
    Err(located(text, found))
}

fn gaps(bia: &Bia, found: &mut Violations) {
    let parts = [
        (bia.scope.description.trim().is_empty(), "a [scope] with a description"),
        (bia.assets.is_empty(), "an [[asset]]"),
        (bia.flows.is_empty(), "a [[flow]]"),
    ];
    found.extend(parts.into_iter().filter(|(is_lacking, _)| *is_lacking).map(|(_, part)| (0, Rule::Lacks(part))));
    let threatened = bia.threats.iter().flat_map(|threat| &threat.assets);
    let threatened: BTreeSet<&String> = threatened.map(|name| name.get_ref()).collect();
    let mut protected = BTreeSet::<(&String, Property)>::new();
    for measure in bia.measures.iter().filter(|measure| !measure.controls.is_empty()) {
        protected.extend(measure.assets.iter().map(|name| (name.get_ref(), measure.impact)));
    }
    for asset in &bia.assets {
        let name = || Box::<str>::from(asset.name.as_str());
        if asset.owner.trim().is_empty() {
            found.push((asset.offset, Rule::NoOwner(name())));
        }
        if !threatened.contains(&asset.name) {
            found.push((asset.offset, Rule::NoThreat(name())));
        }
        let open = asset.impacts.high().filter(|property| !protected.contains(&(&asset.name, *property)));
        found.extend(open.map(|property| (asset.offset, Rule::NoMeasure(name(), property))));
    }
}
