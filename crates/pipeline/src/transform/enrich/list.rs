//! Lists for lookups, loaded completely from disk.

use crate::table;
use crate::transform::BadTransform;
use events::source::text;
use model::Network;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;
use std::time::SystemTime;

/// The maximum number of rows in a list.
const ROWS_MAX: usize = 1_000_000;
/// The maximum size of a list, in bytes.
const BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The values of a row with their columns.
type Row = Vec<(Box<str>, Value)>;

/// A check of a column's value. Returns the error, if there is one.
pub(super) type Check = fn(&str, &Value) -> Result<(), String>;

/// The columns that rows of a list can add.
pub(super) type Columns = BTreeSet<String>;

/// A list, indexed for lookups.
#[derive(Debug)]
pub(super) enum List {
    /// Rows by key, trimmed and in lower case.
    Folded(BTreeMap<Box<str>, Row>),
    Exact(BTreeMap<Box<str>, Row>),
    /// Rows by prefix length, longest first, and by address bits. IPv4 addresses are mapped to IPv6.
    Networks(BTreeMap<std::cmp::Reverse<u8>, BTreeMap<u128, Row>>),
}

/// File metadata that reveals whether a file has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    modified: Option<SystemTime>,
    size_bytes: u64,
}

impl Stamp {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let found = std::fs::metadata(path)?;
        Ok(Self { modified: found.modified().ok(), size_bytes: found.len() })
    }
}

impl List {
    /// Loads a list, indexed by the column `key`. Keeps only `columns`, or all columns if that is empty.
    pub(super) fn read(
        path: &Path,
        key: &str,
        columns: &[String],
        matches: Matches,
        check: Check,
    ) -> Result<(Self, Columns, Stamp), BadTransform> {
        let file = |error| BadTransform::File { path: path.display().to_string(), error };
        let bad = |(line, why)| BadTransform::Line { path: path.display().to_string(), line, why };
        let stamp = Stamp::of(path).map_err(file)?;
        if stamp.size_bytes > BYTES_MAX {
            return Err(bad((1, format!("larger than {BYTES_MAX} bytes"))));
        }
        let text = text::document(std::fs::read(path).map_err(file)?);
        let is_toml = path.extension().is_some_and(|extension| extension == "toml");
        let (list, offered) = Self::parse(&text, is_toml, key, columns, matches, check).map_err(bad)?;
        Ok((list, offered, stamp))
    }

    /// Parses the text of a list. An error has the line and the reason.
    fn parse(
        text: &str,
        is_toml: bool,
        key: &str,
        columns: &[String],
        matches: Matches,
        check: Check,
    ) -> Result<(Self, Columns), (u64, String)> {
        let rows = if is_toml { toml_rows(text) } else { csv_rows(text, key, columns) }?;
        let mut list = match matches {
            Matches::Same => Self::Folded(BTreeMap::new()),
            Matches::Exactly => Self::Exact(BTreeMap::new()),
            Matches::Network => Self::Networks(BTreeMap::new()),
        };
        let mut offered = Columns::new();
        for (line, row) in rows {
            let wanted = row.keys().filter(|column| *column != key && is_wanted(column, columns));
            offered.extend(wanted.filter(|column| !offered.contains(column.as_str())).cloned().collect::<Vec<_>>());
            list.add(row, key, columns, check).map_err(|why| (line, why))?;
        }
        Ok((list, offered))
    }

    fn add(&mut self, mut row: Map<String, Value>, key: &str, columns: &[String], check: Check) -> Result<(), String> {
        let key = match row.remove(key) {
            Some(Value::String(text)) => text,
            Some(Value::Number(number)) => number.to_string(),
            _ => return Err(no_column(key)),
        };
        let is_empty = |value: &Value| value.as_str() == Some("");
        let row = row.into_iter().filter(|(column, value)| is_wanted(column, columns) && !is_empty(value));
        let row: Row = row.map(|(column, value)| (column.into_boxed_str(), value)).collect();
        row.iter().try_for_each(|(column, value)| check(column, value))?;
        let earlier = match self {
            Self::Folded(rows) => rows.insert(fold(&key).into(), row),
            Self::Exact(rows) => rows.insert(key.as_str().into(), row),
            Self::Networks(rows) => {
                let (bits, length) = network(&key).ok_or_else(|| format!("'{key}' is not an IP address or network"))?;
                rows.entry(std::cmp::Reverse(length)).or_default().insert(bits, row)
            }
        };
        if earlier.is_some() { Err(format!("'{key}' is there twice")) } else { Ok(()) }
    }

    /// Returns whether no row has any value.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Folded(rows) | Self::Exact(rows) => rows.values().all(Vec::is_empty),
            Self::Networks(rows) => rows.values().flat_map(BTreeMap::values).all(Vec::is_empty),
        }
    }

    pub(super) fn find(&self, value: &str) -> Option<&Row> {
        match self {
            Self::Folded(rows) => rows.get(fold(value).as_str()),
            Self::Exact(rows) => rows.get(value),
            Self::Networks(rows) => {
                let bits = bits(value.parse().ok()?);
                rows.iter().find_map(|(length, rows)| rows.get(&(bits & mask(length.0))))
            }
        }
    }
}

fn is_wanted(column: &String, columns: &[String]) -> bool {
    columns.is_empty() || columns.contains(column)
}

fn no_column(key: &str) -> String {
    format!("there is no column '{key}'")
}

fn fold(text: &str) -> String {
    text.trim().to_lowercase()
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => Ipv6Addr::to_bits(address),
    }
}

fn mask(length: u8) -> u128 {
    if length == 0 { 0 } else { u128::MAX << (128 - u32::from(length)) }
}

/// Returns the address bits of a network and the length of its prefix. IPv4 is mapped into `::ffff:0:0/96`.
fn network(text: &str) -> Option<(u128, u8)> {
    let (address, length) = text.trim().parse::<Network>().ok()?.parts();
    let length = if address.is_ipv4() { 96 + length } else { length };
    Some((bits(address) & mask(length), length))
}

/// Parsed rows, each with its line number.
type Rows = Vec<(u64, Map<String, Value>)>;

fn csv_reader(delimiter: u8, text: &[u8]) -> csv::Reader<&[u8]> {
    let mut reader = csv::ReaderBuilder::new();
    let reader = reader.has_headers(false).flexible(true).trim(csv::Trim::All).comment(Some(b'#'));
    reader.delimiter(delimiter).from_reader(text)
}

/// Returns the rows after the header, which is the first row that contains the key's name. Configured names match in
/// any case.
fn csv_rows(text: &str, key: &str, columns: &[String]) -> Result<Rows, (u64, String)> {
    let found = table::find(text.as_bytes(), b',', |row, delimiter, line| {
        let first = csv_reader(delimiter, row).into_records().next().and_then(Result::ok).unwrap_or_default();
        let configured_name = |name: &str| {
            let mut known = std::iter::once(key).chain(columns.iter().map(String::as_str));
            known.find(|known| fold(known) == fold(name)).unwrap_or(name).to_owned()
        };
        let header: Vec<String> = first.iter().map(configured_name).collect();
        let end = line + memchr::memchr_iter(b'\n', row).count() as u64;
        if header.iter().any(|name| name == key) { Ok((header, delimiter, end)) } else { Err(()) }
    });
    // `first` and `begin` are the line number and the offset at which the rows after the header start.
    let Ok(((header, delimiter, first), begin)) = found else { return Err((1, no_column(key))) };
    let mut rows = Vec::new();
    for record in csv_reader(delimiter, &text.as_bytes()[begin..]).into_records() {
        let record = record.map_err(|error| (first, error.to_string()))?;
        let line = first - 1 + record.position().map_or(1, csv::Position::line);
        if record.iter().all(str::is_empty) {
            continue;
        }
        if record.len() != header.len() {
            return Err((line, "has not as many columns as the header".to_owned()));
        }
        if rows.len() >= ROWS_MAX {
            return Err((line, format!("more than {ROWS_MAX} rows")));
        }
        let row = header.iter().zip(&record).map(|(column, value)| (column.clone(), Value::from(value)));
        rows.push((line, row.collect()));
    }
    Ok(rows)
}

fn toml_rows(text: &str) -> Result<Rows, (u64, String)> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        #[serde(default)]
        row: Vec<toml::Spanned<Map<String, Value>>>,
    }
    let line_at = |offset: usize| {
        text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count() as u64 + 1
    };
    let file: File = toml::from_str(text)
        .map_err(|error| (error.span().map_or(1, |span| line_at(span.start)), error.message().to_owned()))?;
    if file.row.len() > ROWS_MAX {
        return Err((1, format!("more than {ROWS_MAX} rows")));
    }
    Ok(file.row.into_iter().map(|row| (line_at(row.span().start), row.into_inner())).collect())
}

/// The fuzzing entry point. Parses a text as CSV and TOML with every kind of comparison, then looks up a value.
#[cfg(fuzzing)]
pub(super) fn fuzz(text: &str, value: &str) {
    for matches in [Matches::Same, Matches::Exactly, Matches::Network] {
        for is_toml in [false, true] {
            if let Ok((list, _)) = List::parse(text, is_toml, "key", &[], matches, |_, _| Ok(())) {
                let _ = list.find(value);
            }
        }
    }
}

/// The kind of comparison.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Matches {
    /// Equal texts; case is ignored.
    #[default]
    Same,
    /// Equal texts, including case.
    Exactly,
    /// The key is a network or an address. The longest prefix that contains the value wins.
    Network,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "\\PC{0,200}") {
            let _ = csv_rows(&text, "a", &[]);
            let _ = toml_rows(&text);
            let _ = network(&text);
        }
        #[test]
        fn the_longest_prefix_is_what_trying_all_of_them_finds(
            networks in proptest::collection::btree_map((0..4_u8, 8..33_u8), any::<u8>(), 1..20),
            address in any::<[u8; 4]>(),
        ) {
            let mut list = List::Networks(BTreeMap::new());
            let mut best: Option<(u8, u8)> = None;
            let address = IpAddr::from([address[0] % 4, address[1], address[2], address[3]]);
            for ((first, length), name) in &networks {
                let text = format!("{first}.0.0.0/{length}");
                let row = Map::from_iter([("k".to_owned(), text.clone().into()), ("n".to_owned(), (*name).into())]);
                prop_assert_eq!(list.add(row, "k", &[], |_, _| Ok(())), Ok(()));
                let holds = bits(address) & mask(96 + length) == network(&text).unwrap().0;
                if holds && best.is_none_or(|(found, _)| *length > found) {
                    best = Some((*length, *name));
                }
            }
            let found = list.find(&address.to_string()).map(|row| row[0].1.as_u64().unwrap());
            prop_assert_eq!(found, best.map(|(_, name)| u64::from(name)));
        }
    }
}
