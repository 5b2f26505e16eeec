//! Match records from this and other regions, converted to events with the fields that they contain.
//!
//! Invariant: The event's id, time and sequence number come from the match record and not from its delivery, so all
//! regions identify and order it alike.

use super::draft::EventDraft;
use super::json;
use super::ocsf::OWN_PRODUCT;
use crate::event::{Event, LogSource, Position, RawEvent, RejectReason};
use crate::match_record::{MatchRecord, RULE_FIELD};

/// The service of match records, for rules' `logsource`.
pub const SERVICE: &str = "tuple";
/// The maximum number of a class or an activity.
const UID_MAX: u32 = 1_000_000;

/// Converts a match record to an event.
pub(super) fn to_event(raw: &RawEvent) -> Result<Event, RejectReason> {
    let bad_field = |field: &str| RejectReason::BadField { field: field.to_owned() };
    let record: MatchRecord =
        serde_json::from_value(json::parse_object(&raw.bytes)?.into()).map_err(|_| bad_field("tuple"))?;
    for (field, uid) in [("class_uid", record.class_uid), ("activity_id", record.activity_id)] {
        if uid > UID_MAX {
            return Err(bad_field(field));
        }
    }
    let mut draft = EventDraft {
        time_ms: record.time_ms,
        class_uid: record.class_uid,
        activity_id: record.activity_id,
        logsource: LogSource {
            product: Some(OWN_PRODUCT.into()),
            services: vec![SERVICE.into()],
            ..LogSource::default()
        },
        ..EventDraft::default()
    };
    for (field, value) in &record.fields {
        draft.set(field, value.as_str());
    }
    draft.set(RULE_FIELD, &*record.rule);
    let with_sequence = |position: &Position| Position { sequence: record.sequence, ..position.clone() };
    let position = raw.position.as_ref().map(with_sequence);
    Ok(Event { id: record.event, position, ..draft.finish(raw)? })
}
