//! The read journal: keeps served reads on this node's disk until the audit log has them, so that they survive a crash.

use model::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A queue of records that survives the end of the process. A power cut may lose the last ones.
pub trait Journal: Send + 'static {
    /// Returns all records, oldest first.
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>>;
    fn append(&mut self, record: Vec<u8>) -> io::Result<()>;
    /// Removes the oldest records.
    fn remove(&mut self, count: usize) -> io::Result<()>;
}

/// The journals of a node, one for each data group.
pub trait Journals: Send + std::marker::Sync + 'static {
    /// Opens or creates the journal of a group.
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>>;
}

type SharedRecords = Arc<Mutex<BTreeMap<GroupId, Vec<Vec<u8>>>>>;

/// Journals in memory, for the simulator and for tests. Clones share their records.
#[derive(Clone, Default)]
pub struct MemoryJournals(SharedRecords);

impl MemoryJournals {
    /// Simulates a power cut that loses all records.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Journals for MemoryJournals {
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>> {
        Ok(Box::new(MemoryJournal { groups: Arc::clone(&self.0), group }))
    }
}

struct MemoryJournal {
    groups: SharedRecords,
    group: GroupId,
}

impl Journal for MemoryJournal {
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.groups.lock().get(&self.group).cloned().unwrap_or_default())
    }
    fn append(&mut self, record: Vec<u8>) -> io::Result<()> {
        self.groups.lock().entry(self.group).or_default().push(record);
        Ok(())
    }
    fn remove(&mut self, count: usize) -> io::Result<()> {
        let mut groups = self.groups.lock();
        let records = groups.entry(self.group).or_default();
        records.drain(..count.min(records.len()));
        Ok(())
    }
}
