//! A node that runs twice: the original on a spare machine of the network, and a clone in its place.

use super::{Image, Machine, NodeHandle, Process, World};
use model::NodeId;
use std::sync::Arc;

/// The machine on which the original runs. No node has this id.
pub const SPARE: NodeId = NodeId::new(1_000_000);
/// The distance between the boots of a clone and of its original, so that they draw different random numbers.
const CLONE_BOOTS: u64 = 300;

/// The original process of a cloned node, with its machine. The world lists only the clone.
pub struct Twin {
    id: NodeId,
    process: Process,
    machine: Machine,
    handle: Option<NodeHandle>,
}

impl World {
    /// Starts a clone of a running node from a snapshot. Returns the original, which keeps running.
    pub async fn start_clone(&mut self, id: NodeId, image: Image) -> Twin {
        let original = &self.machines[&id];
        let clone = Machine {
            clock: Arc::clone(&original.clock),
            boots: original.boots + CLONE_BOOTS,
            incarnation: original.incarnation,
            known: original.known.clone(),
            ..Machine::new(self.began)
        };
        let twin = Twin {
            id,
            process: self.processes.remove(&id).expect("the original runs"),
            machine: std::mem::replace(self.machine(id), clone),
            handle: self.handles.lock().remove(&id),
        };
        self.network.rename_host(id, SPARE);
        self.roll_back(id, image);
        self.start(id, false).await;
        twin
    }

    /// Lets clients reach the other process of the node, if that one serves.
    pub fn divert_clients(&self, twin: &mut Twin) {
        if let Some(handle) = twin.handle.take() {
            twin.handle = self.handles.lock().insert(twin.id, handle);
        }
    }

    /// Destroys the clone, and gives its place back to the original.
    pub async fn keep_original(&mut self, twin: Twin) {
        let id = twin.id;
        let original = self.take_handle(&twin);
        self.crash(id, 0).await;
        self.network.rename_host(SPARE, id);
        *self.machine(id) = twin.machine;
        self.processes.insert(id, twin.process);
        self.handles.lock().extend(original.map(|handle| (id, handle)));
    }

    /// Destroys the original.
    pub async fn keep_clone(&mut self, mut twin: Twin) {
        let id = twin.id;
        let is_diverted = self.handles.lock().get(&id).is_some_and(|handle| twin.has(handle));
        if is_diverted {
            self.handles.lock().remove(&id);
            self.divert_clients(&mut twin);
        }
        self.network.kill(SPARE);
        self.end(id, twin.process, 0).await;
    }

    /// Returns the original's handle, whether clients currently reach it or not.
    fn take_handle(&self, twin: &Twin) -> Option<NodeHandle> {
        self.handles.lock().remove(&twin.id).into_iter().chain(twin.handle.clone()).find(|handle| twin.has(handle))
    }
}

impl Twin {
    fn has(&self, handle: &NodeHandle) -> bool {
        Arc::ptr_eq(&handle.topics.node, &self.process.node)
    }
}
