//! An event as seen by the reference evaluator: interned fields, with each value as text and folded to lower case.

use events::Event;
use events::normalise::containers::names_from_fields;
use events::source::text::{self, fold_case};
use serde_json::Value;
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of a field name that rules use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FieldId(pub(crate) u32);

impl FieldId {
    /// The number that stands for every value of the event, which keywords apply to.
    pub(crate) const ANY: Self = Self(u32::MAX);
}

/// All field names that loaded rules use.
#[derive(Clone, Debug, Default)]
pub struct FieldNames {
    ids: BTreeMap<Arc<str>, FieldId>,
    names: Vec<Arc<str>>,
}

impl FieldNames {
    /// Returns the number of a name. Assigns the next number to a new name.
    pub fn intern(&mut self, name: &str) -> FieldId {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let id = FieldId(u32::try_from(self.names.len()).expect("field count fits u32, since rule files are bounded"));
        let name: Arc<str> = name.into();
        self.names.push(Arc::clone(&name));
        self.ids.insert(name, id);
        id
    }
    /// Returns the number of a name, if it has one.
    pub fn id(&self, name: &str) -> Option<FieldId> {
        self.ids.get(name).copied()
    }
    /// Returns the name for a number, or `any field` for keywords.
    pub fn name(&self, id: FieldId) -> &str {
        self.names.get(id.0 as usize).map_or("any field", AsRef::as_ref)
    }
    /// Returns all names in the order of their numbers.
    pub fn names(&self) -> &[Arc<str>] {
        &self.names
    }
    pub fn len(&self) -> usize {
        self.names.len()
    }
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }
}

/// One value of a field.
#[derive(Debug)]
pub(crate) struct FieldValue<'a> {
    pub(crate) is_null: bool,
    pub(crate) text: Cow<'a, str>,
    pub(crate) folded: Cow<'a, str>,
}

impl<'a> FieldValue<'a> {
    /// Returns a value as text. A whole number that is written with a fraction yields both notations.
    fn from_json(value: &'a Value) -> impl Iterator<Item = Self> {
        let text: Cow<'a, str> = match value {
            Value::String(text) => Cow::Borrowed(text),
            Value::Null => Cow::Borrowed(""),
            other => Cow::Owned(other.to_string()),
        };
        let integer = value.as_number().and_then(integer_text).map(|text| Self::from_text(Cow::Owned(text), false));
        std::iter::once(Self::from_text(text, value.is_null())).chain(integer)
    }

    fn from_text(text: Cow<'a, str>, is_null: bool) -> Self {
        let folded = match &text {
            Cow::Borrowed(text) => fold_case(text),
            Cow::Owned(text) => Cow::Owned(fold_case(text).into_owned()),
        };
        Self { is_null, text, folded }
    }
}

/// The limit above which floating-point numbers cannot represent every whole number.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;

/// Returns `4625` for `4625.0`, which some shippers write for whole numbers, and `None` for other numbers.
pub(crate) fn integer_text(number: &serde_json::Number) -> Option<String> {
    number.as_f64().filter(|_| number.is_f64()).and_then(float_integer_text)
}

/// Returns a float without a fraction as the text of an integer, if it is small enough to be exact.
pub(crate) fn float_integer_text(number: f64) -> Option<String> {
    (number.fract() == 0.0 && number.abs() < EXACT_INTEGER_MAX).then(|| (number as i64).to_string())
}

/// Returns the raw bytes as text if they are a line that may hold more than the fields.
pub(crate) fn raw_line(raw: &[u8]) -> Option<Cow<'_, str>> {
    // A JSON object adds nothing: the fields already contain all its values, unescaped.
    let is_line = raw.iter().find(|byte| !byte.is_ascii_whitespace()).is_some_and(|first| *first != b'{');
    is_line.then(|| text::decode_line(raw))
}

/// An event whose fields are looked up once for all rules.
#[derive(Debug)]
pub struct EventView<'a> {
    event: &'a Event,
    /// The values of each field, indexed by [`FieldId`].
    slots: Vec<Vec<FieldValue<'a>>>,
    /// Fields that are objects or lists.
    containers: BTreeSet<FieldId>,
    all_items: OnceCell<Vec<FieldValue<'a>>>,
}

impl<'a> EventView<'a> {
    /// Returns the view of an event under the names that loaded rules use.
    pub fn new(names: &FieldNames, event: &'a Event) -> Self {
        let mut slots: Vec<Vec<FieldValue<'a>>> = Vec::new();
        slots.resize_with(names.len(), Vec::new);
        let mut containers = BTreeSet::new();
        for (name, value) in &event.fields {
            if let Some(id) = names.id(name) {
                slots[id.0 as usize] = flatten_list(value).flat_map(FieldValue::from_json).collect();
                containers.extend(value.is_array().then_some(id));
            }
        }
        match &event.containers {
            Some(container_names) => containers.extend(container_names.iter().filter_map(|name| names.id(name))),
            None => containers.extend(names_from_fields(&event.fields).filter_map(|name| names.id(name))),
        }
        Self { event, slots, containers, all_items: OnceCell::new() }
    }

    pub(crate) fn items(&self, field: FieldId) -> &[FieldValue<'a>] {
        if field == FieldId::ANY {
            return self.all_items();
        }
        self.slots.get(field.0 as usize).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the event has the field, even without a value.
    pub(crate) fn exists(&self, field: FieldId) -> bool {
        !self.items(field).is_empty() || self.containers.contains(&field)
    }

    /// Returns whether the field is missing or null.
    pub(crate) fn is_null(&self, field: FieldId) -> bool {
        match self.items(field) {
            [] => !self.containers.contains(&field),
            items => items.iter().all(|item| item.is_null),
        }
    }

    /// Returns every value of the event and its raw line, which keywords apply to.
    fn all_items(&self) -> &[FieldValue<'a>] {
        self.all_items.get_or_init(|| {
            let mut items: Vec<FieldValue<'a>> =
                self.event.fields.values().flat_map(flatten_list).flat_map(FieldValue::from_json).collect();
            items.extend(raw_line(&self.event.raw).map(|line| FieldValue::from_text(line, false)));
            items
        })
    }
}

/// Returns the values of a field, which may be a list.
fn flatten_list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter()
}
