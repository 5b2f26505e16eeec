//! The modifiers of one key. A modifier that has no effect in combination with the others is an error.

use crate::sigma::encode::{ENCODINGS_MAX, Encoding};
use crate::sigma::error::RuleErrorKind;
use crate::sigma::time_part::TimePart;
use crate::sigma::tree::{MatchPosition, NumericOperator};

#[derive(Debug, Default)]
pub(super) struct Modifiers {
    /// Set by `contains`, `startswith` or `endswith`.
    pub(super) position: Option<MatchPosition>,
    pub(super) all: bool,
    pub(super) cased: bool,
    pub(super) negated: bool,
    /// Set by `re`; holds the flags `i`, `m` and `s` that follow it.
    pub(super) regex: Option<String>,
    pub(super) windash: bool,
    pub(super) expand: bool,
    pub(super) encodings: Vec<Encoding>,
    pub(super) operation: Option<FieldOperation>,
    pub(super) time_part: Option<TimePart>,
}

/// An operation that is not a comparison of texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldOperation {
    Cidr,
    Exists,
    FieldReference,
    Compare(NumericOperator),
}

fn conflict(modifier: &str) -> RuleErrorKind {
    RuleErrorKind::ModifierConflict { modifier: modifier.to_owned() }
}

impl Modifiers {
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Result<Self, RuleErrorKind> {
        let mut modifiers = Self::default();
        for word in words {
            modifiers.add(word)?;
        }
        match modifiers.find_ineffective() {
            Some(word) => Err(conflict(word)),
            None => Ok(modifiers),
        }
    }

    /// Adds a modifier. One that is repeated, or that competes with an earlier one, is a conflict.
    fn add(&mut self, word: &str) -> Result<(), RuleErrorKind> {
        // Modifiers that change the text must come before those that encode it.
        let is_encoded = !self.encodings.is_empty();
        let is_allowed = match word {
            "contains" => self.position.replace(MatchPosition::Anywhere).is_none(),
            "startswith" => self.position.replace(MatchPosition::Start).is_none(),
            "endswith" => self.position.replace(MatchPosition::End).is_none(),
            "all" => !std::mem::replace(&mut self.all, true),
            "cased" => !std::mem::replace(&mut self.cased, true),
            "neq" => !std::mem::replace(&mut self.negated, true),
            "windash" => !std::mem::replace(&mut self.windash, true) && !is_encoded,
            "expand" => !std::mem::replace(&mut self.expand, true) && !is_encoded,
            "re" => self.regex.replace(String::new()).is_none(),
            "i" | "m" | "s" => {
                let flags = self.regex.as_mut().filter(|flags| !flags.contains(word));
                flags.map(|flags| flags.push_str(word)).is_some()
            }
            "cidr" => self.operation.replace(FieldOperation::Cidr).is_none(),
            "exists" => self.operation.replace(FieldOperation::Exists).is_none(),
            "fieldref" => self.operation.replace(FieldOperation::FieldReference).is_none(),
            "gt" => self.operation.replace(FieldOperation::Compare(NumericOperator::Greater)).is_none(),
            "gte" => self.operation.replace(FieldOperation::Compare(NumericOperator::GreaterOrEqual)).is_none(),
            "lt" => self.operation.replace(FieldOperation::Compare(NumericOperator::Less)).is_none(),
            "lte" => self.operation.replace(FieldOperation::Compare(NumericOperator::LessOrEqual)).is_none(),
            other => match (TimePart::from_modifier(other), Encoding::from_modifier(other)) {
                (Some(time_part), _) => self.time_part.replace(time_part).is_none(),
                (None, Some(encoding)) => {
                    self.encodings.push(encoding);
                    self.encodings.len() <= ENCODINGS_MAX
                }
                (None, None) => return Err(RuleErrorKind::UnknownModifier { modifier: other.to_owned() }),
            },
        };
        if is_allowed { Ok(()) } else { Err(conflict(word)) }
    }

    /// Returns a modifier that has no effect in combination with the others.
    fn find_ineffective(&self) -> Option<&'static str> {
        // `re`, encodings and `windash` need a comparison of texts; `contains` and `cased` also work with `fieldref`.
        let is_text = self.operation.is_none() && self.time_part.is_none();
        let is_reference = self.operation == Some(FieldOperation::FieldReference) && self.time_part.is_none();
        let allows_time_part = matches!(self.operation, None | Some(FieldOperation::Compare(_)));
        let allows_expand =
            matches!(self.operation, None | Some(FieldOperation::Cidr | FieldOperation::FieldReference));
        let is_regex = self.regex.is_some();
        let ignores_case = self.regex.as_ref().is_some_and(|flags| flags.contains('i'));
        let conflicts = [
            ("re", is_regex && (!is_text || self.position.is_some() || !self.encodings.is_empty() || self.windash)),
            ("contains", self.position.is_some() && !is_text && !is_reference),
            ("a part of a time", self.time_part.is_some() && !allows_time_part),
            ("an encoding", !self.encodings.is_empty() && !is_text),
            ("windash", self.windash && !is_text),
            ("cased", self.cased && (!is_text && !is_reference || ignores_case)),
            ("expand", self.expand && (!allows_expand || self.time_part.is_some())),
            ("all", self.all && (self.negated || self.operation == Some(FieldOperation::Exists))),
        ];
        conflicts.into_iter().find(|(_, is_conflict)| *is_conflict).map(|(word, _)| word)
    }
}
