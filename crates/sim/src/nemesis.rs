//! Fault injection. The seed chooses which faults a run has.
//!
//! Correlated crashes, and leaders that crash and restart at once, find bugs that single crashes never find. Each
//! `step` injects one fault. Later steps restart crashed nodes (`restarts`) and repair the network (`heal_at`); `heal`
//! ends all faults. `LongPartition`, `LostDisk` and `LostRegion` occur at most once in a run without a [`Focus`].

mod addresses;
mod objects;
mod rollbacks;
pub mod topology_faults;

use crate::random::Random;
use crate::world::{DiskSnapshot, SimWorld};
use model::{GroupId, NodeId};
use reference::topology::region_name;
use reference::{FIRST_QUERIES_SEED, FIRST_RECORDINGS_SEED, Focus, ROLLBACK_SEEDS, Workload};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A leader crashes and restarts before any other node has noticed.
    LeaderRestart,
    /// One node is down for a while.
    NodeCrash,
    /// A whole region is down for a while.
    RegionOutage,
    /// Power fails everywhere at once.
    TotalPowerLoss,
    /// Power fails in one region, which restarts at once.
    RegionPowerCycle,
    /// One direction between two nodes of a region is cut.
    OneWayCut,
    /// A node is cut off from all others, in one direction or both.
    IsolateNode,
    /// A region is cut off from the others, in one direction or both.
    IsolateRegion,
    /// A region is cut off for longer than changes are retained.
    LongPartition,
    MessageLoss,
    /// Messages are late and overtake each other.
    MessageDelay,
    ClockJump,
    /// A wall clock runs fast or slow.
    ClockDrift,
    /// A node's requests, messages and writes wait, as in a process that is stopped.
    Stall,
    LostDisk,
    /// A region loses all its disks, with changes that no other region has.
    LostRegion,
    SlowDisk,
    /// A node that holds a lease in its region crashes or is cut off.
    KillLeaseholder,
    /// A copy of a recording changes on the disk.
    DamagedBlob,
    /// A region's object store is unreachable or slow, loses responses, or corrupts uploads.
    FailingObjectStore,
    /// Objects are lost, or change.
    DamagedObjects,
    /// A node goes back to a snapshot of its disk.
    RolledBackNode,
    RolledBackRegion,
    /// A node starts with its clock minutes or days off.
    WrongClockAtStart,
    /// A snapshot of a node starts while the node runs.
    ClonedNode,
    /// Two nodes restart, each with the address that the other's name still has.
    ExchangedAddresses,
    /// Nodes restart while no name can be looked up.
    SilentNameServer,
}

const ROLLBACK_FAULTS: [Fault; 3] = [Fault::RolledBackNode, Fault::RolledBackRegion, Fault::WrongClockAtStart];
const ADDRESS_FAULTS: [Fault; 3] = [Fault::ClonedNode, Fault::ExchangedAddresses, Fault::SilentNameServer];
/// The first seed in [`ROLLBACK_SEEDS`] that may also have the [`ADDRESS_FAULTS`].
pub const FIRST_ADDRESS_FAULTS_SEED: u64 = 850_001;

/// The faults that any seed may have, with the percentage of seeds that have it.
const FAULT_PERCENTAGES: [(Fault, u64); 18] = [
    (Fault::LeaderRestart, 35),
    (Fault::NodeCrash, 35),
    (Fault::RegionOutage, 25),
    (Fault::TotalPowerLoss, 20),
    (Fault::RegionPowerCycle, 35),
    (Fault::OneWayCut, 30),
    (Fault::IsolateNode, 30),
    (Fault::IsolateRegion, 35),
    (Fault::LongPartition, 40),
    (Fault::MessageLoss, 25),
    (Fault::MessageDelay, 35),
    (Fault::ClockJump, 20),
    (Fault::ClockDrift, 25),
    (Fault::Stall, 30),
    (Fault::LostDisk, 15),
    (Fault::LostRegion, 15),
    (Fault::SlowDisk, 35),
    (Fault::KillLeaseholder, 20),
];

/// The faults of one seed.
pub struct Nemesis {
    random: Random,
    faults: Vec<Fault>,
    /// The pause between two faults is half to twice this time.
    interval_ms: u64,
    /// The crashed nodes, ordered by the time at which they restart.
    restarts: BTreeMap<(Instant, NodeId), ()>,
    /// The time at which the faults of the network end.
    heal_at: Option<Instant>,
    /// The node whose clock may be wrong by hours.
    skewed_node: Option<NodeId>,
    /// The region in which a leaseholder is cut off. The other nodes there are its quorum, so none of them may crash.
    degraded_region: Option<usize>,
    /// The region that stays cut off while other faults of the network come and go, and until when.
    long_partition: Option<(usize, Instant)>,
    /// The region of the next fault.
    next_region: Option<usize>,
    focus: Option<Focus>,
    /// The faults of [`rollbacks`] that are still to come.
    pending_rollbacks: Vec<Fault>,
    /// The snapshots of the machines' disks, and the number of each region's last backup at that time.
    snapshots: BTreeMap<NodeId, DiskSnapshot>,
    backups_at_snapshot: Vec<u64>,
}

impl Nemesis {
    /// Chooses the faults and their interval.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x4e3e);
        let mut faults: Vec<Fault> = FAULT_PERCENTAGES
            .into_iter()
            .filter(|(_, percent)| random.chance(*percent))
            .map(|(fault, _)| fault)
            .collect();
        if random.chance(30) || faults.is_empty() {
            // The fault that has found most bugs is more likely.
            faults.extend([Fault::LeaderRestart, Fault::LeaderRestart]);
        }
        let interval_ms = random.between(200, 1_500);
        let focus = Focus::from_seed(seed);
        match focus {
            Some(Focus::Tables) => faults = vec![Fault::LongPartition, Fault::RegionPowerCycle],
            Some(Focus::Snapshots) => faults = vec![Fault::LongPartition, Fault::MessageDelay],
            Some(Focus::TenantDeletion) => faults = vec![Fault::MessageDelay],
            None => {}
        }
        let has_recordings = (FIRST_RECORDINGS_SEED..FIRST_QUERIES_SEED).contains(&seed);
        faults.extend((has_recordings && random.chance(50)).then_some(Fault::DamagedBlob));
        if reference::uses_object_store(seed) {
            faults.extend([Fault::FailingObjectStore; 2]);
            faults.extend((has_recordings && random.chance(50)).then_some(Fault::DamagedObjects));
        }
        let mut pending_rollbacks = Vec::new();
        if ROLLBACK_SEEDS.contains(&seed) {
            // A snapshot from before a lost disk would belong to an earlier incarnation of its region.
            faults.retain(|fault| !matches!(fault, Fault::LostDisk | Fault::LostRegion));
            let candidates = if seed < FIRST_ADDRESS_FAULTS_SEED {
                ROLLBACK_FAULTS.to_vec()
            } else {
                [ROLLBACK_FAULTS, ADDRESS_FAULTS].concat()
            };
            let required_index = random.index(candidates.len());
            pending_rollbacks.extend(
                (0..)
                    .zip(candidates)
                    .filter(|(index, _)| *index == required_index || random.chance(25))
                    .map(|(_, fault)| fault),
            );
        }
        Self {
            pending_rollbacks,
            snapshots: BTreeMap::new(),
            backups_at_snapshot: Vec::new(),
            random,
            faults,
            interval_ms,
            restarts: BTreeMap::new(),
            heal_at: None,
            skewed_node: None,
            degraded_region: None,
            long_partition: None,
            next_region: None,
            focus,
        }
    }

    /// Leaves out the faults that destroy a disk, and with it audit entries and events that no other region has.
    #[must_use]
    pub fn without_disk_loss(mut self) -> Self {
        self.faults.retain(|fault| !matches!(fault, Fault::LostDisk | Fault::LostRegion));
        self.faults.extend([Fault::LeaderRestart, Fault::RegionPowerCycle]);
        self
    }

    /// Creates a nemesis that only hits nodes that hold leases.
    pub fn for_leaseholders(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x4e3f);
        let interval_ms = random.between(300, 1_200);
        Self { random, faults: vec![Fault::KillLeaseholder], interval_ms, ..Self::new(seed) }
    }

    pub fn has_fault(&self, fault: Fault) -> bool {
        self.faults.contains(&fault) || self.pending_rollbacks.contains(&fault)
    }

    /// Returns whether a long partition is active, or a rollback fault is still to come.
    pub const fn has_pending_faults(&self) -> bool {
        self.long_partition.is_some() && self.focus.is_none() || !self.pending_rollbacks.is_empty()
    }

    /// Returns the maximum difference between the time on which nodes agree and the true time.
    pub fn skew_max(&self) -> Duration {
        Duration::from_millis(
            300 + 3_200 * u64::from(self.has_fault(Fault::ClockJump))
                + 500 * u64::from(self.has_fault(Fault::ClockDrift)),
        )
    }

    pub fn describe(&self) -> String {
        format!("faults {:?}, one every {} ms", [&self.faults[..], &self.pending_rollbacks].concat(), self.interval_ms)
    }

    /// Gives each clock an initial error of at most 200 ms if clocks may jump in this run.
    pub fn skew_clocks(&mut self, world: &SimWorld) {
        if self.faults.contains(&Fault::ClockJump) {
            for node in world.node_ids() {
                let offset_ms = self.random.between(0, 400) as i64 - 200;
                world.clock(node).set_offset(offset_ms);
            }
        }
    }

    /// Waits for a random interval, restarts the nodes that are due, and injects one fault. Losses of data are reported
    /// to the reference model.
    pub async fn step(&mut self, world: &mut SimWorld, model: Option<&Workload>) {
        let pause = self.random.millis(self.interval_ms / 2, self.interval_ms * 2);
        let until = Instant::now() + pause;
        while let Some(((due_at, node), ())) = self.restarts.pop_first() {
            if due_at > until {
                self.restarts.insert((due_at, node), ());
                break;
            }
            tokio::time::sleep_until(due_at).await;
            world.trace.log(format!("{node} restarts"));
            world.start(node, false).await;
        }
        tokio::time::sleep_until(until).await;
        // Repair the network when the long partition or the short faults are due to end. A long partition that is not
        // due stays.
        let is_partition_over = self.long_partition.take_if(|(_, until)| *until <= Instant::now()).is_some();
        if is_partition_over || self.heal_at.is_some_and(|due_at| due_at <= Instant::now()) {
            self.heal_at = None;
            self.degraded_region = None;
            self.heal_network(world);
        }
        if !self.pending_rollbacks.is_empty() && self.random.chance(30) {
            let fault = self.pending_rollbacks[self.random.index(self.pending_rollbacks.len())];
            return Box::pin(self.inject_rollback_fault(world, fault, model)).await;
        }
        let fault = match self.has_fault(Fault::LongPartition) && self.random.chance(30) {
            // It lasts so long that it has to start early.
            true => Fault::LongPartition,
            false => self.random.pick(&self.faults).copied().unwrap_or(Fault::LeaderRestart),
        };
        match fault {
            Fault::LostDisk | Fault::LostRegion => self.lose_disks(world, fault, model).await,
            _ => self.inject(world, fault).await,
        }
    }

    /// Destroys the disk of a node or the disks of a region. All other faults end first.
    async fn lose_disks(&mut self, world: &mut SimWorld, fault: Fault, model: Option<&Workload>) {
        self.faults.retain(|other| *other != fault);
        self.heal(world).await;
        let node = self.pick_node(world);
        let region = world.region_of(node);
        let region_nodes = world.node_ids_in(world.region_of(node));
        let lost = if fault == Fault::LostRegion { region_nodes.clone() } else { vec![node] };
        // Cut the region off first, so that it has writes that no other region gets.
        if lost == region_nodes {
            world.network.partition(&region_nodes, &other_nodes(world, &region_nodes));
            tokio::time::sleep(self.random.millis(0, 1_000)).await;
            model.inspect(|model| model.lose_region(region));
        }
        world.trace.log(format!("{lost:?} lose their disks"));
        for node in &lost {
            world.crash(*node, 0).await;
        }
        self.heal_network(world);
        world.replace_disks(&lost).await;
        world.trace.log(format!("{lost:?} are back"));
    }

    fn heal_network(&self, world: &SimWorld) {
        world.trace.log("the network is healed".into());
        world.network.heal_all();
        world.conditions.reset();
        world.object_stores.values().for_each(|store| *store.health.lock() = crate::object_store::StoreHealth::Healthy);
        self.apply_long_partition(world);
    }

    fn apply_long_partition(&self, world: &SimWorld) {
        if let Some((region, _)) = self.long_partition {
            world.trace.log(format!("{} stays cut off", region_name(region)));
            world.network.partition(&world.node_ids_in(region), &other_nodes(world, &world.node_ids_in(region)));
        }
    }

    fn schedule_heal(&mut self) {
        let due_at = Instant::now() + self.random.millis(300, 5_000);
        self.heal_at = Some(self.heal_at.map_or(due_at, |scheduled| scheduled.min(due_at)));
    }

    /// Crashes nodes, and schedules their restart after `from_ms` to `to_ms`.
    async fn crash(&mut self, world: &mut SimWorld, nodes: &[NodeId], from_ms: u64, to_ms: u64) {
        let downtime = self.random.millis(from_ms, to_ms);
        for node in nodes.iter().filter(|node| world.is_up(**node)).copied().collect::<Vec<_>>() {
            // The number of unsynced writes that still reach the disk.
            let surviving_writes = if self.random.chance(30) { self.random.below(4) } else { 0 };
            world.crash(node, surviving_writes).await;
            let stagger = if from_ms == 0 { Duration::ZERO } else { self.random.millis(0, 300) };
            self.restarts.insert((Instant::now() + downtime + stagger, node), ());
        }
    }

    /// Picks a region. After a long partition starts, the first pick is the region that is cut off.
    fn pick_region(&mut self, world: &SimWorld) -> usize {
        self.next_region.take().unwrap_or_else(|| *self.random.pick(&world.regions()).expect("a cluster has regions"))
    }

    fn pick_node(&mut self, world: &SimWorld) -> NodeId {
        let nodes = world.node_ids_in(self.pick_region(world));
        *self.random.pick(&nodes).expect("a region has nodes")
    }

    async fn inject(&mut self, world: &mut SimWorld, fault: Fault) {
        match fault {
            Fault::LeaderRestart => self.restart_leader(world).await,
            Fault::NodeCrash => {
                let node = self.pick_node(world);
                world.trace.log(format!("{node} crashes"));
                self.crash(world, &[node], 200, 8_000).await;
            }
            Fault::RegionOutage | Fault::RegionPowerCycle => {
                let region = self.pick_region(world);
                world.trace.log(format!("power fails in {} ({fault:?})", region_name(region)));
                let (from, to) = if fault == Fault::RegionOutage { (1_000, 6_000) } else { (0, 40) };
                self.crash(world, &world.node_ids_in(region), from, to).await;
                world.cut_power(&world.node_ids_in(region));
            }
            Fault::TotalPowerLoss => {
                world.trace.log("power fails everywhere".into());
                self.crash(world, &world.node_ids(), 0, 1_000).await;
                world.cut_power(&world.node_ids());
            }
            Fault::OneWayCut => {
                let nodes = world.node_ids_in(self.pick_region(world));
                let from = self.random.pick(&nodes).copied();
                let to = self.random.pick(&nodes).copied();
                if let (Some(from), Some(to)) = (from, to)
                    && from != to
                {
                    world.trace.log(format!("the link from {from} to {to} is cut"));
                    world.network.cut(from, to);
                    self.schedule_heal();
                }
            }
            Fault::IsolateNode => {
                let node = self.pick_node(world);
                let direction = self.random.below(3);
                world.trace.log(format!("{node} is cut off ({direction})"));
                self.cut_links(world, &[node], &other_nodes(world, &[node]), direction);
            }
            Fault::IsolateRegion => {
                let region = self.pick_region(world);
                let inside = world.node_ids_in(region);
                let direction = self.random.below(3);
                world.trace.log(format!("{} is cut off ({direction})", region_name(region)));
                self.cut_links(world, &inside, &other_nodes(world, &inside), direction);
            }
            Fault::LongPartition if self.focus.is_some() => self.restart_long_partition(world).await,
            Fault::LongPartition => {
                self.faults.retain(|other| *other != Fault::LongPartition);
                self.next_region = Some(self.pick_region(world));
                self.long_partition =
                    self.next_region.map(|region| (region, Instant::now() + self.random.millis(3_000, 12_000)));
                self.apply_long_partition(world);
            }
            Fault::KillLeaseholder => self.kill_leaseholder(world).await,
            Fault::DamagedBlob => self.damage_blobs(world),
            Fault::FailingObjectStore => self.fail_object_store(world),
            Fault::DamagedObjects => self.damage_objects(world),
            _ => self.inject_degradation(world, fault),
        }
    }

    /// Cuts a region off for just longer than changes are retained, unless one is cut off already.
    async fn restart_long_partition(&mut self, world: &mut SimWorld) {
        if self.long_partition.is_some() {
            return;
        }
        let region = self.pick_region(world);
        self.long_partition = Some((region, Instant::now() + self.random.millis(4_000, 6_000)));
        self.apply_long_partition(world);
        if self.has_fault(Fault::RegionPowerCycle) && self.random.chance(50) {
            self.next_region = Some(region);
            Box::pin(self.inject(world, Fault::RegionPowerCycle)).await;
        }
    }

    /// Injects a fault that crashes no node and cuts no link.
    fn inject_degradation(&mut self, world: &SimWorld, fault: Fault) {
        match fault {
            Fault::MessageLoss => {
                let ppm = self.random.between(1_000, 80_000);
                world.trace.log(format!("{ppm} of a million messages are lost"));
                world.conditions.loss_ppm.store(u32::try_from(ppm).unwrap_or(0), Ordering::Relaxed);
                self.schedule_heal();
            }
            Fault::MessageDelay => {
                let delay = self.random.below(60_000);
                let jitter = self.random.below(150_000);
                world.trace.log(format!("messages take {delay} to {} us more", delay + jitter));
                world.conditions.delay_us.store(delay, Ordering::Relaxed);
                world.conditions.jitter_us.store(jitter, Ordering::Relaxed);
                self.schedule_heal();
            }
            Fault::ClockJump => {
                let node = self.pick_node(world);
                let mut offset_ms = self.random.between(0, 6_000) as i64 - 3_000;
                if self.random.chance(25) {
                    // Only one clock at a time may be wrong by hours, because several could be the majority.
                    if let Some(previous) = self.skewed_node.replace(node) {
                        world.clock(previous).set_offset(0);
                    }
                    // Up to two hours.
                    offset_ms *= 2_400;
                    // A single node takes writes before it has compared clocks, and they would expire early.
                    if world.node_ids_in(0).len() == 1 {
                        offset_ms = offset_ms.abs();
                    }
                }
                world.trace.log(format!("the clock of {node} is off by {offset_ms} ms"));
                world.clock(node).set_offset(offset_ms);
            }
            Fault::SlowDisk => {
                let node = self.pick_node(world);
                let duration = self.random.millis(500, 4_000);
                world.trace.log(format!("the disk of {node} is slow for {} ms", duration.as_millis()));
                world.slow_disk(node, duration);
            }
            Fault::ClockDrift => {
                let node = self.pick_node(world);
                let drift_ms_per_second = self.random.between(0, 40).cast_signed() - 20;
                world.trace.log(format!("the clock of {node} gains {drift_ms_per_second} ms a second"));
                world.clock(node).set_drift(drift_ms_per_second);
            }
            Fault::Stall => {
                let node = self.pick_node(world);
                let duration = self.random.millis(200, 3_000);
                world.trace.log(format!("{node} stalls for {} ms", duration.as_millis()));
                world.conditions.stall(node, duration);
            }
            _ => {}
        }
    }

    /// Damages some of a node's blobs that have two more copies: in its region or, if that has one node, in other
    /// regions.
    fn damage_blobs(&mut self, world: &mut SimWorld) {
        let node = self.pick_node(world);
        let region_nodes = world.node_ids_in(world.region_of(node));
        let peers = if region_nodes.len() == 1 { world.node_ids() } else { region_nodes };
        let copies: Vec<_> = peers.into_iter().flat_map(|peer| world.blob_names(peer)).collect();
        for name in world.blob_names(node) {
            let is_redundant =
                copies.iter().filter(|copy| **copy == name).count() >= 3 && !world.damaged_blobs.contains(&name);
            if is_redundant && self.random.chance(15) {
                world.damage_blob(node, name);
            }
        }
    }

    /// Crashes or cuts off a leaseholder. The region keeps its quorum, so another node can take over.
    async fn kill_leaseholder(&mut self, world: &mut SimWorld) {
        let region = self.pick_region(world);
        if self.degraded_region == Some(region) || world.node_ids_in(region).into_iter().any(|node| !world.is_up(node))
        {
            return;
        }
        let leases = world.node_in(region).and_then(|node| node.home_group().machine.leases().ok()).unwrap_or_default();
        let leases: Vec<_> = leases.into_iter().collect();
        let Some((task, lease)) = self.random.pick(&leases) else { return };
        if self.degraded_region.is_none() && self.random.chance(25) {
            // The node runs on and trusts its lease until it learns of the next one.
            world.trace.log(format!("{}, the leaseholder of {task}, is cut off", lease.holder));
            self.cut_links(world, &[lease.holder], &other_nodes(world, &[lease.holder]), 2);
            self.heal_at = Some(Instant::now() + self.random.millis(2_000, 6_000));
            self.degraded_region = Some(region);
            return;
        }
        world.trace.log(format!("{}, the leaseholder of {task}, crashes", lease.holder));
        let downtime = if self.random.chance(50) { (0, 60) } else { (500, 4_000) };
        self.crash(world, &[lease.holder], downtime.0, downtime.1).await;
    }

    async fn restart_leader(&mut self, world: &mut SimWorld) {
        let groups = world.cluster.groups;
        let is_control = self.random.chance(10);
        let region = self.pick_region(world);
        let group = GroupId::new(u16::try_from(self.random.below(u64::from(groups))).unwrap_or(0));
        let leader = if is_control { world.leader(None, GroupId::CONTROL) } else { world.leader(Some(region), group) };
        let Some(leader) = leader else { return };
        world.trace.log(format!("leader {leader} crashes and restarts at once"));
        self.crash(world, &[leader], 0, 30).await;
        // The node is back before the next fault.
        self.restart_due(world, Duration::from_millis(31)).await;
    }

    async fn restart_due(&mut self, world: &mut SimWorld, within: Duration) {
        let until = Instant::now() + within;
        while let Some(((due_at, node), ())) = self.restarts.pop_first() {
            if due_at > until {
                self.restarts.insert((due_at, node), ());
                return;
            }
            tokio::time::sleep_until(due_at).await;
            world.start(node, false).await;
        }
    }

    /// Cuts links for a while. `direction` 0 cuts the links from `inside`, 1 cuts the links to `inside`, and 2 cuts
    /// both.
    fn cut_links(&mut self, world: &SimWorld, inside: &[NodeId], outside: &[NodeId], direction: u64) {
        for (inner, outer) in inside.iter().flat_map(|inner| outside.iter().map(move |outer| (*inner, *outer))) {
            if direction != 1 {
                world.network.cut(inner, outer);
            }
            if direction != 0 {
                world.network.cut(outer, inner);
            }
        }
        self.schedule_heal();
    }

    /// Repairs everything and starts every node.
    pub async fn heal(&mut self, world: &mut SimWorld) {
        self.heal_at = None;
        self.degraded_region = None;
        self.long_partition = None;
        self.heal_network(world);
        self.restarts.clear();
        for node in world.node_ids() {
            world.clock(node).set_offset(0);
            world.slow_disk(node, Duration::ZERO);
            world.start(node, false).await;
        }
    }
}

fn other_nodes(world: &SimWorld, nodes: &[NodeId]) -> Vec<NodeId> {
    world.node_ids().into_iter().filter(|node| !nodes.contains(node)).collect()
}
