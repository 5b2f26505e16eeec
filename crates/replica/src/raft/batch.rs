//! Batches of commands that share one log entry, and the errors of a proposal.
//!
//! Invariant: each submission gets at most one reply, and it contains only the results of that submission's own
//! commands.

use super::queue::QueueReceiver;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// An entry takes no more commands once it has this many.
pub(super) const BATCH_COMMANDS_MAX: usize = 512;
/// An entry takes no more commands once they have this many bytes.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The log index of executed commands, and one result for each.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BatchResults {
    pub index: u64,
    pub results: Vec<Bytes>,
}

/// The outcome of several commands, also as sent between nodes.
pub(super) type BatchResponse = Result<BatchResults, SubmitError>;

/// A submission: one command of this node, or the commands that another node forwarded. It gets one reply.
pub(super) struct Submission {
    pub(super) commands: Vec<Bytes>,
    /// Whether another node forwarded the commands. If the leader is not here, that node looks for it again.
    pub(super) is_forwarded: bool,
    pub(super) reply: oneshot::Sender<BatchResponse>,
}

impl Submission {
    fn size_bytes(&self) -> usize {
        self.commands.iter().map(Bytes::len).sum()
    }
}

/// The submissions that share one log entry.
#[derive(Default)]
pub(super) struct CommandBatch {
    submissions: Vec<Submission>,
    command_count: usize,
    size_bytes: usize,
}

impl CommandBatch {
    pub fn push(&mut self, submission: Submission) {
        self.command_count += submission.commands.len();
        self.size_bytes += submission.size_bytes();
        self.submissions.push(submission);
    }

    pub fn command_count(&self) -> usize {
        self.command_count
    }

    /// Adds the queued submissions. With `linger`, a count and a deadline, it waits for more until the batch has that
    /// many commands or the deadline passes. Returns the submission that did not fit, if any.
    pub async fn gather(
        &mut self,
        receiver: &mut QueueReceiver<Submission>,
        linger: Option<(usize, Instant)>,
    ) -> Option<Submission> {
        while !self.is_full() {
            let next = match receiver.try_next() {
                Some(next) => next,
                None => {
                    // The queue is empty. The batch is complete, unless it lingers and has fewer commands than wanted.
                    let (_, deadline) = linger.filter(|(count, _)| self.command_count < *count)?;
                    // A timer whose deadline has passed would still wait for the next millisecond.
                    if Instant::now() >= deadline {
                        return None;
                    }
                    timeout_at(deadline, receiver.next()).await.ok()?
                }
            };
            if !self.has_room_for(&next) {
                return Some(next);
            }
            self.push(next);
        }
        None
    }

    fn is_full(&self) -> bool {
        self.command_count >= BATCH_COMMANDS_MAX || self.size_bytes >= BATCH_BYTES_MAX
    }

    /// Returns whether a submission fits. An oversized one gets an entry of its own, so that only its sender fails.
    fn has_room_for(&self, submission: &Submission) -> bool {
        self.submissions.is_empty() || self.size_bytes.saturating_add(submission.size_bytes()) <= COMMAND_BYTES_MAX
    }

    /// Returns the commands of all submissions, in order.
    pub fn all_commands(&self) -> Vec<Bytes> {
        self.submissions.iter().flat_map(|submission| &submission.commands).cloned().collect()
    }

    /// Rejects forwarded submissions with `NoLeader`. Only the node that sent them knows how long its callers wait.
    pub(super) fn reject_forwarded(&mut self) {
        for submission in self.submissions.extract_if(.., |submission| submission.is_forwarded) {
            let _ = submission.reply.send(Err(SubmitError::NoLeader));
        }
    }

    /// Replies to the submissions that have results, which may be the first ones only; the others stay in the batch. A
    /// node that forwarded several commands gets the results so far, and sends the others again.
    pub fn respond(&mut self, executed: BatchResults) {
        let BatchResults { index, results } = executed;
        let mut results = results.into_iter();
        for submission in std::mem::take(&mut self.submissions) {
            let results: Vec<Bytes> = results.by_ref().take(submission.commands.len()).collect();
            if results.is_empty() {
                self.submissions.push(submission);
            } else {
                let _ = submission.reply.send(Ok(BatchResults { index, results }));
            }
        }
    }

    pub(super) fn fail(self, error: SubmitError) {
        for submission in self.submissions {
            let _ = submission.reply.send(Err(error));
        }
    }
}

/// The largest size in bytes of one command, and of all commands in an entry. 64 KiB remain for the entry's own fields.
pub const COMMAND_BYTES_MAX: usize = consensus::COMMAND_BYTES_MAX - 64 * 1024;

/// The reason why a command was not executed, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum SubmitError {
    /// No leader could be reached in time. Nothing was done.
    #[error("no leader could be reached in time")]
    NoLeader,
    /// The connection to the leader was lost. The command may or may not have been executed.
    #[error("the leader was lost during the request: the outcome is unknown")]
    OutcomeUnknown,
    /// Too many commands are waiting. Nothing was done.
    #[error("too many commands are waiting")]
    Busy,
    /// This node is shutting down. Nothing was done.
    #[error("the node is shutting down")]
    Stopped,
    /// The command is larger than any command may be. Nothing was done, and retrying is useless.
    #[error("the command is too large")]
    TooLarge,
    /// The group does not have the partition any more. Nothing was done.
    #[error("the partition has moved to another group")]
    Moved,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::queue::{Lane, fair_queue};
    use std::time::Duration;

    /// Returns a batch's number of commands and the milliseconds until it leaves, if commands arrive at these
    /// times.
    async fn gather_with_arrivals(arrivals: &[u64], linger: Option<(usize, u64)>) -> (usize, u128) {
        let (sender, mut receiver) = fair_queue();
        let started_at = Instant::now();
        let at = |ms| started_at + Duration::from_millis(ms);
        let arrive = async {
            for ms in arrivals.iter().copied() {
                tokio::time::sleep_until(at(ms)).await;
                let reply = oneshot::channel().0;
                let submission = Submission { commands: vec![Bytes::new()], is_forwarded: false, reply };
                assert!(sender.push(Lane::Nodes, submission).is_ok());
            }
        };
        let gather = async {
            let mut batch = CommandBatch::default();
            batch.push(receiver.next().await);
            assert!(batch.gather(&mut receiver, linger.map(|(count, ms)| (count, at(ms)))).await.is_none());
            (batch.command_count, started_at.elapsed().as_millis())
        };
        let ((), result) = tokio::join!(arrive, gather);
        result
    }

    #[tokio::test(start_paused = true)]
    async fn command_batch_waits_until_expected_count_or_deadline() {
        assert_eq!(gather_with_arrivals(&[0, 1, 2, 3], None).await, (1, 0));
        assert_eq!(gather_with_arrivals(&[0, 1, 2, 3], Some((3, 4))).await, (3, 2));
        assert_eq!(gather_with_arrivals(&[0, 1, 2, 3], Some((9, 4))).await, (4, 4));
    }

    #[test]
    fn batch_replies_only_to_callers_whose_commands_were_executed() {
        let mut batch = CommandBatch::default();
        let mut responses = [1, 3, 1].map(|count| {
            let (reply, response) = oneshot::channel();
            batch.push(Submission { commands: vec![Bytes::new(); count], is_forwarded: count > 1, reply });
            response
        });
        batch.respond(BatchResults { index: 7, results: vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")] });
        assert_eq!(batch.all_commands().len(), 1, "the last submission has no result and stays queued");
        let results = |response: &mut oneshot::Receiver<BatchResponse>| response.try_recv().unwrap().unwrap().results;
        assert_eq!(results(&mut responses[0]), ["a"]);
        assert_eq!(results(&mut responses[1]), ["b"], "its sender sends the other two again");
        batch.fail(SubmitError::OutcomeUnknown);
        assert_eq!(responses[2].try_recv().unwrap().unwrap_err(), SubmitError::OutcomeUnknown);
    }
}
