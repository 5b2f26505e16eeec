//! Restores old blobs to object storage instead of the node's disk, which may be far too small for them.
//!
//! Invariant: a blob gets a stub only after its object was read from the store and matched its hash.

use crate::BackupStore;
use blobs::BlobName;
use blobs::files::{File, Files};
use blobs::format::{FRAME_BYTES, sealed_size};
use machine::control::ControlState;
use recordings::copies::OffloadPolicy;
use recordings::row::Blob;
use std::io::{self, ErrorKind, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

/// The blob of a restored row.
pub(super) struct NeededBlob {
    pub(super) name: BlobName,
    pub(super) blob: Blob,
    pub(super) created_ms: u64,
    pub(super) owner: model::TenantId,
}

impl NeededBlob {
    pub(super) fn from_archive_file(row: &recordings::archive::FileRow, control: &ControlState) -> Self {
        Self { name: row.blob_name(), blob: row.blob(), created_ms: row.hour_start_ms(), owner: row.owner(control) }
    }
}

/// The object storage of the restored region. No node may use it meanwhile.
pub struct Offloader<'a> {
    /// The store, whose names are those of blobs.
    store: &'a dyn BackupStore,
    policy: OffloadPolicy,
    now_ms: u64,
    /// Set after an error. The store is then skipped, since records must not wait for it; the node moves the files
    /// later.
    has_failed: AtomicBool,
}

impl<'a> Offloader<'a> {
    pub const fn new(store: &'a dyn BackupStore, policy: OffloadPolicy, now_ms: u64) -> Self {
        Self { store, policy, now_ms, has_failed: AtomicBool::new(false) }
    }

    /// Restores a blob. One that is due for object storage gets only a stub if its object is intact; otherwise `write`
    /// restores its file, which is then uploaded.
    pub(super) fn restore(
        &self,
        control: &ControlState,
        files: &dyn Files,
        needed: &NeededBlob,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let name = needed.name;
        let size = sealed_size(needed.blob.size);
        let age_ms = self.policy.offload_age_ms(control, name.tenant, name.bucket);
        let is_due = age_ms.is_some_and(|age_ms| needed.created_ms + age_ms <= self.now_ms);
        if !is_due || files.open(name)?.is_some_and(|file| file.is_stub()) {
            return write();
        }
        if !self.try_store(|| self.is_intact(needed)) {
            write()?;
            let file = files.open(name)?.filter(|_| self.policy.check(control, needed.owner, self.now_ms).is_ok());
            if !file.is_some_and(|file| self.try_store(|| self.upload(needed, &*file))) {
                return Ok(());
            }
        }
        files.put_stub(name, size)
    }

    fn try_store(&self, work: impl FnOnce() -> io::Result<bool>) -> bool {
        let fail = |error| {
            tracing::warn!(%error, "object store failed; restoring old recordings to the disk");
            self.has_failed.store(true, Ordering::Relaxed);
            false
        };
        !self.has_failed.load(Ordering::Relaxed) && work().unwrap_or_else(fail)
    }

    fn is_intact(&self, needed: &NeededBlob) -> io::Result<bool> {
        match self.store.open(&needed.name.to_string(), None) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            object => Ok(blake3::Hasher::new().update_reader(object?)?.finalize() == needed.blob.hash),
        }
    }

    fn upload(&self, needed: &NeededBlob, file: &dyn File) -> io::Result<bool> {
        let name = needed.name.to_string();
        self.store.remove(std::slice::from_ref(&name))?;
        let mut upload = self.store.create(&name)?;
        for offset in (0..file.size()).step_by(FRAME_BYTES) {
            upload.write_all(&file.read_at(offset, FRAME_BYTES.min((file.size() - offset) as usize))?)?;
        }
        upload.commit()?;
        self.is_intact(needed)
    }
}
