//! Prefilters. A rule's prefilter is a set of literal tests of which one must succeed for the rule to match. Tests for
//! rare values are preferred.
//!
//! A prefilter may pass an event that the rule does not match. It must never reject an event that the rule matches.

use super::escape::to_json_form;
use super::literal;
use crate::sigma::FieldId;
use crate::sigma::pattern::Pattern;
use crate::sigma::tree::{ConditionNode, FieldTest, ValueMatcher};
use std::net::IpAddr;

/// A literal test on a field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LiteralTest {
    /// The field exists.
    Exists,
    /// The field's folded text equals this text.
    Exact(String),
    /// The field's text is an address in this network: whether it is IPv4, the prefix length in bits, and the prefix.
    Network(bool, u8, u128),
    /// The field's folded text contains this text.
    Contains(String, Anchor),
}

impl LiteralTest {
    /// Returns the same test for a text with JSON escapes.
    pub(super) fn into_json_form(self) -> Self {
        match self {
            Self::Exact(text) => Self::Exact(to_json_form(&text)),
            Self::Contains(text, anchor) => Self::Contains(to_json_form(&text), anchor),
            Self::Exists | Self::Network(..) => self,
        }
    }
}

/// The required position of a literal in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Anchor {
    Anywhere,
    Start,
    End,
}

/// Literal tests of which one must succeed, and the estimated probability that one does.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefilter {
    pub(super) tests: Vec<(FieldId, LiteralTest)>,
    probability: f64,
}

/// The estimated probability that a tested field exists.
const EXISTS_PROBABILITY: f64 = 0.5;
/// The estimated probability that a field equals a short text, which may be a number.
const SHORT_EXACT_PROBABILITY: f64 = 0.04;
/// The estimated probability that a field equals a longer text.
const EXACT_PROBABILITY: f64 = 0.004;
/// The penalty for a search through every value of an event, which costs more than a search through one field.
const KEYWORD_PENALTY: f64 = 0.2;
/// The factor by which each further character lowers the probability of a text.
const CHARACTER_FACTOR: f64 = 0.72;
/// Words that do not make a text rarer, because they occur in most paths and command lines.
const COMMON_WORDS: [&str; 22] = [
    "c:\\",
    "windows",
    "system32",
    "syswow64",
    "program files",
    "\\microsoft",
    "software\\",
    "currentversion",
    "\\users\\",
    "appdata",
    ".exe",
    ".dll",
    "http",
    "://",
    "control\\",
    "currentcontrolset",
    "\\services\\",
    "powershell",
    "\\temp",
    "local",
    "common",
    "/usr/",
];

/// Returns the rarest prefilter of a condition, or `None` if the condition may hold although no literal test succeeds.
pub(super) fn from_condition(node: &ConditionNode) -> Option<Prefilter> {
    build(node, true)
}

/// Returns the prefilter of a node, or of its negation if `positive` is false. An AND needs the prefilter of only one
/// part, and an OR needs the prefilters of all parts. A negated test has no prefilter.
fn build(node: &ConditionNode, positive: bool) -> Option<Prefilter> {
    match (node, positive) {
        (ConditionNode::Not(inner), _) => build(inner, !positive),
        (ConditionNode::Selection(selection), _) => build(&selection.node, positive),
        (ConditionNode::All(nodes), true) | (ConditionNode::Any(nodes), false) => {
            rarest(nodes.iter().map(|node| build(node, positive)))
        }
        (ConditionNode::Any(nodes), true) | (ConditionNode::All(nodes), false) => {
            union(nodes.iter().map(|node| build(node, positive)))
        }
        (ConditionNode::Field(test), true) => from_test(test),
        (ConditionNode::Field(_), false) => None,
    }
}

fn rarest(prefilters: impl Iterator<Item = Option<Prefilter>>) -> Option<Prefilter> {
    prefilters.flatten().min_by(|a, b| a.probability.total_cmp(&b.probability))
}

fn union(prefilters: impl Iterator<Item = Option<Prefilter>>) -> Option<Prefilter> {
    let mut combined = Prefilter::default();
    for prefilter in prefilters {
        let prefilter = prefilter?;
        combined.tests.extend(prefilter.tests);
        combined.probability += prefilter.probability;
    }
    Some(combined)
}

fn from_test(test: &FieldTest) -> Option<Prefilter> {
    let prefilters = test.matchers.iter().map(|matcher| from_matcher(test.field, matcher));
    if test.requires_all { rarest(prefilters) } else { union(prefilters) }
}

fn from_matcher(field: FieldId, matcher: &ValueMatcher) -> Option<Prefilter> {
    let tests = match matcher {
        ValueMatcher::Null | ValueMatcher::Exists(false) => return None,
        ValueMatcher::CaseInsensitive(pattern) | ValueMatcher::CaseSensitive(pattern) => {
            let anchor = match pattern {
                Pattern::StartsWith(_) => Anchor::Start,
                Pattern::EndsWith(_) => Anchor::End,
                _ => Anchor::Anywhere,
            };
            match (pattern, literal::from_pattern(pattern)) {
                (Pattern::Exact(_), text) => vec![LiteralTest::Exact(text.unwrap_or_default())],
                (_, Some(text)) => vec![LiteralTest::Contains(text, anchor)],
                (_, None) => vec![LiteralTest::Exists],
            }
        }
        ValueMatcher::Regex(regex) => match literal::from_regex(regex.as_str()) {
            Some(texts) => texts.into_iter().map(|text| LiteralTest::Contains(text, Anchor::Anywhere)).collect(),
            None => vec![LiteralTest::Exists],
        },
        ValueMatcher::Cidr(network) => {
            let (is_v4, bits, address) = match network.parts() {
                (IpAddr::V4(address), bits) => (true, bits, address.to_bits().into()),
                (IpAddr::V6(address), bits) => (false, bits, address.to_bits()),
            };
            vec![LiteralTest::Network(is_v4, bits, network_prefix(address, bits, if is_v4 { 32 } else { 128 }))]
        }
        ValueMatcher::Exists(true)
        | ValueMatcher::Compare(..)
        | ValueMatcher::TimePart(..)
        | ValueMatcher::FieldReference { .. } => {
            vec![LiteralTest::Exists]
        }
    };
    let penalty = if field == FieldId::ANY && !tests.is_empty() { KEYWORD_PENALTY } else { 0.0 };
    let probability = tests.iter().map(estimate_probability).sum::<f64>() + penalty;
    Some(Prefilter { tests: tests.into_iter().map(|test| (field, test)).collect(), probability })
}

fn estimate_probability(test: &LiteralTest) -> f64 {
    match test {
        LiteralTest::Exists => EXISTS_PROBABILITY,
        // Each bit would halve the probability, but most addresses in events belong to a few networks.
        LiteralTest::Network(_, bits, _) => 0.5 * 0.8_f64.powi(i32::from(*bits)),
        LiteralTest::Exact(text) if text.len() < 6 => SHORT_EXACT_PROBABILITY,
        LiteralTest::Exact(_) => EXACT_PROBABILITY,
        LiteralTest::Contains(text, _) => {
            let common_bytes: usize =
                COMMON_WORDS.iter().filter(|word| text.contains(*word)).map(|word| word.len()).sum();
            let length = text.len().saturating_sub(common_bytes).max(1);
            0.3 * CHARACTER_FACTOR.powi(i32::try_from(length).unwrap_or(i32::MAX))
        }
    }
}

/// Returns the leading bits of an address.
pub(super) fn network_prefix(address: u128, bits: u8, width: u32) -> u128 {
    address.checked_shr(width.saturating_sub(u32::from(bits))).unwrap_or(0)
}
