//! Guards against rolled-back disks: checks that the logs of leaders and candidates extend this replica's history.
//!
//! Raft assumes that no disk loses what it has synced, and openraft trusts a leader about all committed entries. A disk
//! that is rolled back to a snapshot breaks that assumption. A member that has only lost entries gets them again.
//!
//! Invariant: a replica never follows a leader, or votes for a candidate, whose log visibly conflicts with the entries
//! that it knows to be committed, even if a majority has lost them.

use crate::log::LogStore;
use crate::state_machine::Raft;
use crate::types::{LogId, TypeConfig};
use crate::wire::{RaftRequest, RaftResponse, RequestBody};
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

/// The time after a start in which a replica votes only for candidates whose log is at least as recent as every log
/// that it has polled. The time is limited, because the node with the most recent log may die.
const STARTUP_WINDOW: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The entries that this replica may have acknowledged, and lost since.
#[derive(Default)]
pub(crate) struct LostEntries {
    /// The last entry that a leader has confirmed as lost.
    confirmed: Mutex<Option<LogId>>,
    /// The last entry that another voter had at this replica's start, and until when it counts.
    suspected: Mutex<Option<(LogId, Instant)>>,
}

impl LostEntries {
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.lock().is_some()
    }

    /// Returns whether a log that ends with `last` lacks such an entry. This node then does not vote for it.
    pub fn is_missing_in(&self, last: Option<LogId>) -> bool {
        let suspected = self.suspected.lock().filter(|(_, deadline)| Instant::now() < *deadline);
        suspected.map(|(id, _)| id).max(*self.confirmed.lock()) > last
    }

    /// Polls the other voters for their last entries. Without a leader, nothing else shows a replica that it has lost
    /// entries, and it would elect a node that lacks the same ones.
    pub async fn poll_voters(self: Arc<Self>, raft: Raft, link: Arc<dyn Link>, group: GroupId) {
        let deadline = Instant::now() + STARTUP_WINDOW;
        let request = codec::encode(&RaftRequest { group, body: RequestBody::LastEntry });
        let this = &*self;
        let link = &*link;
        let request = &request;
        let poll = |voter: u64| async move {
            loop {
                let response =
                    link.call(NodeId::new(voter), Service::Raft, request.clone().into(), STARTUP_WINDOW).await;
                if let Some(RaftResponse::LastEntry(last)) = response.ok().and_then(|bytes| codec::decode(&bytes).ok())
                {
                    let mut suspected = this.suspected.lock();
                    *suspected = last.map(|id| (id, deadline)).max(*suspected);
                    return;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let polling = async {
            let mut metrics = raft.metrics();
            while metrics.borrow_watched().membership_config.voter_ids().next().is_none() {
                metrics.changed().await.ok()?;
            }
            let current = metrics.borrow_watched().clone();
            let others: Vec<u64> = current.membership_config.voter_ids().filter(|id| *id != current.id).collect();
            Some(join_all(others.into_iter().map(poll)).await)
        };
        let _ = tokio::time::timeout_at(deadline, polling).await;
    }
}

pub(crate) struct RollbackGuard {
    store: LogStore,
    /// The last applied entry at the start. It is also known to be committed, and the stored commit position may be
    /// older.
    applied_at_start: Option<LogId>,
    /// Whether the replica has started as a member with its log, so that it should have all that it has acknowledged.
    has_full_log: bool,
    pub lost_entries: Arc<LostEntries>,
    /// The first divergence that was found.
    pub divergence: OnceLock<String>,
}

impl RollbackGuard {
    pub fn new(
        store: LogStore,
        applied_at_start: Option<LogId>,
        has_full_log: bool,
        lost_entries: Arc<LostEntries>,
    ) -> Self {
        Self { store, applied_at_start, has_full_log, lost_entries, divergence: OnceLock::new() }
    }

    pub fn last_entry(&self) -> Option<LogId> {
        self.store.last_id()
    }

    /// Returns whether this replica still lacks entries that another voter had at its start.
    pub fn is_behind_voters(&self) -> bool {
        self.lost_entries.suspected.lock().map(|(id, _)| id) > self.last_entry()
    }

    /// Returns whether an append may be handled. After the first one that diverges from this replica, none may.
    pub fn accepts_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        if let Some(reason) = self.find_divergence(request) {
            self.divergence.get_or_init(|| reason);
        }
        self.divergence.get().is_none()
    }

    fn find_divergence(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<String> {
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
        let mut log_ids = request.prev_log_id.into_iter().chain(request.leader_commit).chain(entries);
        log_ids.any(|other| !can_share_log(committed, other)).then(|| {
            format!(
                "its leader lacks entry {} of term {}, which is committed here",
                committed.index(),
                entry_term(committed)
            )
        })
    }

    /// Returns whether a candidate whose log ends with `last` may ask for this node's vote.
    pub fn accepts_candidate(&self, last: Option<LogId>) -> bool {
        let committed = self.store.vote_and_committed().1.max(self.applied_at_start);
        // Raft prefers the later term, even in a log that is too short to have the committed entries.
        let has_diverged = committed.zip(last).is_some_and(|(local, last)| last > local && !can_share_log(local, last));
        !has_diverged && !self.lost_entries.is_missing_in(last)
    }

    /// Records that this replica lacks an entry which a leader knows it to have acknowledged.
    pub fn record_lost_entry(&self, acknowledged: Option<LogId>) {
        let mut confirmed = self.lost_entries.confirmed.lock();
        *confirmed = acknowledged.filter(|_| self.has_full_log).max(*confirmed);
    }
}

fn entry_term(id: LogId) -> u64 {
    id.committed_leader_id().term
}

/// Returns whether one log can have both entries, given that its terms never decrease.
fn can_share_log(a: LogId, b: LogId) -> bool {
    match a.index().cmp(&b.index()) {
        Ordering::Less => entry_term(a) <= entry_term(b),
        Ordering::Equal => entry_term(a) == entry_term(b),
        Ordering::Greater => entry_term(a) >= entry_term(b),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Engine as _, MemoryEngine};

    #[test]
    fn candidate_missing_acknowledged_entries_gets_no_vote() {
        let id = |term, index| Some(LogId::new_term_index(term, index));
        let store = LogStore::open(model::GroupId::new(0), MemoryEngine::auto_sync().log()).unwrap();
        let guard = RollbackGuard::new(store, id(2, 10), true, Arc::default());
        let accepts =
            |candidates: [(u64, u64); 4]| candidates.map(|(term, index)| guard.accepts_candidate(id(term, index)));
        assert_eq!(accepts([(2, 10), (3, 9), (3, 10), (3, 11)]), [true, false, false, true]);
        guard.record_lost_entry(id(2, 20));
        assert_eq!(accepts([(2, 10), (2, 19), (2, 20), (3, 11)]), [false, false, true, true]);
    }
}
