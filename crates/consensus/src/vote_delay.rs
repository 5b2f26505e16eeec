//! Delays a node's votes and campaigns after a start.
//!
//! A restarted node does not know when it last granted a lease (see [`crate::read_index`]), and its settings may have
//! changed since.
//!
//! Invariant: a node neither votes nor campaigns until any lease from before its start has expired, and it never offers
//! a longer lease than the length on its disk.

use crate::defects;
use crate::log::LogStore;
use crate::options::GroupOptions;
use crate::state_machine::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) struct VoteDelay {
    /// The end of the last lease that an earlier process may have granted.
    ends_at: Instant,
    /// The configured length of a lease, and the length that was on disk at the start.
    config_ms: u64,
    stored_ms: u64,
    /// The length that this node offers its leader now. It never exceeds the length on disk.
    offered_ms: AtomicU64,
}

impl VoteDelay {
    /// Starts the wait. A node with a log may have granted a lease without storing its length, as earlier versions do.
    pub fn new(options: &GroupOptions, has_log: bool, stored_ms: u64) -> Self {
        let config_ms = options.timing.election_max_ms;
        let granted_ms = if has_log { config_ms.max(stored_ms) } else { stored_ms };
        let wait =
            if options.defect.has(defects::EARLY_VOTES) { Duration::ZERO } else { Duration::from_millis(granted_ms) };
        Self {
            ends_at: Instant::now() + wait,
            config_ms,
            stored_ms,
            offered_ms: AtomicU64::new(config_ms.min(stored_ms)),
        }
    }

    /// Returns whether the node may vote now.
    pub fn may_vote(&self) -> bool {
        Instant::now() >= self.ends_at
    }

    /// Returns the time after an append in which this node votes for no other node.
    pub fn lease_ms(&self) -> u64 {
        self.offered_ms.load(Ordering::SeqCst)
    }

    /// Stores the configured lease length: a longer one at once, a shorter one after the old lease has expired.
    pub async fn store_lease(&self, store: &LogStore) {
        if self.config_ms < self.stored_ms {
            tokio::time::sleep_until(self.ends_at).await;
        }
        // A disk that fails stops the group at its next write.
        if self.config_ms != self.stored_ms && store.save_lease_ms(self.config_ms).await.is_ok() {
            self.offered_ms.store(self.config_ms, Ordering::SeqCst);
        }
    }

    /// Lets the node campaign as soon as it may vote. The only voter of a group has granted nothing, and need not wait.
    pub async fn enable_elections(&self, raft: &Raft) {
        let mut metrics = raft.metrics();
        while !self.may_vote() {
            let is_alone = {
                let metrics = metrics.borrow_watched();
                metrics.membership_config.voter_ids().eq([metrics.id])
            };
            // Waits for the next change of the metrics; the timeout or a stopped group ends the loop.
            if is_alone || !matches!(tokio::time::timeout_at(self.ends_at, metrics.changed()).await, Ok(Ok(()))) {
                break;
            }
        }
        raft.runtime_config().elect(true);
    }
}
