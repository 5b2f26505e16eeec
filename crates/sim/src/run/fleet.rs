//! Provides machines and faults at the workload's request, and checks the invariants of moves meanwhile.

use crate::check::evidence::Findings;
use crate::check::groups::Groups;
use crate::check::residency::Residency;
use crate::check::state;
use crate::nemesis::storm::Storm;
use crate::world::{NodeHandles, World};
use crate::{logging, setup};
use async_trait::async_trait;
use model::{NodeId, Topology};
use reference::Node;
use reference::topology::{AllowedFaults, Hazard, MachineProvider};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use topology::join::{Applicant, NodeAddresses};

/// The interval between two checks of the cluster, and the shorter one while a partition may be sealed.
const TICK: Duration = Duration::from_millis(25);
const ALERT_TICK: Duration = Duration::from_millis(1);
/// The interval between two comparisons of digests.
const DIGESTS_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which machines are cut off before their destruction, so that they have writes that no other has.
const DOOMED_FOR: Duration = Duration::from_millis(500);
const REDEEM_TIMEOUT: Duration = Duration::from_secs(10);
const DISK_BYTES: f64 = 1e10;

enum Order {
    Install(NodeId, Node, Arc<Topology>),
    CutOff(Vec<Node>),
    Destroy(Vec<Node>),
    Allow(AllowedFaults),
    Impose(Hazard),
    Lift,
    Stop(usize),
    Replace { region: usize, restores: bool },
}

/// The workload's handle on the [`Fleet`]. It sends one command at a time, and waits for its completion.
struct Provider {
    orders: mpsc::Sender<(Order, oneshot::Sender<()>)>,
    handles: NodeHandles,
    attempts: AtomicUsize,
}

impl Provider {
    async fn order(&self, order: Order) {
        let (done, ended) = oneshot::channel();
        let _ = self.orders.send((order, done)).await;
        let _ = ended.await;
    }
}

#[async_trait]
impl MachineProvider for Provider {
    /// The node that redeems the token is called directly, because the simulator has no certificates.
    async fn provision(&self, node: Node, token: &str) -> Result<(), String> {
        let secret = topology::trust::token_secret(token).ok_or("the token cannot be read")?;
        let number = 1_000 + 256 * node.region as u64 + node.index as u64;
        let [link, api, metrics] = setup::addresses(number);
        let key = blake3::hash(&number.to_le_bytes()).into();
        let addresses = NodeAddresses { link, api, metrics };
        let applicant = Applicant { secret, key_hash: key, addresses, source_address: setup::address() };
        let all: Vec<_> = self.handles.lock().values().cloned().collect();
        let turn = self.attempts.fetch_add(1, Ordering::Relaxed) % all.len().max(1);
        let topics = &all.get(turn).ok_or("no node serves")?.topics;
        let redeeming = logging::on(topics.node.local.id, topics.topology.redeem_token(&applicant));
        let redeemed = tokio::time::timeout(REDEEM_TIMEOUT, redeeming).await.map_err(|_| "no response")?;
        let (id, latest) = redeemed.map_err(|problem| format!("{}: {problem}", topics.node.local.name))?;
        self.order(Order::Install(id, node, latest)).await;
        Ok(())
    }

    async fn destroy(&self, nodes: &[Node]) {
        self.order(Order::CutOff(nodes.to_vec())).await;
        tokio::time::sleep(DOOMED_FOR).await;
        self.order(Order::Destroy(nodes.to_vec())).await;
    }

    async fn allow_faults(&self, faults: AllowedFaults) {
        self.order(Order::Allow(faults)).await;
    }

    async fn inject_hazard(&self, hazard: Hazard) -> Result<(), String> {
        self.order(Order::Impose(hazard)).await;
        Ok(())
    }

    async fn clear_hazards(&self) -> Result<(), String> {
        self.order(Order::Lift).await;
        Ok(())
    }

    async fn lose_region(
        &self,
        region: usize,
        restores: bool,
        _: &str,
        on_loss: &(dyn Fn() + Sync),
    ) -> Result<(), String> {
        self.order(Order::Stop(region)).await;
        on_loss();
        self.order(Order::Replace { region, restores }).await;
        Ok(())
    }
}

/// Executes the workload's commands on the simulated machines.
pub(super) struct Fleet {
    orders: mpsc::Receiver<(Order, oneshot::Sender<()>)>,
    storm: Storm,
    /// Whether the invariants are checked.
    is_checked: bool,
    groups: Groups,
    pub(super) residency: Residency,
    looked_at: Instant,
    digests_at: Instant,
    /// Whether the workload keeps nodes down, and the time at which it last did.
    is_disturbed: bool,
    disturbed_at: Instant,
    cut: Vec<(NodeId, NodeId)>,
    /// The nodes whose disks are full. Disk metrics are published only once any disk has been full.
    full: Option<Vec<NodeId>>,
}

impl Fleet {
    pub(super) fn new(world: &World, storm: Storm, is_checked: bool) -> (Self, Arc<dyn MachineProvider>) {
        let (sender, orders) = mpsc::channel(1);
        let provider = Provider { orders: sender, handles: Arc::clone(&world.handles), attempts: AtomicUsize::new(0) };
        let groups = Groups::default();
        let residency = Residency::default();
        let now = Instant::now();
        (
            Self {
                orders,
                storm,
                is_checked,
                groups,
                residency,
                looked_at: now,
                digests_at: now,
                is_disturbed: false,
                disturbed_at: now,
                cut: Vec::new(),
                full: None,
            },
            Arc::new(provider),
        )
    }

    /// Executes commands, injects faults and runs checks until `work` is done, or until the first violation.
    pub(super) async fn during(&mut self, world: &mut World, work: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        // A tick is never interrupted, because it may be in the middle of a crash.
        let working = async {
            work.await;
            is_done.set(true);
            std::future::pending::<()>().await;
        };
        let ticking = async {
            while !is_done.get() && world.trace.findings().is_empty() {
                self.tick(world).await;
            }
        };
        tokio::select! {
            biased;
            () = ticking => {}
            () = working => {}
        }
    }

    async fn tick(&mut self, world: &mut World) {
        tokio::time::sleep(if self.storm.is_alert() { ALERT_TICK } else { TICK }).await;
        let is_due = self.is_checked && (!self.storm.is_alert() || self.is_worth_a_look(world));
        if is_due && let Some(finding) = self.check(world).into_iter().next() {
            return world.trace.finding(finding);
        }
        match self.orders.try_recv() {
            Ok((order, done)) => {
                self.carry_out(world, order).await;
                let _ = done.send(());
            }
            Err(_) if is_due => self.storm.poll(world).await,
            Err(_) => {}
        }
        world.let_leave().await;
        self.measure_disks(world);
    }

    fn measure_disks(&self, world: &World) {
        let Some(full) = &self.full else { return };
        for node in world.nodes() {
            let free = if full.contains(&node.local.id) { 0.1 } else { 0.9 };
            node.metrics.disk_bytes.with_label_values(&["size"]).set(DISK_BYTES);
            node.metrics.disk_bytes.with_label_values(&["free"]).set(free * DISK_BYTES);
        }
    }

    /// Returns whether a fast tick must run the checks: while a partition moves, and otherwise once per normal tick.
    fn is_worth_a_look(&self, world: &World) -> bool {
        let is_moving = |node: Arc<replica::Node>| {
            node.data_groups.values().any(|data| !data.machine.moving_partitions().is_empty())
        };
        self.looked_at.elapsed() >= TICK || world.nodes().any(is_moving)
    }

    fn check(&mut self, world: &World) -> Findings {
        self.looked_at = Instant::now();
        let mut findings = Findings::new();
        let calm_since = self.storm.calm_since().filter(|_| !self.is_disturbed).map(|at| at.max(self.disturbed_at));
        self.groups.look(world, calm_since, &mut findings);
        self.residency.content_reaches_only_permitted_regions(world, &mut findings);
        if self.digests_at.elapsed() >= DIGESTS_INTERVAL {
            self.digests_at = Instant::now();
            findings.extend(world.fault());
            state::equal_vectors_mean_equal_digests(world, &mut findings);
        }
        findings
    }

    fn calm_down(&mut self) {
        self.is_disturbed = false;
        self.disturbed_at = Instant::now();
    }

    async fn carry_out(&mut self, world: &mut World, order: Order) {
        let conditions = Arc::clone(&world.conditions);
        let ids = |nodes: Vec<Node>| nodes.into_iter().filter_map(|node| conditions.id_of(node)).collect::<Vec<_>>();
        match order {
            Order::Install(id, node, latest) => world.install(id, node, &latest).await,
            Order::CutOff(nodes) => {
                let doomed = ids(nodes);
                let others: Vec<NodeId> = world.all().into_iter().filter(|id| !doomed.contains(id)).collect();
                world.network.partition(&doomed, &others);
            }
            Order::Destroy(nodes) => {
                for id in ids(nodes) {
                    world.trace.log(format!("{id} is destroyed"));
                    world.destroy(id).await;
                }
            }
            Order::Impose(Hazard::Unreadable(files)) => world.hide(&files, None),
            Order::Impose(Hazard::LastCopies(files, node)) => world.hide(&files, conditions.id_of(node)),
            Order::Impose(Hazard::NodeStopped(node)) => {
                world.crash(ids(vec![node])[0], 0).await;
                self.is_disturbed = true;
            }
            Order::Impose(Hazard::SlowLink(node)) => {
                *conditions.far.lock() = conditions.id_of(node);
                world.start(ids(vec![node])[0], false).await;
            }
            Order::Impose(Hazard::HiddenFromLeader(nodes)) => {
                let leaders: Vec<NodeId> =
                    world.nodes().filter(|node| node.control.group.is_leader()).map(|node| node.local.id).collect();
                let unseen = Vec::from_iter(ids(nodes).into_iter().rfind(|id| !leaders.contains(id)));
                world.network.partition(&leaders, &unseen);
                self.is_disturbed = true;
                self.cut = leaders.into_iter().zip(unseen.into_iter().cycle()).collect();
            }
            Order::Impose(Hazard::FullDisk(node)) => self.full = Some(ids(vec![node])),
            // Simulated nodes have no pipeline.
            Order::Impose(Hazard::SinkDown) => {}
            Order::Lift => {
                world.unhide();
                self.full.iter_mut().for_each(Vec::clear);
                for (leader, unseen) in self.cut.drain(..) {
                    world.network.heal(leader, unseen);
                    world.network.heal(unseen, leader);
                }
                *conditions.far.lock() = None;
                self.calm_down();
            }
            Order::Stop(region) => {
                self.is_disturbed = true;
                for id in world.of_region(region) {
                    world.crash(id, 0).await;
                }
            }
            Order::Replace { region, restores } => {
                match restores {
                    true => world.restore_region(region).await.unwrap_or_else(|finding| world.trace.finding(finding)),
                    false => world.replace(&world.of_region(region)).await,
                }
                self.groups = Groups::default();
                self.calm_down();
            }
            Order::Allow(faults) => self.storm.allow(world, faults).await,
        }
    }
}
