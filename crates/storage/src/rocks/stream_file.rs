//! Reads and writes RocksDB's files without RocksDB: to send and receive checkpoints, and to repair the log.
//!
//! An encrypted file begins with a page that holds its wrapped key. The content follows under a stream cipher, indexed
//! by the offset in the file. Only RocksDB's checksums protect it against changes.

use encryption::{FileCipher, FileLayout, StoreKey, header};
use keyring::StreamKey;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The size of the first page. A whole page keeps the content aligned with the pages of the disk.
pub(super) const KEY_PAGE_BYTES: usize = 4 << 10;

/// Fills the first page of a new file, and returns its key.
pub(super) fn fill_key_page(store_key: &StoreKey, page: &mut [u8]) -> StreamKey {
    let (secret, header) = store_key.generate_file_key(FileLayout::Stream);
    page[..header.len()].copy_from_slice(&header);
    StreamKey::new(&secret)
}

/// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted.
pub(super) fn unwrap_stream_key(store_key: &StoreKey, prefix: &[u8]) -> io::Result<Option<StreamKey>> {
    Ok(store_key.unwrap_file_key(FileLayout::Stream, prefix)?.as_ref().map(StreamKey::new))
}

/// Decrypts a whole file. Returns its content and the offset at which that starts, which is 0 for an unencrypted file.
pub(super) fn decrypt_file(stored: &[u8], cipher: &FileCipher) -> io::Result<(Vec<u8>, usize)> {
    let Some(secret) = cipher.unwrap_file_key(FileLayout::Stream, stored)? else { return Ok((stored.to_vec(), 0)) };
    let mut content = stored.get(KEY_PAGE_BYTES..).unwrap_or_default().to_vec();
    StreamKey::new(&secret).apply(KEY_PAGE_BYTES as u64, &mut content);
    Ok((content, KEY_PAGE_BYTES))
}

/// An open file, encrypted or not.
pub(super) struct StreamFile {
    file: File,
    key: Option<StreamKey>,
}

impl StreamFile {
    pub(super) fn open(path: &Path, cipher: &FileCipher) -> io::Result<Self> {
        let _guard = cipher.block_rotation();
        Self::from_file(File::open(path)?, cipher)
    }

    /// Opens a file for appending, or creates it.
    pub(super) fn open_for_append(path: &Path, cipher: &FileCipher) -> io::Result<Self> {
        let _guard = cipher.block_rotation();
        let mut file = File::options().create(true).read(true).append(true).open(path)?;
        // Only an empty file on a node with a key gets a first page; any other continues as it is.
        let Some(store_key) = cipher.key().filter(|_| fs::metadata(path).is_ok_and(|file| file.len() == 0)) else {
            return Self::from_file(file, cipher);
        };
        let mut page = [0; KEY_PAGE_BYTES];
        let key = fill_key_page(store_key, &mut page);
        file.write_all(&page)?;
        Ok(Self { file, key: Some(key) })
    }

    fn from_file(file: File, cipher: &FileCipher) -> io::Result<Self> {
        let mut prefix = [0; header::HEADER_BYTES];
        let length = file.read_at(&mut prefix, 0)?;
        let secret = cipher.unwrap_file_key(FileLayout::Stream, &prefix[..length])?;
        Ok(Self { file, key: secret.as_ref().map(StreamKey::new) })
    }

    /// Returns the size of the content.
    pub(super) fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().saturating_sub(self.content_offset()))
    }

    fn content_offset(&self) -> u64 {
        if self.key.is_some() { KEY_PAGE_BYTES as u64 } else { 0 }
    }

    /// Reads and decrypts bytes at an offset in the content. Returns their number.
    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let file_offset = self.content_offset() + offset;
        let length = self.file.read_at(bytes, file_offset)?;
        if let Some(key) = &self.key {
            key.apply(file_offset, &mut bytes[..length]);
        }
        Ok(length)
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(key) = &self.key else { return self.file.write_all(bytes) };
        let mut encrypted = bytes.to_vec();
        key.apply(self.file.metadata()?.len(), &mut encrypted);
        self.file.write_all(&encrypted)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}
