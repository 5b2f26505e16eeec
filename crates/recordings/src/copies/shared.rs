//! The state that all transfers of a node share, and the rules of residency that each of them checks.
//!
//! Invariant: a recording's bytes are stored in, and sent to, only regions that may receive its tenant's data. Files of
//! the archive stay in their region.

use super::pin_table::PinTable;
use super::tier::ObjectStorage;
use super::wire::{CopyError, DiscardBlobs, SEGMENT_BYTES};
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
const AVOID_DURATION: Duration = Duration::from_secs(10);
/// The number of acknowledged uploads whose last copy may still be in transfer. Beyond this limit, the last copy is
/// left to repair.
const TRAILING_COPIES_MAX: usize = 64;

pub(super) struct SharedCopyState {
    pub(super) node: Arc<Node>,
    pub(super) files: Option<Arc<dyn Files>>,
    /// Without a root key the node stores no recordings, because its groups would store their keys unencrypted.
    pub(super) has_root_key: bool,
    pub(super) object_storage: watch::Sender<Option<Arc<ObjectStorage>>>,
    /// The files that are being written on this node.
    pub(super) pending_writes: Mutex<Vec<Arc<PendingWrite>>>,
    pub(super) trailing_permits: Semaphore,
    pub(super) pins: Mutex<PinTable>,
    suspects: Mutex<BTreeSet<BlobName>>,
    suspect_added: Notify,
    /// The monotonic times until which nodes are tried last.
    avoided_until: Mutex<BTreeMap<NodeId, Duration>>,
}

pub(super) struct PendingWrite {
    pub(super) name: BlobName,
    pub(super) is_discarded: AtomicBool,
}

/// The result of reading a segment from the disk.
enum LocalRead {
    Bytes(BytesMut),
    Stub,
    Missing,
}

impl SharedCopyState {
    pub(super) fn new(node: Arc<Node>, files: Option<Arc<dyn Files>>, has_root_key: bool) -> Self {
        Self {
            node,
            has_root_key: has_root_key && files.is_some(),
            files,
            object_storage: watch::Sender::new(None),
            pending_writes: Mutex::default(),
            trailing_permits: Semaphore::new(TRAILING_COPIES_MAX),
            pins: Mutex::default(),
            suspects: Mutex::default(),
            suspect_added: Notify::new(),
            avoided_until: Mutex::default(),
        }
    }

    /// Returns whether a region may store a blob. No region may store the blobs of an unknown tenant.
    pub(super) fn may_store(&self, name: BlobName, region: RegionId) -> bool {
        if name.is_archive() {
            return region == self.node.region.id;
        }
        let control = self.node.control();
        control.tenants.get(&name.tenant).is_some_and(|tenant| control.topology.replicates_to(tenant, region))
            || self.node.home_group().machine.has_defect(defects::BYTES_ABROAD)
    }

    /// Returns whether a blob's bytes may go from one region to another, or stay within one.
    pub(super) fn may_transfer(&self, name: BlobName, from: RegionId, to: RegionId) -> bool {
        let are_linked = || {
            self.node
                .known_topology
                .with(|topology| topology.is_replication_source(from) && topology.is_replication_source(to))
        };
        from == to || (self.may_store(name, to) && are_linked())
    }

    /// Returns whether this node accepts a new file. A draining or leaving node accepts a file only if it is one of the
    /// file's holders.
    pub(super) fn accepts(&self, name: BlobName) -> bool {
        let local_id = self.node.local.id;
        let state = self.node.known_topology.with(|topology| topology.node_state(local_id));
        let is_departing = matches!(state, Some(NodeState::Draining | NodeState::Leaving) | None);
        self.may_store(name, self.node.region.id)
            && (self.has_root_key || name.is_archive())
            && (!is_departing || self.is_holder(name, local_id))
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
        nodes.sort_by_key(|node| self.is_avoided(*node));
        nodes
    }

    pub(super) fn is_avoided(&self, node: NodeId) -> bool {
        self.avoided_until.lock().get(&node).is_some_and(|until| self.node.world.clock.monotonic() < *until)
    }

    /// Records whether another node has responded. One that has not is tried last for a while.
    pub(super) fn record_reachability(&self, node: NodeId, has_responded: bool) {
        if has_responded || node == self.node.local.id {
            self.avoided_until.lock().remove(&node);
        } else {
            self.avoided_until.lock().insert(node, self.node.world.clock.monotonic() + AVOID_DURATION);
        }
    }

    /// Reads a segment of the local copy, which must have `size` bytes.
    pub(super) async fn read_local(&self, name: BlobName, size: u64, range: Range<u64>) -> Result<BytesMut, CopyError> {
        let length = range.end.checked_sub(range.start).filter(|length| *length <= SEGMENT_BYTES && range.end <= size);
        let length = length.ok_or(CopyError::Refused)?;
        let files = self.files.clone().ok_or(CopyError::Refused)?;
        let read = move || match files.open(name)? {
            Some(file) if file.size() != size => {
                Err(io::Error::new(ErrorKind::InvalidData, "the file has the wrong size"))
            }
            Some(file) if file.is_stub() => Ok(LocalRead::Stub),
            Some(file) => file.read_at(range.start, length as usize).map(LocalRead::Bytes),
            None => Ok(LocalRead::Missing),
        };
        let local = run_blocking_io(read).await.map_err(|error| {
            tracing::warn!(%error, %name, "cannot read recording copy");
            CopyError::Damaged
        })?;
        let bytes = match local {
            LocalRead::Bytes(bytes) => bytes,
            LocalRead::Missing => return Err(CopyError::Missing),
            LocalRead::Stub => {
                let storage = self.object_storage.borrow().clone().ok_or(CopyError::Refused)?;
                storage.read(name, size, range).await.map_err(|_| CopyError::Refused)?.ok_or(CopyError::Damaged)?
            }
        };
        self.count_bytes("read", length);
        Ok(bytes)
    }

    pub(super) fn count_bytes(&self, direction: &str, bytes: u64) {
        self.node.metrics.recording_io_bytes.with_label_values(&[direction]).inc_by(bytes);
    }

    /// Removes files from all nodes of this region. If a node does not respond, repair removes its files later.
    pub(super) async fn discard(&self, names: Vec<BlobName>) {
        let request = DiscardBlobs(names);
        let mut calls = Vec::new();
        for target in self.node.topology().nodes_in(self.node.region.id) {
            calls.push(self.node.call(target, &request));
        }
        join_all(calls).await;
    }

    /// Removes local files. A file that is still being written is marked, and its writer removes it after the commit.
    pub(super) async fn remove_local(&self, names: Vec<BlobName>) {
        for pending in self.pending_writes.lock().iter().filter(|pending| names.contains(&pending.name)) {
            pending.is_discarded.store(true, Ordering::SeqCst);
        }
        let Some(files) = self.files.clone() else { return };
        if let Err(error) = run_blocking_io(move || names.into_iter().try_for_each(|name| files.remove(name))).await {
            tracing::warn!(%error, "cannot remove recording copy");
        }
    }

    /// Hands a local copy to repair, unless a new one is being written.
    pub(super) fn add_suspect(&self, name: BlobName) {
        let is_being_written = self.pending_writes.lock().iter().any(|pending| pending.name == name);
        let mut suspects = self.suspects.lock();
        if !is_being_written && suspects.len() < SUSPECTS_MAX && suspects.insert(name) {
            self.suspect_added.notify_one();
        }
    }

    pub(super) async fn wait_for_suspects(&self) -> Vec<BlobName> {
        loop {
            let suspects = std::mem::take(&mut *self.suspects.lock());
            if !suspects.is_empty() {
                return suspects.into_iter().collect();
            }
            self.suspect_added.notified().await;
        }
    }
}

/// Runs file I/O on a blocking thread, off the threads that serve requests.
pub(super) async fn run_blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    run_blocking(work).await.map_err(io::Error::other)?
}
