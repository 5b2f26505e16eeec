//! Finds inactive rules: those that cannot match the arriving events, because their log source or a field is missing.

use super::catalog::EventCatalog;
use super::check::unknown_fields;
use super::check_correlation;
use super::satisfiability::{self, FindingKind, Satisfiability};
use crate::rules::RuleSet;
use crate::sigma::{LogSourceFilter, Rule, RuleHeader};
use std::collections::{BTreeMap, BTreeSet};

/// A rule or correlation that cannot match, with one reason. It may have several.
#[derive(Clone, Debug)]
pub struct InactiveRule<'a> {
    pub header: &'a RuleHeader,
    /// The log source that it reads.
    pub source: &'a LogSourceFilter,
    /// The fields that it needs and that those events do not have. Empty if the log source itself is missing.
    pub missing_fields: Vec<String>,
}

/// Returns the rules and correlations that cannot match any event of the catalog.
pub fn find_inactive_rules<'a>(rules: &'a RuleSet, catalog: &EventCatalog) -> Vec<InactiveRule<'a>> {
    let missing_by_rule: Vec<Option<Vec<String>>> =
        rules.rules().iter().map(|rule| required_missing_fields(rule, rules, catalog)).collect();
    let never_matches: Vec<bool> = missing_by_rule.iter().map(Option::is_some).collect();
    let mut inactive: Vec<InactiveRule<'a>> = Vec::new();
    for (rule, missing_fields) in rules.rules().iter().zip(missing_by_rule) {
        inactive.extend(missing_fields.map(|missing_fields| InactiveRule {
            header: &rule.header,
            source: &rule.source,
            missing_fields,
        }));
    }
    // The missing fields of each inactive correlation; none if it is inactive because its rules are.
    let mut inactive_correlations: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for (index, kind) in check_correlation::correlation_findings(rules, catalog, &never_matches) {
        match kind {
            FindingKind::NeverFed => inactive_correlations.entry(index).or_default().clear(),
            FindingKind::UnknownField { field, never: true } => {
                inactive_correlations.entry(index).or_default().push(field)
            }
            _ => {}
        }
    }
    let mut correlations: Vec<InactiveRule<'a>> = Vec::new();
    for (index, own_missing) in inactive_correlations {
        let header = &rules.correlations()[index].header;
        let mut reasons: BTreeSet<(&LogSourceFilter, Vec<String>)> = BTreeSet::new();
        for rule in rules.base_rules(&header.reference.id) {
            let inactive_rule = inactive.iter().find(|entry| std::ptr::eq(entry.header, &rule.header));
            let missing_fields = inactive_rule
                .map(|entry| entry.missing_fields.clone())
                .or_else(|| (!own_missing.is_empty()).then(|| own_missing.clone()));
            reasons.extend(missing_fields.map(|missing_fields| (&rule.source, missing_fields)));
        }
        correlations.extend(reasons.into_iter().map(|(source, missing_fields)| InactiveRule {
            header,
            source,
            missing_fields,
        }));
    }
    inactive.extend(correlations);
    inactive
}

/// Returns the missing fields that keep a rule from matching, or an empty list if its log source is missing. Returns
/// `None` if it can match.
fn required_missing_fields(rule: &Rule, rules: &RuleSet, catalog: &EventCatalog) -> Option<Vec<String>> {
    if !catalog.sources.iter().any(|source| rule.source.matches(source)) {
        return Some(Vec::new());
    }
    let can_match_without = |names: &[String]| {
        let missing = names.iter().filter_map(|name| rules.field_names().id(name)).collect();
        satisfiability::check_rule(rule, &missing) == Satisfiability::CanMatch
    };
    let unknown = unknown_fields(rule, rules, catalog);
    if unknown.is_empty() || can_match_without(&unknown) || !can_match_without(&[]) {
        return None;
    }
    // Fields that only exclude events are not to blame. If no single field is, the rule needs one of several.
    let needed: Vec<String> =
        unknown.iter().filter(|name| !can_match_without(std::slice::from_ref(*name))).cloned().collect();
    Some(if needed.is_empty() { unknown } else { needed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::load_texts;
    use events::LogSource;

    const RULES: &str = "\
{title: fed, logsource: {product: p}, detection: {s: {a: 1}, f: {gone: 1}, condition: s and not f}}
---
{title: needs, logsource: {product: p}, detection: {s: {a: 1, b: 1}, f: {gone: 1}, condition: s and not f}}
---
{title: either, logsource: {product: p}, detection: {s: [{b: 1}, {c: 1}], condition: s}}
---
{title: silent, name: silent, logsource: {product: q}, detection: {s: {a: 1}, condition: s}}
---
{title: counted, name: counted, logsource: {product: p}, detection: {s: {a: 2}, condition: s}}
---
{title: starved, correlation: {type: event_count, rules: [silent], group-by: [a], timespan: 1m, condition: {gte: 2}}}
---
{title: keyless, correlation: {type: event_count, rules: [counted], group-by: [k], timespan: 1m, condition: {gte: 2}}}
";

    #[test]
    fn inactive_rules_are_reported_with_missing_source_or_fields() {
        let (rules, errors) = load_texts(vec![("rules.yml".to_owned(), RULES.to_owned())]);
        assert!(errors.is_empty(), "{errors:?}");
        let source = LogSource { product: Some("p".into()), ..LogSource::default() };
        let samples = vec![(source.clone(), BTreeSet::from(["a".to_owned()]))];
        let catalog = EventCatalog { sources: vec![source], schemas: Vec::new(), samples };
        let describe = |entry: &InactiveRule<'_>| {
            let product = entry.source.product.as_deref().unwrap();
            format!("{} {product} [{}]", entry.header.reference.title, entry.missing_fields.join(" "))
        };
        let mut actual: Vec<String> = find_inactive_rules(&rules, &catalog).iter().map(describe).collect();
        actual.sort();
        assert_eq!(actual, ["either p [b c]", "keyless p [k]", "needs p [b]", "silent q []", "starved q []"]);
    }
}
