//! Lists the lost files of the region's archive, and restores them from a backup.
//!
//! Invariant: a restored file must match the hash in its existing row; a restore never changes the row.

use super::FileRow;
use crate::Recordings;
use crate::error::Result;
use crate::repair::Replacement;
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
const LISTED_MAX: usize = 10_000;

impl Recordings {
    pub(crate) async fn lost_event_files(&self, who: &Requester) -> ApiResult<LostEventFiles> {
        let node = &self.node;
        node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, RESOURCE).await?;
        node.audit_view(who, RESOURCE).await?;
        let control = node.control();
        let LostFiles { ids: absent, is_complete: mut complete } =
            find_lost_files(node, node.region.id, TenantId::PLATFORM).await;
        // Accepted losses come last, so that they keep no other file off the list.
        let accepted = control.abandoned_files(TenantId::PLATFORM).filter(|id| !absent.contains(id));
        let mut files = Vec::new();
        for id in absent.iter().copied().chain(accepted) {
            if files.len() == LISTED_MAX {
                complete = false;
                break;
            }
            // An accepted loss may be that of another region, or of a file that has expired since.
            files.extend(self.event_file(Id(id))?.map(|row| LostEventFile {
                id: row.id.to_string(),
                hour_ms: row.since_ms(),
                tenant: row.content.tenant,
                events: row.content.rows,
                size_bytes: row.size,
                hash: blake3::Hash::from(row.hash).to_string(),
                accepted: control.is_file_abandoned(TenantId::PLATFORM, id),
            }));
        }
        Ok(LostEventFiles { region: node.region.name.clone(), files, complete })
    }

    /// Returns `Restored` only once a majority of the file's nodes has read an intact copy.
    pub(crate) async fn restore_event_file(
        &self,
        who: &Requester,
        id: Id,
        bytes: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> ApiResult<RestoreState> {
        let resource = format!("{RESOURCE}/{id}");
        self.node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let row = self.event_file(id)?.ok_or(Problem::not_found("file"))?;
        let blob = row.blob();
        let replacement = Replacement::begin(self, row.name(), &blob).await?;
        let draft =
            AuditDraft { resource: Some(resource), ..self.node.caller_draft(who, audit::Action::TenantRecover) };
        bytes.try_fold(replacement, Replacement::write).await?.commit(draft).await?;
        let has_majority = self.repair.secure(vec![(row.name(), blob)]).await == [true];
        Ok(if has_majority { RestoreState::Restored } else { RestoreState::Incomplete })
    }

    fn event_file(&self, id: Id) -> Result<Option<FileRow>> {
        let row = FileRow::read(&*self.node.home_group().machine.read_store(), id);
        row.map_err(|error| crate::Error::unavailable(format!("cannot read the archive's rows: {error}")))
    }
}
