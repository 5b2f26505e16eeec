//! Health reports of nodes. Every node can request them from all others, and so report the health of the whole cluster.

use crate::health::Report;
use crate::rejoin::{health_request, report_of};
use futures::future::join_all;
use model::NodeId;
use replica::Node;
use std::collections::BTreeMap;
use std::time::Duration;
use transport::{LinkError, Service};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of asking another node for its health report.
#[derive(Clone, Debug)]
pub enum Probe {
    Reported(Report),
    /// A response from an older version, which has no reports.
    Alive,
    Silent,
}

/// Asks every other node for its health.
pub async fn probe_all(node: &Node) -> BTreeMap<NodeId, Probe> {
    let cluster = node.cluster();
    let others = cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.local.id);
    let calls = others.map(async |id| {
        let response = node.world.link.call(id, Service::Status, health_request(), RESPONSE_TIMEOUT).await;
        let probe = match response {
            Ok(bytes) => report_of(&bytes).map_or(Probe::Alive, Probe::Reported),
            Err(LinkError::Refused(_)) => Probe::Alive,
            Err(_) => Probe::Silent,
        };
        (id, probe)
    });
    join_all(calls).await.into_iter().collect()
}
