//! Decides from when on a node that has started takes part in elections.
//!
//! A restarted node has forgotten when it last granted a lease, so it neither votes nor campaigns until that lease is
//! surely over. Its settings may have changed meanwhile, so the length of a lease is on disk before it is stated.

use crate::log::LogStore;
use crate::options::GroupOptions;
use crate::state::Raft;
use model::Defect;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The part of this node in elections.
pub(crate) struct Voting {
    /// The end of the last lease that an earlier process may have granted.
    from: Instant,
    /// The length of a lease by the settings, and the one that was on disk at the start.
    set_ms: u64,
    stored_ms: u64,
    /// The length that may be stated now.
    stated_ms: AtomicU64,
}

impl Voting {
    /// Starts now. `has_log` tells whether the node may have granted a lease that is not on disk, as earlier versions do.
    pub fn new(options: &GroupOptions, has_log: bool, stored_ms: u64) -> Self {
        let set_ms = options.timing.election_max_ms;
        let granted_ms = if has_log { set_ms.max(stored_ms) } else { stored_ms };
        let wait =
            if options.defect.has(Defect::EarlyVotes) { Duration::ZERO } else { Duration::from_millis(granted_ms) };
        Self { from: Instant::now() + wait, set_ms, stored_ms, stated_ms: AtomicU64::new(set_ms.min(stored_ms)) }
    }

    /// Returns whether the node may vote now.
    pub fn is_open(&self) -> bool {
        Instant::now() >= self.from
    }

    /// Returns the time after an append in which this node helps no other one to lead.
    pub fn lease_ms(&self) -> u64 {
        self.stated_ms.load(Ordering::SeqCst)
    }

    /// Stores the lease of the settings: a longer one at once, a shorter one when the earlier one is over.
    pub async fn store_lease(&self, store: &LogStore) {
        if self.set_ms < self.stored_ms {
            tokio::time::sleep_until(self.from).await;
        }
        // A disk that fails stops the group at its next write.
        if self.set_ms != self.stored_ms && store.save_lease_ms(self.set_ms).await.is_ok() {
            self.stated_ms.store(self.set_ms, Ordering::SeqCst);
        }
    }

    /// Lets the node campaign as soon as it may vote. The only voter of a group has granted nothing, and need not wait.
    pub async fn begin_campaigns(&self, raft: &Raft) {
        let mut metrics = raft.metrics();
        while !self.is_open() {
            let is_alone = {
                let metrics = metrics.borrow_watched();
                metrics.membership_config.voter_ids().eq([metrics.id])
            };
            if is_alone || !matches!(tokio::time::timeout_at(self.from, metrics.changed()).await, Ok(Ok(()))) {
                break;
            }
        }
        raft.runtime_config().elect(true);
    }
}
