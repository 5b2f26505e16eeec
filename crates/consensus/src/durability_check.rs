//! A check for the simulator and for tests. A response that was sent too early loses data only if several crashes
//! coincide, but this check finds it every time.
//!
//! Invariant: a member's response never grants a vote or acknowledges an entry that is not yet on its disk.

use crate::log::{PURGED_KEY, VOTE_KEY, read_meta};
use crate::types::{LogId, Vote};
use crate::wire::{RaftRequest, RaftResponse, RequestBody};
use model::codec;
use openraft::raft::AppendEntriesResponse::Success;
use storage::Log;

/// Describes a granted vote or an acknowledged entry in the reply to a [`transport::Service::Raft`] call that the
/// replying node has not written. `log` must not show writes that are still queued. Returns `None` if there is no such
/// thing, or if the log cannot be read.
// Invariant (durability): A node has on disk what it tells its Raft group.
pub fn find_premature_ack(request: &[u8], reply: &[u8], log: &dyn Log) -> Option<String> {
    let RaftRequest { group, body } = codec::decode(request).ok()?;
    let (vote, last) = match (body, codec::decode(reply).ok()?) {
        (RequestBody::Vote(request), RaftResponse::Vote(response)) if response.vote_granted => (request.vote, None),
        (
            RequestBody::Append { request, .. } | RequestBody::AppendForLease { request, .. },
            RaftResponse::Append(Success) | RaftResponse::AppendWithLease { response: Success, .. },
        ) => (request.vote, request.entries.last().map(|entry| entry.log_id.index())),
        _ => return None,
    };
    let stored: Option<Vote> = read_meta(group, log, VOTE_KEY).ok()?;
    if !stored.is_some_and(|stored| stored >= vote) {
        return Some(format!("{group}: the vote {vote} was accepted before it was on disk"));
    }
    // A later leader may have removed the entries already.
    let last = last.filter(|_| stored == Some(vote))?;
    let purged: Option<LogId> = read_meta(group, log, PURGED_KEY).ok()?;
    let written = log.bounds(group).ok()?.map(|(_, last)| last).max(purged.map(|purged| purged.index()));
    (written < Some(last)).then(|| format!("{group}: entry {last} was acknowledged before it was on disk"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Entry;
    use model::GroupId;
    use openraft::EntryPayload;
    use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
    use storage::{Engine, LogWrite, MemoryEngine};

    #[test]
    fn durability_check_detects_raft_ack_sent_before_sync() {
        let engine = MemoryEngine::new();
        let group = GroupId::new(1);
        let vote = Vote::new_committed(2, 7);
        let check = |body, reply: RaftResponse, write| {
            let request = codec::encode(&RaftRequest { group, body });
            let reply = codec::encode(&reply);
            engine.log().submit(vec![write], true, Box::new(drop));
            assert!(find_premature_ack(&request, &reply, &*engine.log()).is_some());
            engine.sync();
            assert_eq!(find_premature_ack(&request, &reply, &*engine.log()), None);
        };
        let granted = RaftResponse::Vote(VoteResponse::new(vote, None, true));
        let write = LogWrite::Meta { group, key: VOTE_KEY, value: codec::encode(&vote) };
        check(RequestBody::Vote(VoteRequest::new(vote, None)), granted, write);
        let entry = Entry { log_id: LogId::new_term_index(2, 0), payload: EntryPayload::Blank };
        let write = LogWrite::Append { group, entries: vec![(0, codec::encode(&entry))] };
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries: vec![entry], leader_commit: None };
        check(RequestBody::Append { order: None, request }, RaftResponse::Append(Success), write);
    }
}
