//! In-memory storage with simulated crashes, for the simulator and for tests.
//!
//! Nothing happens on its own: a queued write becomes durable when the driver calls [`MemoryEngine::sync`], and a crash
//! loses exactly what no sync or flush has covered. The same calls in the same order give the same results. Never used
//! by a production node.

mod log;
mod space;

use crate::engine::{Done, Engine, Log, LogCounters, LogWrite, StateStore};
use log::MemoryLog;
use model::GroupId;
use parking_lot::Mutex;
use space::{MemorySpace, SpaceState};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

/// Maximum number of queued submissions; further ones are refused.
///
/// Without it, a driver that never syncs would grow the queue without bound.
pub const QUEUE_LENGTH_MAX: usize = 1 << 16;

/// The simulated storage of one node.
#[derive(Clone)]
pub struct MemoryEngine {
    core: Arc<Core>,
}

/// State shared by the engine, its log and its state stores.
pub(crate) struct Core {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Set by a crash. Every later access through this engine fails.
    is_dead: bool,
    syncs_at_once: bool,
    lies: bool,
    is_full: bool,
    /// The writes to state stores until the power is cut, if it will be.
    writes_left: Option<usize>,
    failed: Option<String>,
    queue: VecDeque<Submission>,
    log: log::LogState,
    spaces: BTreeMap<String, SpaceState>,
    counters: LogCounters,
}

struct Submission {
    writes: Vec<LogWrite>,
    wants_sync: bool,
    done: Done,
}

impl MemoryEngine {
    /// Creates an empty disk. The driver decides when writes become durable.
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

    /// Begins or ends syncing every submission at once.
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
            assert!(!state.is_dead, "a crashed engine has no disk to restart from");
            state.is_dead = true;
            dropped.append(&mut state.queue);
            let mut durable = state.log.durable.clone();
            if count > 0 {
                state.log.unsynced.iter().for_each(|write| durable.apply(write));
            }
            dropped.iter().take(count).flat_map(|s| &s.writes).for_each(|write| durable.apply(write));
            next.log = log::LogState::restored(durable);
            next.spaces = state.spaces.iter().map(|(name, space)| (name.clone(), space.restored())).collect();
            next.syncs_at_once = state.syncs_at_once;
            next.lies = state.lies;
            next.is_full = state.is_full;
        }
        // Dropped outside the lock, because values owned by a callback may use this engine in their destructor.
        drop(dropped);
        Self::with(next)
    }

    /// Makes later syncs and flushes report success without making anything durable, or stops doing so. This is an
    /// artificial bug for the simulator. The next real sync also covers the omitted writes.
    pub fn lie(&self, lies: bool) {
        self.core.state.lock().lies = lies;
    }

    /// Sets whether the disk is full. Once a write has failed, all writes fail until a restart, as on a real node,
    /// which stops.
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

    /// Flips one bit of a stored value of a state store, in both the durable and the visible copy. Returns whether the
    /// value exists.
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

impl Core {
    fn submit(&self, submission: Submission) {
        let mut state = self.state.lock();
        if state.is_dead {
            drop(state);
            return; // The node has crashed, so the callback is dropped uncalled.
        }
        if let Some(reason) = state.failed.clone() {
            drop(state);
            return (submission.done)(Err(io::Error::other(reason)));
        }
        if state.queue.len() >= QUEUE_LENGTH_MAX {
            drop(state);
            return (submission.done)(Err(io::Error::new(io::ErrorKind::WouldBlock, "the log's queue is full")));
        }
        state.queue.push_back(submission);
        let at_once = state.syncs_at_once;
        drop(state);
        if at_once {
            self.sync_some(usize::MAX);
        }
    }

    fn sync_some(&self, count: usize) -> usize {
        let mut state = self.state.lock();
        if state.is_dead {
            return 0;
        }
        let result = state.check_room();
        // After a failure every queued submission fails, because callbacks must keep the order of the log.
        let count = if result.is_err() { state.queue.len() } else { count.min(state.queue.len()) };
        let batch: Vec<Submission> = state.queue.drain(..count).collect();
        if result.is_ok() {
            state.write(&batch);
        }
        drop(state);
        for submission in batch {
            (submission.done)(result.as_ref().map(|_| ()).map_err(|e| io::Error::new(e.kind(), e.to_string())));
        }
        count
    }
}

impl State {
    fn check_alive(&self) -> io::Result<()> {
        if self.is_dead { Err(io::Error::new(io::ErrorKind::BrokenPipe, "this node has crashed")) } else { Ok(()) }
    }

    /// Returns an error if the disk takes no writes. After the first such error all writes fail until a restart.
    fn check_room(&mut self) -> io::Result<()> {
        self.check_alive()?;
        if let Some(reason) = &self.failed {
            return Err(io::Error::other(reason.clone()));
        }
        if self.is_full {
            self.failed = Some("no space left on the disk".into());
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the disk"));
        }
        Ok(())
    }

    /// Counts a write to a state store towards [`MemoryEngine::cut_after`]. Returns whether it is durable at once.
    fn count_write(&mut self) -> io::Result<bool> {
        let Some(left) = &mut self.writes_left else { return Ok(false) };
        *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the power is gone"))?;
        Ok(true)
    }

    fn write(&mut self, batch: &[Submission]) {
        for write in batch.iter().flat_map(|submission| &submission.writes) {
            self.log.write(write);
            if let LogWrite::Append { entries, .. } = write {
                self.counters.entries += entries.len() as u64;
                self.counters.bytes += entries.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
            }
        }
        if batch.iter().any(|submission| submission.wants_sync) {
            self.counters.syncs += 1;
            if !self.lies {
                self.log.sync();
            }
        }
    }
}

#[cfg(test)]
mod tests;
