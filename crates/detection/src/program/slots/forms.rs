//! The three forms of a value: unescaped, case-folded, and case-folded with JSON escapes (the JSON form). Each is
//! appended to the arena on first request, because most values are never looked at.
//!
//! The arena is one string: the event's JSON line up to `line_end`, then derived texts. An item is a range of it.

use super::Slots;
use crate::program::escape::{escaped, is_unusual};
use crate::program::item::{Item, Kind, NONE, Span};
use crate::program::scan::Escapes;
use crate::sigma::FieldId;
use events::source::text::fold_character_case;

/// The characters outside ASCII that fold to ASCII.
const FOLDED_TO_ASCII: [&str; 3] = ["\u{130}", "\u{17f}", "\u{212a}"];

impl Slots {
    /// Returns the line with ASCII letters in lower case, so that all values can be searched at once. Returns `None` if
    /// that could miss a literal: a value is not in the line, has `\u` escapes, or has a character that folds to ASCII.
    pub(crate) fn plain_line(&mut self) -> Option<&str> {
        if !self.is_line_complete || self.escapes.numbers {
            return None;
        }
        let (start, is_ascii) = self.lowered();
        let line = &self.arena.as_bytes()[..self.line_end];
        let lowered = &self.arena[start..start + self.line_end];
        let holds = |text: &str| memchr::memmem::find(line, text.as_bytes()).is_some();
        (is_ascii || !FOLDED_TO_ASCII.into_iter().any(holds)).then_some(lowered)
    }

    /// Returns the start of the line's lower-case copy, and whether the line is all ASCII. One copy serves all values,
    /// because they make up most of the line.
    fn lowered(&mut self) -> (usize, bool) {
        *self.lowered.get_or_insert_with(|| {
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
        self.for_each_item(field, Self::json_form_item);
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
        if item.kind != Kind::Escaped {
            return;
        }
        let start = self.arena.len();
        self.unescape(item.start as usize, item.end as usize, false);
        let text = Item::new(start, self.arena.len(), Kind::Text);
        self.items[index] = Item { start: text.start, end: text.end, kind: Kind::Text, ..item };
    }

    fn fold_item(&mut self, index: usize) {
        let item = self.items[index];
        if item.folded != Span::NONE {
            return;
        }
        let lowered = self.lowered_item(item);
        // ASCII values come from the line's lower-case copy; all others are unescaped first and then folded.
        self.items[index].folded = match lowered {
            Some(lowered) if item.kind == Kind::Escaped => {
                let start = self.arena.len();
                self.unescape(lowered.start as usize, lowered.end as usize, true);
                Span::new(start, self.arena.len())
            }
            Some(lowered) => lowered,
            None => {
                self.unescape_item(index);
                let Item { start, end, .. } = self.items[index];
                self.fold(start as usize, end as usize)
            }
        };
    }

    fn json_form_item(&mut self, index: usize) {
        let item = self.items[index];
        if item.json_form != Span::NONE {
            return;
        }
        self.items[index].json_form = match self.lowered_item(item) {
            Some(lowered) if self.is_json_form(item) => lowered,
            None if self.is_json_form(item) => self.fold(item.start as usize, item.end as usize),
            _ => {
                self.fold_item(index);
                let folded = self.items[index].folded;
                match escaped(&self.arena[folded.range()]) {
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
    fn is_json_form(&self, item: Item) -> bool {
        let start = item.start as usize;
        let end = item.end as usize;
        let is_usual = || self.escapes == Escapes::default() || !is_unusual(&self.arena.as_bytes()[start..end]);
        item.kind.is_word() || end <= self.line_end && (item.kind != Kind::Escaped || is_usual())
    }

    /// Returns the span of an item in the line's lower-case copy, escapes included, if that is its correct folding.
    fn lowered_item(&mut self, item: Item) -> Option<Span> {
        if item.kind.is_word() {
            return Some(Span { start: item.start, end: item.end });
        }
        let start = item.start as usize;
        let end = item.end as usize;
        if end > self.line_end {
            return None;
        }
        let (lowered, is_ascii) = self.lowered();
        let is_ascii = is_ascii || self.arena.as_bytes()[start..end].is_ascii();
        is_ascii.then(|| Span::new(lowered + start, lowered + end))
    }

    /// Appends a folded copy of a text. Runs of ASCII are converted many bytes at a time.
    fn fold(&mut self, mut from: usize, end: usize) -> Span {
        let begin = self.arena.len();
        while from < end {
            let rest = &self.arena.as_bytes()[from..end];
            let is_other = |byte: &u8| !byte.is_ascii();
            let run = if rest.is_ascii() { rest.len() } else { rest.iter().position(is_other).unwrap_or(rest.len()) };
            let start = self.arena.len();
            self.arena.extend_from_within(from..from + run);
            self.arena[start..].make_ascii_lowercase();
            from += run;
            if let Some(character) = self.arena[from..end].chars().next() {
                self.arena.extend(fold_character_case(character));
                from += character.len_utf8();
            }
        }
        Span::new(begin, self.arena.len())
    }

    /// Appends the unescaped text of a JSON string. If `folds` is set, the string is in lower case and decoded
    /// characters are folded too. The reader has checked the escapes.
    fn unescape(&mut self, start: usize, end: usize, folds: bool) {
        let mut from = start;
        while let Some(slash) = memchr::memchr(b'\\', &self.arena.as_bytes()[from..end]) {
            let slash = from + slash;
            self.arena.extend_from_within(from..slash);
            from = slash + 2;
            let plain = match self.arena.as_bytes()[slash + 1] {
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'u' => {
                    from = slash + 6;
                    let unit = self.arena.get(slash + 2..from).and_then(|digits| u32::from_str_radix(digits, 16).ok());
                    let character = unit.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
                    if folds {
                        self.arena.extend(fold_character_case(character));
                        continue;
                    }
                    character
                }
                other => char::from(other),
            };
            self.arena.push(plain);
        }
        self.arena.extend_from_within(from..end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::source::text::fold_case;

    #[test]
    fn only_those_characters_are_folded_to_ascii() {
        let folded =
            ('\u{80}'..=char::MAX).filter(|character| fold_character_case(*character).any(|part| part.is_ascii()));
        assert_eq!(folded.map(String::from).collect::<Vec<_>>(), FOLDED_TO_ASCII);
    }

    #[test]
    fn texts_are_folded_as_everywhere_else() {
        for text in ["", "ABC", "Microsoft® WINDOWS", "ÄÖ", "aſKb\u{130}", "x\u{e9}"] {
            let mut slots = Slots::new(0);
            slots.begin(text);
            slots.fold(0, text.len());
            assert_eq!(&slots.arena[text.len()..], fold_case(text), "{text}");
        }
    }
}
