//! The ranges of keys to which a prefix or a filter confines a list.

use model::filter::Filter;
use model::index::CompareOp;

/// The inclusive first key, and the exclusive end; `None` is unbounded.
type Range = (String, Option<String>);

/// Returns a range with the keys of all records that match a filter.
pub(super) fn range(filter: &Filter) -> Range {
    match filter {
        Filter::Key(compare, text) => {
            let all = String::new();
            let same = text.clone();
            let next = format!("{text}\0");
            match compare {
                CompareOp::Equal => (same, Some(next)),
                CompareOp::NotEqual => (all, None),
                CompareOp::Less => (all, Some(same)),
                CompareOp::LessOrEqual => (all, Some(next)),
                CompareOp::Greater => (next, None),
                CompareOp::GreaterOrEqual => (same, None),
                CompareOp::Prefix => (same, after_prefix(text)),
            }
        }
        Filter::All(parts) => parts.iter().map(range).reduce(common).unwrap_or_default(),
        Filter::Any(parts) => parts.iter().map(range).reduce(around).unwrap_or_default(),
        Filter::Predicate(_) | Filter::Not(_) => Range::default(),
    }
}

fn common(one: Range, other: Range) -> Range {
    (one.0.max(other.0), one.1.into_iter().chain(other.1).min())
}

fn around(one: Range, other: Range) -> Range {
    (one.0.min(other.0), one.1.zip(other.1).map(|(one, other)| one.max(other)))
}

/// Returns the end of the range of keys that begin with `prefix`.
pub(in crate::records) fn after_prefix(prefix: &str) -> Option<String> {
    let mut characters: Vec<char> = prefix.chars().collect();
    while let Some(last) = characters.pop() {
        // Skip the surrogates, which are not characters.
        let next = if last as u32 == 0xD7FF { Some('\u{E000}') } else { char::from_u32(last as u32 + 1) };
        if let Some(next) = next {
            characters.push(next);
            return Some(characters.into_iter().collect());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filters() -> impl Strategy<Value = Filter> {
        use CompareOp::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual, Prefix};
        let compare = prop::sample::select(vec![Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual, Prefix]);
        let test = (compare, "[ab]{0,2}").prop_map(|(compare, text)| Filter::Key(compare, text));
        test.prop_recursive(3, 12, 3, |part| {
            let parts = prop::collection::vec(part.clone(), 0..3);
            let not = part.prop_map(|part| Filter::Not(Box::new(part)));
            prop_oneof![parts.clone().prop_map(Filter::All), parts.prop_map(Filter::Any), not]
        })
    }

    proptest! {
        #[test]
        fn no_matching_key_is_outside_the_range(filter in filters(), key in "[ab]{1,3}") {
            let (from, to) = range(&filter);
            let is_inside = key >= from && to.is_none_or(|to| key < to);
            prop_assert!(is_inside || !filter.matches(&key, &model::Record::default()));
        }

        #[test]
        fn a_prefix_holds_exactly_the_keys_that_begin_with_it(prefix in "\\PC{1,6}", key in "\\PC{0,8}") {
            let end = after_prefix(&prefix);
            let inside = key.as_str() >= prefix.as_str() && end.as_ref().is_none_or(|end| key < *end);
            prop_assert_eq!(inside, key.starts_with(&prefix));
        }
    }
}
