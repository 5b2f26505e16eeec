//! Writes one copy of a blob to this node's disk. Every copy passes here, so this is where residency is checked on
//! arrival.
//!
//! Invariant: a copy is reported as committed only once it is synced, and a copy that was discarded while it was being
//! written does not stay on the disk.

use super::give_way::give_way;
use super::shared::{Arrival, Shared, blocking};
use super::wire::Failure;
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
    Open(Receiving),
    /// The batch ended with the empty frame, and the copy is durable.
    Committed,
}

/// A copy that is being written. Dropping it before the commit removes the file.
pub(super) struct Receiving {
    shared: Arc<Shared>,
    arrival: Arc<Arrival>,
    /// `None` once it is committed.
    file: Option<Box<dyn NewFile>>,
}

impl Receiving {
    pub(super) async fn begin(shared: Arc<Shared>, name: BlobName, size: Option<u64>) -> Result<Self, Failure> {
        let files = shared.files.clone().filter(|_| shared.takes(name)).ok_or(Failure::Refused)?;
        let arrival = Arc::new(Arrival { name, is_discarded: AtomicBool::new(false) });
        shared.arriving.lock().push(Arc::clone(&arrival));
        let receiving = Self { shared, arrival, file: None };
        let create = move || {
            let mut receiving = receiving;
            receiving.file = Some(files.create(name, size)?);
            Ok(receiving)
        };
        blocking(create).await.map_err(failure)
    }

    /// Writes frames. As on the wire, an empty frame ends the file, and commits it.
    pub(super) async fn append(self, frames: Vec<Bytes>) -> Result<AppendOutcome, Failure> {
        // The tenant may have left the region during a long upload.
        if !self.shared.may_have(self.arrival.name, self.shared.node.region.id) {
            return Err(Failure::Refused);
        }
        run_blocking(move || self.write(&frames)).await.map_err(|error| failure(io::Error::other(error)))?
    }

    fn write(mut self, frames: &[Bytes]) -> Result<AppendOutcome, Failure> {
        let mut file = self.file.take().expect("an uncommitted writer has a file");
        for frame in frames {
            if frame.is_empty() {
                return self.commit(file).map(|()| AppendOutcome::Committed);
            }
            give_way(&*self.shared.node.world.clock, frame.len());
            file.write(frame).map_err(failure)?;
            self.shared.count("written", frame.len() as u64);
        }
        self.file = Some(file);
        Ok(AppendOutcome::Open(self))
    }

    fn commit(&self, file: Box<dyn NewFile>) -> Result<(), Failure> {
        file.commit(!self.shared.node.home_group().machine.has_defect(defects::COPIES_UNSYNCED)).map_err(failure)?;
        // The flag is read after the commit: a concurrent discard has either set it by now, or finds the file.
        match &self.shared.files {
            Some(files) if self.arrival.is_discarded.load(Ordering::SeqCst) => {
                files.remove(self.arrival.name).map_err(failure)?;
                Err(Failure::Refused)
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        self.shared.arriving.lock().retain(|arrival| !Arc::ptr_eq(arrival, &self.arrival));
        // Removing a large file takes long. The simulator has one thread, and does it at once.
        if let Some(file) = self.file.take()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
        {
            drop(runtime.spawn_blocking(move || drop(file)));
        }
    }
}

fn failure(error: io::Error) -> Failure {
    if error.kind() == ErrorKind::StorageFull {
        return Failure::Full;
    }
    tracing::warn!(%error, "cannot write recording copy");
    Failure::Refused
}
