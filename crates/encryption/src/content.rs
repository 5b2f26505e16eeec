//! Files that are written once and read in any order: chunks of 64 KiB, each sealed under the file's key.
//!
//! A changed, swapped or missing chunk fails to decrypt, so every byte read is one that was written at that offset.

use crate::chunks::{CHUNK_BYTES, SEALED_BYTES, damaged};
use crate::files::Files;
use crate::head::{HEAD_BYTES, Layout};
use keyring::chunk::TAG_SIZE_BYTES;
use keyring::{ChunkKey, Secret};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

/// An open file, encrypted or not, that is read at any position. Its content must not change meanwhile.
#[derive(Clone, Debug)]
pub struct Content {
    file: Arc<File>,
    key: Option<Arc<ChunkKey>>,
    /// The offset of the first chunk.
    head_bytes: u64,
    stored_bytes: u64,
}

impl Content {
    /// Opens a file.
    ///
    /// # Errors
    /// The file cannot be read, or is encrypted and does not open with this node's key.
    pub fn open(path: &Path, files: &Files) -> io::Result<Self> {
        let secret = secret_of(path, files)?;
        Self::with(path, secret.as_ref())
    }

    /// Opens a file with its own key, or with `None` if it is not encrypted.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn with(path: &Path, secret: Option<&Secret>) -> io::Result<Self> {
        let file = File::open(path)?;
        let stored_bytes = file.metadata()?.len();
        let key = secret.map(|secret| Arc::new(ChunkKey::new(secret)));
        Ok(Self { file: Arc::new(file), key, head_bytes: HEAD_BYTES as u64, stored_bytes })
    }

    /// Opens a file that has only chunks, because its key is stored elsewhere.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn without_head(path: &Path, secret: &Secret) -> io::Result<Self> {
        Ok(Self { head_bytes: 0, ..Self::with(path, Some(secret))? })
    }

    /// Returns the size of the plaintext.
    pub fn size_bytes(&self) -> u64 {
        if self.key.is_none() {
            return self.stored_bytes;
        }
        let sealed = self.stored_bytes.saturating_sub(self.head_bytes);
        sealed.saturating_sub(sealed.div_ceil(SEALED_BYTES as u64) * TAG_SIZE_BYTES as u64)
    }

    /// Fills `bytes` with the content from `offset` on.
    ///
    /// # Errors
    /// The file has fewer bytes, is damaged, or cannot be read.
    pub fn read_exact_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        let mut reader = self.reader(at);
        reader.read_exact(bytes)
    }

    pub fn reader(&self, at: u64) -> Reader {
        Reader { content: self.clone(), at, chunk: Vec::new(), number: None }
    }

    /// Reads the chunk with this number, and decrypts it in `chunk`.
    fn chunk(&self, key: &ChunkKey, number: u64, chunk: &mut Vec<u8>) -> io::Result<()> {
        let start = self.head_bytes + number * SEALED_BYTES as u64;
        let end = self.stored_bytes.min(start + SEALED_BYTES as u64);
        chunk.resize(usize::try_from(end.saturating_sub(start)).unwrap_or(0), 0);
        self.file.read_exact_at(chunk, start)?;
        let length = key.open(number, end == self.stored_bytes, chunk).map_err(damaged)?.len();
        chunk.truncate(length);
        Ok(())
    }
}

/// Returns the key of a file, or `None` if it is not encrypted.
///
/// # Errors
/// The file cannot be read, or is encrypted and does not open with this node's key.
pub fn secret_of(path: &Path, files: &Files) -> io::Result<Option<Secret>> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    File::open(path)?.take(HEAD_BYTES as u64).read_to_end(&mut head)?;
    files.open(Layout::Chunks, &head)
}

/// Reads a file sequentially from an offset.
pub struct Reader {
    content: Content,
    at: u64,
    /// The plaintext of the last chunk read. It is valid only while `chunk_number` is set.
    chunk: Vec<u8>,
    number: Option<u64>,
}

impl Read for Reader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = match &self.content.key {
            None => self.content.file.read_at(bytes, self.at)?,
            Some(_) if self.at >= self.content.size_bytes() || bytes.is_empty() => 0,
            Some(key) => {
                let number = self.at / CHUNK_BYTES as u64;
                if self.number != Some(number) {
                    self.number = None;
                    self.content.chunk(key, number, &mut self.chunk)?;
                    self.number = Some(number);
                }
                let rest = self.chunk.get((self.at % CHUNK_BYTES as u64) as usize..).unwrap_or_default();
                let count = rest.len().min(bytes.len());
                bytes[..count].copy_from_slice(&rest[..count]);
                count
            }
        };
        self.at += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::encrypted;
    use proptest::prelude::*;

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|at| (at * 7 + at / 251) as u8).collect()
    }

    fn stored(length: usize, files: &Files) -> (tempfile::NamedTempFile, Vec<u8>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sealed = files.seal(content(length));
        std::fs::write(file.path(), &sealed).unwrap();
        (file, sealed)
    }

    const LENGTHS: [usize; 7] = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 150_000];

    #[test]
    fn content_comes_back_whole_and_with_its_size() {
        for files in [Files::plain(), encrypted(1)] {
            for length in LENGTHS {
                let (file, sealed) = stored(length, &files);
                assert_eq!(files.unseal(sealed).unwrap(), content(length));
                let opened = Content::open(file.path(), &files).unwrap();
                assert_eq!(opened.size_bytes(), length as u64);
                let mut all = Vec::new();
                opened.reader(0).read_to_end(&mut all).unwrap();
                assert!(all == content(length), "{length}");
                assert!(opened.read_exact_at(&mut [0], length as u64).is_err());
            }
        }
    }

    #[test]
    fn a_file_that_was_cut_or_changed_does_not_open() {
        let files = encrypted(1);
        for length in LENGTHS {
            let (_, sealed) = stored(length, &files);
            for cut in [HEAD_BYTES, HEAD_BYTES + SEALED_BYTES, sealed.len() - 1] {
                if cut < sealed.len() {
                    assert!(files.unseal(sealed[..cut].to_vec()).is_err(), "{length} cut at {cut}");
                }
            }
            for at in [0, 8, HEAD_BYTES, sealed.len() / 2, sealed.len() - 1].into_iter().filter(|at| *at > 0) {
                let mut damaged = sealed.clone();
                damaged[at] ^= 1;
                assert!(files.unseal(damaged).is_err(), "{length} changed at {at}");
            }
        }
    }

    #[test]
    fn without_the_key_nothing_is_read_and_the_reason_is_said() {
        let (file, sealed) = stored(10, &encrypted(1));
        let reason = |files: Files| Content::open(file.path(), &files).unwrap_err().to_string();
        assert!(reason(Files::plain()).contains("no root key was given"));
        assert!(reason(encrypted(2)).contains("another store key"));
        assert!(Files::plain().unseal(sealed).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn any_part_is_that_of_the_content(at in 0_usize..150_000, length in 0_usize..70_000) {
            let (file, _) = stored(150_000, &encrypted(1));
            let opened = Content::open(file.path(), &encrypted(1)).unwrap();
            let mut bytes = vec![0; length];
            let read = opened.read_exact_at(&mut bytes, at as u64);
            match content(150_000).get(at..at + length) {
                Some(part) => prop_assert!(read.is_ok() && bytes == part),
                None => prop_assert!(read.is_err()),
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(begins: bool, bytes: Vec<u8>) {
            let mut stored = if begins { crate::head::MARKER.to_vec() } else { Vec::new() };
            stored.extend(bytes);
            let _ = encrypted(1).unseal(stored);
        }
    }
}
