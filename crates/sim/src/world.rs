//! The simulated environment of one run: nodes with their disks, clocks and links, and how they crash and restart.
//!
//! A crashed node sends nothing more. Its disk keeps everything that was synced, and as many of the queued writes as
//! the caller says.

mod disk;
mod elastic;
mod files;
mod images;
mod restore;
mod twins;

pub use images::Image;
pub use twins::SPARE;

use crate::backups::Vault;
use crate::clock::SimulatedClock;
use crate::conditions::Conditions;
use crate::door::{Removed, Watch, WatchedEngine, WatchedLink};
use crate::logging;
use crate::monitor::Monitor;
use crate::plant::Plant;
use crate::random::{Random, SeededEntropy};
use crate::setup;
use crate::sink::ExternalSink;
use crate::tier::Objects;
use crate::trace::Trace;
use backup::schedule::destination::Destination;
use blobs::BlobName;
use blobs::files::MemoryFiles;
use consensus::{RaftGroup, Timing};
use disk::Disk;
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
const ARCHIVE_PACE: ArchiveTiming = ArchiveTiming { interval_ms: 3_000, merge_immediately: true, grace_ms: 10_000 };

/// The time that a crashed node's Raft group has to stop its tasks.
const END_WAIT: Duration = Duration::from_secs(1);
/// The time that nodes without disks have to come back, in an otherwise healthy cluster.
const BACK_WITHIN: Duration = Duration::from_secs(90);

/// The handle by which clients reach a running node.
#[derive(Clone)]
pub struct NodeHandle {
    pub topics: Arc<Topics>,
    /// The router in front of the handlers, built for the first request.
    pub router: Arc<OnceLock<api::Router>>,
    /// Becomes true when the node crashes. Clients that still wait for a response get none.
    pub ended: watch::Receiver<bool>,
}

/// All running nodes.
pub type NodeHandles = Arc<Mutex<BTreeMap<NodeId, NodeHandle>>>;

/// A running node: everything that a crash destroys.
struct Process {
    /// None if the node was new at its start: one of `tasks` then has it, to wait for its admission.
    running: Option<RunningNode>,
    node: Arc<Node>,
    /// Whether the node must leave the cluster, and is ready to.
    is_due: Arc<AtomicBool>,
    engine: MemoryEngine,
    /// The disk's syncs, and the wait for recovery.
    tasks: JoinSet<()>,
    ended: watch::Sender<bool>,
}

/// The parts of a node that outlive its restarts.
struct Machine {
    clock: Arc<SimulatedClock>,
    /// The time until which syncs are slow, in virtual microseconds.
    slow_until: Arc<AtomicU64>,
    disk: Option<MemoryEngine>,
    /// The files of recordings, which are on the same disk.
    blobs: Arc<MemoryFiles>,
    /// The files that cannot be read for now.
    hidden: Vec<(BlobName, Vec<u8>)>,
    /// The journals of served reads.
    journals: MemoryJournalStore,
    boots: u64,
    /// The incarnation of its region.
    incarnation: u16,
    /// The topology that its last process knew.
    known: Option<KnownTopology>,
    /// Whether it joins the cluster, and has not been admitted yet.
    is_new: Arc<AtomicBool>,
}

impl Machine {
    fn new(began: Instant) -> Self {
        let clock = Arc::new(SimulatedClock::new(began));
        Self {
            blobs: Arc::new(MemoryFiles::new(Arc::clone(&clock) as _)),
            clock,
            slow_until: Arc::default(),
            disk: None,
            hidden: Vec::new(),
            journals: MemoryJournalStore::default(),
            boots: 0,
            incarnation: 0,
            known: None,
            is_new: Arc::default(),
        }
    }

    fn lose_blobs(&mut self) {
        self.hidden.clear();
        self.blobs = Arc::new(MemoryFiles::new(Arc::clone(&self.clock) as _));
    }

    /// Returns the description and the topology for its next start: the last known ones, or else the initial ones.
    fn recall(&mut self, id: NodeId, first: &Cluster) -> (Arc<Cluster>, KnownTopology) {
        let stored = self.known.as_ref().map(KnownTopology::get).filter(|stored| stored.is_adopted());
        let mut cluster = stored.as_ref().map_or(first, |stored| &stored.cluster).clone();
        let own = cluster.regions.iter_mut().filter(|region| region.nodes.iter().any(|node| node.id == id));
        own.for_each(|region| region.incarnation = self.incarnation);
        let known = KnownTopology::new(stored.map_or_else(|| Topology::seed(&cluster), Arc::unwrap_or_clone));
        self.known = Some(known.clone());
        (Arc::new(cluster), known)
    }
}

/// The size of a cluster, and what its nodes start with.
pub struct Shape {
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
    pub is_elastic: bool,
}

pub struct World {
    /// The description with which the cluster was founded, or is restored.
    pub cluster: Arc<Cluster>,
    pub trace: Arc<Trace>,
    pub network: MemoryNetwork,
    pub conditions: Arc<Conditions>,
    pub handles: NodeHandles,
    pub plant: Option<Plant>,
    /// The notification target outside the cluster.
    pub outside: Arc<ExternalSink>,
    /// The changes that each region has removed from its log.
    pub removed: Vec<Removed>,
    /// Set if the topology changes.
    pub monitor: Option<Arc<Monitor>>,
    /// The number of times that nodes have lost their disks.
    pub lost_disks: u64,
    /// The blobs of which a copy was damaged.
    pub damaged: BTreeSet<BlobName>,
    /// The object store of each region, if the seed has them.
    pub objects: BTreeMap<RegionId, Arc<Objects>>,
    /// The nodes that have left, and report their destroyed keys.
    reporters: JoinSet<()>,
    began: Instant,
    seed: u64,
    shape: Shape,
    vault: Vault,
    /// The region and the time of each power cut, in virtual microseconds.
    pub power_cuts: Vec<(usize, u64)>,
    /// The same for each crash of a node.
    pub crashes: Vec<(usize, u64)>,
    processes: BTreeMap<NodeId, Process>,
    machines: BTreeMap<NodeId, Machine>,
}

impl World {
    /// Creates an environment without running nodes.
    pub fn new(seed: u64, shape: Shape, plant: Option<Plant>, trace: Arc<Trace>) -> Self {
        consensus::set_seed(seed);
        let cluster = Arc::new(setup::cluster(shape.regions, shape.nodes, shape.groups));
        let network = MemoryNetwork::new(seed);
        let conditions = Arc::new(Conditions::default());
        let seen = Arc::clone(&conditions);
        network.set_conditions(move |from, to| seen.leg(from, to));
        let began = Instant::now();
        let mut machines = BTreeMap::new();
        for (region, described) in cluster.regions.iter().enumerate() {
            for (index, node) in described.nodes.iter().enumerate() {
                conditions.place(node.id, reference::Node { region, index });
                machines.insert(node.id, Machine::new(began));
            }
        }
        let monitor = shape.is_elastic.then(|| Arc::new(Monitor::new(Arc::clone(&conditions), Arc::clone(&trace))));
        Self {
            cluster,
            trace,
            network,
            conditions,
            handles: NodeHandles::default(),
            plant,
            outside: Arc::new(ExternalSink::new(seed)),
            removed: setup::REGIONS.iter().map(|_| Removed::default()).collect(),
            monitor,
            lost_disks: 0,
            objects: BTreeMap::new(),
            damaged: BTreeSet::new(),
            reporters: JoinSet::new(),
            began,
            seed,
            shape,
            vault: Vault::default(),
            processes: BTreeMap::new(),
            power_cuts: Vec::new(),
            crashes: Vec::new(),
            machines,
        }
    }

    /// Starts a node from its disk, unless it is running.
    pub async fn start(&mut self, id: NodeId, first: bool) {
        let Some(machine) = self.machines.get(&id).filter(|_| !self.is_up(id)) else { return };
        let is_new = first || machine.is_new.load(Ordering::Relaxed);
        if machine.known.as_ref().is_some_and(|known| known.get().former_nodes.contains_key(&id)) {
            self.trace.log(format!("{id} knows that it was removed, and deletes its data"));
            self.machines.remove(&id);
            return;
        }
        let (start, engine, tasks) =
            self.prepare(id, if is_new { start::DiskState::New } else { start::DiskState::Intact });
        match logging::on(id, RunningNode::start(start)).await {
            Ok(running) => self.serve(running, engine, tasks),
            Err(error) => {
                self.trace.finding(format!("restart: {id} does not start again: {error}"));
                self.network.kill(id);
                self.machine(id).disk = Some(engine.crash());
            }
        }
    }

    /// Gives crashed nodes empty disks, and waits until they have come back.
    pub async fn replace(&mut self, nodes: &[NodeId]) {
        self.lost_disks += 1;
        nodes.iter().for_each(|id| self.machine(*id).disk = None);
        nodes.iter().for_each(|id| self.machine(*id).lose_blobs());
        self.rejoin(nodes.iter().map(|id| (*id, start::DiskState::Lost(Box::new(|_| Ok(())), None))).collect()).await;
    }

    /// Starts nodes that have lost their disks or were restored, and waits until they have come back.
    async fn rejoin(&mut self, disks: Vec<(NodeId, start::DiskState)>) {
        let nodes: Vec<NodeId> = disks.iter().map(|(id, _)| *id).collect();
        let mut returning = JoinSet::new();
        for (id, disk) in disks {
            self.machine(id).journals.clear();
            let (start, engine, tasks) = self.prepare(id, disk);
            returning.spawn(tokio::time::timeout(BACK_WITHIN, async move {
                let mut running = logging::on(id, RunningNode::start(start)).await?;
                logging::on(id, running.finish_rejoin()).await;
                anyhow::Ok((running, engine, tasks))
            }));
        }
        while let Some(returned) = returning.join_next().await {
            match returned {
                // From the outside in: the task did not panic, did not time out, and the node started.
                Ok(Ok(Ok((running, engine, tasks)))) => self.serve(running, engine, tasks),
                Ok(Ok(Err(error))) => self.trace.finding(format!("restart: {nodes:?} without disks: {error}")),
                _ => self.trace.finding(format!("recovery: {nodes:?} do not rejoin after losing their disks")),
            }
        }
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).expect("unknown machine")
    }

    /// Connects a node's disk and link, and returns the parameters of its start.
    fn prepare(&mut self, id: NodeId, disk: start::DiskState) -> (StartParams, MemoryEngine, JoinSet<()>) {
        let machine = self.machines.get_mut(&id).expect("unknown machine");
        machine.boots += 1;
        let (cluster, known) = machine.recall(id, &self.cluster);
        let (region, member) = cluster.node(id).expect("a node that was removed does not start");
        let engine = machine.disk.take().unwrap_or_default();
        let position = setup::position(region.id);
        logging::name(id, &member.name);
        // One tenant is pinned to two regions; the observer reports its data if it arrives in the third.
        let is_forbidden =
            !self.shape.is_elastic && setup::TENANTS.iter().any(|plan| !plan.regions.contains(&position));
        let removed = self.removed.get(position).cloned().unwrap_or_default();
        let monitor = self.monitor.clone();
        let watch =
            Watch { node: id, trace: Arc::clone(&self.trace), plant: self.plant, is_forbidden, removed, monitor };
        let queued = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        // Each boot of each node has its own random streams.
        let purpose = id.get() * 1_000 + machine.boots;
        let syncs = Disk {
            node: id,
            engine: engine.clone(),
            queued: Arc::clone(&queued),
            slow_until: Arc::clone(&machine.slow_until),
            conditions: Arc::clone(&self.conditions),
            random: Random::new(self.seed, purpose ^ 0xd15c_0000),
            trace: Arc::clone(&self.trace),
        };
        tasks.spawn(syncs.run());
        let link = self.network.join(Peer { node: id, region: region.id, zone: member.zone.clone() });
        let interfaces = Interfaces {
            clock: Arc::clone(&machine.clock) as _,
            entropy: Arc::new(SeededEntropy::new(Random::new(self.seed, purpose ^ 0xe477_0000))),
            engine: Arc::new(WatchedEngine::new(engine.clone(), watch.clone(), queued)),
            link: Arc::new(WatchedLink::new(link, engine.log(), watch)),
            background: tokio::runtime::Handle::current(),
            detection: tokio::runtime::Handle::current(),
        };
        let is_founder = matches!(disk, start::DiskState::New) && !known.get().is_adopted();
        let start = StartParams {
            cluster: Arc::clone(&cluster),
            topology: known,
            name: member.name.clone(),
            world: interfaces,
            timing: Timing::default(),
            audit_key: audit_key(self.seed),
            settings: TopicSettings {
                session_ms: 3_600_000,
                password_cost: identity::password::HashCost::Cheap,
                rules: watch::channel(self.shape.rules.clone()).1,
                addresses: None,
                sinks: vec![Arc::clone(&self.outside) as _],
                backup: (self.shape.has_backups && self.shape.without_destination != Some(id))
                    .then(|| destination(&self.vault)),
                blobs: Some(Arc::clone(&machine.blobs) as _),
                has_root_key: true,
                data_dir: None,
            },
            journals: Arc::new(machine.journals.clone()),
            bootstrap: is_founder.then(|| self.shape.bootstrap.clone()),
            disk,
            defect: self.plant.and_then(Plant::defect).into(),
            sizes: self.shape.sizes,
        };
        (start, engine, tasks)
    }

    /// Registers a started node. Clients reach it once it is admitted and has recovered, as in the real binary.
    fn serve(&mut self, mut running: RunningNode, engine: MemoryEngine, mut tasks: JoinSet<()>) {
        let topics = Arc::clone(&running.topics);
        let handles = Arc::clone(&self.handles);
        let own = Arc::clone(&running.node);
        let id = own.local.id;
        let (ended_sender, ended) = watch::channel(false);
        let is_elastic = self.shape.is_elastic;
        self.machine(id).incarnation = own.region.incarnation;
        let has_archive = reference::uses_object_store(self.seed);
        if !has_archive {
            // Backups wait to learn whether the node has one.
            topics.backups.archive_exporter.get_or_init(|| None);
        }
        self.connect_store(&topics.recordings);
        // Otherwise all nodes have the same tasks.
        if self.shape.without_destination.is_some() {
            tasks.spawn(logging::on(id, Arc::clone(&topics.settings).exchange_offers()));
        }
        let opening = async move {
            tokio::join!(biased; node::host::wait_recovered(&topics.node), node::host::wait_rollback_check(&topics.node));
            if topics.node.divergence().is_some() {
                return;
            }
            if has_archive {
                let opened = topics.open_archive(&Default::default(), None, ARCHIVE_PACE).await;
                opened.expect("cannot open the in-memory archive");
            }
            // A node refuses relayed requests until it has its router.
            let router = match is_elastic {
                true => OnceLock::from(node::http::router(&topics, api::AllowedOrigins::default()).0),
                false => OnceLock::new(),
            };
            handles.lock().insert(id, NodeHandle { topics, router: Arc::new(router), ended });
        };
        let is_new = Arc::clone(&self.machine(id).is_new);
        let is_due = Arc::new(AtomicBool::new(false));
        let running = if is_new.load(Ordering::Relaxed) {
            tasks.spawn(logging::on(id, async move {
                running.finish_rejoin().await;
                is_new.store(false, Ordering::Relaxed);
                opening.await;
                std::future::pending::<()>().await;
            }));
            None
        } else {
            tasks.spawn(opening);
            Some(running)
        };
        if is_elastic {
            let leaver = Arc::clone(&own);
            let is_due = Arc::clone(&is_due);
            tasks.spawn(logging::on(id, topology::follow::run(Arc::clone(&own))));
            tasks.spawn(logging::on(id, async move {
                topology::leave::wait_for_removal(&leaver).await;
                is_due.store(true, Ordering::Relaxed);
            }));
        }
        self.processes.insert(id, Process { running, node: own, is_due, engine, tasks, ended: ended_sender });
    }

    /// Crashes a node. The first `surviving_writes` queued writes reach the disk, though they were never acknowledged.
    pub async fn crash(&mut self, id: NodeId, kept: u64) {
        let Some(process) = self.processes.remove(&id) else { return };
        self.handles.lock().remove(&id);
        self.network.kill(id);
        self.machine(id).blobs.crash();
        let disk = self.end(id, process, kept).await;
        let machine = self.machines.get_mut(&id).expect("unknown machine");
        machine.disk = Some(disk);
        if self.plant == Some(Plant::ReadsForgotten) {
            machine.journals.clear();
        }
    }

    /// Stops a process that has left the network, and returns its disk.
    async fn end(&mut self, id: NodeId, process: Process, kept: u64) -> MemoryEngine {
        self.crashes.push((self.conditions.region_of(id), self.trace.now_us()));
        let kept = usize::try_from(kept).unwrap_or(0).min(process.engine.pending_count());
        let disk = process.engine.crash_after_writing(kept);
        drop(process.tasks);
        process.ended.send_replace(true);
        let groups = groups_of(&process.node);
        drop(process.node);
        drop(process.running);
        for group in groups {
            let _ = tokio::time::timeout(END_WAIT, group.shutdown()).await;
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
    pub fn all(&self) -> Vec<NodeId> {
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
    pub fn of_region(&self, region: usize) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|node| self.region_of(*node) == region).collect()
    }
    pub fn is_up(&self, id: NodeId) -> bool {
        self.processes.contains_key(&id)
    }
    pub fn nodes(&self) -> impl Iterator<Item = Arc<Node>> + '_ {
        self.processes.values().map(|process| Arc::clone(&process.node))
    }
    /// Returns a running node of a region.
    pub fn node_in(&self, region: usize) -> Option<Arc<Node>> {
        let mut processes = self.processes.iter().filter(|(id, _)| self.region_of(**id) == region);
        processes.next().map(|(_, process)| Arc::clone(&process.node))
    }
    pub fn any_node(&self) -> Option<Arc<Node>> {
        self.nodes().next()
    }
    pub fn clock(&self, id: NodeId) -> &SimulatedClock {
        &self.machines[&id].clock
    }
    /// Makes a node's syncs slow for a while.
    pub fn slow_disk(&self, id: NodeId, time: Duration) {
        let until = self.trace.now_us() + u64::try_from(time.as_micros()).unwrap_or(0);
        self.machines[&id].slow_until.store(until, Ordering::Relaxed);
    }
    /// Sets whether the disks of running nodes acknowledge syncs without doing them.
    pub fn lie(&self, lies: bool) {
        self.processes.values().for_each(|process| process.engine.set_fake_syncs(lies));
    }
    /// Returns the leader of a group. If several nodes believe they lead, the one with the highest term counts.
    pub fn leader(&self, region: Option<usize>, group: GroupId) -> Option<NodeId> {
        let of_region = |id: &NodeId| region.is_none_or(|region| self.region_of(*id) == region);
        let groups = self.processes.iter().filter(|(id, _)| of_region(id)).filter_map(|(id, process)| {
            let node = &process.node;
            let group =
                if group == GroupId::CONTROL { &node.control.group } else { &node.data_groups.get(&group)?.group };
            group.is_leader().then(|| (group.status().term, *id))
        });
        groups.max().map(|(_, id)| id)
    }
    /// Returns why the disk or a group of a running node has stopped, if one has.
    pub fn fault(&self) -> Option<String> {
        self.processes.values().find_map(|process| {
            let node = &process.node;
            let group = groups_of(node).into_iter().find_map(|group| group.status().fatal_error);
            let group = group.or(node.divergence().map(|why| why.to_string()));
            process.engine.failure().or(group).map(|why| format!("stop: {} stopped by itself: {why}", node.local.name))
        })
    }
}

fn audit_key(seed: u64) -> SigningKey {
    SigningKey::generate(&SeededEntropy::new(Random::new(seed, 0xa0d1)))
}

fn destination(vault: &Vault) -> Arc<Destination> {
    Arc::new(Destination::simulated(Arc::new(vault.clone()), Arc::new(vault.clone())))
}

/// Returns all Raft groups of a node.
pub fn groups_of(node: &Node) -> Vec<RaftGroup> {
    node.data_groups.values().map(|data| data.group.clone()).chain([node.control.group.clone()]).collect()
}
