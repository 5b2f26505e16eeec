//! Asks all nodes for their replicas, leaders and free space. Plans and progress rely on this, never on the layout
//! alone.

use crate::service::TopologyService;
use futures::future::join_all;
use model::topology::ChangeKind;
use model::{GroupId, NodeId, PartitionId, RegionId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::holdings::RecordingUsageRequest;
use replica::wait::run_blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// Asks a node for its [`SurveyReport`], with the sizes of partitions if the flag is set.
#[derive(Serialize, Deserialize)]
struct GetReport(bool);

impl Call for GetReport {
    const NAME: &'static str = "topology.look";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = SurveyReport;
}

#[derive(Serialize, Deserialize)]
struct GetDiskSize;

impl Call for GetDiskSize {
    const NAME: &'static str = "topology.disk_size";
    const CROSSES_REGIONS: bool = true;
    type Response = u64;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SurveyReport {
    pub epoch: u64,
    /// The digest of the description that it was started with.
    pub description: [u8; 32],
    pub free_bytes: Option<u64>,
    /// The size of its disk, if sizes were asked for. It has a call of its own, which earlier releases refuse.
    #[serde(skip)]
    pub disk_bytes: Option<u64>,
    /// The estimated size of its recordings, and the room that its reserve leaves for more; only for a rebalance.
    #[serde(skip)]
    pub file_bytes: u64,
    #[serde(skip)]
    pub file_room: u64,
    pub has_leases: bool,
    pub lacks_archive: bool,
    /// The groups of which it has any state.
    pub replicas: BTreeMap<GroupId, ReplicaReport>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    pub is_held: bool,
    pub size_bytes: u64,
    /// The estimated size of the records of each partition that has tenants, if that was asked for.
    pub partition_bytes: BTreeMap<PartitionId, u64>,
    /// Set if the node leads the group with a majority.
    pub leader_state: Option<LeaderState>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LeaderState {
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub is_settled: bool,
    /// The unsettled partitions that the group serves.
    pub owned: BTreeSet<PartitionId>,
    /// The partitions that are on their way in or out.
    pub moving: BTreeSet<PartitionId>,
}

/// The reports of the nodes that have responded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey(pub BTreeMap<NodeId, SurveyReport>);

impl Survey {
    pub async fn take(node: &Node, topology: &Topology, with_sizes: bool) -> Self {
        let fetch_report = |id: NodeId| async move {
            let mut report = node.call(id, &GetReport(with_sizes)).await.ok()?;
            if with_sizes && report.free_bytes.is_some() {
                report.disk_bytes = node.call(id, &GetDiskSize).await.ok();
            }
            Some((id, report))
        };
        let requests: Vec<_> = topology.members.keys().copied().map(fetch_report).collect();
        Self(join_all(requests).await.into_iter().flatten().collect())
    }

    /// Takes the survey that the plan of a change needs. Listing recordings is slow, so only a rebalance does it.
    pub async fn for_plan(node: &Node, topology: &Topology, change: &ChangeKind) -> Self {
        let mut survey = Self::take(node, topology, true).await;
        let mut requests = Vec::new();
        let measured = survey.0.iter_mut().filter(|(_, report)| report.disk_bytes.is_some());
        for (id, report) in measured.filter(|_| matches!(change, ChangeKind::Rebalance)) {
            requests.push(async move {
                if let Ok(stored) = node.call(*id, &RecordingUsageRequest).await {
                    report.file_bytes = stored.bytes.values().sum();
                    report.file_room = stored.free_bytes;
                }
            });
        }
        join_all(requests).await;
        survey
    }

    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Returns the replicas of a group. The region does not matter for control.
    pub fn replicas(&self, topology: &Topology, region: RegionId, group: GroupId) -> Vec<(NodeId, &ReplicaReport)> {
        let is_of_region = |id: NodeId| group == GroupId::CONTROL || topology.node_region(id) == Some(region);
        let reports = self.0.iter().filter(|(id, _)| is_of_region(**id));
        reports.filter_map(|(id, report)| Some((*id, report.replicas.get(&group)?))).collect()
    }

    pub fn leader(&self, topology: &Topology, region: RegionId, group: GroupId) -> Option<(NodeId, &LeaderState)> {
        self.replicas(topology, region, group)
            .into_iter()
            .find_map(|(id, replica)| Some((id, replica.leader_state.as_ref()?)))
    }

    pub fn group_bytes(&self, topology: &Topology, region: RegionId, group: GroupId) -> u64 {
        self.replicas(topology, region, group).iter().map(|(_, replica)| replica.size_bytes).max().unwrap_or(0)
    }

    /// Returns the size of all copies of recordings in a region.
    pub fn file_bytes(&self, topology: &Topology, region: RegionId) -> u64 {
        topology.nodes_in(region).iter().filter_map(|id| self.0.get(id)).map(|report| report.file_bytes).sum()
    }

    /// Returns the size of each partition that has tenants in a region.
    pub fn partition_bytes(&self, topology: &Topology, region: RegionId) -> BTreeMap<PartitionId, u64> {
        let mut sizes = BTreeMap::<PartitionId, u64>::new();
        let reports = self.0.iter().filter(|(id, _)| topology.node_region(**id) == Some(region));
        let replicas = reports.flat_map(|(_, report)| report.replicas.values());
        for (partition, size_bytes) in replicas.flat_map(|replica| &replica.partition_bytes) {
            let largest = sizes.entry(*partition).or_default();
            *largest = (*largest).max(*size_bytes);
        }
        sizes
    }
}

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, _: Peer, GetReport(with_sizes)| async move {
        // Small tenants are measured by reading them.
        if with_sizes {
            run_blocking(move || build_report(&service, true)).await.ok()
        } else {
            Some(build_report(&service, false))
        }
    });
    calls.register(&service.node, |node, _: Peer, _: GetDiskSize| async move {
        Some(node.metrics.disk_bytes.with_label_values(&["size"]).get() as u64)
    });
}

fn build_report(service: &TopologyService, with_sizes: bool) -> SurveyReport {
    let node = &service.node;
    let topology = node.topology();
    let control = node.control();
    let mut replicas = BTreeMap::new();
    for data in node.data_groups.values().filter(|data| data.group.applied_index().is_some()) {
        let mut partition_bytes = BTreeMap::<PartitionId, u64>::new();
        for tenant in control.tenants.values().filter(|tenant| with_sizes && tenant.allows_region(node.region.id)) {
            let partition = node.tenant_partition(tenant.id);
            if data.machine.owns(partition) {
                *partition_bytes.entry(partition).or_default() += data.machine.tenant_bytes(tenant.id);
            }
        }
        let owned = topology.unsettled.keys().copied().filter(|partition| data.machine.owns(*partition)).collect();
        let leader_state = local_leader_state(&data.group).map(|leader_state| LeaderState {
            owned,
            moving: data.machine.moving_partitions(),
            ..leader_state
        });
        let is_held = node.holds(data.group.id());
        let size_bytes = data.machine.read_store().size_bytes();
        replicas.insert(data.group.id(), ReplicaReport { is_held, size_bytes, partition_bytes, leader_state });
    }
    let is_held = node.control.group.is_member();
    let leader_state = local_leader_state(&node.control.group);
    replicas.insert(GroupId::CONTROL, ReplicaReport { is_held, leader_state, ..ReplicaReport::default() });
    // The gauge is 0 where nothing measures the disk.
    let free_bytes = node.metrics.disk_bytes.with_label_values(&["free"]).get() as u64;
    let leases = node.home_group().machine.leases().unwrap_or_default();
    SurveyReport {
        epoch: topology.epoch,
        description: description_digest(&topology),
        free_bytes: (free_bytes > 0).then_some(free_bytes),
        lacks_archive: false,
        has_leases: leases.values().any(|lease| lease.holder == node.local.id),
        replicas,
        ..SurveyReport::default()
    }
}

fn local_leader_state(group: &consensus::RaftGroup) -> Option<LeaderState> {
    let consensus::Members { voters, learners, is_settled, .. } = group.members();
    (group.is_leader() && group.has_live_leader()).then(|| LeaderState {
        voters,
        learners,
        is_settled,
        ..LeaderState::default()
    })
}

/// Returns the digest of the founding description. Incarnations are left out: each node knows only its region's.
pub(crate) fn description_digest(topology: &Topology) -> [u8; 32] {
    let mut cluster = topology.founding.clone();
    cluster.regions.iter_mut().for_each(|region| region.incarnation = 0);
    blake3::hash(cluster.to_toml().as_bytes()).into()
}
