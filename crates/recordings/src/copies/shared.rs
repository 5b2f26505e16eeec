//! The state that all transfers of a node share, and the rules of residency that each of them checks.
//!
//! Invariant: a recording's bytes are stored in, and sent to, only regions that may receive its tenant's data. Files of
//! the archive stay in their region.

use super::pinned::Pins;
use super::tier::ObjectStorage;
use super::wire::{Discard, Failure, SEGMENT_BYTES};
use crate::defects;
use blobs::files::Files;
use blobs::{BlobName, placement};
use bytes::BytesMut;
use futures::future::join_all;
use model::topology::NodeState;
use model::{NodeId, RegionId};
use parking_lot::Mutex;
use replica::Node;
use replica::wait::run_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};

/// The number of reported copies that wait for repair. Further ones are left to the scrub.
const SUSPECTS_MAX: usize = 4_096;
/// The time for which a node that has not responded is tried last.
const AVOID_TIME: Duration = Duration::from_secs(10);
/// The number of acknowledged uploads whose last copy may still be on its way. Repair makes that of further ones.
const LINGERING_MAX: usize = 64;

pub(super) struct Shared {
    pub(super) node: Arc<Node>,
    pub(super) files: Option<Arc<dyn Files>>,
    /// Without it, the node keeps no recordings: its groups would store their keys unencrypted.
    pub(super) has_root_key: bool,
    pub(super) storage: watch::Sender<Option<Arc<ObjectStorage>>>,
    /// The files that are being written on this node.
    pub(super) arriving: Mutex<Vec<Arc<Arrival>>>,
    pub(super) lingering: Semaphore,
    pub(super) pins: Mutex<Pins>,
    suspects: Mutex<BTreeSet<BlobName>>,
    suspected: Notify,
    /// The monotonic times until which nodes are tried last.
    avoided: Mutex<BTreeMap<NodeId, Duration>>,
}

pub(super) struct Arrival {
    pub(super) name: BlobName,
    pub(super) is_discarded: AtomicBool,
}

/// The result of reading a segment from the disk.
enum Local {
    Bytes(BytesMut),
    Stub,
    Absent,
}

impl Shared {
    pub(super) fn new(node: Arc<Node>, files: Option<Arc<dyn Files>>, has_root_key: bool) -> Self {
        Self {
            node,
            has_root_key: has_root_key && files.is_some(),
            files,
            storage: watch::Sender::new(None),
            arriving: Mutex::default(),
            lingering: Semaphore::new(LINGERING_MAX),
            pins: Mutex::default(),
            suspects: Mutex::default(),
            suspected: Notify::new(),
            avoided: Mutex::default(),
        }
    }

    /// Returns whether a region may store a blob. None may store those of an unknown tenant.
    pub(super) fn may_have(&self, name: BlobName, region: RegionId) -> bool {
        if name.is_archive() {
            return region == self.node.region.id;
        }
        let control = self.node.control();
        control.tenants.get(&name.tenant).is_some_and(|tenant| control.topology.replicates_to(tenant, region))
            || self.node.home_group().machine.has_defect(defects::BYTES_ABROAD)
    }

    /// Returns whether a blob's bytes may go from one region to another, or stay within one.
    pub(super) fn may_travel(&self, name: BlobName, from: RegionId, to: RegionId) -> bool {
        let are_linked = || {
            self.node
                .known_topology
                .with(|topology| topology.is_replication_source(from) && topology.is_replication_source(to))
        };
        from == to || (self.may_have(name, to) && are_linked())
    }

    /// Returns whether this node accepts a new file. A draining or leaving one accepts only those of which it is a
    /// holder.
    pub(super) fn takes(&self, name: BlobName) -> bool {
        let own = self.node.local.id;
        let state = self.node.known_topology.with(|topology| topology.node_state(own));
        let is_emptied = matches!(state, Some(NodeState::Draining | NodeState::Leaving) | None);
        self.may_have(name, self.node.region.id)
            && (self.has_root_key || name.is_archive())
            && (!is_emptied || self.is_holder(name, own))
    }

    /// Returns whether a node is one of those in this region that should store a blob.
    pub(super) fn is_holder(&self, name: BlobName, node: NodeId) -> bool {
        self.holders(name).contains(&node)
    }

    pub(super) fn holders(&self, name: BlobName) -> Vec<NodeId> {
        self.node.known_topology.with(|topology| placement::holders(topology, self.node.region.id, name.slot()))
    }

    /// Returns the nodes of a region in the order in which to try them for a blob.
    pub(super) fn candidates(&self, name: BlobName, region: RegionId) -> Vec<NodeId> {
        let mut nodes =
            self.node.known_topology.with(|topology| placement::ranked_nodes(topology, region, name.slot()));
        nodes.sort_by_key(|node| self.avoids(*node));
        nodes
    }

    pub(super) fn avoids(&self, node: NodeId) -> bool {
        self.avoided.lock().get(&node).is_some_and(|until| self.node.world.clock.monotonic() < *until)
    }

    /// Records whether another node has responded. One that has not is tried last for a while.
    pub(super) fn observe(&self, node: NodeId, has_responded: bool) {
        if has_responded || node == self.node.local.id {
            self.avoided.lock().remove(&node);
        } else {
            self.avoided.lock().insert(node, self.node.world.clock.monotonic() + AVOID_TIME);
        }
    }

    /// Reads a segment of the local copy, which must have `size` bytes.
    pub(super) async fn read(&self, name: BlobName, size: u64, range: Range<u64>) -> Result<BytesMut, Failure> {
        let length = range.end.checked_sub(range.start).filter(|length| *length <= SEGMENT_BYTES && range.end <= size);
        let length = length.ok_or(Failure::Refused)?;
        let files = self.files.clone().ok_or(Failure::Refused)?;
        let read = move || match files.open(name)? {
            Some(file) if file.size() != size => {
                Err(io::Error::new(ErrorKind::InvalidData, "the file has the wrong size"))
            }
            Some(file) if file.is_stub() => Ok(Local::Stub),
            Some(file) => file.read_at(range.start, length as usize).map(Local::Bytes),
            None => Ok(Local::Absent),
        };
        let local = blocking(read).await.map_err(|error| {
            tracing::warn!(%error, %name, "cannot read recording copy");
            Failure::Damaged
        })?;
        let bytes = match local {
            Local::Bytes(bytes) => bytes,
            Local::Absent => return Err(Failure::Absent),
            Local::Stub => {
                let storage = self.storage.borrow().clone().ok_or(Failure::Refused)?;
                storage.read(name, size, range).await.map_err(|_| Failure::Refused)?.ok_or(Failure::Damaged)?
            }
        };
        self.count("read", length);
        Ok(bytes)
    }

    pub(super) fn count(&self, what: &str, bytes: u64) {
        self.node.metrics.recording_io_bytes.with_label_values(&[what]).inc_by(bytes);
    }

    /// Removes files from all nodes of this region. Repair finds those of a node that does not respond.
    pub(super) async fn discard(&self, names: Vec<BlobName>) {
        let request = Discard(names);
        let mut calls = Vec::new();
        for to in self.node.topology().nodes_in(self.node.region.id) {
            calls.push(self.node.call(to, &request));
        }
        join_all(calls).await;
    }

    /// Removes local files. One that is being committed sees the mark afterwards, and removes itself.
    pub(super) async fn remove(&self, names: Vec<BlobName>) {
        for arrival in self.arriving.lock().iter().filter(|arrival| names.contains(&arrival.name)) {
            arrival.is_discarded.store(true, Ordering::SeqCst);
        }
        let Some(files) = self.files.clone() else { return };
        if let Err(error) = blocking(move || names.into_iter().try_for_each(|name| files.remove(name))).await {
            tracing::warn!(%error, "cannot remove recording copy");
        }
    }

    /// Hands a local copy to repair, unless a new one is being written.
    pub(super) fn suspect(&self, name: BlobName) {
        let is_arriving = self.arriving.lock().iter().any(|arrival| arrival.name == name);
        let mut suspects = self.suspects.lock();
        if !is_arriving && suspects.len() < SUSPECTS_MAX && suspects.insert(name) {
            self.suspected.notify_one();
        }
    }

    pub(super) async fn suspects(&self) -> Vec<BlobName> {
        loop {
            let suspects = std::mem::take(&mut *self.suspects.lock());
            if !suspects.is_empty() {
                return suspects.into_iter().collect();
            }
            self.suspected.notified().await;
        }
    }
}

/// Runs file I/O on a blocking thread, off the threads that serve requests.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    run_blocking(work).await.map_err(io::Error::other)?
}
