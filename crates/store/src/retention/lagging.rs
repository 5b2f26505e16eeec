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
const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(5);
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// A hash that changes when a region gets changes of a partition, or a piece of any snapshot of its group.
type ProgressHash = [u8; 32];

/// Requests the progress hashes of the partitions that a node leads.
#[derive(Serialize, Deserialize)]
struct GetProgressHashes;

impl Call for GetProgressHashes {
    const NAME: &'static str = "retention.marks";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = BTreeMap<PartitionId, ProgressHash>;
}

pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, _: GetProgressHashes| async move {
        let mut hashes = BTreeMap::new();
        for machine in node.held_groups().filter(|data| data.group.is_leader()).map(|data| &data.machine) {
            let owned = || (0..node.partitioning.partitions).map(PartitionId::new).filter(|id| machine.owns(*id));
            let transfers: Vec<_> = owned().filter_map(|partition| machine.transfers(partition).ok()).collect();
            let snapshots = blake3::hash(&encode(&transfers)).into();
            for partition in owned() {
                let vector = machine.vector(partition);
                let foreign: Vec<_> = vector.iter().filter(|(origin, _)| *origin != node.region.origin()).collect();
                hashes.insert(partition, blake3::keyed_hash(&snapshots, &encode(&foreign)).into());
            }
        }
        Some(hashes)
    });
}

#[derive(Default)]
pub(super) struct LagTracker {
    /// The latest hashes, each with the time at which it was first seen.
    hashes: BTreeMap<(RegionId, PartitionId), (ProgressHash, Instant)>,
    /// The regions that were polled in this round.
    pub(super) polled: BTreeSet<RegionId>,
}

impl LagTracker {
    /// Returns whether a region has made progress within about `period`.
    pub(super) async fn is_catching_up(
        &mut self,
        node: &Node,
        region: RegionId,
        partition: PartitionId,
        period: Duration,
    ) -> bool {
        let topology = node.topology();
        if topology.is_replication_source(region) && self.polled.insert(region) {
            let mut calls = Vec::new();
            for voter in topology.voters(region, topology.partition_group(partition)) {
                calls.push(node.call(*voter, &GetProgressHashes));
            }
            for (partition, hash) in join_all(calls).await.into_iter().flatten().flatten() {
                if self.hashes.get(&(region, partition)).is_none_or(|(previous, _)| *previous != hash) {
                    self.hashes.insert((region, partition), (hash, Instant::now()));
                }
            }
        }
        self.hashes
            .get(&(region, partition))
            .is_some_and(|(_, seen_at)| seen_at.elapsed() < period.clamp(STALL_TIMEOUT_MIN, STALL_TIMEOUT_MAX))
    }
}
