//! Tracks the bytes of a long copy of a replica or partition, or of a long erasure of a moved tenant, so that the
//! coordinator does not report it as stalled.
//!
//! Invariant: while the reasons to wait stay the same, the total never decreases, so a copy that keeps restarting shows
//! no progress.

use futures::future::join_all;
use model::{GroupId, NodeId};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// Asks a node for the bytes that it has sent or erased so far, by group.
#[derive(Serialize, Deserialize)]
struct ListCopies;

impl Call for ListCopies {
    const NAME: &'static str = "topology.copies";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<(GroupId, u64)>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, _: ListCopies| async move {
        let is_leaving =
            node.topology().residences.values().any(|residence| residence.leaving.contains(&node.region.id));
        let progress_bytes = |data: &replica::DataGroup| {
            let erased = (is_leaving && data.group.is_leader()).then(|| data.machine.erased_bytes());
            data.group.snapshot_progress_bytes().max(data.machine.exported_bytes()).or(erased)
        };
        Some(node.data_groups.iter().filter_map(|(group, data)| Some((*group, progress_bytes(data)?))).collect())
    });
}

/// The progress of all copies during one wait of the coordinator.
#[derive(Default)]
pub(crate) struct CopyProgress {
    wait_reasons: Vec<String>,
    interval_start: Option<Instant>,
    /// The highest count so far, by sender and group.
    furthest_bytes: BTreeMap<(NodeId, GroupId), u64>,
}

impl CopyProgress {
    /// Updates the counts if that is due, and returns their sum. It starts over when the reasons to wait change.
    pub async fn poll(&mut self, node: &Node, wait_reasons: &[String]) -> u64 {
        if self.wait_reasons != wait_reasons || wait_reasons.is_empty() {
            *self = Self { wait_reasons: wait_reasons.to_vec(), ..Self::default() };
        }
        if self.interval_start.get_or_insert_with(Instant::now).elapsed() >= POLL_INTERVAL {
            self.interval_start = None;
            let members: Vec<NodeId> = node.topology().members.keys().copied().collect();
            let calls: Vec<_> = members.iter().map(|member| node.call(*member, &ListCopies)).collect();
            for (copies, sender) in join_all(calls).await.into_iter().zip(members) {
                for (group, size_bytes) in copies.unwrap_or_default() {
                    let furthest_bytes = self.furthest_bytes.entry((sender, group)).or_default();
                    *furthest_bytes = size_bytes.max(*furthest_bytes);
                }
            }
        }
        self.furthest_bytes.values().sum()
    }
}
