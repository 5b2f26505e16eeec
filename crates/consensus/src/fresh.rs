//! Read indices: a node that has applied the log up to a read index sees every command that was acknowledged before the
//! index was asked for. So it can answer linearizable reads without a log entry.
//!
//! The leader knows the index while its lease lasts: no other node can lead the group for [`Timing::election_max_ms`]
//! after a quorum has answered, because followers grant no vote in that time. Two cases are exceptions, and are handled
//! where they arise: a restarted node has forgotten when it last heard its leader, so it votes only after that time
//! ([`Voting`]); and a leader that hands over its leadership gives its lease up first ([`Lease::end`]).
//!
//! [`Timing::election_max_ms`]: crate::Timing

use crate::options::GroupOptions;
use crate::types::{LogId, Types};
use crate::wire::{Answer, Question, Request};
use model::{GroupId, NodeId, codec};
use openraft::{RaftMetrics, ServerState};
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

/// The lease of this node as the leader.
pub(crate) struct Lease {
    /// The time for which an answer of a quorum keeps other nodes from leading. Much shorter than the time that followers
    /// grant, in case clocks run at different speeds.
    valid_for: Duration,
    /// The last term in which this node has given its lease up.
    ended_in: AtomicU64,
}

impl Lease {
    /// Creates the lease of a node that does not lead yet.
    pub fn new(options: &GroupOptions) -> Self {
        Self { valid_for: Duration::from_millis(options.timing.election_min_ms), ended_in: AtomicU64::new(0) }
    }

    /// Gives the lease up for the rest of a term.
    pub fn end(&self, term: u64) {
        self.ended_in.fetch_max(term, Ordering::SeqCst);
    }

    /// Returns the last applied index if the lease lasts: no other node can lead the group now, and this node has applied
    /// everything that earlier leaders have acknowledged.
    pub fn applied(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        let term = metrics.current_term;
        let last = metrics.last_applied.as_ref().filter(|last| term_of(last) == term)?;
        let leads = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
        let is_heard = || crate::group::quorum_age(metrics).is_some_and(|age| age < self.valid_for);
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

/// Whether this node may vote. After a restart it has forgotten the lease that it granted, and waits until it is over.
pub(crate) struct Voting {
    from: Instant,
}

impl Voting {
    /// Starts now. `has_log` tells whether the node may have granted a lease before.
    pub fn new(options: &GroupOptions, has_log: bool) -> Self {
        let lease = Duration::from_millis(options.timing.election_max_ms);
        let has_granted = has_log && !options.plant_early_votes;
        Self { from: Instant::now() + if has_granted { lease } else { Duration::ZERO } }
    }

    /// Returns whether the node may vote now.
    pub fn is_open(&self) -> bool {
        Instant::now() >= self.from
    }
}

/// Asks the leader for read indices. Reads that arrive while a question is on its way share the next one.
#[derive(Clone)]
pub(crate) struct Asker {
    waiting: mpsc::Sender<oneshot::Sender<Option<u64>>>,
}

impl Asker {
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
