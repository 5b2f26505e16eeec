//! The writer's work besides new events: the settings of the nodes, retention, merges, and the deletion of old blobs.
//!
//! Invariant: events are removed only after their removal is audited, and only while the settings of all nodes that are
//! not evacuated are known and the legal holds are confirmed with the control plane.

use super::{ArchiveWriter, NodeStatuses};
use crate::config::ArchiveConfig;
use crate::defects;
use crate::search::policy;
use crate::search::worker::{COMPACT_MS_MAX, run_archive_io};
use archive::{FileEntry, compact};
use blobs::BlobName;
use model::NodeId;
use model::duration::HOUR_MS;
use recordings::archive::{self as rows, JournalEntry};
use replica::backlog::ARCHIVE_BUCKET;
use replica::leases::handle::LeaseLost;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of files that one commit removes, and of entries of the journal that one checkpoint deletes.
const REMOVAL_BATCH_MAX: usize = 4_096;
const JOURNAL_BATCH_MAX: usize = 256;

/// A writer that cannot read its rows starts again.
fn or_restart<T>(result: io::Result<T>) -> Result<T, LeaseLost> {
    result.inspect_err(|error| tracing::error!(%error, "the rows of the archive cannot be read")).or(Err(LeaseLost))
}

impl ArchiveWriter<'_> {
    pub(super) async fn maintain(&mut self, statuses: &NodeStatuses) -> Result<(), LeaseLost> {
        let node = self.node;
        let archive = &self.worker.catalog.archive;
        let responses = || statuses.iter().filter_map(|(id, status)| Some((*id, status.as_ref().ok()?)));
        // One clock that is ahead must not expire the events of the whole region.
        let now_ms = responses().map(|(_, status)| status.now_ms).fold(node.now_ms(), u64::min);
        self.pending_handovers = responses().filter(|(_, status)| status.local.is_some()).map(|(id, _)| id).collect();
        let has_all_settings = self.store_settings(statuses).await?;
        let mut head = self.head();
        if self.pending_handovers.is_empty() && responses().count() == statuses.len() {
            // Any local archives that were not taken over are gone with their nodes.
            head.inherited_since_ms.get_or_insert(now_ms);
        }
        let storage = self.worker.catalog.blobs.recordings.copies.object_storage();
        if let Some(age_ms) = storage
            .and_then(|storage| storage.policy.offload_age_ms(&node.control(), ARCHIVE_BUCKET.0, ARCHIVE_BUCKET.1))
        {
            // It never goes back, so that bringing files back deletes none.
            head.moved_before_ms = head.moved_before_ms.max(now_ms.saturating_sub(age_ms) / HOUR_MS * HOUR_MS);
        }
        if head != self.head() {
            self.commit(head, &[], &[]).await?;
        }
        self.read_policy()?;
        // This node may not know of a new legal hold yet, so it confirms its control plane before it removes anything.
        if has_all_settings
            && !archive.plan_removals(&self.policy, now_ms).is_empty()
            && node.confirmed_now_ms().await.is_some()
        {
            self.read_policy()?;
            self.remove_expired(now_ms).await?;
        }
        self.is_blocked = archive.is_blocked_by_holds(&self.policy, now_ms);
        self.is_blocked_audited = self.is_blocked
            && (self.is_blocked_audited || policy::audit_archive_full(node, archive.size_bytes(), &self.policy).await);
        self.compact_small_files(now_ms).await?;
        self.delete_blobs(now_ms).await
    }

    fn read_policy(&mut self) -> Result<(), LeaseLost> {
        self.policy = Arc::new(or_restart(self.worker.shared_policy(self.node))?);
        Ok(())
    }

    /// Stores the settings of the nodes that have responded. Returns whether the settings of all nodes are known.
    async fn store_settings(&mut self, statuses: &NodeStatuses) -> Result<bool, LeaseLost> {
        let stored: BTreeMap<NodeId, Option<ArchiveConfig>> =
            or_restart(rows::read_settings(&*self.node.home_group().machine.read_store()))?;
        let departed = stored.keys().filter(|id| self.node.topology().node_region(**id) != Some(self.node.region.id));
        let mut changes = Vec::from_iter(departed.map(|id| rows::settings_row(*id, None::<&()>)));
        for (id, status) in statuses {
            if let Some(status) = status.as_ref().ok().filter(|status| stored.get(id) != Some(&status.config)) {
                changes.push(rows::settings_row(*id, Some(&status.config)));
            }
        }
        if !changes.is_empty() {
            self.checkpoint(changes).await?;
        }
        let topology = self.node.topology();
        Ok(statuses.iter().all(|(id, status)| status.is_ok() || stored.contains_key(id) || topology.is_evacuated(*id)))
    }

    async fn remove_expired(&mut self, now_ms: u64) -> Result<(), LeaseLost> {
        for removal in self.worker.catalog.archive.plan_removals(&self.policy, now_ms) {
            if !policy::audit_removal(self.node, &removal).await {
                break;
            }
            for files in removal.files.chunks(REMOVAL_BATCH_MAX) {
                self.commit(self.head(), &[], files).await?;
            }
        }
        Ok(())
    }

    async fn compact_small_files(&mut self, now_ms: u64) -> Result<(), LeaseLost> {
        let deadline = Instant::now() + Duration::from_millis(COMPACT_MS_MAX);
        let ended_ms =
            if self.worker.timing.merge_immediately { u64::MAX } else { now_ms.saturating_sub(compact::SETTLE_MS) };
        for mut files in self.worker.catalog.archive.merge_candidates(compact::MERGE_LIMITS, ended_ms) {
            while let Some(picked) =
                compact::pick_files(&mut files, compact::MERGE_LIMITS).filter(|_| Instant::now() < deadline)
            {
                match self.merge(picked).await {
                    Ok(Some((merged, old))) => self.commit(self.head(), &merged, &old).await?,
                    Ok(None) => {}
                    Err(error) => tracing::warn!(%error, "files of the archive are not merged yet"),
                }
            }
        }
        Ok(())
    }

    /// Merges the picked files that can be read now, and stores the result. Returns the row of the new file, and the
    /// files that it replaces.
    async fn merge(
        &self,
        picked: Vec<Arc<FileEntry>>,
    ) -> io::Result<Option<(Vec<rows::FileRow>, Vec<Arc<FileEntry>>)>> {
        let catalog = &self.worker.catalog;
        let mut old = Vec::new();
        let mut loaded = Vec::new();
        for file in picked {
            if let Ok(Some(bytes)) = catalog.load(&file).await {
                loaded.push(bytes);
                old.push(file);
            }
        }
        if loaded.len() < 2 {
            return Ok(None);
        }
        let archive = Arc::clone(&catalog.archive);
        let Some(merged) = run_archive_io(move || archive.skip_broken(compact::merge(&loaded))).await? else {
            return Ok(None);
        };
        let replaced_rows: u64 = old.iter().map(|file| file.name.rows).sum();
        assert_eq!(merged.rows, replaced_rows, "a merged file has all events of those that it replaces");
        if self.node.home_group().machine.has_defect(defects::MERGE_LOST) {
            return Ok(Some((Vec::new(), old)));
        }
        Ok(Some((catalog.store(vec![merged]).await?, old)))
    }

    /// Trims the journal, and has the blobs deleted that its entries have removed.
    async fn delete_blobs(&mut self, now_ms: u64) -> Result<(), LeaseLost> {
        loop {
            let mut old = or_restart(JournalEntry::read_oldest(
                &*self.node.home_group().machine.read_store(),
                JOURNAL_BATCH_MAX,
            ))?;
            old.truncate(
                old.iter()
                    .take_while(|(_, journal)| now_ms.abs_diff(journal.at_ms) >= self.worker.timing.grace_ms)
                    .count(),
            );
            if old.is_empty() {
                return Ok(());
            }
            self.checkpoint(old.iter().map(|(epoch, _)| JournalEntry::deletion_row(*epoch)).collect()).await?;
            let blob_ids = old.into_iter().flat_map(|(_, journal)| journal.removed);
            self.worker.catalog.blobs.recordings.repair.delete_files(blob_ids.map(BlobName::in_archive).collect());
        }
    }
}
