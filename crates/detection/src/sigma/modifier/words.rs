//! The modifiers of one key. A modifier that has no effect in combination with the others is an error.

use crate::sigma::encode::{ENCODINGS_MAX, Encoding};
use crate::sigma::error::Reason;
use crate::sigma::matcher::{Order, Part};
use crate::sigma::time_part::TimePart;

#[derive(Debug, Default)]
pub(super) struct Modifiers {
    /// Set by `contains`, `startswith` or `endswith`.
    pub(super) part: Option<Part>,
    pub(super) all: bool,
    pub(super) cased: bool,
    pub(super) negated: bool,
    /// Set by `re`; holds the flags `i`, `m` and `s` that follow it.
    pub(super) regex: Option<String>,
    pub(super) windash: bool,
    pub(super) expand: bool,
    pub(super) encodings: Vec<Encoding>,
    pub(super) special: Option<Special>,
    pub(super) time_part: Option<TimePart>,
}

/// An operation that is not a comparison of texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Special {
    Cidr,
    Exists,
    FieldReference,
    Compare(Order),
}

fn conflict(modifier: &str) -> Reason {
    Reason::ModifierConflict { modifier: modifier.to_owned() }
}

impl Modifiers {
    pub(super) fn read<'a>(words: impl Iterator<Item = &'a str>) -> Result<Self, Reason> {
        let mut modifiers = Self::default();
        for word in words {
            modifiers.add(word)?;
        }
        match modifiers.without_effect() {
            Some(word) => Err(conflict(word)),
            None => Ok(modifiers),
        }
    }

    /// Adds a modifier. One that is repeated, or that competes with an earlier one, is a conflict.
    fn add(&mut self, word: &str) -> Result<(), Reason> {
        // Modifiers that change the text must come before those that encode it.
        let is_encoded = !self.encodings.is_empty();
        let is_allowed = match word {
            "contains" => self.part.replace(Part::Anywhere).is_none(),
            "startswith" => self.part.replace(Part::Start).is_none(),
            "endswith" => self.part.replace(Part::End).is_none(),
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
            "cidr" => self.special.replace(Special::Cidr).is_none(),
            "exists" => self.special.replace(Special::Exists).is_none(),
            "fieldref" => self.special.replace(Special::FieldReference).is_none(),
            "gt" => self.special.replace(Special::Compare(Order::Greater)).is_none(),
            "gte" => self.special.replace(Special::Compare(Order::GreaterOrEqual)).is_none(),
            "lt" => self.special.replace(Special::Compare(Order::Less)).is_none(),
            "lte" => self.special.replace(Special::Compare(Order::LessOrEqual)).is_none(),
            other => match (TimePart::from_modifier(other), Encoding::from_modifier(other)) {
                (Some(time_part), _) => self.time_part.replace(time_part).is_none(),
                (None, Some(encoding)) => {
                    self.encodings.push(encoding);
                    self.encodings.len() <= ENCODINGS_MAX
                }
                (None, None) => return Err(Reason::UnknownModifier { modifier: other.to_owned() }),
            },
        };
        if is_allowed { Ok(()) } else { Err(conflict(word)) }
    }

    /// Returns a modifier that has no effect in combination with the others.
    fn without_effect(&self) -> Option<&'static str> {
        // `re`, encodings and `windash` need a comparison of texts; `contains` and `cased` also work with `fieldref`.
        let is_text = self.special.is_none() && self.time_part.is_none();
        let is_reference = self.special == Some(Special::FieldReference) && self.time_part.is_none();
        let compares = matches!(self.special, None | Some(Special::Compare(_)));
        let is_value = matches!(self.special, None | Some(Special::Cidr | Special::FieldReference));
        let is_regex = self.regex.is_some();
        let ignores_case = self.regex.as_ref().is_some_and(|flags| flags.contains('i'));
        let wrong = [
            ("re", is_regex && (!is_text || self.part.is_some() || !self.encodings.is_empty() || self.windash)),
            ("contains", self.part.is_some() && !is_text && !is_reference),
            ("a part of a time", self.time_part.is_some() && !compares),
            ("an encoding", !self.encodings.is_empty() && !is_text),
            ("windash", self.windash && !is_text),
            ("cased", self.cased && (!is_text && !is_reference || ignores_case)),
            ("expand", self.expand && (!is_value || self.time_part.is_some())),
            ("all", self.all && (self.negated || self.special == Some(Special::Exists))),
        ];
        wrong.into_iter().find(|(_, is_wrong)| *is_wrong).map(|(word, _)| word)
    }
}
