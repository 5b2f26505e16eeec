//! Activates a new edition (feature version) for the whole cluster once every node supports it.
//!
//! A group takes an edition with its next entry, and the control group may have none for weeks. Work that spans regions
//! waits for the control group's edition, so its leader writes an entry for this purpose.

use crate::node::Node;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use machine::entry::Edition;
use model::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the editions of the nodes are compared.
const COMPARE_EVERY: Duration = Duration::from_millis(500);

/// Runs until the cluster has the newest edition. Acts only while this node leads the control group.
pub async fn run(node: Arc<Node>) {
    let others: Vec<NodeId> =
        node.cluster.nodes().map(|(_, other)| other.id).filter(|other| *other != node.local.id).collect();
    // The edition of a cluster that was set up before this version.
    let mut earlier = None;
    while node.control().edition < Edition::NEWEST || earlier.is_some() && node.control.group.is_leader() {
        let control = node.control();
        if !control.keys.is_empty() {
            earlier.get_or_insert(control.edition);
        }
        // Any other entry may have taken the edition by now. Operators wait for this one.
        let supported = node.clocks.edition(&others).max(control.edition);
        if node.control.group.is_leader() && earlier.is_some_and(|earlier| supported > earlier) {
            let draft = AuditDraft {
                resource: Some(format!("editions/{}", supported as u8 + 1)),
                node: node.local.id,
                ..AuditDraft::new(audit::Action::ClusterUpgrade)
            };
            match node.propose_control(&ControlCommand::Note(draft)).await {
                Ok(_) => earlier = None,
                Err(error) => tracing::debug!(%error, "the new feature version could not be activated; retrying"),
            }
        }
        tokio::time::sleep(COMPARE_EVERY).await;
    }
}
