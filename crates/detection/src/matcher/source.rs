//! Log sources as cache keys, so that the groups of rules for a source are looked up only once.
//!
//! A key consists of the product, category and services that an event names, each after a `=` and ended by a zero byte.
//! If the event names no category, the values that determine it follow: for a Windows event the channel, id and type,
//! for an OCSF event an empty text, the class and the activity.
//!
//! Windows events are flat (`Channel`, `EventID`) or nested in a shipper's layout (`winlog.channel`). A field that
//! exists but has no value is an object or a list.

use super::item::{SlowPath, ValueKind};
use super::slots::FieldSlots;
use crate::sigma::{FieldId, FieldNames};
use events::LogSource;
use events::normalise::log_source::{OcsfClass, add_derived_labels};
use events::normalise::products::WINDOWS_LOGON_IDS;
use events::normalise::windows::{self, field};
use events::normalise::{is_own_product, ocsf};
use std::fmt::Write as _;
use std::sync::Arc;

/// The separator between services and between categories.
const SEPARATOR: char = '\u{1}';

/// The fields that describe where an event came from.
#[derive(Clone, Debug)]
pub(super) struct SourceFields {
    /// Product, category and service, each with its nested name first.
    declared: [[FieldId; 2]; 3],
    channel: FieldId,
    event_id: FieldId,
    event_type: FieldId,
    provider: FieldId,
    providers: [FieldId; field::PROVIDERS.len()],
    sysmon_time: FieldId,
    /// Fields that hold lists of unnamed values.
    unnamed_values: [FieldId; field::VALUES.len()],
    /// The field names of all other event layouts.
    layouts: Vec<WindowsLayout>,
    /// Pairs of a field of Windows' process creation event and the name that rules use for it.
    process_aliases: [[FieldId; 2]; windows::PROCESS_ALIASES.len()],
}

/// The fields that identify a Windows event in another layout.
#[derive(Clone, Debug)]
struct WindowsLayout {
    channel: FieldId,
    event_id: Vec<FieldId>,
    /// Pairs of a field in this layout and the name that rules use.
    system: Vec<[FieldId; 2]>,
    root: &'static str,
}

impl SourceFields {
    pub(super) fn new(names: &mut FieldNames) -> Self {
        let mut id = |name: &str| names.intern(name);
        let layouts = windows::layout_fields().map(|names| WindowsLayout {
            channel: id(&names.channel),
            event_id: names.event_id_fields.iter().map(|name| id(name)).collect(),
            system: names.system_aliases.iter().map(|(from, to)| [id(from), id(to)]).collect(),
            root: names.root,
        });
        let layouts = layouts.collect();
        Self {
            declared: ["product", "category", "service"].map(|name| [id(&format!("logsource.{name}")), id(name)]),
            channel: id(field::CHANNEL),
            event_id: id(field::EVENT_ID),
            event_type: id(field::TYPE),
            provider: id(field::PROVIDER),
            providers: field::PROVIDERS.map(&mut id),
            sysmon_time: id(field::SYSMON_TIME),
            unnamed_values: field::VALUES.map(&mut id),
            layouts,
            process_aliases: windows::PROCESS_ALIASES.map(|(from, to)| [id(from), id(to)]),
        }
    }

    /// Returns whether the field is one in which only the normaliser may interpret a list.
    pub(super) fn contains(&self, field: FieldId) -> bool {
        self.declared.as_flattened().contains(&field) || [self.channel, self.event_id].contains(&field)
    }

    /// Returns whether the field is the channel or the id of a Windows event.
    pub(super) fn is_channel_or_event_id(&self, field: FieldId) -> bool {
        [self.channel, self.event_id].contains(&field)
    }

    /// Writes the log source key of an event and copies its values to the names that the normaliser gives them.
    ///
    /// The values of a nested event already have these names. For such an event `data_prefix` is the prefix of their
    /// full names. Returns whether it is a Windows event.
    pub(super) fn write_key(
        &self,
        slots: &mut FieldSlots,
        data_prefix: Option<&str>,
        class: OcsfClass,
        key: &mut String,
    ) -> Result<bool, SlowPath> {
        key.clear();
        self.unnest(slots, data_prefix)?;
        let is_windows = self.read_windows(slots, data_prefix.is_some())?;
        let mut has_category = false;
        // Index 0 is the product, 1 the category, 2 the service. The nested name takes precedence.
        for (index, [nested, plain]) in self.declared.into_iter().enumerate() {
            let field = if slots.has_value(nested) { nested } else { plain };
            let mut is_declared = false;
            if slots.has_value(field) {
                let (kind, text) = slots.single_value(field).filter(|_| !slots.is_array(field)).ok_or(SlowPath)?;
                if kind == ValueKind::Text {
                    // The normaliser handles events that claim to be the platform's. Separators would corrupt the key.
                    if is_own_product(text) || text.contains(['\0', SEPARATOR]) {
                        return Err(SlowPath);
                    }
                    key.push('=');
                    key.push_str(text);
                    is_declared = true;
                }
            }
            if index == 0 && !is_declared {
                let product = if is_windows { Some("windows") } else { ocsf::os_product(class.os_type_id) };
                key.extend(product.into_iter().flat_map(|product| ["=", product]));
            }
            has_category |= index == 1 && is_declared;
            key.push('\0');
        }
        if is_windows && !has_category {
            let text = |field| slots.single_value(field).map_or("", |(_, text)| text);
            let event_id = text(self.event_id);
            let event_type =
                if is_event_id(event_id, windows::REGISTRY_KEY_CHANGED) { text(self.event_type) } else { "" };
            key.extend([text(self.channel), "\0", event_id, "\0", event_type]);
        } else if class.class_uid > 0 && !has_category {
            let _ = write!(key, "\0{}\0{}", class.class_uid, class.activity_id);
        }
        Ok(is_windows)
    }

    /// Copies the fields of a nested event to the names that they have in a flat event.
    fn unnest(&self, slots: &mut FieldSlots, data_prefix: Option<&str>) -> Result<(), SlowPath> {
        let has_value = |field: &FieldId| slots.has_value(*field);
        let mut candidates =
            self.layouts.iter().filter(|layout| has_value(&layout.channel) && layout.event_id.iter().any(has_value));
        // Go on only if the layout has a root and the event's data lies below that root.
        let layout = match (candidates.next(), data_prefix) {
            (None, None) => return Ok(()),
            (Some(layout), Some(data_prefix)) if !layout.root.is_empty() && data_prefix.starts_with(layout.root) => {
                layout
            }
            _ => return Err(SlowPath),
        };
        let is_container = |[from, _]: &[FieldId; 2]| slots.exists(*from) && !slots.has_value(*from);
        // A second layout or flat names beside the nested ones leave the choice to the normaliser.
        let is_ambiguous = candidates.next().is_some() || slots.exists(self.channel) || slots.exists(self.event_id);
        if is_ambiguous || layout.system.iter().any(is_container) {
            return Err(SlowPath);
        }
        let event_id = layout.event_id.iter().find(|field| slots.has_value(**field));
        let renames = [Some([layout.channel, self.channel]), event_id.map(|field| [*field, self.event_id])];
        for [from, to] in renames.into_iter().flatten().chain(layout.system.iter().copied()) {
            slots.copy(from, to);
        }
        Ok(())
    }

    /// Returns whether this is a Windows event, and if so fills the provider and process fields that rules expect.
    fn read_windows(&self, slots: &mut FieldSlots, is_nested: bool) -> Result<bool, SlowPath> {
        if !slots.has_value(self.channel) || !slots.has_value(self.event_id) {
            return Ok(false);
        }
        let (Some((ValueKind::Text, channel)), Some((kind, event_id))) =
            (slots.single_value(self.channel), slots.single_value(self.event_id))
        else {
            return Err(SlowPath);
        };
        let is_well_formed = matches!(kind, ValueKind::Text | ValueKind::Number)
            && (1..=5).contains(&event_id.len())
            && event_id.bytes().all(|byte| byte.is_ascii_digit())
            && !channel.contains('\0');
        let is_channel = |name: &str| channel.eq_ignore_ascii_case(name);
        let is_sysmon = is_channel(windows::SYSMON_CHANNEL);
        let needs_normaliser = is_channel(windows::LINUX_SYSMON_CHANNEL) || is_channel(windows::DEFENDER_CHANNEL);
        // The normaliser handles malformed ids, logons, the channels of Sysmon on Linux and Defender, and flat Sysmon
        // events without a time, whose values are only in the message.
        let is_logon = WINDOWS_LOGON_IDS.iter().any(|logon| is_event_id(event_id, *logon));
        if !is_well_formed
            || is_logon
            || needs_normaliser
            || is_sysmon && !is_nested && !slots.has_value(self.sysmon_time)
        {
            return Err(SlowPath);
        }
        let is_process_creation = is_event_id(event_id, windows::PROCESS_CREATED) && is_channel("Security");
        // The category of a registry event depends on its type, which must therefore be a single value.
        let is_ambiguous = is_event_id(event_id, windows::REGISTRY_KEY_CHANGED)
            && slots.has_value(self.event_type)
            && slots.single_value(self.event_type).is_none();
        // Only the normaliser may interpret a list or an object without values of its own.
        let is_container = |field: &FieldId| slots.exists(*field) && !slots.has_value(*field);
        let process_aliases = self.process_aliases.as_flattened().iter().filter(|_| is_process_creation);
        let mut copied = self.providers.iter().chain([&self.provider]).chain(process_aliases);
        if is_ambiguous || self.unnamed_values.iter().any(|field| slots.exists(*field)) || copied.any(is_container) {
            return Err(SlowPath);
        }
        for provider in self.providers.into_iter().filter(|_| !is_nested) {
            slots.copy(provider, self.provider);
        }
        if is_process_creation {
            self.process_aliases.iter().for_each(|[from, to]| slots.copy(*from, *to));
        }
        Ok(true)
    }
}

/// Returns whether a text is the id of an event, which may begin with zeros.
fn is_event_id(text: &str, event_id: u32) -> bool {
    text.parse() == Ok(event_id)
}

/// Writes the key of a log source. Returns whether the key is unambiguous.
pub(super) fn write_key(source: &LogSource, key: &mut String) -> bool {
    key.clear();
    let parts: [&mut dyn Iterator<Item = &str>; 3] = [
        &mut source.product.as_deref().into_iter(),
        &mut source.categories(),
        &mut source.services.iter().map(AsRef::as_ref),
    ];
    let mut is_unambiguous = true;
    for part in parts {
        for (index, text) in part.enumerate() {
            key.push(if index == 0 { '=' } else { SEPARATOR });
            key.push_str(text);
            is_unambiguous &= !text.contains(['\0', SEPARATOR]);
        }
        key.push('\0');
    }
    is_unambiguous
}

/// Decodes a key, and derives the categories and services that follow from its Windows or OCSF values.
pub(super) fn parse_key(key: &str) -> LogSource {
    let mut parts = key.split('\0');
    let mut declared = || {
        let texts =
            parts.next().and_then(|part| part.strip_prefix('=')).map(|part| part.split(SEPARATOR).map(Arc::from));
        texts.into_iter().flatten().collect::<Vec<Arc<str>>>().into_iter()
    };
    let mut products = declared();
    let mut categories = declared();
    let services = declared();
    let source = LogSource {
        product: products.next(),
        category: categories.next(),
        further_categories: categories.collect(),
        services: services.collect(),
    };
    let number = |text: &str| text.parse::<u32>().unwrap_or(0);
    match [parts.next(), parts.next(), parts.next()] {
        [Some(""), Some(class), Some(activity)] => {
            // The key already contains the product that the operating system implies.
            let class = OcsfClass { class_uid: number(class), activity_id: number(activity), os_type_id: 0 };
            add_derived_labels(source, None, class)
        }
        [Some(channel), Some(event_id), Some(event_type)] => {
            let windows = windows::sigma_taxonomy(channel, number(event_id), event_type);
            add_derived_labels(source, Some(&windows), OcsfClass::default())
        }
        _ => add_derived_labels(source, None, OcsfClass::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_source_cache_key_round_trips() {
        let texts = |texts: &[&str]| texts.iter().copied().map(Arc::from).collect::<Vec<Arc<str>>>();
        for source in [
            LogSource::default(),
            LogSource { product: Some("p".into()), services: texts(&["a", "b"]), ..LogSource::default() },
            LogSource { category: Some("c".into()), further_categories: texts(&["d", "e"]), ..LogSource::default() },
        ] {
            let mut key = String::new();
            assert!(write_key(&source, &mut key));
            assert_eq!(parse_key(&key), source, "{key:?}");
        }
        let ambiguous = LogSource { services: texts(&["a\0b"]), ..LogSource::default() };
        assert!(!write_key(&ambiguous, &mut String::new()));
        let windows = parse_key("=windows\0\0\0Microsoft-Windows-Sysmon/Operational\x0013\0\0");
        assert_eq!(windows.categories().collect::<Vec<_>>(), ["registry_set", "registry_event"]);
        assert_eq!(windows.services, texts(&["sysmon"]));
    }
}
