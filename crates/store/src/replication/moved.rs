//! The rules for snapshots of a partition in which a tenant's regions have changed.
//!
//! A snapshot has the tenants that both regions store. It proves nothing about a tenant that one of them has gained or
//! left since it began, and its source's own changes may concern a tenant that the source has left.
//!
//! Invariant: a transfer is used only while the tenants have the regions with which it started. For an origin that a
//! moved tenant has left, no position is adopted beyond a complete snapshot from one of the tenant's current regions.

use machine::snapshots::{Positions, SnapshotTransfer};
use model::{Origin, RegionId, Tenant, Topology, VersionVector};
use std::collections::BTreeMap;

/// The pseudo-origin under which [`SnapshotTransfer::start_vector`] stores the transfer's [`residence_epoch`]. No region has this
/// origin, and the stored format of a transfer has no other field for it.
const EPOCH_ORIGIN: Origin = Origin::new(RegionId::new(u16::MAX), u16::MAX);

/// Returns the epoch in which the last of a partition's tenants got its regions, or 0 if none has moved.
fn residence_epoch(topology: &Topology, tenants: &[&Tenant]) -> u64 {
    tenants
        .iter()
        .filter_map(|tenant| topology.residences.get(&tenant.id))
        .map(|residence| residence.epoch)
        .max()
        .unwrap_or(0)
}

/// Starts a transfer in a region that has the changes `applied`.
pub(super) fn start_transfer(topology: &Topology, tenants: &[&Tenant], mut applied: VersionVector) -> SnapshotTransfer {
    applied.raise(EPOCH_ORIGIN, residence_epoch(topology, tenants));
    SnapshotTransfer::new(applied)
}

/// Returns whether the tenants still have the regions with which a transfer began.
pub(super) fn is_current(topology: &Topology, tenants: &[&Tenant], transfer: &SnapshotTransfer) -> bool {
    transfer.start_vector.get(EPOCH_ORIGIN) == residence_epoch(topology, tenants)
}

/// Returns the tenants that have moved, and whose changes `local_region` gets from other regions.
fn shared_moved_tenants<'a>(topology: &Topology, tenants: &[&'a Tenant], local_region: RegionId) -> Vec<&'a Tenant> {
    let has_moved = |tenant: &&Tenant| topology.residences.contains_key(&tenant.id);
    let is_shared = |tenant: &&Tenant| tenant.allows_region(local_region) && tenant.allowed_regions.len() > 1;
    tenants.iter().copied().filter(has_moved).filter(is_shared).collect()
}

/// Lowers adoptable positions to those that the snapshots of moved tenants' current regions cover.
pub(super) fn limit_positions(
    topology: &Topology,
    tenants: &[&Tenant],
    local_region: RegionId,
    transfers: &BTreeMap<RegionId, SnapshotTransfer>,
    positions: &mut Positions,
) {
    for tenant in shared_moved_tenants(topology, tenants, local_region) {
        for (origin, position) in positions.iter_mut().filter(|(origin, _)| !tenant.allows_region(origin.region)) {
            let complete =
                transfers.iter().filter(|(from, transfer)| tenant.allows_region(**from) && transfer.next.is_none());
            let covered = complete.filter_map(|(_, transfer)| transfer.positions.get(origin).copied());
            let covered = covered.max_by_key(|covered| covered.sequence).unwrap_or_default();
            if covered.sequence < position.sequence {
                *position = covered;
            }
        }
    }
}

/// Returns the regions that can supply the moved tenants which a snapshot of `from` lacks.
pub(super) fn supplier_regions(
    topology: &Topology,
    tenants: &[&Tenant],
    local_region: RegionId,
    from: RegionId,
) -> Vec<RegionId> {
    let missing =
        shared_moved_tenants(topology, tenants, local_region).into_iter().filter(|tenant| !tenant.allows_region(from));
    let regions = missing.flat_map(|tenant| tenant.allowed_regions.iter().copied());
    regions.filter(|region| *region != local_region && topology.is_replication_source(*region)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TenantId;
    use model::topology::Residence;
    use replication::AppliedPosition;

    #[test]
    fn snapshot_begun_before_tenant_moved_is_outdated() {
        let [former, local_region, other] = [1, 2, 3].map(RegionId::new);
        let id = TenantId::new(7);
        let allowed_regions = vec![local_region, other];
        let tenant = Tenant { id, name: "acme".into(), allowed_regions, continuity_class: 0, tables: Vec::new() };
        let mut topology = Topology::default();
        let tenants = [&tenant];
        let earlier = start_transfer(&topology, &tenants, VersionVector::new());
        assert!(earlier.start_vector.is_empty() && is_current(&topology, &tenants, &earlier));
        topology.residences.insert(id, Residence { epoch: 5, ..Residence::default() });
        assert!(!is_current(&topology, &tenants, &earlier));

        let positions_at = |sequence| {
            Positions::from([(Origin::new(former, 0), AppliedPosition { sequence, ..AppliedPosition::default() })])
        };
        let complete_transfer = |sequence| SnapshotTransfer {
            positions: positions_at(sequence),
            next: None,
            start_vector: VersionVector::new(),
        };
        let transfers = BTreeMap::from([(former, complete_transfer(9)), (other, complete_transfer(4))]);
        let mut positions = positions_at(9);
        limit_positions(&topology, &tenants, local_region, &transfers, &mut positions);
        assert_eq!(positions, positions_at(4));
    }
}
