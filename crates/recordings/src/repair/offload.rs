//! Moves old blobs to the region's object store, and back. Each holder keeps a stub in the place of its copy.
//!
//! Invariant: a copy becomes a stub only after the object was read back with the blob's hash, and a backup or another
//! region has the blob too. Only the first holder of a slot writes its objects, or removes those of live blobs.
//!
//! - `mover` goes from this node's files to objects, and from its stubs back to files;
//! - `checker` compares the store's listing with the stubs and the rows.

mod checker;
mod mover;

use super::holder::BlobHolder;
use super::outbox::RepairOutbox;
use super::reconcile::BlobReconciler;
use super::sweep::Sweeper;
use crate::copies::ObjectStorage;
use async_trait::async_trait;
use blobs::BlobName;
use blobs::placement::holders;
use model::NodeId;
use parking_lot::Mutex;
use replica::Node;
use replica::backlog::FileTotals;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use transport::Peer;

/// The interval between two requests that only show whether the store responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// The time for which the result of a request counts.
const RESULT_TTL: Duration = Duration::from_secs(60);

/// The backups of the region.
#[async_trait]
pub trait BackupIndex: Send + Sync {
    /// Returns whether they are known to have a blob.
    async fn contains(&self, name: BlobName) -> bool;
}

/// Tells a holder that the objects of these blobs have just been verified.
#[derive(Serialize, Deserialize)]
struct ReplaceWithStubs(Vec<BlobName>);

impl Call for ReplaceWithStubs {
    const NAME: &'static str = "recordings.moved-out";
    type Response = ();
}

/// The state of the object store, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectStorageReport {
    /// The URL, if the region has a store.
    pub location: Option<String>,
    /// The blobs for which this node has stubs.
    pub stubs: FileTotals,
    /// The objects in this node's slots, once they have all been listed.
    pub objects: Option<u64>,
    /// The result of a recent request.
    pub access: Option<Result<(), String>>,
    /// The number of objects that are lost or damaged, and not replaced yet.
    pub lost: u64,
    /// The reasons why blobs have not moved, and why objects were not removed.
    pub blockers: Vec<String>,
}

/// The results for one store.
#[derive(Default)]
struct OffloadState {
    object_count: Option<u64>,
    blocker: Option<String>,
}

pub(super) struct BlobOffloader {
    node: Arc<Node>,
    holder: Arc<BlobHolder>,
    reconciler: Arc<BlobReconciler>,
    outbox: Arc<RepairOutbox>,
    sweeper: Arc<Sweeper>,
    pub(super) backups: OnceLock<Box<dyn BackupIndex>>,
    /// Held while objects are written or removed, so that no stub is made for one that is being removed.
    write_lock: tokio::sync::Mutex<()>,
    state: Mutex<OffloadState>,
    check_requested: Notify,
}

pub(super) fn register(calls: &mut CallRegistry, holder: &Arc<BlobHolder>) {
    calls.register(holder, |holder, _: Peer, ReplaceWithStubs(names)| async move {
        let storage = holder.copies.object_storage()?;
        let control = holder.node.control();
        // This node may learn before the sender that the blobs are to be recalled.
        let should_offload =
            |name: &BlobName| storage.policy.offload_age_ms(&control, name.tenant, name.bucket).is_some();
        holder.replace_with_stubs(names.into_iter().filter(should_offload).collect()).await.ok()
    });
}

impl BlobOffloader {
    pub(super) fn new(
        holder: Arc<BlobHolder>,
        reconciler: Arc<BlobReconciler>,
        outbox: Arc<RepairOutbox>,
        sweeper: Arc<Sweeper>,
    ) -> Self {
        Self {
            node: Arc::clone(&holder.node),
            holder,
            reconciler,
            outbox,
            sweeper,
            backups: OnceLock::new(),
            write_lock: tokio::sync::Mutex::default(),
            state: Mutex::default(),
            check_requested: Notify::new(),
        }
    }

    /// Runs until the node stops. New settings restart the work, which is safe to interrupt anywhere.
    pub(super) async fn run(&self) {
        let mut settings = self.holder.copies.object_storage_changes();
        loop {
            let storage = settings.borrow_and_update().clone();
            *self.state.lock() = OffloadState::default();
            tokio::select! {
                biased;
                _ = settings.changed() => {}
                () = self.run_with_storage(storage) => {}
            }
        }
    }

    async fn run_with_storage(&self, storage: Option<Arc<ObjectStorage>>) {
        let Some(storage) = storage.filter(|storage| !storage.policy.is_read_only) else {
            return std::future::pending().await;
        };
        futures::join!(self.run_mover(&storage), self.run_checker(&storage), probe(&storage));
    }

    /// Returns `None` if this node has nothing to do with an object store.
    pub(super) fn report(&self) -> Option<ObjectStorageReport> {
        let storage = self.holder.copies.object_storage();
        let stubs = self.sweeper.stubs();
        let state = self.state.lock();
        (storage.is_some() || stubs.files > 0).then(|| ObjectStorageReport {
            location: storage.as_ref().map(|storage| storage.location()),
            stubs,
            objects: state.object_count,
            access: storage.and_then(|storage| storage.last_result(RESULT_TTL)),
            lost: self.holder.lost_object_count(),
            blockers: state.blocker.iter().cloned().chain(self.holder.removal_error()).collect(),
        })
    }

    fn holders(&self, slot: u8) -> Vec<NodeId> {
        holders(&self.node.topology(), self.node.region.id, slot)
    }

    fn is_first_holder(&self, slot: u8) -> bool {
        self.holders(slot).first() == Some(&self.node.local.id)
    }
}

async fn probe(storage: &ObjectStorage) {
    loop {
        // No name comes after this one, and the result is remembered.
        let _ = storage.list("~").await;
        tokio::time::sleep(if storage.is_failing() { PROBE_INTERVAL / 10 } else { PROBE_INTERVAL }).await;
    }
}
