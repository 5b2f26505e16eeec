//! Asks the leaders of a region's groups which changes they have. Only version vectors cross regions here.
//!
//! Invariant: with `fenced`, a leader responds only after it has stopped pulling from that region, and has applied all
//! that it pulled.

use crate::plan::{ClusterFacts, WaitResult, wait_if_any};
use crate::service::TopologyService;
use futures::future::join_all;
use machine::command::Command;
use model::topology::Cuts;
use model::{GroupId, Origin, PartitionId, RegionId, VersionVector};
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use transport::Peer;

pub(super) type PartitionVectors = BTreeMap<PartitionId, VersionVector>;

/// Asks the leader of a group for its [`GroupPositions`]. Any other node refuses, and so does one before `epoch`.
#[derive(Serialize, Deserialize)]
struct GetPositions {
    group: GroupId,
    epoch: u64,
    /// A region of which the group must have applied all that it will ever pull.
    fenced: Option<RegionId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupPositions {
    /// The versions of all partitions that the group has, also of those without changes.
    pub vectors: PartitionVectors,
    /// The regions that it has caught up with, as of the start of their link.
    pub caught_up: BTreeSet<RegionId>,
}

impl Call for GetPositions {
    const NAME: &'static str = "regions.standing";
    const CROSSES_REGIONS: bool = true;
    type Response = GroupPositions;
}

pub(super) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, handle_get_positions);
}

async fn handle_get_positions(service: Arc<TopologyService>, _: Peer, request: GetPositions) -> Option<GroupPositions> {
    let node = &service.node;
    let GetPositions { group, epoch, fenced } = request;
    let data = node.data_groups.get(&group).filter(|data| data.group.is_leader() && node.topology().epoch >= epoch)?;
    if let Some(region) = fenced {
        let is_pulling = service.links.views.lock().contains_key(&(group, region));
        if is_pulling {
            return None;
        }
        // This changes nothing, and is applied after all that the link has proposed.
        let barrier = Command::Acknowledge { region, vectors: PartitionVectors::new() };
        node.propose(group, &barrier).await.ok()?;
    }
    let index = data.group.read_index().await?;
    replica::wait::wait_for_index(data, index).await.ok()?;
    let mut vectors = PartitionVectors::new();
    for partition in (0..node.partitioning.partitions).map(PartitionId::new) {
        // Read first: the group deletes a partition only after it has given it up.
        let vector = data.machine.vector(partition);
        vectors.extend(data.machine.owns(partition).then_some((partition, vector)));
    }
    let views = service.links.views.lock().clone();
    let caught_up = views.iter().filter(|((link_group, _), link)| *link_group == group && link.has_caught_up);
    Some(GroupPositions { vectors, caught_up: caught_up.map(|((_, from), _)| *from).collect() })
}

async fn fetch_group(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
    request: GetPositions,
) -> Result<GroupPositions, String> {
    let name = format!("group {} of {}", request.group.get(), facts.topology.region_name(region));
    let leader = facts.survey.leader(facts.topology, region, request.group).map(|(leader, _)| leader);
    let leader = leader.ok_or_else(|| format!("{name} has no leader with a majority"))?;
    service.node.call(leader, &request).await.map_err(|_| format!("{name} has not confirmed the change yet"))
}

/// Returns the positions of each group of a region.
pub(super) async fn fetch_groups(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
    fenced: Option<RegionId>,
) -> WaitResult<BTreeMap<GroupId, GroupPositions>> {
    let epoch = facts.topology.running.as_ref().map_or(0, |running| running.id);
    let mut requests = Vec::new();
    for group in 0..facts.topology.group_count() {
        requests.push(fetch_group(service, facts, region, GetPositions { group: GroupId::new(group), epoch, fenced }));
    }
    let responses = join_all(requests).await;
    let mut groups = BTreeMap::new();
    let mut waiting = Vec::new();
    for (group, response) in (0..).map(GroupId::new).zip(responses) {
        match response {
            Ok(positions) => drop(groups.insert(group, positions)),
            Err(reason) => waiting.push(reason),
        }
    }
    wait_if_any(waiting).map(|()| groups)
}

/// Returns the versions of all partitions of a region.
pub(super) async fn fetch_region(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
    fenced: Option<RegionId>,
) -> WaitResult<PartitionVectors> {
    let groups = fetch_groups(service, facts, region, fenced).await?;
    let vectors = join_vectors(groups.values().map(|group| &group.vectors));
    if vectors.len() < usize::from(facts.topology.cluster.partitions) {
        return Err(vec![format!("region {} moves a partition", facts.topology.region_name(region))]);
    }
    Ok(vectors)
}

/// Returns the versions of several regions.
pub(super) async fn fetch_regions(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    regions: &[RegionId],
    fenced: Option<RegionId>,
) -> WaitResult<Cuts> {
    let mut requests = Vec::new();
    for region in regions {
        requests.push(fetch_region(service, facts, *region, fenced));
    }
    let responses = join_all(requests).await;
    let mut by_region = Cuts::new();
    let mut waiting = Vec::new();
    for (region, response) in regions.iter().zip(responses) {
        match response {
            Ok(vectors) => drop(by_region.insert(*region, vectors)),
            Err(reasons) => waiting.extend(reasons),
        }
    }
    wait_if_any(waiting).map(|()| by_region)
}

/// Returns the pointwise maximum of these vectors.
pub(super) fn join_vectors<'a>(vectors: impl Iterator<Item = &'a PartitionVectors>) -> PartitionVectors {
    let mut joined = PartitionVectors::new();
    for (partition, vector) in vectors.flatten() {
        joined.entry(*partition).or_default().join(vector);
    }
    joined
}

/// Returns the last change of an origin in a partition.
pub(super) fn last_sequence(vectors: &PartitionVectors, partition: PartitionId, origin: Origin) -> u64 {
    vectors.get(&partition).map_or(0, |vector| vector.get(origin))
}

/// Returns the number of changes of `goal` that `actual` lacks.
pub(super) fn count_missing(actual: &PartitionVectors, goal: &PartitionVectors) -> u64 {
    let missing_in = |(partition, vector): (&PartitionId, &VersionVector)| -> u64 {
        vector.iter().map(|(origin, last)| last.saturating_sub(last_sequence(actual, *partition, origin))).sum()
    };
    goal.iter().map(missing_in).sum()
}

/// Returns only the changes that one region has made, without partitions that have none.
pub(super) fn originating_in(vectors: &PartitionVectors, region: RegionId) -> PartitionVectors {
    let filter_origin = |vector: &VersionVector| -> VersionVector {
        vector.iter().filter(|(origin, _)| origin.region == region).collect()
    };
    let filtered = vectors.iter().map(|(partition, vector)| (*partition, filter_origin(vector)));
    filtered.filter(|(_, vector)| !vector.is_empty()).collect()
}
