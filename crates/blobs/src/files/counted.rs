//! Counts the bytes of each tenant's files. A listing sets the counts of its slot, and changes keep them up to date.
//!
//! So a listing that differs from the counts shows that something else has changed the files.

use super::{Entry, File, Files, NewFile};
use crate::BlobName;
use model::TenantId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The bytes of the files that were added or removed by something other than this store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drift {
    pub lost_bytes: u64,
    pub gained_bytes: u64,
}

#[derive(Default)]
struct Slot {
    /// The bytes of each tenant, once the slot was listed.
    counts: Option<BTreeMap<TenantId, u64>>,
    /// The change marker for which the counts are valid, unless something else has changed the slot.
    stamp: Option<u128>,
    /// The differences that listings have found, and [`Counted::drift`] has not returned.
    drift: Drift,
}

/// Wraps a store of files, and tracks each tenant's bytes in it.
#[derive(Clone)]
pub struct Counted {
    files: Arc<dyn Files>,
    /// A slot's lock is held while its files change.
    slots: Arc<[Mutex<Slot>; 256]>,
}

impl Counted {
    pub fn new(files: Arc<dyn Files>) -> Self {
        Self { files, slots: Arc::new(std::array::from_fn(|_| Mutex::default())) }
    }

    /// Returns a tenant's bytes in each slot.
    pub fn bytes(&self, tenant: TenantId) -> io::Result<Vec<u64>> {
        let count = |(number, slot): (u8, &Mutex<Slot>)| {
            if slot.lock().counts.is_none() {
                self.list(number)?;
            }
            Ok(slot.lock().counts.as_ref().and_then(|all| all.get(&tenant).copied()).unwrap_or(0))
        };
        (0..=u8::MAX).zip(&*self.slots).map(count).collect()
    }

    /// Returns the drift since the last call. It lists only the slots whose change markers differ unexpectedly, so a
    /// file that was truncated, or removed just as this store changed its slot, shows only after the next listing.
    pub fn drift(&self) -> io::Result<Drift> {
        for (number, slot) in (0..=u8::MAX).zip(&*self.slots) {
            let slot = slot.lock();
            if slot.stamp != Some(self.files.stamp(number)?) {
                drop(slot);
                self.list(number)?;
            }
        }
        let mut sum = Drift::default();
        for drift in self.slots.iter().map(|slot| std::mem::take(&mut slot.lock().drift)) {
            sum.lost_bytes += drift.lost_bytes;
            sum.gained_bytes += drift.gained_bytes;
        }
        Ok(sum)
    }

    /// Runs `change`, after which the file has `size` bytes, and updates the slot's counts.
    fn replace(&self, name: BlobName, size: u64, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut slot = self.slots[usize::from(name.slot())].lock();
        let stamp = || self.files.stamp(name.slot()).ok();
        let was_known = slot.stamp.take().is_some_and(|known| Some(known) == stamp());
        let before = self.files.open(name).ok().flatten().map_or(0, |file| file.size());
        change().inspect_err(|_| slot.counts = None)?;
        // A marker that was stale before stays unset, so that this change does not hide an external one.
        slot.stamp = was_known.then(stamp).flatten();
        if let Some(bytes) = slot.counts.as_mut().map(|all| all.entry(name.tenant).or_default()) {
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

    fn put_stub(&self, name: BlobName, size: u64) -> io::Result<()> {
        self.replace(name, size, || self.files.put_stub(name, size))
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        self.replace(name, 0, || self.files.remove(name))
    }

    fn list(&self, number: u8) -> io::Result<Vec<Entry>> {
        let mut slot = self.slots[usize::from(number)].lock();
        let stamp = self.files.stamp(number)?;
        let entries = self.files.list(number)?;
        let mut counts = BTreeMap::new();
        entries.iter().for_each(|entry| *counts.entry(entry.name.tenant).or_default() += entry.size);
        if let Some(expected) = slot.counts.take() {
            slot.drift.lost_bytes += surplus(&expected, &counts);
            slot.drift.gained_bytes += surplus(&counts, &expected);
        }
        slot.counts = Some(counts);
        slot.stamp = Some(stamp);
        Ok(entries)
    }

    fn stamp(&self, slot: u8) -> io::Result<u128> {
        self.files.stamp(slot)
    }

    fn room(&self) -> io::Result<u64> {
        self.files.room()
    }

    fn scrubbed(&self) -> Option<u64> {
        self.files.scrubbed()
    }

    fn set_scrubbed(&self, position: u64) -> io::Result<()> {
        self.files.set_scrubbed(position)
    }
}

fn surplus(counts: &BTreeMap<TenantId, u64>, other: &BTreeMap<TenantId, u64>) -> u64 {
    counts.iter().map(|(tenant, bytes)| bytes.saturating_sub(other.get(tenant).copied().unwrap_or(0))).sum()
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
