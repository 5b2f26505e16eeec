//! A Raft group on this node: starting it, proposing commands, and reading. `membership` changes its members.
//!
//! Invariant: a proposal succeeds only after it is committed and applied on this node, and a read index is given only
//! by a leader that its lease or a round of heartbeats has confirmed.

use crate::error::{MembershipError, ProposeError, StartError};
use crate::instance::RaftInstance;
use crate::machine::StateMachine;
use crate::options::{COMMAND_BYTES_MAX, GroupOptions};
use crate::serve;
use crate::status::{GroupStatus, LeadershipState, RaftRole, current_role, leader_hint, time_since_quorum_ack};
use crate::types::{CommandBytes, LogId};
use bytes::Bytes;
use model::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, InitializeError, RaftError};
use openraft::{EmptyNode, ReadPolicy};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use storage::Log;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{FrameStream, Link, Peer};

/// Interval between retries of a proposal to a new leader that no quorum has acknowledged yet.
const NEW_LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Interval at which [`RaftGroup::enable_elections_when_caught_up`] checks the log.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Number of steps in [`sleep_while_running`]. If the process was suspended, at most one step counts as waited.
const SLEEP_STEPS: u32 = 10;

/// A leader counts as gone after this many longest election timeouts without contact.
const LEADER_LOST_TIMEOUTS: u32 = 5;

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedCommand {
    /// The index of the command in the log.
    pub index: u64,
    /// The result from the state machine.
    pub result: Bytes,
}

/// A Raft group on this node. Clones refer to the same group.
#[derive(Clone)]
pub struct RaftGroup {
    inner: Arc<GroupInner>,
}

struct GroupInner {
    id: GroupId,
    log: Arc<dyn Log>,
    link: Arc<dyn Link>,
    /// Replaced by [`RaftGroup::delete_replica`].
    instance: RwLock<Arc<RaftInstance>>,
    leadership: watch::Receiver<LeadershipState>,
    /// The sender of `leadership` for the next instance; `None` after the shutdown.
    leadership_sender: Mutex<Option<watch::Sender<LeadershipState>>>,
    /// Whether the replica is being deleted, and so has stopped only temporarily.
    is_restarting: AtomicBool,
    deletion_count: AtomicU64,
}

impl RaftGroup {
    /// Opens the log and the applied position, checks that they fit, applies the entries that are known to be
    /// committed, and joins the group. Spawns the tasks for elections, heartbeats, checkpoints and read indices.
    pub async fn start(
        options: GroupOptions,
        log: Arc<dyn Log>,
        link: Arc<dyn Link>,
        machine: Arc<dyn StateMachine>,
    ) -> Result<Self, StartError> {
        let id = options.group;
        let (leadership_sender, leadership) = watch::channel(LeadershipState::default());
        let started =
            RaftInstance::start(options, Arc::clone(&log), Arc::clone(&link), machine, leadership_sender.clone())
                .await?;
        let instance = RwLock::new(Arc::new(started));
        let leadership_sender = Mutex::new(Some(leadership_sender));
        let inner = GroupInner {
            id,
            log,
            link,
            instance,
            leadership,
            leadership_sender,
            is_restarting: AtomicBool::new(false),
            deletion_count: AtomicU64::new(0),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub(crate) fn instance(&self) -> Arc<RaftInstance> {
        Arc::clone(&self.inner.instance.read())
    }

    /// Deletes the log and the state, and starts again as a node that waits to be added. The caller has made sure that
    /// the group's committed members do not include this node.
    pub async fn delete_replica(&self) -> Result<(), StartError> {
        let GroupInner { log, link, is_restarting, .. } = &*self.inner;
        let old = self.instance();
        let Some(sender) = self.inner.leadership_sender.lock().clone() else { return Ok(()) };
        // Durable first: after a crash from here on, the next start completes the deletion.
        old.lifecycle.mark_for_deletion().await.map_err(|source| StartError::Disk { group: self.id(), source })?;
        is_restarting.store(true, Ordering::SeqCst);
        self.inner.deletion_count.fetch_add(1, Ordering::SeqCst);
        old.stop().await;
        let options = GroupOptions { has_lost_log: false, ..old.options.clone() };
        let machine = Arc::clone(&old.machine);
        let started = RaftInstance::start(options, Arc::clone(log), Arc::clone(link), machine, sender.clone()).await;
        let replaced = started.map(|new| *self.inner.instance.write() = Arc::new(new));
        if replaced.is_err() {
            sender.send_modify(|leadership| leadership.role = RaftRole::Stopped);
        }
        is_restarting.store(false, Ordering::SeqCst);
        replaced
    }

    /// Returns how often the replica was deleted since the start. A read during which this changes must be discarded.
    pub fn deletion_count(&self) -> u64 {
        self.inner.deletion_count.load(Ordering::SeqCst)
    }

    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// Creates the group with these voters. Does nothing if it exists, so founding voters may call it at every start.
    pub async fn initialize(&self, voters: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let instance = self.instance();
        let voters: BTreeMap<u64, EmptyNode> = voters.iter().map(|node| (node.get(), EmptyNode {})).collect();
        match instance.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(MembershipError::Refused { reason: error.to_string() }),
            Err(RaftError::Fatal(_)) => Err(MembershipError::Stopped),
        }
    }

    /// Proposes a command and waits until this node has applied it.
    ///
    /// Concurrent calls are allowed and share a sync.
    pub async fn propose(&self, command: Bytes) -> Result<AppliedCommand, ProposeError> {
        let instance = self.instance();
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { size_bytes: command.len() });
        }
        if self.has_stopped() {
            return Err(ProposeError::Stopped);
        }
        let timing = &instance.options.timing;
        let proposing = async {
            let deadline = Instant::now() + Duration::from_millis(timing.election_max_ms);
            loop {
                let written = instance.raft.client_write(CommandBytes(command.clone())).await;
                let Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) = written else {
                    return written.map_err(|_| ProposeError::OutcomeUnknown);
                };
                // A new leader refuses proposals, without any effect, until a quorum has acknowledged it.
                if forward.reason != ForwardReason::LeaseExpired || !self.is_leader() || Instant::now() >= deadline {
                    return Err(ProposeError::NotLeader { leader: leader_hint(&forward) });
                }
                tokio::time::sleep(NEW_LEADER_RETRY_INTERVAL).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = proposing => response?,
            () = sleep_while_running(Duration::from_millis(timing.propose_ms)) => return Err(ProposeError::OutcomeUnknown),
        };
        Ok(AppliedCommand { index: response.log_id.index(), result: response.data.0 })
    }

    /// Waits until this node has applied everything up to `index`. Has no timeout.
    pub async fn wait_applied(&self, index: u64) -> Result<(), ProposeError> {
        let instance = self.instance();
        let mut applied = instance.applied.clone();
        let result = applied.wait_for(|applied| applied.is_some_and(|applied| applied >= index)).await;
        result.map(|_| ()).map_err(|_| ProposeError::Stopped)
    }

    /// Waits until this leader has applied its whole log, and returns the last applied index. A new leader, or one whose
    /// proposal timed out, has entries that are not committed yet.
    pub async fn wait_log_applied(&self) -> Result<u64, ProposeError> {
        let instance = self.instance();
        let last = instance.raft.metrics().borrow_watched().last_log_index;
        let waiting = async {
            let mut applied = instance.applied.clone();
            let mut changes = self.watch_leadership();
            tokio::select! {
                biased;
                Ok(applied) = applied.wait_for(|applied| *applied >= last) => return Ok(applied.unwrap_or(0)),
                _ = changes.wait_for(|leadership| leadership.role != RaftRole::Leader) => {}
            }
            Err(ProposeError::NotLeader { leader: self.leader() })
        };
        let timeout = Duration::from_millis(instance.options.timing.propose_ms);
        tokio::time::timeout(timeout, waiting).await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
    }

    /// Returns a log index for a linearizable read: a node that has applied it sees every command that was acknowledged
    /// before this call. Returns `None` if the leader cannot give one now, or runs a version without read indices.
    pub async fn read_index(&self) -> Option<u64> {
        let instance = self.instance();
        if self.is_leader() { self.confirmed_read_index().await } else { instance.read_index_client.read_index().await }
    }

    /// Like [`Self::read_index`], but also covers the entries that change no readable data, such as audit log entries.
    pub async fn commit_index(&self) -> Option<u64> {
        if self.is_leader() {
            return self.confirmed_read_index().await.map(|index| index.max(self.applied_index().unwrap_or(0)));
        }
        self.instance().read_index_client.commit_index(self.leader()?).await
    }

    /// Returns the read index for a follower, which then learns of that commit without delay.
    pub(crate) async fn read_index_for_follower(&self, follower: NodeId, covers_all_commits: bool) -> Option<u64> {
        let instance = self.instance();
        let index =
            self.confirmed_read_index().await?.max(self.applied_index().filter(|_| covers_all_commits).unwrap_or(0));
        instance.commits.expedite(follower, index);
        Some(index)
    }

    /// Returns the read index if this node's leadership is confirmed: by its lease, or else by a round of heartbeats.
    async fn confirmed_read_index(&self) -> Option<u64> {
        let instance = self.instance();
        let (index, is_leased) = self.leader_read_index()?;
        if is_leased {
            return Some(index);
        }
        // Takes at most `election_max_ms`. Boxed, which keeps the future of every read small.
        let _confirmed = Box::pin(instance.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?;
        self.leader_read_index().map(|(index, _)| index)
    }

    /// Returns the read index if this node believes that it leads, and whether its lease proves that.
    fn leader_read_index(&self) -> Option<(u64, bool)> {
        let instance = self.instance();
        // Read before the lease is checked, so that nothing acknowledged by then is missing.
        let applied = self.applied_index();
        let metrics = instance.raft.metrics();
        let (metrics_applied, is_leased) = {
            let metrics = metrics.borrow_watched();
            (instance.lease.leader_applied_index(&metrics)?, instance.lease.is_granted(&metrics))
        };
        let applied = metrics_applied.max(applied?);
        let last_change = instance.machine.last_change_index();
        let announced = instance.commits.announced.load(Ordering::SeqCst);
        // Reads need only the last entry that changed data. But a follower may already serve an announced commit that
        // this node has not applied, and that `last_change` therefore misses.
        Some((last_change.unwrap_or(applied).max(if announced > applied { announced } else { 0 }), is_leased))
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.inner.leadership.borrow().leader
    }

    /// Returns whether this node believes that it is the leader. Not sufficient for a linearizable read.
    pub fn is_leader(&self) -> bool {
        self.inner.leadership.borrow().role == RaftRole::Leader
    }

    /// Returns whether there was recent contact with a leader that has a quorum. [`RaftGroup::leader`] may name a dead
    /// leader, because without a quorum no other node can replace it.
    pub fn has_live_leader(&self) -> bool {
        let instance = self.instance();
        let bound = Duration::from_millis(instance.options.timing.election_max_ms) * LEADER_LOST_TIMEOUTS;
        let metrics = instance.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id);
        match current_role(&metrics) {
            RaftRole::Leader => is_alone || time_since_quorum_ack(&metrics).is_some_and(|age| age < bound),
            RaftRole::Follower | RaftRole::Learner => {
                instance.inbound.last_contact().is_some_and(|time| time.elapsed() < bound)
            }
            RaftRole::Candidate | RaftRole::Stopped => false,
        }
    }

    /// Returns whether this replica has caught up with a leader since its start. It may lag again later.
    pub fn has_caught_up(&self) -> bool {
        self.instance().inbound.has_caught_up.load(Ordering::Relaxed)
    }

    /// Returns the last index applied on this node.
    pub fn applied_index(&self) -> Option<u64> {
        *self.inner.instance.read().applied.borrow()
    }

    /// Waits until this node has applied every entry that its log held at the start, except entries that another leader
    /// has since truncated. Until then the state may be older than what this node has acknowledged. Has no timeout:
    /// without a quorum no entry is known to be committed.
    pub async fn wait_recovered(&self) -> Result<(), ProposeError> {
        let instance = self.instance();
        let mut changes = instance.raft.metrics();
        loop {
            let last_now = changes.borrow_watched().last_log_index;
            if self.applied_index() >= instance.last_index_at_start.min(last_now) {
                return Ok(());
            }
            changes.changed().await.map_err(|_| ProposeError::Stopped)?;
        }
    }

    /// Returns a receiver that is notified of later changes of role, term or leader.
    pub fn watch_leadership(&self) -> watch::Receiver<LeadershipState> {
        let mut leadership = self.inner.leadership.clone();
        // A clone inherits the last version seen by the original. The original never reads, so without this every clone
        // would be notified at once.
        leadership.mark_unchanged();
        leadership
    }

    /// Returns whether the group has stopped on this node, through [`RaftGroup::shutdown`] or a disk error.
    pub fn has_stopped(&self) -> bool {
        self.inner.leadership.borrow().role == RaftRole::Stopped && !self.inner.is_restarting.load(Ordering::SeqCst)
    }

    /// Describes how a leader's log has diverged from this replica's committed entries. The group then stops on this
    /// node.
    pub fn divergence(&self) -> Option<String> {
        self.instance().rollback_guard.divergence.get().cloned()
    }

    /// Returns whether a leader has found that this replica lost acknowledged entries. The leader sends them again.
    pub fn has_lost_entries(&self) -> bool {
        self.instance().rollback_guard.lost_entries.is_confirmed()
    }

    /// Returns whether this replica still lacks entries that another voter had at its start.
    pub fn is_behind_voters(&self) -> bool {
        self.instance().rollback_guard.is_behind_voters()
    }

    pub fn status(&self) -> GroupStatus {
        let instance = self.instance();
        let metrics = instance.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<LogId>| id.as_ref().map(LogId::index);
        let matched = metrics.replication.iter().flatten();
        let heartbeats = metrics.heartbeat.iter().flatten();
        GroupStatus {
            group: self.id(),
            node: instance.options.node,
            role: current_role(&metrics),
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId::new),
            last_log_index: metrics.last_log_index,
            committed: index(&metrics.local_committed),
            applied: *instance.applied.borrow(),
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            voters: membership.voter_ids().map(NodeId::new).collect(),
            learners: membership.learner_ids().map(NodeId::new).collect(),
            last_quorum_acked_ms: time_since_quorum_ack(&metrics).map(|age| age.as_millis() as u64),
            ack_age_ms: heartbeats
                .filter(|(node, _)| **node != metrics.id)
                .filter_map(|(node, time)| {
                    let age = openraft::Instant::elapsed(&**time.as_ref()?);
                    Some((NodeId::new(*node), age.as_millis() as u64))
                })
                .collect(),
            matched: matched
                .filter(|(node, _)| **node != metrics.id)
                .map(|(node, id)| (NodeId::new(*node), index(id)))
                .collect(),
            has_live_leader: self.has_live_leader(),
            is_silent: instance.gate.is_closed(),
            fatal_error: metrics
                .running_state
                .err()
                .filter(|error| !matches!(error, Fatal::Stopped))
                .map(|error| error.to_string())
                .or_else(|| self.divergence()),
        }
    }

    /// Enables elections on a node with [`GroupOptions::has_lost_log`] that has rejoined. First waits until its log
    /// reaches a leader's commit index, because a leader of an earlier version promotes it before that. Has no timeout.
    pub async fn enable_elections_when_caught_up(&self) {
        let instance = self.instance();
        let mut target = None;
        while !self.has_stopped() {
            target = target.or_else(|| instance.inbound.leader_commit());
            let last = instance.raft.metrics().borrow_watched().last_log_index;
            if target.is_some() && last >= target {
                return instance.vote_delay.enable_elections(&instance.raft).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks another voter to take over leadership. Watch [`RaftGroup::watch_leadership`] for the outcome. Works on the leader only.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), MembershipError> {
        let instance = self.instance();
        instance.lease.release(self.inner.leadership.borrow().term);
        instance.raft.trigger().transfer_leader(to.get()).await.map_err(|_| MembershipError::Stopped)
    }

    /// Handles a call of [`transport::Service::Raft`] for this group. Returns `None` to refuse it.
    pub async fn handle_call(&self, peer: &Peer, request: Bytes) -> Option<Bytes> {
        let instance = self.instance();
        let read_index = |covers_all_commits| self.read_index_for_follower(peer.node, covers_all_commits);
        if !instance.lifecycle.accepts_request(&request) {
            return None;
        }
        let guards = (&*instance.vote_delay, &instance.rollback_guard);
        serve::handle_request(&instance.raft, self.id(), &instance.inbound, guards, peer, &request, read_index).await
    }

    /// Serves a stream of [`transport::Service::Snapshot`] whose first frame named this group.
    pub async fn handle_stream(&self, peer: &Peer, first_frame: Bytes, mut stream: Box<dyn FrameStream>) {
        let instance = self.instance();
        if instance.lifecycle.is_closed() {
            return;
        }
        // Closes the stream if another snapshot is being received; the leader retries.
        let Ok(mut partial) = instance.inbound.partial_snapshot.try_lock() else { return };
        let state_store = instance.machine.state_store();
        serve::receive_snapshot(
            &instance.raft,
            &*state_store,
            &mut partial,
            self.id(),
            peer,
            &first_frame,
            &mut *stream,
        )
        .await;
    }

    /// Requests a checkpoint now. The log may then be purged up to it.
    pub async fn checkpoint(&self) -> Result<(), MembershipError> {
        let instance = self.instance();
        instance.raft.trigger().snapshot().await.map_err(|_| MembershipError::Stopped)
    }

    /// Requests that the log is purged up to an index, as far as a checkpoint covers it. Members that lack those entries
    /// get a snapshot then.
    pub async fn purge(&self, upto: u64) -> Result<(), MembershipError> {
        let instance = self.instance();
        instance.raft.trigger().purge_log(upto).await.map_err(|_| MembershipError::Stopped)
    }

    /// Leaves the group on this node. Acknowledged commands are on disk.
    pub async fn shutdown(&self) {
        self.inner.leadership_sender.lock().take();
        self.instance().stop().await;
    }
}

/// Sleeps in steps, so that a suspension of this process hardly counts: the awaited work was suspended too.
async fn sleep_while_running(duration: Duration) {
    for _ in 0..SLEEP_STEPS {
        tokio::time::sleep(duration / SLEEP_STEPS).await;
    }
}
