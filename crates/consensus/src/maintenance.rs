//! The background task of a running group: heartbeats, checkpoints, purges of the log, and status changes.
//!
//! Invariant: the log is purged only up to an index that a finished checkpoint covers.

use crate::defects;
use crate::gate::{SendGate, should_be_silent};
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::member_change::finish_joint_consensus;
use crate::network::SnapshotSends;
use crate::options::{GroupOptions, SNAPSHOT_RESUME_TIMEOUT, SNAPSHOT_RETAINED_LOG_BYTES};
use crate::serve::InboundState;
use crate::snapshot_content::block_in_place;
use crate::state_machine::Raft;
use crate::status::{LeadershipState, RaftRole, current_leadership, time_since_quorum_ack};
use crate::types::LogId;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A replica has caught up once it is at most this far behind. Under load it never has the very latest commit.
const LAG_MAX: Duration = Duration::from_secs(2);

/// The inputs of [`run_maintenance`].
pub(crate) struct Maintenance {
    pub options: GroupOptions,
    pub raft: Raft,
    pub machine: Arc<dyn StateMachine>,
    pub store: LogStore,
    pub gate: Arc<SendGate>,
    pub inbound: Arc<InboundState>,
    pub snapshot_sends: Arc<SnapshotSends>,
}

impl Maintenance {
    /// Requests a checkpoint. Nothing is applied while a checkpoint is made, so most of the data is flushed beforehand.
    fn checkpoint(&self) -> impl Future<Output = ()> + use<> {
        let state_store = self.machine.state_store();
        let raft = self.raft.clone();
        async move {
            if let Err(error) = block_in_place(|| state_store.flush()) {
                // The checkpoint reports the same error and stops the group.
                tracing::error!(%error, "flushing before a checkpoint failed");
            }
            let _ = raft.trigger().snapshot().await;
        }
    }

    /// Runs openraft's timer only while an election may be due, since it wakes the node five times per heartbeat. A
    /// leader does not need it: [`run_maintenance`] triggers its heartbeats. A follower needs it once its leader's lease has
    /// expired; the election is due a shortest election timeout later, and this is called more often than that.
    fn update_timer(&self, role: RaftRole, is_enabled: &mut bool) {
        let lease = Duration::from_millis(self.options.timing.election_max_ms);
        let is_needed = match role {
            RaftRole::Leader => false,
            RaftRole::Follower => self.inbound.last_contact().is_none_or(|time| time.elapsed() >= lease),
            _ => true,
        };
        if std::mem::replace(is_enabled, is_needed) != is_needed {
            self.raft.runtime_config().tick(is_needed);
        }
    }

    /// Records when the replica has caught up after its start. `catch_up_target` is a leader's commit index, with its
    /// expiry.
    fn update_caught_up(&self, leadership: LeadershipState, catch_up_target: &mut Option<(u64, Instant)>) {
        if self.inbound.has_caught_up.load(Ordering::Relaxed) {
            return;
        }
        let now = Instant::now();
        if catch_up_target.is_none_or(|(_, expires)| now > expires) {
            // The first append may have waited for the connection, so its index is outdated until the next heartbeat.
            let first = (u64::MAX, now + Duration::from_millis(self.options.timing.heartbeat_ms * 3 / 2));
            *catch_up_target = self
                .inbound
                .leader_commit()
                .map(|index| if catch_up_target.is_some() { (index, now + LAG_MAX) } else { first });
        }
        let Some(applied) = self.raft.metrics().borrow_watched().last_applied else { return };
        // An entry of the current term follows everything that earlier leaders have committed.
        let has_caught_up = applied.committed_leader_id().term == leadership.term
            && (leadership.role == RaftRole::Leader
                || catch_up_target.is_some_and(|(index, _)| applied.index() >= index));
        self.inbound.has_caught_up.store(has_caught_up, Ordering::Relaxed);
    }

    fn expire_partial_snapshot(&self) {
        let Ok(mut partial) = self.inbound.partial_snapshot.try_lock() else { return };
        if let Some(expired) = partial.take_if(|partial| partial.last_received_at.elapsed() > SNAPSHOT_RESUME_TIMEOUT) {
            block_in_place(|| drop(expired));
        }
    }

    /// Purges log entries that a checkpoint covers, except for the newest ones, which lagging members may need.
    async fn purge(&self, snapshot: u64) {
        let is_sending_snapshot = self.snapshot_sends.active_count.load(Ordering::Relaxed) > 0;
        let retained_bytes =
            if is_sending_snapshot { SNAPSHOT_RETAINED_LOG_BYTES } else { self.options.retained_log_bytes };
        if let Some(purge_limit) = self.store.purge_limit(retained_bytes) {
            // Fails only if the group has stopped, which is reported elsewhere.
            let _ = self.raft.trigger().purge_log(purge_limit.min(snapshot)).await;
        }
    }
}

/// Runs until the group stops. On each heartbeat it saves an idle commit index and finishes an abandoned membership
/// change. After every event it publishes role, term and leader ([`LeadershipState`]), silences a leader without a quorum so that
/// the others can elect a new one ([`SendGate`]), purges the log behind a new checkpoint (a frozen copy of the state,
/// openraft's snapshot), and requests the next checkpoint once enough entries or bytes have accumulated.
pub(crate) async fn run_maintenance(
    maintenance: Maintenance,
    mut applied: watch::Receiver<Option<u64>>,
    sender: watch::Sender<LeadershipState>,
) {
    let Maintenance { options, raft, store, gate, .. } = &maintenance;
    let mut metrics = raft.metrics();
    let mut heartbeats =
        tokio::time::interval_at(options.first_heartbeat, Duration::from_millis(options.timing.heartbeat_ms));
    heartbeats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let lease = Duration::from_millis(options.timing.election_max_ms);
    // The last index of the latest requested checkpoint, and the last index of the latest checkpoint that has triggered
    // a purge of the log.
    let mut requested_index = None;
    let mut purged_index = None;
    let mut checkpoints = JoinSet::new();
    // The task that ends a membership change which an earlier leader left in joint consensus; one at a time.
    let mut membership_tasks = JoinSet::new();
    let mut leader_since: Option<(u64, Instant)> = None;
    let mut is_timer_enabled = true;
    let mut is_leader = false;
    let mut committed = None;
    let mut catch_up_target = None;
    loop {
        let alive = tokio::select! {
            biased;
            _ = heartbeats.tick() => {
                maintenance.expire_partial_snapshot();
                if !options.defect.has(defects::COMMIT_FORGOTTEN) {
                    committed = store.save_commit_if_idle(committed);
                }
                if let Some(task) = finish_joint_consensus(raft).filter(|_| is_leader && membership_tasks.is_empty()) {
                    membership_tasks.spawn(task);
                }
                !is_leader || raft.trigger().heartbeat().await.is_ok()
            }
            changed = applied.changed() => changed.is_ok(),
            changed = metrics.changed() => changed.is_ok(),
        };
        let current = current_leadership(raft);
        let last_applied = *applied.borrow();
        sender.send_if_modified(|leadership| std::mem::replace(leadership, current) != current);
        if current.role == RaftRole::Stopped || !alive {
            break;
        }
        maintenance.update_timer(current.role, &mut is_timer_enabled);
        maintenance.update_caught_up(current, &mut catch_up_target);
        is_leader = current.role == RaftRole::Leader;
        let (snapshot, quorum_age, has_peers) = {
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.membership().voter_ids();
            (
                metrics.snapshot.as_ref().map(LogId::index),
                time_since_quorum_ack(&metrics),
                voters.filter(|id| *id != metrics.id).count() > 0,
            )
        };
        // Measures the time without a quorum's response from the start of this leadership at the earliest.
        if is_leader && has_peers {
            let since = match leader_since {
                Some((term, since)) if term == current.term => since,
                _ => leader_since.insert((current.term, Instant::now())).1,
            };
            gate.set_closed(should_be_silent(quorum_age.unwrap_or(since.elapsed()).min(since.elapsed()), lease));
        } else {
            leader_since = None;
            gate.set_closed(false);
        }
        if let Some(snapshot) = snapshot.filter(|_| snapshot > purged_index) {
            purged_index = Some(snapshot);
            maintenance.purge(snapshot).await;
        }
        // The entries `first_uncovered..next` are applied, but no finished or requested checkpoint covers them. The
        // byte threshold applies only if there are such entries.
        let next = last_applied.map_or(0, |applied| applied + 1);
        let first_uncovered = snapshot.max(requested_index).map_or(0, |covered| covered + 1);
        let is_due = next.saturating_sub(first_uncovered) > options.checkpoint_entries
            || (next > first_uncovered && store.appended_bytes() > options.checkpoint_bytes);
        if is_due {
            checkpoints.spawn(maintenance.checkpoint());
            requested_index = last_applied;
            store.reset_appended_bytes();
        }
        while checkpoints.try_join_next().or_else(|| membership_tasks.try_join_next()).is_some() {}
    }
    gate.set_closed(false);
    sender.send_modify(|leadership| leadership.role = RaftRole::Stopped);
}
