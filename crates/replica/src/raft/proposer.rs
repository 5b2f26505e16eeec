//! Sends commands to a group's leader in batches.
//!
//! Commands that arrive while a batch is being sent form the next one. Under load, hundreds of commands share one log
//! entry, one round trip and one sync. The content of commands is opaque here.
//!
//! Invariant: a command is sent again only if it has certainly not been executed. If its outcome is unknown, the caller
//! gets that error.

use super::batch::{
    BATCH_COMMANDS_MAX, BatchResponse, BatchResults, COMMAND_BYTES_MAX, CommandBatch, Submission, SubmitError,
};
use super::clocks::ClusterClock;
use super::queue::{EnqueueError, Lane, QueueReceiver, QueueSender, fair_queue};
use crate::locate::GroupLocator;
use crate::rollback_check::RollbackCheck;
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
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a former leader has for its response. It is shorter than the election after a crash.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause of an entry while a background copy falls behind the writes. After the last pause it is proposed anyway.
const CONGESTION_PAUSE: Duration = Duration::from_millis(5);
const CONGESTION_PAUSES_MAX: u32 = 120;
/// The pause before the leader is looked up again. A change of leader ends it early.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Commands that another node forwards to the leader.
#[derive(Debug, PartialEq)]
pub struct ForwardedCommands {
    pub group: GroupId,
    commands: Vec<Bytes>,
}

impl ForwardedCommands {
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
pub struct CommandResult {
    /// The log index of its entry. A node that has applied this entry has the command's effects.
    pub index: u64,
    /// The state machine's response. It is empty if it was too large to be sent between nodes.
    pub result: Bytes,
}

/// The handle for sending commands to one group's leader.
#[derive(Clone)]
pub struct Proposer {
    queue: QueueSender<Submission>,
}

impl Proposer {
    pub fn start(sender: BatchSender, tasks: &mut JoinSet<()>) -> Self {
        let (queue, receiver) = fair_queue();
        tasks.spawn(sender.run(receiver));
        Self { queue }
    }

    /// Executes a command, and returns the state machine's response. It queues only behind commands of the same tenant.
    pub async fn propose(&self, tenant: TenantId, command: Bytes) -> Result<CommandResult, SubmitError> {
        // In a batch, an oversized command would make the others fail too.
        if command.len() > COMMAND_BYTES_MAX {
            return Err(SubmitError::TooLarge);
        }
        let BatchResults { index, results } = self.submit(vec![command], Lane::Tenant(tenant)).await?;
        let result = results.into_iter().next().ok_or(SubmitError::OutcomeUnknown)?;
        Ok(CommandResult { index, result })
    }

    async fn submit(&self, commands: Vec<Bytes>, lane: Lane) -> BatchResponse {
        let (reply, response) = oneshot::channel();
        let submission = Submission { commands, is_forwarded: lane == Lane::Nodes, reply };
        self.queue.push(lane, submission).map_err(|error| match error {
            EnqueueError::Full => SubmitError::Busy,
            EnqueueError::Closed => SubmitError::Stopped,
        })?;
        // An error means that the batch sender has ended. It may have sent the commands already.
        response.await.unwrap_or(Err(SubmitError::OutcomeUnknown))
    }

    /// Executes commands that another node forwarded, if this node leads. They share entries with this node's own.
    pub async fn serve_forwarded(&self, group: &RaftGroup, forwarded: ForwardedCommands) -> Bytes {
        let response = if group.is_leader() {
            self.submit(forwarded.commands, Lane::Nodes).await
        } else {
            Err(SubmitError::NoLeader)
        };
        encode(&response.map(|executed| BatchResults { results: fit_to_frame(executed.results), ..executed })).into()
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
const fn classify_link_error(error: &LinkError) -> SubmitError {
    match error {
        LinkError::Unreachable(_) | LinkError::Refused(_) => SubmitError::NoLeader,
        LinkError::Timeout(_) | LinkError::Closed(_) | LinkError::TooLarge { .. } => SubmitError::OutcomeUnknown,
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
    pub known_topology: KnownTopology,
    pub locator: Arc<GroupLocator>,
    /// The agreed time, and the entry formats that other nodes can read.
    pub clocks: Arc<ClusterClock>,
    pub rollback_check: Arc<RollbackCheck>,
    pub world: World,
    /// **For tests only.** A bug that a test plants.
    pub defect: model::PlantedDefect,
}

impl BatchSender {
    /// Sends batches. A leader proposes one at a time, and commands that arrive meanwhile form the next one. Other
    /// nodes do not wait for the leader's response, so that their commands are there when the next entry begins.
    async fn run(self, mut receiver: QueueReceiver<Submission>) {
        let mut in_flight = FuturesUnordered::new();
        // The number of commands in the previous batch, and the time at which it was sent.
        let mut last_count = 0;
        let mut sent_at = Instant::now();
        // The number of callers when that batch ended, and the time until which they are waited for.
        let mut expected = (0, sent_at);
        // The submission that did not fit into the previous entry.
        let mut carried_over = None;
        loop {
            let is_leader = self.group.leader() == Some(self.local);
            // 1. Waits for a free slot. The callers of the last batch, and those queued, are expected in the next one.
            if in_flight.len() >= if is_leader { 1 } else { IN_FLIGHT_MAX } {
                in_flight.next().await;
                let queued = receiver.total_weight(|submission| submission.commands.len());
                expected = (last_count + queued, Instant::now() + sent_at.elapsed().min(LINGER_MAX));
                continue;
            }
            // 2. Waits for the first submission. Batches in flight advance only while they are polled, here and below.
            let first = match carried_over.take() {
                Some(first) => first,
                None => tokio::select! {
                    biased;
                    Some(()) = in_flight.next() => continue,
                    first = receiver.next() => first,
                },
            };
            if !is_leader && (last_count > 1 || !in_flight.is_empty()) {
                // Lets requests that have arrived already reach the queue, so that they share one call.
                tokio::task::yield_now().await;
            }
            // 3. Adds what is queued, and sends the batch. A busy leader first lingers for the expected callers.
            let mut batch = CommandBatch::default();
            batch.push(first);
            {
                let linger = Some(expected).filter(|(count, _)| is_leader && *count >= LINGER_CALLERS_MIN);
                let mut gathering = pin!(batch.gather(&mut receiver, linger));
                carried_over = loop {
                    tokio::select! {
                        biased;
                        overflow = &mut gathering => break overflow,
                        Some(()) = in_flight.next() => {}
                    }
                };
            }
            last_count = batch.command_count();
            sent_at = Instant::now();
            in_flight.push(self.deliver(batch));
        }
    }

    /// Sends a batch to the leader. Looks for a leader until [`LEADER_TIMEOUT`] is over.
    async fn deliver(&self, mut batch: CommandBatch) {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut changes = self.group.watch_leadership();
        let mut has_failed = false;
        loop {
            let leader = self.group.leader();
            // Commands that other nodes forwarded are not forwarded again: they go back with `NoLeader`.
            if leader != Some(self.local) {
                batch.reject_forwarded();
            }
            let commands = batch.all_commands();
            if commands.is_empty() {
                return;
            }
            let attempt = match leader {
                Some(leader) if leader == self.local => self.propose_as_leader(commands).await,
                _ if self.must_search(has_failed) => self.search_and_forward(leader, commands).await,
                Some(leader) => self.forward(leader, commands).await,
                None => Err(SubmitError::NoLeader),
            };
            match attempt {
                Ok(executed) if executed.results.is_empty() => return batch.fail(SubmitError::OutcomeUnknown),
                // Commands without a result stay in the batch for the next pass. The loop ends when none is left.
                Ok(executed) => batch.respond(executed),
                Err(SubmitError::NoLeader) if Instant::now() < deadline => {
                    has_failed = true;
                    let leader_changed = changes.wait_for(|leadership| leadership.leader != leader);
                    // A group that has stopped responds at once with an error, which must not end the pause.
                    tokio::select! {
                        biased;
                        Ok(_) = leader_changed => {}
                        () = tokio::time::sleep(RETRY_DELAY) => {}
                    }
                }
                Err(error) => return batch.fail(error),
            }
        }
    }

    /// Returns whether this node may not hear of the leader, because it has no replica or was removed.
    fn must_search(&self, has_failed: bool) -> bool {
        self.region.is_some()
            && self.known_topology.with(Topology::is_adopted)
            && (has_failed || !self.group.has_live_leader())
    }

    /// Asks the other nodes for the leader, and sends it commands. `known_leader` is the leader that this node knows.
    async fn search_and_forward(&self, known_leader: Option<NodeId>, commands: Vec<Bytes>) -> BatchResponse {
        let mut changes = self.group.watch_leadership();
        let located = tokio::select! {
            biased;
            true = async { changes.wait_for(|leadership| leadership.leader != known_leader).await.is_ok() } => None,
            located = self.locator.find(self.id) => located,
        };
        let leader = located.filter(|holder| holder.is_leader).ok_or(SubmitError::NoLeader)?.node;
        let response = tokio::select! {
            biased;
            response = self.forward(leader, commands) => response,
            () = self.locator.wait_unresponsive(self.id, leader) => Err(SubmitError::OutcomeUnknown),
        };
        if response.is_err() {
            self.locator.invalidate(self.id).await;
        }
        response
    }

    /// Sends commands to a leader on another node. Gives up soon after the group has a new leader.
    async fn forward(&self, leader: NodeId, commands: Vec<Bytes>) -> BatchResponse {
        let request = ForwardedCommands { group: self.id, commands }.encode();
        let call = self.world.link.call(leader, Service::Propose, request.into(), RESPONSE_TIMEOUT);
        tokio::pin!(call);
        let mut changes = self.group.watch_leadership();
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let response = loop {
            tokio::select! {
                biased;
                response = &mut call => break response,
                changed = changes.changed() => {
                    if changed.is_err() || self.group.leader().is_some_and(|current| current != leader) {
                        // A leader that has handed over still responds, and knows the outcome.
                        break timeout_at(deadline, call).await.map_err(|_| SubmitError::OutcomeUnknown)?;
                    }
                }
            }
        };
        match response {
            Ok(bytes) => decode(&bytes).unwrap_or(Err(SubmitError::OutcomeUnknown)),
            Err(error) => Err(classify_link_error(&error)),
        }
    }

    /// Returns the feature version of the next entry: the newest that all nodes have reported, or the cluster's if that
    /// is newer. The group must have applied its whole log.
    fn next_feature_version(&self) -> FeatureVersion {
        let control = self.control.control();
        // A cluster without session keys is being created, so it has no nodes of earlier releases. Waiting for all
        // nodes to say so would refuse the first requests.
        if self.region.is_none() && control.session_keys.is_empty() {
            return FeatureVersion::NEWEST;
        }
        self.known_topology
            .with(|topology| self.clocks.cluster_feature_version(topology, self.local))
            .max(control.feature_version)
    }

    /// Executes commands as the leader: all of them, or the first ones if their effects need several entries.
    async fn propose_as_leader(&self, commands: Vec<Bytes>) -> BatchResponse {
        // The entry carries this node's time, which may be wrong until the other nodes' clocks have been polled.
        self.clocks.wait_first_poll().await;
        if !self.rollback_check.is_writable(self.id) {
            tokio::time::timeout(LEADER_TIMEOUT, self.rollback_check.wait_writable(self.id))
                .await
                .map_err(|_| SubmitError::NoLeader)?;
        }
        for _ in 0..CONGESTION_PAUSES_MAX {
            if !self.machine.is_congested() {
                break;
            }
            tokio::time::sleep(CONGESTION_PAUSE).await;
        }
        loop {
            // The log index of the state on which the commands are evaluated: `wait_log_applied` waits until the whole
            // log is applied.
            let base = match self.defect.has(machine::defects::BASE_IGNORED) {
                true => self.group.applied_index().unwrap_or(0),
                _ => self.group.wait_log_applied().await.map_err(to_submit_error)?,
            };
            let mut nonce = [0; 16];
            self.world.entropy.fill(&mut nonce);
            let wall_ms = self.world.clock.wall_ms();
            let entry = CommandEntry {
                wall_ms,
                nonce,
                commands: commands.clone(),
                feature_version: self.next_feature_version(),
            };
            let mut prepared = match self.machine.prepare(base, entry) {
                Ok(prepared) => prepared,
                Err(error) => {
                    // Only another node can lead the group. Nothing was proposed.
                    tracing::error!(group = %self.id, %error, "the disk failed: this node leaves the group");
                    self.group.shutdown().await;
                    return Err(SubmitError::NoLeader);
                }
            };
            let entry = std::mem::take(&mut prepared.entry);
            let applied = self.group.propose(entry.into()).await.map_err(to_submit_error)?;
            // No results: another entry was committed after `base`, so this one had no effect. Evaluate again.
            if let Some(results) = prepared.into_outcomes(&applied.result) {
                return Ok(BatchResults { index: applied.index, results });
            }
        }
    }
}

const fn to_submit_error(error: ProposeError) -> SubmitError {
    match error {
        ProposeError::NotLeader { .. } => SubmitError::NoLeader,
        ProposeError::TooLarge { .. } => SubmitError::TooLarge,
        ProposeError::OutcomeUnknown | ProposeError::Stopped => SubmitError::OutcomeUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_raft_commands_decode_with_legacy_trailing_byte() {
        let forwarded = ForwardedCommands { group: GroupId::new(5), commands: vec!["ab".into()] };
        assert_eq!(forwarded.encode(), [1, 5, 1, 2, b'a', b'b']);
        for request in [&[1, 5, 1, 2, b'a', b'b'][..], &[1, 5, 1, 2, b'a', b'b', 1]] {
            assert_eq!(ForwardedCommands::decode(request).as_ref(), Some(&forwarded));
        }
    }

    // Invariant (order): A command that was sent to a leader and got no response is never sent again.
    #[test]
    fn raft_command_is_retried_only_if_leader_never_received_it() {
        let node = NodeId::new(1);
        let cases = [
            (LinkError::Unreachable(node), SubmitError::NoLeader),
            (LinkError::Refused(node), SubmitError::NoLeader),
            (LinkError::Timeout(node), SubmitError::OutcomeUnknown),
            (LinkError::Closed(node), SubmitError::OutcomeUnknown),
            (LinkError::TooLarge { size_bytes: 1 }, SubmitError::OutcomeUnknown),
        ];
        for (error, expected) in cases {
            assert_eq!(classify_link_error(&error), expected, "{error}");
        }
    }

    #[test]
    fn oversized_batch_response_drops_only_its_largest_results() {
        let result = |size_bytes: usize| Bytes::from(vec![7; size_bytes]);
        let sizes = |results: Vec<Bytes>| results.iter().map(Bytes::len).collect::<Vec<_>>();
        let third = RESULTS_BYTES_MAX / 3;
        assert_eq!(sizes(fit_to_frame(vec![result(9), result(third), result(3)])), [9, third, 3]);
        assert_eq!(sizes(fit_to_frame(vec![result(9), result(RESULTS_BYTES_MAX), result(3)])), [9, 0, 3]);
        let many = vec![result(third), result(third + 1), result(9), result(third), result(third)];
        assert_eq!(sizes(fit_to_frame(many)), [third, 0, 9, third, 0]);
    }
}
