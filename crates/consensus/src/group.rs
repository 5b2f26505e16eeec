//! A Raft group on this node: starting it, proposing commands, reading, and changing its members.
//!
//! `Defect` conditions are bugs planted for the simulator; they are false in the product.

use crate::error::{ChangeError, ProposeError, StartError};
use crate::gate::Gate;
use crate::load::Commits;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::members::{change, change_error};
use crate::network::Factory;
use crate::options::{COMMAND_BYTES_MAX, GroupOptions};
use crate::read_index::{Lease, ReadIndexClient};
use crate::serve::{self, Inbound};
use crate::state::{Raft, StateMachine};
use crate::status::{GroupStatus, Pulse, Role, leader, pulse, quorum_age, role};
use crate::types::{Command, LogId};
use crate::upkeep::{Upkeep, maintain};
use crate::voting::Voting;
use bytes::Bytes;
use futures::future::OptionFuture;
use model::{Defect, GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, InitializeError, RaftError};
use openraft::{ChangeMembers, EmptyNode, ReadPolicy};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use storage::Log;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{FrameStream, Link, Peer};

/// Pause between two proposals to a new leader that no quorum has answered yet.
const NEW_LEADER_WAIT: Duration = Duration::from_millis(5);

/// Interval at which [`Group::caught_up`] checks the log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Number of steps in [`sleep_while_running`]. If the process was suspended, at most one step counts as waited.
const SLEEP_STEPS: u32 = 10;

/// A leader counts as gone after this many longest election timeouts without contact.
const LEADER_LOST_TIMEOUTS: u32 = 5;

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The index of the command in the log.
    pub index: u64,
    /// The result from the state machine.
    pub result: Bytes,
}

/// A Raft group on this node. Clones refer to the same group.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    options: GroupOptions,
    raft: Raft,
    machine: Arc<dyn Machine>,
    /// Shut while this leader hears no quorum and keeps silent, so that the others can elect a new one.
    gate: Arc<Gate>,
    inbound: Arc<Inbound>,
    /// The time for which a quorum has promised this leader to vote for no other node.
    lease: Arc<Lease>,
    /// Delays votes and campaigns after a start, until a lease granted before it has expired.
    voting: Arc<Voting>,
    read_index_client: ReadIndexClient,
    commits: Arc<Commits>,
    applied: watch::Receiver<Option<u64>>,
    /// The last log index at the start of this node.
    last_at_start: Option<u64>,
    pulse: watch::Receiver<Pulse>,
    /// Held while a snapshot is received, so that only one is received at a time.
    receiving: tokio::sync::Mutex<()>,
    tasks: Mutex<JoinSet<()>>,
}

impl Group {
    /// Opens the log and the applied position, checks that they fit, applies the entries that are known to be
    /// committed, and joins the group. Spawns the tasks for elections, heartbeats, checkpoints and read indices.
    pub async fn start(
        options: GroupOptions,
        log: Arc<dyn Log>,
        link: Arc<dyn Link>,
        machine: Arc<dyn Machine>,
    ) -> Result<Self, StartError> {
        let group = options.group;
        let config = options.config().validate();
        let config = config.map_err(|error| StartError::Options { group, reason: error.to_string() })?;
        let mut store = LogStore::open(group, log)?;
        store.syncs_commits = options.syncs_commits && !options.defect.has(Defect::CommitForgotten);
        let (state, applied) =
            StateMachine::open(Arc::clone(&machine)).map_err(|source| StartError::Disk { group, source })?;
        store.check_reaches(state.applied())?;
        let last_at_start = store.last();
        let gate = Arc::new(Gate::default());
        let shipping = Arc::new(AtomicUsize::new(0));
        let factory = Factory::new(&options, Arc::clone(&link), Arc::clone(&gate), Arc::clone(&shipping));
        let (commits, lease) = (Arc::clone(&factory.commits), Arc::clone(&factory.lease));
        let voting = Arc::new(Voting::new(&options, last_at_start.is_some(), store.lease_ms()?));
        let raft = Raft::new(options.node.get(), Arc::new(config), factory, store.clone(), state).await;
        let raft = raft.map_err(|error| StartError::Refused { group, reason: error.to_string() })?;
        let (sender, pulse) = watch::channel(pulse(&raft));
        let mut tasks = JoinSet::new();
        tasks.spawn({
            let (voting, raft, store) = (Arc::clone(&voting), raft.clone(), store.clone());
            let campaigns = !options.has_lost_log;
            async move {
                let campaigning = OptionFuture::from(campaigns.then(|| voting.begin_campaigns(&raft)));
                futures::join!(voting.store_lease(&store), campaigning);
            }
        });
        let inbound = Arc::new(Inbound::default());
        let upkeep = Upkeep {
            inbound: Arc::clone(&inbound),
            options: options.clone(),
            raft: raft.clone(),
            machine: Arc::clone(&machine),
            store,
            gate: Arc::clone(&gate),
            shipping,
        };
        tasks.spawn(maintain(upkeep, applied.clone(), sender));
        let leader = pulse.clone();
        let (read_index_client, read_index_task) = ReadIndexClient::new(group, link, move || leader.borrow().leader);
        tasks.spawn(read_index_task);
        let inner = Inner {
            options,
            raft,
            machine,
            gate,
            inbound,
            lease,
            voting,
            read_index_client,
            commits,
            applied,
            last_at_start,
            pulse,
            receiving: tokio::sync::Mutex::default(),
            tasks: Mutex::new(tasks),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn id(&self) -> GroupId {
        self.inner.options.group
    }

    /// Creates the group with these voters. Does nothing if it exists, so founding voters may call it at every start.
    pub async fn initialize(&self, voters: &BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let voters: BTreeMap<u64, EmptyNode> = voters.iter().map(|node| (node.get(), EmptyNode {})).collect();
        match self.inner.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(ChangeError::Refused { reason: error.to_string() }),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Proposes a command and waits until this node has applied it.
    ///
    /// Concurrent calls are allowed and share a sync.
    pub async fn propose(&self, command: Bytes) -> Result<Applied, ProposeError> {
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { size_bytes: command.len() });
        }
        if self.has_stopped() {
            return Err(ProposeError::Stopped);
        }
        let timing = &self.inner.options.timing;
        let proposing = async {
            let deadline = Instant::now() + Duration::from_millis(timing.election_max_ms);
            loop {
                let written = self.inner.raft.client_write(Command(command.clone())).await;
                let Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) = written else {
                    return written.map_err(|_| ProposeError::Unknown);
                };
                // A new leader refuses proposals, without any effect, until a quorum has answered it.
                if forward.reason != ForwardReason::LeaseExpired || !self.is_leader() || Instant::now() >= deadline {
                    return Err(ProposeError::NotLeader { leader: leader(&forward) });
                }
                tokio::time::sleep(NEW_LEADER_WAIT).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = proposing => response?,
            () = sleep_while_running(Duration::from_millis(timing.propose_ms)) => return Err(ProposeError::Unknown),
        };
        Ok(Applied { index: response.log_id.index(), result: response.data.0 })
    }

    /// Waits until this node has applied everything up to `index`. Has no timeout.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ProposeError> {
        let mut applied = self.inner.applied.clone();
        let waited = applied.wait_for(|applied| applied.is_some_and(|applied| applied >= index)).await;
        waited.map(|_| ()).map_err(|_| ProposeError::Stopped)
    }

    /// Waits until this leader has applied its whole log, and returns the last applied index. A new leader, or one whose
    /// proposal timed out, has entries that are not committed yet.
    pub async fn settled(&self) -> Result<u64, ProposeError> {
        let last = self.inner.raft.metrics().borrow_watched().last_log_index;
        let settling = async {
            let (mut applied, mut changes) = (self.inner.applied.clone(), self.changes());
            tokio::select! {
                biased;
                Ok(applied) = applied.wait_for(|applied| *applied >= last) => return Ok(applied.unwrap_or(0)),
                _ = changes.wait_for(|pulse| pulse.role != Role::Leader) => {}
            }
            Err(ProposeError::NotLeader { leader: self.leader() })
        };
        let deadline = Duration::from_millis(self.inner.options.timing.propose_ms);
        tokio::time::timeout(deadline, settling).await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
    }

    /// Returns a log index for a linearizable read: a node that has applied it sees every command that was acknowledged
    /// before this call. Returns `None` if the leader cannot give one now, or runs a version without read indices.
    pub async fn read_index(&self) -> Option<u64> {
        if self.is_leader() { self.confirmed_index().await } else { self.inner.read_index_client.get().await }
    }

    /// Returns the read index for a follower, which then learns of that commit without delay.
    pub(crate) async fn read_index_for(&self, follower: NodeId) -> Option<u64> {
        self.confirmed_index().await.inspect(|index| self.inner.commits.expedite(follower, *index))
    }

    /// Returns the read index if this node's leadership is confirmed: by its lease, or else by a round of heartbeats.
    async fn confirmed_index(&self) -> Option<u64> {
        let (index, is_leased) = self.leader_read_index()?;
        if is_leased {
            return Some(index);
        }
        // Takes a longest election timeout at most. Boxed, which keeps the future of every read small.
        let _confirmed = Box::pin(self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?;
        self.leader_read_index().map(|(index, _)| index)
    }

    /// Returns the read index if this node believes that it leads, and whether its lease proves that.
    fn leader_read_index(&self) -> Option<(u64, bool)> {
        // Read before the lease is checked, so that nothing acknowledged by then is missing.
        let applied = self.applied();
        let metrics = self.inner.raft.metrics();
        let (in_metrics, is_leased) = {
            let metrics = metrics.borrow_watched();
            (self.inner.lease.applied(&metrics)?, self.inner.lease.is_granted(&metrics))
        };
        let applied = in_metrics.max(applied?);
        let (changed, announced) =
            (self.inner.machine.last_change(), self.inner.commits.announced.load(Ordering::SeqCst));
        // Reads need only the last entry that changed data. But a follower may already serve an announced commit that
        // this node has not applied, and that `last_change` therefore misses.
        Some((changed.unwrap_or(applied).max(if announced > applied { announced } else { 0 }), is_leased))
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.inner.pulse.borrow().leader
    }

    /// Returns whether this node believes that it is the leader. Not sufficient for a linearizable read.
    pub fn is_leader(&self) -> bool {
        self.inner.pulse.borrow().role == Role::Leader
    }

    /// Returns whether there was recent contact with a leader that has a quorum. [`Group::leader`] may name a dead
    /// leader, because without a quorum no other node can replace it.
    pub fn is_led(&self) -> bool {
        let bound = Duration::from_millis(self.inner.options.timing.election_max_ms) * LEADER_LOST_TIMEOUTS;
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id);
        match role(&metrics) {
            Role::Leader => is_alone || quorum_age(&metrics).is_some_and(|age| age < bound),
            Role::Follower | Role::Learner => self.inner.inbound.last_contact().is_some_and(|at| at.elapsed() < bound),
            Role::Candidate | Role::Stopped => false,
        }
    }

    /// Returns the last index applied on this node.
    pub fn applied(&self) -> Option<u64> {
        *self.inner.applied.borrow()
    }

    /// Waits until this node has applied every entry that its log held at the start, except entries that another leader
    /// has since truncated. Until then the state may be older than what this node has acknowledged. Has no timeout:
    /// without a quorum no entry is known to be committed.
    pub async fn recovered(&self) -> Result<(), ProposeError> {
        let mut changes = self.inner.raft.metrics();
        loop {
            let last_now = changes.borrow_watched().last_log_index;
            if self.applied() >= self.inner.last_at_start.min(last_now) {
                return Ok(());
            }
            changes.changed().await.map_err(|_| ProposeError::Stopped)?;
        }
    }

    /// Returns a receiver that is notified of later changes of role, term or leader.
    pub fn changes(&self) -> watch::Receiver<Pulse> {
        let mut pulse = self.inner.pulse.clone();
        // A clone inherits the last version seen by the original. The original never reads, so without this every clone
        // would be notified at once.
        pulse.mark_unchanged();
        pulse
    }

    /// Returns whether the group has stopped on this node, through [`Group::shutdown`] or a disk error.
    pub fn has_stopped(&self) -> bool {
        self.inner.pulse.borrow().role == Role::Stopped
    }

    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<LogId>| id.as_ref().map(LogId::index);
        let matched = metrics.replication.iter().flatten();
        let heartbeats = metrics.heartbeat.iter().flatten();
        GroupStatus {
            group: self.id(),
            node: self.inner.options.node,
            role: role(&metrics),
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId::new),
            last_log: metrics.last_log_index,
            committed: index(&metrics.local_committed),
            applied: *self.inner.applied.borrow(),
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            voters: membership.voter_ids().map(NodeId::new).collect(),
            learners: membership.learner_ids().map(NodeId::new).collect(),
            last_quorum_acked_ms: quorum_age(&metrics).map(|age| age.as_millis() as u64),
            heard_ms: heartbeats
                .filter(|(node, _)| **node != metrics.id)
                .filter_map(|(node, at)| {
                    let age = openraft::Instant::elapsed(&**at.as_ref()?);
                    Some((NodeId::new(*node), age.as_millis() as u64))
                })
                .collect(),
            matched: matched
                .filter(|(node, _)| **node != metrics.id)
                .map(|(node, id)| (NodeId::new(*node), index(id)))
                .collect(),
            is_led: self.is_led(),
            silent: self.inner.gate.is_shut(),
            fault: metrics
                .running_state
                .err()
                .filter(|fault| !matches!(fault, Fatal::Stopped))
                .map(|fault| fault.to_string()),
        }
    }

    /// Enables elections on a node with [`GroupOptions::has_lost_log`] that has rejoined. First waits until its log
    /// reaches a leader's commit index, because a leader of an earlier version promotes it before that. Has no timeout.
    pub async fn caught_up(&self) {
        let mut wanted = None;
        while !self.has_stopped() {
            wanted = wanted.or_else(|| self.inner.inbound.committed());
            let last = self.inner.raft.metrics().borrow_watched().last_log_index;
            if wanted.is_some() && last >= wanted {
                return self.inner.voting.begin_campaigns(&self.inner.raft).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks another voter to take over leadership. Watch [`Group::changes`] for the outcome. Works on the leader only.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ChangeError> {
        self.inner.lease.end(self.inner.pulse.borrow().term);
        self.inner.raft.trigger().transfer_leader(to.get()).await.map_err(|_| ChangeError::Stopped)
    }

    /// Allows a member to rejoin with an empty log after losing its disk: the leader then sends it everything instead
    /// of reporting damage. Valid once, and only for a group that has no majority without this member. In any other
    /// group, remove the member and add it again. Works on the leader only.
    pub async fn begin_again_with(&self, node: NodeId) -> Result<(), ChangeError> {
        let allowed = self.inner.raft.trigger().allow_next_revert(&node.get(), true).await;
        allowed.map_err(|_| ChangeError::Stopped)?.map_err(|error| ChangeError::Refused { reason: error.to_string() })
    }

    /// Answers a call of [`transport::Service::Raft`] for this group. Returns `None` to refuse it.
    pub async fn handle_call(&self, peer: &Peer, request: Bytes) -> Option<Bytes> {
        let (inner, read_index) = (&self.inner, self.read_index_for(peer.node));
        serve::respond(&inner.raft, self.id(), &inner.inbound, &inner.voting, peer, &request, read_index).await
    }

    /// Serves a stream of [`transport::Service::Snapshot`] whose first frame named this group.
    pub async fn handle_stream(&self, peer: &Peer, first: Bytes, mut stream: Box<dyn FrameStream>) {
        // Closes the stream if another snapshot is being received; the leader retries.
        let Ok(_one_at_a_time) = self.inner.receiving.try_lock() else { return };
        let space = self.inner.machine.space();
        serve::receive_snapshot(&self.inner.raft, &*space, self.id(), peer, &first, &mut *stream).await;
    }

    /// Requests a checkpoint now. The log may then be purged up to it.
    pub async fn checkpoint(&self) -> Result<(), ChangeError> {
        self.inner.raft.trigger().snapshot().await.map_err(|_| ChangeError::Stopped)
    }

    /// Requests that the log is purged up to an index, as far as a checkpoint covers it. Members that lack those entries
    /// get a snapshot then.
    pub async fn purge(&self, upto: u64) -> Result<(), ChangeError> {
        self.inner.raft.trigger().purge_log(upto).await.map_err(|_| ChangeError::Stopped)
    }

    /// Leaves the group on this node. Acknowledged commands are on disk.
    pub async fn shutdown(&self) {
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!(group = %self.id(), %error, "the group did not stop cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock());
        tasks.shutdown().await;
    }
}

/// Sleeps for `time` in steps, so that a suspension of this process hardly counts: the awaited work was suspended too.
async fn sleep_while_running(time: Duration) {
    for _ in 0..SLEEP_STEPS {
        tokio::time::sleep(time / SLEEP_STEPS).await;
    }
}

impl Group {
    /// Adds a learner and waits until it has every entry committed before this call. Has no timeout. Leader only.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ChangeError> {
        self.add_and_catch_up(node).await.map(|_| ())
    }

    /// Adds a learner, waits as [`Group::add_learner`] does, then promotes it to a voter.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.add_and_catch_up(node).await?;
        change(self.raft(), ChangeMembers::AddVoterIds([node.get()].into()), members).await
    }

    /// Removes a voter or a learner, and all that the leader knows about its log. Commits an entry even if the node is
    /// no member, so that a leader that was replaced cannot succeed. Works on the leader only.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.raft().metrics().borrow_watched().membership_config.clone();
        let nodes = BTreeSet::from([node.get()]);
        let is_voter = members.voter_ids().any(|id| id == node.get());
        let removal = if is_voter { ChangeMembers::RemoveVoters(nodes) } else { ChangeMembers::RemoveNodes(nodes) };
        change(self.raft(), removal, *members.log_id()).await
    }

    /// Adds a learner and waits until it has caught up. Returns the id of the membership entry at that moment.
    async fn add_and_catch_up(&self, node: NodeId) -> Result<Option<LogId>, ChangeError> {
        // `false` skips openraft's own wait, which ends while thousands of entries, possibly all, are still missing.
        let added = self.raft().add_learner(node.get(), EmptyNode {}, false).await.map_err(change_error)?.log_id;
        let mut changes = self.raft().metrics();
        loop {
            {
                let metrics = changes.borrow_watched();
                let members = &metrics.membership_config;
                // Only a leader has replication progress: the last entry that each member is known to have.
                let Some(matched) = &metrics.replication else {
                    return Err(ChangeError::NotLeader { leader: metrics.current_leader.map(NodeId::new) });
                };
                if matched.get(&node.get()).is_some_and(|matched| *matched >= Some(added)) {
                    return Ok(*members.log_id());
                }
                if *members.log_id() >= Some(added) && members.get_node(&node.get()).is_none() {
                    return Err(ChangeError::Refused { reason: "the learner was removed meanwhile".into() });
                }
            }
            changes.changed().await.map_err(|_| ChangeError::Stopped)?;
        }
    }
}
