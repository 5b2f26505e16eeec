//! The three forms of a value: unescaped, case-folded, and case-folded with JSON escapes (the JSON form). Each is
//! appended to the arena on first request, because most values are never looked at.
//!
//! The arena is one string: the event's JSON line up to `line_end`, then derived texts. An item is a range of it.

use super::FieldSlots;
use crate::matcher::escape::{escape_if_needed, has_optional_escapes};
use crate::matcher::item::{NONE, Span, ValueItem, ValueKind};
use crate::matcher::scan::Escapes;
use crate::sigma::FieldId;
use events::source::text::fold_character_case;

/// The characters outside ASCII that fold to ASCII.
const FOLDED_TO_ASCII: [&str; 3] = ["\u{130}", "\u{17f}", "\u{212a}"];

impl FieldSlots {
    /// Returns the line with ASCII letters in lower case, so that all values can be searched at once. Returns `None` if
    /// that could miss a literal: a value is not in the line, has `\u` escapes, or has a character that folds to ASCII.
    pub(crate) fn searchable_line(&mut self) -> Option<&str> {
        if !self.is_line_complete || self.escapes.has_unicode {
            return None;
        }
        let (start, is_ascii) = self.prepare_lowercase_line();
        let line = &self.arena.as_bytes()[..self.line_end];
        let lowercase = &self.arena[start..start + self.line_end];
        let line_contains = |text: &str| memchr::memmem::find(line, text.as_bytes()).is_some();
        (is_ascii || !FOLDED_TO_ASCII.into_iter().any(line_contains)).then_some(lowercase)
    }

    /// Returns the start of the line's lower-case copy, and whether the line is all ASCII. One copy serves all values,
    /// because they make up most of the line.
    fn prepare_lowercase_line(&mut self) -> (usize, bool) {
        *self.lowercase_line.get_or_insert_with(|| {
            let start = self.arena.len();
            self.arena.extend_from_within(..self.line_end);
            self.arena[start..].make_ascii_lowercase();
            (start, self.arena.as_bytes()[..self.line_end].is_ascii())
        })
    }

    /// Unescapes the values of a field.
    pub(crate) fn prepare_text(&mut self, field: FieldId) {
        self.for_each_item(field, Self::unescape_item);
    }

    /// Folds the values of a field.
    pub(crate) fn prepare_folded(&mut self, field: FieldId) {
        self.for_each_item(field, Self::fold_item);
    }

    /// Folds the values of a field but keeps their escapes, because most values are never unescaped.
    pub(crate) fn prepare_json_form(&mut self, field: FieldId) {
        self.for_each_item(field, Self::prepare_item_json_form);
    }

    fn for_each_item(&mut self, field: FieldId, apply: impl Fn(&mut Self, usize)) {
        if field == FieldId::ANY {
            (0..self.items.len()).for_each(|index| apply(self, index));
            return;
        }
        let mut index = self.slots.get(field.0 as usize).map_or(NONE, |slot| slot.first);
        while index != NONE {
            apply(self, index as usize);
            index = self.items[index as usize].next;
        }
    }

    fn unescape_item(&mut self, index: usize) {
        let item = self.items[index];
        if item.kind != ValueKind::Escaped {
            return;
        }
        let start = self.arena.len();
        self.unescape(item.start as usize, item.end as usize, false);
        let text = ValueItem::new(start, self.arena.len(), ValueKind::Text);
        self.items[index] = ValueItem { start: text.start, end: text.end, kind: ValueKind::Text, ..item };
    }

    fn fold_item(&mut self, index: usize) {
        let item = self.items[index];
        if item.folded != Span::NONE {
            return;
        }
        let lowercase = self.lowercase_span(item);
        // ASCII values come from the line's lower-case copy; all others are unescaped first and then folded.
        self.items[index].folded = match lowercase {
            Some(lowercase) if item.kind == ValueKind::Escaped => {
                let start = self.arena.len();
                self.unescape(lowercase.start as usize, lowercase.end as usize, true);
                Span::new(start, self.arena.len())
            }
            Some(lowercase) => lowercase,
            None => {
                self.unescape_item(index);
                let ValueItem { start, end, .. } = self.items[index];
                self.fold(start as usize, end as usize)
            }
        };
    }

    fn prepare_item_json_form(&mut self, index: usize) {
        let item = self.items[index];
        if item.json_form != Span::NONE {
            return;
        }
        self.items[index].json_form = match self.lowercase_span(item) {
            Some(lowercase) if self.is_json_form(item) => lowercase,
            None if self.is_json_form(item) => self.fold(item.start as usize, item.end as usize),
            _ => {
                self.fold_item(index);
                let folded = self.items[index].folded;
                match escape_if_needed(&self.arena[folded.range()]) {
                    None => folded,
                    Some(text) => {
                        let start = self.arena.len();
                        self.arena.push_str(&text);
                        Span::new(start, self.arena.len())
                    }
                }
            }
        };
    }

    /// Returns whether an item's text is already its JSON form, apart from case: it is a number, a boolean or null, or
    /// it lies in the line and has no `\u` or `\/` escape.
    fn is_json_form(&self, item: ValueItem) -> bool {
        let start = item.start as usize;
        let end = item.end as usize;
        let has_standard_escapes =
            || self.escapes == Escapes::default() || !has_optional_escapes(&self.arena.as_bytes()[start..end]);
        item.kind.is_plain_token()
            || end <= self.line_end && (item.kind != ValueKind::Escaped || has_standard_escapes())
    }

    /// Returns the span of an item in the line's lower-case copy, escapes included, if that is its correct folding.
    fn lowercase_span(&mut self, item: ValueItem) -> Option<Span> {
        if item.kind.is_plain_token() {
            return Some(Span { start: item.start, end: item.end });
        }
        let start = item.start as usize;
        let end = item.end as usize;
        if end > self.line_end {
            return None;
        }
        let (lowercase, is_ascii) = self.prepare_lowercase_line();
        let is_ascii = is_ascii || self.arena.as_bytes()[start..end].is_ascii();
        is_ascii.then(|| Span::new(lowercase + start, lowercase + end))
    }

    /// Appends a folded copy of a text. Runs of ASCII are converted many bytes at a time.
    fn fold(&mut self, mut from: usize, end: usize) -> Span {
        let folded_start = self.arena.len();
        while from < end {
            let rest = &self.arena.as_bytes()[from..end];
            let is_non_ascii = |byte: &u8| !byte.is_ascii();
            let ascii_len =
                if rest.is_ascii() { rest.len() } else { rest.iter().position(is_non_ascii).unwrap_or(rest.len()) };
            let start = self.arena.len();
            self.arena.extend_from_within(from..from + ascii_len);
            self.arena[start..].make_ascii_lowercase();
            from += ascii_len;
            if let Some(character) = self.arena[from..end].chars().next() {
                self.arena.extend(fold_character_case(character));
                from += character.len_utf8();
            }
        }
        Span::new(folded_start, self.arena.len())
    }

    /// Appends the unescaped text of a JSON string. If `should_fold` is set, the string is in lower case and decoded
    /// characters are folded too. The reader has checked the escapes.
    fn unescape(&mut self, start: usize, end: usize, should_fold: bool) {
        let mut from = start;
        while let Some(backslash) = memchr::memchr(b'\\', &self.arena.as_bytes()[from..end]) {
            let backslash = from + backslash;
            self.arena.extend_from_within(from..backslash);
            from = backslash + 2;
            let decoded = match self.arena.as_bytes()[backslash + 1] {
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'u' => {
                    from = backslash + 6;
                    let unit =
                        self.arena.get(backslash + 2..from).and_then(|digits| u32::from_str_radix(digits, 16).ok());
                    let character = unit.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
                    if should_fold {
                        self.arena.extend(fold_character_case(character));
                        continue;
                    }
                    character
                }
                other => char::from(other),
            };
            self.arena.push(decoded);
        }
        self.arena.extend_from_within(from..end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::source::text::fold_case;

    #[test]
    fn list_of_characters_that_fold_to_ascii_is_complete() {
        let folded =
            ('\u{80}'..=char::MAX).filter(|character| fold_character_case(*character).any(|part| part.is_ascii()));
        assert_eq!(folded.map(String::from).collect::<Vec<_>>(), FOLDED_TO_ASCII);
    }

    #[test]
    fn matcher_case_folding_agrees_with_reference_case_folding() {
        for text in ["", "ABC", "Microsoft® WINDOWS", "ÄÖ", "aſKb\u{130}", "x\u{e9}"] {
            let mut slots = FieldSlots::new(0);
            slots.reset(text);
            slots.fold(0, text.len());
            assert_eq!(&slots.arena[text.len()..], fold_case(text), "{text}");
        }
    }
}
