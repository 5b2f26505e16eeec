//! A Raft group on this node: starting it, proposing commands, and reading.

use crate::error::{ChangeError, ProposeError, StartError};
use crate::gate::Gate;
use crate::load::Commits;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::members::{change, refusal};
use crate::network::Factory;
use crate::options::{COMMAND_BYTES_MAX, GroupOptions};
use crate::read_index::{Lease, ReadIndexClient};
use crate::serve::{self, Lanes};
use crate::state::{Raft, StateMachine};
use crate::status::{GroupStatus, Pulse, Role, leader, pulse, quorum_age, role};
use crate::types::{Command, LogId};
use crate::upkeep::{Watched, watch_over};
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

/// Pause between two looks at the log in [`Group::caught_up`].
const CAUGHT_UP_WAIT: Duration = Duration::from_millis(20);

/// Number of steps of a wait in [`awake`]. If the process was suspended, at most one step counts as waited.
const AWAKE_STEPS: u32 = 10;

/// A leader counts as gone after this many longest election timeouts without contact.
const UNHEARD_TIMEOUTS: u32 = 5;

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The index of the command in the log.
    pub index: u64,
    /// The answer of the state machine.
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
    gate: Arc<Gate>,
    lanes: Arc<Lanes>,
    lease: Arc<Lease>,
    voting: Arc<Voting>,
    asker: ReadIndexClient,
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
    /// Opens the log and the applied position, checks that they fit, applies the entries that are known to be committed,
    /// and joins the group.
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
        let lanes = Arc::new(Lanes::default());
        let watched = Watched {
            lanes: Arc::clone(&lanes),
            options: options.clone(),
            raft: raft.clone(),
            machine: Arc::clone(&machine),
            store,
            gate: Arc::clone(&gate),
            shipping,
        };
        tasks.spawn(watch_over(watched, applied.clone(), sender));
        let leader = pulse.clone();
        let (asker, asking) = ReadIndexClient::new(group, link, move || leader.borrow().leader);
        tasks.spawn(asking);
        let inner = Inner {
            options,
            raft,
            machine,
            gate,
            lanes,
            lease,
            voting,
            asker,
            commits,
            applied,
            last_at_start,
            pulse,
            receiving: tokio::sync::Mutex::default(),
            tasks: Mutex::new(tasks),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.options.group
    }

    /// Creates the group with these voters. Every founding voter may call it at every start: it does nothing if the
    /// group exists.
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
            let patience = Instant::now() + Duration::from_millis(timing.election_max_ms);
            loop {
                let written = self.inner.raft.client_write(Command(command.clone())).await;
                let Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) = written else {
                    return written.map_err(|_| ProposeError::Unknown);
                };
                // A new leader refuses proposals, without any effect, until a quorum has answered it.
                if forward.reason != ForwardReason::LeaseExpired || !self.is_leader() || Instant::now() >= patience {
                    return Err(ProposeError::NotLeader { leader: leader(&forward) });
                }
                tokio::time::sleep(NEW_LEADER_WAIT).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = proposing => response?,
            () = awake(Duration::from_millis(timing.propose_ms)) => return Err(ProposeError::Unknown),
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
        let patience = Duration::from_millis(self.inner.options.timing.propose_ms);
        tokio::time::timeout(patience, settling).await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
    }

    /// Returns a log index for a linearizable read: a node that has applied it sees every command that was acknowledged
    /// before this call. Returns `None` if the leader cannot tell now, or does not know the question.
    pub async fn read_index(&self) -> Option<u64> {
        if self.is_leader() { self.confirmed_index().await } else { self.inner.asker.ask().await }
    }

    /// Returns the read index for a follower, which then learns of that commit without delay.
    pub(crate) async fn read_index_for(&self, follower: NodeId) -> Option<u64> {
        self.confirmed_index().await.inspect(|index| self.inner.commits.hurry(follower, *index))
    }

    /// Returns the read index if this node leads, by its lease or else by the answers of a quorum.
    async fn confirmed_index(&self) -> Option<u64> {
        let (index, is_leased) = self.led_index()?;
        if is_leased {
            return Some(index);
        }
        // Takes a longest election timeout at most. Boxed, which keeps the future of every read small.
        let _confirmed = Box::pin(self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?;
        self.led_index().map(|(index, _)| index)
    }

    /// Returns the read index if this node believes that it leads, and whether its lease proves that.
    fn led_index(&self) -> Option<(u64, bool)> {
        // Read before the lease is checked, so that nothing acknowledged by then is missing.
        let applied = self.applied();
        let metrics = self.inner.raft.metrics();
        let (own, is_leased) = {
            let metrics = metrics.borrow_watched();
            (self.inner.lease.applied(&metrics)?, self.inner.lease.is_granted(&metrics))
        };
        let applied = own.max(applied?);
        let (changed, announced) =
            (self.inner.machine.last_change(), self.inner.commits.announced.load(Ordering::SeqCst));
        // A follower may have shown an entry already of which this node does not know yet what it changes.
        Some((changed.unwrap_or(applied).max(if announced > applied { announced } else { 0 }), is_leased))
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Returns the leader as far as this node knows.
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
        let bound = Duration::from_millis(self.inner.options.timing.election_max_ms) * UNHEARD_TIMEOUTS;
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id);
        match role(&metrics) {
            Role::Leader => is_alone || quorum_age(&metrics).is_some_and(|age| age < bound),
            Role::Follower | Role::Learner => self.inner.lanes.heard().is_some_and(|heard| heard.elapsed() < bound),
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

    /// Returns the status of the group on this node.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<LogId>| id.as_ref().map(LogId::index);
        let matched = metrics.replication.iter().flatten();
        let heard = metrics.heartbeat.iter().flatten();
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
            heard_ms: heard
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

    /// Ends [`GroupOptions::has_lost_log`], after the group has taken this node in again. Waits until its log has what a
    /// leader has called committed, because a leader of an earlier version promotes it before that. Has no timeout.
    pub async fn caught_up(&self) {
        let mut wanted = None;
        while !self.has_stopped() {
            wanted = wanted.or_else(|| self.inner.lanes.committed());
            let last = self.inner.raft.metrics().borrow_watched().last_log_index;
            if wanted.is_some() && last >= wanted {
                return self.inner.voting.begin_campaigns(&self.inner.raft).await;
            }
            tokio::time::sleep(CAUGHT_UP_WAIT).await;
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
        serve::answer(&inner.raft, self.id(), &inner.lanes, &inner.voting, peer, &request, read_index).await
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

/// Waits for `time`, but ignores nearly all of the time during which this process was suspended, because the awaited
/// work was suspended too.
async fn awake(time: Duration) {
    for _ in 0..AWAKE_STEPS {
        tokio::time::sleep(time / AWAKE_STEPS).await;
    }
}

impl Group {
    /// Adds a learner and waits until it has every entry that was committed before this call. Has no timeout. Works on
    /// the leader only.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), ChangeError> {
        self.teach(node).await.map(|_| ())
    }

    /// Does the same as [`Group::add_learner`], then makes the node a voter.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), ChangeError> {
        let members = self.teach(node).await?;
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

    /// Returns the entry with the members at the time at which the learner had caught up.
    async fn teach(&self, node: NodeId) -> Result<Option<LogId>, ChangeError> {
        // openraft's own wait ends while thousands of entries are missing, which may be all.
        let added = self.raft().add_learner(node.get(), EmptyNode {}, false).await.map_err(refusal)?.log_id;
        let mut changes = self.raft().metrics();
        loop {
            {
                let metrics = changes.borrow_watched();
                let members = &metrics.membership_config;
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
