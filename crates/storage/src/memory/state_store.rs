//! The state store of a group in memory: a visible copy and the copy of the last flush.

use super::state::{DiskState, KeyspaceRows, MemoryCore, StoreState};
use crate::batch::{Batch, Keyspace, Update};
use crate::checksum;
use crate::engine::{Checkpoint, CheckpointInstaller, FileMeta, StateStore};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum size of one installed file. Simulated state is small.
const FILE_BYTES_MAX: usize = 256 << 20;

/// A handle of one state store, valid until the next simulated crash.
#[derive(Clone)]
pub(super) struct MemoryStateStore {
    core: Arc<MemoryCore>,
    name: String,
}

impl MemoryStateStore {
    pub(super) fn new(core: Arc<MemoryCore>, name: &str) -> Self {
        Self { core, name: name.to_owned() }
    }

    fn with_store<T>(&self, operation: impl FnOnce(&mut StoreState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.core.state.lock();
        state.check_alive()?;
        operation(store_mut(&mut state, &self.name))
    }

    /// Like `with_store`, for operations that write to the disk. `operation` also receives whether the disk fakes
    /// syncs.
    fn with_writable_store<T>(&self, operation: impl FnOnce(&mut StoreState, bool) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.core.state.lock();
        state.check_writable()?;
        let fakes_syncs = state.fakes_syncs;
        operation(store_mut(&mut state, &self.name), fakes_syncs)
    }
}

fn store_mut<'a>(state: &'a mut DiskState, name: &str) -> &'a mut StoreState {
    state.stores.get_mut(name).expect("state stores are never removed")
}

impl StateStore for MemoryStateStore {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.with_store(|store| {
            let stored = store.rows(keyspace)?.get(key);
            stored.map(|stored| checksum::unwrap(key, stored).map(<[u8]>::to_vec)).transpose()
        })
    }

    fn scan_bounded(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.with_store(|store| {
            let rows = store.rows(keyspace)?;
            if is_empty_range(from, to) {
                return Ok(Vec::new());
            }
            let range = rows.range::<[u8], _>((from, to));
            let rows: &mut dyn Iterator<Item = _> = if reverse { &mut range.rev() } else { &mut { range } };
            let mut page = Vec::new();
            let mut size_bytes = 0;
            while page.len() < limit
                && size_bytes < bytes_max
                && let Some((key, stored)) = rows.next()
            {
                let value = checksum::unwrap(key, stored)?;
                size_bytes += value.len();
                page.push((key.clone(), value.to_vec()));
            }
            Ok(page)
        })
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        let is_durable = self.core.state.lock().count_write()?;
        self.with_store(|store| {
            for (keyspace, _, _) in batch.writes() {
                store.rows(keyspace)?;
            }
            for (keyspace, key, update) in batch.writes() {
                let rows = Arc::make_mut(&mut store.visible[usize::from(keyspace.0)]);
                match update {
                    Update::Put(value) => {
                        rows.insert(key.to_vec(), checksum::wrap(key, value));
                    }
                    Update::Delete => {
                        rows.remove(key);
                    }
                    Update::DeleteTo(to) => {
                        rows.extract_if(key.to_vec()..to.to_vec(), |_, _| true).for_each(drop);
                    }
                }
            }
            if is_durable {
                store.durable = store.visible.clone();
            }
            Ok(())
        })
    }

    fn flush(&self) -> io::Result<()> {
        self.with_writable_store(|store, fakes_syncs| {
            if !fakes_syncs {
                store.durable = store.visible.clone();
            }
            Ok(())
        })
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        self.flush()?;
        let files =
            self.with_store(|store| store.keyspaces.iter().zip(&store.visible).map(encode_keyspace).collect())?;
        Ok(Arc::new(MemoryCheckpoint { files }))
    }

    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        let copy = self.with_store(|store| {
            let keyspaces = store.keyspaces.clone();
            let visible = store.visible.clone();
            Ok(StoreState { keyspaces, durable: visible.clone(), visible })
        })?;
        // The copy gets a disk of its own, on which every write fails.
        let mut read_only = DiskState { writes_until_power_cut: Some(0), ..DiskState::default() };
        read_only.stores.insert(self.name.clone(), copy);
        let core = Arc::new(MemoryCore { state: Mutex::new(read_only) });
        Ok(Arc::new(Self { core, name: self.name.clone() }))
    }

    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        Ok(Box::new(MemoryInstaller { store: self.clone(), files: BTreeMap::new() }))
    }

    fn size_bytes(&self) -> u64 {
        let size = |rows: &KeyspaceRows| rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        self.with_store(|store| Ok(store.visible.iter().map(size).sum())).unwrap_or(0)
    }
}

/// The content of one keyspace as a checkpoint file.
#[derive(Serialize, Deserialize)]
struct KeyspaceFile {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn encode_keyspace((name, rows): (&String, &KeyspaceRows)) -> io::Result<(String, Vec<u8>)> {
    let mut plain = BTreeMap::new();
    for (key, stored) in rows.iter() {
        plain.insert(key.clone(), checksum::unwrap(key, stored)?.to_vec());
    }
    let bytes = postcard::to_stdvec(&KeyspaceFile { rows: plain }).map_err(io::Error::other)?;
    Ok((name.clone(), bytes))
}

fn decode_keyspace(bytes: &[u8]) -> io::Result<KeyspaceRows> {
    let file: KeyspaceFile = postcard::from_bytes(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("malformed keyspace file: {error}")))?;
    Ok(Arc::new(file.rows.into_iter().map(|(key, value)| (key.clone(), checksum::wrap(&key, &value))).collect()))
}

/// A frozen copy: one file per keyspace, named after it.
struct MemoryCheckpoint {
    files: BTreeMap<String, Vec<u8>>,
}

impl Checkpoint for MemoryCheckpoint {
    fn files(&self) -> io::Result<Vec<FileMeta>> {
        Ok(self.files.iter().map(|(name, bytes)| file_meta(name, bytes)).collect())
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let bytes = self.files.get(name).ok_or(io::ErrorKind::NotFound)?;
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let to = from.saturating_add(length).min(bytes.len());
        Ok(bytes[from..to].to_vec())
    }
}

fn file_meta(name: &str, bytes: &[u8]) -> FileMeta {
    FileMeta { name: name.to_owned(), size_bytes: bytes.len() as u64, digest: *blake3::hash(bytes).as_bytes() }
}

struct MemoryInstaller {
    store: MemoryStateStore,
    files: BTreeMap<String, Vec<u8>>,
}

impl CheckpointInstaller for MemoryInstaller {
    fn retain(&mut self, files: &[FileMeta]) -> io::Result<()> {
        self.files.retain(|name, bytes| files.contains(&file_meta(name, bytes)));
        Ok(())
    }

    fn try_reuse(&mut self, file: &FileMeta) -> io::Result<bool> {
        crate::name::validate(&file.name)?;
        if self.files.get(&file.name).is_some_and(|bytes| file_meta(&file.name, bytes) == *file) {
            return Ok(true);
        }
        let local = self.store.with_store(|store| {
            let mut keyspaces = store.keyspaces.iter().zip(&store.visible);
            keyspaces.find(|(name, _)| **name == file.name).map(encode_keyspace).transpose()
        })?;
        let Some((name, bytes)) = local.filter(|(name, bytes)| file_meta(name, bytes) == *file) else {
            return Ok(false);
        };
        self.files.insert(name, bytes);
        Ok(true)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        crate::name::validate(name)?;
        if !self.files.contains_key(name) && self.files.len() >= usize::from(u8::MAX) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many files in a checkpoint"));
        }
        let file = self.files.entry(name.to_owned()).or_default();
        if file.len().saturating_add(bytes.len()) > FILE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "a file of the checkpoint is too large"));
        }
        file.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>, files: &[FileMeta]) -> io::Result<()> {
        let local: Vec<FileMeta> = self.files.iter().map(|(name, bytes)| file_meta(name, bytes)).collect();
        let mut expected = files.to_vec();
        expected.sort_by(|a, b| a.name.cmp(&b.name));
        if local != expected {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "received files do not match the checkpoint"));
        }
        let decoded = self.files.iter().map(|(name, bytes)| Ok((name.as_str(), decode_keyspace(bytes)?)));
        let mut received: BTreeMap<&str, KeyspaceRows> = decoded.collect::<io::Result<_>>()?;
        self.store.with_writable_store(|store, fakes_syncs| {
            if received.keys().any(|name| !store.keyspaces.iter().any(|known| known == name)) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the checkpoint has unknown keyspaces"));
            }
            store.visible =
                store.keyspaces.iter().map(|name| received.remove(name.as_str()).unwrap_or_default()).collect();
            if !fakes_syncs {
                store.durable = store.visible.clone();
            }
            Ok(())
        })
    }
}

/// Returns whether no key can be between the bounds. `BTreeMap::range` panics for some of those ranges.
pub(crate) fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Excluded(to) | Bound::Included(to)) => from >= to,
    }
}
