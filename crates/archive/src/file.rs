//! A file of the archive: its metadata, its decryption keys, and its deletion once the last reader is done.

use crate::layout::{FileName, Partition, Span};
use encryption::Files;
use encryption::content::{Content, secret_of};
use keyring::Secret;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// A file of the archive. Readers keep it on disk by holding an `Arc` of this.
#[derive(Debug)]
pub struct FileEntry {
    pub path: PathBuf,
    /// The tenant and hour.
    pub partition: Partition,
    pub name: FileName,
    pub size_bytes: u64,
    /// The size of the rows in memory, once it was needed.
    pub(crate) decoded_bytes: OnceLock<u64>,
    /// The time at which its bytes were last found intact.
    pub(crate) verified_ms: AtomicU64,
    /// The time at which the regular check has last read it.
    pub(crate) scrubbed_ms: AtomicU64,
    access: Access,
    is_obsolete: AtomicBool,
}

/// The keys that decrypt a file.
#[derive(Clone, Debug)]
pub(crate) enum Access {
    /// The keys of the node and of the tenant.
    Node(Files),
    /// Only the file's own key, `None` if it is not encrypted. The search process gets no more than this.
    File(Option<Secret>),
}

impl FileEntry {
    pub(crate) fn new(
        path: PathBuf,
        partition: Partition,
        name: FileName,
        size_bytes: u64,
        access: Access,
    ) -> Arc<Self> {
        let (decoded_bytes, is_obsolete) = (OnceLock::new(), AtomicBool::new(false));
        Arc::new(Self {
            path,
            partition,
            name,
            size_bytes,
            decoded_bytes,
            verified_ms: AtomicU64::new(0),
            scrubbed_ms: AtomicU64::new(0),
            access,
            is_obsolete,
        })
    }
    /// Creates an entry from a file's path, tenant and key. Returns `None` if the path is not in the archive's layout.
    pub fn at(path: PathBuf, tenant: &str, key: Option<Secret>) -> Option<Arc<Self>> {
        let mut names = path.iter().rev().map(|name| name.to_str());
        let (name, hour, day) = (names.next()??, names.next()??, names.next()??);
        let (partition, name) = (Partition::parse(tenant, day, hour)?, FileName::parse(name)?);
        Some(Self::new(path, partition, name, 0, Access::File(key)))
    }
    pub(crate) fn content(&self) -> std::io::Result<Content> {
        match &self.access {
            Access::Node(files) => Content::open(&self.path, files),
            Access::File(key) => Content::with(&self.path, key.as_ref()),
        }
    }
    /// Returns the file's key, or `None` if it is not encrypted.
    pub(crate) fn key(&self) -> std::io::Result<Option<Secret>> {
        match &self.access {
            Access::Node(files) => secret_of(&self.path, files),
            Access::File(key) => Ok(key.clone()),
        }
    }
    /// Marks the file for deletion when the last reference to it is dropped.
    pub(crate) fn mark_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Release);
    }
    /// Whether the file may hold events of a span.
    pub fn may_hold(&self, span: Span) -> bool {
        self.name.stray || self.partition.span().overlaps(span)
    }
}

impl Drop for FileEntry {
    fn drop(&mut self) {
        if self.is_obsolete.load(Ordering::Acquire) {
            // A file that cannot be removed now is removed at the next start, or by the first retention after it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
