//! The condition of a correlation, compiled from its rule.
//!
//! A condition that more events can only satisfy, never falsify, is *eager*: it is reported as soon as it holds. All
//! others are *on-close*: a window is evaluated once the watermark has passed its end. Conditions over rules are put in
//! disjunctive normal form: a list of terms, of which one must hold. A term names rules by slot, their number in the
//! correlation.
//!
//! Invariant: a compiled condition has at most `TERMS_MAX` terms; a rule that needs more is refused.

use crate::sigma::{Aggregate, Bound, Comparison, CorrelationKind, RuleErrorKind, RuleExpression};
use std::collections::BTreeSet;

/// The maximum number of terms of a condition.
const TERMS_MAX: usize = 1_024;
/// The number of fixed-point units in 1. Sums in these units are exact in any order.
const FIXED_POINT_SCALE: f64 = 1e6;

/// The condition of a correlation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Condition {
    /// A minimum number of events.
    Count { at_least: u32 },
    /// A minimum number of distinct values or rules.
    Distinct { at_least: u32 },
    /// All rules of one of these terms, in order.
    Ordered { terms: Vec<Vec<u32>> },
    /// All rules of one of these terms, in any order.
    Unordered { terms: Vec<Vec<u32>> },
    /// A minimum sum of values, in fixed-point units.
    Sum { at_least: i128 },
    /// A measure of a whole window that lies within bounds.
    Window { measure: WindowMeasure, bounds: Vec<Bound> },
    /// All positive rules of one of these terms, and none of its negated rules.
    Negation { terms: Vec<Term>, ordered: bool },
    /// An entry without another in the timespan before it.
    FirstSeen,
    /// A minimum number of overlapping intervals. An entry's value is the start of an interval, and its time the end.
    Overlap { at_least: u32 },
}

/// The quantity by which a window is evaluated.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum WindowMeasure {
    /// The number of entries.
    EventCount,
    /// The number of distinct values or rules.
    DistinctCount,
    /// The length of the longest sequence of rules in their order.
    SequenceLength,
    Sum,
    Average,
    /// The value at the given percentile, by nearest rank.
    Percentile(f64),
    /// The percentage of entries that have the same value, for each value.
    Share,
}

/// A conjunction: the slots of rules that must match and of rules that must not, in the order of the list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    pub(crate) positive: Vec<u32>,
    pub(crate) negative: Vec<u32>,
}

/// Converts a number into fixed-point units.
pub(crate) fn to_fixed(value: f64) -> i128 {
    // The clamp keeps every possible sum within the range.
    (value * FIXED_POINT_SCALE).round().clamp(-1e30, 1e30) as i128
}

/// Converts fixed-point units into a number.
pub(crate) fn from_fixed(units: i128) -> f64 {
    units as f64 / FIXED_POINT_SCALE
}

impl Condition {
    /// Compiles the condition of a correlation. `slots` holds the number of each rule in the list.
    pub(crate) fn compile(kind: &CorrelationKind, slots: &[u32]) -> Result<Self, RuleErrorKind> {
        Ok(match kind {
            CorrelationKind::EventCount { at_least } => Self::Count { at_least: *at_least },
            CorrelationKind::ValueCount { at_least, .. } | CorrelationKind::Temporal { at_least } => {
                Self::Distinct { at_least: *at_least }
            }
            CorrelationKind::TemporalOrdered { at_least } => {
                Self::Ordered { terms: combinations(slots, *at_least as usize)? }
            }
            CorrelationKind::BoundedRuleCount { ordered, bounds } => {
                let measure = if *ordered { WindowMeasure::SequenceLength } else { WindowMeasure::DistinctCount };
                Self::Window { measure, bounds: bounds.clone() }
            }
            CorrelationKind::BoundedCount { fields, bounds } => {
                let measure = if fields.is_empty() { WindowMeasure::EventCount } else { WindowMeasure::DistinctCount };
                Self::Window { measure, bounds: bounds.clone() }
            }
            CorrelationKind::Aggregation { aggregate, bounds, .. } => compile_aggregate(*aggregate, bounds),
            CorrelationKind::Expression { condition, ordered } => compile_expression(condition, *ordered, slots)?,
            CorrelationKind::FirstSeen => Self::FirstSeen,
            CorrelationKind::Overlap { at_least, .. } => Self::Overlap { at_least: *at_least },
        })
    }

    /// Returns whether windows are evaluated only after the watermark has passed their end.
    pub(crate) fn evaluates_on_close(&self) -> bool {
        matches!(self, Self::Window { .. } | Self::Negation { .. })
    }

    /// Returns the factor by which a window has to exceed the baseline of its key, if it is compared with one.
    pub(crate) fn baseline_factor(&self) -> Option<f64> {
        let Self::Window { bounds, .. } = self else { return None };
        bounds.iter().find(|bound| bound.comparison == Comparison::TimesUsual).map(|bound| bound.value)
    }

    /// Returns whether the condition needs numeric values.
    pub(crate) fn needs_numbers(&self) -> bool {
        let measure = match self {
            Self::Sum { .. } | Self::Overlap { .. } => return true,
            Self::Window { measure, .. } => measure,
            _ => return false,
        };
        matches!(measure, WindowMeasure::Sum | WindowMeasure::Average | WindowMeasure::Percentile(_))
    }
}

fn compile_aggregate(aggregate: Aggregate, bounds: &[Bound]) -> Condition {
    let measure = match (aggregate, bounds) {
        // Values that are not positive are ignored, so more events can only increase the sum.
        (Aggregate::Sum, [Bound { comparison: Comparison::GreaterOrEqual, value }]) if *value > 0.0 => {
            return Condition::Sum { at_least: to_fixed(*value) };
        }
        (Aggregate::Sum, [Bound { comparison: Comparison::Greater, value }]) if *value >= 0.0 => {
            return Condition::Sum { at_least: to_fixed(*value) + 1 };
        }
        (Aggregate::Sum, _) => WindowMeasure::Sum,
        (Aggregate::Average, _) => WindowMeasure::Average,
        (Aggregate::Percentile(percent), _) => WindowMeasure::Percentile(percent),
        (Aggregate::Share, _) => WindowMeasure::Share,
    };
    Condition::Window { measure, bounds: bounds.to_vec() }
}

/// Returns whether a measure lies within all bounds.
pub(crate) fn is_within_bounds(bounds: &[Bound], measure: f64) -> bool {
    bounds.iter().all(|bound| match bound.comparison {
        Comparison::Greater => measure > bound.value,
        Comparison::GreaterOrEqual => measure >= bound.value,
        Comparison::Less => measure < bound.value,
        Comparison::LessOrEqual => measure <= bound.value,
        Comparison::Equal => measure == bound.value,
        Comparison::NotEqual => measure != bound.value,
        // This bound is checked separately, against the key's baseline.
        Comparison::TimesUsual => true,
    })
}

fn too_many_terms() -> RuleErrorKind {
    RuleErrorKind::Unsupported { feature: format!("a condition with more than {TERMS_MAX} combinations of rules") }
}

/// Returns all combinations of `count` of the rules, each in the order of the list.
fn combinations(slots: &[u32], count: usize) -> Result<Vec<Vec<u32>>, RuleErrorKind> {
    let omitted = slots.len().saturating_sub(count);
    // The number of combinations is checked before any is built. It never decreases from one factor to the next.
    let mut total: usize = 1;
    for index in 0..count.min(omitted) {
        total = total * (slots.len() - index) / (index + 1);
        if total > TERMS_MAX {
            return Err(too_many_terms());
        }
    }
    let mut terms: Vec<Vec<usize>> = vec![Vec::new()];
    for chosen in 0..count {
        // Enough rules must remain for the later choices.
        let longer = terms.iter().flat_map(|term| {
            let next = term.last().map_or(0, |last| last + 1);
            (next..=omitted + chosen).map(|index| [&term[..], &[index]].concat())
        });
        terms = longer.collect();
    }
    assert_eq!(terms.len(), total, "as many terms are built as were checked against the limit");
    Ok(terms.into_iter().map(|term| term.into_iter().map(|index| slots[index]).collect()).collect())
}

fn compile_expression(condition: &RuleExpression, ordered: bool, slots: &[u32]) -> Result<Condition, RuleErrorKind> {
    let mut terms = to_terms(condition, false, slots)?;
    assert!(terms.len() <= TERMS_MAX, "a condition with too many terms is refused");
    let all_terms = terms.clone();
    // A term that contains another term is redundant.
    terms.retain(|term| !all_terms.iter().any(|other| other != term && other.is_subset(term)));
    if terms.is_empty() {
        return Err(RuleErrorKind::Unsupported { feature: "an unsatisfiable condition".to_owned() });
    }
    // Selects the slots of a term that must match (`true`) or must not (`false`).
    let select_slots = |term: &BTreeSet<(u32, bool)>, is_positive: bool| {
        term.iter().filter(|(_, is_negated)| *is_negated != is_positive).map(|(slot, _)| *slot).collect()
    };
    let terms: Vec<Term> = terms
        .iter()
        .map(|term| Term { positive: select_slots(term, true), negative: select_slots(term, false) })
        .collect();
    if terms.iter().any(|term| !term.negative.is_empty()) {
        return Ok(Condition::Negation { terms, ordered });
    }
    let terms = terms.into_iter().map(|term| term.positive).collect();
    Ok(if ordered { Condition::Ordered { terms } } else { Condition::Unordered { terms } })
}

/// Returns the terms of a condition, or of its negation if `is_negated`. A term is a set of (slot, is negated).
fn to_terms(
    condition: &RuleExpression,
    is_negated: bool,
    slots: &[u32],
) -> Result<BTreeSet<BTreeSet<(u32, bool)>>, RuleErrorKind> {
    let parts = match condition {
        RuleExpression::Rule(index) => return Ok(BTreeSet::from([BTreeSet::from([(slots[*index], is_negated)])])),
        RuleExpression::Not(part) => return to_terms(part, !is_negated, slots),
        RuleExpression::All(parts) | RuleExpression::Any(parts) => parts,
    };
    let is_conjunction = matches!(condition, RuleExpression::All(_)) != is_negated;
    let mut terms = if is_conjunction { BTreeSet::from([BTreeSet::new()]) } else { BTreeSet::new() };
    for part in parts {
        let part_terms = to_terms(part, is_negated, slots)?;
        if !is_conjunction {
            terms.extend(part_terms);
        } else {
            if terms.len() * part_terms.len() > TERMS_MAX {
                return Err(too_many_terms());
            }
            let combine =
                |left: &BTreeSet<(u32, bool)>| part_terms.iter().map(|right| left | right).collect::<Vec<_>>();
            terms = terms.iter().flat_map(combine).collect();
            // A rule cannot both match and not match.
            terms.retain(|term| !term.iter().any(|(slot, is_negated)| term.contains(&(*slot, !is_negated))));
        }
        if terms.len() > TERMS_MAX {
            return Err(too_many_terms());
        }
    }
    Ok(terms)
}
