//! Match records from this and other regions, converted to events with the fields that they contain.

use super::draft::Draft;
use super::json;
use super::ocsf::OWN_PRODUCT;
use crate::event::{Event, LogSource, Position, RawEvent, RejectReason};
use crate::match_record::{MatchRecord, RULE_FIELD};

/// The service of match records, for rules' `logsource`.
pub const SERVICE: &str = "tuple";
/// The maximum number of a class or an activity.
const UID_MAX: u32 = 1_000_000;

/// Returns the event that a match record stands for. In every region it has the same id and the same place among the
/// events of one moment.
pub(super) fn event(raw: &RawEvent) -> Result<Event, RejectReason> {
    let bad = |field: &str| RejectReason::BadField { field: field.to_owned() };
    let tuple: MatchRecord = serde_json::from_value(json::parse(&raw.bytes)?.into()).map_err(|_| bad("tuple"))?;
    for (field, uid) in [("class_uid", tuple.class_uid), ("activity_id", tuple.activity_id)] {
        if uid > UID_MAX {
            return Err(bad(field));
        }
    }
    let mut draft = Draft {
        time_ms: tuple.time_ms,
        class_uid: tuple.class_uid,
        activity_id: tuple.activity_id,
        logsource: LogSource {
            product: Some(OWN_PRODUCT.into()),
            services: vec![SERVICE.into()],
            ..LogSource::default()
        },
        ..Draft::default()
    };
    for (field, value) in &tuple.fields {
        draft.set(field, value.as_str());
    }
    draft.set(RULE_FIELD, &*tuple.rule);
    let place = |position: &Position| Position { sequence: tuple.sequence, ..position.clone() };
    let position = raw.position.as_ref().map(place);
    Ok(Event { id: tuple.event, position, ..draft.finish(raw)? })
}
