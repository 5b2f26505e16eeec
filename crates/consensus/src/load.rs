//! Merges commit notifications into the appends that follow them.
//!
//! After every commit openraft sends each follower an append without entries. Under load the next entries follow almost
//! at once and carry the same commit index, so merging saves half of all appends.
//!
//! Invariant: an empty append is dropped only for one with the same vote and previous entry, and at least the same
//! commit index. No entry is dropped or reordered.

use crate::types::{LogId, TypeConfig};
use futures::{Stream, StreamExt, stream};
use model::NodeId;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Maximum delay of a commit notification while waiting for entries. Followers apply later by this much at most.
const COMMIT_LINGER: Duration = Duration::from_millis(4);

/// The leader's record of the commit indices that it has sent, and of those that reads on followers wait for.
#[derive(Default)]
pub(crate) struct Commits {
    /// The highest commit that was sent to any follower, which may have applied it before the leader.
    pub announced: AtomicU64,
    /// The last read index that each follower was given.
    awaited: Mutex<BTreeMap<NodeId, watch::Sender<u64>>>,
}

impl Commits {
    /// Records that reads on a follower wait for a commit index, so that its notification is sent without delay.
    pub fn expedite(&self, follower: NodeId, index: u64) {
        if let Some(awaited) = self.awaited.lock().get(&follower) {
            awaited.send_if_modified(|known| std::mem::replace(known, index.max(*known)) < index);
        }
    }

    /// Subscribes to the commit index that reads on a follower wait for.
    pub fn awaited_by(&self, follower: NodeId) -> watch::Receiver<u64> {
        self.awaited.lock().entry(follower).or_default().subscribe()
    }
}

/// An append, with the number of earlier appends that were merged into it.
pub(crate) struct MergedAppend {
    pub request: AppendEntriesRequest<TypeConfig>,
    pub merged: usize,
}

/// Holds each append without entries back for up to [`COMMIT_LINGER`], and drops it if the next one subsumes it. Sends
/// it at once if reads on the follower wait for a commit index (`awaited`) beyond the last one sent.
pub(crate) fn merge<S>(input: S, awaited: watch::Receiver<u64>) -> impl Stream<Item = MergedAppend> + use<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    // Fused, because a stream that ended while waiting for entries must not be polled again.
    // `peeked` is an append that was read ahead and not merged; it is sent next.
    stream::unfold((input.fuse(), None, awaited, 0), |(mut input, peeked, mut awaited, sent_commit)| async move {
        let mut request: AppendEntriesRequest<TypeConfig> = match peeked {
            Some(peeked) => peeked,
            None => input.next().await?,
        };
        let mut merged = 0;
        let mut peeked = None;
        let deadline = Instant::now() + COMMIT_LINGER;
        while request.entries.is_empty() {
            let next = tokio::select! {
                biased;
                next = timeout_at(deadline, input.next()) => next,
                Ok(_) = awaited.wait_for(|awaited| *awaited > sent_commit) => break,
            };
            match next {
                Ok(Some(next)) if subsumes(&next, &request) => {
                    merged += 1;
                    request = next;
                }
                Ok(next) => {
                    peeked = next;
                    break;
                }
                Err(_) => break,
            }
        }
        let sent_commit = request.leader_commit.map_or(0, |commit| commit.index());
        Some((MergedAppend { request, merged }, (input, peeked, awaited, sent_commit)))
    })
}

/// Returns whether `next` makes the empty append before it redundant.
fn subsumes(next: &AppendEntriesRequest<TypeConfig>, empty: &AppendEntriesRequest<TypeConfig>) -> bool {
    next.vote == empty.vote && next.prev_log_id == empty.prev_log_id && next.leader_commit >= empty.leader_commit
}

/// Returns one result per original append. If the append succeeded, each merged one reports `previous` as matched.
pub(crate) fn results<E>(
    merged: usize,
    previous: Option<LogId>,
    outcome: Result<StreamAppendResult<TypeConfig>, E>,
) -> Vec<Result<StreamAppendResult<TypeConfig>, E>> {
    let mut results = Vec::with_capacity(merged + 1);
    if matches!(outcome, Ok(Ok(_))) {
        results.extend((0..merged).map(|_| Ok(Ok(previous))));
    }
    results.push(outcome);
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Command, Entry, Vote};
    use futures::channel::mpsc;
    use openraft::EntryPayload;

    fn id(index: u64) -> LogId {
        LogId::new_term_index(1, index)
    }

    fn request(previous: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Normal(Command(vec![1].into())) };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: (previous + 1..=previous + entries).map(entry).collect(),
            leader_commit: Some(id(commit)),
        }
    }

    async fn loads(requests: Vec<AppendEntriesRequest<TypeConfig>>) -> Vec<(usize, usize, Option<LogId>)> {
        let loads = merge(stream::iter(requests), watch::channel(0).1);
        loads.map(|load| (load.merged, load.request.entries.len(), load.request.leader_commit)).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_rides_with_the_entries_behind_it() {
        let found = loads(vec![request(5, 2, 4), request(7, 0, 7), request(7, 3, 7), request(10, 0, 10)]).await;
        assert_eq!(found, [(0, 2, Some(id(4))), (1, 3, Some(id(7))), (0, 0, Some(id(10)))]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_append_for_another_place_carries_nobody() {
        assert_eq!(loads(vec![request(7, 0, 7), request(3, 2, 7)]).await, [(0, 0, Some(id(7))), (0, 2, Some(id(7)))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_does_not_wait_for_ever() {
        let (sender, receiver) = mpsc::unbounded();
        sender.unbounded_send(request(7, 0, 7)).expect("the receiver is open");
        let mut loads = Box::pin(merge(receiver, watch::channel(0).1));
        let before = Instant::now();
        assert_eq!(loads.next().await.map(|load| load.merged), Some(0));
        assert!(before.elapsed() <= COMMIT_LINGER + Duration::from_millis(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_leaves_at_once_if_reads_of_this_follower_wait_for_it() {
        let commits = Commits::default();
        let (sender, receiver) = mpsc::unbounded();
        let mut loads = Box::pin(merge(receiver, commits.awaited_by(NodeId::new(2))));
        for (commit, (follower, index), delay) in
            [(7, (2, 7), Duration::ZERO), (8, (2, 7), COMMIT_LINGER), (9, (3, 9), COMMIT_LINGER)]
        {
            sender.unbounded_send(request(9, 0, commit)).expect("the receiver is open");
            commits.expedite(NodeId::new(follower), index);
            let before = Instant::now();
            loads.next().await;
            assert_eq!(before.elapsed(), delay, "{commit}");
        }
    }

    #[test]
    fn riders_share_a_success_and_one_failure_ends_the_series() {
        let taken: Result<StreamAppendResult<TypeConfig>, &str> = Ok(Ok(Some(id(10))));
        assert_eq!(results(1, Some(id(7)), taken).len(), 2);
        assert_eq!(results(1, Some(id(7)), Err("lost")), [Err("lost")]);
    }
}
