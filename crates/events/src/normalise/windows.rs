//! Events of the Windows event log, from any shipper. `enrich` detects the shipper's layout and copies the values to
//! the names that Sigma's rules use, which are those of Windows.
//!
//! An existing field is never overwritten.

mod taxonomy;
mod values;

pub use taxonomy::{
    DEFENDER_CHANNEL, LINUX_SYSMON_CHANNEL, PROCESS_CREATED, REGISTRY_KEY_CHANGED, SYSMON_CHANNEL, SigmaTaxonomy,
    sigma_taxonomy,
};

use crate::event::{FIELDS_MAX, Fields};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use taxonomy::THREAT_EVENT_IDS;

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
pub const PROCESS_ALIASES: [(&str, &str); 4] = [
    ("NewProcessName", "Image"),
    ("ParentProcessName", "ParentImage"),
    ("MandatoryLabel", "IntegrityLevel"),
    ("SubjectLogonId", "LogonId"),
];
/// Fields of Defender's threat events that have other names in rules.
const THREAT_ALIASES: [(&str, &str); 2] = [("ThreatName", "Signature"), ("Path", "Filename")];

/// The layout in which a shipper writes an event.
struct ShipperLayout {
    /// The prefix of all names below.
    root: &'static str,
    channel: &'static str,
    event_id_fields: &'static [&'static str],
    /// Pairs of a field and the name that rules use. The first existing field counts.
    system_aliases: &'static [(&'static str, &'static str)],
    /// The prefixes of the names of the event's own values.
    data_prefixes: &'static [&'static str],
    /// Lists of values without names.
    positional_fields: &'static [&'static str],
}

const XML_EVENT_ID_FIELDS: &[&str] = &["System.EventID", "System.EventID.#text"];
const XML_SYSTEM_ALIASES: &[(&str, &str)] = &[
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
const XML_DATA_PREFIXES: &[&str] = &["EventData.", "UserData."];

/// All layouts except the flat one, whose names are in [`field`].
const LAYOUTS: [ShipperLayout; 6] = [
    // Files of the log as JSON, converted from their XML in any way.
    ShipperLayout {
        root: "Event.",
        channel: "System.Channel",
        event_id_fields: XML_EVENT_ID_FIELDS,
        system_aliases: XML_SYSTEM_ALIASES,
        data_prefixes: XML_DATA_PREFIXES,
        positional_fields: &[],
    },
    ShipperLayout {
        root: "",
        channel: "System.Channel",
        event_id_fields: XML_EVENT_ID_FIELDS,
        system_aliases: XML_SYSTEM_ALIASES,
        data_prefixes: XML_DATA_PREFIXES,
        positional_fields: &[],
    },
    // Winlogbeat 7 and later, Elastic Agent.
    ShipperLayout {
        root: "winlog.",
        channel: "channel",
        event_id_fields: &["event_id"],
        system_aliases: &[("provider_name", field::PROVIDER), ("computer_name", "Computer"), ("keywords", "Keywords")],
        data_prefixes: &["event_data.", "user_data."],
        positional_fields: &[],
    },
    // Older versions of Winlogbeat.
    ShipperLayout {
        root: "",
        channel: "log_name",
        event_id_fields: &["event_id"],
        system_aliases: &[("source_name", field::PROVIDER), ("computer_name", "Computer"), ("keywords", "Keywords")],
        data_prefixes: &["event_data.", "user_data."],
        positional_fields: &[],
    },
    // OpenTelemetry's Collector, and Fluentd with the older interface of Windows.
    ShipperLayout {
        root: "",
        channel: "channel",
        event_id_fields: &["event_id.id", "event_id"],
        system_aliases: &[
            ("provider.name", field::PROVIDER),
            ("source_name", field::PROVIDER),
            ("computer", "Computer"),
            ("computer_name", "Computer"),
        ],
        data_prefixes: &["event_data.data.", "event_data."],
        positional_fields: &["string_inserts"],
    },
    // PowerShell's Get-WinEvent.
    ShipperLayout {
        root: "",
        channel: "LogName",
        event_id_fields: &["Id"],
        system_aliases: &[("ProviderName", field::PROVIDER), ("MachineName", "Computer")],
        data_prefixes: &[],
        positional_fields: &["Properties", "Properties.Value"],
    },
];

/// The flat layout of NXLog, Fluent Bit and Fluentd.
const FLAT_LAYOUT: ShipperLayout = ShipperLayout {
    root: "",
    channel: field::CHANNEL,
    event_id_fields: &[field::EVENT_ID],
    system_aliases: &[(field::PROVIDERS[0], field::PROVIDER), (field::PROVIDERS[1], field::PROVIDER)],
    data_prefixes: &["EventData."],
    positional_fields: &field::VALUES,
};

/// The full names of the fields that identify an event in a layout other than the flat one of [`field`].
pub struct LayoutFields {
    pub channel: String,
    /// The fields that may hold the id.
    pub event_id_fields: Vec<String>,
    /// Pairs of a field and the name that rules use.
    pub system_aliases: Vec<(String, &'static str)>,
    /// The common prefix of all these names; empty if they have none.
    pub root: &'static str,
}

/// Returns the names of each layout.
pub fn layout_fields() -> impl Iterator<Item = LayoutFields> {
    LAYOUTS.iter().map(|layout| {
        let prefixed = |name: &&str| format!("{}{name}", layout.root);
        LayoutFields {
            channel: prefixed(&layout.channel),
            event_id_fields: layout.event_id_fields.iter().map(prefixed).collect(),
            system_aliases: layout.system_aliases.iter().map(|(from, to)| (prefixed(from), *to)).collect(),
            root: layout.root,
        }
    })
}

/// The prefixes of value names in nested events.
pub const NESTED_DATA_PREFIXES: [&str; 2] = ["Event.EventData.", "winlog.event_data."];

/// The fields that may hold the message, depending on the layout.
const MESSAGE_FIELDS: [&str; 4] = ["Message", "message", "Description", "description"];

/// Adds the names that rules use for an event's values, in the first layout that fits. Returns its Sigma product,
/// services and categories, or `None` if none fits. `fields` is `object` flattened; `containers` names its objects.
pub(super) fn enrich(
    object: &Map<String, Value>,
    containers: &BTreeSet<String>,
    fields: &mut Fields,
) -> Option<SigmaTaxonomy> {
    let mut matching_layouts = std::iter::once(&FLAT_LAYOUT)
        .chain(&LAYOUTS)
        .filter_map(|layout| Some((layout, layout.channel_and_id(fields)?)));
    let (layout, (channel, event_id)) = matching_layouts.next()?;
    let event_type = fields.get(field::TYPE).and_then(Value::as_str).unwrap_or_default();
    let mut taxonomy = sigma_taxonomy(&channel, event_id, event_type);
    // Collected in order of precedence: named values, positional values, system fields, then other names for these.
    let mut aliases = FieldAliases::default();
    aliases.add_named_values(layout, object, containers, fields);
    aliases.add_positional_values(layout, &taxonomy, event_id, object, fields);
    for (from, name) in layout.system_aliases {
        if let Some(value) = fields.get(&format!("{}{from}", layout.root)) {
            aliases.add(name, value.clone());
        }
    }
    aliases.add(field::CHANNEL, channel.as_str().into());
    aliases.add(field::EVENT_ID, event_id.into());
    let service = taxonomy.services.first().copied().unwrap_or_default();
    if service == "windefend" {
        aliases.add_names_without_spaces(fields);
    }
    match (service, event_id) {
        ("security", PROCESS_CREATED) => aliases.add_renamed(&PROCESS_ALIASES, fields),
        ("windefend", _) if THREAT_EVENT_IDS.contains(&event_id) => aliases.add_renamed(&THREAT_ALIASES, fields),
        ("sysmon", REGISTRY_KEY_CHANGED) => {
            // The type may be among the aliases, in which case the category is looked up again.
            let event_type = aliases.0.get(field::TYPE).and_then(Value::as_str);
            taxonomy =
                event_type.map_or(taxonomy, |event_type| taxonomy::sigma_taxonomy(&channel, event_id, event_type));
        }
        _ => {}
    }
    for (name, value) in aliases.0 {
        if fields.len() + FIELDS_RESERVED < FIELDS_MAX {
            fields.entry(name).or_insert(value);
        }
    }
    Some(taxonomy)
}

impl ShipperLayout {
    /// Returns the channel and the id of an event in this layout.
    fn channel_and_id(&self, fields: &Fields) -> Option<(String, u32)> {
        let get = |name: &str| {
            if self.root.is_empty() { fields.get(name) } else { fields.get(&format!("{}{name}", self.root)) }
        };
        let channel = get(self.channel)?.as_str()?;
        let event_id = self.event_id_fields.iter().find_map(|name| parse_event_id(get(name)?))?;
        // Other products use these field names too, so the channel must then be one that Windows has.
        let is_ambiguous = self.root.is_empty() && self.channel != field::CHANNEL;
        (!is_ambiguous || taxonomy::is_channel(channel)).then(|| (channel.to_owned(), event_id))
    }
}

/// Returns the id of an event, which may be a text or have a zero fraction.
fn parse_event_id(value: &Value) -> Option<u32> {
    let number = match value {
        Value::String(text) => text.parse().ok()?,
        other => other.as_f64().filter(|number| number.fract() == 0.0 && *number >= 0.0)? as u64,
    };
    u32::try_from(number).ok()
}

/// The fields to add to an event, by the names that rules use. The first value for each name wins.
#[derive(Default)]
struct FieldAliases(std::collections::BTreeMap<String, Value>);

impl FieldAliases {
    fn add(&mut self, name: &str, value: Value) {
        let is_allowed = !name.is_empty() && !name.contains('.') && !super::names::is_reserved(name);
        if is_allowed && !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), value);
        }
    }

    /// Adds the values below the layout's data prefixes, without the prefix. Unnamed ones are collected in `Data`.
    fn add_named_values(
        &mut self,
        layout: &ShipperLayout,
        object: &Map<String, Value>,
        containers: &BTreeSet<String>,
        fields: &Fields,
    ) {
        let mut unnamed = Vec::new();
        for data_prefix in layout.data_prefixes {
            let prefix = format!("{}{data_prefix}", layout.root);
            if !containers.contains(prefix.trim_end_matches('.')) {
                continue;
            }
            for (name, value) in named_elements(object, &prefix) {
                self.add(&name, value);
            }
            let with_prefix = fields.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
            for (name, value) in with_prefix {
                let name = name[prefix.len()..].trim_end_matches(".#text");
                // Events in a provider's own format have another name before those of the values.
                let name = if *data_prefix == "UserData." {
                    name.split_once('.').map_or(name, |(_, name)| name)
                } else {
                    name
                };
                match value {
                    Value::Array(values) if values.len() == 1 => self.add(name, values[0].clone()),
                    value => self.add(name, value.clone()),
                }
                // Unnamed values: the prefix itself holds the text, or the name is only a position.
                if name.is_empty() || is_positional_name(name) {
                    unnamed.extend(match value {
                        Value::Array(values) => values.clone(),
                        value => vec![value.clone()],
                    });
                }
            }
        }
        if !unnamed.is_empty() {
            self.add("Data", unnamed.into());
        }
    }

    /// Adds positional values, named by Sysmon's message or by the table of known events, and all of them as `Data`.
    fn add_positional_values(
        &mut self,
        layout: &ShipperLayout,
        taxonomy: &SigmaTaxonomy,
        event_id: u32,
        object: &Map<String, Value>,
        fields: &Fields,
    ) {
        let list = layout.positional_fields.iter().find_map(|name| match object.get(*name)? {
            Value::Array(values) => Some(values.iter().map(unwrap_value).collect::<Vec<_>>()),
            _ => None,
        });
        let values = list.unwrap_or_default();
        let service = taxonomy.services.first().copied().unwrap_or_default();
        // Sysmon's values are neither flat fields nor below a data prefix, so only the message has their names.
        if service == "sysmon" && !fields.contains_key(field::SYSMON_TIME) && self.0.is_empty() {
            let message = MESSAGE_FIELDS.iter().find_map(|name| fields.get(*name)?.as_str()).unwrap_or_default();
            for (name, value) in values::parse_sysmon_message(message, &values) {
                self.add(&name, value);
            }
        } else if let Some(names) =
            values::positional_names(service, event_id, values.len()).filter(|_| !values.is_empty())
        {
            for (name, value) in names.iter().zip(&values) {
                self.add(name, value.clone());
            }
        }
        if !values.is_empty() {
            self.add("Data", values.into());
        }
    }

    /// Adds Defender's values under their names without spaces, as rules write them.
    fn add_names_without_spaces(&mut self, fields: &Fields) {
        let strip_spaces =
            |(name, value): (&String, &Value)| name.contains(' ').then(|| (name.replace(' ', ""), value.clone()));
        let renamed_fields: Vec<_> =
            self.0.iter().filter_map(strip_spaces).chain(fields.iter().filter_map(strip_spaces)).collect();
        renamed_fields.into_iter().for_each(|(name, value)| self.add(&name, value));
    }

    /// Copies each existing field `from` to `to`.
    fn add_renamed(&mut self, names: &[(&str, &str)], fields: &Fields) {
        for (from, to) in names {
            if let Some(value) = self.0.get(*from).or_else(|| fields.get(*from)).cloned() {
                self.add(to, value);
            }
        }
    }
}

/// Returns whether a name is only the position of a value: `param1`.
pub fn is_positional_name(name: &str) -> bool {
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
fn named_elements(object: &Map<String, Value>, prefix: &str) -> Vec<(String, Value)> {
    let mut names = prefix.trim_end_matches('.').split('.');
    let first = names.next().and_then(|name| object.get(name));
    let data = names.fold(first, |parent, name| parent.and_then(|parent| parent.get(name)));
    if let Some(Value::Array(elements)) = data.and_then(|data| data.get("Data")) {
        return elements.iter().filter_map(parse_element).collect();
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
fn parse_element(element: &Value) -> Option<(String, Value)> {
    let attributes = element.get("#attributes").unwrap_or(element);
    let name = ["@Name", "Name"].iter().find_map(|name| attributes.get(*name)?.as_str())?;
    let text = element.get("#text").cloned().unwrap_or_else(|| "".into());
    Some((name.to_owned(), text))
}
