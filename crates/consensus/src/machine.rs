//! The interface of the replicated state machine, implemented by the node.
//!
//! Invariant: an implementation stores the applied position in the same atomic batch as the effects of the commands, so
//! that each command takes effect exactly once across crashes.

use bytes::Bytes;
use std::io;
use std::sync::Arc;
use storage::StateStore;

/// A committed command.
#[derive(Clone, Copy, Debug)]
pub struct CommittedCommand<'a> {
    /// The index of the command in the log.
    pub index: u64,
    pub command: &'a [u8],
    /// Whether a client on this node waits for the result. If not, the result is discarded and may be empty.
    pub is_awaited: bool,
}

/// The state machine of one group. Its methods are called in order and never concurrently, except the two counters.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies committed commands in order and returns one result for each. An error stops the group: it must mean a
    /// disk failure, never a refused command, which is a result.
    ///
    /// All effects must be written in storage batches that also store, under the machine's own meta key, the position
    /// after the commands in them. `position(n)` returns the position after the first `n` commands. The last batch
    /// stores the position after all commands, even if there are none.
    fn apply(&self, commands: &[CommittedCommand<'_>], position: &dyn Fn(usize) -> Vec<u8>) -> io::Result<Vec<Bytes>>;

    /// Returns the position stored by the last apply that survived, or `None` for a new group.
    fn position(&self) -> io::Result<Option<Vec<u8>>>;

    /// Returns the index of the last applied entry that changed readable data, or a later one; linearizable reads need
    /// not wait for the entries after it. It must rise before the change is visible. `None` means the applied index.
    fn last_change_index(&self) -> Option<u64> {
        None
    }

    /// Returns a number that rises with each client request. Snapshots are throttled by it.
    fn request_count(&self) -> u64 {
        0
    }

    /// Returns the state store, for checkpoints and installs.
    fn state_store(&self) -> Arc<dyn StateStore>;

    /// Called after an install has replaced the content of the state store. The machine must reload everything that it
    /// keeps in memory.
    fn reload(&self) -> io::Result<()>;
}
