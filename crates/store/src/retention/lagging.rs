//! Distinguishes a region that is catching up from one that is away. The changes that the former is missing are
//! retained beyond their period; otherwise a snapshot that takes longer than the period would be followed by another,
//! forever.

use futures::future::join_all;
use model::codec::encode;
use model::{PartitionId, RegionId};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

/// The limits of the time without progress after which a region counts as away.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(600);

/// A hash that changes when a region gets changes of a partition, or a piece of any snapshot of its group.
type Mark = [u8; 32];

/// Requests the progress hashes of the partitions that a node leads.
#[derive(Serialize, Deserialize)]
struct Marks;

impl Call for Marks {
    const NAME: &'static str = "retention.marks";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = BTreeMap<PartitionId, Mark>;
}

pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, _: Marks| async move {
        let mut marks = BTreeMap::new();
        for machine in node.held_groups().filter(|data| data.group.is_leader()).map(|data| &data.machine) {
            let owned = || (0..node.partitioning.partitions).map(PartitionId::new).filter(|one| machine.owns(*one));
            let transfers: Vec<_> = owned().filter_map(|partition| machine.transfers(partition).ok()).collect();
            let snapshots = blake3::hash(&encode(&transfers)).into();
            for partition in owned() {
                let vector = machine.vector(partition);
                let foreign: Vec<_> = vector.iter().filter(|(origin, _)| *origin != node.region.origin()).collect();
                marks.insert(partition, blake3::keyed_hash(&snapshots, &encode(&foreign)).into());
            }
        }
        Some(marks)
    });
}

#[derive(Default)]
pub(super) struct Lagging {
    /// The latest hashes, each with the time at which it was first seen.
    marks: BTreeMap<(RegionId, PartitionId), (Mark, Instant)>,
    /// The regions that were polled in this round.
    pub(super) asked: BTreeSet<RegionId>,
}

impl Lagging {
    /// Returns whether a region has made progress within about `period`.
    pub(super) async fn catches_up(
        &mut self,
        node: &Node,
        region: RegionId,
        partition: PartitionId,
        period: Duration,
    ) -> bool {
        let topology = node.topology();
        if topology.is_replication_source(region) && self.asked.insert(region) {
            let mut calls = Vec::new();
            for to in topology.voters(region, topology.partition_group(partition)) {
                calls.push(node.call(*to, &Marks));
            }
            for (partition, mark) in join_all(calls).await.into_iter().flatten().flatten() {
                if self.marks.get(&(region, partition)).is_none_or(|(known, _)| *known != mark) {
                    self.marks.insert((region, partition), (mark, Instant::now()));
                }
            }
        }
        self.marks
            .get(&(region, partition))
            .is_some_and(|(_, at)| at.elapsed() < period.clamp(PATIENCE_MIN, PATIENCE_MAX))
    }
}
