//! Health reports of nodes. Every node can request them from all others, and so report the health of the whole cluster.

use crate::health::{ReadHealth, Report};
use futures::future::join_all;
use model::NodeId;
use replica::Node;
use std::collections::BTreeMap;
use transport::LinkError;

/// The result of requesting another node's health report.
#[derive(Clone, Debug)]
pub enum Probe {
    Reported(Report),
    /// The node runs, but is too busy to take the call.
    Alive,
    Silent,
}

/// Requests the health report of every other node.
pub async fn probe_all(node: &Node) -> BTreeMap<NodeId, Probe> {
    let cluster = node.cluster();
    let others = cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.local.id);
    let calls = others.map(async |id| {
        let probe = match node.call(id, &ReadHealth).await {
            Ok(report) => Probe::Reported(report),
            Err(LinkError::Refused(_)) => Probe::Alive,
            Err(_) => Probe::Silent,
        };
        (id, probe)
    });
    join_all(calls).await.into_iter().collect()
}
