//! Anchors the region's audit logs in each other: group 0's log records the roots of the others.
//!
//! A checkpoint of group 0 can therefore prove later what every audit log of the region contained.

use crate::node::Node;
use machine::command::Command;
use machine::draft::AuditDraft;
use model::GroupId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which changed roots are anchored.
const ANCHOR_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the node stops. Acts only while this node leads group 0.
pub async fn run(node: Arc<Node>) {
    let group_zero = GroupId::new(0);
    // The size of each audit log at its last anchor.
    let mut anchored: BTreeMap<GroupId, u64> = BTreeMap::new();
    loop {
        tokio::time::sleep(ANCHOR_INTERVAL).await;
        if !node.data[&group_zero].group.is_leader() {
            continue;
        }
        for (group, data) in node.data.iter().filter(|(group, _)| **group != group_zero) {
            let (size, root) = data.machine.audit_head();
            if anchored.get(group) == Some(&size) {
                continue;
            }
            let values = serde_json::json!({"size": size, "root": hex::encode(root)}).to_string();
            let draft = AuditDraft {
                resource: Some(format!("audit/{}-{}", node.region.name, group.get())),
                values: Some((None, Some(values))),
                node: node.local.id,
                ..AuditDraft::new(audit::Action::AuditAnchor)
            };
            if node.propose(group_zero, &Command::Audit(draft)).await.is_ok() {
                anchored.insert(*group, size);
            }
        }
    }
}
