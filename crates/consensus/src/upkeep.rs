//! Watches a running group: heartbeats, checkpoints, purges of the log, status changes, and a leader that hears no quorum.

use crate::gate::{Gate, is_silent};
use crate::log::LogStore;
use crate::machine::Machine;
use crate::members::abandoned_step;
use crate::options::{GroupOptions, SNAPSHOT_KEEP_BYTES};
use crate::serve::Lanes;
use crate::shipment::blocking;
use crate::state::Raft;
use crate::status::{Pulse, Role, pulse, quorum_age};
use crate::types::LogId;
use model::Defect;
use openraft::async_runtime::watch::WatchReceiver;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The inputs of [`watch_over`].
pub(crate) struct Watched {
    pub options: GroupOptions,
    pub raft: Raft,
    pub machine: Arc<dyn Machine>,
    pub store: LogStore,
    pub gate: Arc<Gate>,
    pub lanes: Arc<Lanes>,
    /// Number of snapshots being sent to other members.
    pub shipping: Arc<AtomicUsize>,
}

impl Watched {
    /// Requests a checkpoint. Nothing is applied while a checkpoint is made, so most of the data is flushed beforehand.
    fn checkpoint(&self) -> impl Future<Output = ()> + use<> {
        let (space, raft) = (self.machine.space(), self.raft.clone());
        async move {
            if let Err(error) = blocking(|| space.flush()) {
                // The checkpoint reports the same error and stops the group.
                tracing::error!(%error, "flushing before a checkpoint failed");
            }
            let _ = raft.trigger().snapshot().await;
        }
    }

    /// Switches openraft's timer off while it has nothing to find, since it wakes the node five times for each heartbeat.
    /// A leader's heartbeats come from [`watch_over`]. A follower starts no election until a shortest election timeout
    /// after its leader's lease, and this is called more often.
    fn switch_timer(&self, role: Role, is_on: &mut bool) {
        let lease = Duration::from_millis(self.options.timing.election_max_ms);
        let is_needed = match role {
            Role::Leader => false,
            Role::Follower => self.lanes.heard().is_none_or(|heard| heard.elapsed() >= lease),
            _ => true,
        };
        if std::mem::replace(is_on, is_needed) != is_needed {
            self.raft.runtime_config().tick(is_needed);
        }
    }

    /// Purges log entries that a checkpoint covers, except for the last `keep_bytes`.
    async fn purge(&self, snapshot: u64) {
        let is_shipping = self.shipping.load(Ordering::Relaxed) > 0;
        let keep_bytes = if is_shipping { SNAPSHOT_KEEP_BYTES } else { self.options.keep_bytes };
        if let Some(before_last) = self.store.before_last(keep_bytes) {
            // Fails only if the group has stopped, which is reported elsewhere.
            let _ = self.raft.trigger().purge_log(before_last.min(snapshot)).await;
        }
    }
}

/// Watches one group: forwards status changes, triggers heartbeats, checkpoints and purges, and silences a leader that
/// hears no quorum.
pub(crate) async fn watch_over(
    watched: Watched,
    mut applied: watch::Receiver<Option<u64>>,
    sender: watch::Sender<Pulse>,
) {
    let Watched { options, raft, store, gate, .. } = &watched;
    let mut metrics = raft.metrics();
    let mut beats = tokio::time::interval_at(options.first_beat, Duration::from_millis(options.timing.heartbeat_ms));
    beats.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let lease = Duration::from_millis(options.timing.election_max_ms);
    let (mut asked_at, mut purged_at, mut checkpoints) = (None, None, JoinSet::new());
    let mut steps = JoinSet::new();
    let mut led_since: Option<(u64, Instant)> = None;
    let (mut has_timer, mut leads, mut committed) = (true, false, None);
    loop {
        let alive = tokio::select! {
            biased;
            _ = beats.tick() => {
                if !options.defect.has(Defect::CommitForgotten) {
                    committed = store.save_resting_commit(committed);
                }
                if let Some(step) = abandoned_step(raft).filter(|_| leads && steps.is_empty()) {
                    steps.spawn(step);
                }
                !leads || raft.trigger().heartbeat().await.is_ok()
            }
            changed = applied.changed() => changed.is_ok(),
            changed = metrics.changed() => changed.is_ok(),
        };
        let (now, last_applied) = (pulse(raft), *applied.borrow());
        sender.send_if_modified(|pulse| std::mem::replace(pulse, now) != now);
        if now.role == Role::Stopped || !alive {
            break;
        }
        watched.switch_timer(now.role, &mut has_timer);
        leads = now.role == Role::Leader;
        let (snapshot, quorum_age, has_peers) = {
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.membership().voter_ids();
            (
                metrics.snapshot.as_ref().map(LogId::index),
                quorum_age(&metrics),
                voters.filter(|id| *id != metrics.id).count() > 0,
            )
        };
        if leads && has_peers {
            let since = match led_since {
                Some((term, since)) if term == now.term => since,
                _ => led_since.insert((now.term, Instant::now())).1,
            };
            gate.set(is_silent(quorum_age.unwrap_or(since.elapsed()).min(since.elapsed()), lease));
        } else {
            led_since = None;
            gate.set(false);
        }
        if let Some(snapshot) = snapshot.filter(|_| snapshot > purged_at) {
            purged_at = Some(snapshot);
            watched.purge(snapshot).await;
        }
        let next = last_applied.map_or(0, |applied| applied + 1);
        let base = snapshot.max(asked_at).map_or(0, |held| held + 1);
        let is_due = next.saturating_sub(base) > options.checkpoint_entries
            || (next > base && store.appended_bytes() > options.checkpoint_bytes);
        if is_due {
            checkpoints.spawn(watched.checkpoint());
            asked_at = last_applied;
            store.reset_appended_bytes();
        }
        while checkpoints.try_join_next().or_else(|| steps.try_join_next()).is_some() {}
    }
    gate.set(false);
    sender.send_modify(|pulse| pulse.role = Role::Stopped);
}
