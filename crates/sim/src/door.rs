//! Wrappers around a node's storage engine and network link. They add all traffic to the trace, check residency and
//! Raft's durability promises, and implement the planted bugs of the environment (the `PlantedBug::…` branches).
//!
//! Invariant: unless a bug is planted or the nemesis withholds a group from a node, the wrappers pass every read, write
//! and message on unchanged.

use crate::logging;
use crate::monitor::Monitor;
use crate::plant::Plant;
use crate::trace::Trace;
use async_trait::async_trait;
use bytes::Bytes;
use machine::command::Lease;
use machine::control::platform;
use machine::keys;
use model::codec::{decode, encode};
use model::{GroupId, NodeId, TenantId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use storage::batch::{Update, Write};
use storage::{
    Batch, Checkpoint, CheckpointInstaller, Engine, Keyspace, Log, LogCounters, LogWrite, MemoryEngine, StateStore,
    SubmitCallback,
};
use tokio::sync::Notify;
use transport::{FrameSink, FrameSource, FrameStream, Link, LinkError, LinkHandler, MemoryLink, Peer, Service};

/// Text that occurs only in data of the pinned tenant, which must stay out of one region.
pub const PINNED_MARK: &[u8] = b"globex~";

/// The prefix of all rows of detection shards. The row with a shard's read position ends with `CURSOR`.
const SHARD: &[u8] = b"rdetect";
const CURSOR: &[u8] = b"\0c";
/// The number of checkpoints in 256 whose state is lost when `PlantedBug::CursorNotAtomic` is planted.
const LOST: u8 = 64;

/// The state that all wrappers of one node share.
#[derive(Clone)]
pub struct Watch {
    pub node: NodeId,
    pub trace: Arc<Trace>,
    pub plant: Option<Plant>,
    /// Whether data of the pinned tenant must never arrive here.
    pub is_forbidden: bool,
    /// The changes that the node's region has removed from its log, for the checks.
    pub removed: Removed,
    pub monitor: Option<Arc<Monitor>>,
}

/// Rows of change logs that were removed, by key.
pub type Removed = Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>;

impl Watch {
    /// Passes a message to the monitor. The node that started the call or the stream does that for both directions.
    fn passed(&self, from: NodeId, to: NodeId, bytes: &[u8]) {
        self.monitor.iter().for_each(|monitor| monitor.message(from, to, bytes));
    }

    fn sent_frame(&self, peer: NodeId, frame: &[u8]) {
        self.trace.event("send", &[self.node.get()], frame);
        self.passed(self.node, peer, frame);
    }

    fn received_frame(&self, peer: NodeId, frame: Option<&[u8]>) {
        self.arrived("frame", frame.unwrap_or_default());
        frame.into_iter().for_each(|frame| self.passed(peer, self.node, frame));
    }

    fn arrived(&self, what: &str, bytes: &[u8]) {
        self.trace.event(what, &[self.node.get()], bytes);
        if self.is_forbidden && bytes.windows(PINNED_MARK.len()).any(|window| window == PINNED_MARK) {
            self.trace.finding(format!("residency: {} received a pinned tenant's data", self.node));
        }
    }
}

pub struct WatchedEngine {
    inner: MemoryEngine,
    log: Arc<WatchedLog>,
    watch: Watch,
}

impl WatchedEngine {
    /// Wraps `inner`. `write_queued` is notified of every write to the log.
    pub fn new(inner: MemoryEngine, watch: Watch, queued: Arc<Notify>) -> Self {
        let log = Arc::new(WatchedLog { inner: inner.log(), plant: watch.plant, queued, metas: Mutex::default() });
        Self { inner, log, watch }
    }
}

impl Engine for WatchedEngine {
    fn log(&self) -> Arc<dyn Log> {
        Arc::clone(&self.log) as Arc<dyn Log>
    }
    fn state_store(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        let inner = self.inner.state_store(name, keyspaces)?;
        let has_data = name != "control";
        Ok(Arc::new(WatchedSpace { inner, has_data, watch: self.watch.clone() }))
    }
}

struct WatchedLog {
    inner: Arc<dyn Log>,
    plant: Option<Plant>,
    queued: Arc<Notify>,
    /// Votes that stay in memory and are never written, for `PlantedBug::VoteForgotten`.
    metas: Mutex<BTreeMap<(GroupId, &'static str), Vec<u8>>>,
}

impl WatchedLog {
    fn is_forgotten(&self, key: &str) -> bool {
        self.plant == Some(Plant::VoteForgotten) && key == "vote"
    }
}

impl Log for WatchedLog {
    fn submit(&self, writes: Vec<LogWrite>, sync: bool, done: SubmitCallback) {
        let mut kept = Vec::with_capacity(writes.len());
        for write in writes {
            match write {
                LogWrite::Meta { group, key, value } if self.is_forgotten(key) => {
                    self.metas.lock().insert((group, key), value);
                }
                other => kept.push(other),
            }
        }
        if self.plant == Some(Plant::EarlyAck) {
            self.inner.submit(kept, sync, Box::new(|_| {}));
            self.queued.notify_one();
            return done(Ok(()));
        }
        self.inner.submit(kept, sync, done);
        self.queued.notify_one();
    }
    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        self.inner.entries(group, from, to, bytes_max)
    }
    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>> {
        self.inner.bounds(group)
    }
    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>> {
        if self.is_forgotten(key) {
            return Ok(self.metas.lock().get(&(group, key)).cloned());
        }
        self.inner.meta(group, key)
    }
    fn counters(&self) -> LogCounters {
        self.inner.counters()
    }
}

struct WatchedSpace {
    inner: Arc<dyn StateStore>,
    /// Whether this is the state of a data group, not of the control group.
    has_data: bool,
    watch: Watch,
}

impl WatchedSpace {
    /// Whether a planted bug hides this row.
    fn is_hidden(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        match self.watch.plant {
            Some(Plant::DuplicateApply) => keyspace == keys::IDEMPOTENCY,
            Some(Plant::AlertTwice) => {
                keyspace == keys::DATA
                    && self.has_data
                    && key.starts_with(&keys::record(TenantId::PLATFORM, platform::ALERTS, ""))
            }
            _ => false,
        }
    }

    /// Returns the batch as a planted bug leaves it.
    fn corrupted(&self, batch: Batch) -> Batch {
        match self.watch.plant {
            Some(Plant::AuditLeafDropped) => {
                // Drops each chunk with an index whose low byte is 77. Its key has its last and first index.
                let has_it = |key: &[u8]| (key.last()..=key.get(7)).contains(&Some(&77));
                only(&batch, |keyspace, key| keyspace != keys::AUDIT_LEAF || !has_it(key))
            }
            Some(Plant::ValuesLeft) => {
                let mut kept = Batch::default();
                let is_kept =
                    |(keyspace, _, update): &Write<'_>| *keyspace != keys::AUDIT_DETAIL || update.value().is_some();
                batch.writes().filter(is_kept).for_each(|write| kept.push(write));
                kept
            }
            Some(Plant::RestrictionForgotten) if !self.has_data => {
                // The key of a register's entry has its kind after `R` and the tenant.
                only(&batch, |_, key| !key.get(9..).is_some_and(|entry| entry.starts_with(b"restriction/")))
            }
            Some(Plant::CursorApart) if self.has_data => {
                let is_of_shard =
                    |keyspace: Keyspace, key: &[u8]| keyspace == keys::AUXILIARY && key.starts_with(SHARD);
                let mut cursors =
                    batch.writes().filter(|(keyspace, key, _)| is_of_shard(*keyspace, key) && key.ends_with(CURSOR));
                // The stored value decides, so that all replicas lose the same rows.
                let is_cut =
                    cursors.any(|(_, _, update)| blake3::hash(update.value().unwrap_or_default()).as_bytes()[0] < LOST);
                drop(cursors);
                if is_cut {
                    only(&batch, |keyspace, key| !is_of_shard(keyspace, key) || key.ends_with(CURSOR))
                } else {
                    batch
                }
            }
            Some(Plant::TenantMixed) if self.has_data => {
                let mut mixed = Batch::default();
                for (keyspace, key, update) in batch.writes() {
                    // Byte 7 is the low byte of the tenant's id. One value in 16 moves between tenants 1 and 2.
                    let is_of_tenant = keyspace == keys::DATA && key.len() > 8 && (key[7] == 1 || key[7] == 2);
                    let sum = update.value().unwrap_or_default().iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte));
                    let mut key = key.to_vec();
                    if is_of_tenant && sum.is_multiple_of(16) {
                        key[7] = 3 - key[7];
                    }
                    mixed.push((keyspace, &key, update));
                }
                mixed
            }
            _ => batch,
        }
    }
}

/// Returns the writes of a batch that `keep` selects by keyspace and key.
fn only(batch: &Batch, keep: impl Fn(Keyspace, &[u8]) -> bool) -> Batch {
    let mut kept = Batch::default();
    batch.writes().filter(|(keyspace, key, _)| keep(*keyspace, key)).for_each(|write| kept.push(write));
    kept
}

impl StateStore for WatchedSpace {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if self.is_hidden(keyspace, key) {
            return Ok(None);
        }
        let value = self.inner.get(keyspace, key)?;
        let is_lease = keyspace == keys::AUXILIARY && keys::lease_task(key).is_some();
        if self.watch.plant != Some(Plant::AlertTwice) || !is_lease {
            return Ok(value);
        }
        // A lease has the number of its last checkpoint. With 0 there, a repeated checkpoint is not recognised.
        let forgotten = |lease: Lease| Lease { last_checkpoint: 0, ..lease };
        Ok(value.map(|value| decode(&value).map_or(value, |lease| encode(&forgotten(lease)))))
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
        let mut rows = self.inner.scan_bounded(keyspace, from, to, reverse, limit, bytes_max)?;
        if self.watch.plant == Some(Plant::StateForgotten) && keyspace == keys::AUXILIARY {
            rows.retain(|(key, _)| !key.starts_with(SHARD) || key.ends_with(CURSOR));
        }
        Ok(rows)
    }
    fn write(&self, batch: Batch) -> io::Result<()> {
        let batch = self.corrupted(batch);
        let mut hasher = blake3::Hasher::new();
        for (keyspace, key, update) in batch.writes() {
            let (kind, value) = match update {
                Update::Put(value) => (1, value),
                Update::Delete => (0, &[][..]),
                Update::DeleteTo(to) => (2, to),
            };
            // Keep the rows that are purged from the change log, because the final checks need every change.
            if let (true, keys::CHANGE, Update::DeleteTo(to)) = (self.has_data, keyspace, update) {
                let range = (Bound::Included(key), Bound::Excluded(to));
                let rows = self.inner.scan(keyspace, range.0, range.1, false, usize::MAX)?;
                self.watch.removed.lock().extend(rows);
            }
            if let (true, keys::CHANGE, Update::Put(row), Some(monitor)) =
                (self.has_data, keyspace, update, &self.watch.monitor)
            {
                monitor.numbers_are_issued_once(self.watch.node, row);
            }
            hasher.update(&[keyspace.0, kind]);
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(value);
        }
        self.watch.trace.event("apply", &[self.watch.node.get()], hasher.finalize().as_bytes());
        self.inner.write(batch)
    }
    fn flush(&self) -> io::Result<()> {
        self.inner.flush()
    }
    fn checkpoint(&self) -> io::Result<Arc<dyn Checkpoint>> {
        self.inner.checkpoint()
    }
    fn frozen_view(&self) -> io::Result<Arc<dyn StateStore>> {
        self.inner.frozen_view()
    }
    fn start_install(&self) -> io::Result<Box<dyn CheckpointInstaller>> {
        self.inner.start_install()
    }
    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }
}

pub struct WatchedLink {
    inner: Arc<MemoryLink>,
    /// The node's Raft log as it is on disk.
    log: Arc<dyn Log>,
    watch: Watch,
}

impl WatchedLink {
    pub fn new(inner: Arc<MemoryLink>, log: Arc<dyn Log>, watch: Watch) -> Self {
        Self { inner, log, watch }
    }
}

#[async_trait]
impl Link for WatchedLink {
    async fn call(&self, to: NodeId, service: Service, request: Bytes, deadline: Duration) -> Result<Bytes, LinkError> {
        self.watch.trace.event("call", &[self.watch.node.get(), to.get(), service as u64], &request);
        self.watch.passed(self.watch.node, to, &request);
        let answer = self.inner.call(to, service, request, deadline).await;
        answer.iter().for_each(|bytes| self.watch.passed(to, self.watch.node, bytes));
        match &answer {
            Ok(bytes) => self.watch.arrived("answer", bytes),
            Err(error) => self.watch.arrived("no answer", error.to_string().as_bytes()),
        }
        answer
    }
    async fn open_stream(&self, to: NodeId, service: Service) -> Result<Box<dyn FrameStream>, LinkError> {
        let stream = self.inner.open_stream(to, service).await?;
        self.watch.trace.event("open", &[self.watch.node.get(), to.get(), service as u64], &[]);
        Ok(Box::new(WatchedStream { inner: stream, peer: to, watch: self.watch.clone() }))
    }
    fn serve(&self, handler: Arc<dyn LinkHandler>) {
        self.inner.serve(Arc::new(WatchedHandler {
            inner: handler,
            log: Arc::clone(&self.log),
            watch: self.watch.clone(),
        }));
    }
    async fn close(&self) {
        self.inner.close().await;
    }
}

/// Checks that a node's Raft responses promise only what is durable on its disk.
struct WatchedHandler {
    inner: Arc<dyn LinkHandler>,
    log: Arc<dyn Log>,
    watch: Watch,
}

#[async_trait]
impl LinkHandler for WatchedHandler {
    async fn handle_call(&self, from: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        let Watch { node, monitor, .. } = &self.watch;
        if service == Service::Raft && monitor.as_ref().is_some_and(|monitor| monitor.withholds(*node, &request)) {
            return None;
        }
        let answer = logging::on(*node, self.inner.handle_call(from, service, request.clone())).await?;
        if service == Service::Raft
            && let Some(what) = consensus::find_premature_ack(&request, &answer, &*self.log)
        {
            self.watch.trace.finding(format!("durability: {} {what}", self.watch.node));
        }
        Some(answer)
    }
    async fn handle_stream(&self, from: &Peer, service: Service, stream: Box<dyn FrameStream>) {
        logging::on(self.watch.node, self.inner.handle_stream(from, service, stream)).await;
    }
}

struct WatchedStream {
    inner: Box<dyn FrameStream>,
    peer: NodeId,
    watch: Watch,
}

struct WatchedSink {
    inner: Box<dyn FrameSink>,
    peer: NodeId,
    watch: Watch,
}

struct WatchedSource {
    inner: Box<dyn FrameSource>,
    peer: NodeId,
    watch: Watch,
}

#[async_trait]
impl FrameStream for WatchedStream {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.watch.sent_frame(self.peer, &frame);
        self.inner.send(frame).await
    }
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let frame = self.inner.receive().await?;
        self.watch.received_frame(self.peer, frame.as_deref());
        Ok(frame)
    }
    fn split(self: Box<Self>) -> (Box<dyn FrameSink>, Box<dyn FrameSource>) {
        let (sink, source) = self.inner.split();
        let peer = self.peer;
        let watch = self.watch;
        (
            Box::new(WatchedSink { inner: sink, peer, watch: watch.clone() }),
            Box::new(WatchedSource { inner: source, peer, watch }),
        )
    }
}

#[async_trait]
impl FrameSink for WatchedSink {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.watch.sent_frame(self.peer, &frame);
        self.inner.send(frame).await
    }
}

#[async_trait]
impl FrameSource for WatchedSource {
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let frame = self.inner.receive().await?;
        self.watch.received_frame(self.peer, frame.as_deref());
        Ok(frame)
    }
}
