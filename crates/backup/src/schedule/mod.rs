//! Backups of a running region. Start with [`task`], which decides when one is due; [`mod@write`] writes it.
//! The `copier` then stores the bytes of its recordings.

pub mod audit_log;
mod audit_prefix;
mod chains;
mod copier;
mod demand;
pub mod destination;
mod history;
mod holder;
mod inspection;
mod locks;
pub mod maintenance;
pub mod objectives;
pub mod part;
mod plan;
pub mod recipient;
mod remote;
mod requests;
pub mod routes;
pub mod status;
pub mod task;
mod test_restores;
pub mod write;

use crate::blob::file::{BlobFolder, RecipientsTag};
use destination::Destination;
use holder::HolderService;
use objectives::RecoveryObjectives;
use recordings::Recordings;
use replica::Node;
use replica::call::CallRegistry;
use std::sync::{Arc, OnceLock, Weak};
use store::records::recovery_point::AnalysisCache;

/// The handlers and tasks of the region's backups.
pub struct BackupScheduler {
    node: Arc<Node>,
    holder: Arc<HolderService>,
    recordings: Arc<Recordings>,
    demands: demand::DemandTable,
    analysis: AnalysisCache,
    /// Set once the node knows whether it has an archive. Until then, a full backup would lack it.
    pub archive_exporter: OnceLock<Option<ArchiveExporter>>,
}

impl BackupScheduler {
    /// Returns the destination, if the region has one and this node has started.
    pub fn destination(&self) -> Option<Arc<Destination>> {
        self.holder.destination.lock().clone().filter(|_| self.archive_exporter.get().is_some())
    }

    pub fn objectives(&self) -> RecoveryObjectives {
        RecoveryObjectives::new(self.analysis.get(&self.node), self.destination())
    }

    pub fn is_configured(&self) -> bool {
        self.holder.destination.lock().is_some()
    }

    /// Replaces the destination. Running tasks keep theirs.
    pub fn configure(&self, destination: Option<Arc<Destination>>) {
        *self.holder.destination.lock() = destination;
    }

    pub fn new(node: Arc<Node>, destination: Option<Arc<Destination>>, recordings: Arc<Recordings>) -> Self {
        let holder = Arc::new(HolderService::new(Arc::clone(&node), destination));
        let analysis = AnalysisCache::new(&node);
        Self { node, holder, recordings, analysis, demands: Default::default(), archive_exporter: Default::default() }
    }

    /// Registers the handlers by which this node writes parts of another node's backups, and takes demands for one.
    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        self.holder.register(calls);
        calls.register(self, |scheduler, _, status::ReadStatus| async move {
            scheduler.destination().and_then(|_| status::BackupStatus::load(&scheduler.node).ok())
        });
        calls.register(self, |scheduler, _, request| async move {
            demand::handle_demand(&scheduler.demands, &scheduler.destination()?.backup_requested, request)
        });
    }
}

/// The backups, as the second copy of recordings that move to object storage.
pub struct SecondCopy(pub Weak<BackupScheduler>);

#[async_trait::async_trait]
impl recordings::repair::BackupIndex for SecondCopy {
    async fn contains(&self, name: blobs::BlobName) -> bool {
        let Some(scheduler) = self.0.upgrade() else { return false };
        let Some(destination) = scheduler.destination() else { return false };
        let tag = RecipientsTag::new(&destination.config.recipients);
        destination
            .with_catalog(&scheduler.node, move |catalog| BlobFolder(&catalog).contains(name, tag))
            .await
            .unwrap_or(false)
    }
}

/// Exports this node's local archive of events if a full backup needs it, because the region has no shared one. Fails
/// with `WouldBlock` while the events are only on other nodes.
pub type ArchiveExporter = Arc<dyn Fn() -> std::io::Result<Option<archive::transfer::ArchiveExport>> + Send + Sync>;
