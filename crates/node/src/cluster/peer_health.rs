//! Health reports of nodes. Every node can request them from all others, and so report the health of the whole cluster.

use crate::health::{HealthReport, ReadHealth};
use futures::future::join_all;
use model::NodeId;
use replica::Node;
use std::collections::BTreeMap;
use transport::LinkError;

/// The result of requesting another node's health report.
#[derive(Clone, Debug)]
pub enum PeerHealth {
    Reported(HealthReport),
    /// The node runs, but is too busy to take the call.
    Busy,
    Unreachable,
}

/// Requests the health report of every other node.
pub async fn poll_peers(node: &Node) -> BTreeMap<NodeId, PeerHealth> {
    let cluster = node.cluster();
    let others = cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.local.id);
    let calls = others.map(async |id| {
        let health = match node.call(id, &ReadHealth).await {
            Ok(report) => PeerHealth::Reported(report),
            Err(LinkError::Refused(_)) => PeerHealth::Busy,
            Err(_) => PeerHealth::Unreachable,
        };
        (id, health)
    });
    join_all(calls).await.into_iter().collect()
}
