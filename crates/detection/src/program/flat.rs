//! Flattened conditions. Each step evaluates a predicate, whose result selects the next step or ends the condition.

use super::predicate::Predicates;
use crate::sigma::matcher::{Node, Test};

/// The end of a condition that holds.
pub(crate) const YES: u32 = u32::MAX;
/// The end of a condition that does not hold.
pub(crate) const NO: u32 = u32::MAX - 1;

/// A predicate and the next step for each of its results.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) predicate: u32,
    pub(crate) yes: u32,
    pub(crate) no: u32,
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
    pub(crate) fn flatten(&mut self, conditions: &[Node], predicates: &mut Predicates) -> u32 {
        conditions.iter().rev().fold(NO, |no, node| {
            let condition = prepare(node, predicates);
            self.emit(&condition, YES, no)
        })
    }

    /// Appends the steps of a condition, which go on to `yes` if it holds and to `no` otherwise. Returns the first.
    fn emit(&mut self, condition: &Condition, yes: u32, no: u32) -> u32 {
        match condition {
            Condition::Leaf(predicate, _) => {
                let index = u32::try_from(self.0.len()).expect("step count fits u32, since rule files are bounded");
                self.0.push(Step { predicate: *predicate, yes, no });
                index
            }
            Condition::Not(inner) => self.emit(inner, no, yes),
            // Parts are added from last to first, because each needs the position of the next.
            Condition::All(parts, _) => parts.iter().rev().fold(yes, |yes, part| self.emit(part, yes, no)),
            Condition::Any(parts, _) => parts.iter().rev().fold(no, |no, part| self.emit(part, yes, no)),
        }
    }
}

/// A condition over predicates, with cheap parts first. The last number of a variant is its cost, and the first of a
/// leaf is its predicate.
enum Condition {
    Leaf(u32, u32),
    Not(Box<Condition>),
    All(Vec<Condition>, u32),
    Any(Vec<Condition>, u32),
}

impl Condition {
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

fn prepare(node: &Node, predicates: &mut Predicates) -> Condition {
    match node {
        Node::All(nodes) => Condition::all(nodes.iter().map(|node| prepare(node, predicates)).collect()),
        Node::Any(nodes) => Condition::any(nodes.iter().map(|node| prepare(node, predicates)).collect()),
        Node::Not(inner) => Condition::Not(Box::new(prepare(inner, predicates))),
        Node::Selection(selection) => prepare(&selection.node, predicates),
        Node::Field(test) if test.all => {
            let each = test.matchers.iter().map(|matcher| {
                let one = Test { field: test.field, all: false, matchers: vec![matcher.clone()] };
                leaves(&one, predicates)
            });
            Condition::all(each.collect())
        }
        Node::Field(test) => leaves(test, predicates),
    }
}

fn leaves(test: &Test, predicates: &mut Predicates) -> Condition {
    let ids = predicates.intern(test);
    Condition::any(ids.into_iter().map(|id| Condition::Leaf(id, predicates.get(id).cost())).collect())
}
