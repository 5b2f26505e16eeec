//! Finds correlations that can never fire: too few of their rules can match, the fields that they use do not exist, or
//! no number lies within their bounds.
//!
//! A feed is a rule that the correlation counts, and its slot is its number there. A term is a set of slots that is
//! enough to fire.

use super::catalog::{EventCatalog, has_field, schema_for};
use super::satisfiability::FindingKind;
use crate::rules::{Condition, CorrelationPlan, Feed, RuleIndex, RuleSet, WindowMeasure, is_within_bounds};
use crate::sigma::Bound;
use events::event::TENANT_FIELD;
use std::collections::BTreeSet;

/// Returns the findings about correlations, each with the correlation's index. `never_matches` has a flag for each
/// rule.
pub(super) fn correlation_findings(
    rules: &RuleSet,
    catalog: &EventCatalog,
    never_matches: &[bool],
) -> Vec<(usize, FindingKind)> {
    let mut findings = Vec::new();
    let mut never_fires: Vec<bool> = Vec::new();
    for (index, plan) in rules.correlations.iter().enumerate() {
        findings.extend(
            plan.alias_warnings.iter().map(|message| (index, FindingKind::OddAlias { message: message.clone() })),
        );
        let mut unknown = BTreeSet::new();
        // `matching` has the slots of rules that can match; `usable` has those whose events also have the fields.
        let mut usable = BTreeSet::new();
        let mut matching = BTreeSet::new();
        for feed in &plan.feeds {
            let matches = match feed.input {
                RuleIndex::Rule(rule) => !never_matches[rule],
                RuleIndex::Correlation(other) => !never_fires[other],
            };
            matching.extend(matches.then_some(feed.slot));
            let missing = unknown_fields(plan, feed, rules, catalog);
            usable.extend((matches && missing.is_empty()).then_some(feed.slot));
            unknown.extend(missing);
        }
        let has_solution = !matches!(&plan.condition, Condition::Window { measure, bounds } if !are_bounds_satisfiable(plan, *measure, bounds));
        let can_fire = has_solution && can_fire_with(plan, &usable);
        never_fires.push(!can_fire);
        findings.extend((!has_solution).then_some((index, FindingKind::EmptyBounds)));
        let has_enough_rules = can_fire_with(plan, &matching);
        findings.extend((has_solution && !has_enough_rules).then_some((index, FindingKind::NeverFed)));
        // Unknown fields are to blame only if the correlation could fire with them.
        let never = has_solution && has_enough_rules && !can_fire;
        findings.extend(unknown.into_iter().map(|field| (index, FindingKind::UnknownField { field, never })));
    }
    findings
}

/// Returns the fields that a correlation uses and that the rule's events do not have.
fn unknown_fields(plan: &CorrelationPlan, feed: &Feed, rules: &RuleSet, catalog: &EventCatalog) -> Vec<String> {
    // Windows of another correlation have the fields by which that one groups.
    let RuleIndex::Rule(rule) = feed.input else { return Vec::new() };
    let Some(schema) = schema_for(&rules.rules[rule], catalog) else { return Vec::new() };
    let fields = feed.group_fields.iter().chain(&feed.value_fields);
    let is_available = |names: &&Vec<String>| names.iter().any(|name| name == TENANT_FIELD || has_field(&schema, name));
    fields
        .filter(|names| !is_available(names) && plan.default_value(names).is_none())
        .map(|names| names.join(" or "))
        .collect()
}

/// Returns whether a correlation can fire if only the rules in these slots match.
fn can_fire_with(plan: &CorrelationPlan, usable: &BTreeSet<u32>) -> bool {
    let is_complete = |term: &[u32]| term.iter().all(|slot| usable.contains(slot));
    match &plan.condition {
        Condition::Distinct { at_least } if plan.counts_rules() => usable.len() >= *at_least as usize,
        Condition::Ordered { terms } | Condition::Unordered { terms } => terms.iter().any(|term| is_complete(term)),
        // At least one rule must match, because a group that was never seen has no window.
        Condition::Negation { terms, .. } => !usable.is_empty() && terms.iter().any(|term| is_complete(&term.positive)),
        Condition::Count { .. } | Condition::Distinct { .. } | Condition::Sum { .. } | Condition::Window { .. } => {
            !usable.is_empty()
        }
        Condition::FirstSeen | Condition::Overlap { .. } => !usable.is_empty(),
    }
}

/// Returns whether any possible value of a window's measure lies within the bounds.
fn are_bounds_satisfiable(plan: &CorrelationPlan, measure: WindowMeasure, bounds: &[Bound]) -> bool {
    let rule_count = plan.feeds.iter().map(|feed| feed.slot).collect::<BTreeSet<_>>().len() as f64;
    let (min, max, is_integer) = match measure {
        // A window begins with an event, so it has at least one.
        WindowMeasure::EventCount => (1.0, f64::INFINITY, true),
        WindowMeasure::DistinctCount if !plan.counts_rules() => (1.0, f64::INFINITY, true),
        WindowMeasure::DistinctCount => (1.0, rule_count, true),
        WindowMeasure::SequenceLength => (0.0, plan.slots.len() as f64, true),
        WindowMeasure::Share => (f64::MIN_POSITIVE, 100.0, false),
        WindowMeasure::Sum | WindowMeasure::Average | WindowMeasure::Percentile(_) => {
            (f64::NEG_INFINITY, f64::INFINITY, false)
        }
    };
    let mut points: Vec<f64> = bounds.iter().map(|bound| bound.value).chain([min, max]).collect();
    points.retain(|point| point.is_finite());
    points.sort_by(f64::total_cmp);
    // The result can change only at these points. It suffices to test them, their neighbours and values between them.
    let neighbours =
        points.iter().flat_map(|point| [point.floor() - 1.0, point.floor(), point.ceil(), point.ceil() + 1.0]);
    let between = points.windows(2).map(|pair| f64::midpoint(pair[0], pair[1]));
    let mut candidates: Vec<f64> = points.iter().copied().chain(neighbours).chain(between).collect();
    candidates.retain(|number| (min..=max).contains(number) && (!is_integer || number.fract() == 0.0));
    candidates.iter().any(|number| is_within_bounds(bounds, *number)) || points.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::load_texts;

    fn is_satisfiable(kind: &str, condition: &str) -> bool {
        let rule = |name: &str| {
            format!(
                "title: {name}\nname: {name}\nlogsource: {{}}\ndetection: {{s: {{f: {name}}}, condition: s}}\n---\n"
            )
        };
        let text = format!(
            "{}{}title: c\ncorrelation: {{type: {kind}, rules: [a, b], timespan: 1m, condition: {{{condition}}}}}\n",
            rule("a"),
            rule("b")
        );
        let (rules, errors) = load_texts(vec![("c.yml".to_owned(), text)]);
        assert!(errors.is_empty(), "{errors:?}");
        match &rules.correlations[0].condition {
            Condition::Window { measure, bounds } => are_bounds_satisfiable(&rules.correlations[0], *measure, bounds),
            _ => true,
        }
    }

    #[test]
    fn rule_check_detects_unsatisfiable_correlation_bounds() {
        for (kind, condition, expected) in [
            ("event_count", "gt: 5, lt: 3", false),
            ("event_count", "gt: 5, lt: 6", false),
            ("event_count", "gt: 5, lt: 7", true),
            ("event_count", "lt: 1", false),
            ("event_count", "lt: 2", true),
            ("event_count", "lt: 3, neq: 1", true),
            ("event_count", "lt: 3, gt: 0.5, neq: 1", true),
            ("event_count", "lt: 2, neq: 1", false),
            ("event_count", "eq: 2.5", false),
            ("event_count", "neq: 1", true),
            ("temporal", "lt: 5", true),
            ("temporal", "eq: 3", false),
            ("value_avg", "field: x, gt: 5, lt: 6", true),
            ("value_avg", "field: x, gt: 5, lt: 5", false),
            ("value_avg", "field: x, eq: 5, neq: 5", false),
            ("value_sum", "field: x, lt: -3", true),
            ("value_percentile", "field: x, gt: 100", false),
            ("value_percentile", "field: x, lt: 0.1", true),
        ] {
            assert_eq!(is_satisfiable(kind, condition), expected, "{kind} {condition}");
        }
    }
}
