//! Finds rules that can never match, by a backtracking search for predicate results that satisfy the condition and do
//! not contradict each other. It assumes that every field has one value; in doubt it reports that a rule can match.
//!
//! The condition is compiled to steps: each tests a predicate on one field, and goes to another step, `MATCH` or
//! `NO_MATCH`.

use crate::matcher::predicate::Predicates;
use crate::matcher::steps::{MATCH, NO_MATCH, Steps};
use crate::sigma::view::FieldId;
use crate::sigma::{LogSourceFilter, Rule};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of steps in a search. If it is reached, the rule counts as able to match.
const STEPS_MAX: usize = 20_000;
/// The maximum number of consecutive steps, each of which is a nested call.
const DEPTH_MAX: usize = 1_000;

/// The result of the search for a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Satisfiability {
    CanMatch,
    /// Its conditions contradict each other.
    Contradiction,
}

/// Returns whether a rule can match events that do not have the given fields.
pub(super) fn check_rule(rule: &Rule, missing_fields: &BTreeSet<FieldId>) -> Satisfiability {
    let mut predicates = Predicates::default();
    let mut steps = Steps::default();
    let entry = steps.flatten(&rule.conditions, &mut predicates);
    let mut search = BacktrackingSearch {
        steps: &steps,
        predicates: &predicates,
        missing_fields,
        assumed: BTreeMap::new(),
        steps_left: STEPS_MAX,
    };
    if search.reaches_match(entry, 0) { Satisfiability::CanMatch } else { Satisfiability::Contradiction }
}

struct BacktrackingSearch<'a> {
    steps: &'a Steps,
    predicates: &'a Predicates,
    missing_fields: &'a BTreeSet<FieldId>,
    /// The result assumed for each predicate on the current path.
    assumed: BTreeMap<u32, bool>,
    steps_left: usize,
}

impl BacktrackingSearch<'_> {
    /// Returns whether results that do not contradict each other lead from this step to a match.
    fn reaches_match(&mut self, step_index: u32, depth: usize) -> bool {
        if step_index == MATCH || step_index == NO_MATCH {
            return step_index == MATCH;
        }
        if self.steps_left == 0 || depth >= DEPTH_MAX {
            return true;
        }
        self.steps_left -= 1;
        let step = self.steps.get(step_index);
        if let Some(result) = self.assumed.get(&step.predicate) {
            return self.reaches_match(if *result { step.on_true } else { step.on_false }, depth + 1);
        }
        for (result, next) in [(true, step.on_true), (false, step.on_false)] {
            if next == NO_MATCH {
                continue;
            }
            self.assumed.insert(step.predicate, result);
            if self.is_consistent(step.predicate) && self.reaches_match(next, depth + 1) {
                return true;
            }
            self.assumed.remove(&step.predicate);
        }
        false
    }

    /// Returns whether a single value of the field can give all its results so far.
    fn is_consistent(&self, newest: u32) -> bool {
        let field = self.predicates.get(newest).field();
        // On an absent field exactly the tests for absence hold. Keywords (`ANY`) see many values, so never conflict.
        if self.missing_fields.contains(&field) && self.assumed[&newest] != self.predicates.get(newest).needs_absence()
        {
            return false;
        }
        if field == FieldId::ANY {
            return true;
        }
        let assumptions: Vec<_> = self
            .assumed
            .iter()
            .map(|(id, result)| (self.predicates.get(*id), *result))
            .filter(|(predicate, _)| predicate.field() == field)
            .collect();
        let is_absent = assumptions.iter().any(|(predicate, result)| *result && predicate.needs_absence());
        let has_value = assumptions.iter().any(|(predicate, result)| *result && predicate.exact_set().is_some());
        if is_absent && has_value {
            return false;
        }
        // If a true predicate lists the only texts that it accepts, one of them must give all the assumed results.
        let Some(texts) = assumptions.iter().find_map(|(predicate, result)| predicate.exact_set().filter(|_| *result))
        else {
            return true;
        };
        texts.iter().any(|text| {
            assumptions
                .iter()
                .all(|(predicate, result)| predicate.accepts(text).is_none_or(|accepts| accepts == *result))
        })
    }
}

/// The kind of problem that a rule has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "finding")]
pub enum FindingKind {
    /// Its conditions contradict each other, unless a field is a list.
    Contradiction,
    /// No known log source fits the rule.
    UnmatchedSource {
        /// The log source that the rule needs.
        source: LogSourceFilter,
    },
    /// The rule uses a field that its events do not have.
    UnknownField {
        field: String,
        /// Whether the rule can never match without such fields. Otherwise only a part of it cannot.
        never: bool,
    },
    /// Too few rules of the correlation can match.
    NeverFed,
    /// No number lies within the bounds of the correlation.
    EmptyBounds,
    /// An alias of the correlation has no effect, or none for some of its rules.
    OddAlias {
        #[serde(rename = "why")]
        message: String,
    },
    /// The filter narrows no rule.
    NarrowsNothing,
    /// The rule has no prefilter, so it is evaluated for every event of its log source.
    EvaluatedAlways,
}
