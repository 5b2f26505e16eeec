//! In-memory storage with simulated crashes, for the simulator and for tests.
//!
//! Start at [`MemoryEngine`]. Nothing happens on its own: a queued write becomes durable when the test calls
//! [`MemoryEngine::sync`], and a crash loses exactly what no sync or flush has covered. The same calls in the same
//! order give the same results. `state` has the data; `log` and `state_store` implement the traits on it.

mod log;
mod space;
mod state;

pub(crate) use state::Core;
pub use state::QUEUE_LENGTH_MAX;

use crate::engine::{Engine, Log, StateStore};
use log::MemoryLog;
use model::GroupId;
use parking_lot::Mutex;
use space::MemorySpace;
use state::State;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// The simulated storage of one node.
#[derive(Clone)]
pub struct MemoryEngine {
    core: Arc<Core>,
}

impl MemoryEngine {
    /// Creates an empty disk. The caller decides when writes become durable.
    pub fn new() -> Self {
        Self::with(State::default())
    }

    /// Creates an empty disk that syncs every submission at once, for tests that are not about storage.
    pub fn auto_sync() -> Self {
        Self::with(State { syncs_at_once: true, ..State::default() })
    }

    fn with(state: State) -> Self {
        Self { core: Arc::new(Core { state: Mutex::new(state) }) }
    }

    /// Sets whether every submission is synced at once.
    pub fn sync_at_once(&self, is_on: bool) {
        self.core.state.lock().syncs_at_once = is_on;
    }

    /// Writes and syncs everything that is queued. Returns the number of submissions.
    pub fn sync(&self) -> usize {
        self.sync_some(usize::MAX)
    }

    /// Writes the first `count` queued submissions with one sync (if any of them asks for one) and calls them back in
    /// order. Returns their number.
    pub fn sync_some(&self, count: usize) -> usize {
        self.core.sync_some(count)
    }

    /// Returns the number of queued submissions.
    pub fn pending(&self) -> usize {
        self.core.state.lock().queue.len()
    }

    /// Simulates a power loss: volatile data is lost, queued callbacks are dropped uncalled, and every handle of this
    /// engine fails. Returns a new engine with the durable data.
    pub fn crash(&self) -> Self {
        self.crash_keeping(0)
    }

    /// Like [`MemoryEngine::crash`], but the first `count` queued submissions reached the disk without being
    /// acknowledged, as can happen on real disks.
    ///
    /// # Panics
    /// If this engine has crashed already, because one disk must not serve two engines.
    pub fn crash_keeping(&self, count: usize) -> Self {
        let mut dropped = VecDeque::new();
        let mut next = State::default();
        {
            let mut state = self.core.state.lock();
            assert!(!state.is_dead, "engine has already crashed");
            state.is_dead = true;
            dropped.append(&mut state.queue);
            let mut durable = state.log.durable.clone();
            // The log is written in order, so earlier unsynced writes reached the disk too.
            if count > 0 {
                state.log.unsynced.iter().for_each(|write| durable.apply(write));
            }
            dropped.iter().take(count).flat_map(|s| &s.writes).for_each(|write| durable.apply(write));
            next.log = state::LogState::restored(durable);
            next.spaces = state.spaces.iter().map(|(name, space)| (name.clone(), space.restored())).collect();
            next.syncs_at_once = state.syncs_at_once;
            next.fakes_syncs = state.fakes_syncs;
            next.is_full = state.is_full;
        }
        // Dropped outside the lock, because values owned by a callback may use this engine in their destructor.
        drop(dropped);
        Self::with(next)
    }

    /// Returns a new engine with the durable data, like a snapshot of a running machine's disk.
    pub fn image(&self) -> Self {
        let state = self.core.state.lock();
        let spaces = state.spaces.iter().map(|(name, space)| (name.clone(), space.restored())).collect();
        Self::with(State { log: state::LogState::restored(state.log.durable.clone()), spaces, ..State::default() })
    }

    /// Makes later syncs and flushes report success without making anything durable, or stops doing so. This is a
    /// planted bug, which the simulator's checks must catch. The next real sync also covers the omitted writes.
    pub fn lie(&self, fakes_syncs: bool) {
        self.core.state.lock().fakes_syncs = fakes_syncs;
    }

    /// Sets whether the disk is full. Once a write has failed, all writes fail until a restart; a real node stops.
    pub fn full(&self, is_full: bool) {
        self.core.state.lock().is_full = is_full;
    }

    /// Makes the next `writes` batches of state stores durable at once, and later ones fail, as if the power were cut
    /// between two batches. The engine still needs a [`MemoryEngine::crash`].
    pub fn cut_after(&self, writes: usize) {
        self.core.state.lock().writes_left = Some(writes);
    }

    /// Returns the reason why this engine stopped writing, if it did. A real node would have ended its process.
    pub fn failed(&self) -> Option<String> {
        self.core.state.lock().failed.clone()
    }

    /// Flips one bit of a stored log entry, in both the durable and the visible copy. Returns whether the entry exists.
    pub fn flip_log(&self, group: GroupId, index: u64, bit: usize) -> bool {
        self.core.state.lock().log.flip(group, index, bit)
    }

    /// Flips one bit of a value in a state store, in both the durable and the visible copy. Returns whether it exists.
    pub fn flip_space(&self, name: &str, keyspace: crate::Keyspace, key: &[u8], bit: usize) -> bool {
        self.core.state.lock().spaces.get_mut(name).is_some_and(|space| space.flip(keyspace, key, bit))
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

    fn space(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        crate::name::check(name)?;
        let mut state = self.core.state.lock();
        state.check_alive()?;
        state.spaces.entry(name.to_owned()).or_default().open(keyspaces)?;
        Ok(Arc::new(MemorySpace::new(self.core.clone(), name)))
    }
}

#[cfg(test)]
mod tests;
