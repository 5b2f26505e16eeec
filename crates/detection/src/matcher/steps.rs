//! Flattened conditions. Each step evaluates a predicate, whose result selects the next step or ends the condition.

use super::predicate::Predicates;
use crate::sigma::tree::{ConditionNode, FieldTest};

/// The end of a condition that holds.
pub(crate) const MATCH: u32 = u32::MAX;
/// The end of a condition that does not hold.
pub(crate) const NO_MATCH: u32 = u32::MAX - 1;

/// A predicate and the next step for each of its results.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) predicate: u32,
    pub(crate) on_true: u32,
    pub(crate) on_false: u32,
}

/// The steps of all rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps(Vec<Step>);

impl Steps {
    pub(crate) fn get(&self, index: u32) -> Step {
        self.0[index as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn seal(&mut self) {
        self.0.shrink_to_fit();
    }

    /// Adds conditions of which one must hold. Returns the first step.
    pub(crate) fn flatten(&mut self, conditions: &[ConditionNode], predicates: &mut Predicates) -> u32 {
        conditions.iter().rev().fold(NO_MATCH, |on_false, node| {
            let condition = order_by_cost(node, predicates);
            self.emit(&condition, MATCH, on_false)
        })
    }

    /// Appends the steps of a condition, which go on to `on_true` if it holds and to `on_false` otherwise. Returns the first.
    fn emit(&mut self, condition: &CostedCondition, on_true: u32, on_false: u32) -> u32 {
        match condition {
            CostedCondition::Leaf(predicate, _) => {
                let index = u32::try_from(self.0.len()).expect("step count fits u32, since rule files are bounded");
                self.0.push(Step { predicate: *predicate, on_true, on_false });
                index
            }
            CostedCondition::Not(inner) => self.emit(inner, on_false, on_true),
            // Parts are added from last to first, because each needs the position of the next.
            CostedCondition::All(parts, _) => {
                parts.iter().rev().fold(on_true, |on_true, part| self.emit(part, on_true, on_false))
            }
            CostedCondition::Any(parts, _) => {
                parts.iter().rev().fold(on_false, |on_false, part| self.emit(part, on_true, on_false))
            }
        }
    }
}

/// A condition over predicates, with cheap parts first. The last number of a variant is its cost, and the first of a
/// leaf is its predicate.
enum CostedCondition {
    Leaf(u32, u32),
    Not(Box<CostedCondition>),
    All(Vec<CostedCondition>, u32),
    Any(Vec<CostedCondition>, u32),
}

impl CostedCondition {
    fn cost(&self) -> u32 {
        match self {
            Self::Leaf(_, cost) | Self::All(_, cost) | Self::Any(_, cost) => *cost,
            Self::Not(inner) => inner.cost(),
        }
    }

    fn all(mut parts: Vec<Self>) -> Self {
        parts.sort_by_key(Self::cost);
        // Most rules fail at one of their first predicates.
        let cost = parts.iter().map(Self::cost).take(2).fold(0, u32::saturating_add);
        Self::All(parts, cost)
    }

    fn any(mut parts: Vec<Self>) -> Self {
        parts.sort_by_key(Self::cost);
        let cost = parts.iter().map(Self::cost).fold(0, u32::saturating_add);
        Self::Any(parts, cost)
    }
}

fn order_by_cost(node: &ConditionNode, predicates: &mut Predicates) -> CostedCondition {
    match node {
        ConditionNode::All(nodes) => {
            CostedCondition::all(nodes.iter().map(|node| order_by_cost(node, predicates)).collect())
        }
        ConditionNode::Any(nodes) => {
            CostedCondition::any(nodes.iter().map(|node| order_by_cost(node, predicates)).collect())
        }
        ConditionNode::Not(inner) => CostedCondition::Not(Box::new(order_by_cost(inner, predicates))),
        ConditionNode::Selection(selection) => order_by_cost(&selection.node, predicates),
        ConditionNode::Field(test) if test.requires_all => {
            let parts = test.matchers.iter().map(|matcher| {
                let single = FieldTest { field: test.field, requires_all: false, matchers: vec![matcher.clone()] };
                intern_test(&single, predicates)
            });
            CostedCondition::all(parts.collect())
        }
        ConditionNode::Field(test) => intern_test(test, predicates),
    }
}

fn intern_test(test: &FieldTest, predicates: &mut Predicates) -> CostedCondition {
    let ids = predicates.intern(test);
    CostedCondition::any(ids.into_iter().map(|id| CostedCondition::Leaf(id, predicates.get(id).cost())).collect())
}
