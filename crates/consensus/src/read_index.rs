//! Read indices: a node that has applied the log up to a read index sees every command that was acknowledged before the
//! index was asked for. So it can answer linearizable reads without a log entry.
//!
//! The leader knows the index while its lease lasts. A follower that answers an append states for how long it helps no
//! other node to lead, and keeps its word over a restart ([`crate::voting`]). The lease lasts while a quorum is bound in
//! this way, so the settings of the nodes need not be equal. A leader that hands over its leadership gives its lease up
//! first ([`Lease::end`]). If the followers state too short a lease or none, a round of heartbeats confirms the leader.

use crate::options::GroupOptions;
use crate::types::{LogId, Types};
use crate::wire::{Answer, Question, Request};
use model::{GroupId, NodeId, codec};
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use transport::{Link, Service};

/// Maximum number of reads that wait for one question. At the bound, further ones wait for a place.
const WAITING_MAX: usize = 4_096;
/// Timeout of a question to the leader.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// The part of a follower's lease that the leader counts on, in case clocks run at different speeds.
const COUNTED_PERCENT: u64 = 80;
/// The time after which a follower of an earlier version is asked for its lease again.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The lease of this node as the leader.
pub(crate) struct Lease {
    /// The longest time that counts. It is shorter than the time for which the leader itself grants no vote.
    longest: Duration,
    /// The last term in which this node has given its lease up.
    ended_in: AtomicU64,
    /// The term and the end of the last lease that each follower has granted.
    granted: Mutex<BTreeMap<u64, (u64, Instant)>>,
    /// The followers of earlier versions, which state no lease, and the time at which that was found.
    earlier: Mutex<BTreeMap<u64, Instant>>,
}

impl Lease {
    /// Creates the lease of a node that does not lead yet.
    pub fn new(options: &GroupOptions) -> Self {
        Self {
            longest: Duration::from_millis(options.timing.election_min_ms),
            ended_in: AtomicU64::new(0),
            granted: Mutex::default(),
            earlier: Mutex::default(),
        }
    }

    /// Notes the lease that a follower stated in its answer to an append that was sent at `sent`.
    pub fn grant(&self, follower: u64, term: u64, sent: Instant, lease_ms: u64) {
        let counted = Duration::from_millis(lease_ms.saturating_mul(COUNTED_PERCENT) / 100);
        let grant = (term, sent + counted.min(self.longest));
        self.granted.lock().entry(follower).and_modify(|known| *known = grant.max(*known)).or_insert(grant);
    }

    /// Notes that a follower takes appends only without the question for its lease.
    pub fn refused_by(&self, follower: u64) {
        self.earlier.lock().insert(follower, Instant::now());
    }

    /// Returns whether a follower is to be asked for its lease.
    pub fn asks(&self, follower: u64) -> bool {
        self.earlier.lock().get(&follower).is_none_or(|found| found.elapsed() >= ASK_AGAIN_AFTER)
    }

    /// Returns whether a majority of the voters is bound now: during a change of members, of both the old and the new.
    pub fn is_granted(&self, metrics: &RaftMetrics<Types>) -> bool {
        let (granted, now) = (self.granted.lock(), Instant::now());
        let lasts = |(term, until): &(u64, Instant)| *term == metrics.current_term && now < *until;
        let is_bound = |id: &&u64| **id == metrics.id || granted.get(*id).is_some_and(lasts);
        // A leader that is being removed hands over without notice.
        let is_held = |voters: &BTreeSet<u64>| {
            voters.contains(&metrics.id) && voters.iter().filter(is_bound).count() > voters.len() / 2
        };
        metrics.membership_config.membership().get_joint_config().iter().all(is_held)
    }

    /// Gives the lease up for the rest of a term.
    pub fn end(&self, term: u64) {
        self.ended_in.fetch_max(term, Ordering::SeqCst);
    }

    /// Returns the last applied index if this node leads, hears a quorum, has not given its lease up, and has applied
    /// everything that earlier leaders have acknowledged. Another node may lead too, unless [`Lease::is_granted`].
    pub fn applied(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        let term = metrics.current_term;
        let last = metrics.last_applied.as_ref().filter(|last| term_of(last) == term)?;
        let leads = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
        let is_heard = || crate::status::quorum_age(metrics).is_some_and(|age| age < self.longest);
        let is_held = leads && self.ended_in.load(Ordering::SeqCst) < term && (is_alone(metrics) || is_heard());
        is_held.then(|| last.index())
    }
}

fn term_of(id: &LogId) -> u64 {
    id.committed_leader_id().term
}

fn is_alone(metrics: &RaftMetrics<Types>) -> bool {
    metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id)
}

/// Asks the leader for read indices. Reads that arrive while a question is on its way share the next one.
#[derive(Clone)]
pub(crate) struct ReadIndexClient {
    waiting: mpsc::Sender<oneshot::Sender<Option<u64>>>,
}

impl ReadIndexClient {
    /// Creates an asker, and the task that asks.
    pub fn new(
        group: GroupId,
        link: Arc<dyn Link>,
        leader: impl Fn() -> Option<NodeId> + Send + 'static,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (waiting, mut asked) = mpsc::channel::<oneshot::Sender<Option<u64>>>(WAITING_MAX);
        let asking = async move {
            while let Some(first) = asked.recv().await {
                // Reads that have arrived already get as far as the queue, and share the question.
                tokio::task::yield_now().await;
                let mut all = vec![first];
                while let Ok(next) = asked.try_recv() {
                    all.push(next);
                }
                let index = match leader() {
                    Some(leader) => ask(&*link, group, leader).await,
                    None => None,
                };
                for one in all {
                    // Callers that have gone away are ignored.
                    let _ = one.send(index);
                }
            }
        };
        (Self { waiting }, asking)
    }

    /// Returns a read index, or `None` if the leader gives none now.
    pub async fn ask(&self) -> Option<u64> {
        let (reply, answer) = oneshot::channel();
        self.waiting.send(reply).await.ok()?;
        answer.await.ok()?
    }
}

async fn ask(link: &dyn Link, group: GroupId, leader: NodeId) -> Option<u64> {
    let request = codec::encode(&Request { group, body: Question::ReadIndex });
    // A node of an earlier version refuses the question.
    let answer = link.call(leader, Service::Raft, request.into(), ANSWER_WAIT).await.ok()?;
    match codec::decode(&answer) {
        Ok(Answer::ReadIndex(index)) => index,
        _ => None,
    }
}
