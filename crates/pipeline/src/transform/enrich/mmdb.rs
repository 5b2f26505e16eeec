//! Databases in the MaxMind DB format, which are searched as they are.

use super::index::ListRow;
use super::ranges;
use super::settings::{LISTED_COLUMN, ListSettings, missing_column_message, quote_excerpt};
use bytes::Bytes;
use maxminddb::{PathElement, Reader, WithinOptions};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

/// The places of the country's code: at MaxMind and DB-IP, and in the two layouts of IPinfo.
const COUNTRY_PATHS: [&[&str]; 3] = [&["country", "iso_code"], &["country_code"], &["country"]];
/// The maximum number of networks in which a column is sought. One that none of them has counts as missing.
const SCANNED_NETWORKS_MAX: usize = 20_000_000;
/// The maximum number of columns that an error names.
const NAMED_COLUMNS_MAX: usize = 30;

#[derive(Debug)]
pub(super) struct MaxMindDatabase(Reader<Bytes>);

impl MaxMindDatabase {
    pub(super) fn open(bytes: Bytes) -> Result<Self, String> {
        Reader::from_source(bytes).map(Self).map_err(|error| format!("invalid MaxMind database: {error}"))
    }

    /// Checks that each of `columns` is in some record. A database has no list of them.
    pub(super) fn check_columns(&self, columns: &[String]) -> Result<(), String> {
        let describe_error = |error: maxminddb::MaxMindDbError| format!("invalid MaxMind database: {error}");
        let mut networks = self
            .0
            .networks(WithinOptions::default().include_networks_without_data())
            .map_err(describe_error)?
            .take(SCANNED_NETWORKS_MAX);
        let mut seen = BTreeSet::<String>::new();
        let mut offsets = HashSet::new();
        while let Some(missing) = columns.iter().find(|column| *column != LISTED_COLUMN && !seen.contains(*column)) {
            let Some(lookup) = networks.next().transpose().map_err(describe_error)? else {
                let names: Vec<String> = seen.iter().take(NAMED_COLUMNS_MAX).map(|name| quote_excerpt(name)).collect();
                return Err(format!("{}: the database has {}", missing_column_message(missing), names.join(", ")));
            };
            if offsets.insert(lookup.offset())
                && let Some(record) = lookup.decode::<Value>().map_err(describe_error)?
            {
                let mut row = ListRow::new();
                flatten(String::new(), record, &mut row);
                seen.extend(row.into_iter().map(|(column, _)| column));
            }
        }
        Ok(())
    }

    /// Returns the number of nodes in the search tree, which is roughly the number of networks.
    pub(super) fn node_count(&self) -> u32 {
        self.0.metadata().node_count
    }

    /// Returns the wanted values of an address's record, under dotted names.
    pub(super) fn find(&self, address: &str, settings: &ListSettings) -> Option<ListRow> {
        let lookup = self.0.lookup(ranges::parse_address(address)?.to_canonical()).ok()?;
        let mut row = ListRow::new();
        flatten(String::new(), lookup.decode::<Value>().ok()??, &mut row);
        row.retain(|(column, _)| settings.includes_column(column));
        row.extend(
            settings.columns.iter().find(|name| *name == LISTED_COLUMN).map(|name| (name.clone(), Value::Bool(true))),
        );
        Some(row)
    }

    pub(super) fn country(&self, address: &str) -> Option<String> {
        let lookup = self.0.lookup(ranges::parse_address(address)?.to_canonical()).ok()?;
        COUNTRY_PATHS.iter().find_map(|path| {
            let path: Vec<PathElement<'_>> = path.iter().map(|key| PathElement::from(*key)).collect();
            lookup.decode_path::<String>(&path).ok()?
        })
    }
}

/// Flattens a record into dotted names. Keeps only the English translation of names, and only the first of several
/// subdivisions. The decoder limits the depth.
fn flatten(name: String, value: Value, row: &mut ListRow) {
    match value {
        Value::Object(members) => {
            for (key, value) in members.into_iter().filter(|(key, _)| key == "en" || !name.ends_with(".names")) {
                flatten(if name.is_empty() { key } else { format!("{name}.{key}") }, value, row);
            }
        }
        Value::Array(mut values) if values.first().is_some_and(Value::is_object) => {
            flatten(name, values.swap_remove(0), row);
        }
        value => row.push((name, value)),
    }
}
