//! Databases in the MaxMind DB format, which are searched as they are.

use super::index::Row;
use super::shape::Shape;
use bytes::Bytes;
use maxminddb::{PathElement, Reader};
use serde_json::Value;
use std::net::IpAddr;

/// The places of the country's code: at MaxMind and DB-IP, and in the two layouts of IPinfo.
const COUNTRY_PATHS: [&[&str]; 3] = [&["country", "iso_code"], &["country_code"], &["country"]];

#[derive(Debug)]
pub(super) struct Database(Reader<Bytes>);

impl Database {
    pub(super) fn open(bytes: Bytes) -> Result<Self, String> {
        Reader::from_source(bytes).map(Self).map_err(|error| format!("not a whole MaxMind database: {error}"))
    }

    /// Returns the number of nodes in the search tree, which is about that of the networks.
    pub(super) fn count(&self) -> u32 {
        self.0.metadata().node_count
    }

    /// Returns the wanted values of an address's record, under dotted names.
    pub(super) fn find(&self, address: &str, shape: &Shape) -> Option<Row> {
        let found = self.0.lookup(address.parse::<IpAddr>().ok()?.to_canonical()).ok()?;
        let mut row = Row::new();
        flatten(String::new(), found.decode::<Value>().ok()??, &mut row);
        row.retain(|(column, _)| shape.wants(column));
        Some(row)
    }

    pub(super) fn country(&self, address: &str) -> Option<String> {
        let found = self.0.lookup(address.parse::<IpAddr>().ok()?.to_canonical()).ok()?;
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
