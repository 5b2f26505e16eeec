//! A frozen copy of a state store: hard links to its tables and a copy of the files that list them.
//!
//! Invariant: the files of a checkpoint never change, whatever is written to or installed in the store later.

use super::core::StoreCore;
use super::disk::{self, DirectoryGuard};
use super::error::io_error;
use super::generation::{CHECKPOINT_PREFIX, Generation};
use super::stream_file::StreamFile;
use crate::engine::{Checkpoint, FileMeta};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// Maximum number of bytes that one read returns.
pub const READ_BYTES_MAX: usize = 4 << 20;

pub(super) struct RocksCheckpoint {
    store: Arc<StoreCore>,
    directory: DirectoryGuard,
    generation: u64,
    /// Cached on first use; the files never change.
    files: Mutex<Option<Vec<FileMeta>>>,
}

/// Links the tables of a generation into a directory of its own.
pub(super) fn link_tables(store: &StoreCore, generation: &Generation) -> io::Result<DirectoryGuard> {
    let path = store.directory.join(format!("{CHECKPOINT_PREFIX}{:08}", store.allocate_number()));
    let checkpoint = rocksdb::checkpoint::Checkpoint::new(&generation.db).map_err(io_error)?;
    checkpoint.create_checkpoint(&path).map_err(io_error)?;
    Ok(DirectoryGuard::new(path))
}

impl RocksCheckpoint {
    pub(super) fn create(store: Arc<StoreCore>, generation: &Generation) -> io::Result<Self> {
        let directory = link_tables(&store, generation)?;
        Ok(Self { directory, generation: generation.number, files: Mutex::new(None), store })
    }

    /// Returns a file's size and digest. Cached digests are valid only for the generation that the file is linked from.
    fn file_meta(&self, name: String) -> io::Result<FileMeta> {
        let path = self.directory.path().join(&name);
        let cipher = &self.store.shared.options.cipher;
        let size_bytes = StreamFile::open(&path, cipher)?.size_bytes()?;
        let generation = self.store.generation.read();
        let digest = if generation.number == self.generation {
            generation.digest(&path, &name, size_bytes, cipher)?
        } else {
            super::generation::digest_file(&path, cipher)?
        };
        Ok(FileMeta { name, size_bytes, digest })
    }
}

impl Checkpoint for RocksCheckpoint {
    fn files(&self) -> io::Result<Vec<FileMeta>> {
        let mut cached = self.files.lock();
        if let Some(files) = &*cached {
            return Ok(files.clone());
        }
        let names = disk::list_names(self.directory.path())?;
        self.store.generation.read().retain_digests(&names);
        let files = names.into_iter().map(|name| self.file_meta(name)).collect::<io::Result<Vec<_>>>()?;
        *cached = Some(files.clone());
        Ok(files)
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        crate::name::validate(name)?;
        let file = StreamFile::open(&self.directory.path().join(name), &self.store.shared.options.cipher)?;
        let remaining = usize::try_from(file.size_bytes()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; length.min(remaining).min(READ_BYTES_MAX)];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        Ok(bytes)
    }
}
