//! The transform `enrich`: looks up a field's value in a list and adds the columns of the matching row to the event,
//! such as the owner of a host or the location of a network.
//!
//! `file` keeps a list current, `list` tells its formats apart, and `index` has its rows.

mod file;
mod index;
mod lines;
mod list;
mod mmdb;
mod numbers;
mod prefixes;
mod ranges;
mod settings;

pub use file::{ListFile, ListRegistry};
pub use settings::MatchMode;

use super::{Transform, TransformOpenError, TransformOutput};
use crate::record::Record;
use events::RejectReason;
use events::event::FIELDS_MAX;
use index::ListRow;
use list::LookupList;
use serde::Deserialize;
use serde_json::Value;
use settings::{LISTED_COLUMN, ListSettings};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The countries that Tor and IP2Location give to addresses that have none.
const NO_COUNTRY: [&str; 2] = ["??", "-"];
/// The fields in which a number has a `+` if it is international, and is otherwise as it was dialled.
const DIALLED_NUMBER_FIELDS: [&str; 3] = ["call.destination", "call.caller", "call.dialled.number"];

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EnrichConfig {
    /// The file of the list.
    list: PathBuf,
    /// The column that is compared; the first by default.
    key: Option<String>,
    /// The column with the last address of each range.
    key_end: Option<String>,
    /// The names of the columns, for a file without a header.
    #[serde(default)]
    header: Vec<String>,
    /// The field whose value is looked up.
    field: String,
    /// The prefix of the fields that are added for the other columns.
    into: String,
    /// The columns to add; all by default.
    #[serde(default)]
    columns: Vec<String>,
    /// The columns that are added as numbers.
    #[serde(default)]
    numbers: Vec<String>,
    #[serde(default)]
    matches: MatchMode,
    /// Whether the list may lose most or all of its rows at once.
    #[serde(default)]
    may_shrink: bool,
}

impl EnrichConfig {
    pub(super) fn open(&self, folder: &Path) -> Result<EnrichTransform, TransformOpenError> {
        self.open_with_lists(folder, &ListRegistry::default())
    }

    /// Opens the transform. Takes its list from the registry `lists`, and adds it there if it is new.
    pub(crate) fn open_with_lists(
        &self,
        folder: &Path,
        lists: &ListRegistry,
    ) -> Result<EnrichTransform, TransformOpenError> {
        let Self { list, key, key_end, header, field, into, columns, numbers, matches, may_shrink } = self.clone();
        let prefix = format!("{into}.");
        if key_end.is_some() && matches != MatchMode::Network {
            return Err(TransformOpenError::Setting { key: "key_end", reason: "is for matches = \"network\"" });
        }
        // A database does not list its columns, so all fields below `into` would be cleared.
        if list::is_database(&list.to_string_lossy()) && columns.is_empty() && field.starts_with(&prefix) {
            return Err(TransformOpenError::Setting { key: "columns", reason: "is needed if `into` has other fields" });
        }
        let settings =
            ListSettings { key, key_end, header, columns, numbers, matches, may_shrink, ..ListSettings::default() };
        Ok(EnrichTransform { field, prefix, file: lists.open(&folder.join(list), settings)? })
    }
}

pub struct EnrichTransform {
    field: String,
    /// The beginning of the names of the added fields.
    prefix: String,
    file: Arc<ListFile>,
}

impl EnrichTransform {
    pub(crate) fn file(&self) -> &ListFile {
        &self.file
    }

    fn look_up(&self, list: &LookupList, value: &Value) -> Option<ListRow> {
        let is_dialled =
            self.file.settings.matches == MatchMode::Prefix && DIALLED_NUMBER_FIELDS.contains(&self.field.as_str());
        let find = |text: &str| {
            if is_dialled && !prefixes::is_unambiguous(text) { None } else { list.find(text, &self.file.settings) }
        };
        match value {
            Value::String(text) => find(text),
            // Of several values, the first one that has a row is used.
            Value::Array(values) => values.iter().filter_map(Value::as_str).find_map(find),
            Value::Number(number) => find(&number.to_string()),
            _ => None,
        }
    }

    /// Returns whether only the list may set a field.
    fn is_list_field(&self, list: Option<&LookupList>, name: &str) -> bool {
        let settings = &self.file.settings;
        let is_column = |column: &str| match list {
            Some(list) => list.has_column(column, settings),
            None => {
                column == LISTED_COLUMN || settings.columns.iter().chain(&settings.header).any(|known| known == column)
            }
        };
        name != self.field && name.strip_prefix(self.prefix.as_str()).is_some_and(is_column)
    }
}

impl Transform for EnrichTransform {
    fn apply(&self, mut record: Record, out: &mut TransformOutput) {
        let loaded = self.file.list.load_full();
        let list = loaded.as_deref();
        // The event's own values of the list's fields are removed even if no row matches.
        if let Some(own_fields) = &mut record.fields {
            own_fields.retain(|name, _| !self.is_list_field(list, name));
        }
        let (row, is_forged) = {
            let view = record.view();
            let value = view.get(&self.field).or_else(|| record.fields().get(&self.field));
            let row = list.zip(value).and_then(|(list, value)| self.look_up(list, value)).unwrap_or_default();
            (row, view.keys().any(|name| self.is_list_field(list, name)))
        };
        // The view would take forged values from the original line again, so it is copied into the fields, and cleaned
        // there.
        if is_forged {
            record.materialise_view();
        }
        if is_forged || !row.is_empty() {
            let fields = record.fields_mut();
            fields.retain(|name, _| !self.is_list_field(list, name));
            if fields.len() + row.len() > FIELDS_MAX {
                return out.rejected.push((record, RejectReason::TooManyFields.into()));
            }
            fields.extend(row.into_iter().map(|(column, value)| (format!("{}{column}", self.prefix), value)));
        }
        out.pass(record);
    }
}

/// The countries of addresses: a list with the columns `network` and `country`, ranges, or a database.
#[derive(Default)]
pub struct CountryLookup(arc_swap::ArcSwapOption<ListFile>);

impl CountryLookup {
    /// Reads the list.
    ///
    /// # Errors
    /// The list cannot be read or is invalid.
    pub fn open(path: &Path) -> Result<Self, TransformOpenError> {
        Self::open_with_lists(path, &ListRegistry::default())
    }

    /// Reads the list through the registry `lists`.
    ///
    /// Fails if the list is invalid and `lists` has no store of last good copies.
    pub fn open_with_lists(path: &Path, lists: &ListRegistry) -> Result<Self, TransformOpenError> {
        lists.open(path, ListSettings::countries()).map(|file| Self(Some(file).into()))
    }

    pub fn replace(&self, other: Self) {
        self.0.store(other.0.into_inner());
    }

    pub fn has_list(&self) -> bool {
        self.0.load().is_some()
    }

    /// Returns the country of an address as written in the list.
    pub fn country(&self, address: &str) -> Option<String> {
        let country = self.0.load().as_ref()?.list.load_full()?.country(address)?;
        (!NO_COUNTRY.contains(&country.as_str())).then_some(country)
    }
}

/// The fuzzing entry point. Takes the text of a list with the column `key`, and a value to look up.
#[cfg(fuzzing)]
pub fn fuzz(text: &str, value: &str) {
    list::fuzz(text, value);
}

#[cfg(test)]
mod tests;
