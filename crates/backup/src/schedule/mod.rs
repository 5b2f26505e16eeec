//! Backups of a running region. Start with [`task`], which decides when one is due; [`mod@write`] writes it.
//! The `copier` then stores the bytes of its recordings.

pub mod audit_log;
mod chains;
mod copier;
mod demand;
pub mod destination;
mod history;
mod holder;
mod inspection;
mod locks;
pub mod objectives;
pub mod part;
mod plan;
mod prefix;
pub mod recipient;
mod rehearsals;
mod remote;
mod requests;
pub mod routes;
pub mod status;
pub mod task;
pub mod upkeep;
pub mod write;

use crate::blob::file::{Folder, Tag};
use destination::Destination;
use holder::Holder;
use objectives::Objectives;
use recordings::Recordings;
use replica::Node;
use replica::call::CallRegistry;
use std::sync::{Arc, OnceLock, Weak};
use store::records::recovery_point::AnalysisCache;

/// The handlers and tasks of the region's backups.
pub struct Scheduler {
    node: Arc<Node>,
    holder: Arc<Holder>,
    recordings: Arc<Recordings>,
    demand: demand::Slot,
    analysis: AnalysisCache,
    /// Set once the node knows whether it has an archive. Until then, a full backup would lack it.
    pub events: OnceLock<Option<Events>>,
}

impl Scheduler {
    /// Returns the destination, if the region has one and this node has started.
    pub fn destination(&self) -> Option<Arc<Destination>> {
        self.holder.to.lock().clone().filter(|_| self.events.get().is_some())
    }

    pub fn objectives(&self) -> Objectives {
        Objectives::new(self.analysis.get(&self.node), self.destination())
    }

    pub fn is_configured(&self) -> bool {
        self.holder.to.lock().is_some()
    }

    /// Replaces the destination. Running tasks keep theirs.
    pub fn configure(&self, to: Option<Arc<Destination>>) {
        *self.holder.to.lock() = to;
    }

    pub fn new(node: Arc<Node>, to: Option<Arc<Destination>>, recordings: Arc<Recordings>) -> Self {
        let holder = Arc::new(Holder::new(Arc::clone(&node), to));
        let analysis = AnalysisCache::new(&node);
        Self { node, holder, recordings, analysis, demand: Default::default(), events: Default::default() }
    }

    /// Registers the handlers by which this node writes parts of another node's backups, and takes demands for one.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        self.holder.register(calls);
        calls.register(self, |topic, _, status::ReadStatus| async move {
            topic.destination().and_then(|_| status::Status::of(&topic.node).ok())
        });
        calls.register(self, |topic, _, request| async move {
            demand::answer(&topic.demand, &topic.destination()?.requested, request)
        });
    }
}

/// The backups, as the second copy of recordings that move to object storage.
pub struct SecondCopy(pub Weak<Scheduler>);

#[async_trait::async_trait]
impl recordings::repair::BackupIndex for SecondCopy {
    async fn contains(&self, name: blobs::BlobName) -> bool {
        let Some(scheduler) = self.0.upgrade() else { return false };
        let Some(to) = scheduler.destination() else { return false };
        let tag = Tag::of(&to.config.recipients);
        to.with(&scheduler.node, move |all| Folder(&all).has(name, tag)).await.unwrap_or(false)
    }
}

/// Exports this node's local archive of events if a full backup needs it, because the region has no shared one. Fails
/// with `WouldBlock` while the events are only on other nodes.
pub type Events = Arc<dyn Fn() -> std::io::Result<Option<archive::transfer::ArchiveExport>> + Send + Sync>;
