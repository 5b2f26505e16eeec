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

/// The leader's record of the commit indices that it has sent, and of the commit indices that follower reads wait for.
#[derive(Default)]
pub(crate) struct CommitNotifier {
    /// The highest commit that was sent to any follower, which may have applied it before the leader.
    pub announced: AtomicU64,
    /// The last read index that each follower was given.
    awaited: Mutex<BTreeMap<NodeId, watch::Sender<u64>>>,
}

impl CommitNotifier {
    /// Records that reads on a follower wait for a commit index, so that its notification is sent without delay.
    pub fn expedite(&self, follower: NodeId, index: u64) {
        if let Some(awaited) = self.awaited.lock().get(&follower) {
            awaited.send_if_modified(|current| std::mem::replace(current, index.max(*current)) < index);
        }
    }

    /// Subscribes to the commit index that reads on a follower wait for.
    pub fn subscribe(&self, follower: NodeId) -> watch::Receiver<u64> {
        self.awaited.lock().entry(follower).or_default().subscribe()
    }
}

/// An append, with the number of earlier appends that were merged into it.
pub(crate) struct MergedAppend {
    pub request: AppendEntriesRequest<TypeConfig>,
    pub merged_count: usize,
}

/// Holds each append without entries back for up to [`COMMIT_LINGER`], and drops it if the next one subsumes it. Sends
/// it at once if reads on the follower wait for a commit index (`awaited`) beyond the last one sent.
pub(crate) fn merge_appends<S>(input: S, awaited: watch::Receiver<u64>) -> impl Stream<Item = MergedAppend> + use<S>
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
        let mut merged_count = 0;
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
                    merged_count += 1;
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
        Some((MergedAppend { request, merged_count }, (input, peeked, awaited, sent_commit)))
    })
}

/// Returns whether `next` makes the empty append before it redundant.
fn subsumes(next: &AppendEntriesRequest<TypeConfig>, empty: &AppendEntriesRequest<TypeConfig>) -> bool {
    next.vote == empty.vote && next.prev_log_id == empty.prev_log_id && next.leader_commit >= empty.leader_commit
}

/// Returns one result per original append. If the append succeeded, each merged one reports `previous` as matched.
pub(crate) fn expand_results<E>(
    merged_count: usize,
    previous: Option<LogId>,
    outcome: Result<StreamAppendResult<TypeConfig>, E>,
) -> Vec<Result<StreamAppendResult<TypeConfig>, E>> {
    let mut results = Vec::with_capacity(merged_count + 1);
    if matches!(outcome, Ok(Ok(_))) {
        results.extend((0..merged_count).map(|_| Ok(Ok(previous))));
    }
    results.push(outcome);
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{CommandBytes, Entry, Vote};
    use futures::channel::mpsc;
    use openraft::EntryPayload;

    fn log_id(index: u64) -> LogId {
        LogId::new_term_index(1, index)
    }

    fn request(previous: u64, entries: u64, commit: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry =
            |index| Entry { log_id: log_id(index), payload: EntryPayload::Normal(CommandBytes(vec![1].into())) };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(previous)),
            entries: (previous + 1..=previous + entries).map(entry).collect(),
            leader_commit: Some(log_id(commit)),
        }
    }

    async fn collect_merged(requests: Vec<AppendEntriesRequest<TypeConfig>>) -> Vec<(usize, usize, Option<LogId>)> {
        let appends = merge_appends(stream::iter(requests), watch::channel(0).1);
        appends
            .map(|append| (append.merged_count, append.request.entries.len(), append.request.leader_commit))
            .collect()
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn commit_notification_is_merged_into_next_append() {
        let sent = collect_merged(vec![request(5, 2, 4), request(7, 0, 7), request(7, 3, 7), request(10, 0, 10)]).await;
        assert_eq!(sent, [(0, 2, Some(log_id(4))), (1, 3, Some(log_id(7))), (0, 0, Some(log_id(10)))]);
    }

    #[tokio::test(start_paused = true)]
    async fn non_contiguous_raft_append_requests_are_not_merged() {
        assert_eq!(
            collect_merged(vec![request(7, 0, 7), request(3, 2, 7)]).await,
            [(0, 0, Some(log_id(7))), (0, 2, Some(log_id(7)))]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn commit_notification_without_following_entries_is_sent_after_delay() {
        let (sender, receiver) = mpsc::unbounded();
        sender.unbounded_send(request(7, 0, 7)).expect("the receiver is open");
        let mut appends = Box::pin(merge_appends(receiver, watch::channel(0).1));
        let start = Instant::now();
        assert_eq!(appends.next().await.map(|append| append.merged_count), Some(0));
        assert!(start.elapsed() <= COMMIT_LINGER + Duration::from_millis(1));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_is_sent_immediately_when_follower_read_waits() {
        let commits = CommitNotifier::default();
        let (sender, receiver) = mpsc::unbounded();
        let mut appends = Box::pin(merge_appends(receiver, commits.subscribe(NodeId::new(2))));
        for (commit, (follower, index), delay) in
            [(7, (2, 7), Duration::ZERO), (8, (2, 7), COMMIT_LINGER), (9, (3, 9), COMMIT_LINGER)]
        {
            sender.unbounded_send(request(9, 0, commit)).expect("the receiver is open");
            commits.expedite(NodeId::new(follower), index);
            let start = Instant::now();
            appends.next().await;
            assert_eq!(start.elapsed(), delay, "{commit}");
        }
    }

    #[test]
    fn coalesced_raft_append_returns_result_for_each_original_request() {
        let success: Result<StreamAppendResult<TypeConfig>, &str> = Ok(Ok(Some(log_id(10))));
        assert_eq!(expand_results(1, Some(log_id(7)), success).len(), 2);
        assert_eq!(expand_results(1, Some(log_id(7)), Err("lost")), [Err("lost")]);
    }
}
