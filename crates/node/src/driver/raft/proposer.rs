//! Sends commands to a group's leader in batches.
//!
//! Commands that arrive while a batch is being sent form the next one. Under load, hundreds of commands share one log
//! entry, one round trip and one sync. The content of commands is opaque here.

use crate::driver::raft::clocks::Clocks;
use crate::driver::raft::queue::{Entrance, Exit, Lane, Refused, queue};
use crate::world::World;
use bytes::Bytes;
use consensus::{Group, ProposeError};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::Defect;
use machine::entry::Entry;
use machine::evaluate::Prepare;
use model::codec::{decode, encode};
use model::{GroupId, NodeId, TenantId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{FRAME_BYTES_MAX, LinkError, Service};

/// With at least this many callers, the leader waits for those that were just answered: they are about to send again.
/// Every entry costs three syncs and a dozen messages, whatever it contains.
const SIBLINGS_MIN: usize = 4;
/// The maximum time of this wait. It is never longer than the previous entry took.
const LINGER_MAX: Duration = Duration::from_millis(4);
/// The number of batches that a node sends to another leader at once. They share the leader's next entry.
const SENT_MAX: usize = 8;
/// An entry takes no more commands once it has this many.
const BATCH_COMMANDS_MAX: usize = 512;
/// An entry takes no more commands once they have this many bytes.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The largest size in bytes of one command, and of all commands in an entry. The rest is reserved for the entry's own
/// fields.
pub const COMMAND_BYTES_MAX: usize = consensus::COMMAND_BYTES_MAX - 64 * 1024;
/// The largest size in bytes of the results in an answer to another node. The rest is reserved for the frame's own
/// fields.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;
/// The time that a batch looks for a leader before it fails.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// The time that a remote leader has to answer.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The pause before the leader is looked up again. A change of leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The reason why a command was not carried out, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeFailed {
    /// No leader could be reached in time. Nothing was done.
    #[error("no leader could be reached in time")]
    NoLeader,
    /// The connection to the leader was lost. The command may or may not have been carried out.
    #[error("the leader was lost on the way: the outcome is unknown")]
    Unknown,
    /// Too many commands are waiting. Nothing was done.
    #[error("too many commands are waiting")]
    Busy,
    /// This node is shutting down. Nothing was done.
    #[error("the node is shutting down")]
    Stopped,
    /// The command is larger than any command may be. Nothing was done, and retrying is useless.
    #[error("the command is too large")]
    TooLarge,
}

/// Commands that another node forwards to the leader.
#[derive(Serialize, Deserialize)]
pub struct Forwarded {
    /// The group that the commands are for.
    pub group: GroupId,
    commands: Vec<Bytes>,
}

impl Forwarded {
    /// Decodes the request of another node, or returns `None` if it is invalid.
    pub fn decode(request: &[u8]) -> Option<Self> {
        decode(request).ok().filter(|forwarded: &Self| forwarded.commands.len() <= BATCH_COMMANDS_MAX)
    }
}

/// The log index of commands that were carried out, and one result for each.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Placed {
    index: u64,
    results: Vec<Bytes>,
}

/// The outcome of several commands, also as sent between nodes.
type Answer = Result<Placed, ProposeFailed>;

/// A command that was carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The log index of its entry. A node that has applied this entry has the command's effects.
    pub index: u64,
    /// The state machine's answer. It is empty if it was too large to be sent between nodes.
    pub result: Bytes,
}

/// A queued batch: commands that are answered together. It contains one command of this node, or those that another
/// node forwarded.
struct PendingCommands {
    commands: Vec<Bytes>,
    /// Whether another node forwarded the commands. If the leader is not here, that node looks for it again.
    is_forwarded: bool,
    reply: oneshot::Sender<Answer>,
}

impl PendingCommands {
    fn size_bytes(&self) -> usize {
        self.commands.iter().map(Bytes::len).sum()
    }
}

/// The handle for sending commands to one group's leader.
#[derive(Clone)]
pub struct Proposer {
    queue: Entrance<PendingCommands>,
}

impl Proposer {
    /// Starts the batch sender in `tasks`.
    pub fn start(sender: BatchSender, tasks: &mut JoinSet<()>) -> Self {
        let (queue, waiting) = queue();
        tasks.spawn(sender.run(waiting));
        Self { queue }
    }

    /// Carries out a command, and returns the state machine's answer. Commands of a tenant wait behind its own ones only.
    pub async fn propose(&self, tenant: TenantId, command: Bytes) -> Result<Done, ProposeFailed> {
        // In a batch, an oversized command would make the others fail too.
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeFailed::TooLarge);
        }
        let Placed { index, results } = self.carry(vec![command], Lane::Tenant(tenant)).await?;
        let result = results.into_iter().next().ok_or(ProposeFailed::Unknown)?;
        Ok(Done { index, result })
    }

    async fn carry(&self, commands: Vec<Bytes>, from: Lane) -> Answer {
        let (reply, answer) = oneshot::channel();
        let pending = PendingCommands { commands, is_forwarded: from == Lane::Nodes, reply };
        self.queue.push(from, pending).map_err(|refused| match refused {
            Refused::Full => ProposeFailed::Busy,
            Refused::Closed => ProposeFailed::Stopped,
        })?;
        // The batch sender has ended. It may have sent the commands already.
        answer.await.unwrap_or(Err(ProposeFailed::Unknown))
    }

    /// Carries out commands that another node forwarded, if this node leads. They share entries with this node's own.
    pub async fn answer_forwarded(&self, group: &Group, forwarded: Forwarded) -> Bytes {
        let answer = if group.is_leader() {
            self.carry(forwarded.commands, Lane::Nodes).await
        } else {
            Err(ProposeFailed::NoLeader)
        };
        encode(&answer.map(|placed| Placed { results: fitting(placed.results), ..placed })).into()
    }
}

/// Replaces the largest results by empty ones until the answer fits into a frame, so that the small ones still arrive.
fn fitting(mut results: Vec<Bytes>) -> Vec<Bytes> {
    let mut size_bytes: usize = results.iter().map(Bytes::len).sum();
    while size_bytes > ANSWER_BYTES_MAX
        && let Some(largest) = results.iter_mut().max_by_key(|result| result.len())
    {
        size_bytes -= std::mem::take(largest).len();
    }
    results
}

/// Returns the outcome of commands whose leader did not answer. Only if it was unreachable, or refused the call, is it
/// certain that nothing was done.
const fn unanswered(error: &LinkError) -> ProposeFailed {
    match error {
        LinkError::Unreachable(_) | LinkError::Refused(_) => ProposeFailed::NoLeader,
        LinkError::Timeout(_) | LinkError::Closed(_) | LinkError::TooLarge { .. } => ProposeFailed::Unknown,
    }
}

/// The queued batches that share one log entry.
#[derive(Default)]
struct Batch {
    pending: Vec<PendingCommands>,
    commands: usize,
    size_bytes: usize,
}

impl Batch {
    fn push(&mut self, pending: PendingCommands) {
        self.commands += pending.commands.len();
        self.size_bytes += pending.size_bytes();
        self.pending.push(pending);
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
    fn all(&self) -> Vec<Bytes> {
        self.pending.iter().flat_map(|pending| &pending.commands).cloned().collect()
    }

    /// Returns forwarded commands to the node that sent them. Only that node knows how long its callers wait.
    fn return_forwarded(&mut self) {
        for pending in self.pending.extract_if(.., |pending| pending.is_forwarded) {
            let _ = pending.reply.send(Err(ProposeFailed::NoLeader));
        }
    }

    /// Answers the callers whose commands were carried out. Those may be the first ones only. A node that forwarded
    /// several commands gets the results so far, and sends the others again. Callers that have gone away are ignored,
    /// since their commands are unaffected.
    fn answer(&mut self, placed: Placed) {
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
    fn fail(self, failed: ProposeFailed) {
        for pending in self.pending {
            let _ = pending.reply.send(Err(failed));
        }
    }
}

/// Waits until the batch has as many commands as expected, or the time is over. Returns the queued batch that did not fit.
async fn linger(
    batch: &mut Batch,
    waiting: &mut Exit<PendingCommands>,
    expected: usize,
    until: Instant,
) -> Option<PendingCommands> {
    while !batch.is_full() && batch.commands < expected {
        match tokio::time::timeout_at(until, waiting.next()).await {
            Ok(next) if batch.has_room_for(&next) => batch.push(next),
            Ok(next) => return Some(next),
            Err(_) => break,
        }
    }
    None
}

/// The batch sender of one group.
pub struct BatchSender {
    /// The group.
    pub group: Group,
    /// The group's id.
    pub id: GroupId,
    /// The group's state machine, which prepares log entries.
    pub machine: Arc<dyn Prepare>,
    /// This node.
    pub local: NodeId,
    /// The other nodes that apply the group's entries.
    pub others: Vec<NodeId>,
    /// The agreed time, and the entry formats that other nodes can read.
    pub clocks: Arc<Clocks>,
    /// The environment: clock, randomness, disk and network.
    pub world: World,
    /// **For tests only.** A planted defect.
    pub defect: Option<Defect>,
}

impl BatchSender {
    /// Sends batches. A leader proposes one at a time, and commands that arrive meanwhile form the next one. Other nodes
    /// do not wait for the leader's answer, so that their commands are there when the next entry begins.
    async fn run(self, mut waiting: Exit<PendingCommands>) {
        let mut sent = FuturesUnordered::new();
        // The number of commands in the previous batch, and the time at which it was sent.
        let (mut answered, mut sent_at) = (0, Instant::now());
        // The number of callers when that batch ended, and the time until which they are waited for.
        let mut expected = (0, sent_at);
        // The queued batch that did not fit into the previous entry.
        let mut next = None;
        loop {
            let is_leader = self.group.leader() == Some(self.local);
            if sent.len() >= if is_leader { 1 } else { SENT_MAX } {
                sent.next().await;
                let queued = waiting.sum(|pending| pending.commands.len());
                expected = (answered + queued, Instant::now() + sent_at.elapsed().min(LINGER_MAX));
                continue;
            }
            let first = match next.take() {
                Some(first) => first,
                None => tokio::select! {
                    biased;
                    Some(()) = sent.next() => continue,
                    first = waiting.next() => first,
                },
            };
            if !is_leader && (answered > 1 || !sent.is_empty()) {
                // Requests that have arrived already get as far as the queue, and share one call.
                tokio::task::yield_now().await;
            }
            let mut batch = Batch::default();
            batch.push(first);
            while !batch.is_full() && next.is_none() {
                match waiting.try_next() {
                    Some(more) if batch.has_room_for(&more) => batch.push(more),
                    Some(more) => next = Some(more),
                    None => break,
                }
            }
            if is_leader && expected.0 >= SIBLINGS_MIN && Instant::now() < expected.1 && next.is_none() {
                next = linger(&mut batch, &mut waiting, expected.0, expected.1).await;
            }
            (answered, sent_at) = (batch.commands, Instant::now());
            sent.push(self.deliver(batch));
        }
    }

    /// Sends a batch to the leader. Looks for a leader until [`LEADER_WAIT`] is over.
    async fn deliver(&self, mut batch: Batch) {
        let deadline = Instant::now() + LEADER_WAIT;
        let mut changes = self.group.changes();
        loop {
            let leader = self.group.leader();
            if leader != Some(self.local) {
                batch.return_forwarded();
            }
            let commands = batch.all();
            if commands.is_empty() {
                return;
            }
            let attempt = match leader {
                Some(leader) if leader == self.local => self.propose_here(commands).await,
                Some(leader) => self.forward(leader, commands).await,
                None => Err(ProposeFailed::NoLeader),
            };
            match attempt {
                Ok(placed) if placed.results.is_empty() => return batch.fail(ProposeFailed::Unknown),
                Ok(placed) => batch.answer(placed),
                Err(ProposeFailed::NoLeader) if Instant::now() < deadline => {
                    let has_another = changes.wait_for(|pulse| pulse.leader != leader);
                    // A group that has stopped answers at once with an error, which must not end the pause.
                    tokio::select! {
                        biased;
                        Ok(_) = has_another => {}
                        () = tokio::time::sleep(RETRY_PAUSE) => {}
                    }
                }
                Err(failed) => return batch.fail(failed),
            }
        }
    }

    /// Sends commands to a leader on another node. Gives up as soon as the group has a new leader.
    async fn forward(&self, leader: NodeId, commands: Vec<Bytes>) -> Answer {
        let request = encode(&Forwarded { group: self.id, commands });
        let call = self.world.link.call(leader, Service::Propose, request.into(), ANSWER_WAIT);
        tokio::pin!(call);
        let mut changes = self.group.changes();
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut call => break answer,
                changed = changes.changed() => {
                    if changed.is_err() || self.group.leader().is_some_and(|now| now != leader) {
                        return Err(ProposeFailed::Unknown);
                    }
                }
            }
        };
        match answer {
            Ok(bytes) => decode(&bytes).unwrap_or(Err(ProposeFailed::Unknown)),
            Err(error) => Err(unanswered(&error)),
        }
    }

    /// Carries out commands as the leader: all of them, or the first ones if their effects need several entries.
    async fn propose_here(&self, commands: Vec<Bytes>) -> Answer {
        self.clocks.asked().await;
        loop {
            let base = match self.defect {
                Some(Defect::BaseIgnored) => self.group.applied().unwrap_or(0),
                _ => self.group.settled().await.map_err(failed)?,
            };
            let mut nonce = [0; 16];
            self.world.entropy.fill(&mut nonce);
            let (wall_ms, edition) = (self.world.clock.wall_ms(), self.clocks.edition(&self.others));
            let entry = Entry { wall_ms, nonce, commands: commands.clone(), edition };
            let mut prepared = match self.machine.prepare(base, entry) {
                Ok(prepared) => prepared,
                Err(error) => {
                    // Only another node can lead the group. Nothing was proposed.
                    tracing::error!(group = %self.id, %error, "the disk failed: this node leaves the group");
                    self.group.shutdown().await;
                    return Err(ProposeFailed::NoLeader);
                }
            };
            let entry = std::mem::take(&mut prepared.entry);
            let applied = self.group.propose(entry.into()).await.map_err(failed)?;
            // Without results the entry has changed nothing, because another one came between.
            if let Some(results) = prepared.outcomes(&applied.result) {
                return Ok(Placed { index: applied.index, results });
            }
        }
    }
}

const fn failed(error: ProposeError) -> ProposeFailed {
    match error {
        ProposeError::NotLeader { .. } => ProposeFailed::NoLeader,
        ProposeError::TooLarge { .. } => ProposeFailed::TooLarge,
        ProposeError::Unknown | ProposeError::Stopped => ProposeFailed::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_answered_as_far_as_their_commands_were_carried_out() {
        let mut batch = Batch::default();
        let mut answers = [1, 3, 1].map(|count| {
            let (reply, answer) = oneshot::channel();
            batch.push(PendingCommands { commands: vec![Bytes::new(); count], is_forwarded: count > 1, reply });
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

    #[test]
    fn only_who_was_not_reached_or_refused_has_certainly_done_nothing() {
        let node = NodeId::new(1);
        let all = [
            (LinkError::Unreachable(node), ProposeFailed::NoLeader),
            (LinkError::Refused(node), ProposeFailed::NoLeader),
            (LinkError::Timeout(node), ProposeFailed::Unknown),
            (LinkError::Closed(node), ProposeFailed::Unknown),
            (LinkError::TooLarge { size_bytes: 1 }, ProposeFailed::Unknown),
        ];
        for (error, expect) in all {
            assert_eq!(unanswered(&error), expect, "{error}");
        }
    }

    #[test]
    fn a_result_that_is_too_large_is_left_out_alone() {
        let result = |size_bytes: usize| Bytes::from(vec![7; size_bytes]);
        let sizes = |results: Vec<Bytes>| results.iter().map(Bytes::len).collect::<Vec<_>>();
        let third = ANSWER_BYTES_MAX / 3;
        assert_eq!(sizes(fitting(vec![result(9), result(third), result(3)])), [9, third, 3]);
        assert_eq!(sizes(fitting(vec![result(9), result(ANSWER_BYTES_MAX), result(3)])), [9, 0, 3]);
        let many = vec![result(third), result(third + 1), result(9), result(third), result(third)];
        assert_eq!(sizes(fitting(many)), [third, 0, 9, third, 0]);
    }
}
