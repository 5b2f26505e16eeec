//! Log sources as cache keys, so that the groups of rules for a source are looked up only once.
//!
//! A key consists of the product, category and services that an event names, each after a `=` and ended by a zero byte.
//! If the event names no category, the values that determine it follow: for a Windows event the channel, id and type,
//! for an OCSF event an empty text, the class and the activity.

use super::item::{Kind, SlowPath};
use super::slots::Slots;
use crate::sigma::{FieldId, FieldNames};
use events::LogSource;
use events::normalise::source::{Class, complete};
use events::normalise::windows::{self, field};
use events::normalise::{is_own_product, ocsf};
use std::fmt::Write as _;
use std::sync::Arc;

/// The separator between services and between categories.
const AND: char = '\u{1}';

/// The fields that describe where an event came from.
#[derive(Clone, Debug)]
pub(super) struct SourceFields {
    /// Product, category and service, each with its nested name first.
    said: [[FieldId; 2]; 3],
    channel: FieldId,
    event_id: FieldId,
    event_type: FieldId,
    provider: FieldId,
    providers: [FieldId; field::PROVIDERS.len()],
    sysmon_time: FieldId,
    /// Fields that hold lists of unnamed values.
    values: [FieldId; field::VALUES.len()],
    /// The field names of all other event layouts.
    others: Vec<Names>,
    of_process: [[FieldId; 2]; windows::OF_PROCESS.len()],
}

/// The fields that identify a Windows event in another layout.
#[derive(Clone, Debug)]
struct Names {
    channel: FieldId,
    event_id: Vec<FieldId>,
    /// Pairs of a field in this layout and the name that rules use.
    system: Vec<[FieldId; 2]>,
    root: &'static str,
}

impl SourceFields {
    pub(super) fn new(names: &mut FieldNames) -> Self {
        let mut id = |name: &str| names.intern(name);
        let others = windows::names().map(|names| Names {
            channel: id(&names.channel),
            event_id: names.event_id.iter().map(|name| id(name)).collect(),
            system: names.system.iter().map(|(from, to)| [id(from), id(to)]).collect(),
            root: names.root,
        });
        let others = others.collect();
        Self {
            said: ["product", "category", "service"].map(|name| [id(&format!("logsource.{name}")), id(name)]),
            channel: id(field::CHANNEL),
            event_id: id(field::EVENT_ID),
            event_type: id(field::TYPE),
            provider: id(field::PROVIDER),
            providers: field::PROVIDERS.map(&mut id),
            sysmon_time: id(field::SYSMON_TIME),
            values: field::VALUES.map(&mut id),
            others,
            of_process: windows::OF_PROCESS.map(|(from, to)| [id(from), id(to)]),
        }
    }

    /// Returns whether the field is one in which only the normaliser may interpret a list.
    pub(super) fn has(&self, field: FieldId) -> bool {
        self.said.as_flattened().contains(&field) || [self.channel, self.event_id].contains(&field)
    }

    /// Returns whether the field is the channel or the id of a Windows event.
    pub(super) fn is_of_windows(&self, field: FieldId) -> bool {
        [self.channel, self.event_id].contains(&field)
    }

    /// Writes the log source key of an event and copies its values to the names that the normaliser gives them.
    ///
    /// The values of a nested event already have these names. For such an event `data` is the prefix of their full
    /// names.
    pub(super) fn write(
        &self,
        slots: &mut Slots,
        data: Option<&str>,
        class: Class,
        key: &mut String,
    ) -> Result<(), SlowPath> {
        key.clear();
        self.unnest(slots, data)?;
        let is_windows = self.settle(slots, data.is_some())?;
        let mut says_category = false;
        for (place, [nested, plain]) in self.said.into_iter().enumerate() {
            let field = if slots.is_present(nested) { nested } else { plain };
            let mut is_said = false;
            if slots.is_present(field) {
                let (kind, text) = slots.single(field).filter(|_| !slots.is_array(field)).ok_or(SlowPath)?;
                if kind == Kind::Text {
                    if is_own_product(text) || text.contains(['\0', AND]) {
                        return Err(SlowPath);
                    }
                    key.push('=');
                    key.push_str(text);
                    is_said = true;
                }
            }
            if place == 0 && !is_said {
                let product = if is_windows { Some("windows") } else { ocsf::product(class.os_type_id) };
                key.extend(product.into_iter().flat_map(|product| ["=", product]));
            }
            says_category |= place == 1 && is_said;
            key.push('\0');
        }
        if is_windows && !says_category {
            let text = |field| slots.single(field).map_or("", |(_, text)| text);
            let event_id = text(self.event_id);
            let event_type = if is_id(event_id, windows::KEY_CHANGED) { text(self.event_type) } else { "" };
            key.extend([text(self.channel), "\0", event_id, "\0", event_type]);
        } else if class.class_uid > 0 && !says_category {
            let _ = write!(key, "\0{}\0{}", class.class_uid, class.activity_id);
        }
        Ok(())
    }

    /// Copies the fields of a nested event to the names that they have in a flat event.
    fn unnest(&self, slots: &mut Slots, data: Option<&str>) -> Result<(), SlowPath> {
        let is_there = |field: &FieldId| slots.is_present(*field);
        let mut found =
            self.others.iter().filter(|names| is_there(&names.channel) && names.event_id.iter().any(is_there));
        let names = match (found.next(), data) {
            (None, None) => return Ok(()),
            (Some(names), Some(data)) if !names.root.is_empty() && data.starts_with(names.root) => names,
            _ => return Err(SlowPath),
        };
        let is_odd = |[from, _]: &[FieldId; 2]| slots.has(*from) && !slots.is_present(*from);
        let is_else = found.next().is_some() || slots.has(self.channel) || slots.has(self.event_id);
        if is_else || names.system.iter().any(is_odd) {
            return Err(SlowPath);
        }
        let event_id = names.event_id.iter().find(|field| slots.is_present(**field));
        let known = [Some([names.channel, self.channel]), event_id.map(|field| [*field, self.event_id])];
        for [from, to] in known.into_iter().flatten().chain(names.system.iter().copied()) {
            slots.copy(from, to);
        }
        Ok(())
    }

    /// Returns whether this is an event of the Windows log with flat names. If so, copies values to names that are
    /// missing.
    fn settle(&self, slots: &mut Slots, is_nested: bool) -> Result<bool, SlowPath> {
        if !slots.is_present(self.channel) || !slots.is_present(self.event_id) {
            return Ok(false);
        }
        let (Some((Kind::Text, channel)), Some((kind, event_id))) =
            (slots.single(self.channel), slots.single(self.event_id))
        else {
            return Err(SlowPath);
        };
        let is_plain = matches!(kind, Kind::Text | Kind::Number)
            && (1..=5).contains(&event_id.len())
            && event_id.bytes().all(|byte| byte.is_ascii_digit())
            && !channel.contains('\0');
        let is = |name: &str| channel.eq_ignore_ascii_case(name);
        let is_sysmon = is(windows::SYSMON);
        let is_other = is(windows::SYSMON_ON_LINUX) || is(windows::DEFENDER);
        if !is_plain || is_other || is_sysmon && !is_nested && !slots.is_present(self.sysmon_time) {
            return Err(SlowPath);
        }
        let tells_of_process = is_id(event_id, windows::PROCESS_CREATED) && is("Security");
        let is_unclear = is_id(event_id, windows::KEY_CHANGED)
            && slots.is_present(self.event_type)
            && slots.single(self.event_type).is_none();
        // Only the normaliser may interpret a list or an object without values of its own.
        let is_odd = |field: &FieldId| slots.has(*field) && !slots.is_present(*field);
        let of_process = self.of_process.as_flattened().iter().filter(|_| tells_of_process);
        let mut copied = self.providers.iter().chain([&self.provider]).chain(of_process);
        if is_unclear || self.values.iter().any(|field| slots.has(*field)) || copied.any(is_odd) {
            return Err(SlowPath);
        }
        for provider in self.providers.into_iter().filter(|_| !is_nested) {
            slots.copy(provider, self.provider);
        }
        if tells_of_process {
            self.of_process.iter().for_each(|[from, to]| slots.copy(*from, *to));
        }
        Ok(true)
    }
}

/// Returns whether a text is the id of an event, which may begin with zeros.
fn is_id(text: &str, event_id: u32) -> bool {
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
    let mut is_plain = true;
    for part in parts {
        for (place, text) in part.enumerate() {
            key.push(if place == 0 { '=' } else { AND });
            key.push_str(text);
            is_plain &= !text.contains(['\0', AND]);
        }
        key.push('\0');
    }
    is_plain
}

/// Returns the log source of a key.
pub(super) fn of_key(key: &str) -> LogSource {
    let mut parts = key.split('\0');
    let mut said = || {
        let texts = parts.next().and_then(|part| part.strip_prefix('=')).map(|part| part.split(AND).map(Arc::from));
        texts.into_iter().flatten().collect::<Vec<Arc<str>>>().into_iter()
    };
    let (mut products, mut categories, services) = (said(), said(), said());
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
            let class = Class { class_uid: number(class), activity_id: number(activity), os_type_id: 0 };
            complete(source, None, class)
        }
        [Some(channel), Some(event_id), Some(event_type)] => {
            let windows = windows::known(channel, number(event_id), event_type);
            complete(source, Some(&windows), Class::default())
        }
        _ => complete(source, None, Class::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_comes_back_from_its_key() {
        let texts = |texts: &[&str]| texts.iter().copied().map(Arc::from).collect::<Vec<Arc<str>>>();
        for source in [
            LogSource::default(),
            LogSource { product: Some("p".into()), services: texts(&["a", "b"]), ..LogSource::default() },
            LogSource { category: Some("c".into()), further_categories: texts(&["d", "e"]), ..LogSource::default() },
        ] {
            let mut key = String::new();
            assert!(write_key(&source, &mut key));
            assert_eq!(of_key(&key), source, "{key:?}");
        }
        let odd = LogSource { services: texts(&["a\0b"]), ..LogSource::default() };
        assert!(!write_key(&odd, &mut String::new()));
        let windows = of_key("=windows\0\0\0Microsoft-Windows-Sysmon/Operational\x0013\0\0");
        assert_eq!(windows.categories().collect::<Vec<_>>(), ["registry_set", "registry_event"]);
        assert_eq!(windows.services, texts(&["sysmon"]));
    }
}
