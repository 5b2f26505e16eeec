//! Reads several spans of indexes as one list.
//!
//! An entry of the list is an index entry without the bytes that its span shares. A record may be in several spans, or
//! several times in one. It counts only at its first entry, which follows from the record itself, so no page has to
//! remember the records of earlier ones.

use crate::command::Span;
use crate::keys;
use crate::reads::ties::{Entry, TOO_MANY, Ties};
use crate::records::index::{entries, record_of};
use crate::records::mask;
use crate::state::derived::{Phase, derived};
use crate::view::View;
use model::index::prefix_end;
use model::{FieldHistories, FieldId, Index, Record, TableId, TenantId};
use replication::evolve::resolve_record;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;

/// The error if the table has no such index, or not yet.
pub(crate) const NO_INDEX: &str = "index does not exist or is not ready";
/// The number of entries that all spans together may sort again because of hidden fields. Then [`TOO_MANY`] follows.
const TIES_MAX: usize = 150_000;
/// The number of entries of an index that are read at once if they have to be sorted again.
pub(crate) const TIES_AT_ONCE: usize = 500;
/// The smallest number of entries that are read of a span at once.
const AT_ONCE_MIN: usize = 8;

/// Spans of the indexes of one table.
pub(crate) struct Merge {
    tenant: TenantId,
    table: TableId,
    /// The indexes of the spans, by id, without the columns from the first hidden one on.
    indexes: BTreeMap<u16, Index>,
    /// The changed fields, as the entries were made with them.
    evolved: FieldHistories,
    parts: Vec<Part>,
    backwards: bool,
    /// The entry after which the list begins.
    after: Option<Entry>,
    ties_left: Cell<usize>,
}

/// A span, with stored keys.
struct Part {
    index: u16,
    /// The beginning of all its keys.
    shared: Vec<u8>,
    whole: (Vec<u8>, Vec<u8>),
    /// The keys that are still to be read, and perhaps a few before them.
    left: (Vec<u8>, Vec<u8>),
    ties: Option<Ties>,
}

/// Returns the entry that ends with a record's key of this size.
pub(crate) fn entry_of(bytes: Vec<u8>, key_bytes: usize) -> Entry {
    let offset = u16::try_from(bytes.len().saturating_sub(key_bytes)).unwrap_or(u16::MAX);
    (bytes, offset.to_be_bytes().to_vec())
}

/// Returns the position of an entry in a search, in hexadecimal.
pub(crate) fn position((bytes, offset): &Entry) -> String {
    hex::encode([bytes.as_slice(), offset.as_slice()].concat())
}

/// Returns the entry at a decoded [`position`].
pub(crate) fn entry_at(position: &[u8]) -> Entry {
    let (bytes, offset) = position.split_at(position.len().saturating_sub(2));
    (bytes.to_vec(), offset.to_vec())
}

impl Merge {
    /// Prepares spans for a caller with the field mask `fields`. The error is `NotFound` if an index is not ready.
    pub(crate) fn open(
        view: &View,
        (tenant, table): (TenantId, TableId),
        spans: &[Span],
        fields: Option<&BTreeSet<FieldId>>,
        backwards: bool,
    ) -> io::Result<Self> {
        let derived = derived(view, tenant, table)?;
        let mut indexes = BTreeMap::new();
        let mut parts = Vec::with_capacity(spans.len());
        for span in spans {
            let state =
                derived.indexes.iter().find(|state| state.index.id == span.index && state.phase == Phase::Ready);
            let index = &state.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, NO_INDEX))?.index;
            let prefix = keys::index_entries(tenant, table, index.id);
            let visible = mask::first_hidden(fields, index);
            indexes.entry(index.id).or_insert_with(|| {
                let fields = index.fields[..visible.unwrap_or(index.fields.len())].to_vec();
                Index { fields, ..*index }
            });
            let key = |rest: &[u8]| [prefix.as_slice(), rest].concat();
            let end = span.to.as_deref().map(key).or_else(|| prefix_end(prefix.clone())).unwrap_or_default();
            let whole = (key(&span.from), end);
            parts.push(Part {
                index: index.id,
                shared: key(span.from.get(..usize::from(span.shared_bytes)).unwrap_or_default()),
                left: whole.clone(),
                whole,
                ties: visible.map(|fields| Ties { prefix_bytes: prefix.len(), fields, descending: backwards }),
            });
        }
        let evolved = derived.evolved;
        let ties_left = Cell::new(TIES_MAX);
        Ok(Self { tenant, table, indexes, evolved, parts, backwards, after: None, ties_left })
    }

    /// Lets the list begin after an entry.
    pub(crate) fn skip_to(&mut self, after: Entry) {
        for part in &mut self.parts {
            let mut key = [part.shared.as_slice(), after.0.as_slice()].concat();
            match part.ties {
                Some(ties) => key = ties.before_run(&key),
                // The end is exclusive, and the same bytes may be an entry of another record in this span.
                None if self.backwards => key.push(0),
                None => {}
            }
            match self.backwards {
                true => part.left.1 = key.min(part.whole.1.clone()),
                false => part.left.0 = key.max(part.whole.0.clone()),
            }
        }
        self.after = Some(after);
    }

    /// Returns the entries in order, each once. The caller expects to take about `wanted`.
    pub(crate) fn entries<'a>(&'a self, view: &'a View, wanted: usize) -> impl Iterator<Item = io::Result<Entry>> {
        let at_once = (wanted / self.parts.len().max(1) + 1).max(AT_ONCE_MIN);
        let parts = self.parts.iter().filter(|part| part.left.0 < part.left.1);
        let mut streams: Vec<_> = parts.map(|part| self.stream(view, part, at_once)).collect();
        // `heads` has the next entry of each stream, except of those in `taken`.
        let mut heads = BTreeSet::<(Entry, usize)>::new();
        let mut taken = Vec::from_iter(0..streams.len());
        let mut last = self.after.clone();
        let mut next = move || -> io::Result<Option<Entry>> {
            loop {
                while let Some(at) = taken.pop() {
                    heads.extend(streams[at].next().transpose()?.map(|entry| (entry, at)));
                }
                let head = if self.backwards { heads.pop_last() } else { heads.pop_first() };
                let Some((entry, at)) = head else { return Ok(None) };
                taken.push(at);
                if last.as_ref().is_none_or(|last| self.precedes(last, &entry)) {
                    last = Some(entry.clone());
                    return Ok(Some(entry));
                }
            }
        };
        std::iter::from_fn(move || next().transpose())
    }

    /// Returns whether an entry is the first one of its stored record in the whole list.
    pub(crate) fn is_first(&self, (bytes, offset): &Entry, record: &Record) -> bool {
        if self.parts.len() == 1 && !self.indexes.values().any(Index::is_multi_valued) {
            return true;
        }
        let key = record_of(bytes, offset).unwrap_or_default();
        let record = resolve_record(record, &self.evolved);
        self.indexes.values().all(|index| {
            let rows = entries(self.tenant, self.table, index, key, &record);
            self.parts.iter().filter(|part| part.index == index.id).all(|part| {
                let mut inside = rows.iter().filter(|(row, _)| part.whole.0 <= *row && *row < part.whole.1);
                !inside.any(|(row, _)| self.precedes(part.unshared(row), bytes.as_slice()))
            })
        })
    }

    fn precedes<T: Ord + ?Sized>(&self, one: &T, other: &T) -> bool {
        if self.backwards { one > other } else { one < other }
    }

    fn stream<'a>(
        &'a self,
        view: &'a View,
        part: &'a Part,
        at_once: usize,
    ) -> Box<dyn Iterator<Item = io::Result<Entry>> + 'a> {
        let from = Bound::Included(part.left.0.as_slice());
        let to = Bound::Excluded(part.left.1.as_slice());
        let shorten = move |entry: io::Result<Entry>| -> io::Result<Entry> {
            let (row, offset) = entry?;
            Ok(entry_of(part.unshared(&row).to_vec(), record_of(&row, &offset).map_or(0, str::len)))
        };
        let Some(ties) = part.ties else {
            return Box::new(view.rows_in(keys::DUTY, from, to, self.backwards, at_once).map(shorten));
        };
        let counted = move |entry: io::Result<Entry>| {
            let too_many = || io::Error::new(TOO_MANY, "too many records with equal values to sort");
            self.ties_left.set(self.ties_left.get().checked_sub(1).ok_or_else(too_many)?);
            entry
        };
        let rows = view.rows_in(keys::DUTY, from, to, self.backwards, TIES_AT_ONCE);
        Box::new(ties.sort(rows.map(counted), None).map(shorten))
    }
}

impl Part {
    fn unshared<'a>(&self, row: &'a [u8]) -> &'a [u8] {
        row.get(self.shared.len()..).unwrap_or_default()
    }
}
