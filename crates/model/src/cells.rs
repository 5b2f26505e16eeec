//! Selected columns of many records, as encoded values in row order.
//!
//! Reports read millions of records, so [`RowCollector::push_stored`] copies values out of a stored record without building it.

use crate::codec::VERSION;
use crate::{Decimal, FieldId, FieldState, Record, Stamp, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The numbers of `FieldState::Register`, `Value::Null` and `Value::Text` in the encoding.
const REGISTER: u8 = 0;
const NULL: u8 = 0;
const TEXT: u8 = 4;

/// A [`Value`] that borrows from its encoding. Texts are not checked for UTF-8, because most are only skipped.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub enum Cell<'a> {
    Null,
    Bool(bool),
    Int(i64),
    /// Infinite for [`Value::ABSENT`].
    Float(f64),
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    Time(i64),
    Date(i32),
    Decimal(Decimal),
    List(&'a [u8]),
    Map(&'a [u8]),
}

impl<'a> Cell<'a> {
    /// Takes the first cell off `cells`. Returns `None` if there is none, or if it is damaged.
    pub fn take(cells: &mut &'a [u8]) -> Option<Self> {
        take(cells)
    }
}

/// The source of one column's value in the current record.
#[derive(Clone)]
enum CellSource {
    Missing,
    /// The byte range of the value in the stored record.
    Stored(Range<usize>),
    /// A decoded value, which has to be encoded again.
    Merged(Value),
}

/// Collects records as rows of encoded cells.
pub struct RowCollector {
    /// The field of each column, each at most once; `None` for the key.
    columns: Vec<Option<FieldId>>,
    /// The fields that the reader may see; `None` for all. A stored record with none of them is skipped.
    visible: Option<BTreeSet<FieldId>>,
    sources: Vec<CellSource>,
    pub cells: Vec<u8>,
    pub count: usize,
}

impl RowCollector {
    pub fn new(columns: Vec<Option<FieldId>>, visible: Option<BTreeSet<FieldId>>) -> Self {
        Self { sources: vec![CellSource::Missing; columns.len()], columns, visible, cells: Vec::new(), count: 0 }
    }

    /// Adds a record as its reader sees it, if it exists.
    pub fn push(&mut self, key: &str, record: &Record) {
        if !record.exists() {
            return;
        }
        self.sources.fill(CellSource::Missing);
        for (id, state) in record.visible_fields() {
            self.set_source(id, || CellSource::Merged(state.value()));
        }
        self.append_row(key, &[]);
    }

    /// Adds an encoded record, if it exists for the reader. No field of its table may have changed type or merge rule.
    /// Returns `None` and adds nothing if the record was ever deleted or is damaged: the caller then decodes it.
    pub fn push_stored(&mut self, key: &str, stored: &[u8]) -> Option<()> {
        let mut rest = stored.strip_prefix(&[VERSION])?;
        let mut exists = false;
        let mut stamp: &[u8] = &[];
        self.sources.fill(CellSource::Missing);
        for _ in 0..take::<usize>(&mut rest)? {
            let id: FieldId = take(&mut rest)?;
            exists = exists || self.visible.as_ref().is_none_or(|visible| visible.contains(&id));
            if let Some(value) = rest.strip_prefix(&[REGISTER]) {
                rest = value;
                Cell::take(&mut rest)?;
                let range = stored.len() - value.len()..stored.len() - rest.len();
                // Fields that were written together have the same stamp, and comparing is faster than decoding.
                if let Some(after) = rest.strip_prefix(stamp).filter(|_| !stamp.is_empty()) {
                    rest = after;
                } else {
                    let before = rest;
                    take::<Stamp>(&mut rest)?;
                    stamp = &before[..before.len() - rest.len()];
                }
                self.set_source(id, || CellSource::Stored(range));
            } else {
                let state: FieldState = take(&mut rest)?;
                self.set_source(id, || CellSource::Merged(state.value()));
            }
        }
        if take::<Option<Stamp>>(&mut rest)?.is_some() || !rest.is_empty() {
            return None;
        }
        if exists {
            self.append_row(key, stored);
        }
        Some(())
    }

    fn set_source(&mut self, id: FieldId, source: impl FnOnce() -> CellSource) {
        if let Some(column) = self.columns.iter().position(|column| *column == Some(id)) {
            self.sources[column] = source();
        }
    }

    fn append_row(&mut self, key: &str, stored: &[u8]) {
        for (column, source) in self.columns.iter().zip(&self.sources) {
            match (column, source) {
                (None, _) => put(&mut self.cells, &(TEXT, key)),
                (_, CellSource::Missing) => self.cells.push(NULL),
                (_, CellSource::Stored(range)) => self.cells.extend_from_slice(&stored[range.clone()]),
                (_, CellSource::Merged(value)) => put(&mut self.cells, value),
            }
        }
        self.count += 1;
    }
}

fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(value)
}

fn put(cells: &mut Vec<u8>, value: &impl Serialize) {
    *cells = postcard::to_extend(value, std::mem::take(cells)).expect("writing to memory cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;
    use proptest::prelude::*;

    fn id(number: u16) -> FieldId {
        FieldId::new(number)
    }

    #[test]
    fn columns_read_from_stored_bytes_match_decoded_record() {
        let stamp = Stamp { sequence: 300, ..Stamp::default() };
        let price = Decimal::from(-12);
        let pairs = [
            (Value::Null, Cell::Null),
            (Value::Bool(true), Cell::Bool(true)),
            (Value::Int(-7), Cell::Int(-7)),
            (Value::Float(0.1), Cell::Float(0.1)),
            (Value::Text("Bern".into()), Cell::Text(b"Bern")),
            (Value::Bytes(vec![255, 0]), Cell::Bytes(&[255, 0])),
            (Value::Time(9), Cell::Time(9)),
            (Value::Date(8), Cell::Date(8)),
            (Value::Decimal(price), Cell::Decimal(price)),
            (Value::List("[]".into()), Cell::List(b"[]")),
            (Value::Map("{}".into()), Cell::Map(b"{}")),
        ];
        let states = pairs.iter().map(|(value, _)| FieldState::Register { value: value.clone(), stamp });
        let states = states.chain([FieldState::Extreme { candidates: [(stamp, Value::Int(5))].into() }]);
        let record = Record { fields: (0..).map(id).zip(states).collect(), tombstone: None };
        let columns: Vec<_> = (0..13).map(|number| Some(id(number))).chain([None]).collect();
        let mut stored = RowCollector::new(columns.clone(), None);
        let mut decoded = RowCollector::new(columns, None);
        stored.push_stored("k", &encode(&record)).unwrap();
        decoded.push("k", &record);
        assert_eq!((stored.count, &stored.cells), (1, &decoded.cells));
        let mut cells = stored.cells.as_slice();
        let expected = pairs.iter().map(|(_, cell)| *cell).chain([Cell::Int(5), Cell::Null, Cell::Text(b"k")]);
        assert!(std::iter::from_fn(|| Cell::take(&mut cells)).eq(expected));
    }

    #[test]
    fn column_reader_skips_fields_with_different_encoded_lengths() {
        let state =
            |sequence| FieldState::Register { value: Value::Int(1), stamp: Stamp { sequence, ..Stamp::default() } };
        let record =
            Record { fields: (0..).map(id).zip([1, 1, 129, 1, 129, 129].map(state)).collect(), tombstone: None };
        let mut rows = RowCollector::new(vec![Some(id(5))], None);
        rows.push_stored("k", &encode(&record)).unwrap();
        assert_eq!(Cell::take(&mut rows.cells.as_slice()), Some(Cell::Int(1)));
    }

    #[test]
    fn reading_columns_skips_hidden_and_deleted_records() {
        let state = FieldState::Register { value: Value::Int(1), stamp: Stamp::default() };
        let record = Record { fields: [(id(2), state)].into(), tombstone: None };
        let mut rows = RowCollector::new(vec![None], Some([id(1)].into()));
        assert_eq!(rows.push_stored("k", &encode(&record)), Some(()));
        let deleted = Record { tombstone: Some(Stamp::default()), ..record };
        assert_eq!(rows.push_stored("k", &encode(&deleted)), None);
        rows.push("k", &deleted);
        assert_eq!((rows.count, rows.cells.len()), (0, 0));
    }

    proptest! {
        #[test]
        fn reading_columns_from_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(0..12_u8, 0..40)) {
            let stored = [&[VERSION][..], &bytes].concat();
            let _ = RowCollector::new(vec![Some(id(1)), None], None).push_stored("k", &stored);
        }
    }
}
