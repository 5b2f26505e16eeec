//! Files that are written once and read in any order: chunks of 64 KiB, each sealed under the file's key.
//!
//! A changed, swapped or missing chunk fails to decrypt, so every byte read is one that was written at that offset.

use crate::chunks::{CHUNK_BYTES, SEALED_CHUNK_BYTES, damaged_chunk_error};
use crate::files::FileCipher;
use crate::header::{FileLayout, HEADER_BYTES};
use keyring::chunk::TAG_SIZE_BYTES;
use keyring::{ChunkKey, Secret};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

/// An open file, encrypted or not, that is read at any position. Its content must not change meanwhile.
#[derive(Clone, Debug)]
pub struct ContentFile {
    file: Arc<File>,
    key: Option<Arc<ChunkKey>>,
    /// The offset of the first chunk.
    header_bytes: u64,
    stored_bytes: u64,
}

impl ContentFile {
    /// Opens a file.
    ///
    /// # Errors
    /// The file cannot be read, or is encrypted and does not open with this node's key.
    pub fn open(path: &Path, cipher: &FileCipher) -> io::Result<Self> {
        let secret = read_file_key(path, cipher)?;
        Self::open_with_key(path, secret.as_ref())
    }

    /// Opens a file with its own key, or with `None` if it is not encrypted.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open_with_key(path: &Path, secret: Option<&Secret>) -> io::Result<Self> {
        let file = File::open(path)?;
        let stored_bytes = file.metadata()?.len();
        let key = secret.map(|secret| Arc::new(ChunkKey::new(secret)));
        Ok(Self { file: Arc::new(file), key, header_bytes: HEADER_BYTES as u64, stored_bytes })
    }

    /// Opens a file that has only chunks, because its key is stored elsewhere.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open_headerless(path: &Path, secret: &Secret) -> io::Result<Self> {
        Ok(Self { header_bytes: 0, ..Self::open_with_key(path, Some(secret))? })
    }

    /// Returns the size of the plaintext.
    pub fn size_bytes(&self) -> u64 {
        if self.key.is_none() {
            return self.stored_bytes;
        }
        let sealed = self.stored_bytes.saturating_sub(self.header_bytes);
        sealed.saturating_sub(sealed.div_ceil(SEALED_CHUNK_BYTES as u64) * TAG_SIZE_BYTES as u64)
    }

    /// Fills `bytes` with the content from `offset` on.
    ///
    /// # Errors
    /// The file has fewer bytes, is damaged, or cannot be read.
    pub fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let mut reader = self.reader(offset);
        reader.read_exact(bytes)
    }

    pub fn reader(&self, offset: u64) -> ContentReader {
        ContentReader { content: self.clone(), offset, chunk: Vec::new(), chunk_number: None }
    }

    /// Reads the chunk with this number, and decrypts it in `chunk`.
    fn read_chunk(&self, key: &ChunkKey, number: u64, chunk: &mut Vec<u8>) -> io::Result<()> {
        let start = self.header_bytes + number * SEALED_CHUNK_BYTES as u64;
        let end = self.stored_bytes.min(start + SEALED_CHUNK_BYTES as u64);
        chunk.resize(usize::try_from(end.saturating_sub(start)).unwrap_or(0), 0);
        self.file.read_exact_at(chunk, start)?;
        let length = key.open(number, end == self.stored_bytes, chunk).map_err(damaged_chunk_error)?.len();
        chunk.truncate(length);
        Ok(())
    }
}

/// Returns the key of a file, or `None` if it is not encrypted.
///
/// # Errors
/// The file cannot be read, or is encrypted and does not open with this node's key.
pub fn read_file_key(path: &Path, cipher: &FileCipher) -> io::Result<Option<Secret>> {
    let mut header = Vec::with_capacity(HEADER_BYTES);
    File::open(path)?.take(HEADER_BYTES as u64).read_to_end(&mut header)?;
    cipher.unwrap_file_key(FileLayout::Chunks, &header)
}

/// Reads a file sequentially from an offset.
pub struct ContentReader {
    content: ContentFile,
    offset: u64,
    /// The plaintext of the last chunk read. It is valid only while `chunk_number` is set.
    chunk: Vec<u8>,
    chunk_number: Option<u64>,
}

impl Read for ContentReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = match &self.content.key {
            None => self.content.file.read_at(bytes, self.offset)?,
            Some(_) if self.offset >= self.content.size_bytes() || bytes.is_empty() => 0,
            Some(key) => {
                let number = self.offset / CHUNK_BYTES as u64;
                if self.chunk_number != Some(number) {
                    self.chunk_number = None;
                    self.content.read_chunk(key, number, &mut self.chunk)?;
                    self.chunk_number = Some(number);
                }
                let rest = self.chunk.get((self.offset % CHUNK_BYTES as u64) as usize..).unwrap_or_default();
                let count = rest.len().min(bytes.len());
                bytes[..count].copy_from_slice(&rest[..count]);
                count
            }
        };
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::file_cipher;
    use proptest::prelude::*;

    fn content(length: usize) -> Vec<u8> {
        (0..length).map(|offset| (offset * 7 + offset / 251) as u8).collect()
    }

    fn write_sealed(length: usize, cipher: &FileCipher) -> (tempfile::NamedTempFile, Vec<u8>) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sealed = cipher.seal(content(length));
        std::fs::write(file.path(), &sealed).unwrap();
        (file, sealed)
    }

    const LENGTHS: [usize; 7] = [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES, 150_000];

    #[test]
    fn sealed_file_returns_original_content_and_size() {
        for cipher in [FileCipher::plain(), file_cipher(1)] {
            for length in LENGTHS {
                let (file, sealed) = write_sealed(length, &cipher);
                assert_eq!(cipher.unseal(sealed).unwrap(), content(length));
                let opened = ContentFile::open(file.path(), &cipher).unwrap();
                assert_eq!(opened.size_bytes(), length as u64);
                let mut read_back = Vec::new();
                opened.reader(0).read_to_end(&mut read_back).unwrap();
                assert!(read_back == content(length), "{length}");
                assert!(opened.read_exact_at(&mut [0], length as u64).is_err());
            }
        }
    }

    #[test]
    fn unseal_rejects_truncated_or_modified_file() {
        let cipher = file_cipher(1);
        for length in LENGTHS {
            let (_, sealed) = write_sealed(length, &cipher);
            for cut in [HEADER_BYTES, HEADER_BYTES + SEALED_CHUNK_BYTES, sealed.len() - 1] {
                if cut < sealed.len() {
                    assert!(cipher.unseal(sealed[..cut].to_vec()).is_err(), "{length} cut at {cut}");
                }
            }
            for offset in
                [0, 8, HEADER_BYTES, sealed.len() / 2, sealed.len() - 1].into_iter().filter(|offset| *offset > 0)
            {
                let mut damaged = sealed.clone();
                damaged[offset] ^= 1;
                assert!(cipher.unseal(damaged).is_err(), "{length} changed at {offset}");
            }
        }
    }

    #[test]
    fn opening_file_with_missing_or_wrong_key_gives_reason() {
        let (file, sealed) = write_sealed(10, &file_cipher(1));
        let reason = |cipher: FileCipher| ContentFile::open(file.path(), &cipher).unwrap_err().to_string();
        assert!(reason(FileCipher::plain()).contains("no root key was given"));
        assert!(reason(file_cipher(2)).contains("another store key"));
        assert!(FileCipher::plain().unseal(sealed).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn encrypted_file_read_at_any_offset_matches_plaintext(offset in 0_usize..150_000, length in 0_usize..70_000) {
            let (file, _) = write_sealed(150_000, &file_cipher(1));
            let opened = ContentFile::open(file.path(), &file_cipher(1)).unwrap();
            let mut bytes = vec![0; length];
            let read = opened.read_exact_at(&mut bytes, offset as u64);
            match content(150_000).get(offset..offset + length) {
                Some(part) => prop_assert!(read.is_ok() && bytes == part),
                None => prop_assert!(read.is_err()),
            }
        }

        #[test]
        fn file_decryption_never_panics_on_arbitrary_bytes(has_marker: bool, bytes: Vec<u8>) {
            let mut stored = if has_marker { crate::header::MARKER.to_vec() } else { Vec::new() };
            stored.extend(bytes);
            let _ = file_cipher(1).unseal(stored);
        }
    }
}
