//! Resumes an interrupted snapshot, also after an election.
//!
//! Replicas have the same rows in different files, so only the first sender can continue. The receiver names it to a new
//! leader, which hands the leadership back. Otherwise a copy that takes longer than a term would never end.
//!
//! Invariant: leadership is handed back only to a voter that responds and has caught up, and never in a term that
//! started with a transfer.

use crate::read_index::LeaderLease;
use crate::state_machine::Raft;
use crate::types::LogId;
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::CheckpointInstaller;
use tokio::sync::watch;
use tokio::time::Instant;

/// A transfer that has run for less than this restarts with the new sender, which spares clients a change of leader.
const RESUMABLE_DURATION_MIN: Duration = Duration::from_secs(5);
/// Time for which other senders are refused. The first one may be gone.
const SENDER_TIMEOUT: Duration = Duration::from_secs(30);

/// The files of an unfinished snapshot.
pub(crate) struct PartialSnapshot {
    pub installer: Box<dyn CheckpointInstaller>,
    pub sender: NodeId,
    pub started_at: Instant,
    /// The time at which the last bytes arrived.
    pub last_received_at: Instant,
    /// The time of another node's first offer since then.
    pub contested_at: Option<Instant>,
}

impl PartialSnapshot {
    pub fn new(installer: Box<dyn CheckpointInstaller>, sender: NodeId) -> Self {
        Self { installer, sender, started_at: Instant::now(), last_received_at: Instant::now(), contested_at: None }
    }

    /// Accepts an offer from a node, or returns the earlier sender to wait for.
    pub fn accept_offer(&mut self, from: NodeId) -> Result<(), NodeId> {
        let now = Instant::now();
        if from != self.sender {
            if self.last_received_at - self.started_at >= RESUMABLE_DURATION_MIN
                && now - *self.contested_at.get_or_insert(now) < SENDER_TIMEOUT
            {
                return Err(self.sender);
            }
            self.sender = from;
            self.started_at = now;
            self.contested_at = None;
        }
        self.last_received_at = now;
        Ok(())
    }
}

/// Transfers the leadership to the senders that receivers wait for. Runs until the group stops.
pub(crate) async fn return_leadership_to_sender(
    raft: Raft,
    lease: Arc<LeaderLease>,
    mut awaited: watch::Receiver<Option<(u64, u64)>>,
    transferred_term: Arc<AtomicU64>,
) {
    let metrics = raft.metrics();
    // The former leader must respond, and reach the end of the log, within this time.
    let lag_max = Duration::from_millis(raft.config().election_timeout_max);
    while awaited.changed().await.is_ok() {
        let last = metrics.borrow_watched().last_log_index;
        tokio::time::sleep(lag_max).await;
        let Some((term, to)) = *awaited.borrow_and_update() else { continue };
        let current = metrics.borrow_watched().clone();
        let matched = current.replication.as_ref().and_then(|by_node| *by_node.get(&to)?);
        let last_ack = current.heartbeat.as_ref().and_then(|by_node| *by_node.get(&to)?);
        let can_lead = current.membership_config.membership().voter_ids().any(|voter| voter == to)
            && matched.as_ref().map(LogId::index) >= last
            && last_ack.is_some_and(|time| openraft::Instant::elapsed(&*time) < lag_max);
        // A transfer is never undone: its node may be stopping, or two copies may wait for different senders.
        if can_lead && current.current_term == term && transferred_term.load(Ordering::Relaxed) != term {
            tracing::info!(to, "handing the leadership back to the sender of a snapshot");
            lease.release(term);
            // Fails only if the group has stopped.
            let _ = raft.trigger().transfer_leader(to).await;
        }
    }
}
