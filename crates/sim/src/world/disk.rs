//! The timing of a simulated disk.

use crate::conditions::Conditions;
use crate::random::Random;
use crate::trace::Trace;
use model::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage::MemoryEngine;
use tokio::sync::Notify;

/// A disk that syncs queued writes after a short random delay.
pub(super) struct Disk {
    pub(super) node: NodeId,
    pub(super) engine: MemoryEngine,
    pub(super) queued: Arc<Notify>,
    pub(super) slow_until: Arc<AtomicU64>,
    pub(super) conditions: Arc<Conditions>,
    pub(super) random: Random,
    pub(super) trace: Arc<Trace>,
}

impl Disk {
    pub(super) async fn run(mut self) {
        loop {
            let waiting = self.engine.pending_count();
            if waiting == 0 {
                self.queued.notified().await;
                continue;
            }
            let is_slow = self.slow_until.load(Ordering::Relaxed) > self.trace.now_us() || self.random.below(200) == 0;
            let pause = if is_slow { self.random.micros(5_000, 80_000) } else { self.random.micros(50, 1_500) };
            tokio::time::sleep(pause + self.conditions.stall_left(self.node)).await;
            self.engine.sync_first(waiting);
        }
    }
}
