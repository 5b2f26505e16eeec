//! The timing of a simulated disk.

use crate::conditions::LinkConditions;
use crate::random::Random;
use crate::trace::Trace;
use model::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::MemoryEngine;
use tokio::sync::Notify;

/// A disk that syncs queued writes after a short random delay.
pub(super) struct DiskSyncer {
    pub(super) node: NodeId,
    pub(super) engine: MemoryEngine,
    pub(super) write_queued: Arc<Notify>,
    pub(super) slow_until_us: Arc<AtomicU64>,
    pub(super) conditions: Arc<LinkConditions>,
    pub(super) random: Random,
    pub(super) trace: Arc<Trace>,
}

impl DiskSyncer {
    pub(super) async fn run(mut self) {
        loop {
            let pending = self.engine.pending_count();
            if pending == 0 {
                self.write_queued.notified().await;
                continue;
            }
            let is_slow =
                self.slow_until_us.load(Ordering::Relaxed) > self.trace.now_us() || self.random.below(200) == 0;
            let latency = if is_slow { self.random.micros(5_000, 80_000) } else { self.random.micros(50, 1_500) };
            tokio::time::sleep(latency + self.conditions.remaining_stall(self.node)).await;
            self.engine.sync_first(pending);
        }
    }
}
