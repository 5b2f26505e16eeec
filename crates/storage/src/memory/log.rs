//! The shared log in memory: a visible copy and the durable copy that survives a crash.

use super::state::{Core, Submission, entry_key};
use crate::checked;
use crate::engine::{Done, Log, LogCounters, LogWrite};
use model::GroupId;
use std::io;
use std::sync::Arc;

/// A handle of the log, valid until the next simulated crash.
pub(super) struct MemoryLog {
    pub(super) core: Arc<Core>,
}

impl Log for MemoryLog {
    fn submit(&self, writes: Vec<LogWrite>, sync: bool, done: Done) {
        self.core.submit(Submission { writes, wants_sync: sync, done });
    }

    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let mut found = Vec::new();
        let mut size_bytes = 0;
        if from >= to {
            return Ok(found);
        }
        for ((_, index), stored) in state.log.visible.entries.range((group, from)..(group, to)) {
            let bytes = checked::unwrap(&entry_key(group, *index), stored)?;
            size_bytes += bytes.len();
            if size_bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push((*index, bytes.to_vec()));
        }
        Ok(found)
    }

    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let mut all = state.log.visible.entries.range((group, 0)..=(group, u64::MAX)).map(|((_, index), _)| *index);
        let Some(first) = all.next() else { return Ok(None) };
        Ok(Some((first, all.next_back().unwrap_or(first))))
    }

    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>> {
        let state = self.core.state.lock();
        state.check_alive()?;
        let stored = state.log.visible.metas.get(&(group, key.to_owned()));
        stored.map(|stored| checked::unwrap(key.as_bytes(), stored).map(<[u8]>::to_vec)).transpose()
    }

    fn counters(&self) -> LogCounters {
        self.core.state.lock().counters
    }
}
