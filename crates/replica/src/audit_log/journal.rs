//! Answered reads on this node's disk until the audit log has them, so that they survive the end of the process.

use model::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A queue of records that survives the end of the process. A power cut may take the last ones.
pub trait Journal: Send + 'static {
    /// Returns all records, oldest first.
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>>;
    /// Adds a record.
    fn append(&mut self, record: Vec<u8>) -> io::Result<()>;
    /// Removes the oldest records.
    fn remove(&mut self, count: usize) -> io::Result<()>;
}

/// The journals of a node, one for each data group.
pub trait Journals: Send + std::marker::Sync + 'static {
    /// Opens or creates the journal of a group.
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>>;
}

/// The records of each group in memory.
type Kept = Arc<Mutex<BTreeMap<GroupId, Vec<Vec<u8>>>>>;

/// Journals in memory, for the simulator and for tests. Clones share their records.
#[derive(Clone, Default)]
pub struct MemoryJournals(Kept);

impl MemoryJournals {
    /// Simulates a power cut that takes all records.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Journals for MemoryJournals {
    fn open(&self, group: GroupId) -> io::Result<Box<dyn Journal>> {
        Ok(Box::new(MemoryJournal { kept: Arc::clone(&self.0), group }))
    }
}

struct MemoryJournal {
    kept: Kept,
    group: GroupId,
}

impl Journal for MemoryJournal {
    fn records(&mut self) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.kept.lock().get(&self.group).cloned().unwrap_or_default())
    }
    fn append(&mut self, record: Vec<u8>) -> io::Result<()> {
        self.kept.lock().entry(self.group).or_default().push(record);
        Ok(())
    }
    fn remove(&mut self, count: usize) -> io::Result<()> {
        let mut kept = self.kept.lock();
        let records = kept.entry(self.group).or_default();
        records.drain(..count.min(records.len()));
        Ok(())
    }
}
