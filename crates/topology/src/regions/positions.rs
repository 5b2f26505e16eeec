//! Asks the leaders of a region's groups which changes they have. Only version vectors cross regions here.
//!
//! Invariant: with `fenced`, a leader responds only after it has stopped pulling from that region, and has applied all
//! that it pulled.

use crate::manager::Manager;
use crate::plan::{Awaited, Facts, require};
use futures::future::join_all;
use machine::command::Command;
use model::topology::Cuts;
use model::{GroupId, Origin, PartitionId, RegionId, VersionVector};
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use transport::Peer;

pub(super) type Vectors = BTreeMap<PartitionId, VersionVector>;

/// Asks the leader of a group for its [`Positions`]. Any other node refuses, and so does one before `epoch`.
#[derive(Serialize, Deserialize)]
struct Inquire {
    group: GroupId,
    epoch: u64,
    /// A region of which the group must have applied all that it will ever pull.
    fenced: Option<RegionId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Positions {
    /// The versions of all partitions that the group has, also of those without changes.
    pub vectors: Vectors,
    /// The regions that it has caught up with, as of the start of their link.
    pub caught_up: BTreeSet<RegionId>,
}

impl Call for Inquire {
    const NAME: &'static str = "regions.standing";
    const CROSSES_REGIONS: bool = true;
    type Response = Positions;
}

pub(super) fn register(calls: &mut CallRegistry, manager: &Arc<Manager>) {
    calls.register(manager, answer);
}

async fn answer(manager: Arc<Manager>, _: Peer, request: Inquire) -> Option<Positions> {
    let node = &manager.node;
    let Inquire { group, epoch, fenced } = request;
    let data = node.data_groups.get(&group).filter(|data| data.group.is_leader() && node.topology().epoch >= epoch)?;
    if let Some(region) = fenced {
        let is_pulling = manager.links.views.lock().contains_key(&(group, region));
        if is_pulling {
            return None;
        }
        // This changes nothing, and is applied after all that the link has proposed.
        let barrier = Command::Acknowledge { region, vectors: Vectors::new() };
        node.propose(group, &barrier).await.ok()?;
    }
    let index = data.group.read_index().await?;
    replica::wait::wait_for_index(data, index).await.ok()?;
    let mut vectors = Vectors::new();
    for partition in (0..node.partitioning.partitions).map(PartitionId::new) {
        // Read first: the group deletes a partition only after it has given it up.
        let vector = data.machine.vector(partition);
        vectors.extend(data.machine.owns(partition).then_some((partition, vector)));
    }
    let views = manager.links.views.lock().clone();
    let caught_up = views.iter().filter(|((of, _), link)| *of == group && link.has_caught_up);
    Some(Positions { vectors, caught_up: caught_up.map(|((_, from), _)| *from).collect() })
}

async fn of_group(
    manager: &Manager,
    facts: Facts<'_>,
    region: RegionId,
    request: Inquire,
) -> Result<Positions, String> {
    let name = format!("group {} of {}", request.group.get(), facts.topology.region_name(region));
    let leader = facts.survey.leader(facts.topology, region, request.group).map(|(leader, _)| leader);
    let leader = leader.ok_or_else(|| format!("{name} has no leader with a majority"))?;
    manager.node.call(leader, &request).await.map_err(|_| format!("{name} has not confirmed the change yet"))
}

/// Returns the positions of each group of a region.
pub(super) async fn of_groups(
    manager: &Manager,
    facts: Facts<'_>,
    region: RegionId,
    fenced: Option<RegionId>,
) -> Awaited<BTreeMap<GroupId, Positions>> {
    let epoch = facts.topology.running.as_ref().map_or(0, |running| running.id);
    let mut asked = Vec::new();
    for group in 0..facts.topology.group_count() {
        asked.push(of_group(manager, facts, region, Inquire { group: GroupId::new(group), epoch, fenced }));
    }
    let responses = join_all(asked).await;
    let mut groups = BTreeMap::new();
    let mut waiting = Vec::new();
    for (group, response) in (0..).map(GroupId::new).zip(responses) {
        match response {
            Ok(positions) => drop(groups.insert(group, positions)),
            Err(reason) => waiting.push(reason),
        }
    }
    require(waiting).map(|()| groups)
}

/// Returns the versions of all partitions of a region.
pub(super) async fn of_region(
    manager: &Manager,
    facts: Facts<'_>,
    region: RegionId,
    fenced: Option<RegionId>,
) -> Awaited<Vectors> {
    let groups = of_groups(manager, facts, region, fenced).await?;
    let vectors = furthest(groups.values().map(|group| &group.vectors));
    if vectors.len() < usize::from(facts.topology.cluster.partitions) {
        return Err(vec![format!("region {} moves a partition", facts.topology.region_name(region))]);
    }
    Ok(vectors)
}

/// Returns the versions of several regions.
pub(super) async fn of_regions(
    manager: &Manager,
    facts: Facts<'_>,
    regions: &[RegionId],
    fenced: Option<RegionId>,
) -> Awaited<Cuts> {
    let mut asked = Vec::new();
    for region in regions {
        asked.push(of_region(manager, facts, *region, fenced));
    }
    let responses = join_all(asked).await;
    let mut all = Cuts::new();
    let mut waiting = Vec::new();
    for (region, response) in regions.iter().zip(responses) {
        match response {
            Ok(vectors) => drop(all.insert(*region, vectors)),
            Err(reasons) => waiting.extend(reasons),
        }
    }
    require(waiting).map(|()| all)
}

/// Returns the pointwise maximum of these vectors.
pub(super) fn furthest<'a>(all: impl Iterator<Item = &'a Vectors>) -> Vectors {
    let mut joined = Vectors::new();
    for (partition, vector) in all.flatten() {
        joined.entry(*partition).or_default().join(vector);
    }
    joined
}

/// Returns the last change of an origin in a partition.
pub(super) fn last_of(vectors: &Vectors, partition: PartitionId, origin: Origin) -> u64 {
    vectors.get(&partition).map_or(0, |vector| vector.get(origin))
}

/// Returns the number of changes of `goal` that `actual` lacks.
pub(super) fn behind(has: &Vectors, goal: &Vectors) -> u64 {
    let lacks = |(partition, vector): (&PartitionId, &VersionVector)| -> u64 {
        vector.iter().map(|(origin, last)| last.saturating_sub(last_of(has, *partition, origin))).sum()
    };
    goal.iter().map(lacks).sum()
}

/// Returns only the changes that one region has made, without partitions that have none.
pub(super) fn made_by(vectors: &Vectors, region: RegionId) -> Vectors {
    let own =
        |vector: &VersionVector| -> VersionVector { vector.iter().filter(|(of, _)| of.region == region).collect() };
    let all = vectors.iter().map(|(partition, vector)| (*partition, own(vector)));
    all.filter(|(_, vector)| !vector.is_empty()).collect()
}
