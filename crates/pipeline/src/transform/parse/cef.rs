//! A parser for CEF, the Common Event Format (versions 0 and 1): seven fields separated by bars, then an extension with
//! key-value pairs.
//!
//! Text before `CEF:`, such as a syslog header, is skipped. A value of the extension extends to the next key and may
//! contain spaces. The escapes `\=`, `\\`, `\n` and `\r` are decoded.

use crate::transform::reason::DeadLetterReason;
use events::RejectReason;
use events::event::{FIELDS_MAX, Fields};
use serde_json::Value;

/// The maximum length of a key, in bytes. A longer word before an equals sign belongs to the previous value.
const KEY_BYTES_MAX: usize = 128;
const HEADER_FIELDS: [&str; 7] = ["version", "vendor", "product", "product_version", "event_class", "name", "severity"];

pub(super) fn parse(text: &str) -> Result<Fields, DeadLetterReason> {
    let start = text.find("CEF:").ok_or(DeadLetterReason::NotCef("CEF: is missing"))?;
    let mut rest = &text[start + "CEF:".len()..];
    let mut fields = Fields::new();
    for name in HEADER_FIELDS {
        let end =
            find_unescaped(rest, '|').ok_or(DeadLetterReason::NotCef("the header has fewer than seven fields"))?;
        fields.insert(format!("cef.{name}"), unescape(rest[..end].trim()).into());
        rest = &rest[end + 1..];
    }
    let version = fields.get("cef.version").and_then(Value::as_str).unwrap_or_default();
    if version.is_empty() || !version.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(DeadLetterReason::NotCef("the version is not a number"));
    }
    parse_extension(rest, &mut fields)?;
    Ok(fields)
}

/// Returns the offset of the first unescaped occurrence of a character.
fn find_unescaped(text: &str, needle: char) -> Option<usize> {
    let mut escaped = false;
    for (offset, character) in text.char_indices() {
        match character {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            current if current == needle => return Some(offset),
            _ => {}
        }
    }
    None
}

fn parse_extension(text: &str, fields: &mut Fields) -> Result<(), DeadLetterReason> {
    let mut rest = text.trim_start();
    while let Some(equals) = find_unescaped(rest, '=') {
        let key = rest[..equals].trim();
        if key.is_empty() || key.contains(char::is_whitespace) {
            return Err(DeadLetterReason::NotCef("a key of the extension is missing"));
        }
        let after = &rest[equals + 1..];
        let end = value_end(after);
        if fields.len() >= FIELDS_MAX {
            return Err(RejectReason::TooManyFields.into());
        }
        fields.insert(key.to_owned(), unescape(after[..end].trim()).into());
        rest = after[end..].trim_start();
    }
    Ok(())
}

/// Returns the end of a value, which is before the next key. If the word before an unescaped equals sign is not a key,
/// as in a URL, both belong to the value.
fn value_end(text: &str) -> usize {
    let mut word_start = None;
    let mut escaped = false;
    for (offset, character) in text.char_indices() {
        match (character, word_start) {
            _ if escaped => escaped = false,
            ('\\', _) => escaped = true,
            ('=', Some(word_start)) if is_key(&text[word_start..offset]) => return word_start,
            (space, _) if space.is_whitespace() => word_start = Some(offset + space.len_utf8()),
            _ => {}
        }
    }
    text.len()
}

/// Returns whether a word can be a key: letters, digits and the punctuation that products use in keys.
fn is_key(word: &str) -> bool {
    let is_key_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.' | b'[' | b']');
    (1..=KEY_BYTES_MAX).contains(&word.len()) && word.bytes().all(is_key_byte)
}

fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('n') => unescaped.push('\n'),
                Some('r') => unescaped.push('\r'),
                Some(escaped @ ('\\' | '|' | '=')) => unescaped.push(escaped),
                Some(other) => unescaped.extend(['\\', other]),
                None => unescaped.push('\\'),
            },
            other => unescaped.push(other),
        }
    }
    unescaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn cef_parser_unescapes_header_and_extension() {
        let line = r"<134>Jun 15 02:04:59 fw CEF:0|Acme\|Co|Wall|1.2|100|blocked a \\ thing|7|src=10.0.0.1 msg=a \= b and more\nlines dst=2001:db8::1 spt=22";
        let fields = json!(parse(line).unwrap());
        let expected = json!({"cef.version": "0", "cef.vendor": "Acme|Co", "cef.product": "Wall",
            "cef.product_version": "1.2", "cef.event_class": "100", "cef.name": r"blocked a \ thing",
            "cef.severity": "7", "src": "10.0.0.1", "msg": "a = b and more\nlines", "dst": "2001:db8::1", "spt": "22"});
        assert_eq!(fields, expected);
    }

    #[test]
    fn cef_value_may_contain_equals_sign() {
        let line = "CEF:0|a|b|c|d|e|5|request=http://x/?a=b&c=d msg=1 = 2 cs1=a== empty= cs2[0]=x";
        let fields = parse(line).unwrap();
        for (key, value) in
            [("request", "http://x/?a=b&c=d"), ("msg", "1 = 2"), ("cs1", "a=="), ("empty", ""), ("cs2[0]", "x")]
        {
            assert_eq!(fields.get(key), Some(&json!(value)), "{key} in {fields:?}");
        }
    }

    #[test]
    fn cef_parser_accepts_empty_values_but_rejects_missing_parts() {
        let fields = parse("CEF:0|a|b|c|d|e|5|one= two=2").unwrap();
        assert_eq!((&fields["one"], &fields["two"]), (&json!(""), &json!("2")));
        assert!(parse("CEF:0|a|b|c|d|e|5|").is_ok());
        for invalid in ["CEF:0|a|b|c|d|e|5", "CEF:x|a|b|c|d|e|5|", "CEF:0|a|b|c|d|e|5|=v", "CEF:0|a|b|c|d|e|5|a b=v"] {
            assert!(matches!(parse(invalid), Err(DeadLetterReason::NotCef(_))), "{invalid}");
        }
    }
}
