//! Normalisation of raw events to OCSF 1.x, with all fields flattened to dotted names.
//!
//! It is pure and total: every raw event becomes an event, or a dead letter with its reason.

pub mod audit;
mod badge;
pub mod containers;
mod flat;
pub mod journal;
pub mod json;
mod match_record;
pub mod ocsf;
mod otlp;
pub mod source;
mod syslog;
pub mod windows;

pub use flat::flatten;
pub use json::{says_when, when};
pub use match_record::SERVICE as MATCH_RECORDS;
pub use source::is_own_product;

use crate::event::{
    Event, FIELDS_MAX, Fields, LogSource, Owner, RAW_SIZE_BYTES_MAX, RawEvent, Reject, RejectReason, SourceKind,
    TENANT_FIELD,
};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeSet;

/// The version of OCSF whose field names are used.
pub const OCSF_VERSION: &str = "1.4.0";

/// The value of names that OCSF requires and the event does not contain.
pub const UNKNOWN: &str = "unknown";

/// The product of the platform's own events, for rules' `logsource`.
pub const OWN_PRODUCT: &str = "holdfast";

/// OCSF classes used here.
pub mod class {
    /// Base Event.
    pub const BASE: u32 = 0;
    /// Process Activity.
    pub const PROCESS: u32 = 1007;
    /// Detection Finding.
    pub const DETECTION_FINDING: u32 = 2004;
    /// Incident Finding.
    pub const INCIDENT_FINDING: u32 = 2005;
    /// Account Change.
    pub const ACCOUNT_CHANGE: u32 = 3001;
    /// Authentication.
    pub const AUTHENTICATION: u32 = 3002;
    /// User Access Management.
    pub const USER_ACCESS: u32 = 3005;
    /// Network Activity.
    pub const NETWORK: u32 = 4001;
    /// API Activity.
    pub const API_ACTIVITY: u32 = 6003;
    /// Datastore Activity.
    pub const DATASTORE: u32 = 6005;
}

/// The parts of an event that are missing because they were absent or could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// Whether the event has no readable time, so that the time of receipt is used.
    pub time: bool,
    /// Whether another field is missing that events of its kind have.
    pub field: bool,
}

/// Returns the OCSF category of a class. Class numbers of an extension begin with the extension's number and have the
/// same categories.
pub const fn category_of(class_uid: u32) -> u32 {
    class_uid / 1_000 % 100
}

/// Normalises a raw event.
///
/// # Errors
/// Returns a dead letter if the bytes hold no event.
pub fn normalise(raw: &RawEvent) -> Result<Event, Reject> {
    normalise_and_tell(raw).map(|(event, _)| event)
}

/// Normalises a raw event and also returns which parts of it could not be read.
///
/// # Errors
/// Returns a dead letter if the bytes hold no event.
pub fn normalise_and_tell(raw: &RawEvent) -> Result<(Event, Unread), Reject> {
    if raw.bytes.len() > RAW_SIZE_BYTES_MAX {
        return Err(Reject::of(raw, RejectReason::TooLarge { limit_bytes: RAW_SIZE_BYTES_MAX as u64 }));
    }
    told(raw).map_err(|reason| Reject::of(raw, reason))
}

fn told(raw: &RawEvent) -> Result<(Event, Unread), RejectReason> {
    let draft = match raw.source {
        SourceKind::Audit => audit::draft(&raw.bytes),
        SourceKind::Syslog => syslog::draft(&raw.bytes, raw.received_ms),
        SourceKind::SyslogFrom => syslog::draft_from(raw),
        SourceKind::Ndjson => json::draft(&raw.bytes, raw.received_ms, false),
        SourceKind::Parsed => json::draft(&raw.bytes, raw.received_ms, true),
        SourceKind::Otlp => otlp::draft(&raw.bytes, raw.received_ms),
        SourceKind::Badge => badge::draft(&raw.bytes),
        SourceKind::Tuple => return Ok((match_record::event(raw)?, Unread::default())),
    }?;
    let unread = draft.unread;
    Ok((draft.finish(raw)?, unread))
}

/// The field for a tenant that the event itself names. It is a tenant of the product that wrote the event.
pub const NAMED_TENANT_FIELD: &str = "unmapped.metadata.tenant_uid";

/// Normalises a raw event that belongs to `owner`.
///
/// # Errors
/// Returns a dead letter if the bytes hold no event.
pub fn normalise_for(raw: &RawEvent, owner: Owner<'_>) -> Result<Event, Reject> {
    normalise(raw).map(|event| owned(event, owner))
}

/// Assigns an event to its owner. A tenant that the event itself names does not count.
pub fn owned(mut event: Event, owner: Owner<'_>) -> Event {
    let tenant = match owner {
        Owner::Itself => return event,
        Owner::Nobody => None,
        Owner::Tenant(tenant) => Some(tenant),
    };
    if let Some(named) = event.fields.remove(TENANT_FIELD).filter(|named| named.as_str() != tenant) {
        event.fields.entry(NAMED_TENANT_FIELD.to_owned()).or_insert(named);
    }
    event.fields.extend(tenant.map(|tenant| (TENANT_FIELD.to_owned(), tenant.into())));
    event
}

/// An event under construction.
#[derive(Debug, Default)]
struct Draft {
    time_ms: u64,
    class_uid: u32,
    activity_id: u32,
    severity_id: u32,
    logsource: LogSource,
    fields: Fields,
    unread: Unread,
    /// The line of the event, if the raw event contains more than that.
    line: Option<Bytes>,
    containers: Option<BTreeSet<String>>,
}

impl Draft {
    fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.insert(field.to_owned(), value.into());
    }

    /// Sets a text, unless it is empty or the field is already set.
    fn text(&mut self, field: &str, value: Option<&str>) {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            self.fields.entry(field.to_owned()).or_insert_with(|| value.into());
        }
    }

    /// Sets a field of a device, with the device type that OCSF requires.
    fn device(&mut self, field: &str, value: Option<&str>) {
        self.text(field, value);
        if self.fields.contains_key(field) {
            self.fields.entry("device.type_id".to_owned()).or_insert_with(|| 0.into());
        }
    }

    /// Sets the region of a cloud, with the provider that OCSF requires.
    fn region(&mut self, region: Option<&str>) {
        self.text("cloud.region", region);
        if self.fields.contains_key("cloud.region") {
            self.text("cloud.provider", Some(UNKNOWN));
        }
    }

    fn finish(mut self, raw: &RawEvent) -> Result<Event, RejectReason> {
        let category_uid = category_of(self.class_uid);
        for (field, value) in [
            ("class_uid", self.class_uid),
            ("category_uid", category_uid),
            ("activity_id", self.activity_id),
            ("severity_id", self.severity_id),
            ("type_uid", self.class_uid * 100 + self.activity_id),
        ] {
            self.fields.entry(field.to_owned()).or_insert_with(|| value.into());
        }
        self.fields.entry("time".to_owned()).or_insert_with(|| self.time_ms.into());
        if self.fields.len() > FIELDS_MAX {
            return Err(RejectReason::TooManyFields);
        }
        Ok(Event {
            id: raw.id(),
            position: raw.position.clone(),
            time_ms: self.time_ms,
            received_ms: raw.received_ms,
            class_uid: self.class_uid,
            activity_id: self.activity_id,
            category_uid,
            severity_id: self.severity_id,
            logsource: self.logsource,
            fields: self.fields,
            containers: self.containers,
            raw: self.line.unwrap_or_else(|| raw.bytes.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>, kind in 0..8_usize) {
            use SourceKind::{Audit, Badge, Ndjson, Otlp, Parsed, Syslog, SyslogFrom, Tuple};
            let source = [Audit, Syslog, Ndjson, Otlp, Badge, Parsed, Tuple, SyslogFrom][kind];
            let _ = normalise(&RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: bytes.into() });
        }
        #[test]
        fn arbitrary_messages_never_panic(program in "(sshd|su|sudo|sshd\\(pam_unix\\))", message in "\\PC*") {
            let line = format!("Jun 14 15:16:01 combo {program}[1]: {message}");
            let source = SourceKind::Syslog;
            let raw = RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: line.into() };
            prop_assert!(normalise(&raw).is_ok());
        }
    }
}
