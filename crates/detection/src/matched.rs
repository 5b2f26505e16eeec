//! An event that a rule has matched, as alerts and correlations read it.

use crate::id::{EventId, IdHasher};
use crate::sigma::view::integer_text;
use events::Event;
use events::normalise::products::ignores_case;
use serde_json::Value;
use std::borrow::Cow;

/// The maximum length of a text that is counted or grouped by, in bytes.
const TEXT_BYTES_MAX: usize = 256;

/// The properties of an event other than its fields.
#[derive(Clone, Copy, Debug)]
pub struct EventHeader {
    pub id: EventId,
    pub time_ms: u64,
    /// The position in its stream, if it has one.
    pub sequence: Option<u64>,
    pub class_uid: u32,
    pub activity_id: u32,
}

/// Read access to an event.
pub trait MatchedEvent {
    fn header(&self) -> EventHeader;
    /// Returns a field if it is a text.
    fn text(&self, field: &str) -> Option<&str>;
    fn value(&self, field: &str) -> Option<Cow<'_, Value>>;
    fn raw(&self) -> &[u8];
}

impl MatchedEvent for Event {
    fn header(&self) -> EventHeader {
        let Self { id, time_ms, class_uid, activity_id, .. } = *self;
        EventHeader {
            id,
            time_ms,
            sequence: self.position.as_ref().map(|position| position.sequence),
            class_uid,
            activity_id,
        }
    }

    fn text(&self, field: &str) -> Option<&str> {
        Self::text(self, field)
    }

    fn value(&self, field: &str) -> Option<Cow<'_, Value>> {
        self.fields.get(field).map(Cow::Borrowed)
    }

    fn raw(&self) -> &[u8] {
        &self.raw
    }
}

/// Returns the text of a field that is counted or grouped by. A long text is truncated and gets its hash appended, to
/// stay distinct. User names are lower-cased if their product ignores case.
pub(crate) fn grouping_text(event: &impl MatchedEvent, name: &str) -> Option<String> {
    let text = match event.value(name)?.into_owned() {
        Value::Null => return None,
        Value::String(text) if text.is_empty() => return None,
        Value::String(text) if name == "user.name" && ignores_case(event.text("service.name"), &text) => {
            text.to_lowercase()
        }
        Value::String(text) => text,
        Value::Number(number) => integer_text(&number).unwrap_or_else(|| number.to_string()),
        other => other.to_string(),
    };
    if text.len() <= TEXT_BYTES_MAX {
        return Some(text);
    }
    let mut hash = IdHasher::new("holdfast long text 1");
    hash.add_part(text.as_bytes());
    let prefix = &text[..text.floor_char_boundary(TEXT_BYTES_MAX / 2)];
    Some(format!("{prefix}\u{2026}{}", EventId::from_hasher(hash)))
}
