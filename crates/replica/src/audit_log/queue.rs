//! The queue of audit log entries for served reads, from the response until the log has them.
//!
//! Entries are numbered, so that the log appends each once however often it is sent. The journal has a record for each
//! read, with the number of its entry. Reads without a request id that differ only in the records that they list share
//! an entry, until a batch is made: an entry that may have been sent never changes.

use super::journal::Journal;
use futures::future::BoxFuture;
use machine::command::{Command, ReadAuditBatch};
use machine::draft::AuditDraft;
use model::NodeId;
use model::codec::{decode, encode, encode_with_capacity};
use model::limit::PAGE_RECORDS_MAX;
use std::borrow::Cow;
use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// The maximum number of entries in a batch.
const BATCH_ENTRIES_MAX: usize = 512;
/// The size in bytes at which a batch takes no more entries.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The size in bytes at which the list of an entry takes no more reads.
const LIST_BYTES_MAX: usize = 32 * 1024;
/// The initial buffer capacity for one encoded read, in bytes.
const READ_CAPACITY_BYTES: usize = 320;

/// A read: its time in milliseconds, and its audit draft.
pub(super) type ServedRead = (u64, AuditDraft);

/// An entry for one or several reads.
struct QueuedEntry {
    /// The boot id of the process that served them, and the entry's number in that process.
    id: (u64, u64),
    /// The offset of its first read in the journal, in records.
    offset: usize,
    content: EntryContent,
}

enum EntryContent {
    /// An entry into which more reads may be merged, and the number of reads in it.
    Open(Box<ServedRead>, usize),
    /// An encoded [`ServedRead`]. Encoding at once frees the draft's memory for reuse while it is in the processor's cache.
    Closed(Vec<u8>),
}

/// The first entries of a queue, for the audit log.
pub(super) struct ReadBatch {
    pub count: usize,
    /// An encoded [`Command::ReadAudits`].
    pub command: Vec<u8>,
}

/// The entries that the audit log lacks: those that earlier processes left, then those of this one.
pub(super) struct ReadQueue {
    /// A random id of this process.
    boot_id: u64,
    journal: Box<dyn Journal>,
    /// The offsets of the journal's first record and of its next one.
    offsets: std::ops::Range<usize>,
    entries: VecDeque<QueuedEntry>,
    /// The number of this process's entries so far.
    count: u64,
    /// The numbers of the entries that are open for merging, keyed by their drafts without values.
    open_entries: BTreeMap<AuditDraft, u64>,
}

impl EntryContent {
    /// Appends the JSON list of another read to this entry's: `[a]` and `[b]` become `[a,b]`.
    fn merge(&mut self, draft: &AuditDraft) {
        let Self::Open(read, read_count) = self else { return };
        let other_list = record_list(draft).and_then(|list| list.strip_prefix('['));
        if let (Some((_, Some(list))), Some(other_list)) = (&mut read.1.values, other_list) {
            list.pop();
            list.extend([",", other_list]);
            *read_count += 1;
        }
    }

    fn has_room(&self) -> bool {
        let Self::Open(read, read_count) = self else { return false };
        *read_count < PAGE_RECORDS_MAX && record_list(&read.1).is_some_and(|list| list.len() < LIST_BYTES_MAX)
    }

    fn encoded(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Open(read, _) => encode_with_capacity(read, READ_CAPACITY_BYTES).into(),
            Self::Closed(bytes) => bytes.into(),
        }
    }
}

/// Returns the records that a read saw, as a JSON list. A draft's `values` are `(old, new)`; the list is in `new`.
fn record_list(draft: &AuditDraft) -> Option<&str> {
    draft.values.as_ref()?.1.as_deref()
}

impl ReadQueue {
    /// Continues with the reads that earlier processes left in the journal. Skips records that cannot be decoded.
    pub fn new(boot_id: u64, mut journal: Box<dyn Journal>) -> io::Result<Self> {
        let records = journal.records()?;
        // `index_by_id` maps an entry's id to its index in `entries`. Records with the same id were merged, and are again.
        let mut entries = VecDeque::<QueuedEntry>::new();
        let mut index_by_id = BTreeMap::new();
        for (offset, record) in records.iter().enumerate() {
            let Ok((boot_id, number, read)) = decode::<(u64, u64, ServedRead)>(record) else { continue };
            match index_by_id.entry((boot_id, number)) {
                MapEntry::Occupied(slot) => entries[*slot.get()].content.merge(&read.1),
                MapEntry::Vacant(slot) => {
                    slot.insert(entries.len());
                    entries.push_back(QueuedEntry {
                        id: (boot_id, number),
                        offset,
                        content: EntryContent::Open(Box::new(read), 1),
                    });
                }
            }
        }
        Ok(Self { boot_id, journal, offsets: 0..records.len(), entries, count: 0, open_entries: BTreeMap::new() })
    }

    /// Returns the number of this process's entries so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the number of this process's entries that the audit log has.
    pub fn written_count(&self) -> u64 {
        match self.entries.front() {
            Some(first) if first.id.0 == self.boot_id => first.id.1,
            Some(_) => 0,
            None => self.count,
        }
    }

    /// Returns whether entries of an earlier process are left.
    pub(super) fn has_recovered_entries(&self) -> bool {
        self.entries.front().is_some_and(|first| first.id.0 != self.boot_id)
    }

    /// Adds a read, or gives it back if the journal cannot be written.
    pub fn add(&mut self, mut read: ServedRead) -> Option<ServedRead> {
        let may_share = read.1.request_id.is_none() && record_list(&read.1).is_some_and(|list| list != "[]");
        let shared_index = if may_share { self.find_open(&mut read.1) } else { None };
        let id = shared_index.map_or((self.boot_id, self.count), |index| self.entries[index].id);
        if let Err(error) = self.journal.append(encode_with_capacity(&(id.0, id.1, &read), READ_CAPACITY_BYTES)) {
            tracing::warn!(%error, "the read journal cannot be written, so this read waits for the audit log");
            return Some(read);
        }
        if let Some(index) = shared_index {
            self.entries[index].content.merge(&read.1);
        } else {
            let content = if may_share {
                self.open_entries.insert(AuditDraft { values: None, ..read.1.clone() }, self.count);
                EntryContent::Open(Box::new(read), 1)
            } else {
                EntryContent::Closed(encode_with_capacity(&read, READ_CAPACITY_BYTES))
            };
            self.entries.push_back(QueuedEntry { id, offset: self.offsets.end, content });
            self.count += 1;
        }
        self.offsets.end += 1;
        None
    }

    pub fn sync_journal(&mut self) -> BoxFuture<'static, io::Result<()>> {
        self.journal.sync()
    }

    /// Returns the index of the entry that a read can share. The draft is unchanged on return.
    fn find_open(&self, draft: &mut AuditDraft) -> Option<usize> {
        let values = draft.values.take();
        let number = self.open_entries.get(draft).copied();
        draft.values = values;
        // Numbers are consecutive, and the last entry has `count - 1`.
        let index = self.entries.len() - (self.count - number?) as usize;
        self.entries[index].content.has_room().then_some(index)
    }

    /// Returns the next consecutive entries of one process. They stay queued until `remove_written` is called.
    pub fn next_batch(&mut self, node: NodeId) -> Option<ReadBatch> {
        // From here on the queued entries may have been sent, so no read may join them.
        self.open_entries.clear();
        let (boot_id, first) = self.entries.front()?.id;
        let mut drafts = Vec::new();
        let mut size_bytes = 0;
        for (entry, number) in self.entries.iter().zip(first..).take(BATCH_ENTRIES_MAX) {
            if size_bytes >= BATCH_BYTES_MAX || entry.id != (boot_id, number) {
                break;
            }
            let encoded = entry.content.encoded();
            size_bytes += encoded.len();
            drafts.push(encoded);
        }
        // Splices the encoded drafts into the command, whose last field they are. A list is encoded as its length and
        // its items, so the empty list's length (the last byte) is cut off, as is the leading version byte of each
        // part.
        let empty =
            encode(&Command::ReadAudits(ReadAuditBatch { node, boot_id, first_sequence: first, drafts: Vec::new() }));
        let length = encode(&drafts.len());
        let mut parts = vec![&empty[..empty.len() - 1], &length[1..]];
        parts.extend(drafts.iter().map(|draft| &draft[1..]));
        Some(ReadBatch { count: drafts.len(), command: parts.concat() })
    }

    /// Removes the `count` entries of the last batch, which the audit log has now.
    pub fn remove_written(&mut self, count: usize) {
        self.entries.drain(..count);
        // Later reads of these entries may stay in the journal. After a restart the log recognises their numbers.
        let first_needed = self.entries.front().map_or(self.offsets.end, |first| first.offset);
        if let Err(error) = self.journal.remove(first_needed - self.offsets.start) {
            tracing::warn!(%error, "the read journal cannot be truncated");
        }
        self.offsets.start = first_needed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit_log::journal::{JournalStore as _, MemoryJournalStore};
    use model::GroupId;
    use proptest::prelude::*;

    const NODE: NodeId = NodeId::new(1);

    fn open_queue(journals: &MemoryJournalStore, boot_id: u64) -> ReadQueue {
        ReadQueue::new(boot_id, journals.open(GroupId::new(1)).unwrap()).unwrap()
    }

    fn served_read(user: &str, key: &str, request_id: Option<&str>) -> ServedRead {
        let user = Some(user.to_owned());
        let request_id = request_id.map(str::to_owned);
        let values = Some((None, serde_json::to_string(&[key]).ok()));
        (0, AuditDraft { user, request_id, values, ..AuditDraft::new(audit::Action::RecordQuery) })
    }

    fn decode_batch(batch: &ReadBatch) -> ReadAuditBatch {
        let Ok(Command::ReadAudits(audits)) = decode(&batch.command) else { panic!("not a batch of reads") };
        audits
    }

    fn record_keys((_, draft): &ServedRead) -> Vec<String> {
        serde_json::from_str(record_list(draft).unwrap()).unwrap()
    }

    #[test]
    fn read_audit_batch_is_encoded_like_any_other_raft_command() {
        // A length from 128 on takes two bytes.
        for count in [1, 127, 128, BATCH_ENTRIES_MAX] {
            let mut queue = open_queue(&MemoryJournalStore::default(), 7);
            let drafts: Vec<ServedRead> =
                (0..count).map(|index| served_read(&index.to_string(), "a", (index % 2 == 0).then_some("1"))).collect();
            drafts.iter().for_each(|read| assert!(queue.add(read.clone()).is_none()));
            let command = Command::ReadAudits(ReadAuditBatch { node: NODE, boot_id: 7, first_sequence: 0, drafts });
            assert_eq!(queue.next_batch(NODE).unwrap().command, encode(&command));
        }
    }

    #[test]
    fn queued_audit_entries_for_reads_by_same_user_are_merged() {
        let mut queue = open_queue(&MemoryJournalStore::default(), 1);
        for (user, key, request) in
            [("ann", "a", None), ("bob", "b", None), ("ann", "]\"", None), ("ann", "d", Some("1"))]
        {
            queue.add(served_read(user, key, request));
        }
        queue.next_batch(NODE);
        queue.add(served_read("ann", "e", None));
        let lists: Vec<_> = decode_batch(&queue.next_batch(NODE).unwrap()).drafts.iter().map(record_keys).collect();
        assert_eq!(lists, [vec!["a", "]\""], vec!["b"], vec!["d"], vec!["e"]]);
    }

    #[test]
    fn reads_are_merged_into_one_audit_entry_up_to_size_limits() {
        for (key_bytes, expected) in [(1, [PAGE_RECORDS_MAX, 1]), (LIST_BYTES_MAX / 4, [4, 1])] {
            let mut queue = open_queue(&MemoryJournalStore::default(), 1);
            for _ in 0..expected.iter().sum() {
                queue.add(served_read("ann", &"k".repeat(key_bytes), None));
            }
            let counts: Vec<usize> = decode_batch(&queue.next_batch(NODE).unwrap())
                .drafts
                .iter()
                .map(|read| record_keys(read).len())
                .collect();
            assert_eq!(counts, expected);
        }
    }

    /// A model of the audit log, which appends batches as `machine::views` does.
    #[derive(Default)]
    struct FakeAuditLog {
        next: (u64, u64),
        reads: Vec<(String, String)>,
    }

    impl FakeAuditLog {
        fn append(&mut self, batch: &ReadBatch) {
            let batch = decode_batch(batch);
            let next = if self.next.0 == batch.boot_id { self.next.1 } else { 0 };
            for (read, _) in batch.drafts.iter().zip(batch.first_sequence..).filter(|(_, number)| *number >= next) {
                self.reads.extend(record_keys(read).into_iter().map(|key| (read.1.user.clone().unwrap(), key)));
            }
            self.next = (batch.boot_id, next.max(batch.first_sequence + batch.drafts.len() as u64));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn reads_are_audited_once_despite_lost_batches_and_restarts(
            steps in proptest::collection::vec((0..12_u8, 0..3_u8), 0..120),
        ) {
            let journals = MemoryJournalStore::default();
            let mut log = FakeAuditLog::default();
            let mut served = Vec::new();
            let mut queue = open_queue(&journals, 1);
            let mut sent = None;
            for ((step, choice), number) in steps.into_iter().zip(2_u64..) {
                match step {
                    0 => (queue, sent) = (open_queue(&journals, number), None),
                    1 | 2 => {
                        // An earlier batch got no response, and this one may not arrive.
                        sent = queue.next_batch(NODE).filter(|_| choice > 0);
                        sent.iter().for_each(|batch| log.append(batch));
                    }
                    3 | 4 => sent.take().iter().for_each(|batch| queue.remove_written(batch.count)),
                    _ => {
                        // Long keys make batches end before the queue does.
                        let user = choice.to_string();
                        let key = format!("{number}{}", "k".repeat(LIST_BYTES_MAX / 2));
                        queue.add(served_read(&user, &key, (step == 5).then_some(&key[..3])));
                        served.push((user, key));
                    }
                }
            }
            while let Some(batch) = queue.next_batch(NODE) {
                log.append(&batch);
                queue.remove_written(batch.count);
            }
            log.reads.sort();
            served.sort();
            prop_assert!(log.reads == served, "{} reads are in the log, of {}", log.reads.len(), served.len());
            prop_assert!(open_queue(&journals, 0).entries.is_empty(), "the journal is emptied");
        }
    }
}
