//! Counts what the state machines apply, and passes the time of their entries to the log clock.

use super::metrics::Metrics;
use crate::raft::log_clock::LogClock;
use machine::command::TransactionRefusal;
use machine::data::MachineObserver;
use machine::state::known_topology::KnownTopology;
use model::time::Clock;
use model::{GroupId, Hlc, Origin};
use std::sync::Arc;

/// The observer of the data groups.
pub struct MetricsObserver {
    pub metrics: Arc<Metrics>,
    pub clock: Arc<dyn Clock>,
    pub log_clock: Arc<LogClock>,
    pub known_topology: KnownTopology,
}

impl MachineObserver for MetricsObserver {
    fn on_command(&self, group: GroupId, kind: &'static str) {
        self.metrics.commands.with_label_values(&[&group.to_string(), kind]).inc();
    }
    fn on_replicated(&self, _group: GroupId, origin: Origin, hlc: Hlc) {
        let lag_ms = self.clock.wall_ms().saturating_sub(hlc.wall_ms());
        let from = self.known_topology.with(|topology| topology.region_name(origin.region));
        self.metrics.remote_durable_seconds.with_label_values(&[&from]).observe(lag_ms as f64 / 1000.0);
    }
    fn on_conflict(&self, group: GroupId) {
        self.metrics.conflicts.with_label_values(&[&group.to_string()]).inc();
    }
    fn on_refusal(&self, group: GroupId, action: &audit::Action, refusal: TransactionRefusal) {
        let action = action.as_str();
        tracing::error!(
            group = group.name(),
            action,
            why = refusal.reason(),
            "a checkpoint of a leased task was rejected as a whole, because a part of it was refused"
        );
        self.metrics.checkpoints_refused.with_label_values(&[action]).inc();
    }
    fn on_entry(&self, group: GroupId, wall_ms: u64) {
        if group == self.known_topology.with(|topology| topology.cluster.home_group()) {
            self.log_clock.observe(&*self.clock, wall_ms);
        }
    }
}
