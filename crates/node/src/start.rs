//! Starts and stops a node: its state stores, state machines, Raft groups and drivers, in that order.
//!
//! Nothing here depends on RocksDB or QUIC, so the simulator starts the same node in its own environment.

mod disk;

pub use disk::{Disk, Keep};

use crate::bootstrap;
use crate::driver::copies;
use crate::driver::detection::rule_snapshot::RuleSnapshot;
use crate::driver::detection::shard::Shard;
use crate::driver::incidents::escalate::Escalation;
use crate::driver::incidents::grouping::AlertGrouping;
use crate::driver::incidents::outbox::Outbox;
use crate::driver::leases::{self, LeasedTask};
use crate::driver::raft::clocks::Clocks;
use crate::driver::raft::log_clock::LogClock;
use crate::driver::raft::proposer::{BatchSender, Proposer};
use crate::driver::raft::rejoin::{self, Comeback, NothingKept};
use crate::driver::raft::route::{Gate, Router};
use crate::driver::raft::{anchor, edition};
use crate::driver::refusals::{self, Refusals};
use crate::driver::replication::{pull, silence};
use crate::driver::views::journal::Journals;
use crate::driver::views::{self, Views};
use crate::driver::{erasure, indexes, retention};
use crate::handlers::hashing::Hashing;
use crate::handlers::verification::Verifier;
use crate::node::{ControlGroup, DataGroup, Node};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::watcher::Watcher;
use crate::world::World;
use consensus::{Group, GroupOptions, StartError, Timing};
use detection::rollout::RolloutLimits;
use disk::Back;
use identity::{Account, Policy, SessionKey};
use keyring::SigningKey;
use machine::control::ControlMachine;
use machine::data::{DataMachine, Observer};
use machine::evaluate::Prepare;
use machine::keys::KEYSPACES;
use machine::log_writer::AuditLogWriter;
use model::cluster::{Cluster, Node as NodeConfig, Region};
use model::time::Clock;
use model::{GroupId, NodeId};
use parking_lot::Mutex;
use pipeline::sink::Sink;
use pipeline::transform::enrich::Addresses;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// The factor for the Raft timing of the control group, which spans regions.
const CONTROL_SLOWER: u64 = 4;
/// The number of audit log pages that are built at once. Each keeps a processor busy for a while.
const AUDIT_PAGES_MAX: usize = 2;
/// The time limit for handing over leadership, and for other last steps, before a node stops.
const HANDOVER_WAIT: Duration = Duration::from_millis(500);

/// The built-in policies, checked once for all nodes of a simulation.
static POLICY: LazyLock<Arc<Policy>> = LazyLock::new(|| Arc::new(Policy::builtin()));

/// The parameters of a node's start.
pub struct Start {
    /// The cluster's description.
    pub cluster: Arc<Cluster>,
    /// The name of this node in the description.
    pub name: String,
    /// The environment of the node.
    pub world: World,
    /// The Raft timing inside the region.
    pub timing: Timing,
    /// The key that signs this region's audit checkpoints.
    pub audit_key: SigningKey,
    /// The lifetime of sessions in milliseconds.
    pub session_ms: u64,
    /// The cost of hashing a password.
    pub password_cost: identity::password::Cost,
    /// The detection rules, updated when they change.
    pub rules: watch::Receiver<RuleSnapshot>,
    /// The rollout limits for new rules.
    pub limits: RolloutLimits,
    /// The list that locates addresses, if one is configured.
    pub addresses: Option<Arc<Addresses>>,
    /// The sinks that notifications are sent to.
    pub sinks: Vec<Arc<dyn Sink>>,
    /// Further leased tasks, each run by one node of the region at a time.
    pub works: Vec<Arc<dyn LeasedTask>>,
    /// The journals of answered reads.
    pub journals: Arc<dyn Journals>,
    /// The state of this node's disk.
    pub disk: Disk,
    /// The first session key and administrator. Only set at the first start of a cluster.
    pub bootstrap: Option<(SessionKey, Account)>,
    /// **For tests only.** A defect that is planted in this node.
    pub defect: model::Planted,
    /// **For tests only.** Other sizes than the default ones.
    pub sizes: machine::Sizes,
}

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartFailed {
    /// The cluster's description does not contain the node.
    #[error("node '{0}' is not in the cluster's description")]
    Unknown(String),
    /// The disk failed, or contains unreadable data.
    #[error("the disk failed: {0}")]
    Disk(#[from] io::Error),
    /// A group did not start.
    #[error(transparent)]
    Group(#[from] StartError),
    /// This node lost its disk, and all other nodes lost theirs.
    #[error(transparent)]
    NothingKept(#[from] NothingKept),
    /// The restored data of this node cannot be used in this way.
    #[error("{0}")]
    Restored(String),
}

/// A started node and its background tasks.
pub struct Running {
    /// The node.
    pub node: Arc<Node>,
    router: Arc<Router>,
    tasks: JoinSet<()>,
    back: Back,
    leased: Option<Leased>,
}

/// The parameters of the leased tasks, which start once the node is complete.
struct Leased {
    rules: watch::Receiver<RuleSnapshot>,
    limits: RolloutLimits,
    sinks: Vec<Arc<dyn Sink>>,
    others: Vec<Arc<dyn LeasedTask>>,
}

/// Creates the groups of a node while it starts.
struct Groups<'a> {
    start: &'a Start,
    region: Region,
    place: &'a NodeConfig,
    clocks: Arc<Clocks>,
    /// Whether the next groups have to take this node in again.
    has_lost_log: bool,
    tasks: &'a mut JoinSet<()>,
}

impl Groups<'_> {
    async fn consensus(
        &self,
        id: GroupId,
        machine: Arc<dyn consensus::Machine>,
        slower: u64,
    ) -> Result<Group, StartError> {
        let timing = self.start.timing;
        let timing = Timing {
            heartbeat_ms: timing.heartbeat_ms * slower,
            election_min_ms: timing.election_min_ms * slower,
            election_max_ms: timing.election_max_ms * slower,
            ..timing
        };
        let world = &self.start.world;
        let options = GroupOptions {
            timing,
            first_beat: tokio::time::Instant::now() + world.until_beat(Duration::from_millis(timing.heartbeat_ms)),
            has_lost_log: self.has_lost_log,
            syncs_commits: id == GroupId::CONTROL,
            defect: self.start.defect,
            ..GroupOptions::new(id, self.place.id)
        };
        Group::start(options, world.engine.log(), Arc::clone(&world.link), machine).await
    }

    fn proposer(
        &mut self,
        group: &Group,
        id: GroupId,
        machine: Arc<dyn Prepare>,
        control: &Arc<ControlMachine>,
    ) -> Proposer {
        let is_member = |region: &Region| id == GroupId::CONTROL || region.id == self.region.id;
        let others = self.start.cluster.nodes().filter(|(region, node)| is_member(region) && node.id != self.place.id);
        let sender = BatchSender {
            group: group.clone(),
            id,
            machine,
            control: Arc::clone(control),
            local: self.place.id,
            others: others.map(|(_, node)| node.id).collect(),
            clocks: Arc::clone(&self.clocks),
            world: self.start.world.clone(),
            defect: self.start.defect,
        };
        Proposer::start(sender, self.tasks)
    }

    async fn control(&mut self) -> Result<ControlGroup, StartFailed> {
        let cluster = &self.start.cluster;
        let space = self.start.world.engine.space("control", &KEYSPACES)?;
        let log_writer = AuditLogWriter::new(Arc::clone(cluster), "control", GroupId::CONTROL);
        let machine = Arc::new(ControlMachine::open(space, Arc::clone(cluster), log_writer)?);
        let group = self
            .consensus(GroupId::CONTROL, Arc::clone(&machine) as Arc<dyn consensus::Machine>, CONTROL_SLOWER)
            .await?;
        let proposer = self.proposer(&group, GroupId::CONTROL, Arc::clone(&machine) as Arc<dyn Prepare>, &machine);
        Ok(ControlGroup { group, machine, proposer })
    }

    async fn data(
        &mut self,
        id: GroupId,
        observer: Arc<dyn Observer>,
        control: &ControlGroup,
    ) -> Result<DataGroup, StartFailed> {
        let cluster = &self.start.cluster;
        let space = self.start.world.engine.space(&format!("data-{}", id.get()), &KEYSPACES)?;
        let log_writer = AuditLogWriter::new(Arc::clone(cluster), self.region.name.as_str(), id);
        let machine = DataMachine::open(id, self.region.origin(), cluster.partitions, space, log_writer, observer)?;
        let machine = Arc::new(machine.planted(self.start.defect).sized(self.start.sizes));
        let group = self.consensus(id, Arc::clone(&machine) as Arc<dyn consensus::Machine>, 1).await?;
        let proposer = self.proposer(&group, id, Arc::clone(&machine) as Arc<dyn Prepare>, &control.machine);
        let others = self.region.nodes.iter().map(|node| node.id).filter(|node| *node != self.place.id).collect();
        let views = Views::new(&*self.start.world.entropy, others, self.start.journals.open(id)?)?;
        Ok(DataGroup { group, machine, proposer, views })
    }
}

impl Running {
    /// Starts a node. From now on it elects leaders, replicates and detects. A node that lost its disk rejoins the
    /// control group first, which may take as long as the other nodes need to answer.
    #[inline(never)]
    pub fn start(start: Start) -> futures::future::BoxFuture<'static, Result<Self, StartFailed>> {
        // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
        Box::pin(Self::begin(start))
    }

    async fn begin(mut start: Start) -> Result<Self, StartFailed> {
        let described = Arc::clone(&start.cluster);
        let (region, place) =
            described.node_named(&start.name).ok_or_else(|| StartFailed::Unknown(start.name.clone()))?;
        let router = Arc::new(Router::new(region.id));
        let link = Arc::clone(&start.world.link);
        let disk = std::mem::replace(&mut start.disk, Disk::Kept);
        let comeback = matches!(disk, Disk::Lost(..))
            .then(|| Comeback::new(Arc::clone(&described), region, place, Arc::clone(&link), Arc::clone(&router)));
        if comeback.is_none() {
            router.is_of(region.incarnation);
        }
        let clocks = Arc::new(Clocks::new(Arc::clone(&start.world.clock)));
        start.world.clock = Arc::clone(&clocks) as Arc<dyn Clock>;
        link.serve(Arc::clone(&router) as Arc<dyn transport::Handler>);
        let metrics = Arc::new(Metrics::new());
        let clock = Arc::clone(&start.world.clock);
        let log_clock = Arc::new(LogClock::default());
        let (of_metrics, of_log_clock) = (Arc::clone(&metrics), Arc::clone(&log_clock));
        let watcher = Watcher { metrics: of_metrics, clock, log_clock: of_log_clock, cluster: Arc::clone(&described) };
        let watcher = Arc::new(watcher);
        let mut tasks = JoinSet::new();
        let others = described.nodes().map(|(_, node)| node.id).filter(|node| *node != place.id).collect();
        tasks.spawn(Arc::clone(&clocks).run(start.world.clone(), others));
        let (region, has_lost_log) = (region.clone(), comeback.is_some());
        let mut groups =
            Groups { start: &start, region, place, clocks: Arc::clone(&clocks), has_lost_log, tasks: &mut tasks };
        let control = groups.control().await?;
        router.add(control.group.clone());
        let is_first = matches!(disk, Disk::New);
        let back = disk.back(&start, comeback, &control, &mut groups.region).await?;
        let region = groups.region.clone();
        groups.has_lost_log = matches!(back, Back::Returns(_));
        if matches!(back, Back::Begins) {
            // The other nodes of the region rejoin from this node, once it has all data.
            (0..described.groups).map(GroupId::new).for_each(|group| router.gate(group, Gate::Closed));
        }
        let mut data = BTreeMap::new();
        for id in (0..described.groups).map(GroupId::new) {
            let group = groups.data(id, Arc::clone(&watcher) as Arc<dyn Observer>, &control).await?;
            router.add(group.group.clone());
            data.insert(id, group);
        }
        if is_first {
            initialize(&described, &region, &control, &data).await;
        }
        if matches!(back, Back::Begins) {
            found(&data, &BTreeSet::from([place.id])).await;
        }
        let cluster = in_incarnation(&described, &region);
        let bootstrap = start.bootstrap.take();
        let (sinks, others) = (std::mem::take(&mut start.sinks), std::mem::take(&mut start.works));
        let (rules, limits) = (start.rules.clone(), start.limits.clone());
        let node = Arc::new(Node {
            region,
            place: place.clone(),
            world: start.world.clone(),
            control,
            data,
            metrics,
            audit_key: Arc::new(start.audit_key),
            session_ms: start.session_ms,
            hashing: Hashing::new(start.password_cost),
            refusals: Refusals::default(),
            audit_pages: Arc::new(Semaphore::new(AUDIT_PAGES_MAX)),
            verifier: Verifier::default(),
            stopping: Arc::new(AtomicBool::new(false)),
            rules: rules.clone(),
            addresses: start.addresses.take(),
            archive: std::sync::OnceLock::new(),
            backup: std::sync::OnceLock::new(),
            leaked: std::sync::OnceLock::new(),
            logins: std::sync::OnceLock::new(),
            piped: std::sync::OnceLock::new(),
            usage: Default::default(),
            uses: Default::default(),
            request_ids: Default::default(),
            patterns: Default::default(),
            history: Mutex::default(),
            policy: Arc::clone(&POLICY),
            capabilities: Mutex::default(),
            session_keys: Mutex::default(),
            incidents: tokio::sync::Mutex::default(),
            clocks,
            log_clock,
            sinks: sinks.clone(),
            links: Mutex::default(),
            forgotten: std::sync::OnceLock::new(),
            cluster,
        });
        router.node(&node);
        let leased = Some(Leased { rules, limits, sinks, others });
        let mut running = Self { node, router, tasks, back, leased };
        running.drive_links(bootstrap);
        if matches!(running.back, Back::Whole) {
            running.drive_leased();
        }
        Ok(running)
    }

    fn drive_links(&mut self, bootstrap: Option<(SessionKey, Account)>) {
        let node = &self.node;
        for group in node.data.keys() {
            for peer in node.cluster.regions.iter().filter(|peer| peer.id != node.region.id) {
                self.tasks.spawn(pull::run(Arc::clone(node), *group, peer.id));
            }
        }
        for group in node.data.keys() {
            self.tasks.spawn(views::run(Arc::clone(node), *group));
        }
        if let Some((key, account)) = bootstrap {
            self.tasks.spawn(bootstrap::set_up(Arc::clone(node), key, account));
        }
    }

    fn drive_leased(&mut self) {
        let Some(Leased { rules, limits, sinks, others }) = self.leased.take() else { return };
        let node = &self.node;
        self.tasks.spawn(anchor::run(Arc::clone(node)));
        self.tasks.spawn(edition::run(Arc::clone(node)));
        self.tasks.spawn(silence::run(Arc::clone(node)));
        self.tasks.spawn(refusals::run(Arc::clone(node)));
        self.tasks.spawn(indexes::run(Arc::clone(node)));
        self.tasks.spawn(copies::run(Arc::clone(node)));
        self.tasks.spawn(retention::run(Arc::clone(node)));
        self.tasks.spawn(erasure::run(Arc::clone(node)));
        let of = node.cluster.detection_shards;
        let shard = |number| Shard { number, of, rules: rules.clone(), limits: limits.clone() };
        let mut works: Vec<Arc<dyn LeasedTask>> = vec![Arc::new(AlertGrouping), Arc::new(Escalation)];
        works.extend((0..of).map(|number| Arc::new(shard(number)) as Arc<dyn LeasedTask>));
        works.extend(sinks.into_iter().flat_map(Outbox::lanes).map(|lane| Arc::new(lane) as Arc<dyn LeasedTask>));
        works.extend(others);
        self.tasks.spawn(leases::run(Arc::clone(node), works));
    }

    /// Waits until the node is complete: it is a member of every group again, or its region has caught up after
    /// starting over.
    pub async fn come_back(&mut self) {
        match &self.back {
            Back::Whole => return,
            Back::Returns(comeback) => {
                for data in self.node.data.values() {
                    comeback.data(&data.group).await;
                }
            }
            Back::Restored => erasure::raise_fences(&self.node).await,
            Back::Begins => {
                rejoin::catch_up(&self.node).await;
                erasure::raise_fences(&self.node).await;
                self.node.data.keys().for_each(|group| self.router.gate(*group, Gate::Open));
            }
        }
        self.back = Back::Whole;
        self.drive_leased();
    }

    /// Hands over leadership, then stops all tasks and groups. Acknowledged writes are durable already.
    pub async fn stop(mut self) {
        self.node.stopping.store(true, Ordering::Release);
        let _ = tokio::time::timeout(HANDOVER_WAIT, refusals::close(&self.node)).await;
        views::settle(&self.node, HANDOVER_WAIT).await;
        let groups: Vec<Group> =
            self.node.data.values().map(|data| data.group.clone()).chain([self.node.control.group.clone()]).collect();
        for group in &groups {
            if group.is_leader() {
                let others = group.status().voters.into_iter().find(|voter| *voter != self.node.place.id);
                if let Some(other) = others {
                    let _ = tokio::time::timeout(HANDOVER_WAIT, group.transfer_leader(other)).await;
                }
            }
        }
        self.tasks.shutdown().await;
        for group in groups {
            group.shutdown().await;
        }
        self.node.world.link.close().await;
    }
}

/// Initialises all groups at the first start. Every node proposes the same members, so it does not matter which one is
/// first.
async fn initialize(cluster: &Cluster, region: &Region, control: &ControlGroup, data: &BTreeMap<GroupId, DataGroup>) {
    let all: BTreeSet<NodeId> = cluster.nodes().map(|(_, node)| node.id).collect();
    found(data, &region.nodes.iter().map(|node| node.id).collect()).await;
    found_one(&control.group, &all).await;
}

/// Initialises the data groups of a region with these voters, unless they exist already.
async fn found(data: &BTreeMap<GroupId, DataGroup>, voters: &BTreeSet<NodeId>) {
    for data in data.values() {
        found_one(&data.group, voters).await;
    }
}

async fn found_one(group: &Group, voters: &BTreeSet<NodeId>) {
    if let Err(error) = group.initialize(voters).await {
        tracing::warn!(group = group.id().name(), %error, "the group could not be initialised");
    }
}

/// Returns the description with the current incarnation of a region.
fn in_incarnation(described: &Arc<Cluster>, region: &Region) -> Arc<Cluster> {
    let mut cluster = Arc::clone(described);
    if described.region(region.id) != Some(region) {
        let regions = &mut Arc::make_mut(&mut cluster).regions;
        regions.iter_mut().filter(|one| one.id == region.id).for_each(|one| one.clone_from(region));
    }
    cluster
}
