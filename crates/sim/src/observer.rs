//! Wrappers around a node's storage engine and network link. They add all traffic to the trace, check residency and
//! Raft's durability promises, and implement the planted bugs of the environment (the `PlantedBug::…` branches).
//!
//! Invariant: unless a bug is planted or the nemesis withholds a group from a node, the wrappers pass every read, write
//! and message on unchanged.

use crate::logging;
use crate::monitor::ClusterMonitor;
use crate::planted_bug::PlantedBug;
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
pub const PINNED_MARKER: &[u8] = b"globex~";

/// The prefix of all rows of detection shards. The row with a shard's read position ends with `CURSOR_SUFFIX`.
const SHARD_PREFIX: &[u8] = b"rdetect";
const CURSOR_SUFFIX: &[u8] = b"\0c";
/// The number of checkpoints in 256 whose state is lost when `PlantedBug::CursorNotAtomic` is planted.
const LOST_STATES_PER_256: u8 = 64;

/// The state that all wrappers of one node share.
#[derive(Clone)]
pub struct NodeObserver {
    pub node: NodeId,
    pub trace: Arc<Trace>,
    pub planted_bug: Option<PlantedBug>,
    /// Whether data of the pinned tenant must never arrive here.
    pub forbids_pinned_tenant: bool,
    /// The changes that the node's region has removed from its log, for the checks.
    pub removed_changes: RemovedChanges,
    pub monitor: Option<Arc<ClusterMonitor>>,
}

/// Rows of change logs that were removed, by key.
pub type RemovedChanges = Arc<Mutex<BTreeMap<Vec<u8>, Vec<u8>>>>;

impl NodeObserver {
    /// Passes a message to the monitor. The node that started the call or the stream does that for both directions.
    fn record_message(&self, from: NodeId, to: NodeId, bytes: &[u8]) {
        self.monitor.iter().for_each(|monitor| monitor.record_message(from, to, bytes));
    }

    fn record_sent_frame(&self, peer: NodeId, frame: &[u8]) {
        self.trace.record_event("send", &[self.node.get()], frame);
        self.record_message(self.node, peer, frame);
    }

    fn record_received_frame(&self, peer: NodeId, frame: Option<&[u8]>) {
        self.record_arrival("frame", frame.unwrap_or_default());
        frame.into_iter().for_each(|frame| self.record_message(peer, self.node, frame));
    }

    fn record_arrival(&self, kind: &str, bytes: &[u8]) {
        self.trace.record_event(kind, &[self.node.get()], bytes);
        if self.forbids_pinned_tenant && bytes.windows(PINNED_MARKER.len()).any(|window| window == PINNED_MARKER) {
            self.trace.record_violation(format!("residency: {} received a pinned tenant's data", self.node));
        }
    }
}

pub struct ObservedEngine {
    inner: MemoryEngine,
    log: Arc<ObservedLog>,
    observer: NodeObserver,
}

impl ObservedEngine {
    /// Wraps `inner`. `write_queued` is notified of every write to the log.
    pub fn new(inner: MemoryEngine, observer: NodeObserver, write_queued: Arc<Notify>) -> Self {
        let log = Arc::new(ObservedLog {
            inner: inner.log(),
            planted_bug: observer.planted_bug,
            write_queued,
            volatile_votes: Mutex::default(),
        });
        Self { inner, log, observer }
    }
}

impl Engine for ObservedEngine {
    fn log(&self) -> Arc<dyn Log> {
        Arc::clone(&self.log) as Arc<dyn Log>
    }
    fn state_store(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        let inner = self.inner.state_store(name, keyspaces)?;
        let is_data_group = name != "control";
        Ok(Arc::new(ObservedStateStore { inner, is_data_group, observer: self.observer.clone() }))
    }
}

struct ObservedLog {
    inner: Arc<dyn Log>,
    planted_bug: Option<PlantedBug>,
    write_queued: Arc<Notify>,
    /// Votes that stay in memory and are never written, for `PlantedBug::VoteForgotten`.
    volatile_votes: Mutex<BTreeMap<(GroupId, &'static str), Vec<u8>>>,
}

impl ObservedLog {
    fn is_forgotten(&self, key: &str) -> bool {
        self.planted_bug == Some(PlantedBug::VoteForgotten) && key == "vote"
    }
}

impl Log for ObservedLog {
    fn submit(&self, writes: Vec<LogWrite>, sync: bool, done: SubmitCallback) {
        let mut forwarded = Vec::with_capacity(writes.len());
        for write in writes {
            match write {
                LogWrite::Meta { group, key, value } if self.is_forgotten(key) => {
                    self.volatile_votes.lock().insert((group, key), value);
                }
                other => forwarded.push(other),
            }
        }
        if self.planted_bug == Some(PlantedBug::EarlyAck) {
            self.inner.submit(forwarded, sync, Box::new(|_| {}));
            self.write_queued.notify_one();
            return done(Ok(()));
        }
        self.inner.submit(forwarded, sync, done);
        self.write_queued.notify_one();
    }
    fn entries(&self, group: GroupId, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(u64, Vec<u8>)>> {
        self.inner.entries(group, from, to, bytes_max)
    }
    fn bounds(&self, group: GroupId) -> io::Result<Option<(u64, u64)>> {
        self.inner.bounds(group)
    }
    fn meta(&self, group: GroupId, key: &'static str) -> io::Result<Option<Vec<u8>>> {
        if self.is_forgotten(key) {
            return Ok(self.volatile_votes.lock().get(&(group, key)).cloned());
        }
        self.inner.meta(group, key)
    }
    fn counters(&self) -> LogCounters {
        self.inner.counters()
    }
}

struct ObservedStateStore {
    inner: Arc<dyn StateStore>,
    /// Whether this is the state of a data group, not of the control group.
    is_data_group: bool,
    observer: NodeObserver,
}

impl ObservedStateStore {
    /// Whether a planted bug hides this row.
    fn is_hidden(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        match self.observer.planted_bug {
            Some(PlantedBug::DuplicateApply) => keyspace == keys::IDEMPOTENCY,
            Some(PlantedBug::AlertTwice) => {
                keyspace == keys::DATA
                    && self.is_data_group
                    && key.starts_with(&keys::record(TenantId::PLATFORM, platform::ALERTS, ""))
            }
            _ => false,
        }
    }

    /// Returns the batch as a planted bug leaves it.
    fn corrupt_batch(&self, batch: Batch) -> Batch {
        match self.observer.planted_bug {
            Some(PlantedBug::AuditLeafDropped) => {
                // Drops each chunk with an index whose low byte is 77. Its key has its last and first index.
                let is_dropped_chunk = |key: &[u8]| (key.last()..=key.get(7)).contains(&Some(&77));
                filter_batch(&batch, |keyspace, key| keyspace != keys::AUDIT_LEAF || !is_dropped_chunk(key))
            }
            Some(PlantedBug::ValuesLeft) => {
                let mut filtered = Batch::default();
                let is_kept =
                    |(keyspace, _, update): &Write<'_>| *keyspace != keys::AUDIT_DETAIL || update.value().is_some();
                batch.writes().filter(is_kept).for_each(|write| filtered.push(write));
                filtered
            }
            Some(PlantedBug::RestrictionForgotten) if !self.is_data_group => {
                // The key of a register's entry has its kind after `R` and the tenant.
                filter_batch(&batch, |_, key| !key.get(9..).is_some_and(|entry| entry.starts_with(b"restriction/")))
            }
            Some(PlantedBug::CursorNotAtomic) if self.is_data_group => {
                let is_shard_row =
                    |keyspace: Keyspace, key: &[u8]| keyspace == keys::AUXILIARY && key.starts_with(SHARD_PREFIX);
                let mut cursors = batch
                    .writes()
                    .filter(|(keyspace, key, _)| is_shard_row(*keyspace, key) && key.ends_with(CURSOR_SUFFIX));
                // The stored value decides, so that all replicas lose the same rows.
                let loses_state = cursors.any(|(_, _, update)| {
                    blake3::hash(update.value().unwrap_or_default()).as_bytes()[0] < LOST_STATES_PER_256
                });
                drop(cursors);
                if loses_state {
                    filter_batch(&batch, |keyspace, key| !is_shard_row(keyspace, key) || key.ends_with(CURSOR_SUFFIX))
                } else {
                    batch
                }
            }
            Some(PlantedBug::TenantMixed) if self.is_data_group => {
                let mut mixed = Batch::default();
                for (keyspace, key, update) in batch.writes() {
                    // Byte 7 is the low byte of the tenant's id. One value in 16 moves between tenants 1 and 2.
                    let is_tenant_row = keyspace == keys::DATA && key.len() > 8 && (key[7] == 1 || key[7] == 2);
                    let sum = update.value().unwrap_or_default().iter().fold(0u8, |sum, byte| sum.wrapping_add(*byte));
                    let mut key = key.to_vec();
                    if is_tenant_row && sum.is_multiple_of(16) {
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
fn filter_batch(batch: &Batch, keep: impl Fn(Keyspace, &[u8]) -> bool) -> Batch {
    let mut filtered = Batch::default();
    batch.writes().filter(|(keyspace, key, _)| keep(*keyspace, key)).for_each(|write| filtered.push(write));
    filtered
}

impl StateStore for ObservedStateStore {
    fn get(&self, keyspace: Keyspace, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if self.is_hidden(keyspace, key) {
            return Ok(None);
        }
        let value = self.inner.get(keyspace, key)?;
        let is_lease = keyspace == keys::AUXILIARY && keys::lease_task(key).is_some();
        if self.observer.planted_bug != Some(PlantedBug::AlertTwice) || !is_lease {
            return Ok(value);
        }
        // A lease has the number of its last checkpoint. With 0 there, a repeated checkpoint is not recognised.
        let reset_number = |lease: Lease| Lease { last_checkpoint: 0, ..lease };
        Ok(value.map(|value| decode(&value).map_or(value, |lease| encode(&reset_number(lease)))))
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
        if self.observer.planted_bug == Some(PlantedBug::StateForgotten) && keyspace == keys::AUXILIARY {
            rows.retain(|(key, _)| !key.starts_with(SHARD_PREFIX) || key.ends_with(CURSOR_SUFFIX));
        }
        Ok(rows)
    }
    fn write(&self, batch: Batch) -> io::Result<()> {
        let batch = self.corrupt_batch(batch);
        let mut hasher = blake3::Hasher::new();
        for (keyspace, key, update) in batch.writes() {
            let (kind, value) = match update {
                Update::Put(value) => (1, value),
                Update::Delete => (0, &[][..]),
                Update::DeleteTo(to) => (2, to),
            };
            // Keep the rows that are purged from the change log, because the final checks need every change.
            if let (true, keys::CHANGE, Update::DeleteTo(to)) = (self.is_data_group, keyspace, update) {
                let range = (Bound::Included(key), Bound::Excluded(to));
                let rows = self.inner.scan(keyspace, range.0, range.1, false, usize::MAX)?;
                self.observer.removed_changes.lock().extend(rows);
            }
            if let (true, keys::CHANGE, Update::Put(row), Some(monitor)) =
                (self.is_data_group, keyspace, update, &self.observer.monitor)
            {
                monitor.check_sequence_number_is_unique(self.observer.node, row);
            }
            hasher.update(&[keyspace.0, kind]);
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(value);
        }
        self.observer.trace.record_event("apply", &[self.observer.node.get()], hasher.finalize().as_bytes());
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

pub struct ObservedLink {
    inner: Arc<MemoryLink>,
    /// The node's Raft log as it is on disk.
    log: Arc<dyn Log>,
    observer: NodeObserver,
}

impl ObservedLink {
    pub fn new(inner: Arc<MemoryLink>, log: Arc<dyn Log>, observer: NodeObserver) -> Self {
        Self { inner, log, observer }
    }
}

#[async_trait]
impl Link for ObservedLink {
    async fn call(&self, to: NodeId, service: Service, request: Bytes, deadline: Duration) -> Result<Bytes, LinkError> {
        self.observer.trace.record_event("call", &[self.observer.node.get(), to.get(), service as u64], &request);
        self.observer.record_message(self.observer.node, to, &request);
        let response = self.inner.call(to, service, request, deadline).await;
        response.iter().for_each(|bytes| self.observer.record_message(to, self.observer.node, bytes));
        match &response {
            Ok(bytes) => self.observer.record_arrival("answer", bytes),
            Err(error) => self.observer.record_arrival("no answer", error.to_string().as_bytes()),
        }
        response
    }
    async fn open_stream(&self, to: NodeId, service: Service) -> Result<Box<dyn FrameStream>, LinkError> {
        let stream = self.inner.open_stream(to, service).await?;
        self.observer.trace.record_event("open", &[self.observer.node.get(), to.get(), service as u64], &[]);
        Ok(Box::new(ObservedStream { inner: stream, peer: to, observer: self.observer.clone() }))
    }
    fn serve(&self, handler: Arc<dyn LinkHandler>) {
        self.inner.serve(Arc::new(ObservedHandler {
            inner: handler,
            log: Arc::clone(&self.log),
            observer: self.observer.clone(),
        }));
    }
    async fn close(&self) {
        self.inner.close().await;
    }
}

/// Checks that a node's Raft responses promise only what is durable on its disk.
struct ObservedHandler {
    inner: Arc<dyn LinkHandler>,
    log: Arc<dyn Log>,
    observer: NodeObserver,
}

#[async_trait]
impl LinkHandler for ObservedHandler {
    async fn handle_call(&self, from: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        let NodeObserver { node, monitor, .. } = &self.observer;
        if service == Service::Raft && monitor.as_ref().is_some_and(|monitor| monitor.is_withheld(*node, &request)) {
            return None;
        }
        let response = logging::in_node(*node, self.inner.handle_call(from, service, request.clone())).await?;
        if service == Service::Raft
            && let Some(violation) = consensus::find_premature_ack(&request, &response, &*self.log)
        {
            self.observer.trace.record_violation(format!("durability: {} {violation}", self.observer.node));
        }
        Some(response)
    }
    async fn handle_stream(&self, from: &Peer, service: Service, stream: Box<dyn FrameStream>) {
        logging::in_node(self.observer.node, self.inner.handle_stream(from, service, stream)).await;
    }
}

struct ObservedStream {
    inner: Box<dyn FrameStream>,
    peer: NodeId,
    observer: NodeObserver,
}

struct ObservedSink {
    inner: Box<dyn FrameSink>,
    peer: NodeId,
    observer: NodeObserver,
}

struct ObservedSource {
    inner: Box<dyn FrameSource>,
    peer: NodeId,
    observer: NodeObserver,
}

#[async_trait]
impl FrameStream for ObservedStream {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.observer.record_sent_frame(self.peer, &frame);
        self.inner.send(frame).await
    }
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let frame = self.inner.receive().await?;
        self.observer.record_received_frame(self.peer, frame.as_deref());
        Ok(frame)
    }
    fn split(self: Box<Self>) -> (Box<dyn FrameSink>, Box<dyn FrameSource>) {
        let (sink, source) = self.inner.split();
        let peer = self.peer;
        let observer = self.observer;
        (
            Box::new(ObservedSink { inner: sink, peer, observer: observer.clone() }),
            Box::new(ObservedSource { inner: source, peer, observer }),
        )
    }
}

#[async_trait]
impl FrameSink for ObservedSink {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.observer.record_sent_frame(self.peer, &frame);
        self.inner.send(frame).await
    }
}

#[async_trait]
impl FrameSource for ObservedSource {
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        let frame = self.inner.receive().await?;
        self.observer.record_received_frame(self.peer, frame.as_deref());
        Ok(frame)
    }
}
