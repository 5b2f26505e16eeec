//! Counts the bytes of each tenant's files. A listing sets the counts of its slot, and changes keep them up to date.
//!
//! So a listing that differs from the counts shows that something else has changed the files.

use super::{BlobInfo, File, Files, NewFile};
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
struct SlotUsage {
    /// The bytes of each tenant, once the slot was listed.
    tenant_bytes: Option<BTreeMap<TenantId, u64>>,
    /// The change marker for which the counts are valid, unless something else has changed the slot.
    change_marker: Option<u128>,
    /// The differences that listings have found, and [`CountingFiles::take_drift`] has not returned.
    drift: Drift,
}

/// Wraps a store of files, and tracks each tenant's bytes in it.
#[derive(Clone)]
pub struct CountingFiles {
    inner: Arc<dyn Files>,
    /// A slot's lock is held while its files change.
    slots: Arc<[Mutex<SlotUsage>; 256]>,
}

impl CountingFiles {
    pub fn new(inner: Arc<dyn Files>) -> Self {
        Self { inner, slots: Arc::new(std::array::from_fn(|_| Mutex::default())) }
    }

    /// Returns a tenant's bytes in each slot.
    pub fn tenant_bytes(&self, tenant: TenantId) -> io::Result<Vec<u64>> {
        let slot_bytes = |(slot_index, slot): (u8, &Mutex<SlotUsage>)| {
            if slot.lock().tenant_bytes.is_none() {
                self.list(slot_index)?;
            }
            Ok(slot
                .lock()
                .tenant_bytes
                .as_ref()
                .and_then(|tenant_bytes| tenant_bytes.get(&tenant).copied())
                .unwrap_or(0))
        };
        (0..=u8::MAX).zip(&*self.slots).map(slot_bytes).collect()
    }

    /// Returns the drift since the last call. It lists only the slots whose change markers differ unexpectedly, so a
    /// file that was truncated, or removed just as this store changed its slot, shows only after the next listing.
    pub fn take_drift(&self) -> io::Result<Drift> {
        for (slot_index, slot) in (0..=u8::MAX).zip(&*self.slots) {
            let slot = slot.lock();
            if slot.change_marker != Some(self.inner.change_marker(slot_index)?) {
                drop(slot);
                self.list(slot_index)?;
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
    fn track_change(&self, name: BlobName, size: u64, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut slot = self.slots[usize::from(name.slot())].lock();
        let read_marker = || self.inner.change_marker(name.slot()).ok();
        let was_current = slot.change_marker.take().is_some_and(|marker| Some(marker) == read_marker());
        let old_size = self.inner.open(name).ok().flatten().map_or(0, |file| file.size());
        change().inspect_err(|_| slot.tenant_bytes = None)?;
        // A marker that was stale before stays unset, so that this change does not hide an external one.
        slot.change_marker = was_current.then(read_marker).flatten();
        if let Some(bytes) = slot.tenant_bytes.as_mut().map(|tenant_bytes| tenant_bytes.entry(name.tenant).or_default())
        {
            *bytes = bytes.saturating_sub(old_size) + size;
        }
        Ok(())
    }
}

impl Files for CountingFiles {
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>> {
        Ok(Box::new(CountingWriter { file: self.inner.create(name, size)?, store: self.clone(), name, size: 0 }))
    }

    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>> {
        self.inner.open(name)
    }

    fn put_stub(&self, name: BlobName, size: u64) -> io::Result<()> {
        self.track_change(name, size, || self.inner.put_stub(name, size))
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        self.track_change(name, 0, || self.inner.remove(name))
    }

    fn list(&self, slot_index: u8) -> io::Result<Vec<BlobInfo>> {
        let mut slot = self.slots[usize::from(slot_index)].lock();
        let marker = self.inner.change_marker(slot_index)?;
        let entries = self.inner.list(slot_index)?;
        let mut tenant_bytes = BTreeMap::new();
        entries.iter().for_each(|entry| *tenant_bytes.entry(entry.name.tenant).or_default() += entry.size);
        if let Some(expected) = slot.tenant_bytes.take() {
            slot.drift.lost_bytes += surplus_bytes(&expected, &tenant_bytes);
            slot.drift.gained_bytes += surplus_bytes(&tenant_bytes, &expected);
        }
        slot.tenant_bytes = Some(tenant_bytes);
        slot.change_marker = Some(marker);
        Ok(entries)
    }

    fn change_marker(&self, slot: u8) -> io::Result<u128> {
        self.inner.change_marker(slot)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.inner.free_bytes()
    }

    fn scrub_position(&self) -> Option<u64> {
        self.inner.scrub_position()
    }

    fn set_scrub_position(&self, position: u64) -> io::Result<()> {
        self.inner.set_scrub_position(position)
    }
}

fn surplus_bytes(tenant_bytes: &BTreeMap<TenantId, u64>, other: &BTreeMap<TenantId, u64>) -> u64 {
    tenant_bytes.iter().map(|(tenant, bytes)| bytes.saturating_sub(other.get(tenant).copied().unwrap_or(0))).sum()
}

struct CountingWriter {
    file: Box<dyn NewFile>,
    store: CountingFiles,
    name: BlobName,
    size: u64,
}

impl NewFile for CountingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.size += bytes.len() as u64;
        self.file.write(bytes)
    }

    fn commit(self: Box<Self>, sync: bool) -> io::Result<()> {
        let Self { file, store, name, size } = *self;
        store.track_change(name, size, || file.commit(sync))
    }
}
