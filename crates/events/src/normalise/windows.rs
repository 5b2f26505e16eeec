//! Events of the Windows event log, from any shipper. `enrich` detects the shipper's layout and copies the values to
//! the names that Sigma's rules use, which are those of Windows.
//!
//! An existing field is never overwritten.

mod table;
mod values;

pub use table::{DEFENDER, KEY_CHANGED, Known, PROCESS_CREATED, SYSMON, SYSMON_ON_LINUX, known};

use crate::event::{FIELDS_MAX, Fields};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use table::THREATS;

/// The number of fields that are reserved for those that every event gets.
const FIELDS_RESERVED: usize = 16;

/// The field names of a flat event, in which nothing is nested or renamed.
pub mod field {
    pub const CHANNEL: &str = "Channel";
    pub const EVENT_ID: &str = "EventID";
    /// The provider's name in rules.
    pub const PROVIDER: &str = "Provider_Name";
    /// The provider's name in shippers' output.
    pub const PROVIDERS: [&str; 2] = ["ProviderName", "SourceName"];
    /// Lists of values without names.
    pub const VALUES: [&str; 2] = ["StringInserts", "EventData"];
    /// The time in every event of Sysmon. If it is missing, only the message contains the values.
    pub const SYSMON_TIME: &str = "UtcTime";
    /// The type of a change to a registry key.
    pub const TYPE: &str = "EventType";
}

/// Fields of the security event for a new process that have other names in rules.
pub const OF_PROCESS: [(&str, &str); 4] = [
    ("NewProcessName", "Image"),
    ("ParentProcessName", "ParentImage"),
    ("MandatoryLabel", "IntegrityLevel"),
    ("SubjectLogonId", "LogonId"),
];
/// Fields of Defender's threat events that have other names in rules.
const OF_THREAT: [(&str, &str); 2] = [("ThreatName", "Signature"), ("Path", "Filename")];

/// The layout in which a shipper writes an event.
struct Layout {
    /// The prefix of all names below.
    root: &'static str,
    channel: &'static str,
    event_id: &'static [&'static str],
    /// Pairs of a field and the name that rules use. The first existing field counts.
    system: &'static [(&'static str, &'static str)],
    /// The prefixes of the names of the event's own values.
    data: &'static [&'static str],
    /// Lists of values without names.
    values: &'static [&'static str],
}

const XML_IDS: &[&str] = &["System.EventID", "System.EventID.#text"];
const XML_SYSTEM: &[(&str, &str)] = &[
    ("System.Provider.#attributes.Name", field::PROVIDER),
    ("System.Provider.@Name", field::PROVIDER),
    ("System.Provider_attributes.Name", field::PROVIDER),
    ("System.Provider.Name", field::PROVIDER),
    ("System.Computer", "Computer"),
    ("System.Level", "Level"),
    ("System.Keywords", "Keywords"),
    ("System.Security.#attributes.UserID", "Security_UserID"),
    ("System.Security.@UserID", "Security_UserID"),
    ("System.Security_attributes.UserID", "Security_UserID"),
];
const XML_DATA: &[&str] = &["EventData.", "UserData."];

/// All layouts except the flat one, whose names are in [`field`].
const LAYOUTS: [Layout; 6] = [
    // Files of the log as JSON, converted from their XML in any way.
    Layout {
        root: "Event.",
        channel: "System.Channel",
        event_id: XML_IDS,
        system: XML_SYSTEM,
        data: XML_DATA,
        values: &[],
    },
    Layout { root: "", channel: "System.Channel", event_id: XML_IDS, system: XML_SYSTEM, data: XML_DATA, values: &[] },
    // Winlogbeat 7 and later, Elastic Agent.
    Layout {
        root: "winlog.",
        channel: "channel",
        event_id: &["event_id"],
        system: &[("provider_name", field::PROVIDER), ("computer_name", "Computer"), ("keywords", "Keywords")],
        data: &["event_data.", "user_data."],
        values: &[],
    },
    // Older versions of Winlogbeat.
    Layout {
        root: "",
        channel: "log_name",
        event_id: &["event_id"],
        system: &[("source_name", field::PROVIDER), ("computer_name", "Computer"), ("keywords", "Keywords")],
        data: &["event_data.", "user_data."],
        values: &[],
    },
    // OpenTelemetry's Collector, and Fluentd with the older interface of Windows.
    Layout {
        root: "",
        channel: "channel",
        event_id: &["event_id.id", "event_id"],
        system: &[
            ("provider.name", field::PROVIDER),
            ("source_name", field::PROVIDER),
            ("computer", "Computer"),
            ("computer_name", "Computer"),
        ],
        data: &["event_data.data.", "event_data."],
        values: &["string_inserts"],
    },
    // PowerShell's Get-WinEvent.
    Layout {
        root: "",
        channel: "LogName",
        event_id: &["Id"],
        system: &[("ProviderName", field::PROVIDER), ("MachineName", "Computer")],
        data: &[],
        values: &["Properties", "Properties.Value"],
    },
];

/// The flat layout of NXLog, Fluent Bit and Fluentd.
const FLAT: Layout = Layout {
    root: "",
    channel: field::CHANNEL,
    event_id: &[field::EVENT_ID],
    system: &[(field::PROVIDERS[0], field::PROVIDER), (field::PROVIDERS[1], field::PROVIDER)],
    data: &["EventData."],
    values: &field::VALUES,
};

/// The full names of the fields that identify an event in a layout other than the flat one of [`field`].
pub struct Names {
    pub channel: String,
    /// The fields that may hold the id.
    pub event_id: Vec<String>,
    /// Pairs of a field and the name that rules use.
    pub system: Vec<(String, &'static str)>,
    /// The common prefix of all these names; empty if they have none.
    pub root: &'static str,
}

/// Returns the names of each layout.
pub fn names() -> impl Iterator<Item = Names> {
    LAYOUTS.iter().map(|layout| {
        let prefixed = |name: &&str| format!("{}{name}", layout.root);
        Names {
            channel: prefixed(&layout.channel),
            event_id: layout.event_id.iter().map(prefixed).collect(),
            system: layout.system.iter().map(|(from, to)| (prefixed(from), *to)).collect(),
            root: layout.root,
        }
    })
}

/// The prefixes of value names in nested events.
pub const DATA: [&str; 2] = ["Event.EventData.", "winlog.event_data."];

/// The fields that may hold the message, depending on the layout.
const MESSAGES: [&str; 4] = ["Message", "message", "Description", "description"];

/// Adds the names that rules use for an event's values, in the first layout that fits. Returns its Sigma product,
/// services and categories, or `None` if none fits. `fields` is `object` flattened; `containers` names its objects.
pub(super) fn enrich(object: &Map<String, Value>, containers: &BTreeSet<String>, fields: &mut Fields) -> Option<Known> {
    let mut found = std::iter::once(&FLAT).chain(&LAYOUTS).filter_map(|layout| Some((layout, layout.read(fields)?)));
    let (layout, (channel, event_id)) = found.next()?;
    let event_type = fields.get(field::TYPE).and_then(Value::as_str).unwrap_or_default();
    let mut known = known(&channel, event_id, event_type);
    // Collected in order of precedence: named values, positional values, system fields, then other names for these.
    let mut aliases = Aliases::default();
    aliases.data(layout, object, containers, fields);
    aliases.values(layout, &known, event_id, object, fields);
    for (from, name) in layout.system {
        if let Some(value) = fields.get(&format!("{}{from}", layout.root)) {
            aliases.put(name, value.clone());
        }
    }
    aliases.put(field::CHANNEL, channel.as_str().into());
    aliases.put(field::EVENT_ID, event_id.into());
    let service = known.services.first().copied().unwrap_or_default();
    if service == "windefend" {
        aliases.without_spaces(fields);
    }
    match (service, event_id) {
        ("security", PROCESS_CREATED) => aliases.renamed(&OF_PROCESS, fields),
        ("windefend", _) if THREATS.contains(&event_id) => aliases.renamed(&OF_THREAT, fields),
        ("sysmon", KEY_CHANGED) => {
            // The type may be among the aliases, in which case the category is looked up again.
            let event_type = aliases.0.get(field::TYPE).and_then(Value::as_str);
            known = event_type.map_or(known, |event_type| table::known(&channel, event_id, event_type));
        }
        _ => {}
    }
    for (name, value) in aliases.0 {
        if fields.len() + FIELDS_RESERVED < FIELDS_MAX {
            fields.entry(name).or_insert(value);
        }
    }
    Some(known)
}

impl Layout {
    /// Returns the channel and the id of an event in this layout.
    fn read(&self, fields: &Fields) -> Option<(String, u32)> {
        let get = |name: &str| {
            if self.root.is_empty() { fields.get(name) } else { fields.get(&format!("{}{name}", self.root)) }
        };
        let channel = get(self.channel)?.as_str()?;
        let event_id = self.event_id.iter().find_map(|name| event_id(get(name)?))?;
        // Other products use these field names too, so the channel must then be one that Windows has.
        let is_ambiguous = self.root.is_empty() && self.channel != field::CHANNEL;
        (!is_ambiguous || table::is_channel(channel)).then(|| (channel.to_owned(), event_id))
    }
}

/// Returns the id of an event, which may be a text or have a zero fraction.
fn event_id(value: &Value) -> Option<u32> {
    let number = match value {
        Value::String(text) => text.parse().ok()?,
        other => other.as_f64().filter(|number| number.fract() == 0.0 && *number >= 0.0)? as u64,
    };
    u32::try_from(number).ok()
}

/// The fields to add to an event, by the names that rules use. The first value for each name wins.
#[derive(Default)]
struct Aliases(std::collections::BTreeMap<String, Value>);

impl Aliases {
    fn put(&mut self, name: &str, value: Value) {
        let is_free = !name.is_empty() && !name.contains('.') && !super::names::is_reserved(name);
        if is_free && !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), value);
        }
    }

    /// Adds the values below the layout's data prefixes, without the prefix. Unnamed ones are collected in `Data`.
    fn data(&mut self, layout: &Layout, object: &Map<String, Value>, containers: &BTreeSet<String>, fields: &Fields) {
        let mut unnamed = Vec::new();
        for data in layout.data {
            let prefix = format!("{}{data}", layout.root);
            if !containers.contains(prefix.trim_end_matches('.')) {
                continue;
            }
            for (name, value) in pairs(object, &prefix) {
                self.put(&name, value);
            }
            let below = fields.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
            for (name, value) in below {
                let name = name[prefix.len()..].trim_end_matches(".#text");
                // Events in a provider's own format have another name before those of the values.
                let name =
                    if *data == "UserData." { name.split_once('.').map_or(name, |(_, name)| name) } else { name };
                match value {
                    Value::Array(values) if values.len() == 1 => self.put(name, values[0].clone()),
                    value => self.put(name, value.clone()),
                }
                // Unnamed values: the prefix itself holds the text, or the name is only a position.
                if name.is_empty() || is_number(name) {
                    unnamed.extend(match value {
                        Value::Array(values) => values.clone(),
                        value => vec![value.clone()],
                    });
                }
            }
        }
        if !unnamed.is_empty() {
            self.put("Data", unnamed.into());
        }
    }

    /// Adds positional values, named by Sysmon's message or by the table of known events, and all of them as `Data`.
    fn values(&mut self, layout: &Layout, known: &Known, event_id: u32, object: &Map<String, Value>, fields: &Fields) {
        let list = layout.values.iter().find_map(|name| match object.get(*name)? {
            Value::Array(values) => Some(values.iter().map(unwrap_value).collect::<Vec<_>>()),
            _ => None,
        });
        let values = list.unwrap_or_default();
        let service = known.services.first().copied().unwrap_or_default();
        // Sysmon's values are neither flat fields nor below a data prefix, so only the message has their names.
        if service == "sysmon" && !fields.contains_key(field::SYSMON_TIME) && self.0.is_empty() {
            let message = MESSAGES.iter().find_map(|name| fields.get(*name)?.as_str()).unwrap_or_default();
            for (name, value) in values::of_message(message, &values) {
                self.put(&name, value);
            }
        } else if let Some(names) = values::names(service, event_id, values.len()).filter(|_| !values.is_empty()) {
            for (name, value) in names.iter().zip(&values) {
                self.put(name, value.clone());
            }
        }
        if !values.is_empty() {
            self.put("Data", values.into());
        }
    }

    /// Adds Defender's values under their names without spaces, as rules write them.
    fn without_spaces(&mut self, fields: &Fields) {
        let of = |(name, value): (&String, &Value)| name.contains(' ').then(|| (name.replace(' ', ""), value.clone()));
        let found: Vec<_> = self.0.iter().filter_map(of).chain(fields.iter().filter_map(of)).collect();
        found.into_iter().for_each(|(name, value)| self.put(&name, value));
    }

    /// Copies each existing field `from` to `to`.
    fn renamed(&mut self, names: &[(&str, &str)], fields: &Fields) {
        for (from, to) in names {
            if let Some(value) = self.0.get(*from).or_else(|| fields.get(*from)).cloned() {
                self.put(to, value);
            }
        }
    }
}

/// Returns whether a name is only the position of a value: `param1`.
pub fn is_number(name: &str) -> bool {
    name.strip_prefix("param").is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns a value from PowerShell, which is wrapped in an object.
fn unwrap_value(value: &Value) -> Value {
    match value {
        Value::Object(object) => object.get("Value").map_or(Value::Null, unwrap_value),
        other => other.clone(),
    }
}

/// Returns the values of XML elements that have their names as attributes.
fn pairs(object: &Map<String, Value>, prefix: &str) -> Vec<(String, Value)> {
    let mut names = prefix.trim_end_matches('.').split('.');
    let first = names.next().and_then(|name| object.get(name));
    let data = names.fold(first, |at, name| at.and_then(|at| at.get(name)));
    if let Some(Value::Array(elements)) = data.and_then(|data| data.get("Data")) {
        return elements.iter().filter_map(pair).collect();
    }
    // If the object was flattened earlier, there is one list of names and one of texts.
    let list = |name: &str| object.get(&format!("{prefix}Data.{name}")).and_then(Value::as_array);
    match (list("@Name"), list("#text")) {
        (Some(names), Some(texts)) if names.len() == texts.len() => {
            names.iter().zip(texts).filter_map(|(name, text)| Some((name.as_str()?.to_owned(), text.clone()))).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the name and the text of an element.
fn pair(element: &Value) -> Option<(String, Value)> {
    let attributes = element.get("#attributes").unwrap_or(element);
    let name = ["@Name", "Name"].iter().find_map(|name| attributes.get(*name)?.as_str())?;
    let text = element.get("#text").cloned().unwrap_or_else(|| "".into());
    Some((name.to_owned(), text))
}
