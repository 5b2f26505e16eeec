//! Opens the Raft groups of a node: at its start, and whenever the topology adds some.
//!
//! Invariant: a node that has lost its logs never initialises a data group here, and closes the group's gate before
//! other nodes can reach it.

use super::parameters::NodeStartError;
use crate::rejoin::gates::{GateState, RaftGates};
use consensus::{GroupOptions, RaftGroup, StartError, Timing};
use machine::compat::FeatureVersion;
use machine::control::ControlMachine;
use machine::data::{DataMachine, MachineObserver};
use machine::keys::KEYSPACES;
use machine::log::evaluate::PrepareEntry;
use machine::state::known_topology::KnownTopology;
use machine::state::log_writer::AuditLogWriter;
use model::cluster::Region;
use model::{GroupId, NodeId};
use replica::audit_log::journal::JournalStore;
use replica::audit_log::pending::PendingReads;
use replica::locate::GroupLocator;
use replica::raft::clocks::ClusterClock;
use replica::raft::proposer::{BatchSender, Proposer};
use replica::rollback_check::RollbackCheck;
use replica::wait::run_blocking;
use replica::world::World;
use replica::{ControlGroup, DataGroup, Node};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The factor for the Raft timing of the control group, which spans regions.
const CONTROL_TIMING_FACTOR: u64 = 4;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const MISMATCH_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct GroupOpener {
    pub world: World,
    pub topology: KnownTopology,
    pub timing: Timing,
    pub journals: Arc<dyn JournalStore>,
    pub defect: model::PlantedDefect,
    pub sizes: machine::ChunkSizes,
    pub region: Region,
    pub local_id: NodeId,
    pub clocks: Arc<ClusterClock>,
    pub rollback_check: Arc<RollbackCheck>,
    pub locator: Arc<GroupLocator>,
    pub observer: Arc<dyn MachineObserver>,
    pub gates: Arc<RaftGates>,
    /// Whether this node has lost the logs of the groups that are opened next.
    pub has_lost_log: bool,
    /// Whether other nodes have created those groups, so that this node waits to be added.
    pub waits_to_be_added: bool,
    /// Whether this node creates those groups alone, because its region starts with it.
    pub is_sole_founder: bool,
    pub tasks: JoinSet<()>,
}

impl GroupOpener {
    async fn start_raft(
        &self,
        id: GroupId,
        machine: Arc<dyn consensus::StateMachine>,
        waits_to_be_added: bool,
    ) -> Result<RaftGroup, StartError> {
        let timing = self.timing;
        let factor = if id == GroupId::CONTROL { CONTROL_TIMING_FACTOR } else { 1 };
        let timing = Timing {
            heartbeat_ms: timing.heartbeat_ms * factor,
            election_min_ms: timing.election_min_ms * factor,
            election_max_ms: timing.election_max_ms * factor,
            ..timing
        };
        let world = &self.world;
        let options = GroupOptions {
            timing,
            first_heartbeat: tokio::time::Instant::now()
                + world.until_next_tick(Duration::from_millis(timing.heartbeat_ms)),
            has_lost_log: self.has_lost_log,
            waits_to_be_added,
            syncs_commits: id == GroupId::CONTROL,
            defect: self.defect,
            ..GroupOptions::new(id, self.local_id)
        };
        RaftGroup::start(options, world.engine.log(), Arc::clone(&world.link), machine).await
    }

    fn start_proposer(
        &mut self,
        group: &RaftGroup,
        id: GroupId,
        machine: Arc<dyn PrepareEntry>,
        control: &Arc<ControlMachine>,
    ) -> Proposer {
        let sender = BatchSender {
            group: group.clone(),
            id,
            machine,
            control: Arc::clone(control),
            local: self.local_id,
            region: (id != GroupId::CONTROL).then_some(self.region.id),
            known_topology: self.topology.clone(),
            locator: Arc::clone(&self.locator),
            clocks: Arc::clone(&self.clocks),
            rollback_check: Arc::clone(&self.rollback_check),
            world: self.world.clone(),
            defect: self.defect,
        };
        Proposer::start(sender, &mut self.tasks)
    }

    pub async fn open_control(&mut self) -> Result<ControlGroup, NodeStartError> {
        let founding = Arc::new(self.topology.get().founding.clone());
        let state_store = self.world.engine.state_store("control", &KEYSPACES)?;
        let log_writer = AuditLogWriter::new(self.topology.clone(), "control", GroupId::CONTROL);
        let machine = Arc::new(ControlMachine::open(state_store, founding, log_writer)?);
        // The first entry of this version prevents a downgrade to any release before the previous one. So a node that
        // was upgraded by mistake starts no group while such nodes run, even if it is a majority by itself.
        let skips_releases = machine.control().feature_version < FeatureVersion::OLDEST_PEER
            && !machine.control().session_keys.is_empty();
        let must_wait = async || skips_releases && !self.world.link.find_version_mismatches().await.is_empty();
        if must_wait().await {
            tracing::warn!("waiting for the older nodes to stop; until then, this one can get its old release again");
            while must_wait().await {
                tokio::time::sleep(MISMATCH_POLL_INTERVAL).await;
            }
        }
        let group = self
            .start_raft(
                GroupId::CONTROL,
                Arc::clone(&machine) as Arc<dyn consensus::StateMachine>,
                self.waits_to_be_added,
            )
            .await?;
        let proposer =
            self.start_proposer(&group, GroupId::CONTROL, Arc::clone(&machine) as Arc<dyn PrepareEntry>, &machine);
        Ok(ControlGroup { group, machine, proposer })
    }

    pub async fn open_data(&mut self, id: GroupId, control: &ControlGroup) -> Result<DataGroup, NodeStartError> {
        let topology = self.topology.get();
        let observer = Arc::clone(&self.observer);
        let cluster = &topology.cluster;
        let founders = topology.extension.founders.get(&(self.region.id, id));
        let founders =
            founders.filter(|ids| ids.contains(&self.local_id) && !self.has_lost_log && !self.is_sole_founder);
        let is_added = id.get() >= cluster.groups && !self.has_lost_log;
        let waits_to_be_added = (self.waits_to_be_added || is_added) && founders.is_none() && !self.is_sole_founder;
        let reads = PendingReads::new(&*self.world.entropy, self.journals.open(id)?)?;
        // Creating a database syncs dozens of files, and the node may be serving.
        let engine = Arc::clone(&self.world.engine);
        let state_store = run_blocking(move || engine.state_store(&format!("data-{}", id.get()), &KEYSPACES)).await;
        let state_store = state_store.map_err(|problem| std::io::Error::other(problem.to_string()))??;
        let log_writer = AuditLogWriter::new(self.topology.clone(), self.region.name.as_str(), id);
        let machine =
            DataMachine::open(id, self.region.origin(), cluster.partitions, state_store, log_writer, observer)?;
        let machine = Arc::new(machine.with_defect(self.defect).with_sizes(self.sizes));
        let group =
            self.start_raft(id, Arc::clone(&machine) as Arc<dyn consensus::StateMachine>, waits_to_be_added).await?;
        let proposer = self.start_proposer(&group, id, Arc::clone(&machine) as Arc<dyn PrepareEntry>, &control.machine);
        // A founder whose replica has been deleted since must not create the group again.
        if let Some(founders) = founders.filter(|_| group.has_joined()) {
            initialize_group(&group, founders).await;
        }
        if self.has_lost_log {
            self.gates.set(id, GateState::Closed);
        }
        self.gates.add(group.clone());
        Ok(DataGroup { group, machine, proposer, reads })
    }

    /// Opens the groups that are added later, until the node stops.
    pub async fn open_added_groups(mut self, node: Arc<Node>) {
        self.has_lost_log = false;
        self.is_sole_founder = false;
        let mut epochs = self.topology.subscribe();
        loop {
            let Some(id) = self.topology.get().group_ids().nth(node.data_groups.count()) else {
                let _ = epochs.changed().await;
                continue;
            };
            match self.open_data(id, &node.control).await {
                Ok(group) => node.data_groups.push(id, group),
                Err(error) => {
                    tracing::error!(%error, group = id.name(), "an added group cannot be opened; retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
}

pub(super) async fn initialize_group(group: &RaftGroup, voters: &BTreeSet<NodeId>) {
    if let Err(error) = group.initialize(voters).await {
        tracing::warn!(group = group.id().name(), %error, "the group could not be initialised");
    }
}
