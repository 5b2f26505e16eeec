//! Placeholders: `%name%` in the values of fields with `expand`. `\%` stands for a plain `%`.
//!
//! A rule with a placeholder that has no values is refused. The placeholder would never match, so its negation would
//! match everything.

use crate::sigma::context::ParseContext;
use crate::sigma::error::RuleErrorKind;
use crate::sigma::pipeline::{PLACEHOLDER_VALUES_MAX, PlaceholderValues};

/// Replaces the placeholders of a text and returns one text for each combination of their values.
pub(super) fn expand(text: &str, is_regex: bool, ctx: &mut ParseContext<'_>) -> Result<Vec<String>, RuleErrorKind> {
    let mut texts = vec![String::new()];
    let mut rest = text;
    while let Some((before, name, after)) = next_placeholder(rest) {
        let taxonomy = ctx.taxonomy.clone();
        let placeholder_values = taxonomy.pipeline.placeholder_values(&taxonomy.source, name);
        ctx.changes.record_placeholder(name, &placeholder_values);
        let values: Vec<String> = match placeholder_values {
            PlaceholderValues::Values(values) if is_regex => values.iter().map(|value| regex::escape(value)).collect(),
            PlaceholderValues::Values(values) => values.to_vec(),
            PlaceholderValues::Wildcard => vec![if is_regex { ".*" } else { "*" }.to_owned()],
            PlaceholderValues::Undefined => return Err(RuleErrorKind::UnfilledPlaceholder { name: name.to_owned() }),
        };
        if texts.len().saturating_mul(values.len()) > PLACEHOLDER_VALUES_MAX {
            return Err(RuleErrorKind::InvalidValue { key: text.to_owned(), expected: "at most 10000 values" });
        }
        let before = unescape_percent(before);
        let before = before.as_str();
        let longest = |texts: &[String]| texts.iter().map(String::len).max().unwrap_or(0);
        let length = longest(&texts) + before.len() + longest(&values);
        ctx.budget.spend(length.saturating_mul(texts.len() * values.len()))?;
        texts =
            texts.iter().flat_map(|text| values.iter().map(move |value| format!("{text}{before}{value}"))).collect();
        rest = after;
    }
    let rest = unescape_percent(rest);
    texts.iter_mut().for_each(|text| text.push_str(&rest));
    Ok(texts)
}

/// Returns the text before the first placeholder, its name, and the text after it.
fn next_placeholder(text: &str) -> Option<(&str, &str, &str)> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'));
    for (offset, _) in text.match_indices('%') {
        let (name, after) = text[offset + 1..].split_once('%')?;
        if is_name(name) && !is_escaped(&text[..offset]) {
            return Some((&text[..offset], name, after));
        }
    }
    None
}

/// Returns whether the next character is escaped by a backslash at the end of `before`.
fn is_escaped(before: &str) -> bool {
    before.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Returns the text without the backslashes that escape a `%`.
fn unescape_percent(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    for (index, part) in text.split('%').enumerate() {
        if index > 0 {
            if is_escaped(&unescaped) {
                unescaped.pop();
            }
            unescaped.push('%');
        }
        unescaped.push_str(part);
    }
    unescaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_percent_sign_does_not_start_sigma_placeholder() {
        assert_eq!(next_placeholder(r"\%plain%name%"), Some((r"\%plain", "name", "")));
        assert_eq!(next_placeholder(r"\\%name%x"), Some((r"\\", "name", "x")));
        assert_eq!(next_placeholder(r"\\\%name%x"), None);
        assert_eq!(next_placeholder("100% of %a b% and %c%"), Some(("100% of %a b% and ", "c", "")));
        for (text, expected) in [(r"\%a\\%b", r"%a\\%b"), (r"\\\%", r"\\%"), ("%", "%"), (r"a\", r"a\")] {
            assert_eq!(unescape_percent(text), expected, "{text}");
        }
    }
}
