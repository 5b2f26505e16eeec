//! Provides machines and faults at the workload's request, and checks the invariants of moves meanwhile.

use crate::check::evidence::Violations;
use crate::check::groups::GroupChecker;
use crate::check::residency::ResidencyChecker;
use crate::check::state;
use crate::nemesis::topology_faults::TopologyNemesis;
use crate::world::{NodeHandles, SimWorld};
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
const FAST_TICK: Duration = Duration::from_millis(1);
/// The interval between two comparisons of digests.
const DIGEST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which machines are cut off before their destruction, so that they have writes that no other has.
const ISOLATION_BEFORE_DESTROY: Duration = Duration::from_millis(500);
const REDEEM_TIMEOUT: Duration = Duration::from_secs(10);
const DISK_BYTES: f64 = 1e10;

enum FleetCommand {
    Install(NodeId, Node, Arc<Topology>),
    CutOff(Vec<Node>),
    Destroy(Vec<Node>),
    AllowFaults(AllowedFaults),
    InjectHazard(Hazard),
    ClearHazards,
    StopRegion(usize),
    ReplaceRegion { region: usize, from_backup: bool },
}

/// The workload's handle on the [`Fleet`]. It sends one command at a time, and waits for its completion.
struct FleetClient {
    commands: mpsc::Sender<(FleetCommand, oneshot::Sender<()>)>,
    handles: NodeHandles,
    attempts: AtomicUsize,
}

impl FleetClient {
    async fn send(&self, command: FleetCommand) {
        let (done, completion) = oneshot::channel();
        let _ = self.commands.send((command, done)).await;
        let _ = completion.await;
    }
}

#[async_trait]
impl MachineProvider for FleetClient {
    /// The node that redeems the token is called directly, because the simulator has no certificates.
    async fn provision(&self, node: Node, token: &str) -> Result<(), String> {
        let secret = topology::trust::token_secret(token).ok_or("the token cannot be read")?;
        let number = 1_000 + 256 * node.region as u64 + node.index as u64;
        let [link, api, metrics] = setup::addresses(number);
        let key = blake3::hash(&number.to_le_bytes()).into();
        let addresses = NodeAddresses { link, api, metrics };
        let applicant = Applicant { secret, key_hash: key, addresses, source_address: setup::client_address() };
        let handles: Vec<_> = self.handles.lock().values().cloned().collect();
        let index = self.attempts.fetch_add(1, Ordering::Relaxed) % handles.len().max(1);
        let topics = &handles.get(index).ok_or("no node serves")?.topics;
        let redeeming = logging::in_node(topics.node.local.id, topics.topology.redeem_token(&applicant));
        let redeemed = tokio::time::timeout(REDEEM_TIMEOUT, redeeming).await.map_err(|_| "no response")?;
        let (id, latest_topology) = redeemed.map_err(|problem| format!("{}: {problem}", topics.node.local.name))?;
        self.send(FleetCommand::Install(id, node, latest_topology)).await;
        Ok(())
    }

    async fn destroy(&self, nodes: &[Node]) {
        self.send(FleetCommand::CutOff(nodes.to_vec())).await;
        tokio::time::sleep(ISOLATION_BEFORE_DESTROY).await;
        self.send(FleetCommand::Destroy(nodes.to_vec())).await;
    }

    async fn allow_faults(&self, faults: AllowedFaults) {
        self.send(FleetCommand::AllowFaults(faults)).await;
    }

    async fn inject_hazard(&self, hazard: Hazard) -> Result<(), String> {
        self.send(FleetCommand::InjectHazard(hazard)).await;
        Ok(())
    }

    async fn clear_hazards(&self) -> Result<(), String> {
        self.send(FleetCommand::ClearHazards).await;
        Ok(())
    }

    async fn lose_region(
        &self,
        region: usize,
        from_backup: bool,
        _: &str,
        on_loss: &(dyn Fn() + Sync),
    ) -> Result<(), String> {
        self.send(FleetCommand::StopRegion(region)).await;
        on_loss();
        self.send(FleetCommand::ReplaceRegion { region, from_backup }).await;
        Ok(())
    }
}

/// Executes the workload's commands on the simulated machines.
pub(super) struct Fleet {
    commands: mpsc::Receiver<(FleetCommand, oneshot::Sender<()>)>,
    nemesis: TopologyNemesis,
    /// Whether the invariants are checked.
    checks_invariants: bool,
    group_checker: GroupChecker,
    pub(super) residency_checker: ResidencyChecker,
    checked_at: Instant,
    digests_checked_at: Instant,
    /// Whether the workload keeps nodes down, and the time at which it last did.
    is_disturbed: bool,
    disturbed_at: Instant,
    cut_links: Vec<(NodeId, NodeId)>,
    /// The nodes whose disks are full. Disk metrics are published only once any disk has been full.
    full_disks: Option<Vec<NodeId>>,
}

impl Fleet {
    pub(super) fn new(
        world: &SimWorld,
        nemesis: TopologyNemesis,
        checks_invariants: bool,
    ) -> (Self, Arc<dyn MachineProvider>) {
        let (sender, commands) = mpsc::channel(1);
        let client =
            FleetClient { commands: sender, handles: Arc::clone(&world.handles), attempts: AtomicUsize::new(0) };
        let group_checker = GroupChecker::default();
        let residency_checker = ResidencyChecker::default();
        let now = Instant::now();
        (
            Self {
                commands,
                nemesis,
                checks_invariants,
                group_checker,
                residency_checker,
                checked_at: now,
                digests_checked_at: now,
                is_disturbed: false,
                disturbed_at: now,
                cut_links: Vec::new(),
                full_disks: None,
            },
            Arc::new(client),
        )
    }

    /// Executes commands, injects faults and runs checks until `work` is done, or until the first violation.
    pub(super) async fn drive(&mut self, world: &mut SimWorld, work: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        // A tick is never interrupted, because it may be in the middle of a crash.
        let working = async {
            work.await;
            is_done.set(true);
            std::future::pending::<()>().await;
        };
        let ticking = async {
            while !is_done.get() && world.trace.violations().is_empty() {
                self.tick(world).await;
            }
        };
        tokio::select! {
            biased;
            () = ticking => {}
            () = working => {}
        }
    }

    async fn tick(&mut self, world: &mut SimWorld) {
        tokio::time::sleep(if self.nemesis.needs_fast_polling() { FAST_TICK } else { TICK }).await;
        let is_due = self.checks_invariants && (!self.nemesis.needs_fast_polling() || self.is_check_due(world));
        if is_due && let Some(violation) = self.check(world).into_iter().next() {
            return world.trace.record_violation(violation);
        }
        match self.commands.try_recv() {
            Ok((command, done)) => {
                self.execute(world, command).await;
                let _ = done.send(());
            }
            Err(_) if is_due => self.nemesis.poll(world).await,
            Err(_) => {}
        }
        world.destroy_leaving_nodes().await;
        self.publish_disk_metrics(world);
    }

    fn publish_disk_metrics(&self, world: &SimWorld) {
        let Some(full_disks) = &self.full_disks else { return };
        for node in world.running_nodes() {
            let free_fraction = if full_disks.contains(&node.local.id) { 0.1 } else { 0.9 };
            node.metrics.disk_bytes.with_label_values(&["size"]).set(DISK_BYTES);
            node.metrics.disk_bytes.with_label_values(&["free"]).set(free_fraction * DISK_BYTES);
        }
    }

    /// Returns whether a fast tick must run the checks: while a partition moves, and otherwise once per normal tick.
    fn is_check_due(&self, world: &SimWorld) -> bool {
        let is_moving = |node: Arc<replica::Node>| {
            node.data_groups.values().any(|data| !data.machine.moving_partitions().is_empty())
        };
        self.checked_at.elapsed() >= TICK || world.running_nodes().any(is_moving)
    }

    fn check(&mut self, world: &SimWorld) -> Violations {
        self.checked_at = Instant::now();
        let mut violations = Violations::new();
        let calm_since =
            self.nemesis.calm_since().filter(|_| !self.is_disturbed).map(|since| since.max(self.disturbed_at));
        self.group_checker.check(world, calm_since, &mut violations);
        self.residency_checker.content_reaches_only_permitted_regions(world, &mut violations);
        if self.digests_checked_at.elapsed() >= DIGEST_CHECK_INTERVAL {
            self.digests_checked_at = Instant::now();
            violations.extend(world.fatal_error());
            state::equal_vectors_mean_equal_digests(world, &mut violations);
        }
        violations
    }

    fn end_disturbance(&mut self) {
        self.is_disturbed = false;
        self.disturbed_at = Instant::now();
    }

    async fn execute(&mut self, world: &mut SimWorld, command: FleetCommand) {
        let conditions = Arc::clone(&world.conditions);
        let to_ids = |nodes: Vec<Node>| nodes.into_iter().filter_map(|node| conditions.id_of(node)).collect::<Vec<_>>();
        match command {
            FleetCommand::Install(id, node, latest_topology) => world.install(id, node, &latest_topology).await,
            FleetCommand::CutOff(nodes) => {
                let isolated = to_ids(nodes);
                let others: Vec<NodeId> = world.node_ids().into_iter().filter(|id| !isolated.contains(id)).collect();
                world.network.partition(&isolated, &others);
            }
            FleetCommand::Destroy(nodes) => {
                for id in to_ids(nodes) {
                    world.trace.log(format!("{id} is destroyed"));
                    world.destroy(id).await;
                }
            }
            FleetCommand::InjectHazard(Hazard::Unreadable(files)) => world.hide_blobs(&files, None),
            FleetCommand::InjectHazard(Hazard::LastCopies(files, node)) => {
                world.hide_blobs(&files, conditions.id_of(node))
            }
            FleetCommand::InjectHazard(Hazard::NodeStopped(node)) => {
                world.crash(to_ids(vec![node])[0], 0).await;
                self.is_disturbed = true;
            }
            FleetCommand::InjectHazard(Hazard::SlowLink(node)) => {
                *conditions.distant_node.lock() = conditions.id_of(node);
                world.start(to_ids(vec![node])[0], false).await;
            }
            FleetCommand::InjectHazard(Hazard::HiddenFromLeader(nodes)) => {
                let leaders: Vec<NodeId> = world
                    .running_nodes()
                    .filter(|node| node.control.group.is_leader())
                    .map(|node| node.local.id)
                    .collect();
                let unseen = Vec::from_iter(to_ids(nodes).into_iter().rfind(|id| !leaders.contains(id)));
                world.network.partition(&leaders, &unseen);
                self.is_disturbed = true;
                self.cut_links = leaders.into_iter().zip(unseen.into_iter().cycle()).collect();
            }
            FleetCommand::InjectHazard(Hazard::FullDisk(node)) => self.full_disks = Some(to_ids(vec![node])),
            // Simulated nodes have no pipeline.
            FleetCommand::InjectHazard(Hazard::SinkDown) => {}
            FleetCommand::ClearHazards => {
                world.unhide_blobs();
                self.full_disks.iter_mut().for_each(Vec::clear);
                for (leader, unseen) in self.cut_links.drain(..) {
                    world.network.heal(leader, unseen);
                    world.network.heal(unseen, leader);
                }
                *conditions.distant_node.lock() = None;
                self.end_disturbance();
            }
            FleetCommand::StopRegion(region) => {
                self.is_disturbed = true;
                for id in world.node_ids_in(region) {
                    world.crash(id, 0).await;
                }
            }
            FleetCommand::ReplaceRegion { region, from_backup } => {
                match from_backup {
                    true => world
                        .restore_region(region)
                        .await
                        .unwrap_or_else(|violation| world.trace.record_violation(violation)),
                    false => world.replace_disks(&world.node_ids_in(region)).await,
                }
                self.group_checker = GroupChecker::default();
                self.end_disturbance();
            }
            FleetCommand::AllowFaults(faults) => self.nemesis.allow(world, faults).await,
        }
    }
}
