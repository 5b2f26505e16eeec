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
const MARK: Origin = Origin::new(RegionId::new(u16::MAX), u16::MAX);

/// Returns the epoch in which the last of a partition's tenants got its regions, or 0 if none has moved.
fn mark(topology: &Topology, tenants: &[&Tenant]) -> u64 {
    tenants.iter().filter_map(|tenant| topology.residences.get(&tenant.id)).map(|one| one.epoch).max().unwrap_or(0)
}

/// Starts a transfer in a region that has the changes `applied`.
pub(super) fn begin(topology: &Topology, tenants: &[&Tenant], mut known: VersionVector) -> SnapshotTransfer {
    known.raise(MARK, mark(topology, tenants));
    SnapshotTransfer::new(known)
}

/// Returns whether the tenants still have the regions with which a transfer began.
pub(super) fn is_current(topology: &Topology, tenants: &[&Tenant], transfer: &SnapshotTransfer) -> bool {
    transfer.start_vector.get(MARK) == mark(topology, tenants)
}

/// Returns the tenants that have moved, and whose changes `local_region` gets from other regions.
fn shared<'a>(topology: &Topology, tenants: &[&'a Tenant], here: RegionId) -> Vec<&'a Tenant> {
    let has_moved = |tenant: &&Tenant| topology.residences.contains_key(&tenant.id);
    let is_shared = |tenant: &&Tenant| tenant.allows_region(here) && tenant.allowed_regions.len() > 1;
    tenants.iter().copied().filter(has_moved).filter(is_shared).collect()
}

/// Lowers adoptable positions to those that the snapshots of moved tenants' current regions cover.
pub(super) fn limit(
    topology: &Topology,
    tenants: &[&Tenant],
    here: RegionId,
    transfers: &BTreeMap<RegionId, SnapshotTransfer>,
    positions: &mut Positions,
) {
    for tenant in shared(topology, tenants, here) {
        for (origin, position) in positions.iter_mut().filter(|(origin, _)| !tenant.allows_region(origin.region)) {
            let whole =
                transfers.iter().filter(|(from, transfer)| tenant.allows_region(**from) && transfer.next.is_none());
            let covered = whole.filter_map(|(_, transfer)| transfer.positions.get(origin).copied());
            let covered = covered.max_by_key(|covered| covered.sequence).unwrap_or_default();
            if covered.sequence < position.sequence {
                *position = covered;
            }
        }
    }
}

/// Returns the regions that can supply the moved tenants which a snapshot of `from` lacks.
pub(super) fn suppliers(topology: &Topology, tenants: &[&Tenant], here: RegionId, from: RegionId) -> Vec<RegionId> {
    let lacked = shared(topology, tenants, here).into_iter().filter(|tenant| !tenant.allows_region(from));
    let regions = lacked.flat_map(|tenant| tenant.allowed_regions.iter().copied());
    regions.filter(|region| *region != here && topology.is_replication_source(*region)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TenantId;
    use model::topology::Residence;
    use replication::AppliedPosition;

    #[test]
    fn a_snapshot_counts_only_for_the_tenants_that_its_source_has() {
        let [left, here, other] = [1, 2, 3].map(RegionId::new);
        let id = TenantId::new(7);
        let allowed_regions = vec![here, other];
        let tenant = Tenant { id, name: "acme".into(), allowed_regions, continuity_class: 0, tables: Vec::new() };
        let mut topology = Topology::default();
        let tenants = [&tenant];
        let earlier = begin(&topology, &tenants, VersionVector::new());
        assert!(earlier.start_vector.is_empty() && is_current(&topology, &tenants, &earlier));
        topology.residences.insert(id, Residence { epoch: 5, ..Residence::default() });
        assert!(!is_current(&topology, &tenants, &earlier));

        let at = |sequence| {
            Positions::from([(Origin::new(left, 0), AppliedPosition { sequence, ..AppliedPosition::default() })])
        };
        let whole =
            |sequence| SnapshotTransfer { positions: at(sequence), next: None, start_vector: VersionVector::new() };
        let transfers = BTreeMap::from([(left, whole(9)), (other, whole(4))]);
        let mut positions = at(9);
        limit(&topology, &tenants, here, &transfers, &mut positions);
        assert_eq!(positions, at(4));
    }
}
