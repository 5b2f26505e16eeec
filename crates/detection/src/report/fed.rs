//! Finds correlations that can never fire: too few of their rules can match, the fields that they use do not exist, or
//! no number lies within their bounds.
//!
//! A feed is a rule that the correlation counts, and its slot is its number there. A term is a set of slots that is
//! enough to fire.

use super::known::{Known, is_known, schema_of};
use super::never::FindingKind;
use crate::rules::{CorrelationPlan, Feed, Measure, Origin, RuleSet, Shape, within};
use crate::sigma::Bound;
use events::event::TENANT_FIELD;
use std::collections::BTreeSet;

/// Returns the findings about correlations, each with the correlation's index. `never_matches` has a flag for each
/// rule.
pub(super) fn findings(rules: &RuleSet, known: &Known, dead: &[bool]) -> Vec<(usize, FindingKind)> {
    let mut found = Vec::new();
    let mut dead_correlations: Vec<bool> = Vec::new();
    for (index, plan) in rules.correlations.iter().enumerate() {
        found.extend(plan.odd_aliases.iter().map(|why| (index, FindingKind::OddAlias { why: why.clone() })));
        let mut unknown = BTreeSet::new();
        // `matching` has the slots of rules that can match; `usable` has those whose events also have the fields.
        let mut live = BTreeSet::new();
        let mut matching = BTreeSet::new();
        for feed in &plan.feeds {
            let matches = match feed.origin {
                Origin::Rule(rule) => !dead[rule],
                Origin::Correlation(other) => !dead_correlations[other],
            };
            matching.extend(matches.then_some(feed.slot));
            let absent = unknown_fields(plan, feed, rules, known);
            live.extend((matches && absent.is_empty()).then_some(feed.slot));
            unknown.extend(absent);
        }
        let has_solution =
            !matches!(&plan.shape, Shape::Window { measure, bounds } if !is_possible(plan, *measure, bounds));
        let can_fire = has_solution && is_enough(plan, &live);
        dead_correlations.push(!can_fire);
        found.extend((!has_solution).then_some((index, FindingKind::EmptyBounds)));
        let is_fed = is_enough(plan, &matching);
        found.extend((has_solution && !is_fed).then_some((index, FindingKind::NeverFed)));
        // Unknown fields are to blame only if the correlation could fire with them.
        let never = has_solution && is_fed && !can_fire;
        found.extend(unknown.into_iter().map(|field| (index, FindingKind::UnknownField { field, never })));
    }
    found
}

/// Returns the fields that a correlation uses and that the rule's events do not have.
fn unknown_fields(plan: &CorrelationPlan, feed: &Feed, rules: &RuleSet, known: &Known) -> Vec<String> {
    // Windows of another correlation have the fields by which that one groups.
    let Origin::Rule(rule) = feed.origin else { return Vec::new() };
    let Some(schema) = schema_of(&rules.rules[rule], known) else { return Vec::new() };
    let fields = feed.group_fields.iter().chain(&feed.value_fields);
    let is_there = |names: &&Vec<String>| names.iter().any(|name| name == TENANT_FIELD || is_known(&schema, name));
    fields
        .filter(|names| !is_there(names) && plan.default_of(names).is_none())
        .map(|names| names.join(" or "))
        .collect()
}

/// Returns whether a correlation can fire if only the rules in these slots match.
fn is_enough(plan: &CorrelationPlan, live: &BTreeSet<u32>) -> bool {
    let all = |term: &[u32]| term.iter().all(|slot| live.contains(slot));
    match &plan.shape {
        Shape::Distinct { at_least } if plan.counts_rules() => live.len() >= *at_least as usize,
        Shape::Ordered { terms } | Shape::Either { terms } => terms.iter().any(|term| all(term)),
        // At least one rule must match, because a group that was never seen has no window.
        Shape::Absent { terms, .. } => !live.is_empty() && terms.iter().any(|term| all(&term.positive)),
        Shape::Count { .. } | Shape::Distinct { .. } | Shape::Sum { .. } | Shape::Window { .. } => !live.is_empty(),
        Shape::First | Shape::Overlap { .. } => !live.is_empty(),
    }
}

/// Returns whether any possible value of a window's measure lies within the bounds.
fn is_possible(plan: &CorrelationPlan, measure: Measure, bounds: &[Bound]) -> bool {
    let rules = plan.feeds.iter().map(|feed| feed.slot).collect::<BTreeSet<_>>().len() as f64;
    let (least, most, is_whole) = match measure {
        // A window begins with an event, so it has at least one.
        Measure::Events => (1.0, f64::INFINITY, true),
        Measure::Distinct if !plan.counts_rules() => (1.0, f64::INFINITY, true),
        Measure::Distinct => (1.0, rules, true),
        Measure::InOrder => (0.0, plan.slots.len() as f64, true),
        Measure::Share => (f64::MIN_POSITIVE, 100.0, false),
        Measure::Sum | Measure::Average | Measure::Percentile(_) => (f64::NEG_INFINITY, f64::INFINITY, false),
    };
    let mut points: Vec<f64> = bounds.iter().map(|bound| bound.value).chain([least, most]).collect();
    points.retain(|point| point.is_finite());
    points.sort_by(f64::total_cmp);
    // The result can change only at these points. It suffices to test them, their neighbours and values between them.
    let beside = points.iter().flat_map(|point| [point.floor() - 1.0, point.floor(), point.ceil(), point.ceil() + 1.0]);
    let between = points.windows(2).map(|pair| f64::midpoint(pair[0], pair[1]));
    let mut numbers: Vec<f64> = points.iter().copied().chain(beside).chain(between).collect();
    numbers.retain(|number| (least..=most).contains(number) && (!is_whole || number.fract() == 0.0));
    numbers.iter().any(|number| within(bounds, *number)) || points.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::load_texts;

    fn is_possible_of(kind: &str, condition: &str) -> bool {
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
        match &rules.correlations[0].shape {
            Shape::Window { measure, bounds } => is_possible(&rules.correlations[0], *measure, bounds),
            _ => true,
        }
    }

    #[test]
    fn bounds_that_no_number_meets_are_told_from_those_that_some_does() {
        for (kind, condition, expect) in [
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
            assert_eq!(is_possible_of(kind, condition), expect, "{kind} {condition}");
        }
    }
}
