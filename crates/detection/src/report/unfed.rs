//! Finds inactive rules: those that cannot match the arriving events, because their log source or a field is missing.

use super::check::unknown_fields;
use super::fed;
use super::known::Known;
use super::never::{self, FindingKind, Verdict};
use crate::rules::RuleSet;
use crate::sigma::{Header, LogSourceFilter, Rule};
use std::collections::{BTreeMap, BTreeSet};

/// A rule or correlation that cannot match, with one reason. It may have several.
#[derive(Clone, Debug)]
pub struct Unfed<'a> {
    pub header: &'a Header,
    /// The log source that it reads.
    pub source: &'a LogSourceFilter,
    /// The fields that it needs and that those events do not have. Empty if the log source itself is missing.
    pub fields: Vec<String>,
}

/// Returns the rules and correlations that cannot match any event of the catalog.
pub fn unfed<'a>(rules: &'a RuleSet, known: &Known) -> Vec<Unfed<'a>> {
    let lacks: Vec<Option<Vec<String>>> = rules.rules().iter().map(|rule| lack(rule, rules, known)).collect();
    let dead: Vec<bool> = lacks.iter().map(Option::is_some).collect();
    let mut found: Vec<Unfed<'a>> = Vec::new();
    for (rule, fields) in rules.rules().iter().zip(lacks) {
        found.extend(fields.map(|fields| Unfed { header: &rule.header, source: &rule.source, fields }));
    }
    // The missing fields of each inactive correlation; none if it is inactive because its rules are.
    let mut starved: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for (index, kind) in fed::findings(rules, known, &dead) {
        match kind {
            FindingKind::NeverFed => starved.entry(index).or_default().clear(),
            FindingKind::UnknownField { field, never: true } => starved.entry(index).or_default().push(field),
            _ => {}
        }
    }
    let mut correlations: Vec<Unfed<'a>> = Vec::new();
    for (index, own) in starved {
        let header = &rules.correlations()[index].header;
        let mut reasons: BTreeSet<(&LogSourceFilter, Vec<String>)> = BTreeSet::new();
        for rule in rules.made_of(&header.reference.id) {
            let of_rule = found.iter().find(|one| std::ptr::eq(one.header, &rule.header));
            let fields = of_rule.map(|one| one.fields.clone()).or_else(|| (!own.is_empty()).then(|| own.clone()));
            reasons.extend(fields.map(|fields| (&rule.source, fields)));
        }
        correlations.extend(reasons.into_iter().map(|(source, fields)| Unfed { header, source, fields }));
    }
    found.extend(correlations);
    found
}

/// Returns the missing fields that keep a rule from matching, or an empty list if its log source is missing. Returns
/// `None` if it can match.
fn lack(rule: &Rule, rules: &RuleSet, known: &Known) -> Option<Vec<String>> {
    if !known.sources.iter().any(|source| rule.source.admits(source)) {
        return Some(Vec::new());
    }
    let can_match_without = |names: &[String]| {
        let absent = names.iter().filter_map(|name| rules.names().id(name)).collect();
        never::verdict(rule, &absent) == Verdict::CanMatch
    };
    let unknown = unknown_fields(rule, rules, known);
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
    fn a_rule_is_reported_with_the_log_source_or_the_fields_that_it_lacks() {
        let (rules, errors) = load_texts(vec![("rules.yml".to_owned(), RULES.to_owned())]);
        assert!(errors.is_empty(), "{errors:?}");
        let source = LogSource { product: Some("p".into()), ..LogSource::default() };
        let samples = vec![(source.clone(), BTreeSet::from(["a".to_owned()]))];
        let known = Known { sources: vec![source], schemas: Vec::new(), samples };
        let line = |one: &Unfed<'_>| {
            let product = one.source.product.as_deref().unwrap();
            format!("{} {product} [{}]", one.header.reference.title, one.fields.join(" "))
        };
        let mut found: Vec<String> = unfed(&rules, &known).iter().map(line).collect();
        found.sort();
        assert_eq!(found, ["either p [b c]", "keyless p [k]", "needs p [b]", "silent q []", "starved q []"]);
    }
}
