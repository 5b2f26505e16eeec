//! Answers the requests of other members of a group.
//!
//! A request that claims to come from another node than the one in the peer's certificate is refused.

use crate::options::{SNAPSHOT_IDLE, SNAPSHOT_WORD};
use crate::shipment::{Shipment, blocking, is_acceptable};
use crate::state::Raft;
use crate::types::{Snapshot, Types, Vote};
use crate::voting::Voting;
use crate::wire::{Answer, Offer, Order, Piece, Question, Receipt, Request};
use bytes::Bytes;
use futures::poll;
use model::{GroupId, NodeId, codec};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;
use storage::StateStore;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{FrameStream, Peer};

/// Maximum time that an append waits for its predecessor.
const ORDER_WAIT: Duration = Duration::from_millis(20);
/// Maximum number of members whose append order is tracked.
const LANES_MAX: usize = 64;

/// The order of each peer's appends, the time of the last append from a leader, and the highest commit named in one.
#[derive(Default)]
pub(crate) struct Lanes {
    lanes: Mutex<BTreeMap<NodeId, watch::Sender<Lane>>>,
    heard: Mutex<Option<Instant>>,
    committed: AtomicU64,
}

/// The next expected append of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lane {
    session: u64,
    next: u64,
}

impl Lanes {
    fn of(&self, peer: NodeId) -> watch::Sender<Lane> {
        let mut lanes = self.lanes.lock();
        if lanes.len() >= LANES_MAX && !lanes.contains_key(&peer) {
            // The order is an optimisation. Losing it costs one repeated append.
            lanes.clear();
        }
        lanes.entry(peer).or_default().clone()
    }

    /// Returns the time of the last contact with a leader.
    pub fn heard(&self) -> Option<Instant> {
        *self.heard.lock()
    }

    /// Returns the highest index that a leader has called committed.
    pub fn committed(&self) -> Option<u64> {
        Some(self.committed.load(Ordering::SeqCst)).filter(|index| *index > 0)
    }

    /// Waits up to [`ORDER_WAIT`] until the preceding appends have been accepted.
    async fn wait(lane: &watch::Sender<Lane>, order: Order) {
        if order.place == 0 {
            return;
        }
        let mut receiver = lane.subscribe();
        let is_next = |lane: &Lane| lane.session == order.session && lane.next >= order.place;
        // After the timeout openraft itself detects what is missing.
        let _ = tokio::time::timeout(ORDER_WAIT, receiver.wait_for(is_next)).await;
    }

    fn taken(lane: &watch::Sender<Lane>, order: Order) {
        lane.send_replace(Lane { session: order.session, next: order.place + 1 });
    }
}

/// Answers one request. Returns `None` to refuse it.
pub(crate) async fn answer(
    raft: &Raft,
    group: GroupId,
    lanes: &Lanes,
    voting: &Voting,
    peer: &Peer,
    request: &[u8],
    read_index: impl Future<Output = Option<u64>>,
) -> Option<Bytes> {
    let request: Request = codec::decode(request).ok()?;
    if request.group != group || !speaks_for_itself(&request.body, peer) {
        return None;
    }
    let answer = match request.body {
        Question::Vote(_) | Question::PreVote(_) if !voting.is_open() => return None,
        Question::Append { order, request } => Answer::Append(follow(raft, lanes, peer, order, request).await?),
        Question::AppendForLease { order, request } => {
            let response = follow(raft, lanes, peer, order, request).await?;
            Answer::AppendWithLease { response, lease_ms: voting.lease_ms() }
        }
        Question::Vote(request) => Answer::Vote(raft.vote(request).await.ok()?),
        Question::PreVote(request) => Answer::PreVote(raft.pre_vote(request).await.ok()?),
        Question::Transfer(request) => Answer::Transfer(raft.handle_transfer_leader(request).await.ok()?),
        Question::ReadIndex => Answer::ReadIndex(read_index.await),
    };
    Some(codec::encode(&answer).into())
}

fn speaks_for_itself(question: &Question, peer: &Peer) -> bool {
    let vote = match question {
        Question::Append { request, .. } | Question::AppendForLease { request, .. } => {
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
        Question::Vote(request) | Question::PreVote(request) => &request.vote,
        Question::Transfer(request) => request.from_leader(),
        Question::ReadIndex => return true,
    };
    vote_is_of(vote, peer)
}

fn vote_is_of(vote: &Vote, peer: &Peer) -> bool {
    vote.leader_id().voted_for == peer.node.get()
}

async fn follow(
    raft: &Raft,
    lanes: &Lanes,
    peer: &Peer,
    order: Option<Order>,
    request: AppendEntriesRequest<Types>,
) -> Option<AppendEntriesResponse<Types>> {
    lanes.committed.fetch_max(request.leader_commit.map_or(0, |commit| commit.index()), Ordering::SeqCst);
    let response = append(raft, lanes, peer, order, request).await?;
    // Counts as contact with the leader even if the entries conflict, unless there is a newer leader.
    if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
        *lanes.heard.lock() = Some(Instant::now());
    }
    Some(response)
}

async fn append(
    raft: &Raft,
    lanes: &Lanes,
    peer: &Peer,
    order: Option<Order>,
    request: AppendEntriesRequest<Types>,
) -> Option<AppendEntriesResponse<Types>> {
    let Some(order) = order else { return raft.append_entries(request).await.ok() };
    let lane = lanes.of(peer.node);
    Lanes::wait(&lane, order).await;
    let mut appending = Box::pin(raft.append_entries(request));
    // The first poll passes the append to openraft. Its successor may be handled while this one waits for the disk.
    let polled = poll!(appending.as_mut());
    Lanes::taken(&lane, order);
    match polled {
        Poll::Ready(response) => response.ok(),
        Poll::Pending => appending.await.ok(),
    }
}

/// Receives a snapshot after its offer. On any error the stream ends, the received files are dropped, and the leader
/// retries.
pub(crate) async fn receive_snapshot(
    raft: &Raft,
    space: &dyn StateStore,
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
    match receive_files(space, &offer, frames).await {
        Ok(shipment) => {
            let snapshot = Snapshot { meta: offer.meta, snapshot: shipment };
            match at_work(frames, raft.install_full_snapshot(offer.vote, snapshot)).await {
                Ok(response) => send(frames, &Receipt::Done(response.vote)).await.unwrap_or_default(),
                Err(error) => tracing::error!(%group, %error, "a snapshot was not installed"),
            }
        }
        Err(reason) => tracing::warn!(%group, peer = %peer.node, reason, "a snapshot did not arrive"),
    }
}

async fn receive_files(
    space: &dyn StateStore,
    offer: &Offer,
    frames: &mut dyn FrameStream,
) -> Result<Shipment, &'static str> {
    let disk = |_: std::io::Error| "the disk failed";
    let mut install = blocking(|| space.install()).map_err(disk)?;
    let (mut wanted, mut spoke) = (Vec::new(), Instant::now());
    for (place, file) in offer.files.iter().enumerate() {
        // Hashing files that already exist here may take long.
        if spoke.elapsed() >= SNAPSHOT_WORD {
            send(frames, &Receipt::Working).await?;
            spoke = Instant::now();
        }
        if !blocking(|| install.has(file)).map_err(disk)? {
            // Creates empty files too, because no piece will follow for them.
            blocking(|| install.append(&file.name, &[])).map_err(disk)?;
            wanted.push(u32::try_from(place).map_err(|_| "too many files")?);
        }
    }
    send(frames, &Receipt::Want(wanted.clone())).await?;
    for place in wanted {
        let file = &offer.files[place as usize];
        let mut missing = file.size_bytes;
        while missing > 0 {
            let frame = tokio::time::timeout(SNAPSHOT_IDLE, frames.receive()).await;
            let frame = frame.map_err(|_| "the sender fell silent")?.map_err(|_| "the link failed")?;
            let piece: Piece =
                codec::decode(&frame.ok_or("the sender stopped")?).map_err(|_| "a piece does not decode")?;
            let length = piece.bytes.len() as u64;
            if piece.file != place || length == 0 || length > missing {
                return Err("a piece is not the one that was expected");
            }
            blocking(|| install.append(&file.name, &piece.bytes)).map_err(disk)?;
            missing -= length;
        }
    }
    Ok(Shipment::Received { install, files: offer.files.clone() })
}

/// Runs long work and regularly reports to the sender that it continues.
pub(crate) async fn at_work<T>(frames: &mut dyn FrameStream, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(SNAPSHOT_WORD, &mut work).await {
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
        .map_err(|_| "the sender fell silent")?
        .map_err(|_| "the link failed")
}
