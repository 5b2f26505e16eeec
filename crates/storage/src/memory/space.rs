//! The state store of a group in memory: a visible copy and the copy of the last flush.

use super::state::{Core, Rows, SpaceState, State};
use crate::batch::{Batch, Keyspace, Update};
use crate::checked;
use crate::engine::{Checkpoint, FileMeta, Install, StateStore};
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
pub(super) struct MemorySpace {
    core: Arc<Core>,
    name: String,
}

impl MemorySpace {
    pub(super) fn new(core: Arc<Core>, name: &str) -> Self {
        Self { core, name: name.to_owned() }
    }

    fn with<T>(&self, operation: impl FnOnce(&mut SpaceState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.core.state.lock();
        state.check_alive()?;
        operation(space_of(&mut state, &self.name))
    }

    /// Like `with_store`, for operations that write to the disk. `operation` also receives whether the disk fakes
    /// syncs.
    fn with_disk<T>(&self, operation: impl FnOnce(&mut SpaceState, bool) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.core.state.lock();
        state.check_room()?;
        let fakes_syncs = state.fakes_syncs;
        operation(space_of(&mut state, &self.name), fakes_syncs)
    }
}

fn space_of<'a>(state: &'a mut State, name: &str) -> &'a mut SpaceState {
    state.spaces.get_mut(name).expect("state stores are never removed")
}

impl StateStore for MemorySpace {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.with(|space| {
            let stored = space.rows(keyspace)?.get(key);
            stored.map(|stored| checked::unwrap(key, stored).map(<[u8]>::to_vec)).transpose()
        })
    }

    fn scan_within(
        &self,
        keyspace: Keyspace,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        limit: usize,
        bytes_max: usize,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.with(|space| {
            let rows = space.rows(keyspace)?;
            if is_empty_range(from, to) {
                return Ok(Vec::new());
            }
            let range = rows.range::<[u8], _>((from, to));
            let rows: &mut dyn Iterator<Item = _> = if reverse { &mut range.rev() } else { &mut { range } };
            let mut found = Vec::new();
            let mut size_bytes = 0;
            while found.len() < limit
                && size_bytes < bytes_max
                && let Some((key, stored)) = rows.next()
            {
                let value = checked::unwrap(key, stored)?;
                size_bytes += value.len();
                found.push((key.clone(), value.to_vec()));
            }
            Ok(found)
        })
    }

    fn write(&self, batch: Batch) -> io::Result<()> {
        let is_durable = self.core.state.lock().count_write()?;
        self.with(|space| {
            for (keyspace, _, _) in batch.writes() {
                space.rows(keyspace)?;
            }
            for (keyspace, key, update) in batch.writes() {
                let rows = Arc::make_mut(&mut space.visible[usize::from(keyspace.0)]);
                match update {
                    Update::Put(value) => {
                        rows.insert(key.to_vec(), checked::wrap(key, value));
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
                space.durable = space.visible.clone();
            }
            Ok(())
        })
    }

    fn flush(&self) -> io::Result<()> {
        self.with_disk(|space, fakes_syncs| {
            if !fakes_syncs {
                space.durable = space.visible.clone();
            }
            Ok(())
        })
    }

    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        self.flush()?;
        let files = self.with(|space| space.keyspaces.iter().zip(&space.visible).map(encode_keyspace).collect())?;
        Ok(Arc::new(MemoryCheckpoint { files }))
    }

    fn frozen(&self) -> io::Result<Arc<dyn StateStore>> {
        let copy = self.with(|space| {
            let keyspaces = space.keyspaces.clone();
            let visible = space.visible.clone();
            Ok(SpaceState { keyspaces, durable: visible.clone(), visible })
        })?;
        // The copy gets a disk of its own, on which every write fails.
        let mut read_only = State { writes_left: Some(0), ..State::default() };
        read_only.spaces.insert(self.name.clone(), copy);
        let core = Arc::new(Core { state: Mutex::new(read_only) });
        Ok(Arc::new(Self { core, name: self.name.clone() }))
    }

    fn install(&self) -> io::Result<Box<dyn Install>> {
        Ok(Box::new(MemoryInstall { space: self.clone(), files: BTreeMap::new() }))
    }

    fn size_bytes(&self) -> u64 {
        let size = |rows: &Rows| rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        self.with(|space| Ok(space.visible.iter().map(size).sum())).unwrap_or(0)
    }
}

/// The content of one keyspace as a checkpoint file.
#[derive(Serialize, Deserialize)]
struct KeyspaceFile {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn encode_keyspace((name, rows): (&String, &Rows)) -> io::Result<(String, Vec<u8>)> {
    let mut plain = BTreeMap::new();
    for (key, stored) in rows.iter() {
        plain.insert(key.clone(), checked::unwrap(key, stored)?.to_vec());
    }
    let bytes = postcard::to_stdvec(&KeyspaceFile { rows: plain }).map_err(io::Error::other)?;
    Ok((name.clone(), bytes))
}

fn decode_keyspace(bytes: &[u8]) -> io::Result<Rows> {
    let file: KeyspaceFile = postcard::from_bytes(bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("malformed keyspace file: {error}")))?;
    Ok(Arc::new(file.rows.into_iter().map(|(key, value)| (key.clone(), checked::wrap(&key, &value))).collect()))
}

/// A frozen copy: one file per keyspace, named after it.
struct MemoryCheckpoint {
    files: BTreeMap<String, Vec<u8>>,
}

impl Checkpoint for MemoryCheckpoint {
    fn files(&self) -> io::Result<Vec<FileMeta>> {
        Ok(self.files.iter().map(|(name, bytes)| describe(name, bytes)).collect())
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let bytes = self.files.get(name).ok_or(io::ErrorKind::NotFound)?;
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let to = from.saturating_add(length).min(bytes.len());
        Ok(bytes[from..to].to_vec())
    }
}

fn describe(name: &str, bytes: &[u8]) -> FileMeta {
    FileMeta { name: name.to_owned(), size_bytes: bytes.len() as u64, digest: *blake3::hash(bytes).as_bytes() }
}

struct MemoryInstall {
    space: MemorySpace,
    files: BTreeMap<String, Vec<u8>>,
}

impl Install for MemoryInstall {
    fn retain(&mut self, files: &[FileMeta]) -> io::Result<()> {
        self.files.retain(|name, bytes| files.contains(&describe(name, bytes)));
        Ok(())
    }

    fn has(&mut self, file: &FileMeta) -> io::Result<bool> {
        crate::name::check(&file.name)?;
        if self.files.get(&file.name).is_some_and(|bytes| describe(&file.name, bytes) == *file) {
            return Ok(true);
        }
        let local = self.space.with(|space| {
            let mut all = space.keyspaces.iter().zip(&space.visible);
            all.find(|(name, _)| **name == file.name).map(encode_keyspace).transpose()
        })?;
        let Some((name, bytes)) = local.filter(|(name, bytes)| describe(name, bytes) == *file) else {
            return Ok(false);
        };
        self.files.insert(name, bytes);
        Ok(true)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        crate::name::check(name)?;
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
        let local: Vec<FileMeta> = self.files.iter().map(|(name, bytes)| describe(name, bytes)).collect();
        let mut wanted = files.to_vec();
        wanted.sort_by(|a, b| a.name.cmp(&b.name));
        if local != wanted {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "received files do not match the checkpoint"));
        }
        let decoded = self.files.iter().map(|(name, bytes)| Ok((name.as_str(), decode_keyspace(bytes)?)));
        let mut received: BTreeMap<&str, Rows> = decoded.collect::<io::Result<_>>()?;
        self.space.with_disk(|space, fakes_syncs| {
            if received.keys().any(|name| !space.keyspaces.iter().any(|known| known == name)) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the checkpoint has unknown keyspaces"));
            }
            space.visible =
                space.keyspaces.iter().map(|name| received.remove(name.as_str()).unwrap_or_default()).collect();
            if !fakes_syncs {
                space.durable = space.visible.clone();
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
