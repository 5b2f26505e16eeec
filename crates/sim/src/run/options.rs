//! The options and the report of a run.

use crate::nemesis::Nemesis;
use crate::plant::Plant;
use crate::random::Random;
use crate::scenario::{Scenario, Script};
use crate::trace::Verbosity;
use reference::{Feature, SwarmConfig};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time that the cluster has to recover after everything is repaired.
pub const HEAL_WITHIN: Duration = Duration::from_secs(30);

/// The kind of clients in a run, which determines the checks that apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Load {
    /// The workload of the reference model.
    #[default]
    Model,
    /// Requests and events, whose entries in change logs, audit logs and the event log are counted.
    Logs,
    /// The same with many more events. This many nodes that hold leases are killed, and no other faults occur.
    Hunt(u64),
    /// Writes the data of two data subjects, and erases one of them on request.
    Subjects,
    /// The workload of the reference model, while the topology changes.
    Topology(Scenario),
    /// The same while the cluster grows to this many regions of this many nodes. The idle cluster is then measured.
    Scale { regions: usize, nodes: usize },
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The seed, which determines the whole run.
    pub seed: u64,
    pub load: Load,
    pub plant: Option<Plant>,
    pub verbosity: Verbosity,
}

impl Options {
    /// Returns the faults of the run.
    pub fn nemesis(&self) -> Nemesis {
        match self.load {
            Load::Model => Nemesis::new(self.seed),
            Load::Logs | Load::Subjects => Nemesis::new(self.seed).keeping_disks(),
            Load::Hunt(_) => Nemesis::hunter(self.seed),
            Load::Topology(_) | Load::Scale { .. } => Nemesis::new(self.seed).for_changes(),
        }
    }

    /// Returns the features of the run. The search for a planted bug saves the time for backups unless it needs them.
    pub fn swarm(&self) -> SwarmConfig {
        let swarm = SwarmConfig::new(self.seed);
        let swarm = match self.load {
            Load::Model | Load::Logs | Load::Hunt(_) | Load::Subjects => swarm,
            Load::Topology(Scenario { script: Script::Drawn | Script::Walk | Script::Healing, .. }) => {
                swarm.for_topology_changes()
            }
            Load::Topology(_) | Load::Scale { .. } => SwarmConfig { features: Vec::new(), ..swarm },
        };
        if self.plant.is_none_or(Plant::needs_backups) { swarm } else { swarm.without(Feature::Backups) }
    }

    /// Returns the time for which faults occur.
    pub(super) fn duration(&self) -> Duration {
        Random::new(self.seed, 0x1e46).millis(8_000, 20_000)
            * if reference::Focus::from_seed(self.seed).is_some() { 2 } else { 1 }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub seed: u64,
    /// The violated invariants, each after the name of its check and a colon; empty if the run has passed.
    pub findings: Vec<String>,
    /// The hash of everything that happened.
    pub trace: String,
    /// The number of events in the hash.
    pub events: u64,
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
    pub lines: Vec<String>,
    /// The figures of a measurement, or the state of the topology and of each node after a violation.
    pub notes: Vec<String>,
}
