//! The simulated environment of one run: nodes with their disks, clocks and links, and how they crash and restart.
//!
//! A crashed node sends nothing more. Its disk keeps everything that was synced, and as many of the queued writes as
//! the caller says.

mod clones;
mod disk;
mod files;
mod membership;
mod restore;
mod snapshots;

pub use clones::SPARE_HOST;
pub use snapshots::DiskSnapshot;

use crate::backups::MemoryBackupStore;
use crate::clock::SimulatedClock;
use crate::conditions::LinkConditions;
use crate::logging;
use crate::monitor::ClusterMonitor;
use crate::object_store::SimulatedObjectStore;
use crate::observer::{NodeObserver, ObservedEngine, ObservedLink, RemovedChanges};
use crate::planted_bug::PlantedBug;
use crate::random::{Random, SeededEntropy};
use crate::setup;
use crate::sink::ExternalSink;
use crate::trace::Trace;
use backup::schedule::destination::Destination;
use blobs::BlobName;
use blobs::files::MemoryFiles;
use consensus::{RaftGroup, Timing};
use disk::DiskSyncer;
use keyring::SigningKey;
use machine::state::known_topology::KnownTopology;
use model::RegionId;
use model::cluster::Cluster;
use model::{GroupId, NodeId, Topology};
use node::{RunningNode, StartParams, TopicSettings, Topics, start};
use parking_lot::Mutex;
use replica::Node;
use replica::audit_log::journal::MemoryJournalStore;
use replica::world::World as Interfaces;
use siem::rules::snapshot::RuleSnapshot;
use siem::search::worker::ArchiveTiming;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::{Engine as _, MemoryEngine};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{MemoryNetwork, Peer};

/// The archive writes, merges and deletes files several times within a run.
const ARCHIVE_SCHEDULE: ArchiveTiming = ArchiveTiming { interval_ms: 3_000, merge_immediately: true, grace_ms: 10_000 };

/// The time that a crashed node's Raft group has to stop its tasks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that nodes without disks have to come back, in an otherwise healthy cluster.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(90);

/// The handle by which clients reach a running node.
#[derive(Clone)]
pub struct NodeHandle {
    pub topics: Arc<Topics>,
    /// The router in front of the handlers, built for the first request.
    pub router: Arc<OnceLock<api::Router>>,
    /// Becomes true when the node crashes. Clients that still wait for a response get none.
    pub crashed: watch::Receiver<bool>,
}

/// All running nodes.
pub type NodeHandles = Arc<Mutex<BTreeMap<NodeId, NodeHandle>>>;

/// A running node: everything that a crash destroys.
struct NodeProcess {
    /// `None` if the node was joining when it started: one of `tasks` then owns it, and waits for its admission.
    running: Option<RunningNode>,
    node: Arc<Node>,
    /// Whether the node must leave the cluster, and is ready to.
    is_ready_to_leave: Arc<AtomicBool>,
    engine: MemoryEngine,
    /// The disk's syncs, and the wait for recovery.
    tasks: JoinSet<()>,
    crashed: watch::Sender<bool>,
}

/// The parts of a node that outlive its restarts.
struct SimulatedMachine {
    clock: Arc<SimulatedClock>,
    /// The time until which syncs are slow, in virtual microseconds.
    slow_until_us: Arc<AtomicU64>,
    disk: Option<MemoryEngine>,
    /// The files of recordings, which are on the same disk.
    blobs: Arc<MemoryFiles>,
    /// The files that cannot be read for now.
    hidden_blobs: Vec<(BlobName, Vec<u8>)>,
    /// The journals of served reads.
    journals: MemoryJournalStore,
    boot_count: u64,
    /// The incarnation of its region.
    incarnation: u16,
    /// The topology that its last process knew.
    known_topology: Option<KnownTopology>,
    /// Whether it joins the cluster, and has not been admitted yet.
    is_joining: Arc<AtomicBool>,
}

impl SimulatedMachine {
    fn new(started_at: Instant) -> Self {
        let clock = Arc::new(SimulatedClock::new(started_at));
        Self {
            blobs: Arc::new(MemoryFiles::new(Arc::clone(&clock) as _)),
            clock,
            slow_until_us: Arc::default(),
            disk: None,
            hidden_blobs: Vec::new(),
            journals: MemoryJournalStore::default(),
            boot_count: 0,
            incarnation: 0,
            known_topology: None,
            is_joining: Arc::default(),
        }
    }

    fn lose_blobs(&mut self) {
        self.hidden_blobs.clear();
        self.blobs = Arc::new(MemoryFiles::new(Arc::clone(&self.clock) as _));
    }

    /// Returns the description and the topology for its next start: the last known ones, or else the initial ones.
    fn boot_topology(&mut self, id: NodeId, initial: &Cluster) -> (Arc<Cluster>, KnownTopology) {
        let stored = self.known_topology.as_ref().map(KnownTopology::get).filter(|stored| stored.is_adopted());
        let mut cluster = stored.as_ref().map_or(initial, |stored| &stored.cluster).clone();
        let home_regions = cluster.regions.iter_mut().filter(|region| region.nodes.iter().any(|node| node.id == id));
        home_regions.for_each(|region| region.incarnation = self.incarnation);
        let known_topology = KnownTopology::new(stored.map_or_else(|| Topology::seed(&cluster), Arc::unwrap_or_clone));
        self.known_topology = Some(known_topology.clone());
        (Arc::new(cluster), known_topology)
    }
}

/// The size of a cluster, and what its nodes start with.
pub struct ClusterShape {
    pub regions: usize,
    /// The number of nodes in each region.
    pub nodes: u64,
    pub groups: u16,
    pub rules: RuleSnapshot,
    /// The sizes at which nodes split their work.
    pub sizes: machine::ChunkSizes,
    /// The first session key and account.
    pub bootstrap: (identity::SessionKey, identity::Account),
    pub has_backups: bool,
    /// A node whose settings lack the destination of the backups.
    pub without_destination: Option<NodeId>,
    /// Whether the topology changes. Nodes then also run the tasks that a real host has for that.
    pub changes_topology: bool,
}

pub struct SimWorld {
    /// The description with which the cluster was founded, or is restored.
    pub cluster: Arc<Cluster>,
    pub trace: Arc<Trace>,
    pub network: MemoryNetwork,
    pub conditions: Arc<LinkConditions>,
    pub handles: NodeHandles,
    pub planted_bug: Option<PlantedBug>,
    /// The notification target outside the cluster.
    pub sink: Arc<ExternalSink>,
    /// The changes that each region has removed from its log.
    pub removed_changes: Vec<RemovedChanges>,
    /// Set if the topology changes.
    pub monitor: Option<Arc<ClusterMonitor>>,
    /// The number of times that nodes have lost their disks.
    pub lost_disks: u64,
    /// The blobs of which a copy was damaged.
    pub damaged_blobs: BTreeSet<BlobName>,
    /// The object store of each region, if the seed has them.
    pub object_stores: BTreeMap<RegionId, Arc<SimulatedObjectStore>>,
    /// The nodes that have left, and report their destroyed keys.
    key_destruction_reporters: JoinSet<()>,
    started_at: Instant,
    seed: u64,
    shape: ClusterShape,
    backup_store: MemoryBackupStore,
    /// The region and the time of each power cut, in virtual microseconds.
    pub power_cuts: Vec<(usize, u64)>,
    /// The region and the time of each node crash, in virtual microseconds.
    pub crashes: Vec<(usize, u64)>,
    processes: BTreeMap<NodeId, NodeProcess>,
    machines: BTreeMap<NodeId, SimulatedMachine>,
}

impl SimWorld {
    /// Creates an environment without running nodes.
    pub fn new(seed: u64, shape: ClusterShape, planted_bug: Option<PlantedBug>, trace: Arc<Trace>) -> Self {
        consensus::set_seed(seed);
        let cluster = Arc::new(setup::cluster(shape.regions, shape.nodes, shape.groups));
        let network = MemoryNetwork::new(seed);
        let conditions = Arc::new(LinkConditions::default());
        let link_conditions = Arc::clone(&conditions);
        network.set_conditions(move |from, to| link_conditions.path_quality(from, to));
        let started_at = Instant::now();
        let mut machines = BTreeMap::new();
        for (region, description) in cluster.regions.iter().enumerate() {
            for (index, node) in description.nodes.iter().enumerate() {
                conditions.set_location(node.id, reference::Node { region, index });
                machines.insert(node.id, SimulatedMachine::new(started_at));
            }
        }
        let monitor =
            shape.changes_topology.then(|| Arc::new(ClusterMonitor::new(Arc::clone(&conditions), Arc::clone(&trace))));
        Self {
            cluster,
            trace,
            network,
            conditions,
            handles: NodeHandles::default(),
            planted_bug,
            sink: Arc::new(ExternalSink::new(seed)),
            removed_changes: setup::REGIONS.iter().map(|_| RemovedChanges::default()).collect(),
            monitor,
            lost_disks: 0,
            object_stores: BTreeMap::new(),
            damaged_blobs: BTreeSet::new(),
            key_destruction_reporters: JoinSet::new(),
            started_at,
            seed,
            shape,
            backup_store: MemoryBackupStore::default(),
            processes: BTreeMap::new(),
            power_cuts: Vec::new(),
            crashes: Vec::new(),
            machines,
        }
    }

    /// Starts a node from its disk, unless it is running.
    pub async fn start(&mut self, id: NodeId, is_new_cluster: bool) {
        let Some(machine) = self.machines.get(&id).filter(|_| !self.is_up(id)) else { return };
        let is_new = is_new_cluster || machine.is_joining.load(Ordering::Relaxed);
        if machine
            .known_topology
            .as_ref()
            .is_some_and(|known_topology| known_topology.get().former_nodes.contains_key(&id))
        {
            self.trace.log(format!("{id} knows that it was removed, and deletes its data"));
            self.machines.remove(&id);
            return;
        }
        let (start, engine, tasks) =
            self.prepare_start(id, if is_new { start::DiskState::New } else { start::DiskState::Intact });
        match logging::in_node(id, RunningNode::start(start)).await {
            Ok(running) => self.register_process(running, engine, tasks),
            Err(error) => {
                self.trace.record_violation(format!("restart: {id} does not start again: {error}"));
                self.network.kill(id);
                self.machine_mut(id).disk = Some(engine.crash());
            }
        }
    }

    /// Gives crashed nodes empty disks, and waits until they have come back.
    pub async fn replace_disks(&mut self, nodes: &[NodeId]) {
        self.lost_disks += 1;
        nodes.iter().for_each(|id| self.machine_mut(*id).disk = None);
        nodes.iter().for_each(|id| self.machine_mut(*id).lose_blobs());
        self.rejoin(nodes.iter().map(|id| (*id, start::DiskState::Lost(Box::new(|_| Ok(())), None))).collect()).await;
    }

    /// Starts nodes that have lost their disks or were restored, and waits until they have come back.
    async fn rejoin(&mut self, disks: Vec<(NodeId, start::DiskState)>) {
        let nodes: Vec<NodeId> = disks.iter().map(|(id, _)| *id).collect();
        let mut rejoining = JoinSet::new();
        for (id, disk) in disks {
            self.machine_mut(id).journals.clear();
            let (start, engine, tasks) = self.prepare_start(id, disk);
            rejoining.spawn(tokio::time::timeout(REJOIN_TIMEOUT, async move {
                let mut running = logging::in_node(id, RunningNode::start(start)).await?;
                logging::in_node(id, running.finish_rejoin()).await;
                anyhow::Ok((running, engine, tasks))
            }));
        }
        while let Some(result) = rejoining.join_next().await {
            match result {
                // From the outside in: the task did not panic, did not time out, and the node started.
                Ok(Ok(Ok((running, engine, tasks)))) => self.register_process(running, engine, tasks),
                Ok(Ok(Err(error))) => self.trace.record_violation(format!("restart: {nodes:?} without disks: {error}")),
                _ => self.trace.record_violation(format!("recovery: {nodes:?} do not rejoin after losing their disks")),
            }
        }
    }

    fn machine_mut(&mut self, id: NodeId) -> &mut SimulatedMachine {
        self.machines.get_mut(&id).expect("unknown machine")
    }

    /// Connects a node's disk and link, and returns the parameters of its start.
    fn prepare_start(&mut self, id: NodeId, disk: start::DiskState) -> (StartParams, MemoryEngine, JoinSet<()>) {
        let machine = self.machines.get_mut(&id).expect("unknown machine");
        machine.boot_count += 1;
        let (cluster, known_topology) = machine.boot_topology(id, &self.cluster);
        let (region, member) = cluster.node(id).expect("a node that was removed does not start");
        let engine = machine.disk.take().unwrap_or_default();
        let position = setup::region_position(region.id);
        logging::set_node_name(id, &member.name);
        // One tenant is pinned to two regions; the observer reports its data if it arrives in the third.
        let forbids_pinned_tenant =
            !self.shape.changes_topology && setup::TENANTS.iter().any(|plan| !plan.regions.contains(&position));
        let removed_changes = self.removed_changes.get(position).cloned().unwrap_or_default();
        let monitor = self.monitor.clone();
        let observer = NodeObserver {
            node: id,
            trace: Arc::clone(&self.trace),
            planted_bug: self.planted_bug,
            forbids_pinned_tenant,
            removed_changes,
            monitor,
        };
        let write_queued = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        // Each boot of each node has its own random streams.
        let stream_id = id.get() * 1_000 + machine.boot_count;
        let disk_syncer = DiskSyncer {
            node: id,
            engine: engine.clone(),
            write_queued: Arc::clone(&write_queued),
            slow_until_us: Arc::clone(&machine.slow_until_us),
            conditions: Arc::clone(&self.conditions),
            random: Random::new(self.seed, stream_id ^ 0xd15c_0000),
            trace: Arc::clone(&self.trace),
        };
        tasks.spawn(disk_syncer.run());
        let link = self.network.join(Peer { node: id, region: region.id, zone: member.zone.clone() });
        let interfaces = Interfaces {
            clock: Arc::clone(&machine.clock) as _,
            entropy: Arc::new(SeededEntropy::new(Random::new(self.seed, stream_id ^ 0xe477_0000))),
            engine: Arc::new(ObservedEngine::new(engine.clone(), observer.clone(), write_queued)),
            link: Arc::new(ObservedLink::new(link, engine.log(), observer)),
            background: tokio::runtime::Handle::current(),
            detection: tokio::runtime::Handle::current(),
        };
        let is_founder = matches!(disk, start::DiskState::New) && !known_topology.get().is_adopted();
        let start = StartParams {
            cluster: Arc::clone(&cluster),
            topology: known_topology,
            name: member.name.clone(),
            world: interfaces,
            timing: Timing::default(),
            audit_key: audit_key(self.seed),
            settings: TopicSettings {
                session_lifetime_ms: 3_600_000,
                password_cost: identity::password::HashCost::Cheap,
                rules: watch::channel(self.shape.rules.clone()).1,
                country_lookup: None,
                sinks: vec![Arc::clone(&self.sink) as _],
                backup: (self.shape.has_backups && self.shape.without_destination != Some(id))
                    .then(|| backup_destination(&self.backup_store)),
                blobs: Some(Arc::clone(&machine.blobs) as _),
                has_root_key: true,
                data_dir: None,
            },
            journals: Arc::new(machine.journals.clone()),
            bootstrap: is_founder.then(|| self.shape.bootstrap.clone()),
            disk,
            defect: self.planted_bug.and_then(PlantedBug::defect).into(),
            sizes: self.shape.sizes,
        };
        (start, engine, tasks)
    }

    /// Registers a started node. Clients reach it once it is admitted and has recovered, as in the real binary.
    fn register_process(&mut self, mut running: RunningNode, engine: MemoryEngine, mut tasks: JoinSet<()>) {
        let topics = Arc::clone(&running.topics);
        let handles = Arc::clone(&self.handles);
        let node = Arc::clone(&running.node);
        let id = node.local.id;
        let (crashed_sender, crashed) = watch::channel(false);
        let changes_topology = self.shape.changes_topology;
        self.machine_mut(id).incarnation = node.region.incarnation;
        let has_archive = reference::uses_object_store(self.seed);
        if !has_archive {
            // Backups wait until they know whether the node has an archive.
            topics.backups.archive_exporter.get_or_init(|| None);
        }
        self.connect_object_store(&topics.recordings);
        // Nodes need to exchange offers only if one of them lacks the backup destination.
        if self.shape.without_destination.is_some() {
            tasks.spawn(logging::in_node(id, Arc::clone(&topics.settings).exchange_offers()));
        }
        let recover_and_open = async move {
            tokio::join!(biased; node::host::wait_recovered(&topics.node), node::host::wait_rollback_check(&topics.node));
            if topics.node.divergence().is_some() {
                return;
            }
            if has_archive {
                let opened = topics.open_archive(&Default::default(), None, ARCHIVE_SCHEDULE).await;
                opened.expect("cannot open the in-memory archive");
            }
            // A node refuses relayed requests until it has its router.
            let router = match changes_topology {
                true => OnceLock::from(node::http::router(&topics, api::AllowedOrigins::default()).0),
                false => OnceLock::new(),
            };
            handles.lock().insert(id, NodeHandle { topics, router: Arc::new(router), crashed });
        };
        let is_joining = Arc::clone(&self.machine_mut(id).is_joining);
        let is_ready_to_leave = Arc::new(AtomicBool::new(false));
        let running = if is_joining.load(Ordering::Relaxed) {
            tasks.spawn(logging::in_node(id, async move {
                running.finish_rejoin().await;
                is_joining.store(false, Ordering::Relaxed);
                recover_and_open.await;
                std::future::pending::<()>().await;
            }));
            None
        } else {
            tasks.spawn(recover_and_open);
            Some(running)
        };
        if changes_topology {
            let leaver = Arc::clone(&node);
            let is_ready_to_leave = Arc::clone(&is_ready_to_leave);
            tasks.spawn(logging::in_node(id, topology::follow::run(Arc::clone(&node))));
            tasks.spawn(logging::in_node(id, async move {
                topology::leave::wait_for_removal(&leaver).await;
                is_ready_to_leave.store(true, Ordering::Relaxed);
            }));
        }
        self.processes
            .insert(id, NodeProcess { running, node, is_ready_to_leave, engine, tasks, crashed: crashed_sender });
    }

    /// Crashes a node. The first `surviving_writes` queued writes reach the disk, though they were never acknowledged.
    pub async fn crash(&mut self, id: NodeId, surviving_writes: u64) {
        let Some(process) = self.processes.remove(&id) else { return };
        self.handles.lock().remove(&id);
        self.network.kill(id);
        self.machine_mut(id).blobs.crash();
        let disk = self.stop_process(id, process, surviving_writes).await;
        let machine = self.machines.get_mut(&id).expect("unknown machine");
        machine.disk = Some(disk);
        if self.planted_bug == Some(PlantedBug::ReadsForgotten) {
            machine.journals.clear();
        }
    }

    /// Stops a process that has left the network, and returns its disk.
    async fn stop_process(&mut self, id: NodeId, process: NodeProcess, surviving_writes: u64) -> MemoryEngine {
        self.crashes.push((self.conditions.region_of(id), self.trace.now_us()));
        let surviving_writes = usize::try_from(surviving_writes).unwrap_or(0).min(process.engine.pending_count());
        let disk = process.engine.crash_after_writing(surviving_writes);
        drop(process.tasks);
        process.crashed.send_replace(true);
        let groups = raft_groups(&process.node);
        drop(process.node);
        drop(process.running);
        for group in groups {
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, group.shutdown()).await;
        }
        disk
    }

    /// Turns the crash of nodes into a power cut: their journals of reads lose what is not synced.
    pub fn cut_power(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.power_cuts.push((self.conditions.region_of(*id), self.trace.now_us()));
            self.machines.get(id).expect("unknown machine").journals.cut_power();
        }
    }

    /// Returns every node, running or not.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }
    /// Returns the position of a node's region.
    pub fn region_of(&self, id: NodeId) -> usize {
        self.conditions.region_of(id)
    }
    /// Returns the positions of the regions that have machines.
    pub fn regions(&self) -> Vec<usize> {
        self.machines.keys().map(|id| self.region_of(*id)).collect::<BTreeSet<_>>().into_iter().collect()
    }
    /// Returns the nodes of a region, by its position.
    pub fn node_ids_in(&self, region: usize) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|node| self.region_of(*node) == region).collect()
    }
    pub fn is_up(&self, id: NodeId) -> bool {
        self.processes.contains_key(&id)
    }
    pub fn running_nodes(&self) -> impl Iterator<Item = Arc<Node>> + '_ {
        self.processes.values().map(|process| Arc::clone(&process.node))
    }
    /// Returns a running node of a region.
    pub fn node_in(&self, region: usize) -> Option<Arc<Node>> {
        let mut processes = self.processes.iter().filter(|(id, _)| self.region_of(**id) == region);
        processes.next().map(|(_, process)| Arc::clone(&process.node))
    }
    pub fn any_node(&self) -> Option<Arc<Node>> {
        self.running_nodes().next()
    }
    pub fn clock(&self, id: NodeId) -> &SimulatedClock {
        &self.machines[&id].clock
    }
    /// Makes a node's syncs slow for a while.
    pub fn slow_disk(&self, id: NodeId, duration: Duration) {
        let until_us = self.trace.now_us() + u64::try_from(duration.as_micros()).unwrap_or(0);
        self.machines[&id].slow_until_us.store(until_us, Ordering::Relaxed);
    }
    /// Sets whether the disks of running nodes acknowledge syncs without doing them.
    pub fn set_fake_syncs(&self, is_enabled: bool) {
        self.processes.values().for_each(|process| process.engine.set_fake_syncs(is_enabled));
    }
    /// Returns the leader of a group. If several nodes believe they lead, the one with the highest term counts.
    pub fn leader(&self, region: Option<usize>, group: GroupId) -> Option<NodeId> {
        let is_in_region = |id: &NodeId| region.is_none_or(|region| self.region_of(*id) == region);
        let groups = self.processes.iter().filter(|(id, _)| is_in_region(id)).filter_map(|(id, process)| {
            let node = &process.node;
            let group =
                if group == GroupId::CONTROL { &node.control.group } else { &node.data_groups.get(&group)?.group };
            group.is_leader().then(|| (group.status().term, *id))
        });
        groups.max().map(|(_, id)| id)
    }
    /// Returns why the disk or a group of a running node has stopped, if one has.
    pub fn fatal_error(&self) -> Option<String> {
        self.processes.values().find_map(|process| {
            let node = &process.node;
            let group_error = raft_groups(node).into_iter().find_map(|group_error| group_error.status().fatal_error);
            let group_error = group_error.or(node.divergence().map(|reason| reason.to_string()));
            process
                .engine
                .failure()
                .or(group_error)
                .map(|reason| format!("stop: {} stopped by itself: {reason}", node.local.name))
        })
    }
}

fn audit_key(seed: u64) -> SigningKey {
    SigningKey::generate(&SeededEntropy::new(Random::new(seed, 0xa0d1)))
}

fn backup_destination(store: &MemoryBackupStore) -> Arc<Destination> {
    Arc::new(Destination::simulated(Arc::new(store.clone()), Arc::new(store.clone())))
}

/// Returns all Raft groups of a node.
pub fn raft_groups(node: &Node) -> Vec<RaftGroup> {
    node.data_groups.values().map(|data| data.group.clone()).chain([node.control.group.clone()]).collect()
}
