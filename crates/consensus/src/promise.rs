//! Checks the answers of a member against its disk, for simulations.
//!
//! An answer that was sent too early loses data only if several crashes meet, but shows here every time.

use crate::log::{PURGED, VOTE, meta};
use crate::types::{LogId, Vote};
use crate::wire::{Answer, Question, Request};
use model::codec;
use openraft::raft::AppendEntriesResponse::Success;
use storage::Log;

/// Describes what the answer to a call of [`transport::Service::Raft`] promises and the answering node has not written:
/// a granted vote, or acknowledged entries. `log` must show no writes that are still queued. Returns `None` if the
/// promise is kept, if there is none, or if the log cannot be read.
pub fn broken_promise(request: &[u8], answer: &[u8], log: &dyn Log) -> Option<String> {
    let Request { group, body } = codec::decode(request).ok()?;
    let (vote, last) = match (body, codec::decode(answer).ok()?) {
        (Question::Vote(request), Answer::Vote(response)) if response.vote_granted => (request.vote, None),
        (
            Question::Append { request, .. } | Question::AppendForLease { request, .. },
            Answer::Append(Success) | Answer::AppendWithLease { response: Success, .. },
        ) => (request.vote, request.entries.last().map(|entry| entry.log_id.index())),
        _ => return None,
    };
    let stored: Option<Vote> = meta(group, log, VOTE).ok()?;
    if !stored.is_some_and(|stored| stored >= vote) {
        return Some(format!("{group}: the vote {vote} was accepted before it was on disk"));
    }
    // A later leader may have removed the entries already.
    let last = last.filter(|_| stored == Some(vote))?;
    let purged: Option<LogId> = meta(group, log, PURGED).ok()?;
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
    fn a_promise_is_broken_until_its_write_is_synced() {
        let (engine, group, vote) = (MemoryEngine::new(), GroupId::new(1), Vote::new_committed(2, 7));
        let check = |body, answer: Answer, write| {
            let (request, answer) = (codec::encode(&Request { group, body }), codec::encode(&answer));
            engine.log().submit(vec![write], true, Box::new(drop));
            assert!(broken_promise(&request, &answer, &*engine.log()).is_some());
            engine.sync();
            assert_eq!(broken_promise(&request, &answer, &*engine.log()), None);
        };
        let granted = Answer::Vote(VoteResponse::new(vote, None, true));
        let write = LogWrite::Meta { group, key: VOTE, value: codec::encode(&vote) };
        check(Question::Vote(VoteRequest::new(vote, None)), granted, write);
        let entry = Entry { log_id: LogId::new_term_index(2, 0), payload: EntryPayload::Blank };
        let write = LogWrite::Append { group, entries: vec![(0, codec::encode(&entry))] };
        let request = AppendEntriesRequest { vote, prev_log_id: None, entries: vec![entry], leader_commit: None };
        check(Question::Append { order: None, request }, Answer::Append(Success), write);
    }
}
