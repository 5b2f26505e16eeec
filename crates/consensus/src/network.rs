//! Implements openraft's network on a [`Link`]: requests to one other member. `serve` is the receiving side.
//!
//! Appends are pipelined: several are in flight at once, numbered within a series (a session) so that the follower
//! handles them in order. A series ends at its first failure. Every call has a timeout.
//!
//! Invariant: a commit index is recorded as announced before it is sent, and a follower's lease counts from when the
//! append was sent, not from its response. Read indices rely on both.

use crate::gate::Gate;
use crate::load::{Commits, MergedAppend, merge, results};
use crate::log::size_of_entry;
use crate::machine::Machine;
use crate::options::{
    APPENDS_IN_FLIGHT_MAX, GroupOptions, LARGE_APPEND_BYTES, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_IDLE, SNAPSHOT_STEP_BYTES,
};
use crate::read_index::Lease;
use crate::shipment::{Shipment, blocking, files_of};
use crate::throttle::throttled;
use crate::types::{Snapshot, TypeConfig, Vote};
use crate::wire::{Body, FileChunk, Offer, Order, Receipt, Request, Response};
use crate::witness::Forgotten;
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use model::{GroupId, NodeId, codec};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use storage::Checkpoint;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use transport::{FrameStream, Link, LinkError, Service};

/// The snapshots that a leader is sending.
#[derive(Default)]
pub(crate) struct Shipping {
    pub count: AtomicUsize,
    /// The number of bytes of its snapshot that the most advanced receiver has.
    pub delivered_bytes: AtomicU64,
    /// The term of the last offer, and the former leader that its receiver waits for.
    pub awaited: watch::Sender<Option<(u64, u64)>>,
}

/// Creates a [`Network`] for each other member.
pub(crate) struct Factory {
    machine: Arc<dyn Machine>,
    link: Arc<dyn Link>,
    gate: Arc<Gate>,
    group: GroupId,
    node: NodeId,
    append_deadline: Duration,
    defect: model::PlantedDefect,
    sessions: Arc<AtomicU64>,
    shipping: Arc<Shipping>,
    pub commits: Arc<Commits>,
    pub lease: Arc<Lease>,
    pub forgotten: Arc<Forgotten>,
}

impl Factory {
    pub fn new(
        options: &GroupOptions,
        machine: Arc<dyn Machine>,
        link: Arc<dyn Link>,
        gate: Arc<Gate>,
        shipping: Arc<Shipping>,
    ) -> Self {
        Self {
            link,
            gate,
            machine,
            group: options.group,
            node: options.node,
            defect: options.defect,
            // Longer than openraft's own limit of one heartbeat, which a slow sync would exceed.
            append_deadline: Duration::from_millis(options.timing.election_max_ms),
            sessions: Arc::new(AtomicU64::new(0)),
            shipping,
            commits: Arc::default(),
            lease: Arc::new(Lease::new(options)),
            forgotten: Arc::default(),
        }
    }

    fn client(&self, target: u64, pipelined: bool) -> Network {
        Network {
            link: Arc::clone(&self.link),
            machine: Arc::clone(&self.machine),
            gate: Arc::clone(&self.gate),
            group: self.group,
            node: self.node.get(),
            target,
            append_deadline: self.append_deadline,
            sessions: pipelined.then(|| Arc::clone(&self.sessions)),
            shipping: Arc::clone(&self.shipping),
            commits: Arc::clone(&self.commits),
            lease: Arc::clone(&self.lease),
            forgotten: Arc::clone(&self.forgotten),
            turn: Semaphore::new(1),
            defect: self.defect,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> Network {
        self.client(target, true)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> Network {
        self.client(target, false)
    }
}

/// The client for requests to one other member.
pub(crate) struct Network {
    machine: Arc<dyn Machine>,
    link: Arc<dyn Link>,
    gate: Arc<Gate>,
    group: GroupId,
    node: u64,
    target: u64,
    append_deadline: Duration,
    /// Numbers the series of pipelined appends. With `None`, appends are sent one at a time.
    sessions: Option<Arc<AtomicU64>>,
    shipping: Arc<Shipping>,
    commits: Arc<Commits>,
    lease: Arc<Lease>,
    forgotten: Arc<Forgotten>,
    /// Held by a large append until its response arrives. Later appends wait for it, in order.
    turn: Semaphore,
    defect: model::PlantedDefect,
}

/// Increments a counter until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

type Failure = RPCError<TypeConfig>;

impl Network {
    fn to(&self) -> NodeId {
        NodeId::new(self.target)
    }

    async fn call(&self, request: &Request, deadline: Duration) -> Result<Bytes, LinkError> {
        const HEAD_BYTES: usize = 128;
        let size_bytes = match &request.body {
            Body::Append { request, .. } | Body::AppendForLease { request, .. } => {
                request.entries.iter().map(size_of_entry).sum()
            }
            _ => 0,
        };
        let request = Bytes::from(codec::encode_with_capacity(request, HEAD_BYTES + size_bytes));
        self.link.call(self.to(), Service::Raft, request, deadline).await
    }

    async fn request(&self, body: Body, action: RPCTypes, deadline: Duration) -> Result<Response, Failure> {
        if matches!(&body, Body::Vote(own) | Body::PreVote(own) if self.forgotten.is_missing_in(own.last_log_id)) {
            return Err(Unreachable::from_string("this candidate lacks entries that it has acknowledged").into());
        }
        let reply = self.call(&Request { group: self.group, body }, deadline).await;
        let bytes = reply.map_err(|error| self.failure(&error, action, deadline))?;
        codec::decode(&bytes).map_err(|error| NetworkError::new(&error).into())
    }

    fn failure(&self, error: &LinkError, action: RPCTypes, timeout: Duration) -> Failure {
        match error {
            LinkError::Timeout(_) => Timeout { action, id: self.node, target: self.target, timeout }.into(),
            _ => Unreachable::new(error).into(),
        }
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        order: Option<Order>,
        deadline: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, Failure> {
        if self.gate.is_shut() {
            return Err(Unreachable::from_string("leader has no quorum and has paused sending").into());
        }
        // The follower may apply this commit before the leader does, so read indices must cover it from now on.
        self.commits.announced.fetch_max(request.leader_commit.map_or(0, |commit| commit.index()), Ordering::SeqCst);
        let term = request.vote.leader_id().term;
        let sent = Instant::now();
        match self.request(Body::AppendForLease { order, request }, RPCTypes::AppendEntries, deadline).await? {
            Response::AppendWithLease { response, lease_ms } => {
                if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    self.lease.grant(self.target, term, sent, lease_ms);
                }
                Ok(response)
            }
            other => Err(mismatch(&other)),
        }
    }

    /// Sends one append of a series and converts the outcome for openraft.
    async fn append_in_order(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        order: Option<Order>,
        deadline: Duration,
    ) -> Result<StreamAppendResult<TypeConfig>, Failure> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let is_large = request.entries.iter().map(size_of_entry).sum::<usize>() >= LARGE_APPEND_BYTES;
        let response = if self.defect.has(crate::defects::DEADLINE_ON_SIZE) {
            let response = tokio::time::timeout(deadline, self.append(request, order, deadline)).await;
            response.map_err(|_| NetworkError::from_string("timed out"))??
        } else {
            let _turn = is_large.then_some(self.turn.acquire().await);
            self.append(request, order, deadline).await?
        };
        // Only the first append of a series can conflict. A later one arrived before its predecessor, and openraft would
        // treat it as a follower that lost its log.
        let may_conflict = order.is_none_or(|order| order.place == 0) && previous.is_some();
        if matches!(response, AppendEntriesResponse::Conflict) && !may_conflict {
            return Err(NetworkError::from_string("an append overtook its predecessor").into());
        }
        Ok(response.into_stream_result(previous, last))
    }
}

fn mismatch(answer: &Response) -> Failure {
    NetworkError::from_string(format!("unexpected response: {answer:?}")).into()
}

/// Returns whether a series continues after this outcome, which requires that the append fully succeeded.
fn has_succeeded(outcome: &Result<StreamAppendResult<TypeConfig>, Failure>) -> bool {
    matches!(outcome, Ok(Ok(_)))
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = Shipment;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, Failure> {
        self.append(rpc, None, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, Failure>>, Failure>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let this = &*self;
        // Replication is a series with several appends in flight; heartbeats have no session and go one at a time.
        let session = this.sessions.as_ref().map(|sessions| sessions.fetch_add(1, Ordering::Relaxed));
        let (in_flight, deadline) = match session {
            Some(_) => (APPENDS_IN_FLIGHT_MAX, this.append_deadline),
            None => (1, option.soft_ttl()),
        };
        let appends = match session {
            // Merges appends that only announce a commit into the next one; each of them still gets a result.
            Some(_) => merge(input, this.commits.awaited_by(this.to())).left_stream(),
            // No entries follow a heartbeat.
            None => input.map(|request| MergedAppend { request, merged: 0 }).right_stream(),
        };
        let appends = appends.enumerate().map(move |(place, append)| {
            let order = session.map(|session| Order { session, place: place as u64 });
            let MergedAppend { request, merged } = append;
            let previous = request.prev_log_id;
            this.append_in_order(request, order, deadline).map(move |outcome| results(merged, previous, outcome))
        });
        // Yields the outcomes in order, up to and including the first failure.
        let outcomes = appends.buffered(in_flight).flat_map(futures::stream::iter).scan(false, |ended, outcome| {
            let item = if *ended { None } else { Some(outcome) };
            *ended = !item.as_ref().is_some_and(has_succeeded);
            std::future::ready(item)
        });
        let outcomes: BoxStream<'s, _> = Box::pin(outcomes);
        std::future::ready(Ok(outcomes)).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        match self.request(Body::Vote(rpc), RPCTypes::Vote, option.soft_ttl()).await? {
            Response::Vote(response) => Ok(response),
            other => Err(mismatch(&other)),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        match self.request(Body::PreVote(rpc), RPCTypes::Vote, option.soft_ttl()).await? {
            Response::PreVote(response) => Ok(response),
            other => Err(mismatch(&other)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failure> {
        match self.request(Body::Transfer(req), RPCTypes::TransferLeader, option.soft_ttl()).await? {
            Response::Transfer(response) => Ok(response),
            other => Err(mismatch(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Shipment::Local(checkpoint) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a snapshot that is still arriving cannot be sent").into());
        };
        let _shipping = Counted::new(&self.shipping.count);
        let shipping = async {
            let files = files_of(&checkpoint).await.map_err(|error| NetworkError::new(&error))?;
            self.ship(Offer { group: self.group, vote, meta: snapshot.meta, files }, Arc::clone(&checkpoint)).await
        };
        let shipped = tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            vote = shipping => vote.map(SnapshotResponse::new),
        };
        // After a long transfer this is the last reference to many files.
        blocking(|| drop(checkpoint));
        shipped
    }
}

impl Network {
    /// Offers a checkpoint, sends the files that the receiver lacks, and waits until it is installed.
    async fn ship(&self, offer: Offer, checkpoint: Arc<dyn Checkpoint>) -> Result<Vote, StreamingError<TypeConfig>> {
        let unreachable = |error: LinkError| StreamingError::from(Unreachable::new(&error));
        let mut frames = self.link.open_stream(self.to(), Service::Snapshot).await.map_err(unreachable)?;
        self.send(&mut *frames, codec::encode(&offer)).await?;
        let wanted = match self.receipt(&mut *frames).await? {
            Receipt::Want(wanted) => wanted,
            Receipt::Done(vote) => return Ok(vote),
            Receipt::Working => return Err(self.idle_timeout()),
            Receipt::Awaits(sender) => {
                self.shipping.awaited.send_replace(Some((offer.vote.leader_id().term, sender.get())));
                return Err(Unreachable::from_string("the receiver waits for the former leader").into());
            }
        };
        self.shipping.awaited.send_if_modified(|awaited| awaited.take().is_some());
        let kept = (0..).zip(&offer.files).filter(|(file, _)| !wanted.contains(file));
        let mut whole_bytes: u64 = kept.map(|(_, meta)| meta.size_bytes).sum();
        self.shipping.delivered_bytes.store(whole_bytes, Ordering::Relaxed);
        for file in wanted {
            let Some(meta) = offer.files.get(file as usize) else {
                return Err(NetworkError::from_string("the receiver wants a file that was not offered").into());
            };
            let mut offset = 0;
            while offset < meta.size_bytes {
                let step = self.send_chunks(&mut *frames, &*checkpoint, (file, meta), offset);
                offset = throttled(|| self.machine.served(), step).await?;
                self.shipping.delivered_bytes.fetch_max(whole_bytes + offset, Ordering::Relaxed);
            }
            whole_bytes += offset;
        }
        match self.receipt(&mut *frames).await? {
            Receipt::Done(vote) => Ok(vote),
            _ => Err(NetworkError::from_string("unexpected reply after the snapshot's files").into()),
        }
    }

    /// Sends the next chunks of a file, and returns the offset after them.
    async fn send_chunks(
        &self,
        frames: &mut dyn FrameStream,
        checkpoint: &dyn Checkpoint,
        (file, meta): (u32, &storage::FileMeta),
        mut offset: u64,
    ) -> Result<u64, StreamingError<TypeConfig>> {
        let end = meta.size_bytes.min(offset + SNAPSHOT_STEP_BYTES);
        while offset < end {
            let bytes = blocking(|| checkpoint.read(&meta.name, offset, SNAPSHOT_CHUNK_BYTES));
            let bytes = bytes.map_err(|error| NetworkError::new(&error))?;
            if bytes.is_empty() {
                return Err(NetworkError::from_string("a file of the checkpoint is too short").into());
            }
            offset += bytes.len() as u64;
            self.send(frames, codec::encode(&FileChunk { file, bytes: bytes.into() })).await?;
        }
        Ok(offset)
    }

    async fn send(&self, frames: &mut dyn FrameStream, frame: Vec<u8>) -> Result<(), StreamingError<TypeConfig>> {
        match tokio::time::timeout(SNAPSHOT_IDLE, frames.send(frame.into())).await {
            Ok(sent) => sent.map_err(|error| Unreachable::new(&error).into()),
            Err(_) => Err(self.idle_timeout()),
        }
    }

    /// Returns the receiver's next reply, skipping keep-alives.
    async fn receipt(&self, frames: &mut dyn FrameStream) -> Result<Receipt, StreamingError<TypeConfig>> {
        loop {
            let frame = match tokio::time::timeout(SNAPSHOT_IDLE, frames.receive()).await {
                Ok(frame) => frame.map_err(|error| StreamingError::from(Unreachable::new(&error)))?,
                Err(_) => return Err(self.idle_timeout()),
            };
            let refused = || StreamingError::from(Unreachable::from_string("the receiver refused the snapshot"));
            match codec::decode(&frame.ok_or_else(refused)?).map_err(|error| NetworkError::new(&error))? {
                Receipt::Working => {}
                receipt => return Ok(receipt),
            }
        }
    }

    fn idle_timeout(&self) -> StreamingError<TypeConfig> {
        let action = RPCTypes::InstallSnapshot;
        Timeout { action, id: self.node, target: self.target, timeout: SNAPSHOT_IDLE }.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::with_keep_alive;
    use async_trait::async_trait;
    use storage::{Engine, MemoryEngine};
    use transport::{LinkHandler, MemoryNetwork, Peer};

    /// Receives snapshots without files, and waits before each reply.
    struct Slow {
        hashing: Duration,
        installing: Duration,
        is_mute: bool,
    }

    impl Slow {
        async fn work(&self, stream: &mut dyn FrameStream, time: Duration) {
            match self.is_mute {
                true => tokio::time::sleep(time).await,
                false => with_keep_alive(stream, tokio::time::sleep(time)).await,
            }
        }
    }

    #[async_trait]
    impl LinkHandler for Slow {
        async fn handle_call(&self, _: &Peer, _: Service, _: Bytes) -> Option<Bytes> {
            None
        }
        async fn handle_stream(&self, _: &Peer, _: Service, mut stream: Box<dyn FrameStream>) {
            stream.receive().await.unwrap().expect("an offer comes first");
            self.work(&mut *stream, self.hashing).await;
            let _ = stream.send(codec::encode(&Receipt::Want(Vec::new())).into()).await;
            self.work(&mut *stream, self.installing).await;
            let _ = stream.send(codec::encode(&Receipt::Done(Vote::new(1, 1))).into()).await;
            // Waits until the sender has received the reply.
            let _ = stream.receive().await;
        }
    }

    async fn ship(receiver: Slow) -> Result<Vote, StreamingError<TypeConfig>> {
        let network = MemoryNetwork::new(1);
        let peer = |node| Peer { node: NodeId::new(node), region: model::RegionId::new(1), zone: "z".into() };
        let link = network.join(peer(1));
        let other = network.join(peer(2));
        other.serve(Arc::new(receiver));
        let options = GroupOptions::new(GroupId::new(1), NodeId::new(1));
        let machine = crate::test_machine::Journal::open(&MemoryEngine::auto_sync());
        let factory = Factory::new(&options, machine, link, Arc::default(), Arc::default());
        let checkpoint = MemoryEngine::auto_sync().state_store("s", &[]).unwrap().checkpoint().unwrap();
        let meta = crate::types::SnapshotMeta::default();
        let offer = Offer { group: options.group, vote: Vote::new(1, 1), meta, files: Vec::new() };
        factory.client(2, true).ship(offer, checkpoint).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_that_is_at_work_is_waited_for_however_long_it_takes() {
        let hashing = 10 * SNAPSHOT_IDLE;
        let installing = 30 * SNAPSHOT_IDLE;
        assert_eq!(ship(Slow { hashing, installing, is_mute: false }).await.unwrap(), Vote::new(1, 1));
        assert!(ship(Slow { hashing, installing, is_mute: true }).await.is_err(), "a silent receiver times out");
    }
}
