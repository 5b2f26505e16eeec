//! Orders records by their full texts. Index entries have only the first [`TEXT_BYTES_MAX`] bytes of each.
//!
//! Records whose entries are equal up to a truncated text form a run. Each run is read completely and sorted. A page
//! that ends inside one continues before the run, and skips to the record that [`SortableRecord::id`] names.

use crate::command::{PAGE_BYTES, TextOrder};
use crate::reads::ties::{Entry, TOO_MANY};
use model::codec::encode;
use model::index::{TEXT_BYTES_MAX, append_value, field_value};
use model::{Record, Value};
use replication::Digest;
use replication::evolve::resolve_record;
use std::cmp::Ordering;
use std::io;
use std::iter::Peekable;

/// The highest number of records in a run, and their size in bytes. A larger one gives [`TOO_MANY`].
const RUN_RECORDS_MAX: usize = 5_000;
const RUN_BYTES_MAX: usize = 8 * PAGE_BYTES;

/// A record of a list, with its values in the columns of the order.
pub(crate) struct Ranked {
    pub(crate) entry: Entry,
    pub(crate) key: String,
    /// The record as it is stored.
    pub(crate) row: Vec<u8>,
    /// Whether it meets the conditions of the list.
    pub(crate) matches: bool,
    pub(crate) values: Vec<Value>,
}

impl Ranked {
    /// Returns an id for the record that stays valid as long as it keeps its place in the order.
    pub(crate) fn id(&self) -> String {
        hex::encode(&Digest::hash(&[&encode(&(&self.key, &self.values))]).bytes()[..16])
    }

    /// Returns the bytes that the entries of its run share; `None` if none of its texts is cut off.
    fn shared(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.values[..=self.values.iter().position(is_cut)?].iter().for_each(|value| append_value(&mut bytes, value));
        Some(bytes)
    }
}

impl TextOrder {
    pub(crate) fn values(&self, record: &Record) -> Vec<Value> {
        let record = resolve_record(record, &self.evolved);
        self.columns.iter().map(|column| column.form.convert(field_value(&record, column.field))).collect()
    }

    /// Returns whether entries may have a record in the wrong place.
    pub(crate) fn is_cut_off(&self, record: &Record) -> bool {
        self.values(record).iter().any(is_cut)
    }

    /// Reads the next run, in the order of its entries. It is empty at the end of the list.
    pub(crate) fn next_run(
        records: &mut Peekable<impl Iterator<Item = io::Result<Ranked>>>,
    ) -> io::Result<Vec<Ranked>> {
        let Some(first) = records.next().transpose()? else { return Ok(Vec::new()) };
        let shared = first.shared();
        let mut size_bytes = first.row.len();
        let mut run = vec![first];
        // An error is consumed too: an incomplete run must not be returned.
        let belongs = |next: &io::Result<Ranked>| next.as_ref().ok().is_none_or(|next| next.shared() == shared);
        while let Some(next) = shared.as_ref().and_then(|_| records.next_if(belongs)).transpose()? {
            size_bytes += next.row.len();
            if run.len() == RUN_RECORDS_MAX || size_bytes > RUN_BYTES_MAX {
                return Err(io::Error::new(TOO_MANY, "too many texts with a common prefix to sort"));
            }
            run.push(next);
        }
        Ok(run)
    }

    /// Sorts a run. Records with equal values keep the order of their entries.
    pub(crate) fn sort(&self, run: &mut [Ranked]) {
        run.sort_by(|one, other| {
            let mut orders = self.columns.iter().zip(one.values.iter().zip(&other.values)).map(|(column, pair)| {
                let order = compare(pair.0, pair.1);
                if column.descending { order.reverse() } else { order }
            });
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
    }
}

fn text(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Text(text) => Some(text.as_bytes()),
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

fn is_cut(value: &Value) -> bool {
    text(value).is_some_and(|text| text.len() >= TEXT_BYTES_MAX)
}

fn compare(one: &Value, other: &Value) -> Ordering {
    let encoded = |value| {
        let mut bytes = Vec::new();
        append_value(&mut bytes, value);
        bytes
    };
    text(one).zip(text(other)).map_or_else(|| encoded(one).cmp(&encoded(other)), |(one, other)| one.cmp(other))
}
