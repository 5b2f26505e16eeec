//! Reads and writes the files of a node, encrypted if it has a key.

use crate::chunks::{seal, unseal};
use crate::head::{HEAD_BYTES, Head, Hold, Layout, StoreKey, is_marked};
use crate::records::Records;
use keyring::Secret;
use std::io;

/// Encrypts and decrypts a node's files. Without a store key they are written as plaintext.
#[derive(Clone, Debug, Default)]
pub struct Files(Option<StoreKey>);

impl Files {
    pub fn encrypted(key: StoreKey) -> Self {
        Self(Some(key))
    }

    pub fn plain() -> Self {
        Self(None)
    }

    pub fn key(&self) -> Option<&StoreKey> {
        self.0.as_ref()
    }

    /// Blocks key rotation; see [`StoreKey::hold`].
    pub fn hold(&self) -> Option<Hold<'_>> {
        self.0.as_ref().map(StoreKey::hold)
    }

    /// Generates the key and the header of a new file. Returns `None` without a store key.
    pub fn begin(&self, layout: Layout) -> Option<(Secret, Head)> {
        self.0.as_ref().map(|key| key.begin(layout))
    }

    /// Returns a file's key from its first bytes ([`HEAD_BYTES`] are enough), or `None` if it is not encrypted.
    ///
    /// # Errors
    /// The file is encrypted, and does not open with this node's key.
    pub fn open(&self, layout: Layout, prefix: &[u8]) -> io::Result<Option<Secret>> {
        match &self.0 {
            Some(key) => key.open(layout, prefix),
            None if is_marked(prefix) => {
                let refused = "file is encrypted, and no root key was given";
                Err(io::Error::new(io::ErrorKind::PermissionDenied, refused))
            }
            None => Ok(None),
        }
    }

    /// Encrypts the content of a whole file.
    pub fn seal(&self, content: Vec<u8>) -> Vec<u8> {
        match self.begin(Layout::Chunks) {
            Some((secret, head)) => seal(&secret, &head, &content),
            None => content,
        }
    }

    /// Decrypts a whole file. A plaintext file is returned unchanged.
    ///
    /// # Errors
    /// The file is encrypted, and is damaged or does not open with this node's key.
    pub fn unseal(&self, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        match self.open(Layout::Chunks, &stored)? {
            Some(secret) => unseal(&secret, &stored[HEAD_BYTES..]),
            None => Ok(stored),
        }
    }

    /// Returns the key for the records of an append-only file, or `None` without a store key. The key is derived from
    /// `name`, which must never change or be used for another file.
    pub fn records(&self, name: &str) -> Option<Records> {
        self.0.as_ref().map(|key| key.records(name))
    }
}
