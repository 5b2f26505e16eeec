//! The read journal: keeps served reads on this node's disk until the audit log has them, so that they survive a crash.

use futures::future::BoxFuture;
use model::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A queue of records that survives the end of the process. A power cut may lose those that are not synced.
pub trait Journal: Send + 'static {
    /// Returns all records, oldest first.
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>>;
    fn append(&mut self, record: Vec<u8>) -> io::Result<()>;
    /// Syncs the records so far. More can be appended meanwhile.
    fn sync(&mut self) -> BoxFuture<'static, io::Result<()>>;
    /// Removes the oldest records.
    fn remove(&mut self, count: usize) -> io::Result<()>;
}

/// The journals of a node, one for each data group.
pub trait JournalStore: Send + std::marker::Sync + 'static {
    /// Opens or creates the journal of a group.
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>>;
}

#[derive(Default)]
struct JournalContents {
    records: Vec<Vec<u8>>,
    /// The number of records, from the oldest, that are synced.
    synced_count: usize,
}

type SharedContents = Arc<Mutex<BTreeMap<GroupId, JournalContents>>>;

/// Journals in memory, for the simulator and for tests. Clones share their records.
#[derive(Clone, Default)]
pub struct MemoryJournalStore(SharedContents);

impl MemoryJournalStore {
    /// Simulates the loss of the disk.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Simulates a power cut that loses all records that are not synced.
    pub fn cut_power(&self) {
        self.0.lock().values_mut().for_each(|contents| contents.records.truncate(contents.synced_count));
    }
}

impl JournalStore for MemoryJournalStore {
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>> {
        Ok(Box::new(MemoryJournal { groups: Arc::clone(&self.0), group }))
    }
}

struct MemoryJournal {
    groups: SharedContents,
    group: GroupId,
}

impl Journal for MemoryJournal {
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.groups.lock().entry(self.group).or_default().records.clone())
    }
    fn append(&mut self, record: Vec<u8>) -> io::Result<()> {
        self.groups.lock().entry(self.group).or_default().records.push(record);
        Ok(())
    }
    fn sync(&mut self) -> BoxFuture<'static, io::Result<()>> {
        self.groups.lock().entry(self.group).and_modify(|contents| contents.synced_count = contents.records.len());
        Box::pin(async { Ok(()) })
    }
    fn remove(&mut self, count: usize) -> io::Result<()> {
        let mut groups = self.groups.lock();
        let contents = groups.entry(self.group).or_default();
        contents.records.drain(..count.min(contents.records.len()));
        contents.synced_count = contents.synced_count.saturating_sub(count);
        Ok(())
    }
}
