//! Replaces the damaged files of this node's archive with events from the other nodes of its region.

use super::copy::{CHUNK_TIMEOUT, NOTHING, PARTITION};
use super::worker::blocking;
use archive::Archive;
use archive::layout::Partition;
use bytes::Bytes;
use model::NodeId;
use model::codec::encode;
use replica::Node;
use std::sync::Arc;
use tokio::time::timeout;
use transport::{LinkError, Service};

/// Tries to repair each partition with a damaged file.
pub(super) async fn run(node: &Node, archive: &Arc<Archive>) {
    let mut others = node.topology().nodes_in(node.region.id);
    others.retain(|other| *other != node.local.id);
    for (partition, paths) in archive.damaged_partitions() {
        let (tenant, hour) = (&*partition.tenant, partition.hour);
        if let Some(from) = repair(node, archive, &partition, &mut others).await {
            tracing::warn!(tenant, hour, from = node.node_name(from), "damaged files of the archive were replaced");
        } else {
            tracing::error!(tenant, hour, "files of the archive are damaged, and no other node has sent their events");
            archive.note_lost(&paths);
        }
    }
}

/// Returns the node whose events have replaced a partition. Removes the nodes that do not respond from `others`.
async fn repair(
    node: &Node,
    archive: &Arc<Archive>,
    partition: &Partition,
    others: &mut Vec<NodeId>,
) -> Option<NodeId> {
    for from in others.clone() {
        let chunks = match fetch(node, from, partition).await {
            Ok(Some(chunks)) => chunks,
            Err(LinkError::Unreachable(_) | LinkError::Timeout(_)) => {
                others.retain(|other| *other != from);
                continue;
            }
            Ok(None) | Err(_) => continue,
        };
        let (archive, partition) = (Arc::clone(archive), partition.clone());
        match blocking(move || archive.repair(&partition, &chunks)).await? {
            Ok(true) => return Some(from),
            Ok(false) => {}
            Err(error) => tracing::error!(%error, "damaged files of the archive cannot be replaced"),
        }
    }
    None
}

/// Returns a node's export of a partition, or `None` if it has no archive, or damaged files too.
async fn fetch(node: &Node, from: NodeId, partition: &Partition) -> Result<Option<Vec<Bytes>>, LinkError> {
    let late = |_| LinkError::Timeout(from);
    let mut stream = timeout(CHUNK_TIMEOUT, node.world.link.open(from, Service::Archive)).await.map_err(late)??;
    stream.send([PARTITION, &encode(&(partition.tenant.to_string(), partition.hour))].concat().into()).await?;
    let mut chunks = Vec::new();
    while let Some(chunk) = timeout(CHUNK_TIMEOUT, stream.receive()).await.map_err(late)?? {
        if chunk == NOTHING {
            break;
        }
        let is_last = archive::transfer::is_last(&chunk);
        chunks.push(chunk);
        if is_last {
            return Ok(Some(chunks));
        }
    }
    Ok(None)
}
