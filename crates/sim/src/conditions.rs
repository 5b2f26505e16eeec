//! The locations of nodes, and the latency and loss of the links between them.

use model::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use transport::PathQuality;

/// The network's conditions, which may change during a run.
#[derive(Default)]
pub struct LinkConditions {
    /// The number of messages lost in a million.
    pub loss_ppm: AtomicU32,
    /// The maximum random addition to each delay, in microseconds. It reorders messages.
    pub jitter_us: AtomicU64,
    /// The time that is added to every delay, in microseconds.
    pub delay_us: AtomicU64,
    /// The node whose round trips take 150 ms.
    pub distant_node: Mutex<Option<NodeId>>,
    /// The times until which nodes send, receive and write nothing. Their timers go on.
    stalled_until: Mutex<BTreeMap<NodeId, Instant>>,
    /// Every node that the cluster has ever had.
    locations: Mutex<BTreeMap<NodeId, reference::Node>>,
}

impl LinkConditions {
    pub(crate) fn path_quality(&self, from: NodeId, to: NodeId) -> PathQuality {
        let is_same_region = self.region_of(from) == self.region_of(to);
        let (base_us, spread_us) = if is_same_region { (200, 800) } else { (20_000, 40_000) };
        let base_us = if self.distant_node.lock().is_some_and(|distant| distant == from || distant == to) {
            75_000
        } else {
            base_us
        };
        PathQuality {
            delay: Duration::from_micros(base_us + self.delay_us.load(Ordering::Relaxed))
                + self.remaining_stall(from).max(self.remaining_stall(to)),
            jitter: Duration::from_micros(spread_us + self.jitter_us.load(Ordering::Relaxed)),
            loss_ppm: self.loss_ppm.load(Ordering::Relaxed),
        }
    }
    pub(crate) fn set_location(&self, id: NodeId, node: reference::Node) {
        self.locations.lock().insert(id, node);
    }
    /// Returns the position of a node's region.
    pub fn region_of(&self, id: NodeId) -> usize {
        self.locations.lock().get(&id).map_or(usize::MAX, |node| node.region)
    }
    /// Returns the id of a node as the workload names it.
    pub fn id_of(&self, node: reference::Node) -> Option<NodeId> {
        self.locations.lock().iter().find(|(_, location)| **location == node).map(|(id, _)| *id)
    }
    /// Delays everything that a node sends, receives and writes.
    pub fn stall(&self, node: NodeId, duration: Duration) {
        self.stalled_until.lock().insert(node, Instant::now() + duration);
    }
    /// Returns the time until a node's stall ends.
    pub fn remaining_stall(&self, node: NodeId) -> Duration {
        self.stalled_until.lock().get(&node).map_or(Duration::ZERO, |until| until.duration_since(Instant::now()))
    }
    /// Resets the network to its normal conditions.
    pub fn reset(&self) {
        self.loss_ppm.store(0, Ordering::Relaxed);
        self.jitter_us.store(0, Ordering::Relaxed);
        self.delay_us.store(0, Ordering::Relaxed);
    }
}
