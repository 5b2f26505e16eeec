//! Writes a group's part of a backup on behalf of the node that has the lease but does not hold the group. `remote` is
//! the other side.
//!
//! That node first requests a snapshot ([`TakeSnapshot`]), and then the files ([`WritePart`]) once the snapshots of all
//! groups are consistent. A snapshot whose files are not requested in time is released.
//!
//! Invariant: there is at most one job for each sender and group, and it writes only for the attempt that took its
//! snapshot.

use super::destination::Destination;
use super::part::{GroupSnapshot, PartOptions, PartSegments, PartWriter};
use crate::manifest::BlobLists;
use model::{GroupId, NodeId, PartitionId, VersionVector};
use parking_lot::Mutex;
use replica::call::{Call, CallRegistry};
use replica::wait::wait_caught_up;
use replica::{DataGroup, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::Peer;

/// The time for which a snapshot waits for its [`WritePart`]. Then it is released, because it pins deleted data on
/// disk.
const WRITE_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which one [`WritePart`] waits for the files.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The member that the JSON of a summary has if the group lacks the history of the last backup. The previous release
/// ignores it.
pub(super) const FORKED_KEY: &str = "forked";

/// The numbers of a group's changes, events and audit log entries.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupPositions {
    pub(super) vectors: BTreeMap<PartitionId, VersionVector>,
    pub(super) event_next: u64,
    pub(super) audit_size: u64,
}

impl GroupPositions {
    pub(super) fn from_group(data: &DataGroup) -> Self {
        let vectors = data.machine.vectors().iter().map(|(id, vector)| (*id, vector.clone())).collect();
        Self { vectors, event_next: data.machine.next_event(), audit_size: data.machine.audit_head().0 }
    }
}

/// Asks for the positions of a group.
#[derive(Serialize, Deserialize)]
pub(super) struct GetPositions(pub(super) GroupId);

impl Call for GetPositions {
    const NAME: &'static str = "backup.look";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = GroupPositions;
}

/// Asks for [`wait_caught_up`]. A node without a destination refuses.
#[derive(Serialize, Deserialize)]
pub(super) struct CatchUp(pub(super) GroupId);

impl Call for CatchUp {
    const NAME: &'static str = "backup.catch-up";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = bool;
}

/// Asks a node to take a snapshot of a group, which replaces the one that it has taken for the sender before.
#[derive(Serialize, Deserialize)]
pub(super) struct TakeSnapshot {
    pub(super) group: GroupId,
    /// The random number of the attempt.
    pub(super) attempt_id: u64,
    /// The summary in the last backup. It is JSON because a manifest's types omit members, which postcard cannot
    /// decode.
    pub(super) previous_summary: String,
    pub(super) is_full: bool,
}

impl Call for TakeSnapshot {
    const NAME: &'static str = "backup.take";
    const TIMEOUT: Duration = Duration::from_secs(20);
    /// The snapshot's summary as JSON, and the partitions that the group serves in it.
    type Response = Result<(String, BTreeSet<PartitionId>), RemoteError>;
}

/// Asks a node to write the files of a snapshot. The sender repeats it until there is a result.
#[derive(Serialize, Deserialize)]
pub(super) struct WritePart {
    pub(super) group: GroupId,
    pub(super) attempt_id: u64,
    pub(super) options: PartOptions,
}

impl Call for WritePart {
    const NAME: &'static str = "backup.write";
    type Response = Option<WriteOutcome>;
}

/// The result of a [`WritePart`]. The first two variants are encoded as a `Result` is. New variants go last.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum WriteOutcome {
    Done(PartSegments),
    Failed(RemoteError),
    WithBlobs(PartSegments, BlobLists),
}

impl WriteOutcome {
    fn from_result(node: &Node, result: io::Result<PartSegments>) -> Self {
        match result {
            Ok(segments) if segments.blobs.is_empty() => Self::Done(segments),
            Ok(segments) => Self::WithBlobs(segments.clone(), segments.blobs),
            Err(error) => Self::Failed(RemoteError::from_io(node, &error)),
        }
    }

    pub(super) fn into_result(self) -> io::Result<PartSegments> {
        match self {
            Self::Done(segments) => Ok(segments),
            Self::Failed(failure) => Err(failure.into_io()),
            Self::WithBlobs(segments, blobs) => Ok(PartSegments { blobs, ..segments }),
        }
    }
}

/// An error between nodes, with the kinds that the task tells apart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum RemoteError {
    Purged(String),
    Delayed(String),
    Other(String),
}

impl RemoteError {
    fn from_io(node: &Node, error: &io::Error) -> Self {
        let reason = format!("node {}: {error}", node.local.name);
        match error.kind() {
            io::ErrorKind::NotFound => Self::Purged(reason),
            io::ErrorKind::WouldBlock => Self::Delayed(reason),
            _ => Self::Other(reason),
        }
    }

    pub(super) fn into_io(self) -> io::Error {
        match self {
            Self::Purged(reason) => io::Error::new(io::ErrorKind::NotFound, reason),
            Self::Delayed(reason) => io::Error::new(io::ErrorKind::WouldBlock, reason),
            Self::Other(reason) => io::Error::other(reason),
        }
    }
}

/// The task that owns a snapshot, and the channels to it.
struct WriteJob {
    attempt_id: u64,
    options_sender: Option<oneshot::Sender<PartOptions>>,
    outcome: watch::Receiver<Option<WriteOutcome>>,
    _task: JoinSet<()>,
}

pub(super) struct HolderService {
    node: Arc<Node>,
    pub(super) destination: Mutex<Option<Arc<Destination>>>,
    /// The last job for each other node and group.
    jobs: Mutex<BTreeMap<(NodeId, GroupId), WriteJob>>,
}

impl HolderService {
    pub(super) fn new(node: Arc<Node>, destination: Option<Arc<Destination>>) -> Self {
        Self { node, destination: Mutex::new(destination), jobs: Mutex::default() }
    }

    pub(super) fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, Self::handle_get_positions);
        calls.register(self, Self::handle_catch_up);
        calls.register(self, Self::handle_take_snapshot);
        calls.register(self, Self::handle_write_part);
    }

    fn held_group(&self, group: GroupId) -> Option<&DataGroup> {
        self.node.data_groups.get(&group).filter(|_| self.node.holds(group))
    }

    async fn handle_get_positions(self: Arc<Self>, _: Peer, request: GetPositions) -> Option<GroupPositions> {
        self.held_group(request.0).map(GroupPositions::from_group)
    }

    async fn handle_catch_up(self: Arc<Self>, _: Peer, request: CatchUp) -> Option<bool> {
        let data = self.held_group(request.0).filter(|_| self.destination.lock().is_some())?;
        Some(wait_caught_up(&data.group).await)
    }

    async fn handle_take_snapshot(
        self: Arc<Self>,
        peer: Peer,
        request: TakeSnapshot,
    ) -> Option<<TakeSnapshot as Call>::Response> {
        let result = self.start_job(peer.node, request).await;
        Some(result.map_err(|error| RemoteError::from_io(&self.node, &error)))
    }

    async fn start_job(&self, sender: NodeId, request: TakeSnapshot) -> io::Result<(String, BTreeSet<PartitionId>)> {
        let not_configured = || io::Error::other("its settings have no section [backup]");
        let destination = self.destination.lock().clone().ok_or_else(not_configured)?;
        let node = Arc::clone(&self.node);
        let TakeSnapshot { group, attempt_id, previous_summary, is_full } = request;
        let take =
            move |_| GroupSnapshot::take_data_group(&node, group, serde_json::from_str(&previous_summary)?, is_full);
        let snapshot = destination.with_catalog(&self.node, take).await?;
        let mut summary = serde_json::to_value(&snapshot.current)?;
        if snapshot.is_forked {
            summary[FORKED_KEY] = true.into();
        }
        let response = (summary.to_string(), snapshot.owned_partitions.clone());
        let (options_sender, options_receiver) = oneshot::channel();
        let (outcome_sender, outcome) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn_on(
            write_when_requested(Arc::clone(&self.node), destination, snapshot, options_receiver, outcome_sender),
            &self.node.world.background,
        );
        // Replacing the sender's earlier job ends its task, and so releases its snapshot.
        self.jobs.lock().insert(
            (sender, group),
            WriteJob { attempt_id, options_sender: Some(options_sender), outcome, _task: task },
        );
        Ok(response)
    }

    async fn handle_write_part(self: Arc<Self>, peer: Peer, request: WritePart) -> Option<Option<WriteOutcome>> {
        let mut outcome = self.trigger_job(peer.node, request)?;
        let is_gone = matches!(timeout(LONG_POLL_TIMEOUT, outcome.wait_for(Option::is_some)).await, Ok(Err(_)));
        (!is_gone).then(|| outcome.borrow().clone())
    }

    /// Tells a job to write, on the first request only. Returns the receiver of its outcome, or `None` if there is no
    /// such job.
    fn trigger_job(&self, sender: NodeId, request: WritePart) -> Option<watch::Receiver<Option<WriteOutcome>>> {
        let mut jobs = self.jobs.lock();
        let job = jobs.get_mut(&(sender, request.group)).filter(|job| job.attempt_id == request.attempt_id)?;
        if let Some(options) = job.options_sender.take() {
            assert!(job.outcome.borrow().is_none(), "a job writes only after its attempt has asked for it");
            options.send(request.options).ok()?;
        }
        Some(job.outcome.clone())
    }
}

async fn write_when_requested(
    node: Arc<Node>,
    destination: Arc<Destination>,
    snapshot: GroupSnapshot,
    options_receiver: oneshot::Receiver<PartOptions>,
    outcome_sender: watch::Sender<Option<WriteOutcome>>,
) {
    let Ok(Ok(options)) = timeout(WRITE_REQUEST_TIMEOUT, options_receiver).await else { return };
    let writer_node = Arc::clone(&node);
    let writer_destination = Arc::clone(&destination);
    let write = move |catalog: crate::Catalog| {
        PartWriter { node: &writer_node, destination: &writer_destination, store: &*catalog.store, options: &options }
            .write(&snapshot)
    };
    let result = destination.with_catalog(&node, write).await;
    outcome_sender.send_replace(Some(WriteOutcome::from_result(&node, result)));
}
