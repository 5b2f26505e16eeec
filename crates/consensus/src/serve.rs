//! Serves the requests and snapshots of other members of a group; `network` is the sending side.
//!
//! Invariant: openraft sees a vote, append or snapshot only if the vote in it names the node in the peer's certificate.

use crate::options::{SNAPSHOT_IDLE_TIMEOUT, SNAPSHOT_KEEP_ALIVE_INTERVAL};
use crate::resume::PartialSnapshot;
use crate::rollback_guard::RollbackGuard;
use crate::snapshot_content::{SnapshotContent, block_in_place, is_valid_file_list};
use crate::state_machine::Raft;
use crate::types::{Snapshot, TypeConfig, Vote};
use crate::vote_delay::VoteDelay;
use crate::wire::{AppendOrder, FileChunk, RaftRequest, RaftResponse, RequestBody, SnapshotOffer, SnapshotReply};
use bytes::Bytes;
use futures::poll;
use model::{GroupId, NodeId, codec};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use storage::StateStore;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{FrameStream, Peer};

/// Maximum time that an append waits for its predecessor.
const REORDER_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum number of members whose append order is tracked.
const CURSORS_MAX: usize = 64;

/// The state of incoming appends: each peer's cursor, the time of the last one, and the highest commit index in any.
#[derive(Default)]
pub(crate) struct InboundState {
    cursors: Mutex<BTreeMap<NodeId, watch::Sender<AppendCursor>>>,
    last_contact: Mutex<Option<Instant>>,
    committed: AtomicU64,
    /// Whether the replica has caught up with a leader since its start.
    pub has_caught_up: AtomicBool,
    /// Locked while a snapshot is received.
    pub partial_snapshot: tokio::sync::Mutex<Option<PartialSnapshot>>,
    /// The last term that started with a leadership transfer.
    pub transferred_term: Arc<AtomicU64>,
}

/// The next expected append of a peer. Pipelined appends are separate calls and may arrive out of order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct AppendCursor {
    session: u64,
    next: u64,
}

impl InboundState {
    fn cursor(&self, peer: NodeId) -> watch::Sender<AppendCursor> {
        let mut cursors = self.cursors.lock();
        if cursors.len() >= CURSORS_MAX && !cursors.contains_key(&peer) {
            // The order is an optimisation. Losing it costs one repeated append.
            cursors.clear();
        }
        cursors.entry(peer).or_default().clone()
    }

    /// Returns the time of the last contact with a leader.
    pub fn last_contact(&self) -> Option<Instant> {
        *self.last_contact.lock()
    }

    /// Returns the highest commit index that a leader has sent.
    pub fn leader_commit(&self) -> Option<u64> {
        Some(self.committed.load(Ordering::SeqCst)).filter(|index| *index > 0)
    }

    /// Waits up to [`REORDER_TIMEOUT`] until the preceding appends have been accepted.
    async fn wait_for_predecessor(cursor: &watch::Sender<AppendCursor>, order: AppendOrder) {
        if order.sequence == 0 {
            return;
        }
        let mut receiver = cursor.subscribe();
        let is_next = |cursor: &AppendCursor| cursor.session == order.session && cursor.next >= order.sequence;
        // After the timeout openraft itself detects what is missing.
        let _ = tokio::time::timeout(REORDER_TIMEOUT, receiver.wait_for(is_next)).await;
    }

    fn advance(cursor: &watch::Sender<AppendCursor>, order: AppendOrder) {
        cursor.send_replace(AppendCursor { session: order.session, next: order.sequence + 1 });
    }
}

/// Handles one request. Returns `None` to refuse it. `read_index` receives whether to cover all committed entries.
pub(crate) async fn handle_request<F: Future<Output = Option<u64>>>(
    raft: &Raft,
    group: GroupId,
    inbound: &InboundState,
    (vote_delay, rollback_guard): (&VoteDelay, &RollbackGuard),
    peer: &Peer,
    request: &[u8],
    read_index: impl FnOnce(bool) -> F,
) -> Option<Bytes> {
    let request: RaftRequest = codec::decode(request).ok()?;
    if request.group != group || !is_valid_request(&request.body, peer) {
        return None;
    }
    let reply = match request.body {
        // After a start, votes are refused until any lease (a promise not to vote) from before it has expired.
        RequestBody::Vote(_) | RequestBody::PreVote(_) if !vote_delay.may_vote() => return None,
        RequestBody::Vote(request) | RequestBody::PreVote(request)
            if !rollback_guard.accepts_candidate(request.last_log_id) =>
        {
            return None;
        }
        RequestBody::Append { order, request } => {
            RaftResponse::Append(handle_append(raft, inbound, rollback_guard, peer, order, request).await?)
        }
        RequestBody::AppendForLease { order, request } => {
            let response = handle_append(raft, inbound, rollback_guard, peer, order, request).await?;
            RaftResponse::AppendWithLease { response, lease_ms: vote_delay.lease_ms() }
        }
        RequestBody::Vote(request) => RaftResponse::Vote(raft.vote(request).await.ok()?),
        RequestBody::PreVote(request) => RaftResponse::PreVote(raft.pre_vote(request).await.ok()?),
        RequestBody::TransferLeader(request) => {
            inbound
                .transferred_term
                .fetch_max(request.from_leader().leader_id().term.saturating_add(1), Ordering::Relaxed);
            RaftResponse::TransferLeader(raft.handle_transfer_leader(request).await.ok()?)
        }
        RequestBody::ReadIndex => RaftResponse::ReadIndex(read_index(false).await),
        RequestBody::CommitIndex => RaftResponse::ReadIndex(read_index(true).await),
        RequestBody::LastEntry => RaftResponse::LastEntry(rollback_guard.last_entry()),
    };
    Some(codec::encode(&reply).into())
}

/// Returns whether the request carries the peer's own vote. An append must also have consecutive entries and a
/// committed vote, which in openraft means that its sender has won the election.
fn is_valid_request(body: &RequestBody, peer: &Peer) -> bool {
    let vote = match body {
        RequestBody::Append { request, .. } | RequestBody::AppendForLease { request, .. } => {
            // openraft relies on consecutive entries without checking them.
            let mut expected = request.prev_log_id.map_or(0, |previous| previous.index() + 1);
            let consecutive = request.entries.iter().all(|entry| {
                let is_expected = entry.log_id.index() == expected;
                expected += 1;
                is_expected
            });
            if !consecutive || !request.vote.is_committed() {
                return false;
            }
            &request.vote
        }
        RequestBody::Vote(request) | RequestBody::PreVote(request) => &request.vote,
        RequestBody::TransferLeader(request) => request.from_leader(),
        RequestBody::ReadIndex | RequestBody::LastEntry | RequestBody::CommitIndex => return true,
    };
    is_vote_for(vote, peer)
}

fn is_vote_for(vote: &Vote, peer: &Peer) -> bool {
    vote.leader_id().voted_for == peer.node.get()
}

async fn handle_append(
    raft: &Raft,
    inbound: &InboundState,
    rollback_guard: &RollbackGuard,
    peer: &Peer,
    order: Option<AppendOrder>,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<AppendEntriesResponse<TypeConfig>> {
    if !rollback_guard.accepts_append(&request) {
        // Fails only if the group has stopped already.
        let _ = raft.shutdown().await;
        return None;
    }
    let committed = request.leader_commit.map_or(0, |commit| commit.index());
    let previous = request.prev_log_id;
    let response = append_in_order(raft, inbound, peer, order, request).await?;
    // A heartbeat (which has no order) names the last entry that this node has acknowledged. A conflict means it is
    // lost.
    if order.is_none() && matches!(response, AppendEntriesResponse::Conflict) {
        rollback_guard.record_lost_entry(previous);
    }
    // Counts as contact with the leader even if the entries conflict, unless there is a newer leader.
    if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
        *inbound.last_contact.lock() = Some(Instant::now());
        inbound.committed.fetch_max(committed, Ordering::SeqCst);
    }
    Some(response)
}

async fn append_in_order(
    raft: &Raft,
    inbound: &InboundState,
    peer: &Peer,
    order: Option<AppendOrder>,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<AppendEntriesResponse<TypeConfig>> {
    let Some(order) = order else { return raft.append_entries(request).await.ok() };
    let cursor = inbound.cursor(peer.node);
    InboundState::wait_for_predecessor(&cursor, order).await;
    let mut appending = Box::pin(raft.append_entries(request));
    // The first poll passes the append to openraft. Its successor may be handled while this one waits for the disk.
    let polled = poll!(appending.as_mut());
    InboundState::advance(&cursor, order);
    match polled {
        Poll::Ready(response) => response.ok(),
        Poll::Pending => appending.await.ok(),
    }
}

/// Receives a snapshot after its offer, which must come from an elected leader and list files within the limits. On any
/// error the stream ends, and the leader retries; complete files need not be sent again.
pub(crate) async fn receive_snapshot(
    raft: &Raft,
    state_store: &dyn StateStore,
    partial: &mut Option<PartialSnapshot>,
    group: GroupId,
    peer: &Peer,
    offer: &[u8],
    stream: &mut dyn FrameStream,
) {
    let Ok(offer) = codec::decode::<SnapshotOffer>(offer) else { return };
    if offer.group != group
        || !offer.vote.is_committed()
        || !is_vote_for(&offer.vote, peer)
        || !is_valid_file_list(&offer.files)
    {
        tracing::warn!(%group, peer = %peer.node, "a snapshot was refused");
        return;
    }
    if let Some(Err(sender)) = partial.as_mut().map(|partial| partial.accept_offer(peer.node)) {
        return send_reply(stream, &SnapshotReply::AwaitingSender(sender)).await.unwrap_or_default();
    }
    match receive_files(state_store, partial, peer.node, &offer, stream).await {
        Ok(data) => {
            let snapshot = Snapshot { meta: offer.meta, snapshot: data };
            match with_keep_alive(stream, raft.install_full_snapshot(offer.vote, snapshot)).await {
                Ok(response) => send_reply(stream, &SnapshotReply::Done(response.vote)).await.unwrap_or_default(),
                Err(error) => tracing::error!(%group, %error, "a snapshot was not installed"),
            }
        }
        Err(reason) => tracing::warn!(%group, peer = %peer.node, reason, "a snapshot did not arrive"),
    }
}

async fn receive_files(
    state_store: &dyn StateStore,
    partial: &mut Option<PartialSnapshot>,
    sender: NodeId,
    offer: &SnapshotOffer,
    stream: &mut dyn FrameStream,
) -> Result<SnapshotContent, &'static str> {
    let disk_error = |_: std::io::Error| "the disk failed";
    let mut resumed = match partial.take() {
        Some(earlier) => earlier,
        None => PartialSnapshot::new(block_in_place(|| state_store.start_install()).map_err(disk_error)?, sender),
    };
    block_in_place(|| resumed.installer.retain(&offer.files)).map_err(disk_error)?;
    let PartialSnapshot { installer, last_received_at, contested_at, .. } = partial.insert(resumed);
    let mut requested_files = Vec::new();
    let mut last_sent = Instant::now();
    for (index, file) in offer.files.iter().enumerate() {
        // Hashing files that already exist here may take long.
        if last_sent.elapsed() >= SNAPSHOT_KEEP_ALIVE_INTERVAL {
            send_reply(stream, &SnapshotReply::Working).await?;
            last_sent = Instant::now();
        }
        if !block_in_place(|| installer.try_reuse(file)).map_err(disk_error)? {
            // Creates empty files too, because no chunk will follow for them.
            block_in_place(|| installer.append(&file.name, &[])).map_err(disk_error)?;
            requested_files.push(u32::try_from(index).map_err(|_| "too many files")?);
        }
    }
    send_reply(stream, &SnapshotReply::Want(requested_files.clone())).await?;
    for index in requested_files {
        let file = &offer.files[index as usize];
        let mut remaining_bytes = file.size_bytes;
        while remaining_bytes > 0 {
            let frame = tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, stream.receive()).await;
            let frame = frame.map_err(|_| "the sender timed out")?.map_err(|_| "the link failed")?;
            let chunk: FileChunk =
                codec::decode(&frame.ok_or("the sender stopped")?).map_err(|_| "malformed file chunk")?;
            let length = chunk.bytes.len() as u64;
            if chunk.file != index || length == 0 || length > remaining_bytes {
                return Err("unexpected file chunk");
            }
            block_in_place(|| installer.append(&file.name, &chunk.bytes)).map_err(disk_error)?;
            remaining_bytes -= length;
            *last_received_at = Instant::now();
            *contested_at = None;
        }
    }
    let PartialSnapshot { installer, .. } = partial.take().expect("partial snapshot was inserted above");
    Ok(SnapshotContent::Received { installer, files: offer.files.clone() })
}

/// Runs long work and regularly reports to the sender that it continues.
pub(crate) async fn with_keep_alive<T>(stream: &mut dyn FrameStream, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(SNAPSHOT_KEEP_ALIVE_INTERVAL, &mut work).await {
            Ok(output) => return output,
            // The work is finished even if the sender no longer listens.
            Err(_) => send_reply(stream, &SnapshotReply::Working).await.unwrap_or_default(),
        }
    }
}

async fn send_reply(stream: &mut dyn FrameStream, reply: &SnapshotReply) -> Result<(), &'static str> {
    let sending = stream.send(codec::encode(reply).into());
    tokio::time::timeout(SNAPSHOT_IDLE_TIMEOUT, sending)
        .await
        .map_err(|_| "the sender timed out")?
        .map_err(|_| "the link failed")
}
