//! Health reports of nodes. Every node can request them from all others, and so report the health of the whole cluster.

use crate::health::Report;
use crate::rejoin::{health_request, report_of};
use futures::future::join_all;
use model::NodeId;
use replica::Node;
use std::collections::BTreeMap;
use std::time::Duration;
use transport::{LinkError, Service};

/// The time that a node has to respond.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

/// The response of another node to a request for its health.
#[derive(Clone, Debug)]
pub enum Heard {
    /// A report.
    Says(Report),
    /// A response from an older version, which has no reports.
    Lives,
    /// No response.
    Silent,
}

/// Asks every other node for its health.
pub async fn ask_all(node: &Node) -> BTreeMap<NodeId, Heard> {
    let others = node.cluster.nodes().map(|(_, other)| other.id).filter(|id| *id != node.local.id);
    let asking = others.map(async |id| {
        let answer = node.world.link.call(id, Service::Status, health_request(), ANSWER_WAIT).await;
        let heard = match answer {
            Ok(bytes) => report_of(&bytes).map_or(Heard::Lives, Heard::Says),
            Err(LinkError::Refused(_)) => Heard::Lives,
            Err(_) => Heard::Silent,
        };
        (id, heard)
    });
    join_all(asking).await.into_iter().collect()
}
