//! Reports the data that this node holds besides its replicas and recordings, so that a change of the topology loses
//! none of it.

use crate::host::folders;
use backup::schedule::BackupScheduler;
use replica::call::CallRegistry;
use replica::holdings::{HoldingsRequest, NodeHoldings};
use replica::wait::run_blocking;
use siem::incidents::Incidents;
use siem::ingest::Ingestion;
use std::path::PathBuf;
use std::sync::Arc;
use transport::Peer;

pub(crate) struct HoldingsService {
    pub(crate) backups: Arc<BackupScheduler>,
    pub(crate) ingestion: Arc<Ingestion>,
    pub(crate) search: Arc<siem::search::Search>,
    pub(crate) incidents: Arc<Incidents>,
    pub(crate) data_dir: Option<PathBuf>,
}

impl HoldingsService {
    pub(crate) fn register(self, calls: &mut CallRegistry) {
        calls.register(&Arc::new(self), |service, _: Peer, HoldingsRequest(with_disk)| async move {
            run_blocking(move || service.list(with_disk).map_err(|error| format!("{error:#}"))).await.ok()
        });
    }

    fn list(&self, with_disk: bool) -> anyhow::Result<NodeHoldings> {
        let data_dir = self.data_dir.as_deref().filter(|_| with_disk);
        // A node that is still joining has never received an event.
        let has_pipeline =
            data_dir.is_some_and(|path| pipeline::runtime::dead_letters_folder(&path.join("pipeline")).exists());
        Ok(NodeHoldings {
            has_backups: self.backups.is_configured(),
            has_archive: self.search.archive_worker().is_some_and(|worker| worker.local().is_some()),
            has_buffers: self.ingestion.has_buffers(),
            events: has_pipeline.then(|| self.ingestion.held_events()).transpose()?.unwrap_or_default(),
            notifications: self.incidents.undelivered_counts()?,
            unknown_folders: data_dir.map(folders::unknown_folders).transpose()?.unwrap_or_default(),
        })
    }
}
