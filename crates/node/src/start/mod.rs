//! Starts and stops a node: its state stores, state machines, Raft groups and tasks, in that order.
//!
//! Nothing here depends on RocksDB or QUIC, so the simulator starts the same node in its own environment.

mod groups;
mod last_backup;
mod parameters;

pub use parameters::{Disk, Keep, Start, StartFailed};

use crate::bootstrap;
use crate::cluster::replicas;
use crate::peers::Router;
use crate::rejoin::gates::{Gate, Gates};
use crate::rejoin::{Rejoin, region};
use crate::topics::{Settings, Topics};
use crate::zones::Zones;
use consensus::RaftGroup;
use groups::{Opener, initialize_group};
use identity::{Account, SessionKey};
use model::NodeId;
use model::cluster::{Cluster, Region};
use model::time::Clock;
use model::topology::RegionState;
use parameters::Recovery;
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
const HANDOVER_WAIT: Duration = Duration::from_millis(500);

/// A started node and its background tasks.
pub struct Running {
    pub node: Arc<Node>,
    /// The topics on the node's Raft groups.
    pub topics: Arc<Topics>,
    gates: Arc<Gates>,
    tasks: JoinSet<()>,
    recovery: Recovery,
    /// Taken when the background tasks start, which is once recovery is complete.
    settings: Option<Settings>,
}

impl Running {
    /// Starts a node. From now on it elects leaders, replicates and detects. A node that lost its disk rejoins the
    /// control group first, which may take as long as the other nodes need to respond.
    #[inline(never)]
    pub fn start(start: Start) -> futures::future::BoxFuture<'static, Result<Self, StartFailed>> {
        // A plain future would be compiled with all of the node's tasks in each crate that awaits it.
        Box::pin(Self::begin(start))
    }

    async fn begin(mut start: Start) -> Result<Self, StartFailed> {
        let described = Arc::clone(&start.cluster);
        let (region, member) =
            described.node_by_name(&start.name).ok_or_else(|| StartFailed::Unknown(start.name.clone()))?;
        let gates = Arc::new(Gates::new(region.id, start.topology.clone()));
        let router = Router::new(region.id, Arc::clone(&gates), Zones::of(&described));
        let link = Arc::clone(&start.world.link);
        // After a lost disk, `rejoin` closes the gates, which keep Raft messages from a group until it may get them.
        let disk = std::mem::replace(&mut start.disk, Disk::Kept);
        let rejoin = matches!(disk, Disk::Lost(..))
            .then(|| Rejoin::new(Arc::clone(&described), region, member, Arc::clone(&link), Arc::clone(&gates)));
        if rejoin.is_none() {
            gates.set_incarnation(region.incarnation);
        }
        // From here on the node's clock is the agreed time: the median of all nodes' clocks.
        let clocks = Arc::new(ClusterClock::new(Arc::clone(&start.world.clock)));
        start.world.clock = Arc::clone(&clocks) as Arc<dyn Clock>;
        link.serve(Arc::clone(&router) as Arc<dyn transport::LinkHandler>);
        let metrics = Arc::new(Metrics::new());
        let clock = Arc::clone(&start.world.clock);
        let log_clock = Arc::new(LogClock::default());
        let watcher = Arc::new(MetricsObserver {
            metrics: Arc::clone(&metrics),
            clock,
            log_clock: Arc::clone(&log_clock),
            known_topology: start.topology.clone(),
        });
        let mut tasks = JoinSet::new();

        let region = region.clone();
        let has_lost_log = rejoin.is_some();
        let locator = Arc::new(GroupLocator::new(link, start.topology.clone(), region.id, member.id));
        let topology = start.topology.get();
        let founds_region = topology.regions.get(&region.id) == Some(&RegionState::Joining { founder: member.id });
        let waits_to_be_added = topology.is_adopted() && matches!(disk, Disk::New);
        let mut groups = Opener {
            world: start.world.clone(),
            topology: start.topology.clone(),
            timing: start.timing,
            journals: Arc::clone(&start.journals),
            defect: start.defect,
            sizes: start.sizes,
            region,
            local: member.id,
            clocks: Arc::clone(&clocks),
            past: Arc::default(),
            locator: Arc::clone(&locator),
            observer: watcher,
            gates: Arc::clone(&gates),
            has_lost_log,
            waits_to_be_added,
            is_alone: false,
            tasks: JoinSet::new(),
        };
        let may_be_rolled_back = matches!(disk, Disk::Kept) && !start.defect.has(replica::defects::BACKUPS_UNCOMPARED);
        groups.past.set_backup_check_pending(may_be_rolled_back);
        let control = groups.control().await?;
        gates.add(control.group.clone());
        tasks.spawn(Arc::clone(&clocks).run(
            start.world.clone(),
            start.topology.clone(),
            Arc::clone(&control.machine),
            member.id,
        ));
        let is_first = matches!(disk, Disk::New) && !waits_to_be_added;
        // After a lost disk this rejoins the control group, and learns the region's incarnation (the number of times
        // that it started over), which the data groups need. `recovery` is the work left for `finish_rejoin`.
        let recovery = disk.recover(&start, rejoin, &control, &mut groups.region).await?;
        let region = groups.region.clone();
        groups.has_lost_log = matches!(recovery, Recovery::Rejoining(_));
        groups.is_alone = matches!(recovery, Recovery::CatchingUp) || founds_region && waits_to_be_added;
        let data = GroupTable::default();
        for id in start.topology.get().group_ids() {
            if matches!(recovery, Recovery::CatchingUp) {
                // The other nodes of the region rejoin from this node, once it has all data.
                gates.set(id, Gate::Closed);
            }
            data.push(id, groups.data(id, &control).await?);
        }
        if is_first {
            initialize(&described, &region, &control, &data).await;
        }
        if groups.is_alone {
            initialize_data(&data, &BTreeSet::from([member.id])).await;
        }
        let bootstrap = start.bootstrap.take();
        let node = Arc::new(Node {
            write_delay: replica::write_delay::WriteDelay::default(),
            known_topology: start.topology.clone(),
            cluster_cache: Default::default(),
            partitioning: Partitioning { partitions: described.partitions, groups: described.groups },
            region: LocalRegion { id: region.id, name: region.name, incarnation: region.incarnation },
            locator,
            calls: Default::default(),
            local: member.clone(),
            world: start.world.clone(),
            control,
            data_groups: data,
            metrics,
            audit_key: Arc::new(start.audit_key),
            refusals: RefusalCounter::default(),
            stopping: Arc::new(AtomicBool::new(false)),
            auth: Default::default(),
            ledger: Default::default(),
            sql_dialect: Default::default(),
            clocks,
            rollback_check: Arc::clone(&groups.past),
            log_clock,
        });
        let topics = Topics::new(&node, &start.settings);
        let weak = std::sync::Weak::clone(router.topics.get_or_init(|| Arc::downgrade(&topics)));
        topics.prober.set_router_factory(move || {
            weak.upgrade().map(|topics| crate::http::router(&topics, Default::default()).0)
        });
        tasks.spawn(groups.follow(Arc::clone(&node)));
        tasks.spawn(router.observe_zones(Arc::clone(&node)));
        if may_be_rolled_back {
            tasks.spawn(last_backup::compare(Arc::clone(&topics), start.settings.folder.clone()));
        }
        let mut running = Self { node, topics, gates, tasks, recovery, settings: Some(start.settings) };
        running.spawn_links(bootstrap);
        if matches!(running.recovery, Recovery::Complete) {
            running.spawn_tasks();
        }
        Ok(running)
    }

    /// Starts the tasks that run during recovery too: pulls, comparisons, auditing reads, and cluster setup.
    fn spawn_links(&mut self, bootstrap: Option<(SessionKey, Account)>) {
        let node = &self.node;
        self.tasks.spawn(pull::run_all(Arc::clone(node), Arc::clone(&self.topics.links)));
        self.tasks.spawn(topology::run(Arc::clone(&self.topics.topology)));
        self.tasks.spawn(lineage::verify_at_startup(Arc::clone(node)));
        let own = Arc::clone(&self.topics.overview);
        self.tasks
            .spawn(async move { own.node.data_groups.run_each(|group| replicas::run(Arc::clone(&own), group)).await });
        let reader = Arc::clone(node);
        self.tasks
            .spawn(async move { reader.data_groups.run_each(|group| reads::run(Arc::clone(&reader), group)).await });
        if let Some((key, account)) = bootstrap {
            self.tasks.spawn(bootstrap::set_up(Arc::clone(node), key, account));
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
        let (tasks, following) = Arc::clone(&self.topics).follow_leased_tasks(settings);
        self.tasks.spawn(following);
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
            Recovery::Complete => return,
            Recovery::Joining => topology::wait_for_admission(&self.node).await,
            Recovery::Rejoining(rejoin) => {
                for data in self.node.data_groups.values() {
                    if self.gates.has_lost(data.group.id()) {
                        rejoin.data(&data.group).await;
                    }
                }
                topology::wait_for_admission(&self.node).await;
            }
            // `raise_fences` deletes erased records that the restored or copied data has brought back.
            Recovery::Restored => erasure::task::raise_fences_after_restore(&self.node).await,
            Recovery::CatchingUp => {
                store::partitions::wait_until_placed(&self.node).await;
                region::catch_up(&self.node, &self.topics.links).await;
                erasure::task::raise_fences_after_restore(&self.node).await;
                self.node.data_groups.keys().for_each(|group| self.gates.set(*group, Gate::Open));
            }
        }
        let has_lost_disk = matches!(self.recovery, Recovery::Rejoining(_));
        self.recovery = Recovery::Complete;
        self.spawn_tasks();
        crate::rejoin::gaps::await_filled(&self.node).await;
        if has_lost_disk {
            self.topics.recordings.repair.wait_for_majorities().await;
        }
    }

    /// Hands over leadership, then stops all tasks and groups. Acknowledged writes are durable already.
    pub async fn stop(mut self) {
        self.node.stopping.store(true, Ordering::Release);
        // Writes the pending counts of refusals and the served reads to the audit log while the groups still run.
        let _ = tokio::time::timeout(HANDOVER_WAIT, record::flush_on_shutdown(&self.node)).await;
        let _ = tokio::time::timeout(HANDOVER_WAIT, self.node.flush_ledger()).await;
        reads::wait_all_written(&self.node, HANDOVER_WAIT).await;
        let groups: Vec<RaftGroup> = self
            .node
            .data_groups
            .values()
            .map(|data| data.group.clone())
            .chain([self.node.control.group.clone()])
            .collect();
        for group in &groups {
            if group.is_leader() {
                let others = group.status().voters.into_iter().find(|voter| *voter != self.node.local.id);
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
        self.gates.clear();
    }
}

/// Works on indexes, and on blobs once there may be any.
///
/// The task of indexes wakes up for every change of the control plane, so the wait for a bucket needs no waker. Tokio
/// draws a random number for each wait on a `watch`, which would change the simulated runs of clusters without buckets.
async fn run_indexes_and_recordings(recordings: Arc<Recordings>) {
    let node = Arc::clone(&recordings.node);
    let mut checked = None::<u64>;
    let indexes = index_task::run(Arc::clone(&node));
    let first_bucket = std::future::poll_fn(move |_| {
        let control = node.control();
        let is_changed = checked.replace(control.version) != Some(control.version);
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
async fn initialize(cluster: &Cluster, region: &Region, control: &ControlGroup, data: &GroupTable<DataGroup>) {
    let all: BTreeSet<NodeId> = cluster.nodes().map(|(_, node)| node.id).collect();
    initialize_data(data, &region.nodes.iter().map(|node| node.id).collect()).await;
    initialize_group(&control.group, &all).await;
}

/// Initialises the data groups of a region with these voters, unless they exist already.
async fn initialize_data(data_groups: &GroupTable<DataGroup>, voters: &BTreeSet<NodeId>) {
    for data_group in data_groups.values() {
        initialize_group(&data_group.group, voters).await;
    }
}
