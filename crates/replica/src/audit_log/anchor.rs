//! Anchors the region's audit logs in each other: group 0's log records the roots of the others.
//!
//! A checkpoint of group 0 can therefore prove later what every audit log of the region contained.

use super::holder::Freshness;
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
    let mut anchored_sizes: BTreeMap<GroupId, u64> = BTreeMap::new();
    loop {
        tokio::time::sleep(ANCHOR_INTERVAL).await;
        if !node.data_groups[&group_zero].group.is_leader() {
            continue;
        }
        for &group in node.data_groups.keys().skip(1) {
            let Some((size, root)) = read_head(&node, group).await else { continue };
            // The replica may be behind the one that was anchored last.
            if anchored_sizes.get(&group).is_some_and(|anchored_size| size <= *anchored_size) {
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
                anchored_sizes.insert(group, size);
            }
        }
    }
}

/// Returns the size and the root of a log, or `None` if no replica of it can be reached.
async fn read_head(node: &Node, group: GroupId) -> Option<(u64, [u8; 32])> {
    if let Some(head) = node.read_held(group, |data_group| data_group.machine.audit_head()) {
        return Some(head);
    }
    node.request_head(group, Freshness::Applied).await.ok().map(|head| (head.size, head.root))
}
