//! The ranges of keys to which a prefix or a filter confines a list.

use model::filter::Filter;
use model::index::CompareOp;

/// The inclusive first key, and the exclusive end; `None` is unbounded.
type KeyBounds = (String, Option<String>);

/// Returns a range with the keys of all records that match a filter.
pub(super) fn filter_key_bounds(filter: &Filter) -> KeyBounds {
    match filter {
        Filter::Key(compare, text) => {
            let start = String::new();
            let key = text.clone();
            let next = format!("{text}\0");
            match compare {
                CompareOp::Equal => (key, Some(next)),
                CompareOp::NotEqual => (start, None),
                CompareOp::Less => (start, Some(key)),
                CompareOp::LessOrEqual => (start, Some(next)),
                CompareOp::Greater => (next, None),
                CompareOp::GreaterOrEqual => (key, None),
                CompareOp::Prefix => (key, prefix_end(text)),
            }
        }
        Filter::All(parts) => parts.iter().map(filter_key_bounds).reduce(intersect).unwrap_or_default(),
        Filter::Any(parts) => parts.iter().map(filter_key_bounds).reduce(enclose).unwrap_or_default(),
        Filter::Predicate(_) | Filter::Not(_) => KeyBounds::default(),
    }
}

fn intersect(left: KeyBounds, right: KeyBounds) -> KeyBounds {
    (left.0.max(right.0), left.1.into_iter().chain(right.1).min())
}

fn enclose(left: KeyBounds, right: KeyBounds) -> KeyBounds {
    (left.0.min(right.0), left.1.zip(right.1).map(|(left, right)| left.max(right)))
}

/// Returns the end of the range of keys that begin with `prefix`.
pub(in crate::records) fn prefix_end(prefix: &str) -> Option<String> {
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
        fn filter_key_bounds_contain_every_matching_key(filter in filters(), key in "[ab]{1,3}") {
            let (from, to) = filter_key_bounds(&filter);
            let is_inside = key >= from && to.is_none_or(|to| key < to);
            prop_assert!(is_inside || !filter.matches(&key, &model::Record::default()));
        }

        #[test]
        fn prefix_range_contains_exactly_prefixed_keys(prefix in "\\PC{1,6}", key in "\\PC{0,8}") {
            let end = prefix_end(&prefix);
            let is_inside = key.as_str() >= prefix.as_str() && end.as_ref().is_none_or(|end| key < *end);
            prop_assert_eq!(is_inside, key.starts_with(&prefix));
        }
    }
}
