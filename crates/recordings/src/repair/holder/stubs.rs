//! Creates a holder's stubs, and removes them with their objects.
//!
//! Invariant: the stub of a deleted blob is removed only after its object, so a crash cannot make the object be
//! forgotten.

use super::BlobHolder;
use crate::copies::ObjectStorage;
use crate::defects;
use crate::row::Blob;
use blobs::BlobName;
use blobs::files::Files;
use blobs::format::sealed_size;
use replica::wait::run_blocking;
use std::io;

/// The largest number of objects that S3 removes with one request.
const BATCH_REMOVALS_MAX: usize = 1_000;

impl BlobHolder {
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Files) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let files = self.copies.files().cloned().ok_or_else(|| io::Error::other("this node has no root key"))?;
        run_blocking(move || work(&*files)).await.map_err(io::Error::other)?
    }

    /// Replaces each named file with a stub, if the file exists. The objects must have been verified.
    pub(in crate::repair) async fn replace_with_stubs(&self, names: Vec<BlobName>) -> io::Result<()> {
        let replace =
            |files: &dyn Files, name| files.open(name)?.map_or(Ok(()), |file| files.put_stub(name, file.size()));
        self.with_files(move |files| names.into_iter().try_for_each(|name| replace(files, name))).await
    }

    /// Makes a stub for a blob that is in the object store. Returns `false` if this node has a file or a stub of it.
    pub(in crate::repair) async fn create_stub(&self, name: BlobName, blob: &Blob) -> io::Result<bool> {
        let size = sealed_size(blob.size);
        self.with_files(move |files| match files.open(name)? {
            Some(_) => Ok(false),
            None => files.put_stub(name, size).map(|()| true),
        })
        .await
    }

    pub(in crate::repair) async fn recall(&self, name: BlobName, blob: &Blob) -> crate::Result<()> {
        self.copies.recall(name, blob).await.inspect(|()| self.finish_fetch(name, true))
    }

    /// Removes the stubs among these deleted blobs, each after its object.
    pub(in crate::repair) async fn delete_stubs(&self, names: &[BlobName]) -> io::Result<()> {
        let are_stubs = self.copies.has_stubs(names.to_vec()).await?;
        let stubs = names.iter().zip(are_stubs).filter(|(name, is_stub)| *is_stub && !self.is_pinned(**name));
        for batch in Vec::from_iter(stubs.map(|(name, _)| *name)).chunks(BATCH_REMOVALS_MAX) {
            let storage = self.copies.object_storage().filter(|storage| !storage.is_failing());
            self.remove_objects(&*storage.ok_or(io::ErrorKind::NotConnected)?, batch).await?;
            self.remove_now(batch.to_vec()).await?;
        }
        Ok(())
    }

    pub(in crate::repair) async fn remove_objects(
        &self,
        storage: &ObjectStorage,
        names: &[BlobName],
    ) -> io::Result<()> {
        if names.is_empty() || self.node.home_group().machine.has_defect(defects::OBJECT_KEPT) {
            return Ok(());
        }
        let result = storage.remove(names).await;
        let error = result.as_ref().err().map(|error| format!("objects that are no longer needed stay: {error}"));
        self.state.lock().removal_error = error;
        result
    }

    pub(in crate::repair) fn removal_error(&self) -> Option<String> {
        self.state.lock().removal_error.clone()
    }

    /// Returns the number of damaged copies that are stubs.
    pub(in crate::repair) fn lost_object_count(&self) -> u64 {
        let state = &mut *self.state.lock();
        state.lost_objects.retain(|name| state.damaged.contains(name));
        self.count_unless_abandoned(&state.lost_objects)
    }

    pub(in crate::repair) fn is_unverified(&self, name: BlobName) -> bool {
        self.state.lock().unverified.contains(&name)
    }
}
