//! Blobs in memory, with faults, for tests and the simulator. It must never keep more in a crash than a disk does.

use super::{Entry, File, Files, NewFile, Stub};
use crate::BlobName;
use bytes::{Bytes, BytesMut};
use model::time::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

const ROOM_BYTES: u64 = 1 << 40;

/// Clones share the files.
#[derive(Clone)]
pub struct Memory {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<BlobName, Stored>,
    /// The number of commits and removals in each slot.
    changes: BTreeMap<u8, u128>,
    capacity: u64,
    /// The bytes that are allocated to open files.
    promised: u64,
    /// A file that was created before the latest crash cannot be committed.
    crashes: u64,
    scrubbed: Option<u64>,
}

#[derive(Clone)]
struct Stored {
    bytes: Bytes,
    written_ms: u64,
    is_synced: bool,
    /// The size, if it is a stub.
    stub: Option<u64>,
}

impl Memory {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Arc::new(Mutex::new(State { capacity: ROOM_BYTES, ..State::default() })) }
    }

    /// Loses the files that are not committed, or were committed without a sync.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        state.files.retain(|_, file| file.is_synced);
        state.promised = 0;
        state.crashes += 1;
    }

    /// Changes the byte in the middle of a file, if it exists.
    pub fn damage(&self, name: BlobName) {
        if let Some(file) = self.state.lock().files.get_mut(&name) {
            let mut bytes = file.bytes.to_vec();
            if let Some(byte) = bytes.get_mut(file.bytes.len() / 2) {
                *byte = byte.wrapping_add(1);
            }
            file.bytes = bytes.into();
        }
    }

    /// Sets the capacity so that this many bytes are free now.
    pub fn set_room(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.capacity = state.used().saturating_add(bytes);
    }

    /// Returns the committed files, by name. Stubs are empty.
    pub fn contents(&self) -> Vec<(BlobName, Vec<u8>)> {
        self.state.lock().files.iter().map(|(name, file)| (*name, file.bytes.to_vec())).collect()
    }
}

impl State {
    fn used(&self) -> u64 {
        self.promised + self.files.values().map(|file| file.bytes.len() as u64).sum::<u64>()
    }

    fn room(&self) -> u64 {
        self.capacity.saturating_sub(self.used())
    }
}

impl Files for Memory {
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>> {
        let crashes = self.state.lock().crashes;
        let mut file = Temporary { memory: self.clone(), name, bytes: Vec::new(), promised: 0, crashes };
        file.extend_to(size.unwrap_or(1))?;
        Ok(Box::new(file))
    }

    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>> {
        let open = |file: &Stored| match file.stub {
            Some(size) => Box::new(Stub { size }) as Box<dyn File>,
            None => Box::new(file.clone()),
        };
        Ok(self.state.lock().files.get(&name).map(open))
    }

    fn put_stub(&self, name: BlobName, size: u64) -> io::Result<()> {
        let written_ms = self.clock.wall_ms();
        let mut state = self.state.lock();
        // A crash would bring a replaced file back, which is no worse than the stub.
        let is_synced = state.files.get(&name).is_some_and(|file| file.is_synced);
        state.files.insert(name, Stored { bytes: Bytes::new(), written_ms, is_synced, stub: Some(size) });
        *state.changes.entry(name.slot()).or_default() += 1;
        Ok(())
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        let mut state = self.state.lock();
        state.files.remove(&name);
        *state.changes.entry(name.slot()).or_default() += 1;
        Ok(())
    }

    fn list(&self, slot: u8) -> io::Result<Vec<Entry>> {
        let state = self.state.lock();
        let entry = |(name, file): (&BlobName, &Stored)| Entry {
            name: *name,
            size: file.stub.unwrap_or(file.size()),
            written_ms: file.written_ms,
            is_stub: file.stub.is_some(),
        };
        Ok(state.files.iter().filter(|(name, _)| name.slot() == slot).map(entry).collect())
    }

    fn stamp(&self, slot: u8) -> io::Result<u128> {
        Ok(self.state.lock().changes.get(&slot).copied().unwrap_or(0))
    }

    fn room(&self) -> io::Result<u64> {
        Ok(self.state.lock().room())
    }

    fn scrubbed(&self) -> Option<u64> {
        self.state.lock().scrubbed
    }

    fn set_scrubbed(&self, position: u64) -> io::Result<()> {
        self.state.lock().scrubbed = Some(position);
        Ok(())
    }
}

struct Temporary {
    memory: Memory,
    name: BlobName,
    bytes: Vec<u8>,
    promised: u64,
    crashes: u64,
}

impl Temporary {
    fn check(&self, state: &State) -> io::Result<()> {
        if state.crashes == self.crashes { Ok(()) } else { Err(io::Error::other("the file was lost in a crash")) }
    }

    /// Allocates space for a file of `size` bytes.
    fn extend_to(&mut self, size: u64) -> io::Result<()> {
        let mut state = self.memory.state.lock();
        self.check(&state)?;
        let more = size.saturating_sub(self.promised);
        if more > state.room() {
            return Err(ErrorKind::StorageFull.into());
        }
        state.promised += more;
        self.promised += more;
        Ok(())
    }
}

impl NewFile for Temporary {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_to((self.bytes.len() + bytes.len()) as u64)?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn commit(mut self: Box<Self>, syncs: bool) -> io::Result<()> {
        let bytes = Bytes::from(std::mem::take(&mut self.bytes));
        let written_ms = self.memory.clock.wall_ms();
        let mut state = self.memory.state.lock();
        self.check(&state)?;
        state.files.insert(self.name, Stored { bytes, written_ms, is_synced: syncs, stub: None });
        *state.changes.entry(self.name.slot()).or_default() += 1;
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let mut state = self.memory.state.lock();
        if state.crashes == self.crashes {
            state.promised -= self.promised;
        }
    }
}

impl File for Stored {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<BytesMut> {
        let bytes = self.bytes.get(offset as usize..).and_then(|rest| rest.get(..length));
        bytes.map(BytesMut::from).ok_or_else(|| ErrorKind::UnexpectedEof.into())
    }
}
