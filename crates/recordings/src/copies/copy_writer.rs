//! Writes one copy of a blob to this node's disk. Every copy passes here, so this is where residency is checked on
//! arrival.
//!
//! Invariant: a copy is reported as committed only once it is synced, and a copy that was discarded while it was being
//! written does not stay on the disk.

use super::shared::{PendingWrite, SharedCopyState, run_blocking_io};
use super::wire::CopyError;
use super::yielding::yield_periodically;
use crate::defects;
use blobs::BlobName;
use blobs::files::NewFile;
use bytes::Bytes;
use replica::wait::run_blocking;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The largest number of queued frames that one trip to a blocking thread writes.
pub(super) const BATCH_FRAMES_MAX: usize = 4;

/// The state of a copy after a batch of frames.
pub(super) enum AppendOutcome {
    /// The copy needs more frames.
    Open(CopyWriter),
    /// The batch ended with the empty frame, and the copy is durable.
    Committed,
}

/// A copy that is being written. Dropping it before the commit removes the file.
pub(super) struct CopyWriter {
    shared: Arc<SharedCopyState>,
    pending: Arc<PendingWrite>,
    /// `None` once it is committed.
    file: Option<Box<dyn NewFile>>,
}

impl CopyWriter {
    pub(super) async fn create(
        shared: Arc<SharedCopyState>,
        name: BlobName,
        size: Option<u64>,
    ) -> Result<Self, CopyError> {
        let files = shared.files.clone().filter(|_| shared.accepts(name)).ok_or(CopyError::Refused)?;
        let pending = Arc::new(PendingWrite { name, is_discarded: AtomicBool::new(false) });
        shared.pending_writes.lock().push(Arc::clone(&pending));
        let writer = Self { shared, pending, file: None };
        let create = move || {
            let mut writer = writer;
            writer.file = Some(files.create(name, size)?);
            Ok(writer)
        };
        run_blocking_io(create).await.map_err(to_copy_error)
    }

    /// Writes frames. As on the wire, an empty frame ends the file, and commits it.
    pub(super) async fn append(self, frames: Vec<Bytes>) -> Result<AppendOutcome, CopyError> {
        // The tenant may have left the region during a long upload.
        if !self.shared.may_store(self.pending.name, self.shared.node.region.id) {
            return Err(CopyError::Refused);
        }
        run_blocking(move || self.write(&frames)).await.map_err(|error| to_copy_error(io::Error::other(error)))?
    }

    fn write(mut self, frames: &[Bytes]) -> Result<AppendOutcome, CopyError> {
        let mut file = self.file.take().expect("an uncommitted writer has a file");
        for frame in frames {
            if frame.is_empty() {
                return self.commit(file).map(|()| AppendOutcome::Committed);
            }
            yield_periodically(&*self.shared.node.world.clock, frame.len());
            file.write(frame).map_err(to_copy_error)?;
            self.shared.count_bytes("written", frame.len() as u64);
        }
        self.file = Some(file);
        Ok(AppendOutcome::Open(self))
    }

    fn commit(&self, file: Box<dyn NewFile>) -> Result<(), CopyError> {
        file.commit(!self.shared.node.home_group().machine.has_defect(defects::COPIES_UNSYNCED))
            .map_err(to_copy_error)?;
        // The flag is read after the commit: a concurrent discard has either set it by now, or finds the file.
        match &self.shared.files {
            Some(files) if self.pending.is_discarded.load(Ordering::SeqCst) => {
                files.remove(self.pending.name).map_err(to_copy_error)?;
                Err(CopyError::Refused)
            }
            _ => Ok(()),
        }
    }
}

impl Drop for CopyWriter {
    fn drop(&mut self) {
        self.shared.pending_writes.lock().retain(|other| !Arc::ptr_eq(other, &self.pending));
        // Removing a large file takes long. The simulator has one thread, and does it at once.
        if let Some(file) = self.file.take()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
        {
            drop(runtime.spawn_blocking(move || drop(file)));
        }
    }
}

fn to_copy_error(error: io::Error) -> CopyError {
    if error.kind() == ErrorKind::StorageFull {
        return CopyError::DiskFull;
    }
    tracing::warn!(%error, "cannot write recording copy");
    CopyError::Refused
}
