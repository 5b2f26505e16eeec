//! Writes a group's part of a backup on behalf of the node that has the lease but does not hold the group. `remote` is
//! the other side.
//!
//! That node first requests a snapshot ([`TakeSnapshot`]), and then the files ([`WritePart`]) once the snapshots of all
//! groups are consistent. A snapshot whose files are not requested in time is released.
//!
//! Invariant: there is at most one job for each sender and group, and it writes only for the attempt that took its
//! snapshot.

use super::destination::Destination;
use super::part::{PartOptions, PartWriter, Segments, Source};
use crate::manifest::Lists;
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
const ORDER_WAIT: Duration = Duration::from_secs(60);
/// The time for which one [`Write`] waits for the files.
const WRITE_WAIT: Duration = Duration::from_secs(2);

/// The member that the JSON of a summary has if the group lacks the history of the last backup. The previous release
/// ignores it.
pub(super) const FORKED: &str = "forked";

/// The numbers of a group's changes, events and audit log entries.
#[derive(Serialize, Deserialize)]
pub(super) struct Positions {
    pub(super) vectors: BTreeMap<PartitionId, VersionVector>,
    pub(super) event_next: u64,
    pub(super) audit_size: u64,
}

impl Positions {
    pub(super) fn of(data: &DataGroup) -> Self {
        let vectors = data.machine.vectors().iter().map(|(id, vector)| (*id, vector.clone())).collect();
        Self { vectors, event_next: data.machine.next_event(), audit_size: data.machine.audit_head().0 }
    }
}

/// Asks for the positions of a group.
#[derive(Serialize, Deserialize)]
pub(super) struct Look(pub(super) GroupId);

impl Call for Look {
    const NAME: &'static str = "backup.look";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = Positions;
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
pub(super) struct Take {
    pub(super) group: GroupId,
    /// The random number of the attempt.
    pub(super) ticket: u64,
    /// The summary in the last backup. It is JSON because a manifest's types omit members, which postcard cannot
    /// decode.
    pub(super) before: String,
    pub(super) is_full: bool,
}

impl Call for Take {
    const NAME: &'static str = "backup.take";
    const TIMEOUT: Duration = Duration::from_secs(20);
    /// The snapshot's summary as JSON, and the partitions that the group serves in it.
    type Response = Result<(String, BTreeSet<PartitionId>), Failure>;
}

/// Asks a node to write the files of a snapshot. The sender repeats it until there is a result.
#[derive(Serialize, Deserialize)]
pub(super) struct Write {
    pub(super) group: GroupId,
    pub(super) ticket: u64,
    pub(super) options: PartOptions,
}

impl Call for Write {
    const NAME: &'static str = "backup.write";
    type Response = Option<Written>;
}

/// The result of a [`Write`]. The first two variants are encoded as a `Result` is. New variants go last.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Written {
    Done(Segments),
    Failed(Failure),
    WithBlobs(Segments, Lists),
}

impl Written {
    fn of(node: &Node, written: io::Result<Segments>) -> Self {
        match written {
            Ok(segments) if segments.blobs.is_empty() => Self::Done(segments),
            Ok(segments) => Self::WithBlobs(segments.clone(), segments.blobs),
            Err(error) => Self::Failed(Failure::of(node, &error)),
        }
    }

    pub(super) fn into_result(self) -> io::Result<Segments> {
        match self {
            Self::Done(segments) => Ok(segments),
            Self::Failed(failure) => Err(failure.into_error()),
            Self::WithBlobs(segments, blobs) => Ok(Segments { blobs, ..segments }),
        }
    }
}

/// An error between nodes, with the kinds that the task tells apart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    Purged(String),
    Delayed(String),
    Other(String),
}

impl Failure {
    fn of(node: &Node, error: &io::Error) -> Self {
        let reason = format!("node {}: {error}", node.local.name);
        match error.kind() {
            io::ErrorKind::NotFound => Self::Purged(reason),
            io::ErrorKind::WouldBlock => Self::Delayed(reason),
            _ => Self::Other(reason),
        }
    }

    pub(super) fn into_error(self) -> io::Error {
        match self {
            Self::Purged(reason) => io::Error::new(io::ErrorKind::NotFound, reason),
            Self::Delayed(reason) => io::Error::new(io::ErrorKind::WouldBlock, reason),
            Self::Other(reason) => io::Error::other(reason),
        }
    }
}

/// The task that owns a snapshot, and the channels to it.
struct Job {
    ticket: u64,
    options: Option<oneshot::Sender<PartOptions>>,
    written: watch::Receiver<Option<Written>>,
    _task: JoinSet<()>,
}

pub(super) struct Holder {
    node: Arc<Node>,
    pub(super) to: Mutex<Option<Arc<Destination>>>,
    /// The last job for each other node and group.
    jobs: Mutex<BTreeMap<(NodeId, GroupId), Job>>,
}

impl Holder {
    pub(super) fn new(node: Arc<Node>, to: Option<Arc<Destination>>) -> Self {
        Self { node, to: Mutex::new(to), jobs: Mutex::default() }
    }

    pub(super) fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, Self::look);
        calls.register(self, Self::catch_up);
        calls.register(self, Self::take);
        calls.register(self, Self::write);
    }

    fn held(&self, group: GroupId) -> Option<&DataGroup> {
        self.node.data_groups.get(&group).filter(|_| self.node.holds(group))
    }

    async fn look(self: Arc<Self>, _: Peer, request: Look) -> Option<Positions> {
        self.held(request.0).map(Positions::of)
    }

    async fn catch_up(self: Arc<Self>, _: Peer, request: CatchUp) -> Option<bool> {
        let data = self.held(request.0).filter(|_| self.to.lock().is_some())?;
        Some(wait_caught_up(&data.group).await)
    }

    async fn take(self: Arc<Self>, peer: Peer, request: Take) -> Option<<Take as Call>::Response> {
        let taken = self.begin(peer.node, request).await;
        Some(taken.map_err(|error| Failure::of(&self.node, &error)))
    }

    async fn begin(&self, sender: NodeId, request: Take) -> io::Result<(String, BTreeSet<PartitionId>)> {
        let missing = || io::Error::other("its settings have no section [backup]");
        let to = self.to.lock().clone().ok_or_else(missing)?;
        let node = Arc::clone(&self.node);
        let Take { group, ticket, before, is_full } = request;
        let take = move |_| Source::of_group(&node, group, serde_json::from_str(&before)?, is_full);
        let source = to.with(&self.node, take).await?;
        let mut state = serde_json::to_value(&source.now)?;
        if source.is_forked {
            state[FORKED] = true.into();
        }
        let taken = (state.to_string(), source.owned.clone());
        let (options, sent_options) = oneshot::channel();
        let (done, written) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn_on(
            write_on_order(Arc::clone(&self.node), to, source, sent_options, done),
            &self.node.world.background,
        );
        // Replacing the sender's earlier job ends its task, and so releases its snapshot.
        self.jobs.lock().insert((sender, group), Job { ticket, options: Some(options), written, _task: task });
        Ok(taken)
    }

    async fn write(self: Arc<Self>, peer: Peer, request: Write) -> Option<Option<Written>> {
        let mut written = self.pass_on(peer.node, request)?;
        let is_gone = matches!(timeout(WRITE_WAIT, written.wait_for(Option::is_some)).await, Ok(Err(_)));
        (!is_gone).then(|| written.borrow().clone())
    }

    /// Tells a job to write, on the first request only. Returns the receiver of its outcome, or `None` if there is no
    /// such job.
    fn pass_on(&self, sender: NodeId, request: Write) -> Option<watch::Receiver<Option<Written>>> {
        let mut jobs = self.jobs.lock();
        let job = jobs.get_mut(&(sender, request.group)).filter(|job| job.ticket == request.ticket)?;
        if let Some(options) = job.options.take() {
            options.send(request.options).ok()?;
        }
        Some(job.written.clone())
    }
}

async fn write_on_order(
    node: Arc<Node>,
    to: Arc<Destination>,
    source: Source,
    sent_options: oneshot::Receiver<PartOptions>,
    done: watch::Sender<Option<Written>>,
) {
    let Ok(Ok(options)) = timeout(ORDER_WAIT, sent_options).await else { return };
    let own = Arc::clone(&node);
    let destination = Arc::clone(&to);
    let write = move |all: crate::Catalog| {
        PartWriter { node: &own, to: &destination, store: &*all.store, options: &options }.write(&source)
    };
    let written = to.with(&node, write).await;
    done.send_replace(Some(Written::of(&node, written)));
}
