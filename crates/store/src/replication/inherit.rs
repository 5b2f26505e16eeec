//! Recovers the changes of a region's earlier incarnations after it has lost all its disks.
//!
//! No more such changes are made, so each other region has them up to a fixed version vector, its *end*. A region that
//! may not hold a tenant gets only the headers of its changes, so it may know a sequence number whose content reached
//! nobody. Later changes depend on that number, so the restored region has to skip the content, and the others follow
//! it with a snapshot.
//!
//! Invariant: content is skipped only after every region that could have it has reported its end.

use super::links::ReplicationLinks;
use bytes::Bytes;
use machine::command::Command;
use machine::draft::AuditDraft;
use machine::snapshots::{FinalVectors, Positions, final_sequence};
use model::codec::{decode, encode};
use model::{Origin, PartitionId, RegionId, Tenant, VersionVector};
use replica::Node;
use replication::wire::PartitionVersions;
use std::time::Duration;
use transport::Service;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a region's incarnation, as far as this node knows.
pub(super) fn known_incarnation(node: &Node, region: RegionId) -> u16 {
    let cluster = node.cluster();
    cluster.region(region).map_or(0, |region| node.control().incarnation(region))
}

/// Returns this region's end for a partition, once no more changes can arrive from the incarnations before `requester`.
/// Only the leader of the group responds: it alone pulls.
pub(super) async fn handle_end_request(
    node: &Node,
    links: &ReplicationLinks,
    requester: Origin,
    partition: PartitionId,
) -> Option<Bytes> {
    let group = node.partition_group_id(partition);
    let link = links.views.lock().get(&(group, requester.region)).copied()?;
    if link.incarnation < requester.incarnation {
        return None;
    }
    // A no-op that is applied after everything that earlier streams have proposed.
    let barrier = Command::Acknowledge { region: requester.region, vectors: PartitionVersions::new() };
    node.propose_and_apply(group, &barrier).await.ok()?;
    let machine = &node.data_groups[&group].machine;
    let end = machine.vector(partition);
    machine.owns(partition).then(|| encode(&end).into())
}

/// Returns whether `remote` has changes of this region's earlier incarnations that are missing in `local`.
pub(super) fn is_missing_earlier_changes(node: &Node, local: &VersionVector, remote: &VersionVector) -> bool {
    let is_earlier = |origin: Origin| origin.region == node.region.id && origin != node.region.origin();
    remote.iter().any(|(origin, last)| is_earlier(origin) && last > local.get(origin))
}

/// Requests the ends of the regions that are not in `ends` yet.
pub(super) async fn request_ends(node: &Node, partition: PartitionId, request: &Bytes, ends: &mut FinalVectors) {
    let topology = node.topology();
    let regions: Vec<RegionId> = topology.cluster.regions.iter().map(|region| region.id).collect();
    for region in regions {
        if region == node.region.id || !topology.is_replication_source(region) {
            continue;
        }
        for target_node in node.candidate_nodes(region, topology.partition_group(partition)) {
            if !ends.contains_key(&region)
                && let Ok(response) =
                    node.world.link.call(target_node, Service::Pull, request.clone(), RESPONSE_TIMEOUT).await
                && let Ok(end) = decode::<VersionVector>(&response)
            {
                ends.insert(region, end);
            }
        }
    }
}

/// Returns the positions that are past the ends of all other regions of some tenant: content may be lost there.
pub(super) fn positions_beyond_ends(
    positions: &Positions,
    tenants: &[&Tenant],
    local_region: RegionId,
    ends: &FinalVectors,
) -> Positions {
    let is_beyond = |origin, last| {
        tenants.iter().any(|tenant| final_sequence(tenant, origin, local_region, ends).is_some_and(|end| end < last))
    };
    positions
        .iter()
        .filter(|(origin, last)| is_beyond(**origin, last.sequence))
        .map(|(origin, last)| (*origin, *last))
        .collect()
}

/// Logs a warning, and returns the audit entry for skipping changes that some tenants' regions never received.
pub(super) fn loss_audit_command(node: &Node, partition: PartitionId, skipped: &Positions) -> Command {
    let last: Vec<String> = skipped.iter().map(|(origin, last)| format!("{origin}:{}", last.sequence)).collect();
    let last = last.join(", ");
    tracing::warn!(%partition, last, "the region continues, although some of its last changes may be lost");
    Command::Audit(AuditDraft {
        resource: Some(format!("regions/{}/partitions/{partition}", node.region.name)),
        values: Some((None, Some(format!("\"goes on after {last}, which not all tenants' regions had received\"")))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    })
}
