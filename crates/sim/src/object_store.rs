//! The object store of a simulated region, with its faults.

use crate::backups::MemoryBackupStore;
use crate::clock::EPOCH_MS;
use crate::trace::Trace;
use async_trait::async_trait;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::tier::{Frames, ObjectTier, TierObject};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const LATENCY: Duration = Duration::from_millis(15);
const OBJECTS_PER_PAGE: usize = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreHealth {
    #[default]
    Healthy,
    /// Requests fail.
    Unreachable,
    /// Requests take this long.
    Slow(Duration),
    /// Uploads and removals take effect, and their responses are lost.
    LosesResponses,
    /// Uploads succeed, but store corrupted bytes.
    CorruptsUploads,
}

pub struct SimulatedObjectStore {
    /// The objects under the names of their blobs, as a restore uses them.
    pub(crate) files: MemoryBackupStore,
    pub health: Mutex<StoreHealth>,
    /// The times of the uploads of running nodes.
    written_ms: Mutex<BTreeMap<BlobName, u64>>,
    trace: Arc<Trace>,
}

impl SimulatedObjectStore {
    pub fn new(trace: Arc<Trace>) -> Self {
        Self { files: MemoryBackupStore::default(), health: Mutex::default(), written_ms: Mutex::default(), trace }
    }

    pub fn names(&self) -> Vec<BlobName> {
        self.files.0.lock().keys().filter_map(|name| BlobName::parse(name)).collect()
    }

    pub fn bytes(&self, name: BlobName) -> Option<Vec<u8>> {
        self.files.0.lock().get(&name.to_string()).cloned()
    }

    /// Replaces or removes an object.
    pub fn set(&self, name: BlobName, bytes: Option<Vec<u8>>) {
        let mut files = self.files.0.lock();
        files.remove(&name.to_string());
        files.extend(bytes.map(|bytes| (name.to_string(), bytes)));
    }

    /// Waits until a request arrives.
    async fn await_arrival(&self) -> io::Result<StoreHealth> {
        let health = *self.health.lock();
        tokio::time::sleep(if let StoreHealth::Slow(latency) = health { latency } else { LATENCY }).await;
        if health == StoreHealth::Unreachable { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(health) }
    }

    async fn respond(health: StoreHealth) -> io::Result<()> {
        tokio::time::sleep(LATENCY).await;
        if health == StoreHealth::LosesResponses { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}

#[async_trait]
impl ObjectTier for SimulatedObjectStore {
    async fn put(&self, name: BlobName, _size: u64, frames: Frames) -> io::Result<()> {
        let mut bytes = frames.try_collect::<Vec<_>>().await?.concat();
        let health = self.await_arrival().await?;
        bytes[0] ^= u8::from(health == StoreHealth::CorruptsUploads);
        self.set(name, Some(bytes));
        self.written_ms.lock().insert(name, EPOCH_MS + self.trace.now_us() / 1_000);
        Self::respond(health).await
    }

    async fn get(&self, name: BlobName, range: Option<Range<u64>>) -> io::Result<Option<TierObject>> {
        self.await_arrival().await?;
        let Some(bytes) = self.bytes(name) else { return Ok(None) };
        let size = bytes.len() as u64;
        let range = range.unwrap_or(0..size);
        let frame = bytes.get(range.start as usize..range.end as usize).map(Bytes::copy_from_slice);
        Ok(frame.map(|frame| TierObject { size, frames: stream::iter([Ok(frame)]).boxed() }))
    }

    async fn list(&self, after: &str) -> io::Result<Vec<BlobInfo>> {
        self.await_arrival().await?;
        let files = self.files.0.lock();
        let written_ms = self.written_ms.lock();
        let entries = files.iter().filter(|(name, _)| name.as_str() > after).filter_map(|(name, bytes)| {
            let name = BlobName::parse(name)?;
            let written_ms = written_ms.get(&name).copied().unwrap_or(EPOCH_MS);
            Some(BlobInfo { name, size: bytes.len() as u64, written_ms, is_stub: false })
        });
        Ok(entries.take(OBJECTS_PER_PAGE).collect())
    }

    async fn remove(&self, names: &[BlobName]) -> io::Result<()> {
        let health = self.await_arrival().await?;
        names.iter().for_each(|name| self.set(*name, None));
        Self::respond(health).await
    }

    fn location(&self) -> String {
        "memory".into()
    }
}
