//! The commands that share one log entry, and how long they wait for each other.

use crate::driver::raft::proposer::{COMMAND_BYTES_MAX, ProposeFailed};
use crate::driver::raft::queue::Exit;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// An entry takes no more commands once it has this many.
pub(super) const BATCH_COMMANDS_MAX: usize = 512;
/// An entry takes no more commands once they have this many bytes.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The time for which patient commands wait for a prompt one: on their node, and again on the leader.
const PATIENCE: Duration = Duration::from_millis(50);
/// The number of patient commands that are worth an entry of their own.
const PATIENT_MAX: usize = 16;

/// Whether a command may wait for others. The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Urgency {
    /// It goes into the next entry.
    Prompt,
    /// It joins an entry that is needed anyway, so that prompt commands seldom wait behind one of its own.
    Patient,
}

/// The log index of commands that were carried out, and one result for each.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Placed {
    pub(super) index: u64,
    pub(super) results: Vec<Bytes>,
}

/// The outcome of several commands, also as sent between nodes.
pub(super) type Answer = Result<Placed, ProposeFailed>;

/// A queued batch: commands that are answered together. It contains one command of this node, or those that another
/// node forwarded.
pub(super) struct PendingCommands {
    pub(super) commands: Vec<Bytes>,
    /// Whether another node forwarded the commands. If the leader is not here, that node looks for it again.
    pub(super) is_forwarded: bool,
    pub(super) urgency: Urgency,
    pub(super) reply: oneshot::Sender<Answer>,
}

impl PendingCommands {
    fn size_bytes(&self) -> usize {
        self.commands.iter().map(Bytes::len).sum()
    }

    /// Returns the number of commands that must not wait.
    pub(super) fn prompt(&self) -> usize {
        if self.urgency == Urgency::Prompt { self.commands.len() } else { 0 }
    }
}

/// The queued batches that share one log entry.
#[derive(Default)]
pub(super) struct Batch {
    pending: Vec<PendingCommands>,
    commands: usize,
    prompt: usize,
    size_bytes: usize,
}

impl Batch {
    pub(super) fn push(&mut self, pending: PendingCommands) {
        self.commands += pending.commands.len();
        self.prompt += pending.prompt();
        self.size_bytes += pending.size_bytes();
        self.pending.push(pending);
    }

    /// Returns the number of commands that must not wait.
    pub(super) fn prompt(&self) -> usize {
        self.prompt
    }

    pub(super) fn urgency(&self) -> Urgency {
        if self.prompt == 0 && self.commands < PATIENT_MAX { Urgency::Patient } else { Urgency::Prompt }
    }

    /// Adds what is queued, and waits for more while that is worth it: for a prompt command if all are patient, and for
    /// `siblings`, a number of prompt commands until a time. Returns the queued batch that did not fit.
    pub(super) async fn gather(
        &mut self,
        waiting: &mut Exit<PendingCommands>,
        siblings: Option<(usize, Instant)>,
    ) -> Option<PendingCommands> {
        let began = Instant::now();
        while !self.is_full() {
            let next = match waiting.try_next() {
                Some(next) => next,
                None => {
                    let until = match self.urgency() {
                        Urgency::Patient => began + PATIENCE,
                        Urgency::Prompt => siblings.filter(|(count, _)| self.prompt < *count)?.1,
                    };
                    // A timer that is over already would still wait for the next millisecond.
                    if Instant::now() >= until {
                        return None;
                    }
                    timeout_at(until, waiting.next()).await.ok()?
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
        self.commands >= BATCH_COMMANDS_MAX || self.size_bytes >= BATCH_BYTES_MAX
    }

    /// Returns whether a queued batch fits into the entry. One that is too large on its own gets an entry of its own,
    /// so that only its sender sees the failure.
    fn has_room_for(&self, pending: &PendingCommands) -> bool {
        self.pending.is_empty() || self.size_bytes.saturating_add(pending.size_bytes()) <= COMMAND_BYTES_MAX
    }

    /// Returns the commands of all queued batches, in order.
    pub(super) fn all(&self) -> Vec<Bytes> {
        self.pending.iter().flat_map(|pending| &pending.commands).cloned().collect()
    }

    /// Returns forwarded commands to the node that sent them. Only that node knows how long its callers wait.
    pub(super) fn return_forwarded(&mut self) {
        for pending in self.pending.extract_if(.., |pending| pending.is_forwarded) {
            let _ = pending.reply.send(Err(ProposeFailed::NoLeader));
        }
    }

    /// Answers the callers whose commands were carried out. Those may be the first ones only. A node that forwarded
    /// several commands gets the results so far, and sends the others again. Callers that have gone away are ignored,
    /// since their commands are unaffected.
    pub(super) fn answer(&mut self, placed: Placed) {
        let Placed { index, results } = placed;
        let mut results = results.into_iter();
        for pending in std::mem::take(&mut self.pending) {
            let results: Vec<Bytes> = results.by_ref().take(pending.commands.len()).collect();
            if results.is_empty() {
                self.pending.push(pending);
            } else {
                let _ = pending.reply.send(Ok(Placed { index, results }));
            }
        }
    }

    /// Tells all callers that their commands failed.
    pub(super) fn fail(self, failed: ProposeFailed) {
        for pending in self.pending {
            let _ = pending.reply.send(Err(failed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::raft::queue::{Lane, queue};
    use Urgency::{Patient, Prompt};

    /// Returns the number of commands in a batch and the milliseconds until it leaves, if commands arrive at these times.
    async fn gathered(arrivals: &[(u64, Urgency)], siblings: Option<(usize, u64)>) -> (usize, u128) {
        let ((entrance, mut waiting), began) = (queue(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        let arrive = async {
            for (ms, urgency) in arrivals.iter().copied() {
                tokio::time::sleep_until(at(ms)).await;
                let reply = oneshot::channel().0;
                let pending = PendingCommands { commands: vec![Bytes::new()], is_forwarded: false, urgency, reply };
                assert!(entrance.push(Lane::Nodes, pending).is_ok());
            }
        };
        let gather = async {
            let mut batch = Batch::default();
            batch.push(waiting.next().await);
            assert!(batch.gather(&mut waiting, siblings.map(|(count, ms)| (count, at(ms)))).await.is_none());
            (batch.commands, began.elapsed().as_millis())
        };
        let ((), gathered) = tokio::join!(arrive, gather);
        gathered
    }

    #[tokio::test(start_paused = true)]
    async fn patient_commands_wait_for_a_prompt_one_which_waits_for_none() {
        assert_eq!(gathered(&[(0, Prompt), (1, Patient)], None).await, (1, 0));
        assert_eq!(gathered(&[(0, Patient), (3, Patient), (7, Prompt), (8, Patient)], None).await, (3, 7));
        assert_eq!(gathered(&[(0, Patient), (49, Patient), (51, Prompt)], None).await, (2, 50));
        let many: Vec<_> = (0..20).map(|ms| (ms, Patient)).collect();
        assert_eq!(gathered(&many, None).await, (16, 15));
    }

    #[tokio::test(start_paused = true)]
    async fn siblings_are_waited_for_until_they_are_there_or_their_time_is_over() {
        let arrivals = [(0, Prompt), (1, Patient), (2, Prompt), (3, Prompt)];
        assert_eq!(gathered(&arrivals, Some((2, 4))).await, (3, 2));
        assert_eq!(gathered(&arrivals, Some((9, 4))).await, (4, 4));
    }

    #[test]
    fn callers_are_answered_as_far_as_their_commands_were_carried_out() {
        let mut batch = Batch::default();
        let mut answers = [1, 3, 1].map(|count| {
            let (reply, answer) = oneshot::channel();
            batch.push(PendingCommands {
                commands: vec![Bytes::new(); count],
                is_forwarded: count > 1,
                urgency: Urgency::Prompt,
                reply,
            });
            answer
        });
        batch.answer(Placed { index: 7, results: vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")] });
        assert_eq!(batch.all().len(), 1, "nothing is known of the last one, which is sent again");
        let results = |answer: &mut oneshot::Receiver<Answer>| answer.try_recv().unwrap().unwrap().results;
        assert_eq!(results(&mut answers[0]), ["a"]);
        assert_eq!(results(&mut answers[1]), ["b"], "its sender sends the other two again");
        batch.fail(ProposeFailed::Unknown);
        assert_eq!(answers[2].try_recv().unwrap().unwrap_err(), ProposeFailed::Unknown);
    }
}
