//! Pins and revokes the keys of nodes.

use super::report;
use crate::manager::Manager;
use crate::types::NewRevocation;
use api::types::Requester;
use api::{ApiResult, Problem};
use machine::draft::AuditDraft;
use model::topology::{CertificateIssuer, Fingerprint};
use model::{NodeId, Topology};

pub(crate) fn admit_key(next: &mut Topology, node: NodeId, key: Fingerprint) {
    next.trust.pinned_keys.insert(node, key);
}

/// Forgets a node that is removed. Links refuse it anyway, and its id is never used again.
pub(crate) fn forget_node(next: &mut Topology, node: NodeId) {
    next.trust.pinned_keys.remove(&node);
    next.trust.revoked.remove(&node);
}

/// Pins this node's key, if it was down at the adoption or has got a new one from the offline authority.
pub(super) async fn pin_own(manager: &Manager) -> ApiResult<()> {
    let node = &manager.node;
    let own = manager.node.local.id;
    let Some(link) = report::held(manager).map(|held| held.link) else { return Ok(()) };
    let is_due = |topology: &Topology| {
        topology.is_adopted()
            && topology.members.contains_key(&own)
            && !topology.trust.revoked.contains(&own)
            && topology.trust.pinned_keys.get(&own) != Some(&link.key)
            && matches!(link.signed_by, CertificateIssuer::Offline | CertificateIssuer::Foreign)
    };
    // A node that lags would only fill the audit log with refused attempts.
    if !is_due(&node.topology()) || node.confirmed_now_ms().await.is_none() {
        return Ok(());
    }
    let topology = node.topology();
    if !is_due(&topology) {
        return Ok(());
    }
    let mut next = topology.next();
    admit_key(&mut next, own, link.key);
    let resource = format!("nodes/{}", node.local.name);
    manager.commit(next.into(), manager.system_draft(audit::Action::NodePin, resource, &hex::encode(link.key))).await
}

/// Revokes a node, unless a group would be left without a majority.
fn revoke_in(next: &mut Topology, request: &NewRevocation) -> ApiResult<()> {
    let (_, node) = next.cluster.node_by_name(&request.node).ok_or(Problem::not_found("node"))?;
    let id = node.id;
    let name = &request.node;
    if !next.trust.revoked.insert(id) {
        return Err(Problem::conflict(format!("{name} is revoked already")));
    }
    next.trust.pinned_keys.remove(&id);
    let is_lost = |voters: &[NodeId]| {
        let left = voters.iter().filter(|voter| !next.trust.revoked.contains(*voter)).count();
        voters.contains(&id) && 2 * left <= voters.len()
    };
    if is_lost(&next.layout.control) {
        return Err(Problem::conflict(format!(
            "without {name} the control plane has no majority, and could never recover"
        )));
    }
    match next.layout.replicas.iter().find(|(_, voters)| is_lost(voters)).filter(|_| !request.accept_outage) {
        Some(((region, group), _)) => Err(Problem::conflict(format!(
            "without {name}, group {} of {} has no majority: move its replicas first, or accept the outage",
            group.get(),
            next.region_name(*region)
        ))),
        None => Ok(()),
    }
}

pub(super) async fn revoke(manager: &Manager, who: &Requester, request: &NewRevocation) -> ApiResult<()> {
    let node = &manager.node;
    // An impossible revocation does not adopt the cluster.
    revoke_in(&mut node.topology().next(), request)?;
    if request.node == node.local.name {
        return Err(Problem::conflict("this is the node that responds: send the request to another one"));
    }
    manager.adopt(who).await?;
    let resource = Some(format!("nodes/{}", request.node));
    let draft = AuditDraft { resource, ..node.caller_draft(who, audit::Action::NodeRevoke) };
    let also = if request.accept_outage { ", even if data becomes unavailable" } else { "" };
    let effects = vec![format!("revoke the key of node {}{also}", request.node)];
    manager.update(effects, draft, |next| revoke_in(next, request)).await
}
