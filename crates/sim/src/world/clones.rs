//! A node that runs twice: the original on a spare machine of the network, and a clone in its place.

use super::{DiskSnapshot, NodeHandle, NodeProcess, SimWorld, SimulatedMachine};
use model::NodeId;
use std::sync::Arc;

/// The machine on which the original runs. No node has this id.
pub const SPARE_HOST: NodeId = NodeId::new(1_000_000);
/// The distance between the boots of a clone and of its original, so that they draw different random numbers.
const CLONE_BOOT_OFFSET: u64 = 300;

/// The original process of a cloned node, with its machine. The world lists only the clone.
pub struct DetachedOriginal {
    id: NodeId,
    process: NodeProcess,
    machine: SimulatedMachine,
    handle: Option<NodeHandle>,
}

impl SimWorld {
    /// Starts a clone of a running node from a snapshot. Returns the original, which keeps running.
    pub async fn start_clone(&mut self, id: NodeId, snapshot: DiskSnapshot) -> DetachedOriginal {
        let original = &self.machines[&id];
        let clone = SimulatedMachine {
            clock: Arc::clone(&original.clock),
            boot_count: original.boot_count + CLONE_BOOT_OFFSET,
            incarnation: original.incarnation,
            known_topology: original.known_topology.clone(),
            ..SimulatedMachine::new(self.started_at)
        };
        let detached = DetachedOriginal {
            id,
            process: self.processes.remove(&id).expect("the original runs"),
            machine: std::mem::replace(self.machine_mut(id), clone),
            handle: self.handles.lock().remove(&id),
        };
        self.network.rename_host(id, SPARE_HOST);
        self.roll_back(id, snapshot);
        self.start(id, false).await;
        detached
    }

    /// Lets clients reach the other process of the node, if that one serves.
    pub fn divert_clients(&self, detached: &mut DetachedOriginal) {
        if let Some(handle) = detached.handle.take() {
            detached.handle = self.handles.lock().insert(detached.id, handle);
        }
    }

    /// Destroys the clone, and gives its place back to the original.
    pub async fn keep_original(&mut self, detached: DetachedOriginal) {
        let id = detached.id;
        let original = self.take_handle(&detached);
        self.crash(id, 0).await;
        self.network.rename_host(SPARE_HOST, id);
        *self.machine_mut(id) = detached.machine;
        self.processes.insert(id, detached.process);
        self.handles.lock().extend(original.map(|handle| (id, handle)));
    }

    /// Destroys the original.
    pub async fn keep_clone(&mut self, mut detached: DetachedOriginal) {
        let id = detached.id;
        let is_diverted = self.handles.lock().get(&id).is_some_and(|handle| detached.owns(handle));
        if is_diverted {
            self.handles.lock().remove(&id);
            self.divert_clients(&mut detached);
        }
        self.network.kill(SPARE_HOST);
        self.stop_process(id, detached.process, 0).await;
    }

    /// Returns the original's handle, whether clients currently reach it or not.
    fn take_handle(&self, detached: &DetachedOriginal) -> Option<NodeHandle> {
        self.handles
            .lock()
            .remove(&detached.id)
            .into_iter()
            .chain(detached.handle.clone())
            .find(|handle| detached.owns(handle))
    }
}

impl DetachedOriginal {
    fn owns(&self, handle: &NodeHandle) -> bool {
        Arc::ptr_eq(&handle.topics.node, &self.process.node)
    }
}
