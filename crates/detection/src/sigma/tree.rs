//! Conditions as trees of tests on fields, and their reference evaluator.
//!
//! The evaluator tries every value matcher on every value and caches nothing. It is slow and simple, so it serves as
//! the reference for the compiled `RuleMatcher` and explains its results.

use super::pattern::Pattern;
use super::time_part::TimePart;
use super::view::{EventView, FieldId, FieldValue};
use model::Network;
use regex::Regex;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// A condition or a part of one.
#[derive(Clone, Debug)]
pub(crate) enum ConditionNode {
    All(Vec<ConditionNode>),
    Any(Vec<ConditionNode>),
    Not(Box<ConditionNode>),
    /// A selection, which conditions may name more than once.
    Selection(Arc<Selection>),
    Field(FieldTest),
}

#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) name: String,
    pub(crate) node: ConditionNode,
}

/// Matchers on one field, or on every value of the event.
#[derive(Clone, Debug)]
pub(crate) struct FieldTest {
    pub(crate) field: FieldId,
    /// Whether every matcher must hold (the modifier `all`); otherwise one is enough.
    pub(crate) requires_all: bool,
    pub(crate) matchers: Vec<ValueMatcher>,
}

/// One matcher on one value.
#[derive(Clone, Debug)]
pub(crate) enum ValueMatcher {
    /// The field is missing or null. An object or a list is neither.
    Null,
    /// The field exists (`true`), whatever its value, or does not exist (`false`).
    Exists(bool),
    /// A pattern that ignores case: it and the value are case-folded.
    CaseInsensitive(Pattern),
    /// A pattern that respects case.
    CaseSensitive(Pattern),
    Regex(Arc<Regex>),
    Cidr(Network),
    Compare(NumericOperator, f64),
    /// A part of the time that the value contains.
    TimePart(TimePart, NumericOperator, f64),
    /// A comparison with another field of the same event.
    FieldReference {
        other: FieldId,
        position: MatchPosition,
        cased: bool,
    },
}

/// A comparison of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NumericOperator {
    Equal,
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
}

impl NumericOperator {
    pub(crate) fn holds(self, number: f64, bound: f64) -> bool {
        match self {
            Self::Equal => number == bound,
            Self::Greater => number > bound,
            Self::GreaterOrEqual => number >= bound,
            Self::Less => number < bound,
            Self::LessOrEqual => number <= bound,
        }
    }
    const fn symbol(self) -> &'static str {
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
pub(crate) enum MatchPosition {
    Whole,
    Anywhere,
    Start,
    End,
}

impl ConditionNode {
    /// Returns the number of its parts.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::All(nodes) | Self::Any(nodes) => 1 + nodes.iter().map(Self::size).sum::<usize>(),
            Self::Not(node) => 1 + node.size(),
            Self::Selection(selection) => selection.node.size(),
            Self::Field(test) => test.matchers.len(),
        }
    }

    pub(crate) fn holds(&self, view: &EventView<'_>) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.holds(view)),
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(view)),
            Self::Not(node) => !node.holds(view),
            Self::Selection(selection) => selection.node.holds(view),
            Self::Field(test) => test.holds(view),
        }
    }
}

impl FieldTest {
    pub(crate) fn holds(&self, view: &EventView<'_>) -> bool {
        let matcher_holds = |matcher: &ValueMatcher| matcher.holds(self.field, view);
        if self.requires_all {
            self.matchers.iter().all(matcher_holds)
        } else {
            self.matchers.iter().any(matcher_holds)
        }
    }
}

impl ValueMatcher {
    /// Returns whether any value of the field matches.
    pub(crate) fn holds(&self, field: FieldId, view: &EventView<'_>) -> bool {
        let items = view.items(field);
        match self {
            Self::Null => view.is_null(field),
            Self::Exists(expected) => view.exists(field) == *expected,
            Self::FieldReference { other, position, cased } => {
                let is_not_null = |items: &'_ &FieldValue<'_>| !items.is_null;
                items.iter().filter(is_not_null).any(|item| {
                    view.items(*other).iter().filter(is_not_null).any(|other| {
                        let (value, expected) =
                            if *cased { (&item.text, &other.text) } else { (&item.folded, &other.folded) };
                        position.holds(value, expected)
                    })
                })
            }
            matcher => items.iter().any(|item| !item.is_null && matcher.accepts(&item.text, &item.folded)),
        }
    }

    /// Returns whether a value matches, given as original and as folded text.
    pub(crate) fn accepts(&self, text: &str, folded: &str) -> bool {
        match self {
            Self::CaseInsensitive(pattern) => pattern.matches(folded),
            Self::CaseSensitive(pattern) => pattern.matches(text),
            Self::Regex(regex) => regex.is_match(text),
            Self::Cidr(network) => {
                text.parse().is_ok_and(|ip: IpAddr| network.contains(ip) || network.contains(ip.to_canonical()))
            }
            Self::Compare(operator, bound) => parse_number(text).is_some_and(|number| operator.holds(number, *bound)),
            Self::TimePart(part, operator, bound) => {
                part.extract(text).is_some_and(|number| operator.holds(number, *bound))
            }
            Self::Null | Self::Exists(_) | Self::FieldReference { .. } => false,
        }
    }

    /// Returns whether it reads the folded text instead of the original.
    pub(crate) fn ignores_case(&self) -> bool {
        matches!(self, Self::CaseInsensitive(_) | Self::FieldReference { cased: false, .. })
    }
}

impl MatchPosition {
    pub(crate) fn holds(self, value: &str, expected: &str) -> bool {
        match self {
            Self::Whole => value == expected,
            Self::Anywhere => value.contains(expected),
            Self::Start => value.starts_with(expected),
            Self::End => value.ends_with(expected),
        }
    }
}

/// Parses a finite number. Words such as `inf` are not numbers.
fn parse_number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite())
}

impl fmt::Display for ValueMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("is missing or null"),
            Self::Exists(true) => f.write_str("exists"),
            Self::Exists(false) => f.write_str("does not exist"),
            Self::CaseInsensitive(pattern) => pattern.fmt(f),
            Self::CaseSensitive(pattern) => write!(f, "{pattern} (case-sensitive)"),
            Self::Regex(regex) => write!(f, "matches /{regex}/"),
            Self::Cidr(network) => write!(f, "is in {network}"),
            Self::Compare(operator, bound) => write!(f, "{} {bound}", operator.symbol()),
            Self::TimePart(part, operator, bound) => write!(f, "{part:?} {} {bound}", operator.symbol()),
            Self::FieldReference { position: part, .. } => f.write_str(match part {
                MatchPosition::Whole => "is the other field",
                MatchPosition::Anywhere => "contains the other field",
                MatchPosition::Start => "starts with the other field",
                MatchPosition::End => "ends with the other field",
            }),
        }
    }
}
