//! An event that took the fast path and matched, as alerts and correlations read it.
//!
//! Every request of a client is an audit event that some rule counts, so its fields are read from the slots. Only a
//! field that has no slot, or is a list, needs the normalised event.

use super::item::ValueKind;
use super::slots::{FieldIndex, FieldSlots};
use crate::matched::{EventHeader, MatchedEvent};
use events::normalise::normalise_for;
use events::{Event, EventOwner, RawEvent};
use serde_json::Value;
use std::borrow::Cow;
use std::cell::OnceCell;

pub(crate) struct ScannedEvent<'a> {
    pub(super) header: EventHeader,
    pub(super) slots: FieldSlots,
    pub(super) index: &'a FieldIndex,
    pub(super) raw: &'a RawEvent,
    pub(super) owner: EventOwner<'a>,
    pub(super) normalised: OnceCell<Option<Event>>,
}

/// The content of a field's slot.
enum SlotContent<'a> {
    Absent,
    Scalar(ValueKind, &'a str),
    /// An object, which has no text.
    Container,
    Unknown,
}

impl ScannedEvent<'_> {
    fn slot(&self, name: &str) -> SlotContent<'_> {
        match self.index.get(name) {
            Some(field) if !self.slots.exists(field) => SlotContent::Absent,
            Some(field) if !self.slots.has_value(field) => SlotContent::Container,
            Some(field) if !self.slots.is_array(field) => self
                .slots
                .single_value(field)
                .map_or(SlotContent::Unknown, |(kind, text)| SlotContent::Scalar(kind, text)),
            _ => SlotContent::Unknown,
        }
    }

    /// Returns the normalised event, which is built on first use. The normaliser accepts every event that the fast path
    /// accepts.
    fn normalised(&self) -> Option<&Event> {
        self.normalised.get_or_init(|| normalise_for(self.raw, self.owner).ok()).as_ref()
    }
}

impl MatchedEvent for ScannedEvent<'_> {
    fn header(&self) -> EventHeader {
        self.header
    }

    fn text(&self, field: &str) -> Option<&str> {
        match self.slot(field) {
            SlotContent::Scalar(kind, text) => (kind == ValueKind::Text).then_some(text),
            SlotContent::Absent | SlotContent::Container => None,
            SlotContent::Unknown => self.normalised()?.text(field),
        }
    }

    fn value(&self, field: &str) -> Option<Cow<'_, Value>> {
        match self.slot(field) {
            SlotContent::Absent => None,
            SlotContent::Scalar(ValueKind::Text, text) => Some(Cow::Owned(text.into())),
            SlotContent::Scalar(ValueKind::Null, _) => Some(Cow::Owned(Value::Null)),
            SlotContent::Scalar(_, token) => serde_json::from_str(token).ok().map(Cow::Owned),
            SlotContent::Container | SlotContent::Unknown => self.normalised()?.value(field),
        }
    }

    fn raw(&self) -> &[u8] {
        &self.raw.bytes
    }
}
