//! Implements openraft's network on a [`Link`]: requests to one other member. `serve` is the receiving side.
//!
//! Appends are pipelined: several are in flight at once, numbered within a series (a session) so that the follower
//! handles them in order. A series ends at its first failure. Every call has a timeout.
//!
//! Invariant: a commit index is recorded as announced before it is sent, and a follower's lease counts from when the
//! append was sent, not from its response. Read indices rely on both.

use crate::coalesce::{CommitNotifier, MergedAppend, expand_results, merge_appends};
use crate::gate::SendGate;
use crate::log::size_of_entry;
use crate::machine::StateMachine;
use crate::options::{
    APPENDS_IN_FLIGHT_MAX, GroupOptions, LARGE_APPEND_BYTES, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_IDLE_TIMEOUT,
    SNAPSHOT_STEP_BYTES,
};
use crate::read_index::LeaderLease;
use crate::rollback_guard::LostEntries;
use crate::snapshot_content::{SnapshotContent, block_in_place, list_files};
use crate::throttle::run_throttled;
use crate::types::{Snapshot, TypeConfig, Vote};
use crate::wire::{AppendOrder, FileChunk, RaftRequest, RaftResponse, RequestBody, SnapshotOffer, SnapshotReply};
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
pub(crate) struct SnapshotSends {
    pub active_count: AtomicUsize,
    /// The number of bytes of its snapshot that the most advanced receiver has.
    pub delivered_bytes: AtomicU64,
    /// The term of the last offer, and the former leader that its receiver waits for.
    pub awaited_sender: watch::Sender<Option<(u64, u64)>>,
}

/// Creates a [`PeerClient`] for each other member.
pub(crate) struct NetworkFactory {
    machine: Arc<dyn StateMachine>,
    link: Arc<dyn Link>,
    gate: Arc<SendGate>,
    group: GroupId,
    node: NodeId,
    append_timeout: Duration,
    defect: model::PlantedDefect,
    next_session: Arc<AtomicU64>,
    snapshot_sends: Arc<SnapshotSends>,
    pub commits: Arc<CommitNotifier>,
    pub lease: Arc<LeaderLease>,
    pub lost_entries: Arc<LostEntries>,
}

impl NetworkFactory {
    pub fn new(
        options: &GroupOptions,
        machine: Arc<dyn StateMachine>,
        link: Arc<dyn Link>,
        gate: Arc<SendGate>,
        snapshot_sends: Arc<SnapshotSends>,
    ) -> Self {
        Self {
            link,
            gate,
            machine,
            group: options.group,
            node: options.node,
            defect: options.defect,
            // Longer than openraft's own limit of one heartbeat, which a slow sync would exceed.
            append_timeout: Duration::from_millis(options.timing.election_max_ms),
            next_session: Arc::new(AtomicU64::new(0)),
            snapshot_sends,
            commits: Arc::default(),
            lease: Arc::new(LeaderLease::new(options)),
            lost_entries: Arc::default(),
        }
    }

    fn client(&self, target: u64, pipelined: bool) -> PeerClient {
        PeerClient {
            link: Arc::clone(&self.link),
            machine: Arc::clone(&self.machine),
            gate: Arc::clone(&self.gate),
            group: self.group,
            node: self.node.get(),
            target,
            append_timeout: self.append_timeout,
            next_session: pipelined.then(|| Arc::clone(&self.next_session)),
            snapshot_sends: Arc::clone(&self.snapshot_sends),
            commits: Arc::clone(&self.commits),
            lease: Arc::clone(&self.lease),
            lost_entries: Arc::clone(&self.lost_entries),
            large_append_lock: Semaphore::new(1),
            defect: self.defect,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> PeerClient {
        self.client(target, true)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> PeerClient {
        self.client(target, false)
    }
}

/// The client for requests to one other member.
pub(crate) struct PeerClient {
    machine: Arc<dyn StateMachine>,
    link: Arc<dyn Link>,
    gate: Arc<SendGate>,
    group: GroupId,
    node: u64,
    target: u64,
    append_timeout: Duration,
    /// Numbers the series of pipelined appends. With `None`, appends are sent one at a time.
    next_session: Option<Arc<AtomicU64>>,
    snapshot_sends: Arc<SnapshotSends>,
    commits: Arc<CommitNotifier>,
    lease: Arc<LeaderLease>,
    lost_entries: Arc<LostEntries>,
    /// Held by a large append until its response arrives. Later appends wait for it, in order.
    large_append_lock: Semaphore,
    defect: model::PlantedDefect,
}

/// Increments a counter until it is dropped.
struct CountGuard<'a>(&'a AtomicUsize);

impl<'a> CountGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for CountGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

type RpcError = RPCError<TypeConfig>;

impl PeerClient {
    fn target_node(&self) -> NodeId {
        NodeId::new(self.target)
    }

    async fn call(&self, request: &RaftRequest, timeout: Duration) -> Result<Bytes, LinkError> {
        const OVERHEAD_BYTES: usize = 128;
        let size_bytes = match &request.body {
            RequestBody::Append { request, .. } | RequestBody::AppendForLease { request, .. } => {
                request.entries.iter().map(size_of_entry).sum()
            }
            _ => 0,
        };
        let request = Bytes::from(codec::encode_with_capacity(request, OVERHEAD_BYTES + size_bytes));
        self.link.call(self.target_node(), Service::Raft, request, timeout).await
    }

    async fn request(&self, body: RequestBody, action: RPCTypes, timeout: Duration) -> Result<RaftResponse, RpcError> {
        if matches!(&body, RequestBody::Vote(vote) | RequestBody::PreVote(vote) if self.lost_entries.is_missing_in(vote.last_log_id))
        {
            return Err(Unreachable::from_string("this candidate lacks entries that it has acknowledged").into());
        }
        let reply = self.call(&RaftRequest { group: self.group, body }, timeout).await;
        let bytes = reply.map_err(|error| self.to_rpc_error(&error, action, timeout))?;
        codec::decode(&bytes).map_err(|error| NetworkError::new(&error).into())
    }

    fn to_rpc_error(&self, error: &LinkError, action: RPCTypes, timeout: Duration) -> RpcError {
        match error {
            LinkError::Timeout(_) => Timeout { action, id: self.node, target: self.target, timeout }.into(),
            _ => Unreachable::new(error).into(),
        }
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        order: Option<AppendOrder>,
        timeout: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        if self.gate.is_closed() {
            return Err(Unreachable::from_string("leader has no quorum and has paused sending").into());
        }
        // The follower may apply this commit before the leader does, so read indices must cover it from now on.
        self.commits.announced.fetch_max(request.leader_commit.map_or(0, |commit| commit.index()), Ordering::SeqCst);
        let term = request.vote.leader_id().term;
        let sent_at = Instant::now();
        match self.request(RequestBody::AppendForLease { order, request }, RPCTypes::AppendEntries, timeout).await? {
            RaftResponse::AppendWithLease { response, lease_ms } => {
                if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    self.lease.record_grant(self.target, term, sent_at, lease_ms);
                }
                Ok(response)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Sends one append of a series and converts the outcome for openraft.
    async fn append_in_order(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        order: Option<AppendOrder>,
        timeout: Duration,
    ) -> Result<StreamAppendResult<TypeConfig>, RpcError> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let is_large = request.entries.iter().map(size_of_entry).sum::<usize>() >= LARGE_APPEND_BYTES;
        let response = if self.defect.has(crate::defects::DEADLINE_ON_SIZE) {
            let response = tokio::time::timeout(timeout, self.append(request, order, timeout)).await;
            response.map_err(|_| NetworkError::from_string("timed out"))??
        } else {
            let _permit = is_large.then_some(self.large_append_lock.acquire().await);
            self.append(request, order, timeout).await?
        };
        // Only the first append of a series can conflict. A later one arrived before its predecessor, and openraft would
        // treat it as a follower that lost its log.
        let may_conflict = order.is_none_or(|order| order.sequence == 0) && previous.is_some();
        if matches!(response, AppendEntriesResponse::Conflict) && !may_conflict {
            return Err(NetworkError::from_string("an append overtook its predecessor").into());
        }
        Ok(response.into_stream_result(previous, last))
    }
}

fn unexpected_response(response: &RaftResponse) -> RpcError {
    NetworkError::from_string(format!("unexpected response: {response:?}")).into()
}

/// Returns whether a series continues after this outcome, which requires that the append fully succeeded.
fn has_succeeded(outcome: &Result<StreamAppendResult<TypeConfig>, RpcError>) -> bool {
    matches!(outcome, Ok(Ok(_)))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotContent;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        self.append(rpc, None, option.soft_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let this = &*self;
        // Replication is a series with several appends in flight; heartbeats have no session and go one at a time.
        let session = this.next_session.as_ref().map(|counter| counter.fetch_add(1, Ordering::Relaxed));
        let (in_flight, timeout) = match session {
            Some(_) => (APPENDS_IN_FLIGHT_MAX, this.append_timeout),
            None => (1, option.soft_ttl()),
        };
        let appends = match session {
            // Merges appends that only announce a commit into the next one; each of them still gets a result.
            Some(_) => merge_appends(input, this.commits.subscribe(this.target_node())).left_stream(),
            // No entries follow a heartbeat.
            None => input.map(|request| MergedAppend { request, merged_count: 0 }).right_stream(),
        };
        let appends = appends.enumerate().map(move |(sequence, append)| {
            let order = session.map(|session| AppendOrder { session, sequence: sequence as u64 });
            let MergedAppend { request, merged_count } = append;
            let previous = request.prev_log_id;
            this.append_in_order(request, order, timeout)
                .map(move |outcome| expand_results(merged_count, previous, outcome))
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
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.request(RequestBody::Vote(rpc), RPCTypes::Vote, option.soft_ttl()).await? {
            RaftResponse::Vote(response) => Ok(response),
            other => Err(unexpected_response(&other)),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        match self.request(RequestBody::PreVote(rpc), RPCTypes::Vote, option.soft_ttl()).await? {
            RaftResponse::PreVote(response) => Ok(response),
            other => Err(unexpected_response(&other)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        match self.request(RequestBody::TransferLeader(request), RPCTypes::TransferLeader, option.soft_ttl()).await? {
            RaftResponse::TransferLeader(response) => Ok(response),
            other => Err(unexpected_response(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotContent::Local(checkpoint) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a snapshot that is still arriving cannot be sent").into());
        };
        let _count_guard = CountGuard::new(&self.snapshot_sends.active_count);
        let sending = async {
            let files = list_files(&checkpoint).await.map_err(|error| NetworkError::new(&error))?;
            self.send_snapshot(
                SnapshotOffer { group: self.group, vote, meta: snapshot.meta, files },
                Arc::clone(&checkpoint),
            )
            .await
        };
        let result = tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            vote = sending => vote.map(SnapshotResponse::new),
        };
        // After a long transfer this is the last reference to many files.
        block_in_place(|| drop(checkpoint));
        result
    }
}

impl PeerClient {
    /// Offers a checkpoint, sends the files that the receiver lacks, and waits until it is installed.
    async fn send_snapshot(
        &self,
        offer: SnapshotOffer,
        checkpoint: Arc<dyn Checkpoint>,
    ) -> Result<Vote, StreamingError<TypeConfig>> {
        let unreachable = |error: LinkError| StreamingError::from(Unreachable::new(&error));
        let mut stream = self.link.open_stream(self.target_node(), Service::Snapshot).await.map_err(unreachable)?;
        self.send_frame(&mut *stream, codec::encode(&offer)).await?;
        let requested_files = match self.receive_reply(&mut *stream).await? {
            SnapshotReply::Want(requested_files) => requested_files,
            SnapshotReply::Done(vote) => return Ok(vote),
            SnapshotReply::Working => return Err(self.idle_timeout_error()),
            SnapshotReply::AwaitingSender(sender) => {
                self.snapshot_sends.awaited_sender.send_replace(Some((offer.vote.leader_id().term, sender.get())));
                return Err(Unreachable::from_string("the receiver waits for the former leader").into());
            }
        };
        self.snapshot_sends.awaited_sender.send_if_modified(|awaited| awaited.take().is_some());
        let reused = (0..).zip(&offer.files).filter(|(file, _)| !requested_files.contains(file));
        let mut completed_bytes: u64 = reused.map(|(_, meta)| meta.size_bytes).sum();
        self.snapshot_sends.delivered_bytes.store(completed_bytes, Ordering::Relaxed);
        for file in requested_files {
            let Some(meta) = offer.files.get(file as usize) else {
                return Err(NetworkError::from_string("the receiver wants a file that was not offered").into());
            };
            let mut offset = 0;
            while offset < meta.size_bytes {
                let step = self.send_chunks(&mut *stream, &*checkpoint, (file, meta), offset);
                offset = run_throttled(|| self.machine.request_count(), step).await?;
                self.snapshot_sends.delivered_bytes.fetch_max(completed_bytes + offset, Ordering::Relaxed);
            }
            completed_bytes += offset;
        }
        match self.receive_reply(&mut *stream).await? {
            SnapshotReply::Done(vote) => Ok(vote),
            _ => Err(NetworkError::from_string("unexpected reply after the snapshot's files").into()),
        }
    }

    /// Sends the next chunks of a file, and returns the offset after them.
    async fn send_chunks(
        &self,
        stream: &mut dyn FrameStream,
        checkpoint: &dyn Checkpoint,
        (file, meta): (u32, &storage::FileMeta),
        mut offset: u64,
    ) -> Result<u64, StreamingError<TypeConfig>> {
        let end = meta.size_bytes.min(offset + SNAPSHOT_STEP_BYTES);
        while offset < end {
            let bytes = block_in_place(|| checkpoint.read(&meta.name, offset, SNAPSHOT_CHUNK_BYTES));
            let bytes = bytes.map_err(|error| NetworkError::new(&error))?;
            if bytes.is_empty() {
                return Err(NetworkError::from_string("a file of the checkpoint is too short").into());
            }
            offset += bytes.len() as u64;
            self.send_frame(stream, codec::encode(&FileChunk { file, bytes: bytes.into() })).await?;
        }
        Ok(offset)
    }

    async fn send_frame(&self, stream: &mut dyn FrameStream, frame: Vec<u8>) -> Result<(), StreamingError<TypeConfig>> {
        match tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, stream.send(frame.into())).await {
            Ok(result) => result.map_err(|error| Unreachable::new(&error).into()),
            Err(_) => Err(self.idle_timeout_error()),
        }
    }

    /// Returns the receiver's next reply, skipping keep-alives.
    async fn receive_reply(&self, stream: &mut dyn FrameStream) -> Result<SnapshotReply, StreamingError<TypeConfig>> {
        loop {
            let frame = match tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, stream.receive()).await {
                Ok(frame) => frame.map_err(|error| StreamingError::from(Unreachable::new(&error)))?,
                Err(_) => return Err(self.idle_timeout_error()),
            };
            let refused = || StreamingError::from(Unreachable::from_string("the receiver refused the snapshot"));
            match codec::decode(&frame.ok_or_else(refused)?).map_err(|error| NetworkError::new(&error))? {
                SnapshotReply::Working => {}
                reply => return Ok(reply),
            }
        }
    }

    fn idle_timeout_error(&self) -> StreamingError<TypeConfig> {
        let action = RPCTypes::InstallSnapshot;
        Timeout { action, id: self.node, target: self.target, timeout: SNAPSHOT_IDLE_TIMEOUT }.into()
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
    struct SlowReceiver {
        hashing: Duration,
        installing: Duration,
        skips_keep_alives: bool,
    }

    impl SlowReceiver {
        async fn work(&self, stream: &mut dyn FrameStream, time: Duration) {
            match self.skips_keep_alives {
                true => tokio::time::sleep(time).await,
                false => with_keep_alive(stream, tokio::time::sleep(time)).await,
            }
        }
    }

    #[async_trait]
    impl LinkHandler for SlowReceiver {
        async fn handle_call(&self, _: &Peer, _: Service, _: Bytes) -> Option<Bytes> {
            None
        }
        async fn handle_stream(&self, _: &Peer, _: Service, mut stream: Box<dyn FrameStream>) {
            stream.receive().await.unwrap().expect("an offer comes first");
            self.work(&mut *stream, self.hashing).await;
            let _ = stream.send(codec::encode(&SnapshotReply::Want(Vec::new())).into()).await;
            self.work(&mut *stream, self.installing).await;
            let _ = stream.send(codec::encode(&SnapshotReply::Done(Vote::new(1, 1))).into()).await;
            // Waits until the sender has received the reply.
            let _ = stream.receive().await;
        }
    }

    async fn send_snapshot_to(receiver: SlowReceiver) -> Result<Vote, StreamingError<TypeConfig>> {
        let network = MemoryNetwork::new(1);
        let peer = |node| Peer { node: NodeId::new(node), region: model::RegionId::new(1), zone: "z".into() };
        let link = network.join(peer(1));
        let other = network.join(peer(2));
        other.serve(Arc::new(receiver));
        let options = GroupOptions::new(GroupId::new(1), NodeId::new(1));
        let machine = crate::test_machine::Journal::open(&MemoryEngine::auto_sync());
        let factory = NetworkFactory::new(&options, machine, link, Arc::default(), Arc::default());
        let checkpoint = MemoryEngine::auto_sync().state_store("s", &[]).unwrap().checkpoint().unwrap();
        let meta = crate::types::SnapshotMeta::default();
        let offer = SnapshotOffer { group: options.group, vote: Vote::new(1, 1), meta, files: Vec::new() };
        factory.client(2, true).send_snapshot(offer, checkpoint).await
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_sender_waits_while_receiver_sends_keep_alives() {
        let hashing = 10 * SNAPSHOT_IDLE_TIMEOUT;
        let installing = 30 * SNAPSHOT_IDLE_TIMEOUT;
        assert_eq!(
            send_snapshot_to(SlowReceiver { hashing, installing, skips_keep_alives: false }).await.unwrap(),
            Vote::new(1, 1)
        );
        assert!(
            send_snapshot_to(SlowReceiver { hashing, installing, skips_keep_alives: true }).await.is_err(),
            "a silent receiver times out"
        );
    }
}
