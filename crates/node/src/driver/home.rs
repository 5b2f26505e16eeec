//! Commands that take effect in another region than the one that was asked: writes of strong tables, which are all made in
//! the tenant's home region, reads of what it has, requests for stock, and fences.
//!
//! Both regions must be allowed to hold the tenant's data, unless the command is a fence, which has none.

use crate::driver::commit;
use crate::driver::raft::proposer::ProposeFailed;
use crate::node::Node;
use machine::command::{Command, Outcome};
use model::codec::{decode, encode};
use model::{NodeId, RegionId, Tenant, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use transport::{LinkError, Peer, Service};

/// The time that the other region has to see what the caller has seen.
const SEEN_WAIT: Duration = Duration::from_secs(2);
/// The time that the other region has to answer.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// The reason why a command did not take effect in another region, or may not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum HomeFailed {
    /// No node of the region can be reached. Nothing was done.
    #[error("no node of the region can be reached")]
    Unreachable,
    /// The region has not received everything yet that the caller has seen. Nothing was done.
    #[error("the region has not received yet what the caller has seen")]
    Behind,
    /// The region's group could not do it.
    #[error(transparent)]
    Group(ProposeFailed),
}

/// A command for another region.
#[derive(Serialize, Deserialize)]
struct Request {
    command: Command,
    /// The changes that the caller has seen.
    seen: VersionVector,
}

/// Carries out a command in another region.
pub async fn ask(
    node: &Node,
    region: RegionId,
    command: Command,
    seen: VersionVector,
) -> Result<(Command, Outcome), HomeFailed> {
    let request = Request { command, seen };
    let bytes = bytes::Bytes::from(encode(&request));
    for to in nodes_of(node, region) {
        let answer = match node.world.link.call(to, Service::Home, bytes.clone(), ANSWER_WAIT).await {
            Ok(answer) => decode(&answer).unwrap_or(Err(HomeFailed::Group(ProposeFailed::Unknown))),
            // Nothing was sent or done, so that another node can be asked.
            Err(LinkError::Unreachable(_) | LinkError::Refused(_)) => continue,
            Err(_) => Err(HomeFailed::Group(ProposeFailed::Unknown)),
        };
        let outcome: Vec<u8> = answer?;
        let outcome = decode(&outcome).map_err(|_| HomeFailed::Group(ProposeFailed::Unknown))?;
        return Ok((request.command, outcome));
    }
    Err(HomeFailed::Unreachable)
}

/// Returns the nodes of a region, beginning with one that differs between the nodes of this region.
pub(in crate::driver) fn nodes_of(node: &Node, region: RegionId) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> =
        node.cluster.region(region).into_iter().flat_map(|region| &region.nodes).map(|node| node.id).collect();
    let own = node.region.nodes.iter().position(|other| other.id == node.place.id).unwrap_or(0);
    let count = nodes.len().max(1);
    nodes.rotate_left(own % count);
    nodes
}

/// Answers a node of another region, or refuses it.
pub async fn answer(node: &Node, peer: &Peer, request: &[u8]) -> Option<Vec<u8>> {
    let Request { command, seen } = decode(request).ok()?;
    let (control, tenant) = (node.control(), command.tenant());
    let owner =
        control.tenants.get(&tenant).filter(|owner| tenant != TenantId::PLATFORM && owner.allows(node.region.id))?;
    let is_allowed = match &command {
        Command::Transact(_) | Command::Read(_) | Command::Exact(_) | Command::Write(_) => owner.allows(peer.region),
        Command::Hand(handover) => handover.to == peer.region && owner.allows(peer.region),
        Command::Fence(..) => true,
        _ => false,
    };
    if !is_allowed {
        return None;
    }
    Some(encode(&carry_out(node, command, &seen).await.map(|outcome| encode(&outcome))))
}

/// Carries out a command in this region, once it has the changes `seen`.
pub async fn carry_out(node: &Node, mut command: Command, seen: &VersionVector) -> Result<Outcome, HomeFailed> {
    let tenant = command.tenant();
    if !node.has_seen(tenant, seen, SEEN_WAIT).await {
        return Err(HomeFailed::Behind);
    }
    let outcome = node.propose(node.cluster.group(tenant), &command).await.map_err(HomeFailed::Group)?;
    let (outcome, _) = commit::complete(node, &mut command, outcome).await.map_err(HomeFailed::Group)?;
    Ok(outcome)
}

/// Returns the region in which the strong tables of a tenant are written.
pub fn of(node: &Node, tenant: &Tenant) -> RegionId {
    tenant.allowed_regions.first().copied().unwrap_or(node.region.id)
}
