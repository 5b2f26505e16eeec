//! A parser for key-value pairs: `user=ann action="log in"`. Skips words without a value, a syslog priority, and
//! brackets around the whole text.

use crate::transform::reason::DeadLetterReason;
use events::RejectReason;
use events::event::{FIELDS_MAX, Fields};
use events::source::syslog::split_priority;

/// A space as `pair_separator` stands for any white space. With another one, unquoted values may contain spaces.
pub(super) fn parse(text: &str, pair_separator: char, key_separator: char) -> Result<Fields, DeadLetterReason> {
    let mut fields = Fields::new();
    let is_gap = |character: char| character == pair_separator || character.is_whitespace();
    let ends_value = |character: char| {
        character == pair_separator || (pair_separator == ' ' && character.is_whitespace()) || character == '\n'
    };
    let (_, text) = split_priority(text.trim_matches(is_gap));
    let text = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    let mut rest = text.trim_start_matches(is_gap);
    while !rest.is_empty() {
        let key_end = rest.find(|character| character == key_separator || ends_value(character));
        let Some(key_end) = key_end else { break };
        let (key, after) = rest.split_at(key_end);
        // The word ended before a key separator, so it has no value.
        let Some(after) = after.strip_prefix(key_separator) else {
            rest = after.trim_start_matches(is_gap);
            continue;
        };
        let after = if pair_separator == ' ' { after } else { after.trim_start_matches(' ') };
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => unquote(quoted),
            None => {
                let end = after.find(ends_value).unwrap_or(after.len());
                (after[..end].trim_end().to_owned(), &after[end..])
            }
        };
        if fields.len() >= FIELDS_MAX {
            return Err(RejectReason::TooManyFields.into());
        }
        let key = key.trim();
        if !key.is_empty() {
            fields.insert(key.to_owned(), value.into());
        }
        rest = after.trim_start_matches(is_gap);
    }
    if fields.is_empty() { Err(DeadLetterReason::NoPairs) } else { Ok(fields) }
}

/// Returns the text up to the closing quote, or all of it if there is none, and the rest.
fn unquote(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((offset, character)) = characters.next() {
        match character {
            '"' => return (value, &text[offset + 1..]),
            '\\' => match characters.next() {
                Some((_, escaped @ ('"' | '\\'))) => value.push(escaped),
                Some((_, other)) => value.extend(['\\', other]),
                None => value.push('\\'),
            },
            other => value.push(other),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[track_caller]
    fn check(text: &str, pair_separator: char, key_separator: char, expected: serde_json::Value) {
        assert_eq!(json!(parse(text, pair_separator, key_separator).unwrap()), expected, "{text}");
    }

    #[test]
    fn key_value_parser_reads_quoted_and_unquoted_values() {
        check(
            r#"login user=ann action="log \"in\"" empty= n=1"#,
            ' ',
            '=',
            json!({"user": "ann", "action": "log \"in\"", "empty": "", "n": "1"}),
        );
        check("a: b c, d:e ,f: \"g, h\"", ',', ':', json!({"a": "b c", "d": "e", "f": "g, h"}));
        check("a=\"open", ' ', '=', json!({"a": "open"}));
        check("<189>date=2026-06-15 time=02:04:59", ' ', '=', json!({"date": "2026-06-15", "time": "02:04:59"}));
        check("[action:\"Accept\"; src:\"192.0.2.7\"; ]", ';', ':', json!({"action": "Accept", "src": "192.0.2.7"}));
    }
}
