//! An event that took the fast path and matched, as alerts and correlations read it.
//!
//! Every request of a client is an audit event that some rule counts, so its fields are read from the slots. Only a
//! field that has no slot, or is a list, needs the normalised event.

use super::item::Kind;
use super::slots::{FieldIndex, Slots};
use crate::matched::{Head, Matched};
use events::normalise::normalise_for;
use events::{Event, EventOwner, RawEvent};
use serde_json::Value;
use std::borrow::Cow;
use std::cell::OnceCell;

pub(crate) struct ScannedEvent<'a> {
    pub(super) head: Head,
    pub(super) slots: Slots,
    pub(super) index: &'a FieldIndex,
    pub(super) raw: &'a RawEvent,
    pub(super) owner: EventOwner<'a>,
    pub(super) normalised: OnceCell<Option<Event>>,
}

/// The content of a field's slot.
enum Slot<'a> {
    Absent,
    Scalar(Kind, &'a str),
    /// An object, which has no text.
    Container,
    Unknown,
}

impl ScannedEvent<'_> {
    fn slot(&self, name: &str) -> Slot<'_> {
        match self.index.get(name) {
            Some(field) if !self.slots.has(field) => Slot::Absent,
            Some(field) if !self.slots.is_present(field) => Slot::Container,
            Some(field) if !self.slots.is_array(field) => {
                self.slots.single(field).map_or(Slot::Unknown, |(kind, text)| Slot::Scalar(kind, text))
            }
            _ => Slot::Unknown,
        }
    }

    /// The normaliser accepts every event that the fast path does.
    fn normalised(&self) -> Option<&Event> {
        self.normalised.get_or_init(|| normalise_for(self.raw, self.owner).ok()).as_ref()
    }
}

impl Matched for ScannedEvent<'_> {
    fn head(&self) -> Head {
        self.head
    }

    fn text(&self, field: &str) -> Option<&str> {
        match self.slot(field) {
            Slot::Scalar(kind, text) => (kind == Kind::Text).then_some(text),
            Slot::Absent | Slot::Container => None,
            Slot::Unknown => self.normalised()?.text(field),
        }
    }

    fn value(&self, field: &str) -> Option<Cow<'_, Value>> {
        match self.slot(field) {
            Slot::Absent => None,
            Slot::Scalar(Kind::Text, text) => Some(Cow::Owned(text.into())),
            Slot::Scalar(Kind::Null, _) => Some(Cow::Owned(Value::Null)),
            Slot::Scalar(_, word) => serde_json::from_str(word).ok().map(Cow::Owned),
            Slot::Container | Slot::Unknown => self.normalised()?.value(field),
        }
    }

    fn raw(&self) -> &[u8] {
        &self.raw.bytes
    }
}
