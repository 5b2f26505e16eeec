//! A node's store of blobs: on its [`DiskFiles`], or in [`MemoryFiles`] with a crash model. Both pass the same tests.
//!
//! All methods may block. A file is either complete or absent, and never changes. A *stub* stands for a file whose
//! bytes are in the region's [`tier`](crate::tier): it has the file's name and size, and uses no disk space.

mod counted;
mod disk;
mod memory;
#[cfg(test)]
mod tests;

pub use counted::{CountingFiles, Drift};
pub use disk::DiskFiles;
pub use memory::MemoryFiles;

use crate::BlobName;
use bytes::BytesMut;
use std::io;

pub trait Files: Send + Sync + 'static {
    /// Creates a file, of `size` bytes if that is known. On commit it replaces any file of this name.
    ///
    /// This and [`NewFile::write`] fail with `StorageFull` before the disk's reserve for Raft is touched.
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>>;
    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>>;
    /// Writes a stub, replacing the file if there is one. A crash may undo that.
    fn put_stub(&self, name: BlobName, size: u64) -> io::Result<()>;
    /// Removes a file. It is no error if there is none.
    fn remove(&self, name: BlobName) -> io::Result<()>;
    /// Returns the files of a slot, by name.
    fn list(&self, slot: u8) -> io::Result<Vec<BlobInfo>>;
    /// Returns a value that changes when a file is added to or removed from the slot. It takes constant time.
    fn change_marker(&self, slot: u8) -> io::Result<u128>;
    /// Returns the space that is left for blobs.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Returns the position that the scrub has last stored, unless it is missing or damaged.
    fn scrub_position(&self) -> Option<u64>;
    /// Stores the scrub's position, without a sync.
    fn set_scrub_position(&self, position: u64) -> io::Result<()>;
}

/// A file that is being written. Dropping it leaves nothing behind, and neither does a crash.
pub trait NewFile: Send {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the file visible, and with `sync` durable. Only a planted defect does not sync.
    fn commit(self: Box<Self>, sync: bool) -> io::Result<()>;
}

pub trait File: Send + Sync {
    fn size(&self) -> u64;
    fn is_stub(&self) -> bool {
        false
    }
    /// Reads exactly `length` bytes.
    fn read_at(&self, offset: u64, length: usize) -> io::Result<BytesMut>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobInfo {
    pub name: BlobName,
    pub size: u64,
    /// The time of its commit, in Unix milliseconds.
    pub written_ms: u64,
    pub is_stub: bool,
}

struct Stub {
    size: u64,
}

impl File for Stub {
    fn size(&self) -> u64 {
        self.size
    }

    fn is_stub(&self) -> bool {
        true
    }

    fn read_at(&self, _: u64, _: usize) -> io::Result<BytesMut> {
        Err(io::Error::other("the file is in object storage"))
    }
}
