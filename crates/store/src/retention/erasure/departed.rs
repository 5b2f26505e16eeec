//! Extends an erasure to the writes of regions that have left the tenant. They raise no fence, so `Erasure::deleted`
//! does not cover their changes, whose values are still in versions, conflicts and the change log of the others.
//!
//! Invariant: if a former region has raised a fence for the erasure, none of its later changes count as erased.

use model::topology::Residence;
use model::{Origin, RegionId, VersionVector};

/// Returns the erased changes of a tenant's former regions, for the origins in `applied`. `region_fence` returns a
/// region's fence in this erasure.
pub(super) fn erased_changes<'a>(
    residence: &Residence,
    applied: &VersionVector,
    region_fence: impl Fn(RegionId) -> Option<&'a VersionVector>,
    has_left_cluster: impl Fn(RegionId) -> bool,
) -> VersionVector {
    let last_erased = |origin: Origin| match region_fence(origin.region) {
        // It took part in the erasure, so its later writes are of new records.
        Some(fence) => fence.get(origin),
        // A region that was forgotten has raised no barrier either.
        None if has_left_cluster(origin.region) => u64::MAX,
        // Its later changes are of other tenants, or of new records after its return.
        None => residence.cut.get(origin),
    };
    let origins = applied.iter().map(|(origin, _)| origin).filter(|origin| residence.former.contains(&origin.region));
    origins.map(|origin| (origin, last_erased(origin))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_covers_writes_from_regions_that_tenant_has_left() {
        let origins = [1, 2, 3, 4].map(|region| Origin::new(RegionId::new(region), 0));
        let [_, moved, forgotten, fenced] = origins.map(|origin| origin.region);
        let vector_at =
            |last_erased: u64| origins.into_iter().map(|origin| (origin, last_erased)).collect::<VersionVector>();
        let residence =
            Residence { former: [moved, forgotten, fenced].into(), cut: vector_at(5), ..Residence::default() };
        let fence = vector_at(7);
        let region_fence = |region: RegionId| (region == fenced).then_some(&fence);
        let has_left_cluster = |region: RegionId| region == forgotten || region == fenced;
        let erased = erased_changes(&residence, &vector_at(9), region_fence, has_left_cluster);
        assert_eq!(origins.map(|origin| erased.get(origin)), [0, 5, u64::MAX, 7]);
    }
}
