//! Serves the requests and snapshots of other members of a group; `network` is the sending side.
//!
//! Invariant: openraft sees a vote, append or snapshot only if the vote in it names the node in the peer's certificate.

use crate::options::{SNAPSHOT_IDLE, SNAPSHOT_KEEP_ALIVE};
use crate::resume::Partial;
use crate::shipment::{Shipment, blocking, is_acceptable};
use crate::state::Raft;
use crate::types::{Snapshot, TypeConfig, Vote};
use crate::voting::Voting;
use crate::wire::{Body, FileChunk, Offer, Order, Receipt, Request, Response};
use crate::witness::Witness;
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
const ORDER_WAIT: Duration = Duration::from_millis(20);
/// Maximum number of members whose append order is tracked.
const CURSORS_MAX: usize = 64;

/// The state of incoming appends: each peer's cursor, the time of the last one, and the highest commit index in any.
#[derive(Default)]
pub(crate) struct Inbound {
    cursors: Mutex<BTreeMap<NodeId, watch::Sender<Cursor>>>,
    last_contact: Mutex<Option<Instant>>,
    committed: AtomicU64,
    /// Whether the replica has caught up with a leader since its start.
    pub has_caught_up: AtomicBool,
    /// Locked while a snapshot is received.
    pub snapshot: tokio::sync::Mutex<Option<Partial>>,
    /// The last term that started with a leadership transfer.
    pub transferred_term: Arc<AtomicU64>,
}

/// The next expected append of a peer. Pipelined appends are separate calls and may arrive out of order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cursor {
    session: u64,
    next: u64,
}

impl Inbound {
    fn cursor_of(&self, peer: NodeId) -> watch::Sender<Cursor> {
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
    pub fn committed(&self) -> Option<u64> {
        Some(self.committed.load(Ordering::SeqCst)).filter(|index| *index > 0)
    }

    /// Waits up to [`ORDER_WAIT`] until the preceding appends have been accepted.
    async fn wait(cursor: &watch::Sender<Cursor>, order: Order) {
        if order.place == 0 {
            return;
        }
        let mut receiver = cursor.subscribe();
        let is_next = |cursor: &Cursor| cursor.session == order.session && cursor.next >= order.place;
        // After the timeout openraft itself detects what is missing.
        let _ = tokio::time::timeout(ORDER_WAIT, receiver.wait_for(is_next)).await;
    }

    fn advance(cursor: &watch::Sender<Cursor>, order: Order) {
        cursor.send_replace(Cursor { session: order.session, next: order.place + 1 });
    }
}

/// Handles one request. Returns `None` to refuse it. `read_index` receives whether to cover all committed entries.
pub(crate) async fn respond<F: Future<Output = Option<u64>>>(
    raft: &Raft,
    group: GroupId,
    inbound: &Inbound,
    (voting, witness): (&Voting, &Witness),
    peer: &Peer,
    request: &[u8],
    read_index: impl FnOnce(bool) -> F,
) -> Option<Bytes> {
    let request: Request = codec::decode(request).ok()?;
    if request.group != group || !is_valid_from(&request.body, peer) {
        return None;
    }
    let reply = match request.body {
        // After a start, votes are refused until any lease (a promise not to vote) from before it has expired.
        Body::Vote(_) | Body::PreVote(_) if !voting.is_open() => return None,
        Body::Vote(request) | Body::PreVote(request) if !witness.admits_candidate(request.last_log_id) => return None,
        Body::Append { order, request } => {
            Response::Append(handle_append(raft, inbound, witness, peer, order, request).await?)
        }
        Body::AppendForLease { order, request } => {
            let response = handle_append(raft, inbound, witness, peer, order, request).await?;
            Response::AppendWithLease { response, lease_ms: voting.lease_ms() }
        }
        Body::Vote(request) => Response::Vote(raft.vote(request).await.ok()?),
        Body::PreVote(request) => Response::PreVote(raft.pre_vote(request).await.ok()?),
        Body::Transfer(request) => {
            inbound
                .transferred_term
                .fetch_max(request.from_leader().leader_id().term.saturating_add(1), Ordering::Relaxed);
            Response::Transfer(raft.handle_transfer_leader(request).await.ok()?)
        }
        Body::ReadIndex => Response::ReadIndex(read_index(false).await),
        Body::CommitIndex => Response::ReadIndex(read_index(true).await),
        Body::LastEntry => Response::LastEntry(witness.last_entry()),
    };
    Some(codec::encode(&reply).into())
}

/// Returns whether the request carries the peer's own vote. An append must also have consecutive entries and a
/// committed vote, which in openraft means that its sender has won the election.
fn is_valid_from(body: &Body, peer: &Peer) -> bool {
    let vote = match body {
        Body::Append { request, .. } | Body::AppendForLease { request, .. } => {
            // openraft relies on consecutive entries without checking them.
            let mut expected = request.prev_log_id.map_or(0, |previous| previous.index() + 1);
            let consecutive = request.entries.iter().all(|entry| {
                let fits = entry.log_id.index() == expected;
                expected += 1;
                fits
            });
            if !consecutive || !request.vote.is_committed() {
                return false;
            }
            &request.vote
        }
        Body::Vote(request) | Body::PreVote(request) => &request.vote,
        Body::Transfer(request) => request.from_leader(),
        Body::ReadIndex | Body::LastEntry | Body::CommitIndex => return true,
    };
    vote_is_of(vote, peer)
}

fn vote_is_of(vote: &Vote, peer: &Peer) -> bool {
    vote.leader_id().voted_for == peer.node.get()
}

async fn handle_append(
    raft: &Raft,
    inbound: &Inbound,
    witness: &Witness,
    peer: &Peer,
    order: Option<Order>,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<AppendEntriesResponse<TypeConfig>> {
    if !witness.admits(&request) {
        // Fails only if the group has stopped already.
        let _ = raft.shutdown().await;
        return None;
    }
    let committed = request.leader_commit.map_or(0, |commit| commit.index());
    let previous = request.prev_log_id;
    let response = append(raft, inbound, peer, order, request).await?;
    // A heartbeat (which has no order) names the last entry that this node has acknowledged. A conflict means it is
    // lost.
    if order.is_none() && matches!(response, AppendEntriesResponse::Conflict) {
        witness.note_forgotten(previous);
    }
    // Counts as contact with the leader even if the entries conflict, unless there is a newer leader.
    if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
        *inbound.last_contact.lock() = Some(Instant::now());
        inbound.committed.fetch_max(committed, Ordering::SeqCst);
    }
    Some(response)
}

async fn append(
    raft: &Raft,
    inbound: &Inbound,
    peer: &Peer,
    order: Option<Order>,
    request: AppendEntriesRequest<TypeConfig>,
) -> Option<AppendEntriesResponse<TypeConfig>> {
    let Some(order) = order else { return raft.append_entries(request).await.ok() };
    let cursor = inbound.cursor_of(peer.node);
    Inbound::wait(&cursor, order).await;
    let mut appending = Box::pin(raft.append_entries(request));
    // The first poll passes the append to openraft. Its successor may be handled while this one waits for the disk.
    let polled = poll!(appending.as_mut());
    Inbound::advance(&cursor, order);
    match polled {
        Poll::Ready(response) => response.ok(),
        Poll::Pending => appending.await.ok(),
    }
}

/// Receives a snapshot after its offer, which must come from an elected leader and list files within the limits. On any
/// error the stream ends, and the leader retries; complete files need not be sent again.
pub(crate) async fn receive_snapshot(
    raft: &Raft,
    space: &dyn StateStore,
    partial: &mut Option<Partial>,
    group: GroupId,
    peer: &Peer,
    offer: &[u8],
    frames: &mut dyn FrameStream,
) {
    let Ok(offer) = codec::decode::<Offer>(offer) else { return };
    if offer.group != group
        || !offer.vote.is_committed()
        || !vote_is_of(&offer.vote, peer)
        || !is_acceptable(&offer.files)
    {
        tracing::warn!(%group, peer = %peer.node, "a snapshot was refused");
        return;
    }
    if let Some(Err(sender)) = partial.as_mut().map(|partial| partial.admit(peer.node)) {
        return send(frames, &Receipt::Awaits(sender)).await.unwrap_or_default();
    }
    match receive_files(space, partial, peer.node, &offer, frames).await {
        Ok(shipment) => {
            let snapshot = Snapshot { meta: offer.meta, snapshot: shipment };
            match with_keep_alive(frames, raft.install_full_snapshot(offer.vote, snapshot)).await {
                Ok(response) => send(frames, &Receipt::Done(response.vote)).await.unwrap_or_default(),
                Err(error) => tracing::error!(%group, %error, "a snapshot was not installed"),
            }
        }
        Err(reason) => tracing::warn!(%group, peer = %peer.node, reason, "a snapshot did not arrive"),
    }
}

async fn receive_files(
    space: &dyn StateStore,
    partial: &mut Option<Partial>,
    sender: NodeId,
    offer: &Offer,
    frames: &mut dyn FrameStream,
) -> Result<Shipment, &'static str> {
    let disk = |_: std::io::Error| "the disk failed";
    let mut kept = match partial.take() {
        Some(earlier) => earlier,
        None => Partial::new(blocking(|| space.start_install()).map_err(disk)?, sender),
    };
    blocking(|| kept.install.retain(&offer.files)).map_err(disk)?;
    let Partial { install, arrived, contested, .. } = partial.insert(kept);
    let mut wanted = Vec::new();
    let mut last_sent = Instant::now();
    for (index, file) in offer.files.iter().enumerate() {
        // Hashing files that already exist here may take long.
        if last_sent.elapsed() >= SNAPSHOT_KEEP_ALIVE {
            send(frames, &Receipt::Working).await?;
            last_sent = Instant::now();
        }
        if !blocking(|| install.try_reuse(file)).map_err(disk)? {
            // Creates empty files too, because no chunk will follow for them.
            blocking(|| install.append(&file.name, &[])).map_err(disk)?;
            wanted.push(u32::try_from(index).map_err(|_| "too many files")?);
        }
    }
    send(frames, &Receipt::Want(wanted.clone())).await?;
    for index in wanted {
        let file = &offer.files[index as usize];
        let mut missing = file.size_bytes;
        while missing > 0 {
            let frame = tokio::time::timeout(SNAPSHOT_IDLE, frames.receive()).await;
            let frame = frame.map_err(|_| "the sender timed out")?.map_err(|_| "the link failed")?;
            let chunk: FileChunk =
                codec::decode(&frame.ok_or("the sender stopped")?).map_err(|_| "malformed file chunk")?;
            let length = chunk.bytes.len() as u64;
            if chunk.file != index || length == 0 || length > missing {
                return Err("unexpected file chunk");
            }
            blocking(|| install.append(&file.name, &chunk.bytes)).map_err(disk)?;
            missing -= length;
            *arrived = Instant::now();
            *contested = None;
        }
    }
    let Partial { install, .. } = partial.take().expect("partial snapshot was inserted above");
    Ok(Shipment::Received { install, files: offer.files.clone() })
}

/// Runs long work and regularly reports to the sender that it continues.
pub(crate) async fn with_keep_alive<T>(frames: &mut dyn FrameStream, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(SNAPSHOT_KEEP_ALIVE, &mut work).await {
            Ok(done) => return done,
            // The work is finished even if the sender no longer listens.
            Err(_) => send(frames, &Receipt::Working).await.unwrap_or_default(),
        }
    }
}

async fn send(frames: &mut dyn FrameStream, receipt: &Receipt) -> Result<(), &'static str> {
    let sending = frames.send(codec::encode(receipt).into());
    tokio::time::timeout(SNAPSHOT_IDLE, sending)
        .await
        .map_err(|_| "the sender timed out")?
        .map_err(|_| "the link failed")
}
