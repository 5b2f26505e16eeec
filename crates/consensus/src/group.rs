//! A Raft group on this node: starting it, proposing commands, and reading. `membership` changes its members.
//!
//! Invariant: a proposal succeeds only after it is committed and applied on this node, and a read index is given only
//! by a leader that its lease or a round of heartbeats has confirmed.

use crate::error::{ChangeError, ProposeError, StartError};
use crate::instance::Instance;
use crate::machine::Machine;
use crate::options::{COMMAND_BYTES_MAX, GroupOptions};
use crate::serve;
use crate::status::{GroupStatus, Pulse, Role, leader, quorum_age, role};
use crate::types::{Command, LogId};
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
    shared: Arc<Shared>,
}

struct Shared {
    id: GroupId,
    log: Arc<dyn Log>,
    link: Arc<dyn Link>,
    /// Replaced by [`Group::delete_replica`].
    current: RwLock<Arc<Instance>>,
    pulse: watch::Receiver<Pulse>,
    /// The sender of `leadership` for the next instance; `None` after the shutdown.
    sender: Mutex<Option<watch::Sender<Pulse>>>,
    /// Whether the replica is being deleted, and so has stopped only temporarily.
    is_restarting: AtomicBool,
    deletions: AtomicU64,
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
        let id = options.group;
        let (sender, pulse) = watch::channel(Pulse::default());
        let instance = Instance::start(options, Arc::clone(&log), Arc::clone(&link), machine, sender.clone()).await?;
        let current = RwLock::new(Arc::new(instance));
        let sender = Mutex::new(Some(sender));
        let shared = Shared {
            id,
            log,
            link,
            current,
            pulse,
            sender,
            is_restarting: AtomicBool::new(false),
            deletions: AtomicU64::new(0),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    pub(crate) fn instance(&self) -> Arc<Instance> {
        Arc::clone(&self.shared.current.read())
    }

    /// Deletes the log and the state, and starts again as a node that waits to be added. The caller has made sure that
    /// the group's committed members do not include this node.
    pub async fn delete_replica(&self) -> Result<(), StartError> {
        let Shared { log, link, is_restarting, .. } = &*self.shared;
        let old = self.instance();
        let Some(sender) = self.shared.sender.lock().clone() else { return Ok(()) };
        // Durable first: after a crash from here on, the next start completes the deletion.
        old.joining.begin_deletion().await.map_err(|source| StartError::Disk { group: self.id(), source })?;
        is_restarting.store(true, Ordering::SeqCst);
        self.shared.deletions.fetch_add(1, Ordering::SeqCst);
        old.stop().await;
        let options = GroupOptions { has_lost_log: false, ..old.options.clone() };
        let machine = Arc::clone(&old.machine);
        let started = Instance::start(options, Arc::clone(log), Arc::clone(link), machine, sender.clone()).await;
        let replaced = started.map(|new| *self.shared.current.write() = Arc::new(new));
        if replaced.is_err() {
            sender.send_modify(|pulse| pulse.role = Role::Stopped);
        }
        is_restarting.store(false, Ordering::SeqCst);
        replaced
    }

    /// Returns how often the replica was deleted since the start. A read during which this changes must be discarded.
    pub fn deletions(&self) -> u64 {
        self.shared.deletions.load(Ordering::SeqCst)
    }

    pub fn id(&self) -> GroupId {
        self.shared.id
    }

    /// Creates the group with these voters. Does nothing if it exists, so founding voters may call it at every start.
    pub async fn initialize(&self, voters: &BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let inner = self.instance();
        let voters: BTreeMap<u64, EmptyNode> = voters.iter().map(|node| (node.get(), EmptyNode {})).collect();
        match inner.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(ChangeError::Refused { reason: error.to_string() }),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Proposes a command and waits until this node has applied it.
    ///
    /// Concurrent calls are allowed and share a sync.
    pub async fn propose(&self, command: Bytes) -> Result<Applied, ProposeError> {
        let inner = self.instance();
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { size_bytes: command.len() });
        }
        if self.has_stopped() {
            return Err(ProposeError::Stopped);
        }
        let timing = &inner.options.timing;
        let proposing = async {
            let deadline = Instant::now() + Duration::from_millis(timing.election_max_ms);
            loop {
                let written = inner.raft.client_write(Command(command.clone())).await;
                let Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) = written else {
                    return written.map_err(|_| ProposeError::Unknown);
                };
                // A new leader refuses proposals, without any effect, until a quorum has acknowledged it.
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
        let inner = self.instance();
        let mut applied = inner.applied.clone();
        let waited = applied.wait_for(|applied| applied.is_some_and(|applied| applied >= index)).await;
        waited.map(|_| ()).map_err(|_| ProposeError::Stopped)
    }

    /// Waits until this leader has applied its whole log, and returns the last applied index. A new leader, or one whose
    /// proposal timed out, has entries that are not committed yet.
    pub async fn settled(&self) -> Result<u64, ProposeError> {
        let inner = self.instance();
        let last = inner.raft.metrics().borrow_watched().last_log_index;
        let settling = async {
            let mut applied = inner.applied.clone();
            let mut changes = self.changes();
            tokio::select! {
                biased;
                Ok(applied) = applied.wait_for(|applied| *applied >= last) => return Ok(applied.unwrap_or(0)),
                _ = changes.wait_for(|pulse| pulse.role != Role::Leader) => {}
            }
            Err(ProposeError::NotLeader { leader: self.leader() })
        };
        let deadline = Duration::from_millis(inner.options.timing.propose_ms);
        tokio::time::timeout(deadline, settling).await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
    }

    /// Returns a log index for a linearizable read: a node that has applied it sees every command that was acknowledged
    /// before this call. Returns `None` if the leader cannot give one now, or runs a version without read indices.
    pub async fn read_index(&self) -> Option<u64> {
        let inner = self.instance();
        if self.is_leader() { self.confirmed_index().await } else { inner.read_index_client.get().await }
    }

    /// Like [`Self::read_index`], but also covers the entries that change no readable data, such as those of an audit log.
    pub async fn commit_index(&self) -> Option<u64> {
        if self.is_leader() {
            return self.confirmed_index().await.map(|index| index.max(self.applied().unwrap_or(0)));
        }
        self.instance().read_index_client.get_whole(self.leader()?).await
    }

    /// Returns the read index for a follower, which then learns of that commit without delay.
    pub(crate) async fn read_index_for(&self, follower: NodeId, is_whole: bool) -> Option<u64> {
        let inner = self.instance();
        let index = self.confirmed_index().await?.max(self.applied().filter(|_| is_whole).unwrap_or(0));
        inner.commits.expedite(follower, index);
        Some(index)
    }

    /// Returns the read index if this node's leadership is confirmed: by its lease, or else by a round of heartbeats.
    async fn confirmed_index(&self) -> Option<u64> {
        let inner = self.instance();
        let (index, is_leased) = self.leader_read_index()?;
        if is_leased {
            return Some(index);
        }
        // Takes at most `election_max_ms`. Boxed, which keeps the future of every read small.
        let _confirmed = Box::pin(inner.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?;
        self.leader_read_index().map(|(index, _)| index)
    }

    /// Returns the read index if this node believes that it leads, and whether its lease proves that.
    fn leader_read_index(&self) -> Option<(u64, bool)> {
        let inner = self.instance();
        // Read before the lease is checked, so that nothing acknowledged by then is missing.
        let applied = self.applied();
        let metrics = inner.raft.metrics();
        let (in_metrics, is_leased) = {
            let metrics = metrics.borrow_watched();
            (inner.lease.applied(&metrics)?, inner.lease.is_granted(&metrics))
        };
        let applied = in_metrics.max(applied?);
        let changed = inner.machine.last_change();
        let announced = inner.commits.announced.load(Ordering::SeqCst);
        // Reads need only the last entry that changed data. But a follower may already serve an announced commit that
        // this node has not applied, and that `last_change` therefore misses.
        Some((changed.unwrap_or(applied).max(if announced > applied { announced } else { 0 }), is_leased))
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.shared.pulse.borrow().leader
    }

    /// Returns whether this node believes that it is the leader. Not sufficient for a linearizable read.
    pub fn is_leader(&self) -> bool {
        self.shared.pulse.borrow().role == Role::Leader
    }

    /// Returns whether there was recent contact with a leader that has a quorum. [`Group::leader`] may name a dead
    /// leader, because without a quorum no other node can replace it.
    pub fn is_led(&self) -> bool {
        let inner = self.instance();
        let bound = Duration::from_millis(inner.options.timing.election_max_ms) * LEADER_LOST_TIMEOUTS;
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id);
        match role(&metrics) {
            Role::Leader => is_alone || quorum_age(&metrics).is_some_and(|age| age < bound),
            Role::Follower | Role::Learner => inner.inbound.last_contact().is_some_and(|at| at.elapsed() < bound),
            Role::Candidate | Role::Stopped => false,
        }
    }

    /// Returns whether this replica has caught up with a leader since its start. It may lag again later.
    pub fn has_caught_up(&self) -> bool {
        self.instance().inbound.has_caught_up.load(Ordering::Relaxed)
    }

    /// Returns the last index applied on this node.
    pub fn applied(&self) -> Option<u64> {
        *self.shared.current.read().applied.borrow()
    }

    /// Waits until this node has applied every entry that its log held at the start, except entries that another leader
    /// has since truncated. Until then the state may be older than what this node has acknowledged. Has no timeout:
    /// without a quorum no entry is known to be committed.
    pub async fn recovered(&self) -> Result<(), ProposeError> {
        let inner = self.instance();
        let mut changes = inner.raft.metrics();
        loop {
            let last_now = changes.borrow_watched().last_log_index;
            if self.applied() >= inner.last_at_start.min(last_now) {
                return Ok(());
            }
            changes.changed().await.map_err(|_| ProposeError::Stopped)?;
        }
    }

    /// Returns a receiver that is notified of later changes of role, term or leader.
    pub fn changes(&self) -> watch::Receiver<Pulse> {
        let mut pulse = self.shared.pulse.clone();
        // A clone inherits the last version seen by the original. The original never reads, so without this every clone
        // would be notified at once.
        pulse.mark_unchanged();
        pulse
    }

    /// Returns whether the group has stopped on this node, through [`Group::shutdown`] or a disk error.
    pub fn has_stopped(&self) -> bool {
        self.shared.pulse.borrow().role == Role::Stopped && !self.shared.is_restarting.load(Ordering::SeqCst)
    }

    /// Describes how a leader's log has diverged from this replica's committed entries. The group then stops on this
    /// node.
    pub fn contradiction(&self) -> Option<String> {
        self.instance().witness.contradiction.get().cloned()
    }

    /// Returns whether a leader has found that this replica lost acknowledged entries. The leader sends them again.
    pub fn has_forgotten(&self) -> bool {
        self.instance().witness.forgotten.is_certain()
    }

    /// Returns whether this replica still lacks entries that another voter had at its start.
    pub fn is_behind_voters(&self) -> bool {
        self.instance().witness.is_behind_voters()
    }

    pub fn status(&self) -> GroupStatus {
        let inner = self.instance();
        let metrics = inner.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<LogId>| id.as_ref().map(LogId::index);
        let matched = metrics.replication.iter().flatten();
        let heartbeats = metrics.heartbeat.iter().flatten();
        GroupStatus {
            group: self.id(),
            node: inner.options.node,
            role: role(&metrics),
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId::new),
            last_log: metrics.last_log_index,
            committed: index(&metrics.local_committed),
            applied: *inner.applied.borrow(),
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
            silent: inner.gate.is_shut(),
            fault: metrics
                .running_state
                .err()
                .filter(|fault| !matches!(fault, Fatal::Stopped))
                .map(|fault| fault.to_string())
                .or_else(|| self.contradiction()),
        }
    }

    /// Enables elections on a node with [`GroupOptions::has_lost_log`] that has rejoined. First waits until its log
    /// reaches a leader's commit index, because a leader of an earlier version promotes it before that. Has no timeout.
    pub async fn caught_up(&self) {
        let inner = self.instance();
        let mut wanted = None;
        while !self.has_stopped() {
            wanted = wanted.or_else(|| inner.inbound.committed());
            let last = inner.raft.metrics().borrow_watched().last_log_index;
            if wanted.is_some() && last >= wanted {
                return inner.voting.begin_campaigns(&inner.raft).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks another voter to take over leadership. Watch [`Group::changes`] for the outcome. Works on the leader only.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ChangeError> {
        let inner = self.instance();
        inner.lease.end(self.shared.pulse.borrow().term);
        inner.raft.trigger().transfer_leader(to.get()).await.map_err(|_| ChangeError::Stopped)
    }

    /// Handles a call of [`transport::Service::Raft`] for this group. Returns `None` to refuse it.
    pub async fn handle_call(&self, peer: &Peer, request: Bytes) -> Option<Bytes> {
        let inner = self.instance();
        let read_index = |is_whole| self.read_index_for(peer.node, is_whole);
        if !inner.joining.admits(&request) {
            return None;
        }
        let guards = (&*inner.voting, &inner.witness);
        serve::respond(&inner.raft, self.id(), &inner.inbound, guards, peer, &request, read_index).await
    }

    /// Serves a stream of [`transport::Service::Snapshot`] whose first frame named this group.
    pub async fn handle_stream(&self, peer: &Peer, first: Bytes, mut stream: Box<dyn FrameStream>) {
        let inner = self.instance();
        if inner.joining.is_closed() {
            return;
        }
        // Closes the stream if another snapshot is being received; the leader retries.
        let Ok(mut partial) = inner.inbound.snapshot.try_lock() else { return };
        let space = inner.machine.space();
        serve::receive_snapshot(&inner.raft, &*space, &mut partial, self.id(), peer, &first, &mut *stream).await;
    }

    /// Requests a checkpoint now. The log may then be purged up to it.
    pub async fn checkpoint(&self) -> Result<(), ChangeError> {
        let inner = self.instance();
        inner.raft.trigger().snapshot().await.map_err(|_| ChangeError::Stopped)
    }

    /// Requests that the log is purged up to an index, as far as a checkpoint covers it. Members that lack those entries
    /// get a snapshot then.
    pub async fn purge(&self, upto: u64) -> Result<(), ChangeError> {
        let inner = self.instance();
        inner.raft.trigger().purge_log(upto).await.map_err(|_| ChangeError::Stopped)
    }

    /// Leaves the group on this node. Acknowledged commands are on disk.
    pub async fn shutdown(&self) {
        self.shared.sender.lock().take();
        self.instance().stop().await;
    }
}

/// Sleeps in steps, so that a suspension of this process hardly counts: the awaited work was suspended too.
async fn sleep_while_running(time: Duration) {
    for _ in 0..SLEEP_STEPS {
        tokio::time::sleep(time / SLEEP_STEPS).await;
    }
}
