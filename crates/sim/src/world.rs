//! The simulated environment of one run: nodes with their disks, clocks and links, and how they crash and restart.
//!
//! A crashed node sends nothing more. Its disk keeps everything that was synced, and as many of the queued writes as
//! the caller says.

mod restore;

use crate::backups::Vault;
use crate::clock::SimulatedClock;
use crate::door::{Removed, Watch, WatchedEngine, WatchedLink};
use crate::plant::Plant;
use crate::random::{Random, SeededEntropy};
use crate::setup;
use crate::sink::Outside;
use crate::trace::Trace;
use backup::schedule::destination::Destination;
use consensus::{Group, Timing};
use keyring::SigningKey;
use model::cluster::Cluster;
use model::{GroupId, NodeId};
use node::{Running, Settings, Start, Topics, start};
use parking_lot::Mutex;
use replica::Node;
use replica::audit_log::journal::MemoryJournals;
use replica::world::World as Doors;
use siem::rules::snapshot::RuleSnapshot;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage::{Engine as _, MemoryEngine};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{Leg, MemoryNetwork, Peer};

/// The time that a crashed group has to end its tasks.
const END_WAIT: Duration = Duration::from_secs(1);
/// The time that nodes without disks have to come back, in an otherwise healthy cluster.
const BACK_WITHIN: Duration = Duration::from_secs(90);

/// The network's conditions, which may change during a run.
#[derive(Default)]
pub struct Weather {
    /// The number of messages lost in a million.
    pub loss_ppm: AtomicU32,
    /// The most that is added to each delay at random, in microseconds. It makes messages overtake each other.
    pub jitter_us: AtomicU64,
    /// The time that is added to every delay, in microseconds.
    pub delay_us: AtomicU64,
    /// The times until which nodes send, receive and write nothing. Their timers go on.
    stalls: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Weather {
    fn leg(&self, from: NodeId, to: NodeId) -> Leg {
        let is_near = region_of(from) == region_of(to);
        let (least, spread) = if is_near { (200, 800) } else { (20_000, 40_000) };
        Leg {
            delay: Duration::from_micros(least + self.delay_us.load(Ordering::Relaxed))
                + self.stall_left(from).max(self.stall_left(to)),
            jitter: Duration::from_micros(spread + self.jitter_us.load(Ordering::Relaxed)),
            loss_ppm: self.loss_ppm.load(Ordering::Relaxed),
        }
    }
    /// Holds up everything that a node sends, receives and writes.
    pub fn stall(&self, node: NodeId, time: Duration) {
        self.stalls.lock().insert(node, Instant::now() + time);
    }
    /// Returns the time until a node's stall ends.
    pub fn stall_left(&self, node: NodeId) -> Duration {
        self.stalls.lock().get(&node).map_or(Duration::ZERO, |until| until.duration_since(Instant::now()))
    }
    /// Resets the network to its normal conditions.
    pub fn clear(&self) {
        self.loss_ppm.store(0, Ordering::Relaxed);
        self.jitter_us.store(0, Ordering::Relaxed);
        self.delay_us.store(0, Ordering::Relaxed);
    }
}

/// Returns the position of a node's region.
pub fn region_of(node: NodeId) -> usize {
    usize::try_from((node.get() - 1) / setup::NODES).unwrap_or(usize::MAX)
}

/// The access of clients to a running node.
#[derive(Clone)]
pub struct Seat {
    /// The handlers.
    pub topics: Arc<Topics>,
    /// The routes in front of it, built for the first request.
    pub router: Arc<OnceLock<api::Router>>,
    /// Becomes true when the node crashes. Clients that still wait for an answer get none.
    pub ended: watch::Receiver<bool>,
}

/// All running nodes.
pub type Seats = Arc<Mutex<BTreeMap<NodeId, Seat>>>;

struct Life {
    running: Running,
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
    /// The journals of answered reads.
    journals: MemoryJournals,
    lives: u64,
    /// The incarnation of its region.
    incarnation: u16,
}

/// The size of a cluster, and what its nodes start with.
pub struct Shape {
    /// The number of nodes in each region.
    pub nodes: u64,
    /// The number of data groups.
    pub groups: u16,
    /// The detection rules.
    pub rules: RuleSnapshot,
    /// The sizes at which nodes split their work.
    pub sizes: machine::Sizes,
    /// The first session key and account.
    pub bootstrap: (identity::SessionKey, identity::Account),
    /// Whether the regions are backed up.
    pub has_backups: bool,
}

/// The simulated environment.
pub struct World {
    /// The cluster description that every node has.
    pub cluster: Arc<Cluster>,
    /// The trace of the run.
    pub trace: Arc<Trace>,
    pub network: MemoryNetwork,
    /// The network's conditions.
    pub weather: Arc<Weather>,
    /// The running nodes.
    pub seats: Seats,
    /// The planted bug.
    pub plant: Option<Plant>,
    /// The notification target outside the cluster.
    pub outside: Arc<Outside>,
    /// The changes that each region has removed from its log.
    pub removed: Vec<Removed>,
    seed: u64,
    shape: Shape,
    vault: Vault,
    /// The region and the time of each power cut, in virtual microseconds.
    pub power_cuts: Vec<(usize, u64)>,
    /// The number of crashes of nodes.
    pub kills: u64,
    lives: BTreeMap<NodeId, Life>,
    machines: BTreeMap<NodeId, Machine>,
}

impl World {
    /// Creates an environment without running nodes.
    pub fn new(seed: u64, shape: Shape, plant: Option<Plant>, trace: Arc<Trace>) -> Self {
        consensus::seed(seed);
        let cluster = Arc::new(setup::cluster(shape.nodes, shape.groups));
        let network = MemoryNetwork::new(seed);
        let weather = Arc::new(Weather::default());
        let seen = Arc::clone(&weather);
        network.set_conditions(move |from, to| seen.leg(from, to));
        let start = Instant::now();
        let machine = || Machine {
            clock: Arc::new(SimulatedClock::new(start)),
            slow_until: Arc::default(),
            disk: None,
            journals: MemoryJournals::default(),
            lives: 0,
            incarnation: 0,
        };
        let machines = cluster.nodes().map(|(_, node)| (node.id, machine())).collect();
        Self {
            cluster,
            trace,
            network,
            weather,
            seats: Seats::default(),
            plant,
            outside: Arc::new(Outside::new(seed)),
            removed: setup::REGIONS.iter().map(|_| Removed::default()).collect(),
            seed,
            shape,
            vault: Vault::default(),
            lives: BTreeMap::new(),
            power_cuts: Vec::new(),
            kills: 0,
            machines,
        }
    }

    /// Starts a node from its disk. `first` says that the cluster is new.
    pub async fn start(&mut self, id: NodeId, first: bool) {
        if self.lives.contains_key(&id) {
            return;
        }
        let (start, engine, tasks) = self.prepare(id, if first { start::Disk::New } else { start::Disk::Kept });
        match Running::start(start).await {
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
        nodes.iter().for_each(|id| self.machine(*id).disk = None);
        self.come_back(nodes.iter().map(|id| (*id, start::Disk::Lost(Box::new(|_| Ok(())), None))).collect()).await;
    }

    /// Starts nodes that have lost their disks or were restored, and waits until they have come back.
    async fn come_back(&mut self, disks: Vec<(NodeId, start::Disk)>) {
        let (nodes, mut returning): (Vec<NodeId>, _) = (disks.iter().map(|(id, _)| *id).collect(), JoinSet::new());
        for (id, disk) in disks {
            self.machine(id).journals.clear();
            let (start, engine, tasks) = self.prepare(id, disk);
            returning.spawn(tokio::time::timeout(BACK_WITHIN, async move {
                let mut running = Running::start(start).await?;
                running.come_back().await;
                anyhow::Ok((running, engine, tasks))
            }));
        }
        while let Some(returned) = returning.join_next().await {
            match returned {
                Ok(Ok(Ok((running, engine, tasks)))) => self.serve(running, engine, tasks),
                Ok(Ok(Err(error))) => self.trace.finding(format!("restart: {nodes:?} without disks: {error}")),
                _ => self.trace.finding(format!("recovery: {nodes:?} do not come back without their disks")),
            }
        }
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).expect("machines are those of the description")
    }

    /// Connects a node's disk and link, and returns the parameters of its start.
    fn prepare(&mut self, id: NodeId, disk: start::Disk) -> (Start, MemoryEngine, JoinSet<()>) {
        let machine = self.machines.get_mut(&id).expect("machines are those of the description");
        machine.lives += 1;
        let mut cluster = Cluster::clone(&self.cluster);
        cluster.regions[region_of(id)].incarnation = machine.incarnation;
        let (region, place) = self.cluster.node(id).expect("machines are those of the description");
        let engine = machine.disk.take().unwrap_or_default();
        let is_forbidden = setup::TENANTS.iter().any(|plan| !plan.regions.contains(&region_of(id)));
        let removed = Arc::clone(&self.removed[region_of(id)]);
        let watch = Watch { node: id, trace: Arc::clone(&self.trace), plant: self.plant, is_forbidden, removed };
        let (queued, mut tasks) = (Arc::new(Notify::new()), JoinSet::new());
        let purpose = id.get() * 1_000 + machine.lives;
        let syncs = Disk {
            node: id,
            engine: engine.clone(),
            queued: Arc::clone(&queued),
            slow_until: Arc::clone(&machine.slow_until),
            weather: Arc::clone(&self.weather),
            random: Random::new(self.seed, purpose ^ 0xd15c_0000),
            trace: Arc::clone(&self.trace),
        };
        tasks.spawn(syncs.run());
        let link = self.network.join(Peer { node: id, region: region.id, zone: place.zone.clone() });
        let doors = Doors {
            clock: Arc::clone(&machine.clock) as _,
            entropy: Arc::new(SeededEntropy::new(Random::new(self.seed, purpose ^ 0xe477_0000))),
            engine: Arc::new(WatchedEngine::new(engine.clone(), watch.clone(), queued)),
            link: Arc::new(WatchedLink::new(link, engine.log(), watch)),
            background: tokio::runtime::Handle::current(),
        };
        let start = Start {
            cluster: Arc::new(cluster),
            name: place.name.clone(),
            world: doors,
            timing: Timing::default(),
            audit_key: audit_key(self.seed),
            settings: Settings {
                session_ms: 3_600_000,
                password_cost: identity::password::Cost::Cheap,
                rules: watch::channel(self.shape.rules.clone()).1,
                limits: detection::rollout::RolloutLimits::default(),
                addresses: None,
                sinks: vec![Arc::clone(&self.outside) as _],
                backup: self.shape.has_backups.then(|| destination(&self.vault)),
                pipeline_tasks: Vec::new(),
            },
            journals: Arc::new(machine.journals.clone()),
            bootstrap: matches!(disk, start::Disk::New).then(|| self.shape.bootstrap.clone()),
            disk,
            defect: self.plant.and_then(Plant::defect).into(),
            sizes: self.shape.sizes,
        };
        (start, engine, tasks)
    }

    /// Lets clients in when the program would.
    fn serve(&mut self, running: Running, engine: MemoryEngine, mut tasks: JoinSet<()>) {
        let (topics, seats) = (Arc::clone(&running.topics), Arc::clone(&self.seats));
        let (id, (tell_end, ended)) = (running.node.local.id, watch::channel(false));
        self.machine(id).incarnation = running.node.region.incarnation;
        topics.backups.events.get_or_init(|| None);
        tasks.spawn(async move {
            node::host::recover(&topics.node).await;
            seats.lock().insert(id, Seat { topics, router: Arc::default(), ended });
        });
        self.lives.insert(id, Life { running, engine, tasks, ended: tell_end });
    }

    /// Crashes a node. The first `kept` queued writes reached the disk, though they were never acknowledged.
    pub async fn crash(&mut self, id: NodeId, kept: u64) {
        let Some(life) = self.lives.remove(&id) else { return };
        self.kills += 1;
        self.seats.lock().remove(&id);
        self.network.kill(id);
        let kept = usize::try_from(kept).unwrap_or(0).min(life.engine.pending());
        let disk = life.engine.crash_keeping(kept);
        drop(life.tasks);
        life.ended.send_replace(true);
        let groups = groups_of(&life.running.node);
        drop(life.running);
        for group in groups {
            let _ = tokio::time::timeout(END_WAIT, group.shutdown()).await;
        }
        let machine = self.machines.get_mut(&id).expect("machines are those of the description");
        machine.disk = Some(disk);
        if self.plant == Some(Plant::ReadsForgotten) {
            machine.journals.clear();
        }
    }

    /// Takes from crashed nodes what only the end of a process spares.
    pub fn cut_power(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.power_cuts.push((region_of(*id), self.trace.now_us()));
            self.machines.get(id).expect("machines are those of the description").journals.clear();
        }
    }

    /// Returns every node, running or not.
    pub fn all(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }
    /// Returns the nodes of a region, by its position.
    pub fn of_region(&self, region: usize) -> Vec<NodeId> {
        self.machines.keys().copied().filter(|node| region_of(*node) == region).collect()
    }
    /// Whether a node runs.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.lives.contains_key(&id)
    }
    /// Returns the running nodes.
    pub fn nodes(&self) -> impl Iterator<Item = Arc<Node>> + '_ {
        self.lives.values().map(|life| Arc::clone(&life.running.node))
    }
    /// Returns a running node of a region.
    pub fn node_in(&self, region: usize) -> Option<Arc<Node>> {
        let mut lives = self.lives.iter().filter(|(id, _)| region_of(**id) == region);
        lives.next().map(|(_, life)| Arc::clone(&life.running.node))
    }
    /// Returns any running node.
    pub fn any_node(&self) -> Option<Arc<Node>> {
        self.nodes().next()
    }
    /// Returns a node's clock.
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
        self.lives.values().for_each(|life| life.engine.lie(lies));
    }
    /// Returns the leader of a group. If several nodes believe they lead, the one with the highest term counts.
    pub fn leader(&self, region: Option<usize>, group: GroupId) -> Option<NodeId> {
        let of_region = |id: &NodeId| region.is_none_or(|region| region_of(*id) == region);
        let groups = self.lives.iter().filter(|(id, _)| of_region(id)).filter_map(|(id, life)| {
            let node = &life.running.node;
            let group = if group == GroupId::CONTROL { &node.control.group } else { &node.data.get(&group)?.group };
            group.is_leader().then(|| (group.status().term, *id))
        });
        groups.max().map(|(_, id)| id)
    }
    /// Returns why the disk or a group of a running node has stopped, if one has.
    pub fn fault(&self) -> Option<String> {
        self.lives.values().find_map(|life| {
            let node = &life.running.node;
            let group = groups_of(node).into_iter().find_map(|group| group.status().fault);
            life.engine.failed().or(group).map(|why| format!("stop: {} stopped by itself: {why}", node.local.name))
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
pub fn groups_of(node: &Node) -> Vec<Group> {
    node.data.values().map(|data| data.group.clone()).chain([node.control.group.clone()]).collect()
}

/// A disk that syncs queued writes after a short random delay.
struct Disk {
    node: NodeId,
    engine: MemoryEngine,
    queued: Arc<Notify>,
    slow_until: Arc<AtomicU64>,
    weather: Arc<Weather>,
    random: Random,
    trace: Arc<Trace>,
}

impl Disk {
    async fn run(mut self) {
        loop {
            let waiting = self.engine.pending();
            if waiting == 0 {
                self.queued.notified().await;
                continue;
            }
            let is_slow = self.slow_until.load(Ordering::Relaxed) > self.trace.now_us() || self.random.below(200) == 0;
            let pause = if is_slow { self.random.micros(5_000, 80_000) } else { self.random.micros(50, 1_500) };
            tokio::time::sleep(pause + self.weather.stall_left(self.node)).await;
            self.engine.sync_some(waiting);
        }
    }
}
