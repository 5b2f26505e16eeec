//! Read indices, with which a node serves linearizable reads without a log entry.
//!
//! The leader knows the index while its lease lasts. In its response to an append, a follower grants a lease: a time in
//! which it votes for no other node, even after a restart ([`crate::vote_delay`]). The leader's lease lasts while a
//! quorum's grants are valid, so the settings of the nodes need not be equal. A leader that transfers its leadership
//! gives its lease up first ([`LeaderLease::release`]). If the leases are too short or missing, a round of heartbeats
//! confirms the leader.
//!
//! Invariant: a node that has applied the log up to a read index sees every command that was acknowledged before the
//! index was requested.

use crate::options::GroupOptions;
use crate::types::{LogId, TypeConfig};
use crate::wire::{RaftRequest, RaftResponse, RequestBody};
use model::{GroupId, NodeId, codec};
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use transport::{Link, LinkError, Service};

/// Maximum number of reads queued for the next request. At the bound, further ones wait for room.
const QUEUED_READS_MAX: usize = 4_096;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The share of a follower's lease that the leader relies on, in case clocks run at different speeds.
const TRUSTED_LEASE_PERCENT: u64 = 80;

/// The lease of this node as the leader.
pub(crate) struct LeaderLease {
    /// Upper limit of a counted lease. It is shorter than the time for which the leader itself grants no vote.
    duration_max: Duration,
    /// The last term in which this node has given its lease up.
    released_term: AtomicU64,
    /// The term and the end of the last lease that each follower has granted.
    grants: Mutex<BTreeMap<u64, (u64, Instant)>>,
}

impl LeaderLease {
    /// Creates the lease of a node that does not lead yet.
    pub fn new(options: &GroupOptions) -> Self {
        Self {
            duration_max: Duration::from_millis(options.timing.election_min_ms),
            released_term: AtomicU64::new(0),
            grants: Mutex::default(),
        }
    }

    /// Records the lease that a follower granted in its response to an append. It counts from when the append was sent.
    pub fn record_grant(&self, follower: u64, term: u64, sent_at: Instant, lease_ms: u64) {
        let counted = Duration::from_millis(lease_ms.saturating_mul(TRUSTED_LEASE_PERCENT) / 100);
        let grant = (term, sent_at + counted.min(self.duration_max));
        self.grants.lock().entry(follower).and_modify(|current| *current = grant.max(*current)).or_insert(grant);
    }

    /// Returns whether a majority of the voters (in joint consensus, of both sets) has granted a current lease.
    pub fn is_granted(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let grants = self.grants.lock();
        let now = Instant::now();
        let is_current = |(term, expires_at): &(u64, Instant)| *term == metrics.current_term && now < *expires_at;
        let has_granted = |id: &&u64| **id == metrics.id || grants.get(*id).is_some_and(is_current);
        // A leader that is being removed has no lease, because it hands over without calling `release`.
        let is_held = |voters: &BTreeSet<u64>| {
            voters.contains(&metrics.id) && voters.iter().filter(has_granted).count() > voters.len() / 2
        };
        metrics.membership_config.membership().get_joint_config().iter().all(is_held)
    }

    /// Gives the lease up for the rest of a term.
    pub fn release(&self, term: u64) {
        self.released_term.fetch_max(term, Ordering::SeqCst);
    }

    /// Returns the last applied index if this node leads, has recent responses from a quorum, has not given its lease
    /// up, and has applied an entry of its own term. Another node may lead too, unless [`LeaderLease::is_granted`].
    pub fn leader_applied_index(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        let term = metrics.current_term;
        let last = metrics.last_applied.as_ref().filter(|last| entry_term(last) == term)?;
        let is_leader = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
        let is_acked = || crate::status::time_since_quorum_ack(metrics).is_some_and(|age| age < self.duration_max);
        let is_held =
            is_leader && self.released_term.load(Ordering::SeqCst) < term && (is_only_voter(metrics) || is_acked());
        is_held.then(|| last.index())
    }
}

fn entry_term(id: &LogId) -> u64 {
    id.committed_leader_id().term
}

fn is_only_voter(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id)
}

/// Requests read indices from the leader. Reads that arrive while a request is in flight share the next one.
#[derive(Clone)]
pub(crate) struct ReadIndexClient {
    waiting: mpsc::Sender<oneshot::Sender<Option<u64>>>,
    group: GroupId,
    link: Arc<dyn Link>,
}

impl ReadIndexClient {
    /// Returns the client and its background task, which the caller must spawn.
    pub fn new(
        group: GroupId,
        link: Arc<dyn Link>,
        leader: impl Fn() -> Option<NodeId> + Send + 'static,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (waiting, mut queue) = mpsc::channel::<oneshot::Sender<Option<u64>>>(QUEUED_READS_MAX);
        let client = Self { waiting, group, link: Arc::clone(&link) };
        let task = async move {
            while let Some(first) = queue.recv().await {
                // Yields, so that reads that are ready to run join the queue and share the request.
                tokio::task::yield_now().await;
                let mut waiters = vec![first];
                while let Ok(next) = queue.try_recv() {
                    waiters.push(next);
                }
                let index = match leader() {
                    Some(leader) => request_index(&*link, group, leader, RequestBody::ReadIndex).await.ok().flatten(),
                    None => None,
                };
                for waiter in waiters {
                    // Callers that have gone away are ignored.
                    let _ = waiter.send(index);
                }
            }
        };
        (client, task)
    }

    /// Returns a read index, or `None` if the leader gives none now.
    pub async fn read_index(&self) -> Option<u64> {
        let (reply, response) = oneshot::channel();
        self.waiting.send(reply).await.ok()?;
        response.await.ok()?
    }

    /// Returns an index that covers all committed entries. A leader of the previous release gives only a read index.
    pub async fn commit_index(&self, leader: NodeId) -> Option<u64> {
        match request_index(&*self.link, self.group, leader, RequestBody::CommitIndex).await {
            Err(LinkError::Refused(_)) => self.read_index().await,
            index => index.ok()?,
        }
    }
}

async fn request_index(
    link: &dyn Link,
    group: GroupId,
    leader: NodeId,
    body: RequestBody,
) -> Result<Option<u64>, LinkError> {
    let request = codec::encode(&RaftRequest { group, body });
    let response = link.call(leader, Service::Raft, request.into(), REQUEST_TIMEOUT).await?;
    match codec::decode(&response) {
        Ok(RaftResponse::ReadIndex(index)) => Ok(index),
        _ => Ok(None),
    }
}
