//! The `name=value` pairs of an audit record, including those inside `msg='…'` and those of the enriched format.

/// The characters that end a word. `\x1d` precedes the enriched fields, and rsyslog writes it as `#035`.
const SEPARATORS: [char; 5] = [' ', '\'', '\u{1d}', '#', '\n'];
const NAME_BYTES_MAX: usize = 64;

/// An iterator over name, value, and whether the value was quoted. Words that are no pair are skipped.
pub(super) struct RecordPairs<'a>(pub(super) &'a str);

impl<'a> Iterator for RecordPairs<'a> {
    type Item = (&'a str, &'a str, bool);

    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            let text = self.0.strip_prefix("#035").or_else(|| self.0.strip_prefix(SEPARATORS)).unwrap_or(self.0);
            let (name, rest) = text.split_at(text.find(|next| next == '=' || SEPARATORS.contains(&next))?);
            self.0 = rest;
            let Some(rest) = rest.strip_prefix('=') else { continue };
            let (value, is_quoted, rest) = split_value(rest);
            self.0 = rest;
            // Old versions write `(hostname=?, addr=?, terminal=cron res=success)`.
            let name = name.trim_start_matches('(');
            let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"_-[]".contains(&byte);
            let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_name_byte);
            if is_name && (is_quoted || !value.is_empty()) {
                return Some((name, value, is_quoted));
            }
        }
        None
    }
}

/// Returns a value, whether it was quoted, and the text after it. A value with a quotation mark is never quoted.
fn split_value(text: &str) -> (&str, bool, &str) {
    for (open, close) in [('"', '"'), ('{', '}')] {
        if let Some(inner) = text.strip_prefix(open) {
            let (value, rest) = inner.split_once(close).unwrap_or((inner, ""));
            return (value, true, rest);
        }
    }
    let (value, rest) = text.split_at(text.find(SEPARATORS).unwrap_or(text.len()));
    (if value.contains('(') { value } else { value.trim_end_matches([',', ')']) }, false, rest)
}
