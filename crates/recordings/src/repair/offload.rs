//! Moves old blobs to the region's object store, and back. Each holder keeps a stub in the place of its copy.
//!
//! Invariant: a copy becomes a stub only after the object was read back with the blob's hash, and a backup or another
//! region has the blob too. Only the first holder of a slot writes its objects, or removes those of live blobs.
//!
//! - `mover` goes from this node's files to objects, and from its stubs back to files;
//! - `checker` compares the store's listing with the stubs and the rows.

mod checker;
mod mover;

use super::chores::Chores;
use super::holder::Holder;
use super::mend::Mender;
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
const FRESH: Duration = Duration::from_secs(60);

/// The backups of the region.
#[async_trait]
pub trait Backups: Send + Sync {
    /// Returns whether they are known to have a blob.
    async fn has(&self, name: BlobName) -> bool;
}

/// Tells a holder that the objects of these blobs have just been verified.
#[derive(Serialize, Deserialize)]
struct MovedOut(Vec<BlobName>);

impl Call for MovedOut {
    const NAME: &'static str = "recordings.moved-out";
    type Response = ();
}

/// The state of the object store, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectsReport {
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
    pub obstacles: Vec<String>,
}

/// The results for one store.
#[derive(Default)]
struct State {
    objects: Option<u64>,
    obstacle: Option<String>,
}

pub(super) struct Offload {
    node: Arc<Node>,
    holder: Arc<Holder>,
    mender: Arc<Mender>,
    chores: Arc<Chores>,
    sweeper: Arc<Sweeper>,
    pub(super) backups: OnceLock<Box<dyn Backups>>,
    /// Held while objects are written or removed, so that no stub is made for one that is being removed.
    writing: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    check_soon: Notify,
}

pub(super) fn register(calls: &mut CallRegistry, holder: &Arc<Holder>) {
    calls.register(holder, |holder, _: Peer, MovedOut(names)| async move {
        let storage = holder.copies.object_storage()?;
        let control = holder.node.control();
        // This node may learn before the sender that the blobs are to be recalled.
        let moves = |name: &BlobName| storage.policy.age_ms(&control, name.tenant, name.bucket).is_some();
        holder.replace_by_stubs(names.into_iter().filter(moves).collect()).await.ok()
    });
}

impl Offload {
    pub(super) fn new(holder: Arc<Holder>, mender: Arc<Mender>, chores: Arc<Chores>, sweeper: Arc<Sweeper>) -> Self {
        Self {
            node: Arc::clone(&holder.node),
            holder,
            mender,
            chores,
            sweeper,
            backups: OnceLock::new(),
            writing: tokio::sync::Mutex::default(),
            state: Mutex::default(),
            check_soon: Notify::new(),
        }
    }

    /// Runs until the node stops. New settings restart the work, which is safe to interrupt anywhere.
    pub(super) async fn run(&self) {
        let mut settings = self.holder.copies.object_storage_changes();
        loop {
            let storage = settings.borrow_and_update().clone();
            *self.state.lock() = State::default();
            tokio::select! {
                biased;
                _ = settings.changed() => {}
                () = self.work(storage) => {}
            }
        }
    }

    async fn work(&self, storage: Option<Arc<ObjectStorage>>) {
        let Some(storage) = storage.filter(|storage| !storage.policy.is_read_only) else {
            return std::future::pending().await;
        };
        futures::join!(self.keep_moving(&storage), self.keep_checking(&storage), probe(&storage));
    }

    /// Returns `None` if this node has nothing to do with an object store.
    pub(super) fn report(&self) -> Option<ObjectsReport> {
        let storage = self.holder.copies.object_storage();
        let stubs = self.sweeper.stubs();
        let state = self.state.lock();
        (storage.is_some() || stubs.files > 0).then(|| ObjectsReport {
            location: storage.as_ref().map(|storage| storage.location()),
            stubs,
            objects: state.objects,
            access: storage.and_then(|storage| storage.last_result(FRESH)),
            lost: self.holder.lost_objects(),
            obstacles: state.obstacle.iter().cloned().chain(self.holder.removal_error()).collect(),
        })
    }

    fn holders(&self, slot: u8) -> Vec<NodeId> {
        holders(&self.node.topology(), self.node.region.id, slot)
    }

    fn is_first(&self, slot: u8) -> bool {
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
