//! The values of one event, by the fields that rules use. Text is unescaped and folded only on request.
//!
//! All text lies in one arena that starts with the event's line, so events need no allocation once the arena has grown.
//! The values must be the same as in [`crate::sigma::EventView`].
//!
//! `FieldId::ANY` stands for all values, which keywords search. A number such as `4625.0` is also stored as `4625`.

mod forms;

use super::item::{NONE, SlowPath, Span, ValueItem, ValueKind};
use super::scan::Escapes;
use crate::sigma::FieldId;
use crate::sigma::view::{integer_text, raw_line};
use events::Event;
use events::normalise::containers::names_from_fields;
use rustc_hash::FxHashMap;
use serde_json::Value;
use std::fmt::Write as _;
use std::sync::Arc;

/// The values of one field: a linked list of indexes into `FieldSlots::items`.
#[derive(Clone, Copy, Debug)]
struct Slot {
    first: u32,
    last: u32,
    /// The number of the outermost array that holds the values, or 0 if none does.
    array: u32,
}

const EMPTY: Slot = Slot { first: NONE, last: NONE, array: 0 };
/// The marker in `Slot::last` for a field that is an object or a list without a value of its own.
const CONTAINER: u32 = NONE - 1;

/// The field numbers by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct FieldIndex {
    ids: FxHashMap<Arc<str>, FieldId>,
    /// Whether a rule looks at every value.
    pub(crate) has_keywords: bool,
}

impl FieldIndex {
    pub(crate) fn new(names: &[Arc<str>], has_keywords: bool) -> Self {
        let id = |position: usize| FieldId(u32::try_from(position).expect("field count fits u32"));
        Self {
            ids: names.iter().enumerate().map(|(position, name)| (name.clone(), id(position))).collect(),
            has_keywords,
        }
    }
    pub(crate) fn get(&self, name: &str) -> Option<FieldId> {
        self.ids.get(name).copied()
    }
}

/// The values of one event.
#[derive(Debug, Default)]
pub(crate) struct FieldSlots {
    arena: String,
    items: Vec<ValueItem>,
    slots: Vec<Slot>,
    /// The slots that the current event uses; only these are cleared for the next.
    dirty: Vec<u32>,
    line_end: usize,
    /// Whether the line contains every value.
    is_line_complete: bool,
    /// The optional escapes that the line uses.
    escapes: Escapes,
    /// The start of the line's lower-case copy, once requested, and whether the line is all ASCII.
    lowercase_line: Option<(usize, bool)>,
}

impl FieldSlots {
    pub(crate) fn new(field_count: usize) -> Self {
        Self { slots: vec![EMPTY; field_count], ..Self::default() }
    }

    /// Clears the slots and starts an event with the given line.
    pub(crate) fn reset(&mut self, line: &str) {
        for slot in self.dirty.drain(..) {
            self.slots[slot as usize] = EMPTY;
        }
        self.items.clear();
        self.arena.clear();
        self.arena.push_str(line);
        self.line_end = line.len();
        self.is_line_complete = !line.is_empty();
        self.escapes = Escapes::default();
        self.lowercase_line = None;
    }

    pub(crate) fn mark_line_incomplete(&mut self) {
        self.is_line_complete = false;
    }

    pub(crate) fn set_escapes(&mut self, escapes: Escapes) {
        self.escapes = escapes;
    }

    /// Replaces the content with all values of an event.
    pub(crate) fn fill(&mut self, index: &FieldIndex, event: &Event) {
        self.reset("");
        for (name, value) in &event.fields {
            let id = index.get(name);
            if id.is_none() && !index.has_keywords {
                continue;
            }
            match value {
                Value::Array(values) => {
                    self.mark_container(id);
                    values.iter().for_each(|value| self.push_value(id, value));
                }
                value => self.push_value(id, value),
            }
        }
        match &event.containers {
            Some(containers) => containers.iter().for_each(|name| self.mark_container(index.get(name))),
            None => names_from_fields(&event.fields).for_each(|name| self.mark_container(index.get(name))),
        }
        if index.has_keywords
            && let Some(line) = raw_line(&event.raw)
        {
            self.push_text(None, &line, ValueKind::Text);
        }
    }

    fn push_value(&mut self, id: Option<FieldId>, value: &Value) {
        match value {
            Value::Null => self.push_text(id, "", ValueKind::Null),
            Value::String(text) => self.push_text(id, text, ValueKind::Text),
            Value::Bool(flag) => self.push_text(id, if *flag { "true" } else { "false" }, ValueKind::Bool),
            Value::Number(number) => {
                self.push_text(id, &number.to_string(), ValueKind::Number);
                if let Some(integer) = integer_text(number) {
                    self.push_text(id, &integer, ValueKind::Number);
                }
            }
            other => self.push_text(id, &other.to_string(), ValueKind::Text),
        }
    }

    /// Adds a value whose text is not in the arena yet.
    pub(crate) fn push_text(&mut self, id: Option<FieldId>, text: &str, kind: ValueKind) {
        let start = self.arena.len();
        self.arena.push_str(text);
        self.link(id, ValueItem::new(start, self.arena.len(), kind), 0);
    }

    pub(crate) fn push_number(&mut self, id: Option<FieldId>, number: u64) {
        let start = self.arena.len();
        let _ = write!(self.arena, "{number}");
        self.link(id, ValueItem::new(start, self.arena.len(), ValueKind::Number), 0);
    }

    /// Adds a value whose text is in the arena. Refuses a field that occurs twice, except within one array, because the
    /// slow path decides which value counts.
    pub(crate) fn push(&mut self, id: Option<FieldId>, mut item: ValueItem, array: u32) -> Result<(), SlowPath> {
        if let Some(FieldId(slot)) = id {
            let slot = &self.slots[slot as usize];
            if slot.first != NONE && (array == 0 || slot.array != array) {
                return Err(SlowPath);
            }
        }
        if item.kind == ValueKind::Fraction {
            let number: serde_json::Number = serde_json::from_str(self.item_text(item)).map_err(|_| SlowPath)?;
            let start = self.arena.len();
            let _ = write!(self.arena, "{number}");
            item = ValueItem::new(start, self.arena.len(), ValueKind::Number);
            if let Some(integer) = integer_text(&number) {
                self.link(id, item, array);
                let start = self.arena.len();
                self.arena.push_str(&integer);
                item = ValueItem::new(start, self.arena.len(), ValueKind::Number);
            }
        }
        self.link(id, item, array);
        Ok(())
    }

    /// Appends an item to its field's list. An item without a field is seen only by keywords.
    fn link(&mut self, id: Option<FieldId>, item: ValueItem, array: u32) {
        let position = u32::try_from(self.items.len()).expect("value count of an event fits u32");
        self.items.push(item);
        let Some(FieldId(id)) = id else { return };
        let slot = &mut self.slots[id as usize];
        if slot.first == NONE {
            *slot = Slot { first: position, last: position, array };
            self.dirty.push(id);
        } else {
            self.items[slot.last as usize].next = position;
            slot.last = position;
        }
    }

    /// Records that the field is an object or a list. It then exists, whatever it holds.
    pub(crate) fn mark_container(&mut self, id: Option<FieldId>) {
        let Some(FieldId(id)) = id else { return };
        let slot = &mut self.slots[id as usize];
        if slot.last == NONE {
            slot.last = CONTAINER;
            self.dirty.push(id);
        }
    }

    /// Copies the values of one field to another that has none.
    pub(crate) fn copy(&mut self, from: FieldId, to: FieldId) {
        let Slot { mut first, array, .. } = self.slots[from.0 as usize];
        if self.slots[to.0 as usize].first != NONE {
            return;
        }
        while first != NONE {
            let item = self.items[first as usize];
            self.link(Some(to), ValueItem { next: NONE, ..item }, array);
            first = item.next;
        }
    }

    fn item_text(&self, item: ValueItem) -> &str {
        &self.arena[item.start as usize..item.end as usize]
    }

    /// Returns whether the field has a value, which may be null.
    pub(crate) fn has_value(&self, field: FieldId) -> bool {
        if field == FieldId::ANY {
            return !self.items.is_empty();
        }
        self.slots.get(field.0 as usize).is_some_and(|slot| slot.first != NONE)
    }

    /// Returns whether the event has the field, even without a value.
    pub(crate) fn exists(&self, field: FieldId) -> bool {
        match self.slots.get(field.0 as usize) {
            Some(slot) => slot.last != NONE,
            None => self.has_value(field),
        }
    }

    /// Returns whether the values of the field came from an array.
    pub(crate) fn is_array(&self, field: FieldId) -> bool {
        self.slots.get(field.0 as usize).is_some_and(|slot| slot.array != 0)
    }

    /// Returns whether the field is missing or null.
    pub(crate) fn is_null(&self, field: FieldId) -> bool {
        match self.has_value(field) {
            true => self.item_indexes(field).all(|position| self.items[position].kind == ValueKind::Null),
            false => !self.exists(field),
        }
    }

    /// Returns the only value of a field; `None` if the field has no value, several values, or a value with escapes.
    pub(crate) fn single_value(&self, field: FieldId) -> Option<(ValueKind, &str)> {
        let slot = self.slots.get(field.0 as usize).filter(|slot| slot.first != NONE && slot.first == slot.last)?;
        let item = self.items[slot.first as usize];
        (item.kind != ValueKind::Escaped).then(|| (item.kind, self.item_text(item)))
    }

    fn item_indexes(&self, field: FieldId) -> ItemIndexes<'_> {
        if field == FieldId::ANY {
            return ItemIndexes {
                items: &self.items,
                next: if self.items.is_empty() { NONE } else { 0 },
                spans_all_fields: true,
            };
        }
        let next = self.slots.get(field.0 as usize).map_or(NONE, |slot| slot.first);
        ItemIndexes { items: &self.items, next, spans_all_fields: false }
    }

    /// Returns the non-null values of a field, in their original and folded form. A form that is not prepared is empty.
    pub(crate) fn texts(&self, field: FieldId) -> impl Iterator<Item = (&str, &str)> {
        self.item_indexes(field).map(|position| self.items[position]).filter(|item| item.kind != ValueKind::Null).map(
            |item| {
                let text = if item.kind == ValueKind::Escaped { "" } else { self.item_text(item) };
                (text, self.span_text(item.folded))
            },
        )
    }

    /// Returns the values of a field that are not null, folded and escaped as [`super::escape::to_json_form`] does it.
    /// They are empty unless they were prepared.
    pub(crate) fn json_forms(&self, field: FieldId) -> impl Iterator<Item = &str> {
        let items =
            self.item_indexes(field).map(|position| self.items[position]).filter(|item| item.kind != ValueKind::Null);
        items.map(|item| self.span_text(item.json_form))
    }

    fn span_text(&self, span: Span) -> &str {
        if span == Span::NONE { "" } else { &self.arena[span.range()] }
    }
}

/// Iterates over the indexes of one field's items, or of all items.
struct ItemIndexes<'a> {
    items: &'a [ValueItem],
    next: u32,
    spans_all_fields: bool,
}

impl Iterator for ItemIndexes<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.next == NONE {
            return None;
        }
        let position = self.next as usize;
        self.next = if !self.spans_all_fields {
            self.items[position].next
        } else if position + 1 < self.items.len() {
            self.next + 1
        } else {
            NONE
        };
        Some(position)
    }
}
