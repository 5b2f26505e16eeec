//! Fault injection. The seed chooses which faults a run has.
//!
//! Correlated crashes, and leaders that crash and restart at once, find bugs that single crashes never find. Each
//! `step` injects one fault. Later steps restart crashed nodes (`restarts`) and repair the network (`heal_at`); `heal`
//! ends all faults. `LongPartition`, `LostDisk` and `LostRegion` occur at most once in a run without a [`Focus`].

mod addresses;
mod objects;
mod pasts;
pub mod storm;

use crate::random::Random;
use crate::world::{Image, World};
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
    Bounce,
    /// One node is down for a while.
    Crash,
    /// A whole region is down for a while.
    Region,
    /// Power fails everywhere at once.
    Power,
    /// Power fails in one region, which restarts at once.
    Flicker,
    /// One direction between two nodes of a region is cut.
    OneWay,
    /// A node is cut off from all others, in one direction or both.
    Isolate,
    /// A region is cut off from the others, in one direction or both.
    Divide,
    /// A region is cut off for longer than changes are retained.
    Sever,
    Loss,
    /// Messages are late and overtake each other.
    Late,
    Jump,
    /// A wall clock runs fast or slow.
    Drift,
    /// A node's requests, messages and writes wait, as in a process that is stopped.
    Stall,
    LostDisk,
    /// A region loses all its disks, with changes that no other region has.
    LostRegion,
    SlowDisk,
    /// A node that holds a lease in its region crashes or is cut off.
    Hunt,
    /// A copy of a recording changes on the disk.
    Damage,
    /// A region's object store is unreachable or slow, loses responses, or corrupts uploads.
    FailingStore,
    /// Objects are lost, or change.
    DamagedObjects,
    /// A node goes back to a snapshot of its disk.
    RolledBackNode,
    RolledBackRegion,
    /// A node starts with its clock minutes or days off.
    WrongStart,
    /// A snapshot of a node starts while the node runs.
    Cloned,
    /// Two nodes restart, each with the address that the other's name still has.
    ExchangedAddresses,
    /// Nodes restart while no name can be looked up.
    SilentNameServer,
}

const PAST_FAULTS: [Fault; 3] = [Fault::RolledBackNode, Fault::RolledBackRegion, Fault::WrongStart];
const ADDRESS_FAULTS: [Fault; 3] = [Fault::Cloned, Fault::ExchangedAddresses, Fault::SilentNameServer];
/// The first seed of [`ROLLBACK_SEEDS`] with the [`ADDRESS_FAULTS`] too.
pub const ADDRESSES_FROM: u64 = 850_001;

/// The faults that any seed may have, with the percentage of seeds that have it.
const ALL: [(Fault, u64); 18] = [
    (Fault::Bounce, 35),
    (Fault::Crash, 35),
    (Fault::Region, 25),
    (Fault::Power, 20),
    (Fault::Flicker, 35),
    (Fault::OneWay, 30),
    (Fault::Isolate, 30),
    (Fault::Divide, 35),
    (Fault::Sever, 40),
    (Fault::Loss, 25),
    (Fault::Late, 35),
    (Fault::Jump, 20),
    (Fault::Drift, 25),
    (Fault::Stall, 30),
    (Fault::LostDisk, 15),
    (Fault::LostRegion, 15),
    (Fault::SlowDisk, 35),
    (Fault::Hunt, 20),
];

/// The faults of one seed.
pub struct Nemesis {
    random: Random,
    faults: Vec<Fault>,
    /// The pause between two faults is half to twice this time.
    pace_ms: u64,
    /// The crashed nodes, ordered by the time at which they restart.
    restarts: BTreeMap<(Instant, NodeId), ()>,
    /// The time at which the faults of the network end.
    heal_at: Option<Instant>,
    /// The node whose clock may be wrong by hours.
    far_off: Option<NodeId>,
    /// The region in which a leaseholder is cut off. The other nodes there are its quorum, so none of them may crash.
    weakened: Option<usize>,
    /// The region that stays cut off while other faults of the network come and go, and until when.
    severed: Option<(usize, Instant)>,
    /// The region of the next fault.
    target: Option<usize>,
    focus: Option<Focus>,
    /// The faults of [`pasts`] that are still to come.
    pasts: Vec<Fault>,
    /// The snapshots of the machines' disks, and the number of each region's last backup at that time.
    images: BTreeMap<NodeId, Image>,
    backups: Vec<u64>,
}

impl Nemesis {
    /// Chooses the faults and their interval.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x4e3e);
        let mut faults: Vec<Fault> =
            ALL.into_iter().filter(|(_, percent)| random.chance(*percent)).map(|(fault, _)| fault).collect();
        if random.chance(30) || faults.is_empty() {
            // The fault that has found most bugs is more likely.
            faults.extend([Fault::Bounce, Fault::Bounce]);
        }
        let pace_ms = random.between(200, 1_500);
        let focus = Focus::from_seed(seed);
        match focus {
            Some(Focus::Tables) => faults = vec![Fault::Sever, Fault::Flicker],
            Some(Focus::Snapshots) => faults = vec![Fault::Sever, Fault::Late],
            Some(Focus::TenantDeletion) => faults = vec![Fault::Late],
            None => {}
        }
        let has_recordings = (FIRST_RECORDINGS_SEED..FIRST_QUERIES_SEED).contains(&seed);
        faults.extend((has_recordings && random.chance(50)).then_some(Fault::Damage));
        if reference::uses_object_store(seed) {
            faults.extend([Fault::FailingStore; 2]);
            faults.extend((has_recordings && random.chance(50)).then_some(Fault::DamagedObjects));
        }
        let mut pasts = Vec::new();
        if ROLLBACK_SEEDS.contains(&seed) {
            // A snapshot from before a lost disk would belong to an earlier incarnation of its region.
            faults.retain(|fault| !matches!(fault, Fault::LostDisk | Fault::LostRegion));
            let all = if seed < ADDRESSES_FROM { PAST_FAULTS.to_vec() } else { [PAST_FAULTS, ADDRESS_FAULTS].concat() };
            let certain = random.index(all.len());
            pasts.extend((0..).zip(all).filter(|(at, _)| *at == certain || random.chance(25)).map(|(_, one)| one));
        }
        Self {
            pasts,
            images: BTreeMap::new(),
            backups: Vec::new(),
            random,
            faults,
            pace_ms,
            restarts: BTreeMap::new(),
            heal_at: None,
            far_off: None,
            weakened: None,
            severed: None,
            target: None,
            focus,
        }
    }

    /// Leaves out the faults that destroy a disk, and with it audit entries and events that no other region has.
    #[must_use]
    pub fn keeping_disks(mut self) -> Self {
        self.faults.retain(|fault| !matches!(fault, Fault::LostDisk | Fault::LostRegion));
        self.faults.extend([Fault::Bounce, Fault::Flicker]);
        self
    }

    /// Creates a nemesis that only hits nodes that hold leases.
    pub fn hunter(seed: u64) -> Self {
        let mut random = Random::new(seed, 0x4e3f);
        let pace_ms = random.between(300, 1_200);
        Self { random, faults: vec![Fault::Hunt], pace_ms, ..Self::new(seed) }
    }

    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault) || self.pasts.contains(&fault)
    }

    /// Returns whether a long partition is active, or a rollback fault is still to come.
    pub const fn has_more(&self) -> bool {
        self.severed.is_some() && self.focus.is_none() || !self.pasts.is_empty()
    }

    /// Returns the maximum difference between the time on which nodes agree and the true time.
    pub fn skew_max(&self) -> Duration {
        Duration::from_millis(300 + 3_200 * u64::from(self.has(Fault::Jump)) + 500 * u64::from(self.has(Fault::Drift)))
    }

    pub fn describe(&self) -> String {
        format!("faults {:?}, one every {} ms", [&self.faults[..], &self.pasts].concat(), self.pace_ms)
    }

    /// Gives each clock an initial error of at most 200 ms if clocks may jump in this run.
    pub fn skew(&mut self, world: &World) {
        if self.faults.contains(&Fault::Jump) {
            for node in world.all() {
                let off = self.random.between(0, 400) as i64 - 200;
                world.clock(node).set_off(off);
            }
        }
    }

    /// Waits for a random interval, restarts the nodes that are due, and injects one fault. Losses of data are reported
    /// to the reference model.
    pub async fn step(&mut self, world: &mut World, model: Option<&Workload>) {
        let pause = self.random.millis(self.pace_ms / 2, self.pace_ms * 2);
        let until = Instant::now() + pause;
        while let Some(((at, node), ())) = self.restarts.pop_first() {
            if at > until {
                self.restarts.insert((at, node), ());
                break;
            }
            tokio::time::sleep_until(at).await;
            world.trace.log(format!("{node} restarts"));
            world.start(node, false).await;
        }
        tokio::time::sleep_until(until).await;
        // Repair the network when the long partition or the short faults are due to end. A long partition that is not
        // due stays.
        let is_joined = self.severed.take_if(|(_, until)| *until <= Instant::now()).is_some();
        if is_joined || self.heal_at.is_some_and(|at| at <= Instant::now()) {
            self.heal_at = None;
            self.weakened = None;
            self.heal_network(world);
        }
        if !self.pasts.is_empty() && self.random.chance(30) {
            let fault = self.pasts[self.random.index(self.pasts.len())];
            return Box::pin(self.change_past(world, fault, model)).await;
        }
        let fault = match self.has(Fault::Sever) && self.random.chance(30) {
            // It lasts so long that it has to start early.
            true => Fault::Sever,
            false => self.random.pick(&self.faults).copied().unwrap_or(Fault::Bounce),
        };
        match fault {
            Fault::LostDisk | Fault::LostRegion => self.lose_disks(world, fault, model).await,
            _ => self.inject(world, fault).await,
        }
    }

    /// Destroys the disk of a node or the disks of a region. All other faults end first.
    async fn lose_disks(&mut self, world: &mut World, fault: Fault, model: Option<&Workload>) {
        self.faults.retain(|other| *other != fault);
        self.heal(world).await;
        let node = self.pick_node(world);
        let region = world.region_of(node);
        let all = world.of_region(world.region_of(node));
        let lost = if fault == Fault::LostRegion { all.clone() } else { vec![node] };
        // Cut the region off first, so that it has writes that no other region gets.
        if lost == all {
            world.network.partition(&all, &others(world, &all));
            tokio::time::sleep(self.random.millis(0, 1_000)).await;
            model.inspect(|model| model.lose_region(region));
        }
        world.trace.log(format!("{lost:?} lose their disks"));
        for node in &lost {
            world.crash(*node, 0).await;
        }
        self.heal_network(world);
        world.replace(&lost).await;
        world.trace.log(format!("{lost:?} are back"));
    }

    fn heal_network(&self, world: &World) {
        world.trace.log("the network is healed".into());
        world.network.heal_all();
        world.conditions.clear();
        world.objects.values().for_each(|store| *store.health.lock() = crate::tier::Health::Well);
        self.sever(world);
    }

    fn sever(&self, world: &World) {
        if let Some((region, _)) = self.severed {
            world.trace.log(format!("{} stays cut off", region_name(region)));
            world.network.partition(&world.of_region(region), &others(world, &world.of_region(region)));
        }
    }

    fn schedule_heal(&mut self) {
        let at = Instant::now() + self.random.millis(300, 5_000);
        self.heal_at = Some(self.heal_at.map_or(at, |known| known.min(at)));
    }

    /// Crashes nodes, and schedules their restart after `from_ms` to `to_ms`.
    async fn crash(&mut self, world: &mut World, nodes: &[NodeId], from_ms: u64, to_ms: u64) {
        let downtime = self.random.millis(from_ms, to_ms);
        for node in nodes.iter().filter(|node| world.is_up(**node)).copied().collect::<Vec<_>>() {
            // The number of unsynced writes that still reach the disk.
            let kept = if self.random.chance(30) { self.random.below(4) } else { 0 };
            world.crash(node, kept).await;
            let stagger = if from_ms == 0 { Duration::ZERO } else { self.random.millis(0, 300) };
            self.restarts.insert((Instant::now() + downtime + stagger, node), ());
        }
    }

    /// Picks a region. After a long partition starts, the first pick is the region that is cut off.
    fn pick_region(&mut self, world: &World) -> usize {
        self.target.take().unwrap_or_else(|| *self.random.pick(&world.regions()).expect("a cluster has regions"))
    }

    fn pick_node(&mut self, world: &World) -> NodeId {
        let nodes = world.of_region(self.pick_region(world));
        *self.random.pick(&nodes).expect("a region has nodes")
    }

    async fn inject(&mut self, world: &mut World, fault: Fault) {
        match fault {
            Fault::Bounce => self.bounce(world).await,
            Fault::Crash => {
                let node = self.pick_node(world);
                world.trace.log(format!("{node} crashes"));
                self.crash(world, &[node], 200, 8_000).await;
            }
            Fault::Region | Fault::Flicker => {
                let region = self.pick_region(world);
                world.trace.log(format!("power fails in {} ({fault:?})", region_name(region)));
                let (from, to) = if fault == Fault::Region { (1_000, 6_000) } else { (0, 40) };
                self.crash(world, &world.of_region(region), from, to).await;
                world.cut_power(&world.of_region(region));
            }
            Fault::Power => {
                world.trace.log("power fails everywhere".into());
                self.crash(world, &world.all(), 0, 1_000).await;
                world.cut_power(&world.all());
            }
            Fault::OneWay => {
                let nodes = world.of_region(self.pick_region(world));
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
            Fault::Isolate => {
                let node = self.pick_node(world);
                let direction = self.random.below(3);
                world.trace.log(format!("{node} is cut off ({direction})"));
                self.cut(world, &[node], &others(world, &[node]), direction);
            }
            Fault::Divide => {
                let region = self.pick_region(world);
                let inside = world.of_region(region);
                let direction = self.random.below(3);
                world.trace.log(format!("{} is cut off ({direction})", region_name(region)));
                self.cut(world, &inside, &others(world, &inside), direction);
            }
            Fault::Sever if self.focus.is_some() => self.sever_again(world).await,
            Fault::Sever => {
                self.faults.retain(|other| *other != Fault::Sever);
                self.target = Some(self.pick_region(world));
                self.severed = self.target.map(|region| (region, Instant::now() + self.random.millis(3_000, 12_000)));
                self.sever(world);
            }
            Fault::Hunt => self.hunt(world).await,
            Fault::Damage => self.damage(world),
            Fault::FailingStore => self.fail_store(world),
            Fault::DamagedObjects => self.damage_objects(world),
            _ => self.disturb(world, fault),
        }
    }

    /// Cuts a region off for just longer than changes are retained, unless one is cut off already.
    async fn sever_again(&mut self, world: &mut World) {
        if self.severed.is_some() {
            return;
        }
        let region = self.pick_region(world);
        self.severed = Some((region, Instant::now() + self.random.millis(4_000, 6_000)));
        self.sever(world);
        if self.has(Fault::Flicker) && self.random.chance(50) {
            self.target = Some(region);
            Box::pin(self.inject(world, Fault::Flicker)).await;
        }
    }

    /// Injects a fault that crashes no node and cuts no link.
    fn disturb(&mut self, world: &World, fault: Fault) {
        match fault {
            Fault::Loss => {
                let ppm = self.random.between(1_000, 80_000);
                world.trace.log(format!("{ppm} of a million messages are lost"));
                world.conditions.loss_ppm.store(u32::try_from(ppm).unwrap_or(0), Ordering::Relaxed);
                self.schedule_heal();
            }
            Fault::Late => {
                let delay = self.random.below(60_000);
                let jitter = self.random.below(150_000);
                world.trace.log(format!("messages take {delay} to {} us more", delay + jitter));
                world.conditions.delay_us.store(delay, Ordering::Relaxed);
                world.conditions.jitter_us.store(jitter, Ordering::Relaxed);
                self.schedule_heal();
            }
            Fault::Jump => {
                let node = self.pick_node(world);
                let mut off = self.random.between(0, 6_000) as i64 - 3_000;
                if self.random.chance(25) {
                    // Only one clock at a time may be wrong by hours, because several could be the majority.
                    if let Some(before) = self.far_off.replace(node) {
                        world.clock(before).set_off(0);
                    }
                    // Up to two hours.
                    off *= 2_400;
                    // A single node takes writes before it has compared clocks, and they would expire early.
                    if world.of_region(0).len() == 1 {
                        off = off.abs();
                    }
                }
                world.trace.log(format!("the clock of {node} is off by {off} ms"));
                world.clock(node).set_off(off);
            }
            Fault::SlowDisk => {
                let node = self.pick_node(world);
                let time = self.random.millis(500, 4_000);
                world.trace.log(format!("the disk of {node} is slow for {} ms", time.as_millis()));
                world.slow_disk(node, time);
            }
            Fault::Drift => {
                let node = self.pick_node(world);
                let gain = self.random.between(0, 40).cast_signed() - 20;
                world.trace.log(format!("the clock of {node} gains {gain} ms a second"));
                world.clock(node).drift(gain);
            }
            Fault::Stall => {
                let node = self.pick_node(world);
                let time = self.random.millis(200, 3_000);
                world.trace.log(format!("{node} stalls for {} ms", time.as_millis()));
                world.conditions.stall(node, time);
            }
            _ => {}
        }
    }

    /// Damages some of a node's blobs that have two more copies: in its region or, if that has one node, in other
    /// regions.
    fn damage(&mut self, world: &mut World) {
        let node = self.pick_node(world);
        let near = world.of_region(world.region_of(node));
        let peers = if near.len() == 1 { world.all() } else { near };
        let copies: Vec<_> = peers.into_iter().flat_map(|peer| world.blobs_of(peer)).collect();
        for name in world.blobs_of(node) {
            let is_spare = copies.iter().filter(|copy| **copy == name).count() >= 3 && !world.damaged.contains(&name);
            if is_spare && self.random.chance(15) {
                world.damage(node, name);
            }
        }
    }

    /// Crashes or cuts off a leaseholder. The region keeps its quorum, so another node can take over.
    async fn hunt(&mut self, world: &mut World) {
        let region = self.pick_region(world);
        if self.weakened == Some(region) || world.of_region(region).into_iter().any(|node| !world.is_up(node)) {
            return;
        }
        let leases = world.node_in(region).and_then(|node| node.home_group().machine.leases().ok()).unwrap_or_default();
        let leases: Vec<_> = leases.into_iter().collect();
        let Some((duty, lease)) = self.random.pick(&leases) else { return };
        if self.weakened.is_none() && self.random.chance(25) {
            // The node runs on and trusts its lease until it learns of the next one.
            world.trace.log(format!("{}, the leaseholder of {duty}, is cut off", lease.holder));
            self.cut(world, &[lease.holder], &others(world, &[lease.holder]), 2);
            self.heal_at = Some(Instant::now() + self.random.millis(2_000, 6_000));
            self.weakened = Some(region);
            return;
        }
        world.trace.log(format!("{}, the leaseholder of {duty}, crashes", lease.holder));
        let downtime = if self.random.chance(50) { (0, 60) } else { (500, 4_000) };
        self.crash(world, &[lease.holder], downtime.0, downtime.1).await;
    }

    async fn bounce(&mut self, world: &mut World) {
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

    async fn restart_due(&mut self, world: &mut World, within: Duration) {
        let until = Instant::now() + within;
        while let Some(((at, node), ())) = self.restarts.pop_first() {
            if at > until {
                self.restarts.insert((at, node), ());
                return;
            }
            tokio::time::sleep_until(at).await;
            world.start(node, false).await;
        }
    }

    /// Cuts links for a while: `direction` 0 those from `inside`, 1 those to it, and 2 both.
    fn cut(&mut self, world: &World, inside: &[NodeId], outside: &[NodeId], direction: u64) {
        for (one, other) in inside.iter().flat_map(|one| outside.iter().map(move |other| (*one, *other))) {
            if direction != 1 {
                world.network.cut(one, other);
            }
            if direction != 0 {
                world.network.cut(other, one);
            }
        }
        self.schedule_heal();
    }

    /// Repairs everything and starts every node.
    pub async fn heal(&mut self, world: &mut World) {
        self.heal_at = None;
        self.weakened = None;
        self.severed = None;
        self.heal_network(world);
        self.restarts.clear();
        for node in world.all() {
            world.clock(node).set_off(0);
            world.slow_disk(node, Duration::ZERO);
            world.start(node, false).await;
        }
    }
}

fn others(world: &World, nodes: &[NodeId]) -> Vec<NodeId> {
    world.all().into_iter().filter(|node| !nodes.contains(node)).collect()
}
