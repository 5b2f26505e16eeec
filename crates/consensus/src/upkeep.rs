//! The background task of a running group: heartbeats, checkpoints, purges of the log, and status changes.
//!
//! Invariant: the log is purged only up to an index that a finished checkpoint covers.

use crate::defects;
use crate::gate::{Gate, is_silent};
use crate::log::LogStore;
use crate::machine::Machine;
use crate::members::abandoned_step;
use crate::network::Shipping;
use crate::options::{GroupOptions, SNAPSHOT_KEEP_BYTES, SNAPSHOT_RESUME};
use crate::serve::Inbound;
use crate::shipment::blocking;
use crate::state::Raft;
use crate::status::{Pulse, Role, pulse, quorum_age};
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

/// The inputs of [`maintain`].
pub(crate) struct Upkeep {
    pub options: GroupOptions,
    pub raft: Raft,
    pub machine: Arc<dyn Machine>,
    pub store: LogStore,
    pub gate: Arc<Gate>,
    pub inbound: Arc<Inbound>,
    pub shipping: Arc<Shipping>,
}

impl Upkeep {
    /// Requests a checkpoint. Nothing is applied while a checkpoint is made, so most of the data is flushed beforehand.
    fn checkpoint(&self) -> impl Future<Output = ()> + use<> {
        let space = self.machine.space();
        let raft = self.raft.clone();
        async move {
            if let Err(error) = blocking(|| space.flush()) {
                // The checkpoint reports the same error and stops the group.
                tracing::error!(%error, "flushing before a checkpoint failed");
            }
            let _ = raft.trigger().snapshot().await;
        }
    }

    /// Runs openraft's timer only while an election may be due, since it wakes the node five times per heartbeat. A
    /// leader does not need it: [`maintain`] triggers its heartbeats. A follower needs it once its leader's lease has
    /// expired; the election is due a shortest election timeout later, and this is called more often than that.
    fn update_timer(&self, role: Role, is_on: &mut bool) {
        let lease = Duration::from_millis(self.options.timing.election_max_ms);
        let is_needed = match role {
            Role::Leader => false,
            Role::Follower => self.inbound.last_contact().is_none_or(|at| at.elapsed() >= lease),
            _ => true,
        };
        if std::mem::replace(is_on, is_needed) != is_needed {
            self.raft.runtime_config().tick(is_needed);
        }
    }

    /// Records when the replica has caught up after its start. `catch_up_target` is a leader's commit index, with its
    /// expiry.
    fn note_progress(&self, pulse: Pulse, goal: &mut Option<(u64, Instant)>) {
        if self.inbound.has_caught_up.load(Ordering::Relaxed) {
            return;
        }
        let now = Instant::now();
        if goal.is_none_or(|(_, expires)| now > expires) {
            // The first append may have waited for the connection, so its index is outdated until the next heartbeat.
            let first = (u64::MAX, now + Duration::from_millis(self.options.timing.heartbeat_ms * 3 / 2));
            *goal = self.inbound.committed().map(|index| if goal.is_some() { (index, now + LAG_MAX) } else { first });
        }
        let Some(applied) = self.raft.metrics().borrow_watched().last_applied else { return };
        // An entry of the current term follows everything that earlier leaders have committed.
        let has_all = applied.committed_leader_id().term == pulse.term
            && (pulse.role == Role::Leader || goal.is_some_and(|(index, _)| applied.index() >= index));
        self.inbound.has_caught_up.store(has_all, Ordering::Relaxed);
    }

    fn expire_partial_snapshot(&self) {
        let Ok(mut partial) = self.inbound.snapshot.try_lock() else { return };
        if let Some(expired) = partial.take_if(|partial| partial.arrived.elapsed() > SNAPSHOT_RESUME) {
            blocking(|| drop(expired));
        }
    }

    /// Purges log entries that a checkpoint covers, except for the newest ones, which lagging members may need.
    async fn purge(&self, snapshot: u64) {
        let is_shipping = self.shipping.count.load(Ordering::Relaxed) > 0;
        let keep_bytes = if is_shipping { SNAPSHOT_KEEP_BYTES } else { self.options.keep_bytes };
        if let Some(purge_limit) = self.store.purge_limit(keep_bytes) {
            // Fails only if the group has stopped, which is reported elsewhere.
            let _ = self.raft.trigger().purge_log(purge_limit.min(snapshot)).await;
        }
    }
}

/// Runs until the group stops. On each heartbeat it saves an idle commit index and finishes an abandoned membership
/// change. After every event it publishes role, term and leader ([`Pulse`]), silences a leader without a quorum so that
/// the others can elect a new one ([`Gate`]), purges the log behind a new checkpoint (a frozen copy of the state,
/// openraft's snapshot), and requests the next checkpoint once enough entries or bytes have accumulated.
pub(crate) async fn maintain(upkeep: Upkeep, mut applied: watch::Receiver<Option<u64>>, sender: watch::Sender<Pulse>) {
    let Upkeep { options, raft, store, gate, .. } = &upkeep;
    let mut metrics = raft.metrics();
    let mut beats = tokio::time::interval_at(options.first_beat, Duration::from_millis(options.timing.heartbeat_ms));
    beats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let lease = Duration::from_millis(options.timing.election_max_ms);
    // The last index of the latest requested checkpoint, and of the latest one (`snapshot`) that was purged behind.
    let mut requested_index = None;
    let mut purged_index = None;
    let mut checkpoints = JoinSet::new();
    // The task that ends a membership change which an earlier leader left in joint consensus; one at a time.
    let mut steps = JoinSet::new();
    let mut led_since: Option<(u64, Instant)> = None;
    let mut has_timer = true;
    let mut leads = false;
    let mut committed = None;
    let mut goal = None;
    loop {
        let alive = tokio::select! {
            biased;
            _ = beats.tick() => {
                upkeep.expire_partial_snapshot();
                if !options.defect.has(defects::COMMIT_FORGOTTEN) {
                    committed = store.save_commit_if_idle(committed);
                }
                if let Some(step) = abandoned_step(raft).filter(|_| leads && steps.is_empty()) {
                    steps.spawn(step);
                }
                !leads || raft.trigger().heartbeat().await.is_ok()
            }
            changed = applied.changed() => changed.is_ok(),
            changed = metrics.changed() => changed.is_ok(),
        };
        let current = pulse(raft);
        let last_applied = *applied.borrow();
        sender.send_if_modified(|pulse| std::mem::replace(pulse, current) != current);
        if current.role == Role::Stopped || !alive {
            break;
        }
        upkeep.update_timer(current.role, &mut has_timer);
        upkeep.note_progress(current, &mut goal);
        leads = current.role == Role::Leader;
        let (snapshot, quorum_age, has_peers) = {
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.membership().voter_ids();
            (
                metrics.snapshot.as_ref().map(LogId::index),
                quorum_age(&metrics),
                voters.filter(|id| *id != metrics.id).count() > 0,
            )
        };
        // Measures the time without a quorum's response from the start of this leadership at the earliest.
        if leads && has_peers {
            let since = match led_since {
                Some((term, since)) if term == current.term => since,
                _ => led_since.insert((current.term, Instant::now())).1,
            };
            gate.set(is_silent(quorum_age.unwrap_or(since.elapsed()).min(since.elapsed()), lease));
        } else {
            led_since = None;
            gate.set(false);
        }
        if let Some(snapshot) = snapshot.filter(|_| snapshot > purged_index) {
            purged_index = Some(snapshot);
            upkeep.purge(snapshot).await;
        }
        // `base..next` is applied, but in no finished or requested checkpoint. Bytes count only if that is not empty.
        let next = last_applied.map_or(0, |applied| applied + 1);
        let base = snapshot.max(requested_index).map_or(0, |covered| covered + 1);
        let is_due = next.saturating_sub(base) > options.checkpoint_entries
            || (next > base && store.appended_bytes() > options.checkpoint_bytes);
        if is_due {
            checkpoints.spawn(upkeep.checkpoint());
            requested_index = last_applied;
            store.reset_appended_bytes();
        }
        while checkpoints.try_join_next().or_else(|| steps.try_join_next()).is_some() {}
    }
    gate.set(false);
    sender.send_modify(|pulse| pulse.role = Role::Stopped);
}
