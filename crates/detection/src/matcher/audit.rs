//! The fast path for the platform's own audit events. It fills the same fields as [`events::normalise`].
//!
//! Rules see OCSF names, so each audit key is copied to the fields that rules use. `SlowPath` leaves the event to the
//! normaliser. An escaped value still has its JSON escapes; `array` is 0 for a value outside arrays.

use super::intake::{EventOrigin, ScanSummary};
use super::item::{SlowPath, ValueItem, ValueKind};
use super::scan::{self, ValueSink};
use super::slots::{FieldIndex, FieldSlots};
use crate::sigma::FieldId;
use events::normalise::{OCSF_VERSION, OWN_PRODUCT, UNKNOWN, audit as ocsf, class};
use events::source::audit::has_failed;

/// The keys of an audit event, in the order of their indexes in [`key`].
const KEYS: [&str; 18] = [
    "time_ms",
    "region",
    "node",
    "group",
    "action",
    "outcome",
    "reason",
    "tenant",
    "user",
    "session",
    "address",
    "resource",
    "fields",
    "request_id",
    "detail_digest",
    "count",
    "country",
    "user_type",
];

/// The indexes of keys that are read individually.
mod key {
    pub(super) const TIME_MS: usize = 0;
    pub(super) const GROUP: usize = 3;
    pub(super) const ACTION: usize = 4;
    pub(super) const OUTCOME: usize = 5;
    pub(super) const USER: usize = 8;
    pub(super) const SESSION: usize = 9;
    pub(super) const ADDRESS: usize = 10;
    pub(super) const RESOURCE: usize = 11;
    pub(super) const FIELDS: usize = 12;
    pub(super) const COUNT: usize = 15;
}

/// The fields that an audit event fills, if rules use them.
#[derive(Clone, Debug)]
pub(crate) struct AuditFields {
    /// The fields to which the text of each key is copied.
    copies: [Vec<FieldId>; KEYS.len()],
    fields: Option<FieldId>,
    count: Option<FieldId>,
    group: Option<FieldId>,
    user_name: Option<FieldId>,
    user_uid: Option<FieldId>,
    service_name: Option<FieldId>,
    database_type: Option<FieldId>,
    session_uid: Option<FieldId>,
    status: Option<FieldId>,
    status_id: Option<FieldId>,
    /// Fields that have the same value in every audit event.
    constants: Vec<(FieldId, &'static str)>,
    class_uid: Option<FieldId>,
    category_uid: Option<FieldId>,
    activity_id: Option<FieldId>,
    severity_id: Option<FieldId>,
    type_uid: Option<FieldId>,
    time: Option<FieldId>,
}

impl AuditFields {
    pub(crate) fn new(index: &FieldIndex) -> Self {
        let id = |name: &str| index.get(name);
        let copies = KEYS.map(|key| {
            let names: &[&str] = match key {
                "region" => &["cloud.region"],
                "node" => &["unmapped.node"],
                "action" => &["api.operation"],
                "reason" => &["status_detail"],
                "tenant" => &["metadata.tenant_uid"],
                "user" => &["actor.user.name"],
                "user_type" => &["actor.user.type"],
                "session" => &["actor.session.uid"],
                "address" => &["src_endpoint.ip", "src_endpoint.name"],
                "resource" => &["resources.name"],
                "request_id" => &["api.request.uid"],
                "detail_digest" => &["unmapped.detail_digest"],
                "country" => &["src_endpoint.location.country"],
                _ => &[],
            };
            names.iter().filter_map(|name| id(name)).collect()
        });
        let constants = [
            ("metadata.version", OCSF_VERSION),
            ("metadata.product.name", "Holdfast"),
            ("metadata.log_name", "audit"),
            ("service.name", "Holdfast"),
            ("database.name", "Holdfast"),
            ("actor.app_name", "Holdfast"),
            ("cloud.provider", UNKNOWN),
        ];
        Self {
            copies,
            fields: id("unmapped.fields"),
            count: id("count"),
            group: id("unmapped.group"),
            user_name: id("user.name"),
            user_uid: id("user.uid"),
            service_name: id("src_endpoint.svc_name"),
            database_type: id("database.type_id"),
            session_uid: id("session.uid"),
            status: id("status"),
            status_id: id("status_id"),
            constants: constants.into_iter().filter_map(|(name, value)| Some((id(name)?, value))).collect(),
            class_uid: id("class_uid"),
            category_uid: id("category_uid"),
            activity_id: id("activity_id"),
            severity_id: id("severity_id"),
            type_uid: id("type_uid"),
            time: id("time"),
        }
    }
}

/// Collects the value of each of [`KEYS`]. The list `fields` goes straight to the slots.
struct AuditSink<'a> {
    items: [Option<ValueItem>; KEYS.len()],
    slots: &'a mut FieldSlots,
    fields: Option<FieldId>,
}

impl ValueSink for AuditSink<'_> {
    fn scalar(&mut self, path: &str, array: u32, item: ValueItem) -> Result<(), SlowPath> {
        // Keys of later versions are ignored, as in the normaliser.
        let Some(key) = key_index(path) else { return Ok(()) };
        if key == key::FIELDS {
            let is_text = matches!(item.kind, ValueKind::Text | ValueKind::Escaped);
            return match self.fields {
                _ if array == 0 || !is_text => Err(SlowPath),
                Some(field) => self.slots.push(Some(field), item, array),
                None => Ok(()),
            };
        }
        if array != 0 || self.items[key].is_some() {
            return Err(SlowPath);
        }
        self.items[key] = Some(item);
        Ok(())
    }

    fn container(&mut self, path: &str, _: u32, is_object: bool) -> Result<(), SlowPath> {
        match key_index(path) {
            None => Ok(()),
            // Only the list itself may begin here. A nested or a second list takes the slow path.
            Some(key) if key == key::FIELDS && !is_object && self.items[key].is_none() => {
                self.items[key] = Some(ValueItem::new(0, 0, ValueKind::Null));
                Ok(())
            }
            Some(_) => Err(SlowPath),
        }
    }
}

/// Reads an audit event into `slots`, under the OCSF names that the normaliser would give its values.
pub(crate) fn scan_audit(
    line: &[u8],
    fields: &AuditFields,
    path: &mut String,
    slots: &mut FieldSlots,
    origin: &mut EventOrigin,
) -> Result<ScanSummary, SlowPath> {
    let line = simdutf8::basic::from_utf8(line).map_err(|_| SlowPath)?.trim_end_matches([' ', '\n', '\r']);
    slots.reset(line);
    let mut sink = AuditSink { items: [None; KEYS.len()], slots, fields: fields.fields };
    let escapes = scan::scan_object(line, path, &mut sink)?;
    let items = sink.items;
    slots.set_escapes(escapes);
    for (key, item) in KEYS.iter().zip(&items) {
        check_type(key, *item)?;
    }
    let text = |key: usize| items[key].map(|item| &line[item.start as usize..item.end as usize]);
    let integer = |key: usize| text(key).map_or(Ok(0_u64), |text| text.parse().map_err(|_| SlowPath));
    let action = text(key::ACTION).ok_or(SlowPath)?;
    let outcome = text(key::OUTCOME).ok_or(SlowPath)?;
    let failed = has_failed(outcome).ok_or(SlowPath)?;
    text(key::TIME_MS).ok_or(SlowPath)?;
    let time_ms = integer(key::TIME_MS)?;
    let group = integer(key::GROUP)?;
    for (item, copies) in items.iter().zip(&fields.copies) {
        for field in copies {
            copy_item(slots, *item, *field)?;
        }
    }
    let (class_uid, activity_id) = ocsf::action_class(action);
    if class_uid == class::USER_ACCESS {
        // Such events are rare and have a list of their own.
        return Err(SlowPath);
    }
    push_numeric_fields(slots, fields, [class_uid, activity_id, ocsf::action_severity(action, failed)], time_ms, group);
    // The full parser does not accept `-1` or `1e3` here either.
    if let Some(item) = items[key::COUNT].filter(|item| item.kind == ValueKind::Number) {
        let count: u64 = line[item.start as usize..item.end as usize].parse().map_err(|_| SlowPath)?;
        if let Some(field) = fields.count {
            slots.push_number(Some(field), count);
        }
    }
    for (field, value) in &fields.constants {
        slots.push_text(Some(*field), value, ValueKind::Text);
    }
    if let Some(field) = fields.status {
        slots.push_text(Some(field), if failed { "Failure" } else { "Success" }, ValueKind::Text);
    }
    // OCSF: 1 is success, 2 is failure.
    if let Some(field) = fields.status_id {
        slots.push_number(Some(field), if failed { 2 } else { 1 });
    }
    if let Some(field) = fields.database_type {
        slots.push_number(Some(field), ocsf::DATABASE_TYPE.into());
    }
    let is_set = |key: usize| items[key].is_some_and(|item| item.kind != ValueKind::Null && item.start != item.end);
    if let (Some(field), false) = (fields.service_name, is_set(key::ADDRESS)) {
        slots.push_text(Some(field), "Holdfast", ValueKind::Text);
    }
    // A login names its user in `user`, an account change at the end of `resource`. Without one the uid is unknown.
    let mut has_user = true;
    if class_uid == class::AUTHENTICATION {
        has_user = is_set(key::USER);
        for (key, field) in [(key::USER, fields.user_name), (key::SESSION, fields.session_uid)] {
            if let Some(field) = field {
                copy_item(slots, items[key], field)?;
            }
        }
    }
    if class_uid == class::ACCOUNT_CHANGE {
        let resource = items[key::RESOURCE].filter(|item| item.kind != ValueKind::Null);
        if resource.is_some_and(|item| item.kind == ValueKind::Escaped) {
            return Err(SlowPath);
        }
        let last_segment = resource.and(text(key::RESOURCE)).and_then(|resource| resource.rsplit('/').next());
        let last_segment = last_segment.filter(|last_segment| !last_segment.is_empty());
        has_user = last_segment.is_some();
        if let (Some(field), Some(last_segment)) = (fields.user_name, last_segment) {
            slots.push_text(Some(field), last_segment, ValueKind::Text);
        }
    }
    if let (Some(field), false) = (fields.user_uid, has_user) {
        slots.push_text(Some(field), UNKNOWN, ValueKind::Text);
    }
    // The log source key (see `source`): our product, no category, the service `audit`.
    origin.source.clear();
    origin.source.extend(["=", OWN_PRODUCT, "\0\0=audit\0"]);
    Ok(ScanSummary { time_ms })
}

/// Returns the index of a key in [`KEYS`].
fn key_index(key: &str) -> Option<usize> {
    Some(match key {
        "time_ms" => 0,
        "region" => 1,
        "node" => 2,
        "group" => 3,
        "action" => 4,
        "outcome" => 5,
        "reason" => 6,
        "tenant" => 7,
        "user" => 8,
        "session" => 9,
        "address" => 10,
        "resource" => 11,
        "fields" => 12,
        "request_id" => 13,
        "detail_digest" => 14,
        "count" => 15,
        "country" => 16,
        "user_type" => 17,
        _ => return None,
    })
}

/// Checks that the value of a key has the type that the full parser expects.
fn check_type(key: &str, item: Option<ValueItem>) -> Result<(), SlowPath> {
    let Some(item) = item else { return Ok(()) };
    let is_valid = match key {
        "time_ms" | "group" => item.kind == ValueKind::Number,
        "count" => matches!(item.kind, ValueKind::Number | ValueKind::Null),
        // Escapes in these values would have to be decoded before the comparison.
        "action" | "outcome" => item.kind == ValueKind::Text,
        "region" | "node" => matches!(item.kind, ValueKind::Text | ValueKind::Escaped),
        "fields" => true,
        _ => matches!(item.kind, ValueKind::Text | ValueKind::Escaped | ValueKind::Null),
    };
    if is_valid { Ok(()) } else { Err(SlowPath) }
}

/// Copies a value to a field. Empty texts and nulls leave the field unset.
fn copy_item(slots: &mut FieldSlots, item: Option<ValueItem>, field: FieldId) -> Result<(), SlowPath> {
    match item {
        Some(item) if item.kind != ValueKind::Null && item.start != item.end => slots.push(Some(field), item, 0),
        _ => Ok(()),
    }
}

/// Fills the numeric OCSF fields. `class` holds the ids of class, activity and severity.
fn push_numeric_fields(slots: &mut FieldSlots, fields: &AuditFields, class: [u32; 3], time_ms: u64, group: u64) {
    let [class_uid, activity_id, severity_id] = class.map(u64::from);
    for (field, value) in [
        (fields.class_uid, class_uid),
        (fields.category_uid, class_uid / 1_000),
        (fields.activity_id, activity_id),
        (fields.severity_id, severity_id),
        (fields.type_uid, class_uid * 100 + activity_id),
        (fields.time, time_ms),
        (fields.group, group),
    ] {
        if let Some(field) = field {
            slots.push_number(Some(field), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_audit_field_name_resolves_to_its_index() {
        let indexes: Vec<usize> = KEYS.iter().filter_map(|key| key_index(key)).collect();
        assert_eq!(indexes, (0..KEYS.len()).collect::<Vec<_>>());
    }
}
