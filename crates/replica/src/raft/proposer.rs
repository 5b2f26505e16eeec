//! Sends commands to a group's leader in batches.
//!
//! Commands that arrive while a batch is being sent form the next one. Under load, hundreds of commands share one log
//! entry, one round trip and one sync. The content of commands is opaque here.

use super::batch::{Answer, BATCH_COMMANDS_MAX, Batch, COMMAND_BYTES_MAX, PendingCommands, Placed, ProposeFailed};
use super::clocks::Clocks;
use super::queue::{Entrance, Exit, Lane, Refused, queue};
use crate::world::World;
use bytes::Bytes;
use consensus::{Group, ProposeError};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::Defect;
use machine::control::ControlMachine;
use machine::entry::Entry;
use machine::evaluate::Prepare;
use model::codec::{decode, encode};
use model::{GroupId, NodeId, TenantId};
use std::pin::pin;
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
/// The largest size in bytes of the results in a response to another node. The rest is reserved for the frame's own
/// fields.
const ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;
/// The time that a batch looks for a leader before it fails.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// The time that a remote leader has to respond.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The pause before the leader is looked up again. A change of leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Commands that another node forwards to the leader.
#[derive(Debug, PartialEq)]
pub struct Forwarded {
    /// The group that the commands are for.
    pub group: GroupId,
    commands: Vec<Bytes>,
}

impl Forwarded {
    fn encode(&self) -> Vec<u8> {
        encode(&(self.group, &self.commands))
    }

    /// Decodes the request of another node, or returns `None` if it is invalid.
    pub fn decode(request: &[u8]) -> Option<Self> {
        // The second release adds a byte to commands that may wait.
        let marked = |_| decode(request).map(|(group, commands, _): (_, _, u8)| (group, commands));
        let (group, commands): (_, Vec<Bytes>) = decode(request).or_else(marked).ok()?;
        (commands.len() <= BATCH_COMMANDS_MAX).then_some(Self { group, commands })
    }
}

/// A command that was carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// The log index of its entry. A node that has applied this entry has the command's effects.
    pub index: u64,
    /// The state machine's response. It is empty if it was too large to be sent between nodes.
    pub result: Bytes,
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

    /// Carries out a command, and returns the state machine's response. Commands of a tenant wait behind its own ones
    /// only.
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

/// Replaces the largest results by empty ones until the response fits into a frame, so that small ones arrive.
fn fitting(mut results: Vec<Bytes>) -> Vec<Bytes> {
    let mut size_bytes: usize = results.iter().map(Bytes::len).sum();
    while size_bytes > ANSWER_BYTES_MAX
        && let Some(largest) = results.iter_mut().max_by_key(|result| result.len())
    {
        size_bytes -= std::mem::take(largest).len();
    }
    results
}

/// Returns the outcome of commands whose leader did not respond. Only if it was unreachable, or refused the call, is it
/// certain that nothing was done.
const fn unanswered(error: &LinkError) -> ProposeFailed {
    match error {
        LinkError::Unreachable(_) | LinkError::Refused(_) => ProposeFailed::NoLeader,
        LinkError::Timeout(_) | LinkError::Closed(_) | LinkError::TooLarge { .. } => ProposeFailed::Unknown,
    }
}

/// The batch sender of one group.
pub struct BatchSender {
    pub group: Group,
    /// The group's id.
    pub id: GroupId,
    /// The group's state machine, which prepares log entries.
    pub machine: Arc<dyn Prepare>,
    /// The control plane. A group of a region that starts anew has no edition of its own yet, and takes the cluster's.
    pub control: Arc<ControlMachine>,
    /// This node.
    pub local: NodeId,
    /// The other nodes that apply the group's entries.
    pub others: Vec<NodeId>,
    /// The agreed time, and the entry formats that other nodes can read.
    pub clocks: Arc<Clocks>,
    /// The environment: clock, randomness, disk and network.
    pub world: World,
    /// **For tests only.** A planted defect.
    pub defect: model::Planted,
}

impl BatchSender {
    /// Sends batches. A leader proposes one at a time, and commands that arrive meanwhile form the next one. Other
    /// nodes do not wait for the leader's response, so that their commands are there when the next entry begins.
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
            {
                let siblings = Some(expected).filter(|(count, _)| is_leader && *count >= SIBLINGS_MIN);
                let mut gathering = pin!(batch.gather(&mut waiting, siblings));
                next = loop {
                    tokio::select! {
                        biased;
                        left = &mut gathering => break left,
                        Some(()) = sent.next() => {}
                    }
                };
            }
            (answered, sent_at) = (batch.count(), Instant::now());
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
        let request = Forwarded { group: self.id, commands }.encode();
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
            let base = match self.defect.has(Defect::BaseIgnored) {
                true => self.group.applied().unwrap_or(0),
                _ => self.group.settled().await.map_err(failed)?,
            };
            let mut nonce = [0; 16];
            self.world.entropy.fill(&mut nonce);
            let wall_ms = self.world.clock.wall_ms();
            let edition = self.clocks.edition(&self.others).max(self.control.control().edition);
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
    fn commands_are_forwarded_as_by_both_releases() {
        let forwarded = Forwarded { group: GroupId::new(5), commands: vec!["ab".into()] };
        assert_eq!(forwarded.encode(), [1, 5, 1, 2, b'a', b'b']);
        for request in [&[1, 5, 1, 2, b'a', b'b'][..], &[1, 5, 1, 2, b'a', b'b', 1]] {
            assert_eq!(Forwarded::decode(request).as_ref(), Some(&forwarded));
        }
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
