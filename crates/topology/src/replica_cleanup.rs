//! Deletes this node's replicas of groups that have moved away.
//!
//! Invariant: neither a timer nor the topology alone deletes a replica: the group's leader must confirm that its
//! committed members are the wanted ones, without this node. It confirms again after the replica is closed, so that no
//! leader promotes it in between.

use crate::defects;
use machine::draft::AuditDraft;
use model::{GroupId, TenantId};
use replica::call::{Call, CallRegistry};
use replica::{DataGroup, Node};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Asks a group's leader to confirm that the group has all wanted voters, and that the sender is no member.
#[derive(Serialize, Deserialize)]
struct ConfirmExcluded(GroupId);

impl Call for ConfirmExcluded {
    const NAME: &'static str = "topology.excludes";
    type Response = bool;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, peer: Peer, ConfirmExcluded(id)| async move {
        let group = &node.data_groups.get(&id).filter(|data| data.group.is_leader())?.group;
        // This proves that no other leader had replaced this one when the request arrived.
        group.read_index().await?;
        let members = group.members();
        let topology = node.topology();
        let has_wanted_voters = topology.voters(node.region.id, id).iter().all(|voter| members.voters.contains(voter));
        Some(group.is_leader() && members.is_settled && has_wanted_voters && !members.contains(peer.node))
    });
}

fn is_unwanted(node: &Node, data: &DataGroup) -> bool {
    let topology = node.topology();
    let id = data.group.id();
    let is_member = topology.members.contains_key(&node.local.id);
    is_member
        && data.group.status().last_log_index.is_some()
        && !topology.target_members(node.region.id, id).contains(&node.local.id)
}

/// Runs until the node stops.
pub(crate) async fn run(node: &Node) {
    let mut changes = node.known_topology.subscribe();
    // A leader with an outdated topology may add this node after the last change.
    let idle_interval = 20 * POLL_INTERVAL;
    loop {
        let mut has_unwanted = false;
        for data in node.data_groups.values() {
            has_unwanted |= is_unwanted(node, data) && !delete_if_excluded(node, data).await;
        }
        let interval = if has_unwanted { POLL_INTERVAL } else { node.world.until_next_tick(idle_interval) };
        let _ = tokio::time::timeout(interval, changes.changed()).await;
    }
}

/// Returns whether the replica was deleted.
async fn delete_if_excluded(node: &Node, data: &DataGroup) -> bool {
    let group = &data.group;
    let id = data.group.id();
    let is_excluded = || async move {
        data.machine.has_defect(defects::DELETED_EARLY)
            || node.call_other_holder(id, &ConfirmExcluded(id)).await == Ok(true)
    };
    if !is_excluded().await || node.confirmed_now_ms().await.is_none() || !is_unwanted(node, data) {
        return false;
    }
    let resource = format!("nodes/{}/groups/{}", node.local.name, id.get());
    let draft = AuditDraft {
        user: None,
        ..replica::audit_log::record::platform_draft(node, audit::Action::ReplicaDelete, resource)
    };
    group.set_closed(true);
    if !is_excluded().await || node.write_audit(TenantId::PLATFORM, draft).await.is_err() {
        group.set_closed(false);
        return false;
    }
    match group.delete_replica().await {
        Ok(()) => tracing::info!(group = id.name(), "the group has moved away, and its replica here is deleted"),
        Err(error) => tracing::error!(%error, "a replica could not be deleted"),
    }
    true
}
