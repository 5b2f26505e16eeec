//! Pins and revokes the keys of nodes.

use super::report;
use crate::service::TopologyService;
use crate::types::NewRevocation;
use api::types::Requester;
use api::{ApiResult, Problem};
use machine::draft::AuditDraft;
use model::topology::{CertificateIssuer, Fingerprint};
use model::{NodeId, Topology};

pub(crate) fn pin_key(next: &mut Topology, node: NodeId, key: Fingerprint) {
    next.trust.pinned_keys.insert(node, key);
}

/// Forgets a node that is removed. Links refuse it anyway, and its id is never used again.
pub(crate) fn forget_node(next: &mut Topology, node: NodeId) {
    next.trust.pinned_keys.remove(&node);
    next.trust.revoked.remove(&node);
}

/// Pins this node's key, if it was down at the adoption or has got a new one from the offline authority.
pub(super) async fn pin_local_key(service: &TopologyService) -> ApiResult<()> {
    let node = &service.node;
    let local_id = service.node.local.id;
    let Some(link) = report::local_certificates(service).map(|held| held.link) else { return Ok(()) };
    let needs_pin = |topology: &Topology| {
        topology.is_adopted()
            && topology.members.contains_key(&local_id)
            && !topology.trust.revoked.contains(&local_id)
            && topology.trust.pinned_keys.get(&local_id) != Some(&link.key)
            && matches!(link.signed_by, CertificateIssuer::Offline | CertificateIssuer::Foreign)
    };
    // A node that lags would only fill the audit log with refused attempts.
    if !needs_pin(&node.topology()) || node.confirmed_now_ms().await.is_none() {
        return Ok(());
    }
    let topology = node.topology();
    if !needs_pin(&topology) {
        return Ok(());
    }
    let mut next = topology.next();
    pin_key(&mut next, local_id, link.key);
    let resource = format!("nodes/{}", node.local.name);
    service.commit(next.into(), service.system_draft(audit::Action::NodePin, resource, &hex::encode(link.key))).await
}

/// Revokes a node, unless a group would be left without a majority.
fn apply_revocation(next: &mut Topology, request: &NewRevocation) -> ApiResult<()> {
    let (_, node) = next.cluster.node_by_name(&request.node).ok_or(Problem::not_found("node"))?;
    let id = node.id;
    let name = &request.node;
    if !next.trust.revoked.insert(id) {
        return Err(Problem::conflict(format!("{name} is revoked already")));
    }
    next.trust.pinned_keys.remove(&id);
    let loses_majority = |voters: &[NodeId]| {
        let remaining = voters.iter().filter(|voter| !next.trust.revoked.contains(*voter)).count();
        voters.contains(&id) && 2 * remaining <= voters.len()
    };
    if loses_majority(&next.layout.control) {
        return Err(Problem::conflict(format!(
            "without {name} the control plane has no majority, and could never recover"
        )));
    }
    match next.layout.replicas.iter().find(|(_, voters)| loses_majority(voters)).filter(|_| !request.accept_outage) {
        Some(((region, group), _)) => Err(Problem::conflict(format!(
            "without {name}, group {} of {} has no majority: move its replicas first, or accept the outage",
            group.get(),
            next.region_name(*region)
        ))),
        None => Ok(()),
    }
}

pub(super) async fn revoke(service: &TopologyService, requester: &Requester, request: &NewRevocation) -> ApiResult<()> {
    let node = &service.node;
    // An impossible revocation does not adopt the cluster.
    apply_revocation(&mut node.topology().next(), request)?;
    if request.node == node.local.name {
        return Err(Problem::conflict("this is the node that responds: send the request to another one"));
    }
    service.adopt(requester).await?;
    let resource = Some(format!("nodes/{}", request.node));
    let draft = AuditDraft { resource, ..node.caller_draft(requester, audit::Action::NodeRevoke) };
    let suffix = if request.accept_outage { ", even if data becomes unavailable" } else { "" };
    let effects = vec![format!("revoke the key of node {}{suffix}", request.node)];
    service.update(effects, draft, |next| apply_revocation(next, request)).await
}
