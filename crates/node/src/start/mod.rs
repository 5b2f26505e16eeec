//! Starts and stops a node: its state stores, state machines, Raft groups and tasks, in that order.
//!
//! Nothing here depends on RocksDB or QUIC, so the simulator starts the same node in its own environment.

mod groups;
mod last_backup;
mod parameters;

pub use parameters::{DiskState, NodeStartError, StartParams, StoreIncarnationFn};

use crate::bootstrap;
use crate::cluster::replica_check;
use crate::peers::PeerRouter;
use crate::rejoin::gates::{GateState, RaftGates};
use crate::rejoin::{Rejoiner, region};
use crate::topics::{TopicSettings, Topics};
use crate::zones::ZoneGuard;
use consensus::RaftGroup;
use groups::{GroupOpener, initialize_group};
use identity::{Account, SessionKey};
use model::NodeId;
use model::cluster::{Cluster, Region};
use model::time::Clock;
use model::topology::RegionState;
use parameters::PendingRecovery;
use recordings::Recordings;
use replica::audit_log::refusals::RefusalCounter;
use replica::audit_log::{anchor, reads, record};
use replica::groups::GroupTable;
use replica::locate::GroupLocator;
use replica::partitioning::{LocalRegion, Partitioning};
use replica::raft::clocks::ClusterClock;
use replica::raft::feature_version;
use replica::raft::log_clock::LogClock;
use replica::telemetry::metrics::Metrics;
use replica::telemetry::observer::MetricsObserver;
use replica::{ControlGroup, DataGroup, Node, leases};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;
use store::catalog::{copy_task, index_task};
use store::replication::{lineage, pull, silence};
use store::retention::{self, erasure};
use tokio::task::JoinSet;

/// The time limit for handing over leadership, and for other last steps, before a node stops.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A started node and its background tasks.
pub struct RunningNode {
    pub node: Arc<Node>,
    /// The topics on the node's Raft groups.
    pub topics: Arc<Topics>,
    gates: Arc<RaftGates>,
    tasks: JoinSet<()>,
    recovery: PendingRecovery,
    /// Taken when the background tasks start, which is once recovery is complete.
    settings: Option<TopicSettings>,
}

impl RunningNode {
    /// Starts a node. From now on it elects leaders, replicates and detects. A node that lost its disk rejoins the
    /// control group first, which may take as long as the other nodes need to respond.
    #[inline(never)]
    pub fn start(params: StartParams) -> futures::future::BoxFuture<'static, Result<Self, NodeStartError>> {
        // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
        Box::pin(Self::start_inner(params))
    }

    async fn start_inner(mut params: StartParams) -> Result<Self, NodeStartError> {
        let described = Arc::clone(&params.cluster);
        let (region, member) =
            described.node_by_name(&params.name).ok_or_else(|| NodeStartError::UnknownNode(params.name.clone()))?;
        let gates = Arc::new(RaftGates::new(region.id, params.topology.clone()));
        let router = PeerRouter::new(region.id, Arc::clone(&gates), ZoneGuard::new(&described));
        let link = Arc::clone(&params.world.link);
        // After a lost disk, `rejoin` closes the gates, which keep Raft messages from a group until it may get them.
        let disk = std::mem::replace(&mut params.disk, DiskState::Intact);
        let rejoiner = matches!(disk, DiskState::Lost(..))
            .then(|| Rejoiner::new(Arc::clone(&described), region, member, Arc::clone(&link), Arc::clone(&gates)));
        if rejoiner.is_none() {
            gates.set_incarnation(region.incarnation);
        }
        // From here on the node's clock is the agreed time: the median of all nodes' clocks.
        let clocks = Arc::new(ClusterClock::new(Arc::clone(&params.world.clock)));
        params.world.clock = Arc::clone(&clocks) as Arc<dyn Clock>;
        link.serve(Arc::clone(&router) as Arc<dyn transport::LinkHandler>);
        let metrics = Arc::new(Metrics::new());
        let clock = Arc::clone(&params.world.clock);
        let log_clock = Arc::new(LogClock::default());
        let observer = Arc::new(MetricsObserver {
            metrics: Arc::clone(&metrics),
            clock,
            log_clock: Arc::clone(&log_clock),
            known_topology: params.topology.clone(),
        });
        let mut tasks = JoinSet::new();

        let region = region.clone();
        let has_lost_log = rejoiner.is_some();
        let locator = Arc::new(GroupLocator::new(link, params.topology.clone(), region.id, member.id));
        let topology = params.topology.get();
        let founds_region = topology.regions.get(&region.id) == Some(&RegionState::Joining { founder: member.id });
        let waits_to_be_added = topology.is_adopted() && matches!(disk, DiskState::New);
        let mut opener = GroupOpener {
            world: params.world.clone(),
            topology: params.topology.clone(),
            timing: params.timing,
            journals: Arc::clone(&params.journals),
            defect: params.defect,
            sizes: params.sizes,
            region,
            local_id: member.id,
            clocks: Arc::clone(&clocks),
            rollback_check: Arc::default(),
            locator: Arc::clone(&locator),
            observer,
            gates: Arc::clone(&gates),
            has_lost_log,
            waits_to_be_added,
            is_sole_founder: false,
            tasks: JoinSet::new(),
        };
        let may_be_rolled_back =
            matches!(disk, DiskState::Intact) && !params.defect.has(replica::defects::BACKUPS_UNCOMPARED);
        opener.rollback_check.set_backup_check_pending(may_be_rolled_back);
        let control = opener.open_control().await?;
        gates.add(control.group.clone());
        tasks.spawn(Arc::clone(&clocks).run(
            params.world.clone(),
            params.topology.clone(),
            Arc::clone(&control.machine),
            member.id,
        ));
        let founds_cluster = matches!(disk, DiskState::New) && !waits_to_be_added;
        // After a lost disk this rejoins the control group, and learns the region's incarnation (the number of times
        // that it started over), which the data groups need. `recovery` is the work left for `finish_rejoin`.
        let recovery = disk.recover(&params, rejoiner, &control, &mut opener.region).await?;
        let region = opener.region.clone();
        opener.has_lost_log = matches!(recovery, PendingRecovery::Rejoining(_));
        opener.is_sole_founder = matches!(recovery, PendingRecovery::CatchingUp) || founds_region && waits_to_be_added;
        let data_groups = GroupTable::default();
        for id in params.topology.get().group_ids() {
            if matches!(recovery, PendingRecovery::CatchingUp) {
                // The other nodes of the region rejoin from this node, once it has all data.
                gates.set(id, GateState::Closed);
            }
            data_groups.push(id, opener.open_data(id, &control).await?);
        }
        if founds_cluster {
            initialize_all_groups(&described, &region, &control, &data_groups).await;
        }
        if opener.is_sole_founder {
            initialize_data_groups(&data_groups, &BTreeSet::from([member.id])).await;
        }
        let bootstrap = params.bootstrap.take();
        let node = Arc::new(Node {
            write_delay: replica::write_delay::WriteDelay::default(),
            known_topology: params.topology.clone(),
            cluster_cache: Default::default(),
            partitioning: Partitioning { partitions: described.partitions, groups: described.groups },
            region: LocalRegion { id: region.id, name: region.name, incarnation: region.incarnation },
            locator,
            calls: Default::default(),
            local: member.clone(),
            world: params.world.clone(),
            control,
            data_groups,
            metrics,
            audit_key: Arc::new(params.audit_key),
            refusals: RefusalCounter::default(),
            stopping: Arc::new(AtomicBool::new(false)),
            auth: Default::default(),
            ledger: Default::default(),
            sql_dialect: Default::default(),
            clocks,
            rollback_check: Arc::clone(&opener.rollback_check),
            log_clock,
        });
        let topics = Topics::new(&node, &params.settings);
        let weak_topics = std::sync::Weak::clone(router.topics.get_or_init(|| Arc::downgrade(&topics)));
        topics.prober.set_router_factory(move || {
            weak_topics.upgrade().map(|topics| crate::http::router(&topics, Default::default()).0)
        });
        tasks.spawn(opener.open_added_groups(Arc::clone(&node)));
        tasks.spawn(router.observe_zones(Arc::clone(&node)));
        if may_be_rolled_back {
            tasks.spawn(last_backup::check_for_rollback(Arc::clone(&topics), params.settings.data_dir.clone()));
        }
        let mut running = Self { node, topics, gates, tasks, recovery, settings: Some(params.settings) };
        running.spawn_early_tasks(bootstrap);
        if matches!(running.recovery, PendingRecovery::Complete) {
            running.spawn_tasks();
        }
        Ok(running)
    }

    /// Starts the tasks that run during recovery too: pulls, comparisons, auditing reads, and cluster setup.
    fn spawn_early_tasks(&mut self, bootstrap: Option<(SessionKey, Account)>) {
        let node = &self.node;
        self.tasks.spawn(pull::run_all(Arc::clone(node), Arc::clone(&self.topics.links)));
        self.tasks.spawn(topology::run(Arc::clone(&self.topics.topology)));
        self.tasks.spawn(lineage::verify_at_startup(Arc::clone(node)));
        let overview = Arc::clone(&self.topics.overview);
        self.tasks.spawn(async move {
            overview.node.data_groups.run_each(|group| replica_check::run(Arc::clone(&overview), group)).await
        });
        let node_for_reads = Arc::clone(node);
        self.tasks.spawn(async move {
            node_for_reads.data_groups.run_each(|group| reads::run(Arc::clone(&node_for_reads), group)).await
        });
        if let Some((session_key, account)) = bootstrap {
            self.tasks.spawn(bootstrap::set_up(Arc::clone(node), session_key, account));
        }
    }

    fn spawn_tasks(&mut self) {
        let Some(settings) = self.settings.take() else { return };
        let node = &self.node;
        self.tasks.spawn(anchor::run(Arc::clone(node)));
        self.tasks.spawn(crate::rejoin::gaps::run(Arc::clone(node)));
        self.tasks.spawn(feature_version::run(Arc::clone(node)));
        self.tasks.spawn(silence::run(Arc::clone(node), Arc::clone(&self.topics.links)));
        self.tasks.spawn(record::run(Arc::clone(node)));
        self.tasks.spawn(siem::sources::watch::run(Arc::clone(&self.topics.ingestion.sources)));
        self.tasks.spawn(run_indexes_and_recordings(Arc::clone(&self.topics.recordings)));
        self.tasks.spawn(copy_task::run(Arc::clone(node)));
        self.tasks.spawn(retention::task::run(Arc::clone(&self.topics.retention)));
        self.tasks.spawn(erasure::follow_up::run(Arc::clone(&self.topics.retention)));
        self.tasks.spawn(erasure::task::run(Arc::clone(&self.topics.retention)));
        self.tasks.spawn(controls::deadlines::reminders::run_audit_reminders(Arc::clone(node)));
        self.tasks.spawn(controls::processing::maintenance::run(Arc::clone(node)));
        self.tasks.spawn(controls::reports::countersign::run(Arc::clone(node)));
        let (tasks, lease_updater) = Arc::clone(&self.topics).follow_leased_tasks(settings);
        self.tasks.spawn(lease_updater);
        self.tasks.spawn(leases::assign::run_dynamic(
            Arc::clone(node),
            tasks,
            self.topics.settings.offers.subscribe(),
            siem::detection::transactions::degraded_transaction,
        ));
    }

    /// Waits until the node is in every group again, or its region has caught up after starting over.
    pub async fn finish_rejoin(&mut self) {
        match &self.recovery {
            PendingRecovery::Complete => return,
            PendingRecovery::Joining => topology::wait_for_admission(&self.node).await,
            PendingRecovery::Rejoining(rejoiner) => {
                for data_group in self.node.data_groups.values() {
                    if self.gates.is_rejoining(data_group.group.id()) {
                        rejoiner.rejoin_data(&data_group.group).await;
                    }
                }
                topology::wait_for_admission(&self.node).await;
            }
            // `raise_fences_after_restore` deletes erased records that the restored or copied data has brought back.
            PendingRecovery::Restored => erasure::task::raise_fences_after_restore(&self.node).await,
            PendingRecovery::CatchingUp => {
                store::partitions::wait_until_placed(&self.node).await;
                region::wait_caught_up(&self.node, &self.topics.links).await;
                erasure::task::raise_fences_after_restore(&self.node).await;
                self.node.data_groups.keys().for_each(|group| self.gates.set(*group, GateState::Open));
            }
        }
        let has_lost_disk = matches!(self.recovery, PendingRecovery::Rejoining(_));
        self.recovery = PendingRecovery::Complete;
        self.spawn_tasks();
        crate::rejoin::gaps::wait_filled(&self.node).await;
        if has_lost_disk {
            self.topics.recordings.repair.wait_for_majorities().await;
        }
    }

    /// Hands over leadership, then stops all tasks and groups. Acknowledged writes are durable already.
    pub async fn stop(mut self) {
        self.node.stopping.store(true, Ordering::Release);
        // Writes the pending counts of refusals and the served reads to the audit log while the groups still run.
        let _ = tokio::time::timeout(HANDOVER_TIMEOUT, record::flush_on_shutdown(&self.node)).await;
        let _ = tokio::time::timeout(HANDOVER_TIMEOUT, self.node.flush_ledger()).await;
        reads::wait_all_written(&self.node, HANDOVER_TIMEOUT).await;
        let groups: Vec<RaftGroup> = self
            .node
            .data_groups
            .values()
            .map(|data_group| data_group.group.clone())
            .chain([self.node.control.group.clone()])
            .collect();
        for group in &groups {
            if group.is_leader() {
                let successor = group.status().voters.into_iter().find(|voter| *voter != self.node.local.id);
                if let Some(voter) = successor {
                    let _ = tokio::time::timeout(HANDOVER_TIMEOUT, group.transfer_leader(voter)).await;
                }
            }
        }
        self.tasks.shutdown().await;
        for group in groups {
            group.shutdown().await;
        }
        self.node.world.link.close().await;
        self.gates.clear();
    }
}

/// Works on indexes, and on blobs once there may be any.
///
/// The task of indexes wakes up for every change of the control plane, so the wait for a bucket needs no waker. Tokio
/// draws a random number for each wait on a `watch`, which would change the simulated runs of clusters without buckets.
async fn run_indexes_and_recordings(recordings: Arc<Recordings>) {
    let node = Arc::clone(&recordings.node);
    let mut checked_version = None::<u64>;
    let indexes = index_task::run(Arc::clone(&node));
    let first_bucket = std::future::poll_fn(move |_| {
        let control = node.control();
        let is_changed = checked_version.replace(control.version) != Some(control.version);
        if is_changed && replica::backlog::has_blobs(&control) { Poll::Ready(()) } else { Poll::Pending }
    });
    let recordings = async move {
        if !recordings.repair.has_files().await {
            first_bucket.await;
        }
        recordings.run().await;
    };
    futures::future::join(indexes, recordings).await;
}

/// Initialises all groups at the first start. Every node proposes the same members, so any of them may be first.
async fn initialize_all_groups(
    cluster: &Cluster,
    region: &Region,
    control: &ControlGroup,
    data_groups: &GroupTable<DataGroup>,
) {
    let all_nodes: BTreeSet<NodeId> = cluster.nodes().map(|(_, node)| node.id).collect();
    initialize_data_groups(data_groups, &region.nodes.iter().map(|node| node.id).collect()).await;
    initialize_group(&control.group, &all_nodes).await;
}

/// Initialises the data groups of a region with these voters, unless they exist already.
async fn initialize_data_groups(data_groups: &GroupTable<DataGroup>, voters: &BTreeSet<NodeId>) {
    for data_group in data_groups.values() {
        initialize_group(&data_group.group, voters).await;
    }
}
