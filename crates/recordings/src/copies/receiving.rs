//! A file that is being written on this node. Every copy passes here, so this is the check of residency on arrival.

use super::give_way::give_way;
use super::shared::{Arrival, Shared, blocking};
use super::wire::Failure;
use crate::defects;
use blobs::BlobName;
use blobs::files::NewFile;
use bytes::Bytes;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The number of waiting frames that are written in one turn of a blocking thread.
pub(super) const BATCH_FRAMES_MAX: usize = 4;

/// Dropping it removes the file.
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

    /// Writes frames. An empty one commits the file, and the result is then `None`.
    pub(super) async fn append(self, frames: Vec<Bytes>) -> Result<Option<Self>, Failure> {
        // The tenant may have left the region during a long upload.
        if !self.shared.may_have(self.arrival.name, self.shared.node.region.id) {
            return Err(Failure::Refused);
        }
        blocking(move || self.write(&frames)).await.unwrap_or_else(|error| Err(failure(error)))
    }

    fn write(mut self, frames: &[Bytes]) -> io::Result<Result<Option<Self>, Failure>> {
        let mut file = self.file.take().expect("a commit consumes it");
        for frame in frames {
            if frame.is_empty() {
                return self.commit(file);
            }
            give_way(&*self.shared.node.world.clock, frame.len());
            file.write(frame)?;
            self.shared.count("written", frame.len() as u64);
        }
        self.file = Some(file);
        Ok(Ok(Some(self)))
    }

    fn commit(&self, file: Box<dyn NewFile>) -> io::Result<Result<Option<Self>, Failure>> {
        file.commit(!self.shared.node.home().machine.has(defects::COPIES_UNSYNCED))?;
        match &self.shared.files {
            Some(files) if self.arrival.is_discarded.load(Ordering::SeqCst) => {
                files.remove(self.arrival.name).map(|()| Err(Failure::Refused))
            }
            _ => Ok(Ok(None)),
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
    tracing::warn!(%error, "a copy of a recording cannot be written");
    Failure::Refused
}
