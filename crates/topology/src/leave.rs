//! The last steps of a node that is being removed: it flushes its journal of reads, destroys its key, and reports that.
//!
//! Invariant: a node's destroyed keys are recorded only on its own report, only while it is leaving, and only once.

use crate::service::TopologyService;
use model::topology::{KeyDestruction, NodeState};
use model::{NodeId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry, send};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::{Link, Peer};

/// The time that clients have to learn of the other nodes, and that requests in flight have to end.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The time that the audit log has to take the last reads and counts.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Reports that the sender has destroyed these keys. The response tells whether that is on record.
#[derive(Serialize, Deserialize)]
struct ReportDestroyedKeys(Vec<String>);

impl Call for ReportDestroyedKeys {
    const NAME: &'static str = "topology.destroyed";
    const CROSSES_REGIONS: bool = true;
    type Response = bool;
}

pub(crate) fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    calls.register(service, |service, peer: Peer, ReportDestroyedKeys(keys)| async move {
        let mut next = service.node.topology().next();
        let name = next.node_name(peer.node);
        let at_ms = service.node.world.clock.wall_ms();
        let member = next.members.get_mut(&peer.node).filter(|member| member.state == NodeState::Leaving)?;
        if member.destruction.is_some() {
            return Some(true);
        }
        let text = if keys.is_empty() { "its data was not encrypted".into() } else { keys.join(", ") };
        member.destruction = Some(KeyDestruction::Reported { at_ms, keys });
        let draft = service.system_draft(audit::Action::NodeDestroy, format!("nodes/{name}"), &text);
        Some(service.commit(next.into(), draft).await.is_ok())
    });
}

/// Waits until this node has to leave, and flushes all that only it knows. The caller then stops serving clients,
/// destroys the key and calls [`report_destroyed_keys`].
pub async fn wait_for_removal(node: &Node) {
    let is_due = || node.topology().node_state(node.local.id).is_none_or(|state| state == NodeState::Leaving);
    let mut changes = node.known_topology.subscribe();
    while !is_due() {
        let _ = changes.changed().await;
    }
    node.stopping.store(true, Ordering::Release);
    tokio::time::sleep(GRACE_PERIOD).await;
    flush(node).await;
}

/// Waits until the audit log has the reads and refusals that this node has served so far.
pub async fn flush(node: &Node) {
    let flushing = async {
        replica::audit_log::record::flush_on_shutdown(node).await;
        let _ = node.flush_ledger().await;
        for data in node.data_groups.values() {
            data.reads.wait_flushed().await;
        }
    };
    if tokio::time::timeout(FLUSH_TIMEOUT, flushing).await.is_err() {
        tracing::error!("timed out flushing this node's last reads to the audit log");
    }
}

/// Asks each peer once to record the destroyed keys. Returns whether one has. It needs no running node.
pub async fn report_destroyed_keys(link: &dyn Link, topology: &Topology, local_id: NodeId, keys: &[String]) -> bool {
    let request = ReportDestroyedKeys(keys.to_vec());
    let stays = |id: &&NodeId| **id != local_id && topology.node_state(**id) != Some(NodeState::Leaving);
    let peers: Vec<NodeId> = topology.members.keys().filter(stays).copied().collect();
    for peer in peers {
        if send(link, peer, &request).await == Ok(true) {
            return true;
        }
    }
    false
}
