//! Reads and writes the files of a node, encrypted if it has a key.

use crate::chunks::{seal, unseal};
use crate::header::{FileHeader, FileLayout, HEADER_BYTES, RotationGuard, StoreKey, is_encrypted};
use crate::records::RecordCipher;
use keyring::Secret;
use std::io;

/// Encrypts and decrypts a node's files. Without a store key they are written as plaintext.
#[derive(Clone, Debug, Default)]
pub struct FileCipher(Option<StoreKey>);

impl FileCipher {
    pub fn encrypted(key: StoreKey) -> Self {
        Self(Some(key))
    }

    pub fn plain() -> Self {
        Self(None)
    }

    pub fn key(&self) -> Option<&StoreKey> {
        self.0.as_ref()
    }

    /// Blocks key rotation; see [`StoreKey::block_rotation`].
    pub fn block_rotation(&self) -> Option<RotationGuard<'_>> {
        self.0.as_ref().map(StoreKey::block_rotation)
    }

    /// Generates the key and the header of a new file. Returns `None` without a store key.
    pub fn generate_file_key(&self, layout: FileLayout) -> Option<(Secret, FileHeader)> {
        self.0.as_ref().map(|key| key.generate_file_key(layout))
    }

    /// Returns a file's key from its first bytes ([`HEADER_BYTES`] are enough), or `None` if it is not encrypted.
    ///
    /// # Errors
    /// The file is encrypted, and does not open with this node's key.
    pub fn unwrap_file_key(&self, layout: FileLayout, prefix: &[u8]) -> io::Result<Option<Secret>> {
        match &self.0 {
            Some(key) => key.unwrap_file_key(layout, prefix),
            None if is_encrypted(prefix) => {
                let message = "file is encrypted, and no root key was given";
                Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
            }
            None => Ok(None),
        }
    }

    /// Encrypts the content of a whole file.
    pub fn seal(&self, content: Vec<u8>) -> Vec<u8> {
        match self.generate_file_key(FileLayout::Chunks) {
            Some((secret, header)) => seal(&secret, &header, &content),
            None => content,
        }
    }

    /// Decrypts a whole file. A plaintext file is returned unchanged.
    ///
    /// # Errors
    /// The file is encrypted, and is damaged or does not open with this node's key.
    pub fn unseal(&self, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        match self.unwrap_file_key(FileLayout::Chunks, &stored)? {
            Some(secret) => unseal(&secret, &stored[HEADER_BYTES..]),
            None => Ok(stored),
        }
    }

    /// Returns the key for the records of an append-only file, or `None` without a store key. The key is derived from
    /// `name`, which must never change or be used for another file.
    pub fn record_cipher(&self, name: &str) -> Option<RecordCipher> {
        self.0.as_ref().map(|key| key.record_cipher(name))
    }
}
