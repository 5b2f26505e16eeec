//! Writes a lost file from a backup to this node, from which repair copies it to its holders.
//!
//! Invariant: the file is committed only if it matches the hash in its row, and only after the audit log has the
//! restore.

use crate::Recordings;
use crate::error::{Error, Result};
use crate::row::Blob;
use blobs::BlobName;
use blobs::files::NewFile;
use blobs::format::sealed_size;
use bytes::Bytes;
use machine::control::ControlCommand;
use machine::control::gaps::GapChange;
use machine::draft::AuditDraft;
use replica::wait::run_blocking;

pub(crate) struct ReplacementWriter<'a> {
    recordings: &'a Recordings,
    name: BlobName,
    blob: &'a Blob,
    file: Box<dyn NewFile>,
    hasher: Box<blake3::Hasher>,
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn disk_error(error: std::io::Error) -> Error {
    Error::unavailable(format!("this node cannot store the file: {error}"))
}

fn mismatch_error() -> Error {
    Error::Invalid("the bytes do not match the file's size and hash".into())
}

impl<'a> ReplacementWriter<'a> {
    pub(crate) async fn create(recordings: &'a Recordings, name: BlobName, blob: &'a Blob) -> Result<Self> {
        let files =
            recordings.copies.files().cloned().filter(|_| name.is_archive() || recordings.copies.has_root_key());
        let files = files.ok_or_else(|| Error::unavailable("this node has no root key"))?;
        let size = sealed_size(blob.size);
        let file = run_blocking(move || files.create(name, Some(size))).await?.map_err(disk_error)?;
        Ok(Self { recordings, name, blob, file, hasher: Box::default() })
    }

    /// Appends sealed bytes.
    pub(crate) async fn write(mut self, bytes: Bytes) -> Result<Self> {
        if self.hasher.update(&bytes).count() > sealed_size(self.blob.size) {
            return Err(mismatch_error());
        }
        let mut file = self.file;
        self.file = run_blocking(move || file.write(&bytes).map(|()| file)).await?.map_err(disk_error)?;
        Ok(self)
    }

    /// Audits the restore of the file, and replaces this node's copy with it.
    pub(crate) async fn commit(self, draft: AuditDraft) -> Result<()> {
        let Self { recordings, name, blob, file, hasher } = self;
        if hasher.finalize() != blob.hash {
            return Err(mismatch_error());
        }
        recordings.node.write_audit(name.tenant, draft.clone()).await?;
        // The accepted loss is cleared first: after a crash in between, the file is reported as missing again, instead
        // of staying exempt.
        if recordings.node.control().is_file_loss_accepted(name.tenant, name.id.0) {
            let change = GapChange::FileRecovered { tenant: name.tenant, file: name.id.0 };
            recordings
                .node
                .submit_control(&ControlCommand::Gaps { change, draft: AuditDraft { values: None, ..draft } })
                .await?;
        }
        run_blocking(move || file.commit(true)).await?.map_err(disk_error)?;
        recordings.repair.adopt_restored_file(name, blob).await;
        Ok(())
    }
}
