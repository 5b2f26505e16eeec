//! Reads and writes the files of a node, encrypted if it has a key.

use crate::chunks::{seal, unseal};
use crate::head::{HEAD_BYTES, Head, Hold, Layout, StoreKey, is_marked};
use crate::records::Records;
use keyring::Secret;
use std::io;

/// The way to a node's files. Without a store key they are written as they are.
#[derive(Clone, Debug, Default)]
pub struct Files(Option<StoreKey>);

impl Files {
    /// Encrypts everything under a store key.
    pub fn encrypted(key: StoreKey) -> Self {
        Self(Some(key))
    }

    /// Writes everything as it is.
    pub fn plain() -> Self {
        Self(None)
    }

    /// Returns the store key, if there is one.
    pub fn key(&self) -> Option<&StoreKey> {
        self.0.as_ref()
    }

    /// Keeps rotations waiting; see [`StoreKey::hold`].
    pub fn hold(&self) -> Option<Hold<'_>> {
        self.0.as_ref().map(StoreKey::hold)
    }

    /// Draws the key of a new file. Returns `None` if files are written as they are.
    pub fn begin(&self, layout: Layout) -> Option<(Secret, Head)> {
        self.0.as_ref().map(|key| key.begin(layout))
    }

    /// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted. [`HEAD_BYTES`] are
    /// enough.
    ///
    /// # Errors
    /// The file is encrypted, and does not open with this node's key.
    pub fn open(&self, layout: Layout, begins: &[u8]) -> io::Result<Option<Secret>> {
        match &self.0 {
            Some(key) => key.open(layout, begins),
            None if is_marked(begins) => {
                let refused = "it is encrypted, and no root key was given";
                Err(io::Error::new(io::ErrorKind::PermissionDenied, refused))
            }
            None => Ok(None),
        }
    }

    /// Returns the bytes to write for a whole file with this content.
    pub fn seal(&self, content: Vec<u8>) -> Vec<u8> {
        match self.begin(Layout::Chunks) {
            Some((secret, head)) => seal(&secret, &head, &content),
            None => content,
        }
    }

    /// Returns the content of a file from all its bytes.
    ///
    /// # Errors
    /// The file is encrypted, and is damaged or does not open with this node's key.
    pub fn unseal(&self, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        match self.open(Layout::Chunks, &stored)? {
            Some(secret) => unseal(&secret, &stored[HEAD_BYTES..]),
            None => Ok(stored),
        }
    }

    /// Returns the key for the records of a file that is appended to, or `None` if they are written as they are. The
    /// name must be the file's own for ever.
    pub fn records(&self, name: &str) -> Option<Records> {
        self.0.as_ref().map(|key| key.records(name))
    }
}
