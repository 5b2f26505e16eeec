//! Activates a new feature version for the whole cluster once every node supports it.
//!
//! A group adopts a feature version with its next entry, and the control group may have none for weeks. Work that spans
//! regions waits for the control group's version, so its leader writes a `ClusterUpgrade` audit entry for this purpose.
//!
//! Invariant: the entry is proposed only for a version that every node has reported, or that is active already.

use crate::node::Node;
use machine::compat::FeatureVersion;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the names of the nodes for which an upgrade waits: those that have not reported the newest feature version.
pub fn nodes_pending_upgrade(node: &Node) -> Vec<String> {
    let cluster = node.cluster();
    let is_upgrading = node.control().feature_version < FeatureVersion::NEWEST;
    let others = cluster.nodes().map(|(_, other)| other).filter(|other| is_upgrading && other.id != node.local.id);
    others
        .filter(|other| node.clocks.common_feature_version([other.id]) < FeatureVersion::NEWEST)
        .map(|other| other.name.clone())
        .collect()
}

/// Runs until the cluster has the newest feature version. Acts only while this node leads the control group.
pub async fn run(node: Arc<Node>) {
    // The cluster's feature version when this task first saw it, after setup or after the last upgrade entry. The loop
    // ends at the newest version, unless this node leads and has yet to write the entry.
    let mut upgraded_from = None;
    while node.control().feature_version < FeatureVersion::NEWEST
        || upgraded_from.is_some() && node.control.group.is_leader()
    {
        let control = node.control();
        // The cluster is set up once it has session keys.
        if !control.session_keys.is_empty() {
            upgraded_from.get_or_insert(control.feature_version);
        }
        // The newest version that all nodes have reported, or else the active one. Another entry may have activated it
        // already. This one is written anyway, because operators wait for it.
        let supported =
            node.clocks.cluster_feature_version(&node.topology(), node.local.id).max(control.feature_version);
        if node.control.group.is_leader() && upgraded_from.is_some_and(|upgraded_from| supported > upgraded_from) {
            let draft = AuditDraft {
                resource: Some(format!("editions/{}", supported.number())),
                node: node.local.id,
                ..AuditDraft::new(audit::Action::ClusterUpgrade)
            };
            match node.propose_control(&ControlCommand::Audit(draft)).await {
                Ok(_) => upgraded_from = None,
                Err(error) => tracing::debug!(%error, "the new feature version could not be activated; retrying"),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
