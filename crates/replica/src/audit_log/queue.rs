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
const BATCH_MAX: usize = 512;
/// The size in bytes at which a batch takes no more entries.
const BATCH_BYTES: usize = 256 * 1024;
/// The size in bytes at which the list of an entry takes no more reads.
const LIST_BYTES: usize = 32 * 1024;
/// The initial buffer capacity for one encoded read, in bytes.
const USUAL_BYTES: usize = 320;

/// A read: its time in milliseconds, and its audit draft.
pub(super) type View = (u64, AuditDraft);

/// An entry for one or several reads.
struct Entry {
    /// The boot id of the process that served them, and the entry's number in that process.
    id: (u64, u64),
    /// The offset of its first read in the journal, in records.
    offset: usize,
    content: Content,
}

enum Content {
    /// An entry into which more reads may be merged, and the number of reads in it.
    Open(Box<View>, usize),
    /// An encoded [`View`]. Encoding at once frees the draft's memory for reuse while it is in the processor's cache.
    Closed(Vec<u8>),
}

/// The first entries of a queue, for the audit log.
pub(super) struct Batch {
    pub count: usize,
    /// An encoded [`Command::ReadAudits`].
    pub command: Vec<u8>,
}

/// The entries that the audit log lacks: those that earlier processes left, then those of this one.
pub(super) struct Queue {
    /// A random id of this process.
    boot_id: u64,
    journal: Box<dyn Journal>,
    /// The offsets of the journal's first record and of its next one.
    offsets: std::ops::Range<usize>,
    entries: VecDeque<Entry>,
    /// The number of this process's entries so far.
    count: u64,
    /// The numbers of the entries that are open for merging, keyed by their drafts without values.
    open: BTreeMap<AuditDraft, u64>,
}

impl Content {
    /// Appends the JSON list of another read to this entry's: `[a]` and `[b]` become `[a,b]`.
    fn merge(&mut self, draft: &AuditDraft) {
        let Self::Open(view, reads) = self else { return };
        let more = record_list(draft).and_then(|list| list.strip_prefix('['));
        if let (Some((_, Some(list))), Some(more)) = (&mut view.1.values, more) {
            list.pop();
            list.extend([",", more]);
            *reads += 1;
        }
    }

    fn has_room(&self) -> bool {
        let Self::Open(view, reads) = self else { return false };
        *reads < PAGE_RECORDS_MAX && record_list(&view.1).is_some_and(|list| list.len() < LIST_BYTES)
    }

    fn encoded(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Open(view, _) => encode_with_capacity(view, USUAL_BYTES).into(),
            Self::Closed(bytes) => bytes.into(),
        }
    }
}

/// Returns the records that a read saw, as a JSON list. A draft's `values` are `(old, new)`; the list is in `new`.
fn record_list(draft: &AuditDraft) -> Option<&str> {
    draft.values.as_ref()?.1.as_deref()
}

impl Queue {
    /// Continues with the reads that earlier processes left in the journal. Skips records that cannot be decoded.
    pub fn new(boot_id: u64, mut journal: Box<dyn Journal>) -> io::Result<Self> {
        let records = journal.records()?;
        // `known` maps an entry's id to its index in `entries`. Records with the same id were merged, and are again.
        let mut entries = VecDeque::<Entry>::new();
        let mut known = BTreeMap::new();
        for (offset, record) in records.iter().enumerate() {
            let Ok((boot_id, number, view)) = decode::<(u64, u64, View)>(record) else { continue };
            match known.entry((boot_id, number)) {
                MapEntry::Occupied(at) => entries[*at.get()].content.merge(&view.1),
                MapEntry::Vacant(at) => {
                    at.insert(entries.len());
                    entries.push_back(Entry {
                        id: (boot_id, number),
                        offset,
                        content: Content::Open(Box::new(view), 1),
                    });
                }
            }
        }
        Ok(Self { boot_id, journal, offsets: 0..records.len(), entries, count: 0, open: BTreeMap::new() })
    }

    /// Returns the number of this process's entries so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the number of this process's entries that the audit log has.
    pub fn written(&self) -> u64 {
        match self.entries.front() {
            Some(first) if first.id.0 == self.boot_id => first.id.1,
            Some(_) => 0,
            None => self.count,
        }
    }

    /// Returns whether entries of an earlier process are left.
    pub(super) fn has_earlier(&self) -> bool {
        self.entries.front().is_some_and(|first| first.id.0 != self.boot_id)
    }

    /// Adds a read, or gives it back if the journal cannot be written.
    pub fn add(&mut self, mut view: View) -> Option<View> {
        let may_share = view.1.request_id.is_none() && record_list(&view.1).is_some_and(|list| list != "[]");
        let shared = if may_share { self.find_open(&mut view.1) } else { None };
        let id = shared.map_or((self.boot_id, self.count), |at| self.entries[at].id);
        if let Err(error) = self.journal.append(encode_with_capacity(&(id.0, id.1, &view), USUAL_BYTES)) {
            tracing::warn!(%error, "the read journal cannot be written, so this read waits for the audit log");
            return Some(view);
        }
        if let Some(at) = shared {
            self.entries[at].content.merge(&view.1);
        } else {
            let content = if may_share {
                self.open.insert(AuditDraft { values: None, ..view.1.clone() }, self.count);
                Content::Open(Box::new(view), 1)
            } else {
                Content::Closed(encode_with_capacity(&view, USUAL_BYTES))
            };
            self.entries.push_back(Entry { id, offset: self.offsets.end, content });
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
        let number = self.open.get(draft).copied();
        draft.values = values;
        // Numbers are consecutive, and the last entry has `count - 1`.
        let at = self.entries.len() - (self.count - number?) as usize;
        self.entries[at].content.has_room().then_some(at)
    }

    /// Returns the next consecutive entries of one process. They stay queued until `remove_written` is called.
    pub fn batch(&mut self, node: NodeId) -> Option<Batch> {
        // From here on the queued entries may have been sent, so no read may join them.
        self.open.clear();
        let (boot_id, first) = self.entries.front()?.id;
        let mut drafts = Vec::new();
        let mut size_bytes = 0;
        for (entry, number) in self.entries.iter().zip(first..).take(BATCH_MAX) {
            if size_bytes >= BATCH_BYTES || entry.id != (boot_id, number) {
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
        Some(Batch { count: drafts.len(), command: parts.concat() })
    }

    /// Removes the `count` entries of the last batch, which the audit log has now.
    pub fn remove_written(&mut self, count: usize) {
        self.entries.drain(..count);
        // Later reads of these entries may stay in the journal. After a restart the log recognises their numbers.
        let needed = self.entries.front().map_or(self.offsets.end, |first| first.offset);
        if let Err(error) = self.journal.remove(needed - self.offsets.start) {
            tracing::warn!(%error, "the read journal cannot be truncated");
        }
        self.offsets.start = needed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit_log::journal::{Journals as _, MemoryJournals};
    use model::GroupId;
    use proptest::prelude::*;

    const NODE: NodeId = NodeId::new(1);

    fn start(journals: &MemoryJournals, boot_id: u64) -> Queue {
        Queue::new(boot_id, journals.open(GroupId::new(1)).unwrap()).unwrap()
    }

    fn read(user: &str, key: &str, request_id: Option<&str>) -> View {
        let user = Some(user.to_owned());
        let request_id = request_id.map(str::to_owned);
        let values = Some((None, serde_json::to_string(&[key]).ok()));
        (0, AuditDraft { user, request_id, values, ..AuditDraft::new(audit::Action::RecordQuery) })
    }

    fn views(batch: &Batch) -> ReadAuditBatch {
        let Ok(Command::ReadAudits(views)) = decode(&batch.command) else { panic!("not a batch of reads") };
        views
    }

    fn keys((_, draft): &View) -> Vec<String> {
        serde_json::from_str(record_list(draft).unwrap()).unwrap()
    }

    #[test]
    fn a_batch_has_the_bytes_of_its_command() {
        // A length from 128 on takes two bytes.
        for count in [1, 127, 128, BATCH_MAX] {
            let mut queue = start(&MemoryJournals::default(), 7);
            let drafts: Vec<View> =
                (0..count).map(|at| read(&at.to_string(), "a", (at % 2 == 0).then_some("1"))).collect();
            drafts.iter().for_each(|view| assert!(queue.add(view.clone()).is_none()));
            let command = Command::ReadAudits(ReadAuditBatch { node: NODE, boot_id: 7, first_sequence: 0, drafts });
            assert_eq!(queue.batch(NODE).unwrap().command, encode(&command));
        }
    }

    #[test]
    fn reads_share_an_entry_only_if_nothing_else_differs_and_it_was_not_sent() {
        let mut queue = start(&MemoryJournals::default(), 1);
        for (user, key, request) in
            [("ann", "a", None), ("bob", "b", None), ("ann", "]\"", None), ("ann", "d", Some("1"))]
        {
            queue.add(read(user, key, request));
        }
        queue.batch(NODE);
        queue.add(read("ann", "e", None));
        let lists: Vec<_> = views(&queue.batch(NODE).unwrap()).drafts.iter().map(keys).collect();
        assert_eq!(lists, [vec!["a", "]\""], vec!["b"], vec!["d"], vec!["e"]]);
    }

    #[test]
    fn an_entry_is_bounded_in_reads_and_in_bytes() {
        for (key_bytes, expect) in [(1, [PAGE_RECORDS_MAX, 1]), (LIST_BYTES / 4, [4, 1])] {
            let mut queue = start(&MemoryJournals::default(), 1);
            for _ in 0..expect.iter().sum() {
                queue.add(read("ann", &"k".repeat(key_bytes), None));
            }
            let counts: Vec<usize> =
                views(&queue.batch(NODE).unwrap()).drafts.iter().map(|view| keys(view).len()).collect();
            assert_eq!(counts, expect);
        }
    }

    /// A model of the audit log, which appends batches as `machine::views` does.
    #[derive(Default)]
    struct Log {
        next: (u64, u64),
        reads: Vec<(String, String)>,
    }

    impl Log {
        fn take(&mut self, batch: &Batch) {
            let batch = views(batch);
            let next = if self.next.0 == batch.boot_id { self.next.1 } else { 0 };
            for (view, _) in batch.drafts.iter().zip(batch.first_sequence..).filter(|(_, number)| *number >= next) {
                self.reads.extend(keys(view).into_iter().map(|key| (view.1.user.clone().unwrap(), key)));
            }
            self.next = (batch.boot_id, next.max(batch.first_sequence + batch.drafts.len() as u64));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn every_read_is_in_the_log_once_whatever_is_lost_or_restarted(
            steps in proptest::collection::vec((0..12_u8, 0..3_u8), 0..120),
        ) {
            let journals = MemoryJournals::default();
            let mut log = Log::default();
            let mut answered = Vec::new();
            let mut queue = start(&journals, 1);
            let mut sent = None;
            for ((step, choice), number) in steps.into_iter().zip(2_u64..) {
                match step {
                    0 => (queue, sent) = (start(&journals, number), None),
                    1 | 2 => {
                        // An earlier batch got no response, and this one may not arrive.
                        sent = queue.batch(NODE).filter(|_| choice > 0);
                        sent.iter().for_each(|batch| log.take(batch));
                    }
                    3 | 4 => sent.take().iter().for_each(|batch| queue.remove_written(batch.count)),
                    _ => {
                        // Long keys make batches end before the queue does.
                        let user = choice.to_string();
                        let key = format!("{number}{}", "k".repeat(LIST_BYTES / 2));
                        queue.add(read(&user, &key, (step == 5).then_some(&key[..3])));
                        answered.push((user, key));
                    }
                }
            }
            while let Some(batch) = queue.batch(NODE) {
                log.take(&batch);
                queue.remove_written(batch.count);
            }
            log.reads.sort();
            answered.sort();
            prop_assert!(log.reads == answered, "{} reads are in the log, of {}", log.reads.len(), answered.len());
            prop_assert!(start(&journals, 0).entries.is_empty(), "the journal is emptied");
        }
    }
}
