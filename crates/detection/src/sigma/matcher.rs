//! Conditions as trees of tests on fields, and their reference evaluator.
//!
//! The evaluator tries every value matcher on every value and caches nothing. It is slow and simple, so it serves as
//! the reference for the compiled `RuleMatcher` and explains its results.

use super::pattern::Pattern;
use super::time_part::TimePart;
use super::view::{FieldId, Item, View};
use model::Network;
use regex::Regex;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// A condition or a part of one.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// A selection, which conditions may name more than once.
    Selection(Arc<Selection>),
    Field(Test),
}

#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) name: String,
    pub(crate) node: Node,
}

/// Matchers on one field, or on every value of the event.
#[derive(Clone, Debug)]
pub(crate) struct Test {
    pub(crate) field: FieldId,
    /// Whether every matcher must hold (the modifier `all`); otherwise one is enough.
    pub(crate) all: bool,
    pub(crate) matchers: Vec<Matcher>,
}

/// One matcher on one value.
#[derive(Clone, Debug)]
pub(crate) enum Matcher {
    /// The field is missing or null. An object or a list is neither.
    Null,
    /// The field exists (`true`), whatever its value, or does not exist (`false`).
    Exists(bool),
    /// A pattern that ignores case: it and the value are case-folded.
    Folded(Pattern),
    /// A pattern that respects case.
    Cased(Pattern),
    Regex(Arc<Regex>),
    Cidr(Network),
    Compare(Order, f64),
    /// A part of the time that the value contains.
    TimePart(TimePart, Order, f64),
    /// A comparison with another field of the same event.
    FieldReference {
        other: FieldId,
        part: Part,
        cased: bool,
    },
}

/// A comparison of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Equal,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

impl Order {
    pub(crate) fn holds(self, number: f64, bound: f64) -> bool {
        match self {
            Self::Equal => number == bound,
            Self::Greater => number > bound,
            Self::GreaterOrEqual => number >= bound,
            Self::Less => number < bound,
            Self::LessOrEqual => number <= bound,
        }
    }
    const fn sign(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::Greater => ">",
            Self::GreaterOrEqual => "≥",
            Self::Less => "<",
            Self::LessOrEqual => "≤",
        }
    }
}

/// The part of a value that must equal another value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Whole,
    Anywhere,
    Start,
    End,
}

impl Node {
    /// Returns the number of its parts.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::All(nodes) | Self::Any(nodes) => 1 + nodes.iter().map(Self::size).sum::<usize>(),
            Self::Not(node) => 1 + node.size(),
            Self::Selection(selection) => selection.node.size(),
            Self::Field(test) => test.matchers.len(),
        }
    }

    pub(crate) fn holds(&self, view: &View<'_>) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.holds(view)),
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(view)),
            Self::Not(node) => !node.holds(view),
            Self::Selection(selection) => selection.node.holds(view),
            Self::Field(test) => test.holds(view),
        }
    }
}

impl Test {
    pub(crate) fn holds(&self, view: &View<'_>) -> bool {
        let one = |matcher: &Matcher| matcher.holds(self.field, view);
        if self.all { self.matchers.iter().all(one) } else { self.matchers.iter().any(one) }
    }
}

impl Matcher {
    /// Returns whether any value of the field matches.
    pub(crate) fn holds(&self, field: FieldId, view: &View<'_>) -> bool {
        let items = view.items(field);
        match self {
            Self::Null => view.is_null(field),
            Self::Exists(wanted) => view.has(field) == *wanted,
            Self::FieldReference { other, part, cased } => {
                let present = |items: &'_ &Item<'_>| !items.is_null;
                items.iter().filter(present).any(|item| {
                    view.items(*other).iter().filter(present).any(|other| {
                        let (value, wanted) =
                            if *cased { (&item.text, &other.text) } else { (&item.folded, &other.folded) };
                        part.holds(value, wanted)
                    })
                })
            }
            matcher => items.iter().any(|item| !item.is_null && matcher.accepts(&item.text, &item.folded)),
        }
    }

    /// Returns whether a value matches, given as original and as folded text.
    pub(crate) fn accepts(&self, text: &str, folded: &str) -> bool {
        match self {
            Self::Folded(pattern) => pattern.matches(folded),
            Self::Cased(pattern) => pattern.matches(text),
            Self::Regex(regex) => regex.is_match(text),
            Self::Cidr(network) => {
                text.parse().is_ok_and(|ip: IpAddr| network.contains(ip) || network.contains(ip.to_canonical()))
            }
            Self::Compare(order, bound) => number(text).is_some_and(|number| order.holds(number, *bound)),
            Self::TimePart(part, order, bound) => part.of(text).is_some_and(|number| order.holds(number, *bound)),
            Self::Null | Self::Exists(_) | Self::FieldReference { .. } => false,
        }
    }

    /// Returns whether it reads the folded text instead of the original.
    pub(crate) fn is_folded(&self) -> bool {
        matches!(self, Self::Folded(_) | Self::FieldReference { cased: false, .. })
    }
}

impl Part {
    pub(crate) fn holds(self, value: &str, wanted: &str) -> bool {
        match self {
            Self::Whole => value == wanted,
            Self::Anywhere => value.contains(wanted),
            Self::Start => value.starts_with(wanted),
            Self::End => value.ends_with(wanted),
        }
    }
}

/// Parses a finite number. Words such as `inf` are not numbers.
fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("is missing or null"),
            Self::Exists(true) => f.write_str("exists"),
            Self::Exists(false) => f.write_str("does not exist"),
            Self::Folded(pattern) => pattern.fmt(f),
            Self::Cased(pattern) => write!(f, "{pattern} (case-sensitive)"),
            Self::Regex(regex) => write!(f, "matches /{regex}/"),
            Self::Cidr(network) => write!(f, "is in {network}"),
            Self::Compare(order, bound) => write!(f, "{} {bound}", order.sign()),
            Self::TimePart(part, order, bound) => write!(f, "{part:?} {} {bound}", order.sign()),
            Self::FieldReference { part, .. } => f.write_str(match part {
                Part::Whole => "is the other field",
                Part::Anywhere => "contains the other field",
                Part::Start => "starts with the other field",
                Part::End => "ends with the other field",
            }),
        }
    }
}
