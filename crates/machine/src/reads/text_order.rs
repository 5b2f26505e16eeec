//! Orders records by their full texts. Index entries have only the first [`TEXT_BYTES_MAX`] bytes of each.
//!
//! Records whose entries are equal up to a truncated text form a run. Each run is read completely and sorted. A page
//! that ends inside one continues before the run, and skips to the record that [`SortableRecord::id`] names.

use crate::command::{PAGE_BYTES, TextOrder};
use crate::reads::ties::{IndexEntry, TOO_MANY_TO_SORT};
use model::codec::encode;
use model::index::{TEXT_BYTES_MAX, append_value, field_value};
use model::{Record, Value};
use replication::Digest;
use replication::evolve::resolve_record;
use std::cmp::Ordering;
use std::io;
use std::iter::Peekable;

/// The highest number of records in a run, and their size in bytes. A larger one gives [`TOO_MANY_TO_SORT`].
const RUN_RECORDS_MAX: usize = 5_000;
const RUN_BYTES_MAX: usize = 8 * PAGE_BYTES;

/// A record of a list, with its values in the columns of the order.
pub(crate) struct SortableRecord {
    pub(crate) entry: IndexEntry,
    pub(crate) key: String,
    /// The record as it is stored.
    pub(crate) row: Vec<u8>,
    /// Whether it meets the conditions of the list.
    pub(crate) matches: bool,
    pub(crate) values: Vec<Value>,
}

impl SortableRecord {
    /// Returns an id for the record that stays valid as long as it keeps its place in the order.
    pub(crate) fn id(&self) -> String {
        hex::encode(&Digest::hash(&[&encode(&(&self.key, &self.values))]).bytes()[..16])
    }

    /// Returns the bytes that the entries of its run share; `None` if none of its texts is cut off.
    fn run_prefix(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.values[..=self.values.iter().position(is_truncated)?]
            .iter()
            .for_each(|value| append_value(&mut bytes, value));
        Some(bytes)
    }
}

impl TextOrder {
    pub(crate) fn values(&self, record: &Record) -> Vec<Value> {
        let record = resolve_record(record, &self.evolved);
        self.columns.iter().map(|column| column.form.convert(field_value(&record, column.field))).collect()
    }

    /// Returns whether entries may have a record in the wrong place.
    pub(crate) fn has_truncated_text(&self, record: &Record) -> bool {
        self.values(record).iter().any(is_truncated)
    }

    /// Reads the next run, in the order of its entries. It is empty at the end of the list.
    pub(crate) fn next_run(
        records: &mut Peekable<impl Iterator<Item = io::Result<SortableRecord>>>,
    ) -> io::Result<Vec<SortableRecord>> {
        let Some(first) = records.next().transpose()? else { return Ok(Vec::new()) };
        let prefix = first.run_prefix();
        let mut size_bytes = first.row.len();
        let mut run = vec![first];
        // An error is consumed too: an incomplete run must not be returned.
        let is_in_run =
            |next: &io::Result<SortableRecord>| next.as_ref().ok().is_none_or(|next| next.run_prefix() == prefix);
        while let Some(next) = prefix.as_ref().and_then(|_| records.next_if(is_in_run)).transpose()? {
            size_bytes += next.row.len();
            if run.len() == RUN_RECORDS_MAX || size_bytes > RUN_BYTES_MAX {
                return Err(io::Error::new(TOO_MANY_TO_SORT, "too many texts with a common prefix to sort"));
            }
            run.push(next);
        }
        Ok(run)
    }

    /// Sorts a run. Records with equal values keep the order of their entries.
    pub(crate) fn sort(&self, run: &mut [SortableRecord]) {
        run.sort_by(|a, b| {
            let mut orders = self.columns.iter().zip(a.values.iter().zip(&b.values)).map(|(column, pair)| {
                let order = compare_values(pair.0, pair.1);
                if column.descending { order.reverse() } else { order }
            });
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
    }
}

fn text_bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Text(text) => Some(text.as_bytes()),
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

fn is_truncated(value: &Value) -> bool {
    text_bytes(value).is_some_and(|text| text.len() >= TEXT_BYTES_MAX)
}

fn compare_values(a: &Value, b: &Value) -> Ordering {
    let encoded = |value| {
        let mut bytes = Vec::new();
        append_value(&mut bytes, value);
        bytes
    };
    text_bytes(a).zip(text_bytes(b)).map_or_else(|| encoded(a).cmp(&encoded(b)), |(a, b)| a.cmp(b))
}
