//! Reads of records by key, key range or index, limited in size so that one request cannot fill a replica's memory.
//!
//! `Executor::read` executes a read as a command of the log; [`DataMachine::read_local`] and [`PartitionReader`] bypass the log.
//! Index entries are in the keyspace `AUXILIARY`.

pub use crate::command::PAGE_BYTES;

use crate::command::{
    IndexRange, Outcome, ReadCommand, ReadResult, RecordSearch, RecordSelection, SearchPlan, TextOrder,
    TransactionRefusal,
};
use crate::compat::{FeatureVersion, replay};
use crate::data::{DataMachine, Executor};
use crate::keys;
use crate::reads::merge::{self, NO_INDEX_MESSAGE, SpanMerger, TIES_BATCH_ENTRIES};
use crate::reads::reader::PartitionReader;
use crate::reads::sort;
use crate::reads::text_order::SortableRecord;
use crate::reads::ties::{self, IndexEntry, TieSorter};
use crate::records::{index, mask};
use crate::state::table_state::IndexPhase;
use crate::view::{StateView, decode_row};
use model::index::prefix_end;
use model::{FieldId, FieldState, Record, Stamp, TableId, TenantId, VersionVector};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The stored size of all records read by one entry, in bytes, from which on its other reads are skipped.
pub const ENTRY_READ_BYTES_MAX: usize = 8 * PAGE_BYTES;

/// The number of entries of an index, or of records behind a field mask, that one page looks at.
const SCANNED_ENTRIES_MAX: usize = 5_000;
/// The smallest number of records that a search through a table reads at once.
const BATCH_ROWS_MIN: usize = 64;
/// The stored size of the records of a lookup, in bytes, from which on it fails with [`READ_TOO_LARGE`].
pub const LOOKUP_BYTES_MAX: usize = 4 * PAGE_BYTES;
/// The kind of error if a read cannot be divided into pages and is too large: a lookup, a sort, or the records that are
/// equal in the visible fields of an index, or in the beginning of a text.
pub const READ_TOO_LARGE: io::ErrorKind = ties::TOO_MANY_TO_SORT;

/// A page of existing records, by key.
#[derive(Default)]
struct PageBuffer {
    records: Vec<(String, Record)>,
    /// Keys and versions, for the audit log.
    audited_keys: Vec<String>,
    /// The key to continue after, if there may be more records.
    next_cursor: Option<String>,
    /// The stored size of the records read, in bytes.
    size_bytes: usize,
}

/// A read. It collects the records only if `collects_records`, that is, if a caller waits for them.
struct PageQuery<'a> {
    tenant: TenantId,
    table: TableId,
    select: &'a RecordSelection,
    /// The caller's [field mask](crate::records::mask).
    fields: Option<&'a BTreeSet<FieldId>>,
    feature_version: FeatureVersion,
    collects_records: bool,
    /// Whether to fill [`PageBuffer::audited_keys`] for the audit log. Reads without the log are audited by their callers.
    audits_keys: bool,
    /// Set only by [`crate::defects::MERGED_TWICE`].
    repeats_records: bool,
    /// The order by which runs of long texts are sorted, and the position after which the page begins.
    text_order: Option<(&'a TextOrder, &'a [u8])>,
}

impl PageQuery<'_> {
    /// Adds a stored record to the page if it exists and matches: it satisfies `matches` and passes the mask. Returns
    /// whether it matches.
    fn add_if_match(
        &self,
        page: &mut PageBuffer,
        key: &str,
        row: &[u8],
        matches: impl Fn(&Record) -> bool,
    ) -> io::Result<bool> {
        let record: Record = decode_row(row)?;
        page.size_bytes += row.len();
        let matches = matches(&record) && mask::is_visible(self.fields, &record);
        if matches && record.exists() {
            if self.audits_keys {
                page.audited_keys.push(format!("{key}@{}", record.version().hlc));
            }
            if self.collects_records && page.next_cursor.is_none() {
                page.records.push((key.to_owned(), record));
            }
        }
        Ok(matches)
    }

    fn run(&self, view: &StateView) -> io::Result<PageBuffer> {
        let mut page = PageBuffer::default();
        let (from, to, after, limit) = match self.select {
            RecordSelection::Key(key) => {
                if let Some(row) = view.get(keys::DATA, &keys::record(self.tenant, self.table, key))? {
                    self.add_if_match(&mut page, key, &row, |_| true)?;
                }
                return Ok(page);
            }
            RecordSelection::Range { from, to, after, limit } => (from, to, after, *limit as usize),
            RecordSelection::Index(range) => return self.scan_index(view, range),
            RecordSelection::Search(search) => return self.search(view, search),
            RecordSelection::Keys(record_keys) => return self.look_up(view, record_keys),
            RecordSelection::Ordered(select, order) => {
                return PageQuery { select, ..*self }.run_in_text_order(view, order);
            }
            RecordSelection::Masked(select, fields) => {
                return PageQuery { select, fields: Some(fields), ..*self }.run(view);
            }
        };
        let limit = limit.min(model::limit::PAGE_RECORDS_MAX);
        let first = keys::record(self.tenant, self.table, after.as_ref().unwrap_or(from));
        let end = match to {
            Some(to) => keys::record(self.tenant, self.table, to),
            None => keys::table_end(self.tenant, self.table),
        };
        if first >= end {
            return Ok(page);
        }
        let start = if after.is_some() { Bound::Excluded(first.as_slice()) } else { Bound::Included(first.as_slice()) };
        // Hidden records do not count towards the limit, or short pages would show where they are.
        let mut matched = 0;
        let rows_max = if self.fields.is_some() { SCANNED_ENTRIES_MAX } else { limit };
        for (row, scanned) in view.rows(keys::DATA, start, Bound::Excluded(&end), limit.max(1)).take(rows_max).zip(1..)
        {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            // In feature version 1, the audit log names `limit` records whatever their size, so the loop continues
            // after the page is full. The reader gets the remaining ones with the next page.
            matched += usize::from(self.add_if_match(&mut page, key, &row, |_| true)?);
            if page.next_cursor.is_none() && (matched == limit || scanned == rows_max || page.size_bytes >= PAGE_BYTES)
            {
                page.next_cursor = Some(key.to_owned());
                if self.feature_version >= replay::SECOND {
                    break;
                }
            }
        }
        Ok(page)
    }

    /// Returns a page in the order of full texts. Most pages have no long one, and are read once.
    fn run_in_text_order(&self, view: &StateView, order: &TextOrder) -> io::Result<PageBuffer> {
        if order.next.is_none() {
            let page = PageQuery { collects_records: true, ..*self }.run(view)?;
            if !page.records.iter().any(|(_, record)| order.has_truncated_text(record)) {
                return Ok(page);
            }
        }
        let after = match self.select {
            RecordSelection::Index(range) => range.after.as_deref(),
            RecordSelection::Search(search) => search.after.as_deref(),
            _ => None,
        };
        PageQuery { text_order: Some((order, after.unwrap_or_default())), ..*self }.run(view)
    }

    /// Returns records in the order of an index.
    fn scan_index(&self, view: &StateView, range: &IndexRange) -> io::Result<PageBuffer> {
        let states = crate::state::table_state::load_table_state(view, self.tenant, self.table)?.indexes;
        let state = states.iter().find(|state| state.index.id == range.index && state.phase == IndexPhase::Ready);
        let state = state.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, NO_INDEX_MESSAGE))?;
        let start = keys::index_prefix(self.tenant, self.table, range.index);
        let key = |rest: &[u8]| [&start, rest].concat();
        let first = key(&range.from);
        let after = range.after.as_deref().map(key);
        let end = range.to.as_deref().map(key).or_else(|| prefix_end(start.clone())).unwrap_or_default();
        let prefix_bytes = start.len();
        let descending = range.descending;
        let ties = mask::first_hidden(self.fields, &state.index).map(|fields| TieSorter {
            prefix_bytes,
            leading_fields: fields,
            descending,
        });
        let resume =
            after.as_deref().map(|after| ties.map_or_else(|| after.to_vec(), |ties| ties.run_start_bound(after)));
        let mut from = Bound::Included(first.as_slice());
        let mut to = Bound::Excluded(end.as_slice());
        match (&resume, descending) {
            (Some(resume), false) => from = Bound::Excluded(resume),
            (Some(resume), true) => to = Bound::Excluded(resume),
            (None, _) => {}
        }
        let bound_key = |bound: Bound<&[u8]>| match bound {
            Bound::Included(key) | Bound::Excluded(key) => key.to_vec(),
            Bound::Unbounded => Vec::new(),
        };
        if bound_key(from) >= bound_key(to) {
            return Ok(PageBuffer::default());
        }
        let limit = (range.limit as usize).clamp(1, model::limit::PAGE_RECORDS_MAX);
        let entries: Box<dyn Iterator<Item = io::Result<IndexEntry>> + '_> = match ties {
            Some(ties) => Box::new(
                ties.sort(view.rows_directed(keys::AUXILIARY, from, to, descending, TIES_BATCH_ENTRIES), after),
            ),
            None => Box::new(view.rows_directed(keys::AUXILIARY, from, to, descending, limit)),
        };
        self.fill_page(
            view,
            entries,
            limit,
            |_, record| range.matches(record),
            |(row, _)| hex::encode(&row[prefix_bytes..]),
        )
    }

    fn search(&self, view: &StateView, search: &RecordSearch) -> io::Result<PageBuffer> {
        let table = (self.tenant, self.table);
        let limit = (search.limit as usize).clamp(1, model::limit::PAGE_RECORDS_MAX);
        let after = search.after.as_deref().map(merge::decode_position);
        match &search.plan {
            SearchPlan::Table { from, to, backwards } => {
                self.scan_key_range(view, search, (from.as_str(), to.as_deref()), *backwards, limit)
            }
            SearchPlan::Merge { spans, backwards } => {
                let mut merger = SpanMerger::open(view, table, spans, self.fields, *backwards)?;
                if let Some(after) = after {
                    merger.skip_to(after);
                }
                let matches = |entry: &IndexEntry, record: &Record| {
                    let key = index::entry_record_key(&entry.0, &entry.1).unwrap_or_default();
                    search.matches(key, record) && (self.repeats_records || merger.is_first_entry(entry, record))
                };
                self.fill_page(view, merger.entries(view, limit), limit, matches, merge::encode_position)
            }
            SearchPlan::Sort { spans, order, backwards } => {
                let merger = SpanMerger::open(view, table, spans, None, false)?;
                let (entries, size_bytes) = sort::sort_matches(view, table, &merger, search, order)?;
                let mut entries = Vec::from_iter(entries);
                if let Some(after) = &after {
                    entries.retain(|entry| if *backwards { entry < after } else { entry > after });
                }
                if *backwards {
                    entries.reverse();
                }
                let page =
                    self.fill_page(view, entries.into_iter().map(Ok), limit, |_, _| true, merge::encode_position)?;
                Ok(PageBuffer { size_bytes, ..page })
            }
        }
    }

    /// Returns the matching records of a range of keys. A position is a record's key.
    fn scan_key_range(
        &self,
        view: &StateView,
        search: &RecordSearch,
        (from, to): (&str, Option<&str>),
        backwards: bool,
        limit: usize,
    ) -> io::Result<PageBuffer> {
        let mut page = PageBuffer::default();
        let key = |key: &str| keys::record(self.tenant, self.table, key);
        let mut first = key(from);
        let mut end = to.map_or_else(|| keys::table_end(self.tenant, self.table), key);
        match (&search.after, backwards) {
            (Some(after), true) => end = [key("").as_slice(), after.as_slice()].concat(),
            (Some(after), false) => first = [key("").as_slice(), after.as_slice(), &[0]].concat(),
            (None, _) => {}
        }
        if first >= end {
            return Ok(page);
        }
        let first = Bound::Included(first.as_slice());
        let end = Bound::Excluded(end.as_slice());
        let mut matched = 0;
        for (row, scanned) in view.rows_directed(keys::DATA, first, end, backwards, limit.max(BATCH_ROWS_MIN)).zip(1..)
        {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            matched += usize::from(
                self.add_if_match(&mut page, key, &row, |record| record.exists() && search.matches(key, record))?,
            );
            if matched == limit || scanned == SCANNED_ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                page.next_cursor = Some(hex::encode(key));
                break;
            }
        }
        Ok(page)
    }

    fn look_up(&self, view: &StateView, record_keys: &[String]) -> io::Result<PageBuffer> {
        let mut page = PageBuffer::default();
        let rows: Vec<_> =
            record_keys.iter().map(|record_key| keys::record(self.tenant, self.table, record_key)).collect();
        for (record_key, row) in record_keys.iter().zip(view.get_many(keys::DATA, &rows, LOOKUP_BYTES_MAX)?) {
            if let Some(row) = row {
                self.add_if_match(&mut page, record_key, &row, |_| true)?;
            }
        }
        match page.size_bytes < LOOKUP_BYTES_MAX {
            true => Ok(page),
            false => Err(io::Error::new(READ_TOO_LARGE, "the records exceed the size limit of a lookup")),
        }
    }

    /// Returns the records of entries that satisfy `matches`. Looks at a limited number of entries, so that a page may
    /// have fewer records than it could, or none, and still not be the last one.
    fn fill_page(
        &self,
        view: &StateView,
        mut entries: impl Iterator<Item = io::Result<IndexEntry>>,
        limit: usize,
        matches: impl Fn(&IndexEntry, &Record) -> bool,
        position: impl Fn(&IndexEntry) -> String,
    ) -> io::Result<PageBuffer> {
        if let Some((order, after)) = self.text_order {
            let records = entries.filter_map(|entry| self.load_sortable(view, order, entry, &matches).transpose());
            return self.fill_page_by_runs(records, (order, hex::encode(after)), limit, position);
        }
        let mut page = PageBuffer::default();
        // `matched` counts the records that meet the conditions, and `scanned` all entries looked at.
        let mut matched = 0;
        let mut scanned = 0;
        loop {
            // Take as many entries as the page may need, so that their records can be read together.
            let batch = entries
                .by_ref()
                .take((limit - matched).min(SCANNED_ENTRIES_MAX - scanned))
                .collect::<io::Result<Vec<_>>>()?;
            if batch.is_empty() {
                return Ok(page);
            }
            let record_keys: Vec<&str> =
                batch.iter().map(|(row, offset)| index::entry_record_key(row, offset).unwrap_or_default()).collect();
            let keys: Vec<_> =
                record_keys.iter().map(|record_key| keys::record(self.tenant, self.table, record_key)).collect();
            let records = view.get_many(keys::DATA, &keys, PAGE_BYTES - page.size_bytes)?;
            for ((entry, record_key), record) in batch.iter().zip(record_keys).zip(records) {
                if let Some(record) = record {
                    matched += usize::from(
                        self.add_if_match(&mut page, record_key, &record, |record| matches(entry, record))?,
                    );
                }
                scanned += 1;
                if matched == limit || scanned == SCANNED_ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                    page.next_cursor = Some(position(entry));
                    return Ok(page);
                }
            }
        }
    }

    /// Reads the record of an entry.
    fn load_sortable(
        &self,
        view: &StateView,
        order: &TextOrder,
        entry: io::Result<IndexEntry>,
        predicate: impl Fn(&IndexEntry, &Record) -> bool,
    ) -> io::Result<Option<SortableRecord>> {
        let entry = entry?;
        let key = index::entry_record_key(&entry.0, &entry.1).unwrap_or_default().to_owned();
        let Some(row) = view.get(keys::DATA, &keys::record(self.tenant, self.table, &key))? else { return Ok(None) };
        let record: Record = decode_row(&row)?;
        let matches = predicate(&entry, &record) && mask::is_visible(self.fields, &record);
        Ok(Some(SortableRecord { entry, key, row, matches, values: order.values(&record) }))
    }

    /// Like [`Self::fill_page`], but sorts each [run](super::text_order). `before` is the position before the first
    /// record.
    fn fill_page_by_runs(
        &self,
        records: impl Iterator<Item = io::Result<SortableRecord>>,
        (order, mut before): (&TextOrder, String),
        limit: usize,
        position: impl Fn(&IndexEntry) -> String,
    ) -> io::Result<PageBuffer> {
        let mut page = PageBuffer::default();
        let mut records = records.peekable();
        let mut next = order.next.as_ref();
        let mut matched = 0;
        let mut scanned = 0;
        loop {
            let mut run = TextOrder::next_run(&mut records)?;
            let Some(end) = run.last().map(|last| position(&last.entry)) else { break };
            scanned += run.len();
            order.sort(&mut run);
            for item in &run {
                next.take_if(|next| **next == item.id());
                if next.is_some() {
                    continue;
                }
                if matched == limit || page.size_bytes >= PAGE_BYTES {
                    return Ok(PageBuffer {
                        next_cursor: Some(format!("{before}{}{}", TextOrder::SEPARATOR, item.id())),
                        ..page
                    });
                }
                matched += usize::from(self.add_if_match(&mut page, &item.key, &item.row, |_| item.matches)?);
            }
            before = end;
            if matched == limit || scanned >= SCANNED_ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                page.next_cursor = Some(before);
                break;
            }
        }
        match next {
            None => Ok(page),
            Some(_) => Err(io::Error::new(READ_TOO_LARGE, "the record at the page cursor has changed")),
        }
    }
}

impl Executor<'_> {
    /// Reads records at this position in the log, and audits the read. Once the entry has read too much, returns
    /// `ReadLimitReached`, so that the caller reads locally; feature version 1 still runs the read, for the audit log.
    pub(crate) fn read(&mut self, read: ReadCommand) -> io::Result<Outcome> {
        let is_full = self.read_bytes >= ENTRY_READ_BYTES_MAX;
        if is_full && self.feature_version >= replay::SECOND {
            return Ok(Outcome::ReadLimitReached);
        }
        let ReadCommand { tenant, table, select, mut draft } = read;
        let collects_records = self.is_awaited && !is_full;
        let feature_version = self.feature_version;
        let query = PageQuery {
            tenant,
            table,
            select: &select,
            fields: None,
            feature_version,
            collects_records,
            audits_keys: true,
            repeats_records: false,
            text_order: None,
        };
        let page = match query.run(self.view) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Outcome::Refused(TransactionRefusal::NotFound(0)));
            }
            Err(error) if error.kind() == READ_TOO_LARGE => return Ok(Outcome::Refused(TransactionRefusal::TooLarge)),
            page => page?,
        };
        self.read_bytes += page.size_bytes;
        draft.values = Some((None, serde_json::to_string(&page.audited_keys).ok()));
        if page.audited_keys.is_empty() && matches!(select, RecordSelection::Key(_)) {
            draft.refused = Some("not found".into());
        }
        self.audit(&draft);
        if is_full {
            return Ok(Outcome::ReadLimitReached);
        }
        let vector = self.state.values.vector(tenant.partition(self.machine.partitions));
        Ok(Outcome::Records(ReadResult { records: page.records, next_cursor: page.next_cursor, vector }))
    }
}

impl DataMachine {
    /// Reads records of this node without the log, with the vector of the same state. They may be outdated. The error
    /// is of the kind `NotFound` if the read needs an index that is not there, or [`READ_TOO_LARGE`].
    pub fn read_local(&self, tenant: TenantId, table: TableId, select: &RecordSelection) -> io::Result<ReadResult> {
        let partition = tenant.partition(self.partitions);
        if let RecordSelection::Key(key) = select
            && self.owns(partition)
        {
            // One row needs no snapshot, which would bypass the row cache, unless it has changed since the vector was
            // read.
            let vector = self.vector(partition);
            let row = self.state_store.get(keys::DATA, &keys::record(tenant, table, key))?;
            let record: Option<Record> = row.as_deref().map(decode_row).transpose()?;
            // A row is also missing if the partition has just moved away.
            if record.as_ref().map_or_else(|| self.is_open_in_store(partition), |record| is_covered_by(record, &vector))
            {
                let records = record.filter(Record::exists).map(|record| (key.clone(), record)).into_iter().collect();
                return Ok(ReadResult { records, next_cursor: None, vector });
            }
        }
        self.reader(partition)?.read(tenant, table, select)
    }
}

impl PartitionReader {
    /// Reads records, like [`DataMachine::read_local`].
    pub fn read(&self, tenant: TenantId, table: TableId, select: &RecordSelection) -> io::Result<ReadResult> {
        let feature_version = FeatureVersion::NEWEST;
        let repeats_records = self.repeats_records;
        let query = PageQuery {
            tenant,
            table,
            select,
            fields: None,
            feature_version,
            collects_records: true,
            audits_keys: false,
            repeats_records,
            text_order: None,
        };
        let page = query.run(&self.view())?;
        Ok(ReadResult { records: page.records, next_cursor: page.next_cursor, vector: self.vector() })
    }

    /// Returns a record, which may be deleted, with its stored size in bytes.
    pub fn record(&self, tenant: TenantId, table: TableId, key: &str) -> io::Result<Option<(Record, usize)>> {
        let row = self.state_store.get(keys::DATA, &keys::record(tenant, table, key))?;
        row.map(|row| Ok((decode_row(&row)?, row.len()))).transpose()
    }
}

/// Returns whether `vector` certainly covers every change that has affected the record.
fn is_covered_by(record: &Record, vector: &VersionVector) -> bool {
    let is_covered = |stamp: &Stamp| stamp.sequence <= vector.get(stamp.origin);
    let is_field_covered = |state: &FieldState| match state {
        FieldState::Register { stamp, .. } => is_covered(stamp),
        FieldState::Extreme { candidates } => candidates.keys().all(is_covered),
        // A deletion that is older than another one subtracts without leaving its stamp.
        FieldState::Counter { added, removed, stamp } => {
            let mut accounts = added.iter().map(|(account, running)| (account.writer(), running.sequence));
            removed.is_empty()
                && is_covered(stamp)
                && accounts.all(|(writer, last)| writer.is_some_and(|writer| last <= vector.get(writer)))
        }
    };
    record.tombstone.as_ref().is_none_or(is_covered) && record.fields.values().all(is_field_covered)
}
