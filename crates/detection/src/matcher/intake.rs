//! The fast path from a raw event to slots. It gives the fields that rules use the same values as the normaliser.
//!
//! It accepts only events that it reads with certainty. All others are refused with `SlowPath` and go through
//! [`events::normalise`], which alone explains why an event is rejected. Whenever two values could get the same name,
//! as in `{"a.b":1,"a":{"b":2}}`, the normaliser must decide.
//!
//! Slots hold the values of each field that rules use. A field also exists without a value if it is an empty list or an
//! object. `array` is the number of the outermost array around a value, or 0 outside arrays.

use super::item::{SlowPath, ValueItem, ValueKind};
use super::scan::{self, ValueSink};
use super::slots::{FieldIndex, FieldSlots};
use super::source::SourceFields;
use crate::sigma::{FieldId, FieldNames};
use events::EventOwner;
use events::event::{HOST_FIELD, TENANT_FIELD};
use events::normalise::log_source::{OS_FIELD, OcsfClass};
use events::normalise::{class, class_category, json, products, shipper, windows};
use events::source::time;
use rustc_hash::FxHashSet;

/// The maximum number of objects and arrays in one event. Events with more take the slow path.
const CONTAINERS_MAX: usize = 64;

/// The maximum number of aliases: values of a nested Windows event that also get a flat name. Events with more take the
/// slow path. The limit keeps an event below the maximum number of fields.
const ALIASES_MAX: usize = 100;

/// Fields that are read even if no rule uses them.
#[derive(Clone, Debug)]
pub(crate) struct SystemFields {
    times: [FieldId; json::TIME_FIELDS.len()],
    class_uid: FieldId,
    activity_id: FieldId,
    severity_id: FieldId,
    category_uid: FieldId,
    type_uid: FieldId,
    source: SourceFields,
    host: FieldId,
    tenant: FieldId,
    /// The fields that may hold a shipper's message, and those that show a product with a parser.
    parser_markers: Vec<FieldId>,
    os_type: FieldId,
}

impl SystemFields {
    pub(crate) fn new(names: &mut FieldNames) -> Self {
        Self {
            times: json::TIME_FIELDS.map(|name| names.intern(name)),
            class_uid: names.intern("class_uid"),
            activity_id: names.intern("activity_id"),
            severity_id: names.intern("severity_id"),
            category_uid: names.intern("category_uid"),
            type_uid: names.intern("type_uid"),
            source: SourceFields::new(names),
            host: names.intern(HOST_FIELD),
            tenant: names.intern(TENANT_FIELD),
            parser_markers: shipper::MESSAGE_FIELDS
                .into_iter()
                .chain(products::markers())
                .map(|name| names.intern(name))
                .collect(),
            os_type: names.intern(OS_FIELD),
        }
    }

    /// Returns the OCSF class and activity of a scanned event.
    pub(super) fn class_and_activity(&self, slots: &FieldSlots) -> (u32, u32) {
        (
            read_number(slots, self.class_uid, class::BASE).unwrap_or(class::BASE),
            read_number(slots, self.activity_id, 0).unwrap_or(0),
        )
    }

    /// Adds the owner of the event. An event that names an owner itself takes the slow path, which removes the name.
    pub(super) fn add_owner(&self, owner: EventOwner<'_>, slots: &mut FieldSlots) -> Result<(), SlowPath> {
        match owner {
            EventOwner::FromEvent => Ok(()),
            EventOwner::NoTenant | EventOwner::Tenant(_) if slots.has_value(self.tenant) => Err(SlowPath),
            EventOwner::NoTenant => Ok(()),
            EventOwner::Tenant(tenant) => {
                // The line does not contain this value.
                slots.mark_line_incomplete();
                slots.push_text(Some(self.tenant), tenant, ValueKind::Text);
                Ok(())
            }
        }
    }

    /// Returns whether the field is a system field. Only the normaliser may interpret a list in it, even an empty one.
    fn contains(&self, field: FieldId) -> bool {
        let numbers = [self.class_uid, self.activity_id, self.severity_id, self.category_uid, self.type_uid];
        self.times.contains(&field) || numbers.contains(&field) || self.source.contains(field) || field == self.host
    }
}

/// The properties of an event as a whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanSummary {
    pub(crate) time_ms: u64,
}

/// The origin of an event.
#[derive(Debug, Default)]
pub(crate) struct EventOrigin {
    /// The key of its log source.
    pub(crate) source: String,
    /// The host that wrote it; empty if the event names none.
    pub(crate) host: String,
}

/// Paths of an event, used to detect duplicate names.
#[derive(Debug, Default)]
pub(crate) struct SeenPaths {
    buffer: String,
    /// The hash of each object's or array's path, with the number of the array that holds it, or 0.
    containers: Vec<(u64, u32)>,
    /// The hashed paths of scalars that no rule names. They are recorded only if a rule looks at every value.
    scalars: FxHashSet<u64>,
}

/// Receives the values of a JSON event from [`scan::scan_object`] and puts them into slots.
struct JsonSink<'a> {
    /// The path prefix of the event data, if this is a nested Windows event. `aliases` counts the values below it.
    data_prefix: Option<&'static str>,
    aliases: usize,
    slots: &'a mut FieldSlots,
    index: &'a FieldIndex,
    system: &'a SystemFields,
    containers: &'a mut Vec<(u64, u32)>,
    scalars: &'a mut FxHashSet<u64>,
}

fn hash_path(path: &str) -> u64 {
    use std::hash::BuildHasher as _;
    rustc_hash::FxBuildHasher.hash_one(path)
}

impl ValueSink for JsonSink<'_> {
    fn scalar(&mut self, path: &str, array: u32, item: ValueItem) -> Result<(), SlowPath> {
        if let Some(name) = self.data_prefix.and_then(|data_prefix| path.strip_prefix(data_prefix)) {
            self.add_alias(name, item)?;
        }
        let id = self.index.get(path);
        // No rule names the field, and none searches all values.
        if id.is_none() && !self.index.has_keywords {
            return Ok(());
        }
        // Refuse a path that a container or another scalar has. `slots.push` finds repeats of fields that rules name.
        if array == 0 && (id.is_none() || !self.containers.is_empty()) {
            let hash = hash_path(path);
            let is_duplicate = self.containers.iter().any(|(seen_hash, _)| *seen_hash == hash);
            if is_duplicate || id.is_none() && !self.scalars.insert(hash) {
                return Err(SlowPath);
            }
        }
        self.slots.push(id, item, array)
    }

    fn container(&mut self, path: &str, array: u32, is_object: bool) -> Result<(), SlowPath> {
        if let Some(data_prefix) = self.data_prefix {
            // The container is nested in the event data, or starts the data of a second event.
            if path.starts_with(data_prefix)
                || windows::NESTED_DATA_PREFIXES.iter().any(|data_prefix| data_prefix.strip_suffix('.') == Some(path))
            {
                return Err(SlowPath);
            }
        } else if is_object && array == 0 {
            self.data_prefix = windows::NESTED_DATA_PREFIXES
                .into_iter()
                .find(|data_prefix| data_prefix.strip_suffix('.') == Some(path));
        }
        // Refuse a container whose name already has a value, outside arrays, and a list in a system field.
        if let Some(id) = self.index.get(path)
            && (self.slots.has_value(id) && array == 0 || !is_object && self.system.contains(id))
        {
            return Err(SlowPath);
        }
        self.slots.mark_container(self.index.get(path));
        let hash = hash_path(path);
        if array == 0 && self.scalars.contains(&hash) {
            return Err(SlowPath);
        }
        let seen = self.containers.iter().find(|(seen, _)| *seen == hash);
        match seen {
            // Elements of an array have the path of the array.
            Some((_, seen_array)) if array != 0 && (*seen_array == 0 || *seen_array == array) => Ok(()),
            Some(_) => Err(SlowPath),
            None if self.containers.len() >= CONTAINERS_MAX => Err(SlowPath),
            None => {
                self.containers.push((hash, array));
                Ok(())
            }
        }
    }
}

impl JsonSink<'_> {
    /// Adds a value of a nested Windows event under the name that the normaliser gives it.
    fn add_alias(&mut self, name: &str, item: ValueItem) -> Result<(), SlowPath> {
        let id = self.index.get(name);
        let is_channel_or_id = id.is_some_and(|id| self.system.source.is_channel_or_event_id(id));
        // The normaliser handles unnamed values (`param1`). It makes no alias of a dotted name or a system field.
        if windows::is_positional_name(name) || is_channel_or_id || self.aliases >= ALIASES_MAX {
            return Err(SlowPath);
        }
        if name.contains('.') || id.is_some_and(|id| self.system.contains(id)) {
            return Ok(());
        }
        self.aliases += 1;
        match id {
            // The normaliser decides which of the two values counts.
            Some(id) if self.slots.exists(id) => Err(SlowPath),
            Some(id) => self.slots.push(Some(id), item, 0),
            None => Ok(()),
        }
    }
}

/// Reads a JSON object into `slots` and `origin`, and adds the OCSF fields that the normaliser would add.
pub(crate) fn scan_ndjson(
    line: &[u8],
    received_ms: u64,
    index: &FieldIndex,
    system: &SystemFields,
    paths: &mut SeenPaths,
    slots: &mut FieldSlots,
    origin: &mut EventOrigin,
) -> Result<ScanSummary, SlowPath> {
    let line = simdutf8::basic::from_utf8(line).map_err(|_| SlowPath)?.trim_end_matches([' ', '\n', '\r']);
    slots.reset(line);
    paths.containers.clear();
    paths.scalars.clear();
    let containers = &mut paths.containers;
    let scalars = &mut paths.scalars;
    let mut sink = JsonSink { data_prefix: None, aliases: 0, slots, index, system, containers, scalars };
    let escapes = scan::scan_object(line, &mut paths.buffer, &mut sink)?;
    let data_prefix = sink.data_prefix.filter(|_| sink.aliases > 0);
    slots.set_escapes(escapes);
    // If the first time field that is present holds no time, the normaliser decides which field counts.
    let time_ms = match system.times.iter().find(|field| slots.has_value(**field)) {
        Some(field) => read_time_ms(slots, *field, received_ms)?,
        None => received_ms,
    };
    let class_uid = read_number(slots, system.class_uid, class::BASE)?;
    // Normalising joins the value's name to its key.
    if class_uid == class::REGISTRY_VALUE {
        return Err(SlowPath);
    }
    let activity_id = read_number(slots, system.activity_id, 0)?;
    let severity_id = read_number(slots, system.severity_id, 0)?;
    for (field, value) in [
        (system.class_uid, u64::from(class_uid)),
        (system.category_uid, u64::from(class_category(class_uid))),
        (system.activity_id, activity_id.into()),
        (system.severity_id, severity_id.into()),
        (system.type_uid, u64::from(class_uid * 100 + activity_id)),
        (system.times[0], time_ms),
    ] {
        if !slots.has_value(field) {
            slots.push_number(Some(field), value);
        }
    }
    let mut class = OcsfClass { class_uid, activity_id, os_type_id: 0 };
    if class_uid > 0 && slots.exists(system.os_type) {
        // A number that does not fit has no meaning here.
        class.os_type_id = match slots.single_value(system.os_type).filter(|_| !slots.is_array(system.os_type)) {
            Some((ValueKind::Number, text)) => text.parse().unwrap_or(0),
            _ => return Err(SlowPath),
        };
    }
    let is_windows = system.source.write_key(slots, data_prefix, class, &mut origin.source)?;
    // Only the normaliser has the parsers of messages and products. It reads a journal's list of bytes in any event.
    let needs_parser =
        !is_windows && class_uid == class::BASE && system.parser_markers.iter().any(|field| slots.exists(*field));
    if needs_parser || slots.exists(system.parser_markers[0]) {
        return Err(SlowPath);
    }
    if slots.has_value(system.host) && !slots.is_array(system.host) {
        // Only a text can name a host.
        if let (ValueKind::Text, text) = slots.single_value(system.host).ok_or(SlowPath)? {
            origin.host.push_str(text);
        }
    }
    Ok(ScanSummary { time_ms })
}

fn read_time_ms(slots: &FieldSlots, field: FieldId, received_ms: u64) -> Result<u64, SlowPath> {
    let (kind, text) = slots.single_value(field).filter(|_| !slots.is_array(field)).ok_or(SlowPath)?;
    let time_ms = match kind {
        ValueKind::Number => text.parse().ok().and_then(time::parse_number),
        ValueKind::Text => time::parse_text(text, received_ms.into()),
        _ => None,
    };
    time_ms.ok_or(SlowPath)
}

/// Returns the number in a field, from 0 to a million, or `default` if the field is absent.
fn read_number(slots: &FieldSlots, field: FieldId, default: u32) -> Result<u32, SlowPath> {
    if !slots.has_value(field) {
        return Ok(default);
    }
    match slots.single_value(field).filter(|_| !slots.is_array(field)) {
        Some((ValueKind::Number, text)) => text.parse().ok().filter(|number| *number <= 1_000_000).ok_or(SlowPath),
        _ => Err(SlowPath),
    }
}
