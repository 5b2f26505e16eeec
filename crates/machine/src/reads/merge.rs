//! Reads several spans of indexes as one list.
//!
//! An entry of the list is an index entry without the bytes that its span shares. A record may be in several spans, or
//! several times in one. It counts only at its first entry, which follows from the record itself, so no page has to
//! remember the records of earlier ones.

use crate::command::IndexSpan;
use crate::keys;
use crate::reads::ties::{IndexEntry, TOO_MANY_TO_SORT, TieSorter};
use crate::records::index::{entry_record_key, record_entries};
use crate::records::mask;
use crate::state::table_state::{IndexPhase, load_table_state};
use crate::view::StateView;
use model::index::prefix_end;
use model::{FieldHistories, FieldId, Index, Record, TableId, TenantId};
use replication::evolve::resolve_record;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;

/// The error if the table has no such index, or not yet.
pub(crate) const NO_INDEX_MESSAGE: &str = "index does not exist or is not ready";
/// The number of entries that all spans together may sort again because of hidden fields. Then [`TOO_MANY_TO_SORT`] follows.
const TIES_MAX: usize = 150_000;
/// The number of entries of an index that are read at once if they have to be sorted again.
pub(crate) const TIES_BATCH_ENTRIES: usize = 500;
/// The smallest number of entries that are read of a span at once.
const BATCH_ENTRIES_MIN: usize = 8;

/// Spans of the indexes of one table.
pub(crate) struct SpanMerger {
    tenant: TenantId,
    table: TableId,
    /// The indexes of the spans, by id, without the columns from the first hidden one on.
    indexes: BTreeMap<u16, Index>,
    /// The field histories with which the index entries were built.
    field_histories: FieldHistories,
    spans: Vec<SpanScan>,
    backwards: bool,
    /// The entry after which the list begins.
    after: Option<IndexEntry>,
    tie_budget: Cell<usize>,
}

/// A span, with stored keys.
struct SpanScan {
    index: u16,
    /// The beginning of all its keys.
    prefix: Vec<u8>,
    bounds: (Vec<u8>, Vec<u8>),
    /// The keys that are still to be read, and perhaps a few before them.
    remaining: (Vec<u8>, Vec<u8>),
    ties: Option<TieSorter>,
}

/// Returns the entry that ends with a record's key of this size.
pub(crate) fn new_entry(bytes: Vec<u8>, key_bytes: usize) -> IndexEntry {
    let offset = u16::try_from(bytes.len().saturating_sub(key_bytes)).unwrap_or(u16::MAX);
    (bytes, offset.to_be_bytes().to_vec())
}

/// Returns the position of an entry in a search, in hexadecimal.
pub(crate) fn encode_position((bytes, offset): &IndexEntry) -> String {
    hex::encode([bytes.as_slice(), offset.as_slice()].concat())
}

/// Returns the entry at a decoded [`encode_position`].
pub(crate) fn decode_position(position: &[u8]) -> IndexEntry {
    let (bytes, offset) = position.split_at(position.len().saturating_sub(2));
    (bytes.to_vec(), offset.to_vec())
}

impl SpanMerger {
    /// Prepares spans for a caller with the field mask `fields`. The error is `NotFound` if an index is not ready.
    pub(crate) fn open(
        view: &StateView,
        (tenant, table): (TenantId, TableId),
        spans: &[IndexSpan],
        fields: Option<&BTreeSet<FieldId>>,
        backwards: bool,
    ) -> io::Result<Self> {
        let table_state = load_table_state(view, tenant, table)?;
        let mut indexes = BTreeMap::new();
        let mut scans = Vec::with_capacity(spans.len());
        for span in spans {
            let state = table_state
                .indexes
                .iter()
                .find(|state| state.index.id == span.index && state.phase == IndexPhase::Ready);
            let index = &state.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, NO_INDEX_MESSAGE))?.index;
            let prefix = keys::index_prefix(tenant, table, index.id);
            let visible_count = mask::first_hidden(fields, index);
            indexes.entry(index.id).or_insert_with(|| {
                let fields = index.fields[..visible_count.unwrap_or(index.fields.len())].to_vec();
                Index { fields, ..*index }
            });
            let key = |rest: &[u8]| [prefix.as_slice(), rest].concat();
            let end = span.to.as_deref().map(key).or_else(|| prefix_end(prefix.clone())).unwrap_or_default();
            let bounds = (key(&span.from), end);
            scans.push(SpanScan {
                index: index.id,
                prefix: key(span.from.get(..usize::from(span.shared_bytes)).unwrap_or_default()),
                remaining: bounds.clone(),
                bounds,
                ties: visible_count.map(|fields| TieSorter {
                    prefix_bytes: prefix.len(),
                    leading_fields: fields,
                    descending: backwards,
                }),
            });
        }
        let field_histories = table_state.evolved;
        let tie_budget = Cell::new(TIES_MAX);
        Ok(Self { tenant, table, indexes, field_histories, spans: scans, backwards, after: None, tie_budget })
    }

    /// Lets the list begin after an entry.
    pub(crate) fn skip_to(&mut self, after: IndexEntry) {
        for scan in &mut self.spans {
            let mut key = [scan.prefix.as_slice(), after.0.as_slice()].concat();
            match scan.ties {
                Some(ties) => key = ties.run_start_bound(&key),
                // The end is exclusive, and the same bytes may be an entry of another record in this span.
                None if self.backwards => key.push(0),
                None => {}
            }
            match self.backwards {
                true => scan.remaining.1 = key.min(scan.bounds.1.clone()),
                false => scan.remaining.0 = key.max(scan.bounds.0.clone()),
            }
        }
        self.after = Some(after);
    }

    /// Returns the entries in order, each once. The caller expects to take about `expected_count`.
    pub(crate) fn entries<'a>(
        &'a self,
        view: &'a StateView,
        expected_count: usize,
    ) -> impl Iterator<Item = io::Result<IndexEntry>> {
        let batch_size = (expected_count / self.spans.len().max(1) + 1).max(BATCH_ENTRIES_MIN);
        let scans = self.spans.iter().filter(|scan| scan.remaining.0 < scan.remaining.1);
        let mut streams: Vec<_> = scans.map(|scan| self.stream(view, scan, batch_size)).collect();
        // `heads` has the next entry of each stream, except of those in `to_refill`.
        let mut heads = BTreeSet::<(IndexEntry, usize)>::new();
        let mut to_refill = Vec::from_iter(0..streams.len());
        let mut last = self.after.clone();
        let mut next = move || -> io::Result<Option<IndexEntry>> {
            loop {
                while let Some(stream_index) = to_refill.pop() {
                    heads.extend(streams[stream_index].next().transpose()?.map(|entry| (entry, stream_index)));
                }
                let head = if self.backwards { heads.pop_last() } else { heads.pop_first() };
                let Some((entry, stream_index)) = head else { return Ok(None) };
                to_refill.push(stream_index);
                if last.as_ref().is_none_or(|last| self.precedes(last, &entry)) {
                    last = Some(entry.clone());
                    return Ok(Some(entry));
                }
            }
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// Returns whether an entry is the first one of its stored record in the whole list.
    pub(crate) fn is_first_entry(&self, (bytes, offset): &IndexEntry, record: &Record) -> bool {
        if self.spans.len() == 1 && !self.indexes.values().any(Index::is_multi_valued) {
            return true;
        }
        let key = entry_record_key(bytes, offset).unwrap_or_default();
        let record = resolve_record(record, &self.field_histories);
        self.indexes.values().all(|index| {
            let rows = record_entries(self.tenant, self.table, index, key, &record);
            self.spans.iter().filter(|scan| scan.index == index.id).all(|scan| {
                let mut inside = rows.iter().filter(|(row, _)| scan.bounds.0 <= *row && *row < scan.bounds.1);
                !inside.any(|(row, _)| self.precedes(scan.strip_prefix(row), bytes.as_slice()))
            })
        })
    }

    fn precedes<T: Ord + ?Sized>(&self, a: &T, b: &T) -> bool {
        if self.backwards { a > b } else { a < b }
    }

    fn stream<'a>(
        &'a self,
        view: &'a StateView,
        scan: &'a SpanScan,
        batch_size: usize,
    ) -> Box<dyn Iterator<Item = io::Result<IndexEntry>> + 'a> {
        let from = Bound::Included(scan.remaining.0.as_slice());
        let to = Bound::Excluded(scan.remaining.1.as_slice());
        let shorten = move |entry: io::Result<IndexEntry>| -> io::Result<IndexEntry> {
            let (row, offset) = entry?;
            Ok(new_entry(scan.strip_prefix(&row).to_vec(), entry_record_key(&row, &offset).map_or(0, str::len)))
        };
        let Some(ties) = scan.ties else {
            return Box::new(view.rows_directed(keys::AUXILIARY, from, to, self.backwards, batch_size).map(shorten));
        };
        let charge_budget = move |entry: io::Result<IndexEntry>| {
            let too_many = || io::Error::new(TOO_MANY_TO_SORT, "too many records with equal values to sort");
            self.tie_budget.set(self.tie_budget.get().checked_sub(1).ok_or_else(too_many)?);
            entry
        };
        let rows = view.rows_directed(keys::AUXILIARY, from, to, self.backwards, TIES_BATCH_ENTRIES);
        Box::new(ties.sort(rows.map(charge_budget), None).map(shorten))
    }
}

impl SpanScan {
    fn strip_prefix<'a>(&self, row: &'a [u8]) -> &'a [u8] {
        row.get(self.prefix.len()..).unwrap_or_default()
    }
}
