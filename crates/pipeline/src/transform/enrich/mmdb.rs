//! Databases in the MaxMind DB format, which are searched as they are.

use super::index::Row;
use super::ranges;
use super::shape::{LISTED, Shape, no_column, quoted};
use bytes::Bytes;
use maxminddb::{PathElement, Reader, WithinOptions};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

/// The places of the country's code: at MaxMind and DB-IP, and in the two layouts of IPinfo.
const COUNTRY_PATHS: [&[&str]; 3] = [&["country", "iso_code"], &["country_code"], &["country"]];
/// The maximum number of networks in which a column is sought. One that none of them has counts as missing.
const SOUGHT_NETWORKS_MAX: usize = 20_000_000;
/// The maximum number of columns that an error names.
const NAMED_COLUMNS_MAX: usize = 30;

#[derive(Debug)]
pub(super) struct Database(Reader<Bytes>);

impl Database {
    pub(super) fn open(bytes: Bytes) -> Result<Self, String> {
        Reader::from_source(bytes).map(Self).map_err(|error| format!("invalid MaxMind database: {error}"))
    }

    /// Checks that each of `columns` is in some record. A database has no list of them.
    pub(super) fn check_has(&self, columns: &[String]) -> Result<(), String> {
        let damaged = |error: maxminddb::MaxMindDbError| format!("invalid MaxMind database: {error}");
        let mut networks = self
            .0
            .networks(WithinOptions::default().include_networks_without_data())
            .map_err(damaged)?
            .take(SOUGHT_NETWORKS_MAX);
        let mut seen = BTreeSet::<String>::new();
        let mut offsets = HashSet::new();
        while let Some(missing) = columns.iter().find(|column| *column != LISTED && !seen.contains(*column)) {
            let Some(found) = networks.next().transpose().map_err(damaged)? else {
                let names: Vec<String> = seen.iter().take(NAMED_COLUMNS_MAX).map(|name| quoted(name)).collect();
                return Err(format!("{}: the database has {}", no_column(missing), names.join(", ")));
            };
            if offsets.insert(found.offset())
                && let Some(record) = found.decode::<Value>().map_err(damaged)?
            {
                let mut row = Row::new();
                flatten(String::new(), record, &mut row);
                seen.extend(row.into_iter().map(|(column, _)| column));
            }
        }
        Ok(())
    }

    /// Returns the number of nodes in the search tree, which is about that of the networks.
    pub(super) fn count(&self) -> u32 {
        self.0.metadata().node_count
    }

    /// Returns the wanted values of an address's record, under dotted names.
    pub(super) fn find(&self, address: &str, shape: &Shape) -> Option<Row> {
        let found = self.0.lookup(ranges::address(address)?.to_canonical()).ok()?;
        let mut row = Row::new();
        flatten(String::new(), found.decode::<Value>().ok()??, &mut row);
        row.retain(|(column, _)| shape.wants(column));
        row.extend(shape.columns.iter().find(|name| *name == LISTED).map(|name| (name.clone(), Value::Bool(true))));
        Some(row)
    }

    pub(super) fn country(&self, address: &str) -> Option<String> {
        let found = self.0.lookup(ranges::address(address)?.to_canonical()).ok()?;
        COUNTRY_PATHS.iter().find_map(|path| {
            let path: Vec<PathElement<'_>> = path.iter().map(|key| PathElement::from(*key)).collect();
            found.decode_path::<String>(&path).ok()?
        })
    }
}

/// Keeps the English of the translated names, and the first of several subdivisions. The decoder limits the depth.
fn flatten(name: String, value: Value, row: &mut Row) {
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
