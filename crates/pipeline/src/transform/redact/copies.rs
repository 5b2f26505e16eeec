//! Copies of redacted values: in the message that a value was read from, and in fields that a parser derived from it.

use events::event::{Fields, PARSER_FIELD};
use events::normalise::shipper::MESSAGE_FIELDS;
use regex::Regex;
use serde_json::Value;

/// The replacement for masked values.
pub const MASK: &str = "[redacted]";
/// The minimum length of a value that is looked for inside texts, in bytes. Shorter ones are everywhere.
const VALUE_BYTES_MIN: usize = 2;
/// The maximum number of values that are looked for in one event.
const VALUES_MAX: usize = 256;

/// The values to hide in one event, each with its replacement.
#[derive(Default)]
pub(super) struct Replacements(Vec<(String, String)>);

impl Replacements {
    /// Records a value and the text that stands for it. A list stands for its items.
    pub(super) fn add(&mut self, value: &Value, replace: &dyn Fn(&Value) -> String) {
        let text = match value {
            Value::Array(values) => return values.iter().for_each(|value| self.add(value, replace)),
            Value::String(text) => text.clone(),
            Value::Number(number) => number.to_string(),
            _ => return,
        };
        if text.len() < VALUE_BYTES_MIN || self.0.len() >= VALUES_MAX {
            return;
        }
        // A message that is JSON has the value with escapes.
        let quoted = Value::from(text.as_str()).to_string();
        let escaped = &quoted[1..quoted.len() - 1];
        if escaped != text {
            self.0.push((escaped.to_owned(), replace(value)));
        }
        self.0.push((text, replace(value)));
        // A value may contain another one.
        self.0.sort_by_key(|(text, _)| std::cmp::Reverse(text.len()));
    }

    /// Replaces the values where they stand as whole words.
    pub(super) fn apply(&self, value: &mut Value) {
        match value {
            Value::Array(values) => values.iter_mut().for_each(|value| self.apply(value)),
            Value::String(text) => self.0.iter().for_each(|(word, replacement)| replace_word(text, word, replacement)),
            _ => {}
        }
    }
}

fn replace_word(text: &mut String, word: &str, replacement: &str) {
    let is_word_boundary = |outside: Option<char>, inside: Option<char>| {
        !(outside.is_some_and(char::is_alphanumeric) && inside.is_some_and(char::is_alphanumeric))
    };
    let mut replaced = String::new();
    let mut copied = 0;
    for (offset, _) in text.match_indices(word) {
        let before = &text[..offset];
        let after = &text[offset + word.len()..];
        if is_word_boundary(before.chars().next_back(), word.chars().next())
            && is_word_boundary(after.chars().next(), word.chars().next_back())
        {
            replaced.extend([&text[copied..offset], replacement]);
            copied = offset + word.len();
        }
    }
    if copied > 0 {
        *text = replaced + &text[copied..];
    }
}

/// Returns whether a built-in parser has derived fields from others.
pub(super) fn has_derived(fields: &Fields) -> bool {
    fields.get(PARSER_FIELD).is_some_and(|parser| parser != super::super::normalise::PARSER_NAME)
}

/// Returns whether a message is a JSON object, from which detection would take a removed field again.
pub(super) fn has_json_message(fields: &Fields) -> bool {
    let mut messages = MESSAGE_FIELDS.iter().filter_map(|name| fields.get(*name)?.as_str());
    messages.any(|text| text.trim_start().trim_start_matches("@cee:").trim_start().starts_with('{'))
}

/// Returns whether a field may hold a copy of a redacted value. Fields that classify the event never count as copies,
/// whatever a sender calls itself.
pub(super) fn may_hold_copy(name: &str, has_derived: bool) -> bool {
    let classifies =
        name.starts_with("logsource.") || name.starts_with("metadata.") || [PARSER_FIELD, "status"].contains(&name);
    MESSAGE_FIELDS.contains(&name) || has_derived && !classifies
}

/// Returns the expression for `NAME=value` and `"NAME": "value"` in a text. Its first
/// group is the part before the value.
pub(super) fn pair_regex<'a>(names: impl Iterator<Item = &'a String>) -> Option<Regex> {
    let names = names.filter(|name| !name.ends_with(".*")).map(|name| regex::escape(name.trim_start_matches("*.")));
    let names: Vec<String> = names.collect();
    let value = r#"(?:"(?:[^"\\]|\\.)*"|'[^']*'|(?:Bearer|Basic|Token) +\S+|Digest .*|[^\s"'&]\S*)"#;
    let pattern = format!(r#"(?i)((?:^|[^\w.])(?:{})(?:=|["']?\s*:\s*)){value}"#, names.join("|"));
    Regex::new(&pattern).ok().filter(|_| !names.is_empty())
}

/// Masks the values of [`pair_regex`] in a text or a list.
pub(super) fn mask_pairs(pattern: &Regex, value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| mask_pairs(pattern, value)),
        Value::String(text) => *text = pattern.replace_all(text, format!("${{1}}{MASK}")).into_owned(),
        _ => {}
    }
}
