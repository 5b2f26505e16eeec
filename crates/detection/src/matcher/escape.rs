//! JSON escapes. Literals are escaped when rules are compiled, so that they can be found in raw JSON values.

/// Returns whether a JSON text has `\u` or `\/` escapes, which [`to_json_form`] never writes.
pub(super) fn has_optional_escapes(mut text: &[u8]) -> bool {
    while let Some(backslash) = memchr::memchr(b'\\', text) {
        // The reader has checked that a character follows.
        if matches!(text[backslash + 1], b'u' | b'/') {
            return true;
        }
        text = &text[backslash + 2..];
    }
    false
}

/// Returns a text as it appears inside a JSON string, with the short escapes only.
pub(super) fn to_json_form(text: &str) -> String {
    escape_if_needed(text).unwrap_or_else(|| text.to_owned())
}

/// Returns the escaped text, or `None` if it needs no escapes.
pub(super) fn escape_if_needed(text: &str) -> Option<String> {
    let letter = |byte| match byte {
        b'"' | b'\\' => Some(char::from(byte)),
        b'\n' => Some('n'),
        b'\r' => Some('r'),
        b'\t' => Some('t'),
        0x8 => Some('b'),
        0xc => Some('f'),
        _ => None,
    };
    let count = text.bytes().filter(|byte| letter(*byte).is_some()).count();
    if count == 0 {
        return None;
    }
    let mut json_form = String::with_capacity(text.len() + count);
    for character in text.chars() {
        match u8::try_from(character).ok().and_then(letter) {
            Some(letter) => json_form.extend(['\\', letter]),
            None => json_form.push(character),
        }
    }
    Some(json_form)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_escaping_of_literals_agrees_with_serde_json() {
        for text in ["", "plain", "C:\\Users\\x", "\"q\"", "a\r\nb\tc\u{8}\u{c}", "é\u{7f}/"] {
            let json = serde_json::to_string(text).unwrap();
            assert_eq!(to_json_form(text), json[1..json.len() - 1]);
        }
    }
}
