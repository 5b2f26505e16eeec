//! The backup store of a simulated cluster: in memory, and not encrypted, because age uses the system's randomness.
//!
//! Invariant: a file becomes visible only when its upload commits, and an upload never replaces an existing file.

use backup::store::{Download, ListPage};
use backup::{BackupStore, Decrypt, Encrypt, Upload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

const NAMES_PER_PAGE: usize = 16;

/// The backup files by name. It is also the cipher, which changes nothing.
#[derive(Clone, Default)]
pub struct MemoryBackupStore(pub(crate) Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

impl BackupStore for MemoryBackupStore {
    fn list(&self, folder: &str, after: &str) -> io::Result<ListPage> {
        let files = self.0.lock();
        let folder = format!("{folder}/");
        let mut names = files.keys().filter(|name| name.starts_with(&folder) && name.as_str() > after).cloned();
        Ok(ListPage { names: names.by_ref().take(NAMES_PER_PAGE).collect(), has_more: names.next().is_some() })
    }

    fn open(&self, name: &str, _version: Option<&str>) -> io::Result<Download> {
        Ok(Box::new(io::Cursor::new(self.0.lock().get(name).ok_or(ErrorKind::NotFound)?.clone())))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        Ok(Box::new(MemoryUpload { store: self.clone(), name: name.to_owned(), bytes: Vec::new() }))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.0.lock().retain(|name, _| !names.contains(name));
        Ok(())
    }

    fn location(&self) -> String {
        "memory".into()
    }
}

impl Encrypt for MemoryBackupStore {
    fn encrypt(&self, upload: Box<dyn Upload>) -> io::Result<Box<dyn Upload>> {
        Ok(upload)
    }
}

impl Decrypt for MemoryBackupStore {
    fn decrypt(&self, download: Download) -> io::Result<Download> {
        Ok(download)
    }
}

struct MemoryUpload {
    store: MemoryBackupStore,
    name: String,
    bytes: Vec<u8>,
}

impl Write for MemoryUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for MemoryUpload {
    fn commit(self: Box<Self>) -> io::Result<()> {
        let mut files = self.store.0.lock();
        if files.contains_key(&self.name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        files.insert(self.name, self.bytes);
        Ok(())
    }
}
