//! The changes of a region's earlier incarnations, which it has to get back after it lost all its disks.
//!
//! Nobody makes more of them, and each other region has them up to some end. A region that may not hold a tenant can
//! have the number of a change whose content reached nobody. Later changes depend on that number, so the restored
//! region has to go on without the content, and the others follow it with a snapshot. It does so only after every
//! region that could have the content has committed to its end.

use super::home::nodes_of;
use super::links::Links;
use bytes::Bytes;
use machine::command::Command;
use machine::draft::AuditDraft;
use machine::snapshot::{Ends, Positions, end_for};
use model::codec::{decode, encode};
use model::{Origin, PartitionId, RegionId, Tenant, VersionVector};
use replica::Node;
use replication::wire::Vectors;
use std::time::Duration;
use transport::Service;

/// The time that a node has to name its region's ends.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// Returns a region's incarnation, as far as this node knows.
pub(super) fn incarnation(node: &Node, region: RegionId) -> u16 {
    node.cluster.region(region).map_or(0, |region| node.control().incarnation(region))
}

/// Returns this region's changes of a partition, once no more can arrive from the incarnations before `asker`. Only the
/// leader of the group answers: it alone pulls.
pub(super) async fn answer(node: &Node, links: &Links, asker: Origin, partition: PartitionId) -> Option<Bytes> {
    let group = partition.group(node.cluster.groups);
    let link = links.views.lock().get(&(group, asker.region)).copied()?;
    if link.incarnation < asker.incarnation {
        return None;
    }
    // This changes nothing, and is applied after all that earlier streams have proposed.
    let barrier = Command::Progress { region: asker.region, vectors: Vectors::new() };
    node.propose_and_see(group, &barrier).await.ok()?;
    Some(encode(&node.data[&group].machine.vector(partition)).into())
}

/// Returns whether `theirs` has changes of this region's earlier incarnations that `ours` has not.
pub(super) fn lacks(node: &Node, ours: &VersionVector, theirs: &VersionVector) -> bool {
    let is_earlier = |origin: Origin| origin.region == node.region.id && origin != node.region.origin();
    theirs.iter().any(|(origin, last)| is_earlier(origin) && last > ours.get(origin))
}

/// Asks the regions that have not named their ends yet.
pub(super) async fn ask(node: &Node, request: &Bytes, ends: &mut Ends) {
    for region in node.cluster.regions.iter().map(|region| region.id).filter(|id| *id != node.region.id) {
        for to in nodes_of(node, region) {
            if !ends.contains_key(&region)
                && let Ok(answer) = node.world.link.call(to, Service::Pull, request.clone(), ANSWER_WAIT).await
                && let Ok(end) = decode::<VersionVector>(&answer)
            {
                ends.insert(region, end);
            }
        }
    }
}

/// Returns those of the positions that lie beyond all that the regions of some tenant have.
pub(super) fn beyond(positions: &Positions, tenants: &[&Tenant], here: RegionId, ends: &Ends) -> Positions {
    let is_beyond =
        |origin, last| tenants.iter().any(|tenant| end_for(tenant, origin, here, ends).is_some_and(|end| end < last));
    positions
        .iter()
        .filter(|(origin, last)| is_beyond(**origin, last.sequence))
        .map(|(origin, last)| (*origin, *last))
        .collect()
}

/// Returns the audit entry for going on after changes that some tenants' regions never got.
pub(super) fn loss(node: &Node, partition: PartitionId, beyond: &Positions) -> Command {
    let last: Vec<String> = beyond.iter().map(|(origin, last)| format!("{origin}:{}", last.sequence)).collect();
    let last = last.join(", ");
    tracing::warn!(%partition, last, "the region continues, although some of its last changes may be lost");
    Command::Note(AuditDraft {
        resource: Some(format!("regions/{}/partitions/{partition}", node.region.name)),
        values: Some((None, Some(format!("\"goes on after {last}, which not all tenants' regions had received\"")))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    })
}
