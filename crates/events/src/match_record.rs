//! Match records, which are sent between regions instead of events. A record holds the matching rule, the time, the
//! entities concerned and the fields that correlations use. The event itself stays in its region.

use crate::id::EventId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The audit action for a sent match record. No match record is sent for such an audit event.
pub const SENT_ACTION: &str = "tuple.sent";
/// The field that holds the id of the matching rule.
pub const RULE_FIELD: &str = "unmapped.matched_rule";

/// A match record: the part of a matching event that may leave its region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MatchRecord {
    /// The rule's id.
    pub rule: Arc<str>,
    /// The event's id, which is the same in all regions.
    pub event: EventId,
    /// Its position in its stream, which orders events of the same time.
    pub sequence: u64,
    /// The time of the event, or of its receipt if its clock was too far ahead.
    pub time_ms: u64,
    /// Its OCSF class.
    pub class_uid: u32,
    /// Its OCSF activity.
    pub activity_id: u32,
    /// The entities concerned, and the fields that correlations group by, count or compute with.
    pub fields: BTreeMap<String, String>,
}
