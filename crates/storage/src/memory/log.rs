//! The shared log in memory: a visible copy and the durable copy that survives a crash.

use super::state::{MemoryCore, MemorySubmission, entry_key};
use crate::checksum;
use crate::engine::{Log, LogCounters, LogWrite, SubmitCallback};
use model::GroupId;
use std::io;
use std::sync::Arc;

/// A handle of the log, valid until the next simulated crash.
pub(super) struct MemoryLog {
    pub(super) core: Arc<MemoryCore>,
}

impl Log for MemoryLog {
    fn submit(&self, writes: Vec<LogWrite>, sync: bool, on_done: SubmitCallback) {
        self.core.submit(MemorySubmission { writes, wants_sync: sync, on_done });
    }

    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let mut entries = Vec::new();
        let mut size_bytes = 0;
        if from >= to {
            return Ok(entries);
        }
        for ((_, index), stored) in state.log.visible.entries.range((group, from)..(group, to)) {
            let bytes = checksum::unwrap(&entry_key(group, *index), stored)?;
            size_bytes += bytes.len();
            if size_bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push((*index, bytes.to_vec()));
        }
        Ok(entries)
    }

    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let mut indices = state.log.visible.entries.range((group, 0)..=(group, u64::MAX)).map(|((_, index), _)| *index);
        let Some(first) = indices.next() else { return Ok(None) };
        Ok(Some((first, indices.next_back().unwrap_or(first))))
    }

    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let stored = state.log.visible.metas.get(&(group, key.to_owned()));
        stored.map(|stored| checksum::unwrap(key.as_bytes(), stored).map(<[u8]>::to_vec)).transpose()
    }

    fn counters(&self) -> LogCounters {
        self.core.state.lock().counters
    }
}
