//! Lists the lost files of the region's archive, and restores them from a backup.
//!
//! Invariant: a restored file must match the hash in its existing row; a restore never changes the row.

use super::FileRow;
use crate::Recordings;
use crate::error::Result;
use crate::repair::ReplacementWriter;
use crate::types::{LostEventFile, LostEventFiles, RestoreState};
use api::types::Requester;
use api::{ApiResult, Problem};
use blobs::Id;
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use identity::Action;
use machine::draft::AuditDraft;
use model::TenantId;
use replica::backlog::{LostFiles, find_lost_files};

const RESOURCE: &str = "archive/files";
const LISTED_FILES_MAX: usize = 10_000;

impl Recordings {
    pub(crate) async fn lost_event_files(&self, requester: &Requester) -> ApiResult<LostEventFiles> {
        let node = &self.node;
        node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        node.audit_view(requester, RESOURCE).await?;
        let control = node.control();
        let LostFiles { ids: missing, is_complete: mut complete } =
            find_lost_files(node, node.region.id, TenantId::PLATFORM).await;
        // Accepted losses come last, so that they keep no other file off the list.
        let accepted = control.accepted_lost_files(TenantId::PLATFORM).filter(|id| !missing.contains(id));
        let mut files = Vec::new();
        for id in missing.iter().copied().chain(accepted) {
            if files.len() == LISTED_FILES_MAX {
                complete = false;
                break;
            }
            // An accepted loss may have no row here: the file may belong to another region, or have expired since.
            files.extend(self.read_event_file_row(Id(id))?.map(|row| LostEventFile {
                id: row.id.to_string(),
                hour_ms: row.hour_start_ms(),
                tenant: row.content.tenant,
                events: row.content.rows,
                size_bytes: row.size,
                hash: blake3::Hash::from(row.hash).to_string(),
                accepted: control.is_file_loss_accepted(TenantId::PLATFORM, id),
            }));
        }
        Ok(LostEventFiles { region: node.region.name.clone(), files, complete })
    }

    /// Returns `Restored` only once a majority of the file's nodes has read an intact copy.
    pub(crate) async fn restore_event_file(
        &self,
        requester: &Requester,
        id: Id,
        bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> ApiResult<RestoreState> {
        let resource = format!("{RESOURCE}/{id}");
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let row = self.read_event_file_row(id)?.ok_or(Problem::not_found("file"))?;
        let blob = row.blob();
        let replacement = ReplacementWriter::create(self, row.blob_name(), &blob).await?;
        let draft =
            AuditDraft { resource: Some(resource), ..self.node.caller_draft(requester, audit::Action::TenantRecover) };
        bytes.try_fold(replacement, ReplacementWriter::write).await?.commit(draft).await?;
        let has_majority = self.repair.verify_and_repair(vec![(row.blob_name(), blob)]).await == [true];
        Ok(if has_majority { RestoreState::Restored } else { RestoreState::Incomplete })
    }

    fn read_event_file_row(&self, id: Id) -> Result<Option<FileRow>> {
        let row = FileRow::read(&*self.node.home_group().machine.read_store(), id);
        row.map_err(|error| crate::Error::unavailable(format!("cannot read the archive's rows: {error}")))
    }
}
