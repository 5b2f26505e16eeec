//! The size of a document after its aliases are resolved, computed before anything is allocated.
//!
//! The parser limits how often aliases are followed, but not the size of each. A list of 10,000 aliases, each of a list
//! of 10,000 values, would turn a file of some kilobytes into gigabytes of memory.

use crate::sigma::RuleErrorKind;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use std::cell::Cell;
use std::fmt;

/// The weight of a value without its text.
const VALUE_WEIGHT: usize = 64;

/// The maximum number of opening brackets in a text. The parser's time grows with the square of the nesting depth, and
/// only a parser can determine that depth.
const BRACKETS_MAX: usize = 20_000;

/// Refuses a text that exceeds `weight_max` after its aliases are resolved, or that may nest too deep to be parsed in
/// time. Does not report any other error.
pub(crate) fn check_weight(text: &str, weight_max: usize) -> Result<(), RuleErrorKind> {
    if text.bytes().filter(|byte| matches!(byte, b'[' | b'{')).count() > BRACKETS_MAX {
        return Err(RuleErrorKind::TooManyBrackets { max: BRACKETS_MAX });
    }
    // A text cannot grow without an anchor and an alias.
    if !text.contains('&') || !text.contains('*') {
        return Ok(());
    }
    let remaining = Cell::new(weight_max);
    let _ = Weigher(&remaining).deserialize(serde_yaml_ng::Deserializer::from_str(text));
    if remaining.get() == 0 { Err(RuleErrorKind::TooLarge) } else { Ok(()) }
}

/// Visits a value and subtracts its weight (approximate bytes) from the remainder. Fails once that reaches zero.
#[derive(Clone, Copy)]
struct Weigher<'a>(&'a Cell<usize>);

impl Weigher<'_> {
    fn charge<E: Error>(self, text_bytes: usize) -> Result<(), E> {
        self.0.set(self.0.get().saturating_sub(VALUE_WEIGHT + text_bytes));
        if self.0.get() == 0 { Err(E::custom("too large")) } else { Ok(()) }
    }
}

impl<'de> DeserializeSeed<'de> for Weigher<'_> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Weigher<'_> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("anything")
    }
    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_i128<E: Error>(self, _: i128) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_u128<E: Error>(self, _: u128) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.charge(text.len())
    }
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_none<E: Error>(self) -> Result<(), E> {
        self.charge(0)
    }
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<(), A::Error> {
        self.charge(0)?;
        while values.next_element_seed(self)?.is_some() {}
        Ok(())
    }
    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        self.charge(0)?;
        while fields.next_key_seed(self)?.is_some() {
            fields.next_value_seed(self)?;
        }
        Ok(())
    }
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        let (_, value) = tagged.variant::<IgnoredAny>()?;
        value.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_refused(text: &str) -> bool {
        check_weight(text, 1024 * 1024) == Err(RuleErrorKind::TooLarge)
    }

    #[test]
    fn yaml_size_check_rejects_only_oversized_alias_expansions() {
        let ones = vec!["1"; 4_000].join(",");
        let aliases = vec!["*a"; 4_000].join(",");
        assert!(is_refused(&format!("x: &a [{ones}]\ny: [{aliases}]\n")));
        assert!(is_refused(&format!("x: &a {}\ny: [{aliases}]\n", "a".repeat(4_000))), "alias of a long string");
        assert!(is_refused(&format!("x: &a [{ones}]\ny: !tag [{aliases}]\n")), "aliases under a tag");
        assert!(is_refused(&format!("x: &a {{k: [{ones}]}}\n? [{aliases}]\n: 1\n")), "aliases in a key");
        assert!(!is_refused(&format!("x: &a [{ones}]\ny: *a\nz: 'a & b * c'\n")));
        assert!(!is_refused("x: &a [*a, *b\n"), "invalid YAML is left to the parser");
    }
}
