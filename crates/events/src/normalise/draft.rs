//! An event under construction, which the parser of each format fills.

use super::ocsf::{UNKNOWN, category_of};
use crate::event::{Event, FIELDS_MAX, Fields, LogSource, RawEvent, RejectReason};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeSet;

/// The parts of an event that are missing because they were absent or could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// Whether the event has no readable time, so that the time of receipt is used.
    pub time: bool,
    /// Whether another field is missing that events of its kind have.
    pub field: bool,
}

#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) time_ms: u64,
    pub(super) class_uid: u32,
    pub(super) activity_id: u32,
    pub(super) severity_id: u32,
    pub(super) logsource: LogSource,
    pub(super) fields: Fields,
    pub(super) unread: Unread,
    /// The line of the event, if the raw event contains more than that.
    pub(super) line: Option<Bytes>,
    pub(super) containers: Option<BTreeSet<String>>,
}

impl Draft {
    pub(super) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.insert(field.to_owned(), value.into());
    }

    /// Sets a text, unless it is empty or the field is already set.
    pub(super) fn text(&mut self, field: &str, value: Option<&str>) {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            self.fields.entry(field.to_owned()).or_insert_with(|| value.into());
        }
    }

    /// Sets a field of a device, with the device type that OCSF requires.
    pub(super) fn device(&mut self, field: &str, value: Option<&str>) {
        self.text(field, value);
        if self.fields.contains_key(field) {
            self.fields.entry("device.type_id".to_owned()).or_insert_with(|| 0.into());
        }
    }

    /// Sets the region of a cloud, with the provider that OCSF requires.
    pub(super) fn region(&mut self, region: Option<&str>) {
        self.text("cloud.region", region);
        if self.fields.contains_key("cloud.region") {
            self.text("cloud.provider", Some(UNKNOWN));
        }
    }

    /// Adds the classification fields and `time` unless they are set, and builds the event.
    pub(super) fn finish(mut self, raw: &RawEvent) -> Result<Event, RejectReason> {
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
