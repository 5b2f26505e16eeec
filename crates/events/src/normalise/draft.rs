//! An event under construction, which the parser of each format fills.

use super::ocsf::{UNKNOWN, class_category};
use super::{containers, log_source};
use crate::event::{Event, FIELDS_MAX, Fields, HOST_FIELD, LogSource, PARSER_FIELD, RawEvent, RejectReason};
use bytes::Bytes;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

// Activities of OCSF's Authentication class.
pub(super) const LOGON: u32 = 1;
pub(super) const LOGOFF: u32 = 2;
/// The activity, in every class, that OCSF does not define.
pub(super) const OTHER_ACTIVITY: u32 = 99;
/// The number of fields beyond which optional fields are left out, so that the fields that the OCSF class requires
/// still fit.
const OPTIONAL_FIELDS_MAX: usize = FIELDS_MAX - 40;

/// The parts of an event that are missing because they were absent or could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissingParts {
    /// Whether the event has no readable time, so that the time of receipt is used.
    pub time: bool,
    /// Whether another field is missing that events of its kind have.
    pub field: bool,
}

#[derive(Debug, Default)]
pub(super) struct EventDraft {
    pub(super) time_ms: u64,
    /// Whether the time was written without a zone, which a carrier's time may reveal.
    pub(super) is_local_time: bool,
    pub(super) received_ms: u64,
    /// Whether it is an event of Windows' event log.
    pub(super) is_windows: bool,
    pub(super) class_uid: u32,
    pub(super) activity_id: u32,
    pub(super) severity_id: u32,
    pub(super) logsource: LogSource,
    pub(super) fields: Fields,
    pub(super) missing: MissingParts,
    /// The line of the event, if the raw event contains more than that.
    pub(super) raw_line: Option<Bytes>,
    pub(super) containers: Option<BTreeSet<String>>,
}

impl EventDraft {
    /// Returns an empty draft, which has the time of receipt until a time is read.
    pub(super) fn new(received_ms: u64) -> Self {
        Self {
            time_ms: received_ms,
            received_ms,
            missing: MissingParts { time: true, field: false },
            ..Self::default()
        }
    }

    /// Sets a time that was written with its zone, or as a count since 1970.
    pub(super) fn set_time(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
        self.missing.time = false;
        self.is_local_time = false;
    }

    /// Sets a time that was written without a zone and read as UTC.
    pub(super) fn set_local_time(&mut self, time_ms: u64) {
        self.time_ms = time_ms;
        self.missing.time = false;
        self.is_local_time = true;
    }

    /// Uses the carrier's time if the message has none. A shipper stamps a line when it reads it, which may be days
    /// later, so for a message with a local time the carrier's time only serves to infer the zone.
    pub(super) fn apply_carrier_time(&mut self, time_ms: Option<u64>) {
        let Some(time_ms) = time_ms else { return };
        if self.missing.time {
            return self.set_time(time_ms);
        }
        let difference_s = (time_ms.cast_signed() - self.time_ms.cast_signed()) / 1_000 + 5;
        // Splits the difference into a zone offset, which is a multiple of 15 minutes, and the delay of shipping.
        let offset_s = difference_s.div_euclid(900) * 900;
        let delay_s = difference_s.rem_euclid(900);
        // A line cannot be from the future, so a negative offset is a zone east of Greenwich. A positive one could also
        // be a delay, and counts only if the line was shipped within seconds.
        let is_zone_offset = (-14 * 3_600..0).contains(&offset_s)
            || delay_s <= 35 && offset_s <= 11 * 3_600 && (offset_s % 3_600 == 0 || matches!(offset_s, 9_000 | 12_600));
        if self.is_local_time && is_zone_offset {
            self.set_time(self.time_ms.saturating_add_signed(offset_s * 1_000));
            if let Some(start_ms) = self.fields.get("call.start_ms").and_then(Value::as_u64) {
                self.set("call.start_ms", start_ms.saturating_add_signed(offset_s * 1_000));
            }
        }
    }

    /// Returns the text of a field, unless it is empty.
    pub(super) fn get_text(&self, field: &str) -> Option<&str> {
        self.fields.get(field).and_then(Value::as_str).filter(|text| !text.is_empty())
    }

    /// Sets the OCSF class and activity.
    pub(super) fn classify(&mut self, class_uid: u32, activity_id: u32) {
        self.class_uid = class_uid;
        self.activity_id = activity_id;
        // A sender's own values would contradict them.
        for field in ["class_uid", "category_uid", "activity_id", "type_uid"] {
            self.fields.remove(field);
        }
    }

    /// Adds the names by which rules select the event. A product that the event itself names stays.
    pub(super) fn add_log_source(&mut self, product: Option<&str>, category: Option<&str>, services: &[&str]) {
        let added = LogSource {
            product: product.map(Into::into),
            category: category.map(Into::into),
            further_categories: Vec::new(),
            services: services.iter().map(|service| (*service).into()).collect(),
        };
        self.logsource = log_source::merge(added, std::mem::take(&mut self.logsource));
    }

    /// Sets the outcome. A field `status` of the sender stays; rules use `status_id`.
    pub(super) fn set_outcome(&mut self, has_succeeded: bool) {
        self.set("status_id", if has_succeeded { 1 } else { 2 });
        self.add_text("status", Some(if has_succeeded { "Success" } else { "Failure" }));
        self.severity_id = self.severity_id.max(if has_succeeded { 1 } else { 2 });
    }

    /// Sets the user whom the event is about. OCSF requires one, so a missing one is `unknown`.
    pub(super) fn set_user(&mut self, name: Option<&str>) {
        self.add_text("user.name", name);
        if !self.fields.contains_key("user.name") {
            self.add_text("user.uid", Some(UNKNOWN));
        }
    }

    /// Sets the source endpoint from an address, with or without a port, or from a host name.
    pub(super) fn set_origin(&mut self, origin: Option<&str>) {
        let Some(origin) = origin.filter(|origin| !matches!(*origin, "" | "-" | "?")) else { return };
        let parse_ip =
            || origin.trim_start_matches('[').trim_end_matches(']').split('%').next()?.parse::<IpAddr>().ok();
        match parse_ip().or_else(|| origin.parse::<SocketAddr>().ok().map(|socket| socket.ip())) {
            Some(address) => {
                let address = address.to_canonical().to_string();
                self.add_text("src_endpoint.name", Some(&address));
                self.add_text("src_endpoint.ip", Some(&address));
            }
            None => self.add_text("src_endpoint.name", Some(origin)),
        }
    }

    /// Adds an optional field, unless it is already set or the event is nearly full.
    pub(super) fn add_optional(&mut self, field: &str, value: impl Into<Value>) {
        if self.fields.len() >= OPTIONAL_FIELDS_MAX {
            self.missing.field = true;
        } else if !self.fields.contains_key(field) {
            self.set(field, value);
        }
    }

    /// Returns whether a parser or the sender has classified the event.
    pub(super) fn is_understood(&self) -> bool {
        self.class_uid > 0 || self.fields.contains_key(PARSER_FIELD)
    }

    /// Merges a JSON message with its carrier. The message's values win only if it is understood, or is an event of
    /// Windows.
    pub(super) fn with_carrier(self, carrier: Self) -> Self {
        if self.is_understood() || self.is_windows {
            self.with_defaults_from(carrier)
        } else {
            carrier.with_defaults_from(self)
        }
    }

    /// Adds the fields, the time and the log source of `other`, where this draft has none of its own.
    pub(super) fn with_defaults_from(mut self, other: Self) -> Self {
        self.apply_carrier_time((!other.missing.time).then_some(other.time_ms));
        self.missing.field |= other.missing.field;
        self.is_windows |= other.is_windows;
        if self.severity_id == 0 {
            self.severity_id = other.severity_id;
        }
        self.logsource = log_source::merge(self.logsource, other.logsource);
        // The host goes first, so that a sender cannot push it out with fields of its own.
        self.add_device_field(HOST_FIELD, other.fields.get(HOST_FIELD).and_then(Value::as_str));
        other.fields.into_iter().for_each(|(field, value)| self.add_optional(&field, value));
        if self.class_uid > 0 {
            self.classify(self.class_uid, self.activity_id);
        }
        if let Some(names) = other.containers {
            self.containers.get_or_insert_default().extend(names);
        }
        self.add_containers();
        self
    }

    /// Records the objects that dotted names imply, after such fields were added to those of a JSON object.
    pub(super) fn add_containers(&mut self) {
        if let Some(names) = &mut self.containers {
            names.extend(containers::names_from_fields(&self.fields).map(str::to_owned));
        }
    }

    pub(super) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.insert(field.to_owned(), value.into());
    }

    /// Sets a text, unless it is empty or the field is already set.
    pub(super) fn add_text(&mut self, field: &str, value: Option<&str>) {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            self.fields.entry(field.to_owned()).or_insert_with(|| value.into());
        }
    }

    /// Sets a field of a device, with the device type that OCSF requires.
    pub(super) fn add_device_field(&mut self, field: &str, value: Option<&str>) {
        self.add_text(field, value);
        if self.fields.contains_key(field) {
            self.fields.entry("device.type_id".to_owned()).or_insert_with(|| 0.into());
        }
    }

    /// Sets the region of a cloud, with the provider that OCSF requires.
    pub(super) fn add_region(&mut self, region: Option<&str>) {
        self.add_text("cloud.region", region);
        if self.fields.contains_key("cloud.region") {
            self.add_text("cloud.provider", Some(UNKNOWN));
        }
    }

    /// Adds the classification fields and `time` unless they are set, and builds the event.
    pub(super) fn finish(mut self, raw: &RawEvent) -> Result<Event, RejectReason> {
        let category_uid = class_category(self.class_uid);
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
            raw: self.raw_line.unwrap_or_else(|| raw.bytes.clone()),
        })
    }
}
