//! The options and the report of a run.

use crate::nemesis::Nemesis;
use crate::planted_bug::PlantedBug;
use crate::random::Random;
use crate::scenario::{Script, TopologyScenario};
use crate::trace::Verbosity;
use reference::{Feature, SwarmConfig};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that the cluster has to recover after everything is repaired.
pub const HEAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The kind of clients in a run, which determines the checks that apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WorkloadKind {
    /// The workload of the reference model.
    #[default]
    Model,
    /// Requests and events, whose entries in change logs, audit logs and the event log are counted.
    Logs,
    /// Like `Logs`, with many more events. This many nodes that hold leases are killed, and no other faults occur.
    KillLeaseholders(u64),
    /// Writes the data of two data subjects, and erases one of them on request.
    Subjects,
    /// The workload of the reference model, while the topology changes.
    Topology(TopologyScenario),
    /// The workload of the reference model, while the cluster grows to this many regions of this many nodes. The idle
    /// cluster is then measured.
    Scale { regions: usize, nodes: usize },
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// The seed, which determines the whole run.
    pub seed: u64,
    pub workload: WorkloadKind,
    pub planted_bug: Option<PlantedBug>,
    pub verbosity: Verbosity,
}

impl RunOptions {
    /// Returns the faults of the run.
    pub fn nemesis(&self) -> Nemesis {
        match self.workload {
            WorkloadKind::Model => Nemesis::new(self.seed),
            WorkloadKind::Logs | WorkloadKind::Subjects => Nemesis::new(self.seed).without_disk_loss(),
            WorkloadKind::KillLeaseholders(_) => Nemesis::for_leaseholders(self.seed),
            WorkloadKind::Topology(_) | WorkloadKind::Scale { .. } => Nemesis::new(self.seed).for_topology_changes(),
        }
    }

    /// Returns the features of the run. The search for a planted bug saves the time for backups unless it needs them.
    pub fn swarm(&self) -> SwarmConfig {
        let swarm = SwarmConfig::new(self.seed);
        let swarm = match self.workload {
            WorkloadKind::Model | WorkloadKind::Logs | WorkloadKind::KillLeaseholders(_) | WorkloadKind::Subjects => {
                swarm
            }
            WorkloadKind::Topology(TopologyScenario {
                script: Script::Drawn | Script::Walk | Script::Healing, ..
            }) => swarm.for_topology_changes(),
            WorkloadKind::Topology(_) | WorkloadKind::Scale { .. } => SwarmConfig { features: Vec::new(), ..swarm },
        };
        if self.planted_bug.is_none_or(PlantedBug::needs_backups) { swarm } else { swarm.without(Feature::Backups) }
    }

    /// Returns the time for which faults occur.
    pub(super) fn fault_duration(&self) -> Duration {
        Random::new(self.seed, 0x1e46).millis(8_000, 20_000)
            * if reference::Focus::from_seed(self.seed).is_some() { 2 } else { 1 }
    }
}

#[derive(Clone, Debug, Default)]
pub struct RunReport {
    pub seed: u64,
    /// The violated invariants, each after the name of its check and a colon; empty if the run has passed.
    pub violations: Vec<String>,
    /// The hash of everything that happened.
    pub trace_hash: String,
    /// The number of events in the hash.
    pub trace_event_count: u64,
    pub operations: u64,
    pub acknowledged: u64,
    /// The routes of the model's workload on which a request succeeded.
    pub routes: BTreeSet<reference::Route>,
    pub kills: u64,
    pub alerts: usize,
    /// The titles of the alerts' rules.
    pub rules: BTreeSet<String>,
    pub virtual_ms: u64,
    /// The last lines of the run's log.
    pub log_lines: Vec<String>,
    /// The figures of a measurement, or the state of the topology and of each node after a violation.
    pub notes: Vec<String>,
}
