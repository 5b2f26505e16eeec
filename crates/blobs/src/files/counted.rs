//! Counts the bytes of each tenant's files. A listing sets the counts of its slot, and changes keep them up to date.

use super::{Entry, File, Files, NewFile};
use crate::BlobName;
use model::TenantId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The bytes in a slot, once it was listed. The lock is held while its files change.
type Counts = Mutex<Option<BTreeMap<TenantId, u64>>>;

#[derive(Clone)]
pub struct Counted {
    files: Arc<dyn Files>,
    slots: Arc<[Counts; 256]>,
}

impl Counted {
    pub fn new(files: Arc<dyn Files>) -> Self {
        Self { files, slots: Arc::new(std::array::from_fn(|_| Mutex::new(None))) }
    }

    /// Returns a tenant's bytes in each slot.
    pub fn bytes(&self, tenant: TenantId) -> io::Result<Vec<u64>> {
        let count = |(slot, counts): (u8, &Counts)| {
            if counts.lock().is_none() {
                self.list(slot)?;
            }
            Ok(counts.lock().as_ref().and_then(|all| all.get(&tenant).copied()).unwrap_or(0))
        };
        (0..=u8::MAX).zip(&*self.slots).map(count).collect()
    }

    fn replace(&self, name: BlobName, size: u64, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut counts = self.slots[usize::from(name.slot())].lock();
        let before = self.files.open(name).ok().flatten().map_or(0, |file| file.size());
        change().inspect_err(|_| *counts = None)?;
        if let Some(bytes) = counts.as_mut().map(|all| all.entry(name.tenant).or_default()) {
            *bytes = bytes.saturating_sub(before) + size;
        }
        Ok(())
    }
}

impl Files for Counted {
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>> {
        Ok(Box::new(Counting { file: self.files.create(name, size)?, all: self.clone(), name, size: 0 }))
    }

    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>> {
        self.files.open(name)
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        self.replace(name, 0, || self.files.remove(name))
    }

    fn list(&self, slot: u8) -> io::Result<Vec<Entry>> {
        let mut counts = self.slots[usize::from(slot)].lock();
        let (entries, counts) = (self.files.list(slot)?, counts.insert(BTreeMap::new()));
        entries.iter().for_each(|entry| *counts.entry(entry.name.tenant).or_default() += entry.size);
        Ok(entries)
    }

    fn room(&self) -> io::Result<u64> {
        self.files.room()
    }
}

struct Counting {
    file: Box<dyn NewFile>,
    all: Counted,
    name: BlobName,
    size: u64,
}

impl NewFile for Counting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.size += bytes.len() as u64;
        self.file.write(bytes)
    }

    fn commit(self: Box<Self>, syncs: bool) -> io::Result<()> {
        let Self { file, all, name, size } = *self;
        all.replace(name, size, || file.commit(syncs))
    }
}
