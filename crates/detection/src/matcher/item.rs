//! The values of one event: their types, and their byte offsets in the text arena of [`super::slots::FieldSlots`].

use std::ops::Range;

/// The number that stands for no item.
pub(super) const NONE: u32 = u32::MAX;

/// The fast path cannot read this event exactly, so it must be normalised first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlowPath;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Text,
    /// Text that still has its JSON escapes.
    Escaped,
    /// A whole number in its usual notation.
    Number,
    /// A number that must be reformatted before it is compared: a fraction, `-0`, or one of over 18 digits.
    Fraction,
    /// `true` or `false`.
    Bool,
    Null,
}

impl ValueKind {
    /// Returns whether the text is always in lower case and free of escapes.
    pub(super) fn is_plain_token(self) -> bool {
        matches!(self, Self::Number | Self::Bool | Self::Null)
    }
}

/// A value and the position of its text in the arena.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueItem {
    pub(crate) start: u32,
    pub(crate) end: u32,
    pub(crate) kind: ValueKind,
    /// Its text in lower case, once requested.
    pub(super) folded: Span,
    /// Its folded text with JSON escapes, once requested. Probes search this form.
    pub(super) json_form: Span,
    /// The index of the next value of the same field, or [`NONE`].
    pub(super) next: u32,
}

/// A range of the arena.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: u32,
    pub(super) end: u32,
}

impl Span {
    pub(super) const NONE: Self = Self { start: NONE, end: NONE };

    pub(super) fn new(start: usize, end: usize) -> Self {
        let offset = |offset| u32::try_from(offset).expect("events are far smaller than 4 GiB");
        Self { start: offset(start), end: offset(end) }
    }

    pub(super) fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

impl ValueItem {
    pub(crate) fn new(start: usize, end: usize, kind: ValueKind) -> Self {
        let Span { start, end } = Span::new(start, end);
        Self { start, end, kind, folded: Span::NONE, json_form: Span::NONE, next: NONE }
    }
}
