//! Sends commands to a group's leader in batches.
//!
//! Commands that arrive while a batch is being sent form the next one. Under load, hundreds of commands share one log
//! entry, one round trip and one sync. The content of commands is opaque here.
//!
//! Invariant: a command is sent again only if it has certainly not been executed. If its outcome is unknown, the caller
//! gets that error.

use super::batch::{BATCH_COMMANDS_MAX, Batch, COMMAND_BYTES_MAX, Executed, PendingCommands, ProposeFailed, Response};
use super::clocks::Clocks;
use super::queue::{Lane, Receiver, Refused, Sender, queue};
use crate::locate::Locator;
use crate::past::Past;
use crate::world::World;
use bytes::Bytes;
use consensus::{ProposeError, RaftGroup};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::compat::FeatureVersion;
use machine::control::ControlMachine;
use machine::log::entry::CommandEntry;
use machine::log::evaluate::PrepareEntry;
use machine::state::known_topology::KnownTopology;
use model::codec::{decode, encode};
use model::{GroupId, NodeId, RegionId, TenantId, Topology};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use transport::{FRAME_BYTES_MAX, LinkError, Service};

/// With at least this many callers, the leader lingers for those that just got a response: they are about to send
/// again. Every entry costs three syncs and a dozen messages, whatever it contains.
const LINGER_CALLERS_MIN: usize = 4;
/// The maximum time of this wait. It is never longer than the previous entry took.
const LINGER_MAX: Duration = Duration::from_millis(4);
/// The number of batches that a node sends to another leader at once. They share the leader's next entry.
const IN_FLIGHT_MAX: usize = 8;
/// The largest size in bytes of the results in a response to another node. 64 KiB remain for the frame's own fields.
const RESULTS_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;
/// The time that a batch looks for a leader before it fails.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a former leader has for its response. It is shorter than the election after a crash.
const HANDOVER_WAIT: Duration = Duration::from_millis(500);
/// The pause of an entry while a background copy falls behind the writes. After the last pause it is proposed anyway.
const CONGESTION_PAUSE: Duration = Duration::from_millis(5);
const CONGESTION_PAUSES_MAX: u32 = 120;
/// The pause before the leader is looked up again. A change of leader ends it early.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Commands that another node forwards to the leader.
#[derive(Debug, PartialEq)]
pub struct Forwarded {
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
        let with_suffix = |_| decode(request).map(|(group, commands, _): (_, _, u8)| (group, commands));
        let (group, commands): (_, Vec<Bytes>) = decode(request).or_else(with_suffix).ok()?;
        (commands.len() <= BATCH_COMMANDS_MAX).then_some(Self { group, commands })
    }
}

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
    queue: Sender<PendingCommands>,
}

impl Proposer {
    pub fn start(sender: BatchSender, tasks: &mut JoinSet<()>) -> Self {
        let (queue, waiting) = queue();
        tasks.spawn(sender.run(waiting));
        Self { queue }
    }

    /// Executes a command, and returns the state machine's response. It queues only behind commands of the same tenant.
    pub async fn propose(&self, tenant: TenantId, command: Bytes) -> Result<Done, ProposeFailed> {
        // In a batch, an oversized command would make the others fail too.
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeFailed::TooLarge);
        }
        let Executed { index, results } = self.submit(vec![command], Lane::Tenant(tenant)).await?;
        let result = results.into_iter().next().ok_or(ProposeFailed::Unknown)?;
        Ok(Done { index, result })
    }

    async fn submit(&self, commands: Vec<Bytes>, from: Lane) -> Response {
        let (reply, response) = oneshot::channel();
        let pending = PendingCommands { commands, is_forwarded: from == Lane::Nodes, reply };
        self.queue.push(from, pending).map_err(|refused| match refused {
            Refused::Full => ProposeFailed::Busy,
            Refused::Closed => ProposeFailed::Stopped,
        })?;
        // An error means that the batch sender has ended. It may have sent the commands already.
        response.await.unwrap_or(Err(ProposeFailed::Unknown))
    }

    /// Executes commands that another node forwarded, if this node leads. They share entries with this node's own.
    pub async fn serve_forwarded(&self, group: &RaftGroup, forwarded: Forwarded) -> Bytes {
        let response = if group.is_leader() {
            self.submit(forwarded.commands, Lane::Nodes).await
        } else {
            Err(ProposeFailed::NoLeader)
        };
        encode(&response.map(|executed| Executed { results: fit_to_frame(executed.results), ..executed })).into()
    }
}

/// Replaces the largest results by empty ones until the response fits into a frame, so that small ones arrive.
fn fit_to_frame(mut results: Vec<Bytes>) -> Vec<Bytes> {
    let mut size_bytes: usize = results.iter().map(Bytes::len).sum();
    while size_bytes > RESULTS_BYTES_MAX
        && let Some(largest) = results.iter_mut().max_by_key(|result| result.len())
    {
        size_bytes -= std::mem::take(largest).len();
    }
    results
}

/// Returns the outcome of commands whose leader did not respond. Only if it was unreachable, or refused the call, is it
/// certain that nothing was done.
const fn link_failure(error: &LinkError) -> ProposeFailed {
    match error {
        LinkError::Unreachable(_) | LinkError::Refused(_) => ProposeFailed::NoLeader,
        LinkError::Timeout(_) | LinkError::Closed(_) | LinkError::TooLarge { .. } => ProposeFailed::Unknown,
    }
}

pub struct BatchSender {
    pub group: RaftGroup,
    pub id: GroupId,
    /// The group's state machine, which prepares log entries.
    pub machine: Arc<dyn PrepareEntry>,
    /// The control plane. A group of a new or restored region has no feature version yet, and takes the cluster's.
    pub control: Arc<ControlMachine>,
    pub local: NodeId,
    /// The region of a data group; `None` for the control group.
    pub region: Option<RegionId>,
    pub known: KnownTopology,
    pub locator: Arc<Locator>,
    /// The agreed time, and the entry formats that other nodes can read.
    pub clocks: Arc<Clocks>,
    pub past: Arc<Past>,
    pub world: World,
    /// **For tests only.** A bug that a test plants.
    pub defect: model::PlantedDefect,
}

impl BatchSender {
    /// Sends batches. A leader proposes one at a time, and commands that arrive meanwhile form the next one. Other
    /// nodes do not wait for the leader's response, so that their commands are there when the next entry begins.
    async fn run(self, mut waiting: Receiver<PendingCommands>) {
        let mut in_flight = FuturesUnordered::new();
        // The number of commands in the previous batch, and the time at which it was sent.
        let mut last_count = 0;
        let mut sent_at = Instant::now();
        // The number of callers when that batch ended, and the time until which they are waited for.
        let mut expected = (0, sent_at);
        // The submission that did not fit into the previous entry.
        let mut next = None;
        loop {
            let is_leader = self.group.leader() == Some(self.local);
            // 1. Waits for a free slot. The callers of the last batch, and those queued, are expected in the next one.
            if in_flight.len() >= if is_leader { 1 } else { IN_FLIGHT_MAX } {
                in_flight.next().await;
                let queued = waiting.sum(|pending| pending.commands.len());
                expected = (last_count + queued, Instant::now() + sent_at.elapsed().min(LINGER_MAX));
                continue;
            }
            // 2. Waits for the first submission. Batches in flight advance only while they are polled, here and below.
            let first = match next.take() {
                Some(first) => first,
                None => tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    first = waiting.next() => first,
                },
            };
            if !is_leader && (last_count > 1 || !in_flight.is_empty()) {
                // Lets requests that have arrived already reach the queue, so that they share one call.
                tokio::task::yield_now().await;
            }
            // 3. Adds what is queued, and sends the batch. A busy leader first lingers for the expected callers.
            let mut batch = Batch::default();
            batch.push(first);
            {
                let linger = Some(expected).filter(|(count, _)| is_leader && *count >= LINGER_CALLERS_MIN);
                let mut gathering = pin!(batch.gather(&mut waiting, linger));
                next = loop {
                    tokio::select! {
                        biased;
                        left = &mut gathering => break left,
                        Some(()) = in_flight.next() => {}
                    }
                };
            }
            last_count = batch.count();
            sent_at = Instant::now();
            in_flight.push(self.deliver(batch));
        }
    }

    /// Sends a batch to the leader. Looks for a leader until [`LEADER_WAIT`] is over.
    async fn deliver(&self, mut batch: Batch) {
        let deadline = Instant::now() + LEADER_WAIT;
        let mut changes = self.group.watch_leadership();
        let mut has_failed = false;
        loop {
            let leader = self.group.leader();
            // Commands that other nodes forwarded are not forwarded again: they go back with `NoLeader`.
            if leader != Some(self.local) {
                batch.return_forwarded();
            }
            let commands = batch.all();
            if commands.is_empty() {
                return;
            }
            let attempt = match leader {
                Some(leader) if leader == self.local => self.propose_here(commands).await,
                _ if self.must_search(has_failed) => self.search_and_forward(leader, commands).await,
                Some(leader) => self.forward(leader, commands).await,
                None => Err(ProposeFailed::NoLeader),
            };
            match attempt {
                Ok(executed) if executed.results.is_empty() => return batch.fail(ProposeFailed::Unknown),
                // Commands without a result stay in the batch for the next pass. The loop ends when none is left.
                Ok(executed) => batch.respond(executed),
                Err(ProposeFailed::NoLeader) if Instant::now() < deadline => {
                    has_failed = true;
                    let leader_changed = changes.wait_for(|pulse| pulse.leader != leader);
                    // A group that has stopped responds at once with an error, which must not end the pause.
                    tokio::select! {
                        biased;
                        Ok(_) = leader_changed => {}
                        () = tokio::time::sleep(RETRY_PAUSE) => {}
                    }
                }
                Err(failed) => return batch.fail(failed),
            }
        }
    }

    /// Returns whether this node may not hear of the leader, because it has no replica or was removed.
    fn must_search(&self, has_failed: bool) -> bool {
        self.region.is_some() && self.known.with(Topology::is_adopted) && (has_failed || !self.group.has_live_leader())
    }

    /// Asks the other nodes for the leader, and sends it commands. `known` is the leader that this node knows.
    async fn search_and_forward(&self, known: Option<NodeId>, commands: Vec<Bytes>) -> Response {
        let mut changes = self.group.watch_leadership();
        let found = tokio::select! {
            biased;
            true = async { changes.wait_for(|pulse| pulse.leader != known).await.is_ok() } => None,
            found = self.locator.find(self.id) => found,
        };
        let leader = found.filter(|holder| holder.is_leader).ok_or(ProposeFailed::NoLeader)?.node;
        let response = tokio::select! {
            biased;
            response = self.forward(leader, commands) => response,
            () = self.locator.lost(self.id, leader) => Err(ProposeFailed::Unknown),
        };
        if response.is_err() {
            self.locator.forget(self.id).await;
        }
        response
    }

    /// Sends commands to a leader on another node. Gives up soon after the group has a new leader.
    async fn forward(&self, leader: NodeId, commands: Vec<Bytes>) -> Response {
        let request = Forwarded { group: self.id, commands }.encode();
        let call = self.world.link.call(leader, Service::Propose, request.into(), RESPONSE_TIMEOUT);
        tokio::pin!(call);
        let mut changes = self.group.watch_leadership();
        let deadline = Instant::now() + HANDOVER_WAIT;
        let response = loop {
            tokio::select! {
                biased;
                response = &mut call => break response,
                changed = changes.changed() => {
                    if changed.is_err() || self.group.leader().is_some_and(|now| now != leader) {
                        // A leader that has handed over still responds, and knows the outcome.
                        break timeout_at(deadline, call).await.map_err(|_| ProposeFailed::Unknown)?;
                    }
                }
            }
        };
        match response {
            Ok(bytes) => decode(&bytes).unwrap_or(Err(ProposeFailed::Unknown)),
            Err(error) => Err(link_failure(&error)),
        }
    }

    /// Returns the feature version of the next entry: the newest that all nodes have reported, or the cluster's if that
    /// is newer. The group must have applied its whole log.
    fn edition(&self) -> FeatureVersion {
        let control = self.control.control();
        // A cluster without session keys is being created, so it has no nodes of earlier releases. Waiting for all
        // nodes to say so would refuse the first requests.
        if self.region.is_none() && control.session_keys.is_empty() {
            return FeatureVersion::NEWEST;
        }
        self.known.with(|topology| self.clocks.edition_in(topology, self.local)).max(control.feature_version)
    }

    /// Executes commands as the leader: all of them, or the first ones if their effects need several entries.
    async fn propose_here(&self, commands: Vec<Bytes>) -> Response {
        // The entry carries this node's time, which may be wrong until the other nodes' clocks have been polled.
        self.clocks.asked().await;
        if !self.past.is_clear(self.id) {
            tokio::time::timeout(LEADER_WAIT, self.past.cleared(self.id)).await.map_err(|_| ProposeFailed::NoLeader)?;
        }
        for _ in 0..CONGESTION_PAUSES_MAX {
            if !self.machine.is_congested() {
                break;
            }
            tokio::time::sleep(CONGESTION_PAUSE).await;
        }
        loop {
            // The log index of the state on which the commands are evaluated: `settled` waits until all is applied.
            let base = match self.defect.has(machine::defects::BASE_IGNORED) {
                true => self.group.applied_index().unwrap_or(0),
                _ => self.group.wait_log_applied().await.map_err(failed)?,
            };
            let mut nonce = [0; 16];
            self.world.entropy.fill(&mut nonce);
            let wall_ms = self.world.clock.wall_ms();
            let entry = CommandEntry { wall_ms, nonce, commands: commands.clone(), feature_version: self.edition() };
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
            // No results: another entry was committed after `base`, so this one had no effect. Evaluate again.
            if let Some(results) = prepared.into_outcomes(&applied.result) {
                return Ok(Executed { index: applied.index, results });
            }
        }
    }
}

const fn failed(error: ProposeError) -> ProposeFailed {
    match error {
        ProposeError::NotLeader { .. } => ProposeFailed::NoLeader,
        ProposeError::TooLarge { .. } => ProposeFailed::TooLarge,
        ProposeError::OutcomeUnknown | ProposeError::Stopped => ProposeFailed::Unknown,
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

    // Invariant (order): A command that was sent to a leader and got no response is never sent again.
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
            assert_eq!(link_failure(&error), expect, "{error}");
        }
    }

    #[test]
    fn a_result_that_is_too_large_is_left_out_alone() {
        let result = |size_bytes: usize| Bytes::from(vec![7; size_bytes]);
        let sizes = |results: Vec<Bytes>| results.iter().map(Bytes::len).collect::<Vec<_>>();
        let third = RESULTS_BYTES_MAX / 3;
        assert_eq!(sizes(fit_to_frame(vec![result(9), result(third), result(3)])), [9, third, 3]);
        assert_eq!(sizes(fit_to_frame(vec![result(9), result(RESULTS_BYTES_MAX), result(3)])), [9, 0, 3]);
        let many = vec![result(third), result(third + 1), result(9), result(third), result(third)];
        assert_eq!(sizes(fit_to_frame(many)), [third, 0, 9, third, 0]);
    }
}
