//! Blobs in memory, with faults, for tests and the simulator. It must never keep more in a crash than a disk does.

use super::{BlobInfo, File, Files, NewFile, Stub};
use crate::BlobName;
use bytes::{Bytes, BytesMut};
use model::time::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

const DEFAULT_CAPACITY_BYTES: u64 = 1 << 40;

/// Clones share the files.
#[derive(Clone)]
pub struct MemoryFiles {
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<MemoryState>>,
}

#[derive(Default)]
struct MemoryState {
    files: BTreeMap<BlobName, MemoryFile>,
    /// The number of commits and removals in each slot.
    change_counts: BTreeMap<u8, u128>,
    capacity: u64,
    /// The bytes that are allocated to open files.
    allocated_bytes: u64,
    /// A file that was created before the latest crash cannot be committed.
    crash_count: u64,
    scrub_position: Option<u64>,
}

#[derive(Clone)]
struct MemoryFile {
    bytes: Bytes,
    written_ms: u64,
    is_synced: bool,
    /// The size, if it is a stub.
    stub_size: Option<u64>,
}

impl MemoryFiles {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            state: Arc::new(Mutex::new(MemoryState { capacity: DEFAULT_CAPACITY_BYTES, ..MemoryState::default() })),
        }
    }

    /// Loses the files that are not committed, or were committed without a sync.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        state.files.retain(|_, file| file.is_synced);
        state.allocated_bytes = 0;
        state.crash_count += 1;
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
    pub fn set_free_bytes(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.capacity = state.used_bytes().saturating_add(bytes);
    }

    /// Returns the committed files, by name. Stubs are empty.
    pub fn contents(&self) -> Vec<(BlobName, Vec<u8>)> {
        self.state.lock().files.iter().map(|(name, file)| (*name, file.bytes.to_vec())).collect()
    }
}

impl MemoryState {
    fn used_bytes(&self) -> u64 {
        self.allocated_bytes + self.files.values().map(|file| file.bytes.len() as u64).sum::<u64>()
    }

    fn free_bytes(&self) -> u64 {
        self.capacity.saturating_sub(self.used_bytes())
    }
}

impl Files for MemoryFiles {
    fn create(&self, name: BlobName, size: Option<u64>) -> io::Result<Box<dyn NewFile>> {
        let crash_count = self.state.lock().crash_count;
        let mut file = MemoryWriter { memory: self.clone(), name, bytes: Vec::new(), allocated_bytes: 0, crash_count };
        file.extend_to(size.unwrap_or(1))?;
        Ok(Box::new(file))
    }

    fn open(&self, name: BlobName) -> io::Result<Option<Box<dyn File>>> {
        let open = |file: &MemoryFile| match file.stub_size {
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
        state.files.insert(name, MemoryFile { bytes: Bytes::new(), written_ms, is_synced, stub_size: Some(size) });
        *state.change_counts.entry(name.slot()).or_default() += 1;
        Ok(())
    }

    fn remove(&self, name: BlobName) -> io::Result<()> {
        let mut state = self.state.lock();
        state.files.remove(&name);
        *state.change_counts.entry(name.slot()).or_default() += 1;
        Ok(())
    }

    fn list(&self, slot: u8) -> io::Result<Vec<BlobInfo>> {
        let state = self.state.lock();
        let entry = |(name, file): (&BlobName, &MemoryFile)| BlobInfo {
            name: *name,
            size: file.stub_size.unwrap_or(file.size()),
            written_ms: file.written_ms,
            is_stub: file.stub_size.is_some(),
        };
        Ok(state.files.iter().filter(|(name, _)| name.slot() == slot).map(entry).collect())
    }

    fn change_marker(&self, slot: u8) -> io::Result<u128> {
        Ok(self.state.lock().change_counts.get(&slot).copied().unwrap_or(0))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.state.lock().free_bytes())
    }

    fn scrub_position(&self) -> Option<u64> {
        self.state.lock().scrub_position
    }

    fn set_scrub_position(&self, position: u64) -> io::Result<()> {
        self.state.lock().scrub_position = Some(position);
        Ok(())
    }
}

struct MemoryWriter {
    memory: MemoryFiles,
    name: BlobName,
    bytes: Vec<u8>,
    allocated_bytes: u64,
    crash_count: u64,
}

impl MemoryWriter {
    fn check_not_crashed(&self, state: &MemoryState) -> io::Result<()> {
        if state.crash_count == self.crash_count {
            Ok(())
        } else {
            Err(io::Error::other("the file was lost in a crash"))
        }
    }

    /// Allocates space for a file of `size` bytes.
    fn extend_to(&mut self, size: u64) -> io::Result<()> {
        let mut state = self.memory.state.lock();
        self.check_not_crashed(&state)?;
        let extra = size.saturating_sub(self.allocated_bytes);
        if extra > state.free_bytes() {
            return Err(ErrorKind::StorageFull.into());
        }
        state.allocated_bytes += extra;
        self.allocated_bytes += extra;
        Ok(())
    }
}

impl NewFile for MemoryWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_to((self.bytes.len() + bytes.len()) as u64)?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn commit(mut self: Box<Self>, sync: bool) -> io::Result<()> {
        let bytes = Bytes::from(std::mem::take(&mut self.bytes));
        let written_ms = self.memory.clock.wall_ms();
        let mut state = self.memory.state.lock();
        self.check_not_crashed(&state)?;
        state.files.insert(self.name, MemoryFile { bytes, written_ms, is_synced: sync, stub_size: None });
        *state.change_counts.entry(self.name.slot()).or_default() += 1;
        Ok(())
    }
}

impl Drop for MemoryWriter {
    fn drop(&mut self) {
        let mut state = self.memory.state.lock();
        if state.crash_count == self.crash_count {
            state.allocated_bytes -= self.allocated_bytes;
        }
    }
}

impl File for MemoryFile {
    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&self, offset: u64, length: usize) -> io::Result<BytesMut> {
        let bytes = self.bytes.get(offset as usize..).and_then(|rest| rest.get(..length));
        bytes.map(BytesMut::from).ok_or_else(|| ErrorKind::UnexpectedEof.into())
    }
}
