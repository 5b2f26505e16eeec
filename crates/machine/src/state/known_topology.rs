//! The newest topology that a node knows: from its disk, from its copy of the control plane, or from a peer.

use arc_swap::ArcSwap;
use model::Topology;
use model::cluster::Cluster;
use std::sync::Arc;
use tokio::sync::watch;

/// A shared handle to the newest known topology. Its epoch never decreases.
#[derive(Clone)]
pub struct KnownTopology(Arc<KnownTopologyInner>);

struct KnownTopologyInner {
    current: ArcSwap<Topology>,
    /// The epoch of `current`. Its lock orders the updates.
    epoch: watch::Sender<u64>,
}

impl KnownTopology {
    pub fn new(topology: Topology) -> Self {
        Self(Arc::new(KnownTopologyInner {
            epoch: watch::Sender::new(topology.epoch),
            current: ArcSwap::from_pointee(topology),
        }))
    }

    pub fn get(&self) -> Arc<Topology> {
        self.0.current.load_full()
    }

    /// Reads the topology without cloning the `Arc`, for the hot path of requests.
    pub fn with<T>(&self, read: impl FnOnce(&Topology) -> T) -> T {
        read(&self.0.current.load())
    }

    /// Stores a committed topology, unless a later one is known.
    pub fn update(&self, topology: &Arc<Topology>) {
        self.0.epoch.send_if_modified(|epoch| {
            let is_newer = topology.epoch > *epoch;
            if is_newer {
                self.0.current.store(Arc::clone(topology));
                *epoch = topology.epoch;
            }
            is_newer
        });
    }

    /// Notifies of each new epoch.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.epoch.subscribe()
    }
}

impl From<Arc<Cluster>> for KnownTopology {
    fn from(cluster: Arc<Cluster>) -> Self {
        Self::new(Topology::seed(&cluster))
    }
}
