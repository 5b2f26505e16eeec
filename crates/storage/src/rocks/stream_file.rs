//! Files of RocksDB as this program reads and writes them itself: for other nodes, and to repair the log.
//!
//! An encrypted file begins with a page that has its key; the content follows as a stream, and keeps its place within
//! pages. Only RocksDB's checksums protect it against changes.

use encryption::{Files, Layout, StoreKey, head};
use keyring::StreamKey;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The size of the first page. With it, pages of the content are pages of the disk.
pub(super) const PAGE_BYTES: usize = 4 << 10;

/// Fills the first page of a new file, and returns its key.
pub(super) fn begin(store_key: &StoreKey, page: &mut [u8]) -> StreamKey {
    let (secret, head) = store_key.begin(Layout::Stream);
    page[..head.len()].copy_from_slice(&head);
    StreamKey::new(&secret)
}

/// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted.
pub(super) fn open(store_key: &StoreKey, begins: &[u8]) -> io::Result<Option<StreamKey>> {
    Ok(store_key.open(Layout::Stream, begins)?.as_ref().map(StreamKey::new))
}

/// Returns the content of a file from all its bytes, and the number of bytes before it.
pub(super) fn content(stored: &[u8], files: &Files) -> io::Result<(Vec<u8>, usize)> {
    let Some(secret) = files.open(Layout::Stream, stored)? else { return Ok((stored.to_vec(), 0)) };
    let mut content = stored.get(PAGE_BYTES..).unwrap_or_default().to_vec();
    StreamKey::new(&secret).apply(PAGE_BYTES as u64, &mut content);
    Ok((content, PAGE_BYTES))
}

/// An open file, encrypted or not.
pub(super) struct StreamFile {
    file: File,
    key: Option<StreamKey>,
}

impl StreamFile {
    /// Opens a file for reading.
    pub(super) fn open(path: &Path, files: &Files) -> io::Result<Self> {
        let _hold = files.hold();
        Self::of(File::open(path)?, files)
    }

    /// Opens a file for appending, or creates it.
    pub(super) fn append_to(path: &Path, files: &Files) -> io::Result<Self> {
        let _hold = files.hold();
        let mut file = File::options().create(true).read(true).append(true).open(path)?;
        let Some(store_key) = files.key().filter(|_| fs::metadata(path).is_ok_and(|file| file.len() == 0)) else {
            return Self::of(file, files);
        };
        let mut page = [0; PAGE_BYTES];
        let key = begin(store_key, &mut page);
        file.write_all(&page)?;
        Ok(Self { file, key: Some(key) })
    }

    fn of(file: File, files: &Files) -> io::Result<Self> {
        let mut begins = [0; head::HEAD_BYTES];
        let length = file.read_at(&mut begins, 0)?;
        let secret = files.open(Layout::Stream, &begins[..length])?;
        Ok(Self { file, key: secret.as_ref().map(StreamKey::new) })
    }

    /// Returns the size of the content.
    pub(super) fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().saturating_sub(self.start()))
    }

    fn start(&self) -> u64 {
        if self.key.is_some() { PAGE_BYTES as u64 } else { 0 }
    }

    /// Reads up to as many bytes as there is room for, and returns how many.
    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let place = self.start() + offset;
        let length = self.file.read_at(bytes, place)?;
        if let Some(key) = &self.key {
            key.apply(place, &mut bytes[..length]);
        }
        Ok(length)
    }

    /// Appends bytes.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(key) = &self.key else { return self.file.write_all(bytes) };
        let mut encrypted = bytes.to_vec();
        key.apply(self.file.metadata()?.len(), &mut encrypted);
        self.file.write_all(&encrypted)
    }

    /// Makes the content durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}
