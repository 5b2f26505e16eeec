//! Reads of records by key, key range or index, limited in size so that one request cannot fill a replica's memory.
//!
//! `Step::read` executes a read as a command of the log; [`DataMachine::read_local`] and [`Reader`] bypass the log.
//! Index entries are in the keyspace `DUTY`.

pub use crate::command::PAGE_BYTES;

use crate::command::{Found, IndexRange, Outcome, Plan, Read, Refusal, Search, Select, TextOrder};
use crate::compat::{Edition, replay};
use crate::data::{DataMachine, Step};
use crate::keys;
use crate::reads::merge::{self, Merge, NO_INDEX, TIES_AT_ONCE};
use crate::reads::reader::Reader;
use crate::reads::sort;
use crate::reads::texts::Ranked;
use crate::reads::ties::{self, Entry, Ties};
use crate::records::{index, mask};
use crate::state::derived::Phase;
use crate::view::{View, stored};
use model::index::prefix_end;
use model::{FieldId, FieldState, Record, Stamp, TableId, TenantId, VersionVector};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

/// The stored size of all records read by one entry, in bytes, from which on its other reads are skipped.
pub const ENTRY_BYTES: usize = 8 * PAGE_BYTES;

/// The number of entries of an index, or of records behind a field mask, that one page looks at.
const ENTRIES_MAX: usize = 5_000;
/// The smallest number of records that a search through a table reads at once.
const ROWS_AT_ONCE_MIN: usize = 64;
/// The stored size of the records of a lookup, in bytes, from which on it fails with [`UNSORTABLE`].
pub const LOOKUP_BYTES_MAX: usize = 4 * PAGE_BYTES;
/// The kind of error if a read cannot be divided into pages and is too large: a lookup, a sort, or the records that are
/// equal in the visible fields of an index, or in the beginning of a text.
pub const UNSORTABLE: io::ErrorKind = ties::TOO_MANY;

/// A page of existing records, by key.
#[derive(Default)]
struct Page {
    records: Vec<(String, Record)>,
    /// Keys and versions, for the audit log.
    seen: Vec<String>,
    /// The key to continue after, if there may be more records.
    more: Option<String>,
    /// The stored size of the records read, in bytes.
    size_bytes: usize,
}

/// A read. It collects the records only if `keeps_records`, that is, if a caller waits for them.
struct Query<'a> {
    tenant: TenantId,
    table: TableId,
    select: &'a Select,
    /// The caller's [field mask](crate::records::mask).
    fields: Option<&'a BTreeSet<FieldId>>,
    edition: Edition,
    keeps_records: bool,
    /// Whether to fill [`Page::seen`] for the audit log. Reads without the log are audited by their callers.
    lists_keys: bool,
    /// Set only by [`crate::defects::MERGED_TWICE`].
    repeats_records: bool,
    /// The order by which runs of long texts are sorted, and the position after which the page begins.
    texts: Option<(&'a TextOrder, &'a [u8])>,
}

impl Query<'_> {
    /// Adds a stored record to the page if it exists and matches: it satisfies `holds` and passes the mask. Returns
    /// whether it matches.
    fn add(&self, page: &mut Page, key: &str, row: &[u8], holds: impl Fn(&Record) -> bool) -> io::Result<bool> {
        let record: Record = stored(row)?;
        page.size_bytes += row.len();
        let holds = holds(&record) && mask::passes(self.fields, &record);
        if holds && record.exists() {
            if self.lists_keys {
                page.seen.push(format!("{key}@{}", record.version().hlc));
            }
            if self.keeps_records && page.more.is_none() {
                page.records.push((key.to_owned(), record));
            }
        }
        Ok(holds)
    }

    fn run(&self, view: &View) -> io::Result<Page> {
        let mut page = Page::default();
        let (from, to, after, limit) = match self.select {
            Select::Key(key) => {
                if let Some(row) = view.get(keys::DATA, &keys::record(self.tenant, self.table, key))? {
                    self.add(&mut page, key, &row, |_| true)?;
                }
                return Ok(page);
            }
            Select::Range { from, to, after, limit } => (from, to, after, *limit as usize),
            Select::Index(range) => return self.by_index(view, range),
            Select::Search(search) => return self.search(view, search),
            Select::Keys(names) => return self.look_up(view, names),
            Select::Ordered(select, order) => return Query { select, ..*self }.in_order(view, order),
            Select::Masked(select, fields) => return Query { select, fields: Some(fields), ..*self }.run(view),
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
        let mut found = 0;
        let rows_max = if self.fields.is_some() { ENTRIES_MAX } else { limit };
        for (row, count) in view.rows(keys::DATA, start, Bound::Excluded(&end), limit.max(1)).take(rows_max).zip(1..) {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            // In feature version 1, the audit log names `limit` records whatever their size, so the loop continues
            // after the page is full. The reader gets the remaining ones with the next page.
            found += usize::from(self.add(&mut page, key, &row, |_| true)?);
            if page.more.is_none() && (found == limit || count == rows_max || page.size_bytes >= PAGE_BYTES) {
                page.more = Some(key.to_owned());
                if self.edition >= replay::SECOND {
                    break;
                }
            }
        }
        Ok(page)
    }

    /// Returns a page in the order of full texts. Most pages have no long one, and are read once.
    fn in_order(&self, view: &View, order: &TextOrder) -> io::Result<Page> {
        if order.next.is_none() {
            let page = Query { keeps_records: true, ..*self }.run(view)?;
            if !page.records.iter().any(|(_, record)| order.is_cut_off(record)) {
                return Ok(page);
            }
        }
        let after = match self.select {
            Select::Index(range) => range.after.as_deref(),
            Select::Search(search) => search.after.as_deref(),
            _ => None,
        };
        Query { texts: Some((order, after.unwrap_or_default())), ..*self }.run(view)
    }

    /// Returns records in the order of an index.
    fn by_index(&self, view: &View, range: &IndexRange) -> io::Result<Page> {
        let states = crate::state::derived::derived(view, self.tenant, self.table)?.indexes;
        let state = states.iter().find(|state| state.index.id == range.index && state.phase == Phase::Ready);
        let state = state.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, NO_INDEX))?;
        let start = keys::index_entries(self.tenant, self.table, range.index);
        let key = |rest: &[u8]| [&start, rest].concat();
        let first = key(&range.from);
        let after = range.after.as_deref().map(key);
        let end = range.to.as_deref().map(key).or_else(|| prefix_end(start.clone())).unwrap_or_default();
        let prefix_bytes = start.len();
        let descending = range.descending;
        let ties =
            mask::first_hidden(self.fields, &state.index).map(|fields| Ties { prefix_bytes, fields, descending });
        let resume = after.as_deref().map(|after| ties.map_or_else(|| after.to_vec(), |ties| ties.before_run(after)));
        let mut from = Bound::Included(first.as_slice());
        let mut to = Bound::Excluded(end.as_slice());
        match (&resume, descending) {
            (Some(resume), false) => from = Bound::Excluded(resume),
            (Some(resume), true) => to = Bound::Excluded(resume),
            (None, _) => {}
        }
        let key_of = |bound: Bound<&[u8]>| match bound {
            Bound::Included(key) | Bound::Excluded(key) => key.to_vec(),
            Bound::Unbounded => Vec::new(),
        };
        if key_of(from) >= key_of(to) {
            return Ok(Page::default());
        }
        let limit = (range.limit as usize).clamp(1, model::limit::PAGE_RECORDS_MAX);
        let entries: Box<dyn Iterator<Item = io::Result<Entry>> + '_> = match ties {
            Some(ties) => Box::new(ties.sort(view.rows_in(keys::DUTY, from, to, descending, TIES_AT_ONCE), after)),
            None => Box::new(view.rows_in(keys::DUTY, from, to, descending, limit)),
        };
        self.fill(view, entries, limit, |_, record| range.holds(record), |(row, _)| hex::encode(&row[prefix_bytes..]))
    }

    fn search(&self, view: &View, search: &Search) -> io::Result<Page> {
        let table = (self.tenant, self.table);
        let limit = (search.limit as usize).clamp(1, model::limit::PAGE_RECORDS_MAX);
        let after = search.after.as_deref().map(merge::entry_at);
        match &search.plan {
            Plan::Table { from, to, backwards } => {
                self.by_keys(view, search, (from.as_str(), to.as_deref()), *backwards, limit)
            }
            Plan::Merge { spans, backwards } => {
                let mut merged = Merge::open(view, table, spans, self.fields, *backwards)?;
                if let Some(after) = after {
                    merged.skip_to(after);
                }
                let holds = |entry: &Entry, record: &Record| {
                    let key = index::record_of(&entry.0, &entry.1).unwrap_or_default();
                    search.holds(key, record) && (self.repeats_records || merged.is_first(entry, record))
                };
                self.fill(view, merged.entries(view, limit), limit, holds, merge::position)
            }
            Plan::Sort { spans, order, backwards } => {
                let merged = Merge::open(view, table, spans, None, false)?;
                let (entries, size_bytes) = sort::sorted(view, table, &merged, search, order)?;
                let mut entries = Vec::from_iter(entries);
                if let Some(after) = &after {
                    entries.retain(|entry| if *backwards { entry < after } else { entry > after });
                }
                if *backwards {
                    entries.reverse();
                }
                let page = self.fill(view, entries.into_iter().map(Ok), limit, |_, _| true, merge::position)?;
                Ok(Page { size_bytes, ..page })
            }
        }
    }

    /// Returns the matching records of a range of keys. A position is a record's key.
    fn by_keys(
        &self,
        view: &View,
        search: &Search,
        (from, to): (&str, Option<&str>),
        backwards: bool,
        limit: usize,
    ) -> io::Result<Page> {
        let mut page = Page::default();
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
        let mut found = 0;
        for (row, count) in view.rows_in(keys::DATA, first, end, backwards, limit.max(ROWS_AT_ONCE_MIN)).zip(1..) {
            let (key, row) = row?;
            let key = keys::record_key(&key);
            found +=
                usize::from(self.add(&mut page, key, &row, |record| record.exists() && search.holds(key, record))?);
            if found == limit || count == ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                page.more = Some(hex::encode(key));
                break;
            }
        }
        Ok(page)
    }

    fn look_up(&self, view: &View, names: &[String]) -> io::Result<Page> {
        let mut page = Page::default();
        let rows: Vec<_> = names.iter().map(|name| keys::record(self.tenant, self.table, name)).collect();
        for (name, row) in names.iter().zip(view.get_many(keys::DATA, &rows, LOOKUP_BYTES_MAX)?) {
            if let Some(row) = row {
                self.add(&mut page, name, &row, |_| true)?;
            }
        }
        match page.size_bytes < LOOKUP_BYTES_MAX {
            true => Ok(page),
            false => Err(io::Error::new(UNSORTABLE, "the records exceed the size limit of a lookup")),
        }
    }

    /// Returns the records of entries that satisfy `holds`. Looks at a limited number of entries, so that a page may
    /// have fewer records than it could, or none, and still not be the last one.
    fn fill(
        &self,
        view: &View,
        mut entries: impl Iterator<Item = io::Result<Entry>>,
        limit: usize,
        holds: impl Fn(&Entry, &Record) -> bool,
        position: impl Fn(&Entry) -> String,
    ) -> io::Result<Page> {
        if let Some((order, after)) = self.texts {
            let records = entries.filter_map(|entry| self.ranked(view, order, entry, &holds).transpose());
            return self.fill_by_runs(records, (order, hex::encode(after)), limit, position);
        }
        let mut page = Page::default();
        // `found` counts the records that meet the conditions, and `count` all entries looked at.
        let mut found = 0;
        let mut count = 0;
        loop {
            // Take as many entries as the page may need, so that their records can be read together.
            let next =
                entries.by_ref().take((limit - found).min(ENTRIES_MAX - count)).collect::<io::Result<Vec<_>>>()?;
            if next.is_empty() {
                return Ok(page);
            }
            let names: Vec<&str> =
                next.iter().map(|(row, offset)| index::record_of(row, offset).unwrap_or_default()).collect();
            let keys: Vec<_> = names.iter().map(|name| keys::record(self.tenant, self.table, name)).collect();
            let records = view.get_many(keys::DATA, &keys, PAGE_BYTES - page.size_bytes)?;
            for ((entry, name), record) in next.iter().zip(names).zip(records) {
                if let Some(record) = record {
                    found += usize::from(self.add(&mut page, name, &record, |record| holds(entry, record))?);
                }
                count += 1;
                if found == limit || count == ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                    page.more = Some(position(entry));
                    return Ok(page);
                }
            }
        }
    }

    /// Reads the record of an entry.
    fn ranked(
        &self,
        view: &View,
        order: &TextOrder,
        entry: io::Result<Entry>,
        holds: impl Fn(&Entry, &Record) -> bool,
    ) -> io::Result<Option<Ranked>> {
        let entry = entry?;
        let key = index::record_of(&entry.0, &entry.1).unwrap_or_default().to_owned();
        let Some(row) = view.get(keys::DATA, &keys::record(self.tenant, self.table, &key))? else { return Ok(None) };
        let record: Record = stored(&row)?;
        let matches = holds(&entry, &record) && mask::passes(self.fields, &record);
        Ok(Some(Ranked { entry, key, row, matches, values: order.values(&record) }))
    }

    /// Like [`Self::fill`], but sorts each [run](super::texts). `before` is the position before the first record.
    fn fill_by_runs(
        &self,
        records: impl Iterator<Item = io::Result<Ranked>>,
        (order, mut before): (&TextOrder, String),
        limit: usize,
        position: impl Fn(&Entry) -> String,
    ) -> io::Result<Page> {
        let mut page = Page::default();
        let mut records = records.peekable();
        let mut next = order.next.as_ref();
        let mut found = 0;
        let mut count = 0;
        loop {
            let mut run = TextOrder::next_run(&mut records)?;
            let Some(end) = run.last().map(|last| position(&last.entry)) else { break };
            count += run.len();
            order.sort(&mut run);
            for one in &run {
                next.take_if(|next| **next == one.id());
                if next.is_some() {
                    continue;
                }
                if found == limit || page.size_bytes >= PAGE_BYTES {
                    return Ok(Page { more: Some(format!("{before}{}{}", TextOrder::MARK, one.id())), ..page });
                }
                found += usize::from(self.add(&mut page, &one.key, &one.row, |_| one.matches)?);
            }
            before = end;
            if found == limit || count >= ENTRIES_MAX || page.size_bytes >= PAGE_BYTES {
                page.more = Some(before);
                break;
            }
        }
        match next {
            None => Ok(page),
            Some(_) => Err(io::Error::new(UNSORTABLE, "the record at the page cursor has changed")),
        }
    }
}

impl Step<'_> {
    /// Reads records at this position in the log, and audits the read. Once the entry has read too much, returns
    /// `Crowded`, so that the caller reads locally; feature version 1 still runs the read, for the audit log.
    pub(crate) fn read(&mut self, read: Read) -> io::Result<Outcome> {
        let is_full = self.read_bytes >= ENTRY_BYTES;
        if is_full && self.edition >= replay::SECOND {
            return Ok(Outcome::Crowded);
        }
        let Read { tenant, table, select, mut draft } = read;
        let keeps_records = self.is_awaited && !is_full;
        let edition = self.edition;
        let query = Query {
            tenant,
            table,
            select: &select,
            fields: None,
            edition,
            keeps_records,
            lists_keys: true,
            repeats_records: false,
            texts: None,
        };
        let page = match query.run(self.view) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Outcome::Refused(Refusal::NotFound(0))),
            Err(error) if error.kind() == UNSORTABLE => return Ok(Outcome::Refused(Refusal::TooLarge)),
            page => page?,
        };
        self.read_bytes += page.size_bytes;
        draft.values = Some((None, serde_json::to_string(&page.seen).ok()));
        if page.seen.is_empty() && matches!(select, Select::Key(_)) {
            draft.refused = Some("not found".into());
        }
        self.audit(&draft);
        if is_full {
            return Ok(Outcome::Crowded);
        }
        let vector = self.state.values.vector(tenant.partition(self.machine.partitions));
        Ok(Outcome::Records(Found { records: page.records, more: page.more, vector }))
    }
}

impl DataMachine {
    /// Reads records of this node without the log, with the vector of the same state. They may be outdated. The error
    /// is of the kind `NotFound` if the read needs an index that is not there, or [`UNSORTABLE`].
    pub fn read_local(&self, tenant: TenantId, table: TableId, select: &Select) -> io::Result<Found> {
        let partition = tenant.partition(self.partitions);
        if let Select::Key(key) = select
            && self.owns(partition)
        {
            // One row needs no snapshot, which would bypass the row cache, unless it has changed since the vector was
            // read.
            let vector = self.vector(partition);
            let row = self.space.get(keys::DATA, &keys::record(tenant, table, key))?;
            let record: Option<Record> = row.as_deref().map(stored).transpose()?;
            // A row is also missing if the partition has just moved away.
            if record.as_ref().map_or_else(|| self.has_open(partition), |record| is_within(record, &vector)) {
                let records = record.filter(Record::exists).map(|record| (key.clone(), record)).into_iter().collect();
                return Ok(Found { records, more: None, vector });
            }
        }
        self.reader(partition)?.read(tenant, table, select)
    }
}

impl Reader {
    /// Reads records, like [`DataMachine::read_local`].
    pub fn read(&self, tenant: TenantId, table: TableId, select: &Select) -> io::Result<Found> {
        let edition = Edition::NEWEST;
        let repeats_records = self.repeats_records;
        let query = Query {
            tenant,
            table,
            select,
            fields: None,
            edition,
            keeps_records: true,
            lists_keys: false,
            repeats_records,
            texts: None,
        };
        let page = query.run(&self.view())?;
        Ok(Found { records: page.records, more: page.more, vector: self.vector() })
    }

    /// Returns a record, which may be deleted, with its stored size in bytes.
    pub fn record(&self, tenant: TenantId, table: TableId, key: &str) -> io::Result<Option<(Record, usize)>> {
        let row = self.space.get(keys::DATA, &keys::record(tenant, table, key))?;
        row.map(|row| Ok((stored(&row)?, row.len()))).transpose()
    }
}

/// Returns whether `vector` certainly covers every change that has affected the record.
fn is_within(record: &Record, vector: &VersionVector) -> bool {
    let has = |stamp: &Stamp| stamp.sequence <= vector.get(stamp.origin);
    let is_field_within = |state: &FieldState| match state {
        FieldState::Register { stamp, .. } => has(stamp),
        FieldState::Extreme { candidates } => candidates.keys().all(has),
        // A deletion that is older than another one subtracts without leaving its stamp.
        FieldState::Counter { added, removed, stamp } => {
            let mut accounts = added.iter().map(|(account, running)| (account.writer(), running.sequence));
            removed.is_empty() && has(stamp) && accounts.all(|(of, last)| of.is_some_and(|of| last <= vector.get(of)))
        }
    };
    record.tombstone.as_ref().is_none_or(has) && record.fields.values().all(is_field_within)
}
