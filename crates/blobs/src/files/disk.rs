//! Blobs in a folder: one subfolder for each slot, and `incoming` for files that are being written.
//!
//! They must never take the space that Raft needs, nor leave so many dirty pages that their sync delays Raft's.

use super::{BlobInfo, File, Files, NewFile, Stub};
use crate::BlobName;
use bytes::BytesMut;
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise, statvfs};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

const INCOMING_FOLDER: &str = "incoming";
/// A stub is a symbolic link to this text followed by the size. Such a short link fits in its inode, and uses no block.
const STUB_PREFIX: &str = "in-object-storage:";
/// The extension of the file beside the folder that has the position of the scrub.
const SCRUB_POSITION_EXTENSION: &str = "scrubbed";
/// The smallest default reserve, unless that is more than half of the disk.
const RESERVE_BYTES_MIN: u64 = 2 << 30;
/// The number of new bytes of a file at which the kernel is told to begin writing them.
const WRITEBACK_BYTES: u64 = 2 << 20;
/// The number of unsynced bytes of a file at which its writer waits for the disk.
const UNSYNCED_BYTES_MAX: u64 = 16 << 20;

pub struct DiskFiles(Arc<DiskFolder>);

struct DiskFolder {
    path: PathBuf,
    reserve_bytes: u64,
    /// The bytes that are allocated to open files, and not written yet.
    allocated_bytes: Mutex<u64>,
    /// The number of the next temporary file.
    next_temp_id: AtomicU64,
    /// Whether the folder of each slot is known to be durable.
    is_slot_durable: [AtomicBool; 256],
}

impl DiskFiles {
    /// Opens or creates the folder, and removes unfinished files. `reserve_bytes` of its disk stay free: by default a
    /// tenth, at least 2 GiB, and at most half.
    pub fn open(folder: &Path, reserve_bytes: Option<u64>) -> io::Result<Self> {
        // `incoming` is emptied, not removed: to a node, an empty blob folder means that its disk is not mounted.
        create_folder(&folder.join(INCOMING_FOLDER))?;
        fs::read_dir(folder.join(INCOMING_FOLDER))?.try_for_each(|file| fs::remove_file(file?.path()))?;
        let stats = statvfs(folder)?;
        Ok(Self(Arc::new(DiskFolder {
            path: folder.to_owned(),
            reserve_bytes: reserve_bytes.unwrap_or(default_reserve(stats.f_blocks.saturating_mul(stats.f_frsize))),
            allocated_bytes: Mutex::new(0),
            next_temp_id: AtomicU64::new(0),
            is_slot_durable: [const { AtomicBool::new(false) }; 256],
        })))
    }
}

impl Files for DiskFiles {
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>> {
        let mut allocation = SpaceAllocation { folder: Arc::clone(&self.0), bytes: 0 };
        // A full disk refuses a file of unknown size before its first byte.
        allocation.extend_to(size.unwrap_or(1))?;
        let path = self.0.new_temp_path();
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Box::new(DiskWriter {
            name,
            path,
            file,
            allocation,
            size: 0,
            flushed_bytes: 0,
            synced_bytes: 0,
            is_renamed: false,
        }))
    }

    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>> {
        let path = self.0.blob_path(name);
        // A file may replace the stub between the open and the read of the link, so try twice.
        for _ in 0..2 {
            if let Some(file) = ignore_not_found(fs::File::open(&path))? {
                return Ok(Some(Box::new(DiskFile { size: file.metadata()?.len(), file })));
            }
            match stub_size(&path) {
                Err(error) if error.kind() == ErrorKind::InvalidInput => {}
                size => return Ok(size?.map(|size| Box::new(Stub { size }) as _)),
            }
        }
        Err(ErrorKind::Interrupted.into())
    }

    fn put_stub(&self, name: BlobName, size: u64) -> io::Result<()> {
        let path = self.0.new_temp_path();
        std::os::unix::fs::symlink(format!("{STUB_PREFIX}{size}"), &path)?;
        self.0.publish(&path, name)
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        ignore_not_found(fs::remove_file(self.0.blob_path(name))).map(drop)
    }

    fn list(&self, slot: u8) -> io::Result<Vec<BlobInfo>> {
        let mut entries = Vec::new();
        for file in ignore_not_found(fs::read_dir(self.0.slot_path(slot)))?.into_iter().flatten() {
            let file = file?;
            let name = file.file_name().to_str().and_then(BlobName::parse).filter(|name| name.slot() == slot);
            let (Some(name), Some(metadata)) = (name, ignore_not_found(file.metadata())?) else { continue };
            let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            let stub = metadata.is_symlink().then(|| stub_size(&file.path()).ok().flatten()).flatten();
            let size = stub.unwrap_or(metadata.len());
            let is_stub = stub.is_some();
            entries.push(BlobInfo { name, size, written_ms: modified.as_millis() as u64, is_stub });
        }
        entries.sort_unstable_by_key(|entry| entry.name);
        Ok(entries)
    }

    fn change_marker(&self, slot: u8) -> io::Result<u128> {
        // The ctime cannot be set, unlike the mtime, which a copy that preserves times would restore.
        let change_time = |folder: fs::Metadata| (folder.ctime() as u128) << 64 | folder.ctime_nsec() as u128;
        Ok(ignore_not_found(fs::metadata(self.0.slot_path(slot)))?.map_or(0, change_time))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.available_bytes()?.saturating_sub(*self.0.allocated_bytes.lock()))
    }

    fn scrub_position(&self) -> Option<u64> {
        fs::read_to_string(self.0.path.with_extension(SCRUB_POSITION_EXTENSION)).ok()?.parse().ok()
    }

    fn set_scrub_position(&self, position: u64) -> io::Result<()> {
        fs::write(self.0.path.with_extension(SCRUB_POSITION_EXTENSION), position.to_string())
    }
}

impl DiskFolder {
    fn slot_path(&self, slot: u8) -> PathBuf {
        self.path.join(format!("{slot:02x}"))
    }

    fn blob_path(&self, name: BlobName) -> PathBuf {
        self.slot_path(name.slot()).join(name.to_string())
    }

    fn new_temp_path(&self) -> PathBuf {
        self.path.join(INCOMING_FOLDER).join(self.next_temp_id.fetch_add(1, Ordering::Relaxed).to_string())
    }

    /// Gives a temporary file the name of its blob.
    fn publish(&self, temp_path: &Path, name: BlobName) -> io::Result<()> {
        self.ensure_slot_folder(name.slot())?;
        if ignore_not_found(fs::rename(temp_path, self.blob_path(name)))?.is_none() {
            // The slot's folder was deleted while the node ran.
            self.is_slot_durable[usize::from(name.slot())].store(false, Ordering::Release);
            self.ensure_slot_folder(name.slot())?;
            fs::rename(temp_path, self.blob_path(name))?;
        }
        Ok(())
    }

    /// Returns the free bytes beyond the reserve.
    fn available_bytes(&self) -> io::Result<u64> {
        let stats = statvfs(&self.path)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize).saturating_sub(self.reserve_bytes))
    }

    /// Makes the folder of a slot durable, at its first use: a node without recordings has none.
    fn ensure_slot_folder(&self, slot: u8) -> io::Result<()> {
        let is_durable = &self.is_slot_durable[usize::from(slot)];
        if !is_durable.load(Ordering::Acquire) {
            create_folder(&self.slot_path(slot))?;
            sync_folder(&self.path)?;
            sync_folder(&self.path.join(".."))?;
            is_durable.store(true, Ordering::Release);
        }
        Ok(())
    }
}

/// Disk space that is set aside for one file.
struct SpaceAllocation {
    folder: Arc<DiskFolder>,
    bytes: u64,
}

impl SpaceAllocation {
    /// Grows the allocation to `bytes`. It checks the free space again, because Raft may have used allocated space.
    fn extend_to(&mut self, bytes: u64) -> io::Result<()> {
        let mut allocated = self.folder.allocated_bytes.lock();
        let extra = bytes.saturating_sub(self.bytes);
        let free = self.folder.available_bytes()?;
        if bytes > free || extra > free.saturating_sub(*allocated) {
            return Err(ErrorKind::StorageFull.into());
        }
        *allocated += extra;
        self.bytes += extra;
        Ok(())
    }

    fn release(&mut self, bytes: u64) {
        *self.folder.allocated_bytes.lock() -= bytes;
        self.bytes -= bytes;
    }
}

impl Drop for SpaceAllocation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

struct DiskWriter {
    name: BlobName,
    path: PathBuf,
    file: fs::File,
    allocation: SpaceAllocation,
    size: u64,
    /// The size at which writeback last began.
    flushed_bytes: u64,
    /// The size at the last sync.
    synced_bytes: u64,
    is_renamed: bool,
}

impl NewFile for DiskWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = bytes.len() as u64;
        self.allocation.extend_to(length)?;
        self.file.write_all(bytes)?;
        self.allocation.release(length);
        self.size += length;
        if self.size - self.synced_bytes >= UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.flushed_bytes = self.size;
            self.synced_bytes = self.size;
        } else if self.size - self.flushed_bytes >= WRITEBACK_BYTES && self.size > 2 * WRITEBACK_BYTES {
            // On this advice Linux begins to write dirty pages, and does not wait. Small files get by with one sync.
            let _ = fadvise(
                &self.file,
                self.flushed_bytes,
                NonZeroU64::new(self.size - self.flushed_bytes),
                Advice::DontNeed,
            );
            self.flushed_bytes = self.size;
        }
        Ok(())
    }

    fn commit(mut self: Box<Self>, sync: bool) -> io::Result<()> {
        let folder = Arc::clone(&self.allocation.folder);
        let slot = self.name.slot();
        if sync {
            self.file.sync_data()?;
        }
        folder.publish(&self.path, self.name)?;
        self.is_renamed = true;
        if sync { sync_folder(&folder.slot_path(slot)) } else { Ok(()) }
    }
}

impl Drop for DiskWriter {
    fn drop(&mut self) {
        if !self.is_renamed
            && let Err(error) = ignore_not_found(fs::remove_file(&self.path))
        {
            tracing::warn!(%error, path = %self.path.display(), "temporary file stays until the next start");
        }
    }
}

struct DiskFile {
    file: fs::File,
    size: u64,
}

impl File for DiskFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<BytesMut> {
        let mut bytes = BytesMut::zeroed(length);
        self.file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }
}

/// Fails with `InvalidInput` if the path is no link.
fn stub_size(path: &Path) -> io::Result<Option<u64>> {
    Ok(ignore_not_found(fs::read_link(path))?
        .and_then(|target| target.to_str()?.strip_prefix(STUB_PREFIX)?.parse().ok()))
}

fn default_reserve(disk_bytes: u64) -> u64 {
    (disk_bytes / 10).max(RESERVE_BYTES_MIN).min(disk_bytes / 2)
}

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn sync_folder(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Turns the absence of a file into `None`.
fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_disk_space_defaults_to_ten_percent_within_bounds() {
        assert_eq!([2 << 30, 10 << 30, 100 << 30].map(default_reserve), [1 << 30, 2 << 30, 10 << 30]);
    }
}
