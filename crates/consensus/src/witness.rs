//! Guards against rolled-back disks: checks that the logs of leaders and candidates extend this replica's history.
//!
//! Raft assumes that no disk loses what it has synced, and openraft trusts a leader about all committed entries. A disk
//! that is rolled back to a snapshot breaks that assumption. A member that has only lost entries gets them again.
//!
//! Invariant: a replica never follows a leader, or votes for a candidate, whose log visibly conflicts with the entries
//! that it knows to be committed, even if a majority has lost them.

use crate::log::LogStore;
use crate::state::Raft;
use crate::types::{LogId, TypeConfig};
use crate::wire::{Body, Request, Response};
use futures::future::join_all;
use model::{GroupId, NodeId, codec};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use transport::{Link, Service};

/// The time after a start in which a replica votes only for logs as long as the longest that it has polled. It is
/// limited, because that log's node may die.
const START_WAIT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The entries that this replica may have acknowledged, and lost since.
#[derive(Default)]
pub(crate) struct Forgotten {
    /// The last entry that a leader has confirmed as lost.
    certain: Mutex<Option<LogId>>,
    /// The last entry that another voter had at this replica's start, and until when it counts.
    possible: Mutex<Option<(LogId, Instant)>>,
}

impl Forgotten {
    pub fn is_certain(&self) -> bool {
        self.certain.lock().is_some()
    }

    /// Returns whether a log that ends with `last` lacks such an entry. This node then does not vote for it.
    pub fn is_missing_in(&self, last: Option<LogId>) -> bool {
        let possible = self.possible.lock().filter(|(_, until)| Instant::now() < *until);
        possible.map(|(id, _)| id).max(*self.certain.lock()) > last
    }

    /// Polls the other voters for their last entries. Without a leader, nothing else shows a replica that it has lost
    /// entries, and it would elect a node that lacks the same ones.
    pub async fn ask_voters(self: Arc<Self>, raft: Raft, link: Arc<dyn Link>, group: GroupId) {
        let until = Instant::now() + START_WAIT;
        let request = codec::encode(&Request { group, body: Body::LastEntry });
        let this = &*self;
        let link = &*link;
        let request = &request;
        let ask = |voter: u64| async move {
            loop {
                let response = link.call(NodeId::new(voter), Service::Raft, request.clone().into(), START_WAIT).await;
                if let Some(Response::LastEntry(last)) = response.ok().and_then(|bytes| codec::decode(&bytes).ok()) {
                    let mut possible = this.possible.lock();
                    *possible = last.map(|id| (id, until)).max(*possible);
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let asking = async {
            let mut metrics = raft.metrics();
            while metrics.borrow_watched().membership_config.voter_ids().next().is_none() {
                metrics.changed().await.ok()?;
            }
            let known = metrics.borrow_watched().clone();
            let others: Vec<u64> = known.membership_config.voter_ids().filter(|id| *id != known.id).collect();
            Some(join_all(others.into_iter().map(ask)).await)
        };
        let _ = tokio::time::timeout_at(until, asking).await;
    }
}

pub(crate) struct Witness {
    store: LogStore,
    /// The stored commit position may be older.
    applied_at_start: Option<LogId>,
    /// Whether the replica has started as a member with its log, so that it should have all that it has acknowledged.
    is_whole: bool,
    pub forgotten: Arc<Forgotten>,
    /// The first divergence that was found.
    pub contradiction: OnceLock<String>,
}

impl Witness {
    pub fn new(store: LogStore, applied_at_start: Option<LogId>, is_whole: bool, forgotten: Arc<Forgotten>) -> Self {
        Self { store, applied_at_start, is_whole, forgotten, contradiction: OnceLock::new() }
    }

    pub fn last_entry(&self) -> Option<LogId> {
        self.store.last_id()
    }

    /// Returns whether this replica still lacks entries that another voter had at its start.
    pub fn is_behind_voters(&self) -> bool {
        self.forgotten.possible.lock().map(|(id, _)| id) > self.last_entry()
    }

    /// Returns whether an append may be handled. After the first one that diverges from this replica, none may.
    pub fn admits(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        if let Some(why) = self.contradiction_in(request) {
            self.contradiction.get_or_init(|| why);
        }
        self.contradiction.get().is_none()
    }

    fn contradiction_in(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<String> {
        let (vote, committed) = self.store.vote_and_committed();
        let leader = request.vote.leader_id();
        let vote = vote?;
        // A deposed leader may lack what was committed after it.
        if leader.term < vote.leader_id().term {
            return None;
        }
        if leader.term == vote.leader_id().term && vote.is_committed() && leader != vote.leader_id() {
            return Some(format!("term {} has had two leaders", leader.term));
        }
        let committed = committed.max(self.applied_at_start)?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let mut named = request.prev_log_id.into_iter().chain(request.leader_commit).chain(entries);
        named.any(|other| !can_share_log(committed, other)).then(|| {
            format!("its leader lacks entry {} of term {}, which is committed here", committed.index(), term(committed))
        })
    }

    /// Returns whether a candidate whose log ends with `last` may ask for this node's vote.
    pub fn admits_candidate(&self, last: Option<LogId>) -> bool {
        let committed = self.store.vote_and_committed().1.max(self.applied_at_start);
        // Raft prefers the later term, even in a log that is too short to have the committed entries.
        let is_of_other_past = committed.zip(last).is_some_and(|(own, last)| last > own && !can_share_log(own, last));
        !is_of_other_past && !self.forgotten.is_missing_in(last)
    }

    /// Records that this replica lacks an entry which a leader knows it to have acknowledged.
    pub fn note_forgotten(&self, acknowledged: Option<LogId>) {
        let mut known = self.forgotten.certain.lock();
        *known = acknowledged.filter(|_| self.is_whole).max(*known);
    }
}

fn term(id: LogId) -> u64 {
    id.committed_leader_id().term
}

/// Returns whether one log can have both entries, given that its terms never decrease.
fn can_share_log(one: LogId, other: LogId) -> bool {
    match one.index().cmp(&other.index()) {
        Ordering::Less => term(one) <= term(other),
        Ordering::Equal => term(one) == term(other),
        Ordering::Greater => term(one) >= term(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Engine as _, MemoryEngine};

    #[test]
    fn no_vote_goes_to_a_candidate_without_what_this_replica_has_applied_or_acknowledged() {
        let id = |term, index| Some(LogId::new_term_index(term, index));
        let store = LogStore::open(model::GroupId::new(0), MemoryEngine::auto_sync().log()).unwrap();
        let witness = Witness::new(store, id(2, 10), true, Arc::default());
        let admits = |all: [(u64, u64); 4]| all.map(|(term, index)| witness.admits_candidate(id(term, index)));
        assert_eq!(admits([(2, 10), (3, 9), (3, 10), (3, 11)]), [true, false, false, true]);
        witness.note_forgotten(id(2, 20));
        assert_eq!(admits([(2, 10), (2, 19), (2, 20), (3, 11)]), [false, false, true, true]);
    }
}
