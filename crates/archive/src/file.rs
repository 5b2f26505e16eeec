//! A file of the archive, with the way to its content.

use crate::layout::{FileName, Partition, Span};
use encryption::Files;
use encryption::content::{Content, secret_of};
use keyring::Secret;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// A file of the archive. After a call of `doom` it is removed once nobody reads it any more.
#[derive(Debug)]
pub struct FileEntry {
    pub path: PathBuf,
    /// The tenant and hour.
    pub partition: Partition,
    /// The parts of the name.
    pub name: FileName,
    /// The size in bytes.
    pub size_bytes: u64,
    /// The size of the rows in memory, once it was needed.
    pub(crate) decoded_bytes: OnceLock<u64>,
    access: Access,
    doomed: AtomicBool,
}

/// The way to the content of a file.
#[derive(Clone, Debug)]
pub(crate) enum Access {
    /// With the keys of the node and of the tenant.
    Node(Files),
    /// With the file's own key, or without one. All that a search has.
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
        let (decoded_bytes, doomed) = (OnceLock::new(), AtomicBool::new(false));
        Arc::new(Self { path, partition, name, size_bytes, decoded_bytes, access, doomed })
    }
    /// Creates an entry from a path, whose folders and name describe the file, its tenant, and its key if it is encrypted.
    /// Returns `None` for a file that is not of an archive.
    pub fn at(path: PathBuf, tenant: &str, key: Option<Secret>) -> Option<Arc<Self>> {
        let mut names = path.iter().rev().map(|name| name.to_str());
        let (name, hour, day) = (names.next()??, names.next()??, names.next()??);
        let (partition, name) = (Partition::parse(tenant, day, hour)?, FileName::parse(name)?);
        Some(Self::new(path, partition, name, 0, Access::File(key)))
    }
    /// Opens the file.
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
    /// Has the file removed once nobody reads it.
    pub(crate) fn doom(&self) {
        self.doomed.store(true, Ordering::Release);
    }
    /// Whether the file may hold events of a span.
    pub fn may_hold(&self, span: Span) -> bool {
        self.name.stray || self.partition.span().overlaps(span)
    }
}

impl Drop for FileEntry {
    fn drop(&mut self) {
        if self.doomed.load(Ordering::Acquire) {
            // A file that cannot be removed now is removed at the next start, or by the first retention after it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
