//! In-memory storage with simulated crashes, for the simulator and for tests.
//!
//! Start at [`MemoryEngine`]. Nothing happens on its own: a queued write becomes durable when the test calls
//! [`MemoryEngine::sync`], and a crash loses exactly what no sync or flush has covered. The same calls in the same
//! order give the same results. `state` has the data; `log` and `state_store` implement the traits on it.

mod log;
mod state;
mod state_store;

pub(crate) use state::MemoryCore;
pub use state::QUEUE_LENGTH_MAX;

use crate::engine::{Engine, Log, StateStore};
use log::MemoryLog;
use model::GroupId;
use parking_lot::Mutex;
use state::DiskState;
use state_store::MemoryStateStore;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// The simulated storage of one node.
#[derive(Clone)]
pub struct MemoryEngine {
    core: Arc<MemoryCore>,
}

impl MemoryEngine {
    /// Creates an empty disk. The caller decides when writes become durable.
    pub fn new() -> Self {
        Self::from_state(DiskState::default())
    }

    /// Creates an empty disk that syncs every submission at once, for tests that are not about storage.
    pub fn auto_sync() -> Self {
        Self::from_state(DiskState { auto_sync: true, ..DiskState::default() })
    }

    fn from_state(state: DiskState) -> Self {
        Self { core: Arc::new(MemoryCore { state: Mutex::new(state) }) }
    }

    /// Sets whether every submission is synced at once.
    pub fn set_auto_sync(&self, is_enabled: bool) {
        self.core.state.lock().auto_sync = is_enabled;
    }

    /// Writes and syncs everything that is queued. Returns the number of submissions.
    pub fn sync(&self) -> usize {
        self.sync_first(usize::MAX)
    }

    /// Writes the first `count` queued submissions with one sync (if any of them asks for one) and calls them back in
    /// order. Returns their number.
    pub fn sync_first(&self, count: usize) -> usize {
        self.core.sync_first(count)
    }

    /// Returns the number of queued submissions.
    pub fn pending_count(&self) -> usize {
        self.core.state.lock().queue.len()
    }

    /// Simulates a power loss: volatile data is lost, queued callbacks are dropped uncalled, and every handle of this
    /// engine fails. Returns a new engine with the durable data.
    pub fn crash(&self) -> Self {
        self.crash_after_writing(0)
    }

    /// Like [`MemoryEngine::crash`], but the first `count` queued submissions reached the disk without being
    /// acknowledged, as can happen on real disks.
    ///
    /// # Panics
    /// If this engine has crashed already, because one disk must not serve two engines.
    pub fn crash_after_writing(&self, count: usize) -> Self {
        let mut dropped = VecDeque::new();
        let mut restarted = DiskState::default();
        {
            let mut state = self.core.state.lock();
            assert!(!state.has_crashed, "engine has already crashed");
            state.has_crashed = true;
            dropped.append(&mut state.queue);
            let mut durable = state.log.durable.clone();
            // The log is written in order, so earlier unsynced writes reached the disk too.
            if count > 0 {
                state.log.unsynced.iter().for_each(|write| durable.apply(write));
            }
            dropped.iter().take(count).flat_map(|submission| &submission.writes).for_each(|write| durable.apply(write));
            restarted.log = state::LogState::from_durable(durable);
            restarted.stores = state.stores.iter().map(|(name, store)| (name.clone(), store.after_crash())).collect();
            restarted.auto_sync = state.auto_sync;
            restarted.fakes_syncs = state.fakes_syncs;
            restarted.is_full = state.is_full;
        }
        // Dropped outside the lock, because values owned by a callback may use this engine in their destructor.
        drop(dropped);
        Self::from_state(restarted)
    }

    /// Returns a new engine with the durable data, like a snapshot of a running machine's disk.
    pub fn disk_image(&self) -> Self {
        let state = self.core.state.lock();
        let stores = state.stores.iter().map(|(name, store)| (name.clone(), store.after_crash())).collect();
        Self::from_state(DiskState {
            log: state::LogState::from_durable(state.log.durable.clone()),
            stores,
            ..DiskState::default()
        })
    }

    /// Makes later syncs and flushes report success without making anything durable, or stops doing so. This is a
    /// planted bug, which the simulator's checks must catch. The next real sync also covers the omitted writes.
    pub fn set_fake_syncs(&self, fakes_syncs: bool) {
        self.core.state.lock().fakes_syncs = fakes_syncs;
    }

    /// Sets whether the disk is full. Once a write has failed, all writes fail until a restart; a real node stops.
    pub fn set_disk_full(&self, is_full: bool) {
        self.core.state.lock().is_full = is_full;
    }

    /// Makes the next `writes` batches of state stores durable at once, and later ones fail, as if the power were cut
    /// between two batches. The engine still needs a [`MemoryEngine::crash`].
    pub fn cut_power_after(&self, writes: usize) {
        self.core.state.lock().writes_until_power_cut = Some(writes);
    }

    /// Returns the reason why this engine stopped writing, if it did. A real node would have ended its process.
    pub fn failure(&self) -> Option<String> {
        self.core.state.lock().failure.clone()
    }

    /// Flips one bit of a stored log entry, in both the durable and the visible copy. Returns whether the entry exists.
    pub fn flip_log_bit(&self, group: GroupId, index: u64, bit: usize) -> bool {
        self.core.state.lock().log.flip_bit(group, index, bit)
    }

    /// Flips one bit of a value in a state store, in both the durable and the visible copy. Returns whether it exists.
    pub fn flip_store_bit(&self, name: &str, keyspace: crate::Keyspace, key: &[u8], bit: usize) -> bool {
        self.core.state.lock().stores.get_mut(name).is_some_and(|store| store.flip_bit(keyspace, key, bit))
    }
}

impl Default for MemoryEngine {
    fn default() -> Self {
        Self::new()
    }
}

impl Engine for MemoryEngine {
    fn log(&self) -> Arc<dyn Log> {
        Arc::new(MemoryLog { core: self.core.clone() })
    }

    fn state_store(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        crate::name::validate(name)?;
        let mut state = self.core.state.lock();
        state.check_alive()?;
        state.stores.entry(name.to_owned()).or_default().open(keyspaces)?;
        Ok(Arc::new(MemoryStateStore::new(self.core.clone(), name)))
    }
}

#[cfg(test)]
mod tests;
