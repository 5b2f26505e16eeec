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
    fence_of: impl Fn(RegionId) -> Option<&'a VersionVector>,
    is_gone: impl Fn(RegionId) -> bool,
) -> VersionVector {
    let last = |origin: Origin| match fence_of(origin.region) {
        // It took part in the erasure, so its later writes are of new records.
        Some(fence) => fence.get(origin),
        // A region that was forgotten has raised no barrier either.
        None if is_gone(origin.region) => u64::MAX,
        // Its later changes are of other tenants, or of new records after its return.
        None => residence.cut.get(origin),
    };
    let origins = applied.iter().map(|(origin, _)| origin).filter(|origin| residence.former.contains(&origin.region));
    origins.map(|origin| (origin, last(origin))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_covers_the_writes_of_regions_that_have_left() {
        let origins = [1, 2, 3, 4].map(|region| Origin::new(RegionId::new(region), 0));
        let [_, moved, forgotten, fenced] = origins.map(|origin| origin.region);
        let upto = |last: u64| origins.into_iter().map(|origin| (origin, last)).collect::<VersionVector>();
        let residence = Residence { former: [moved, forgotten, fenced].into(), cut: upto(5), ..Residence::default() };
        let fence = upto(7);
        let fence_of = |region: RegionId| (region == fenced).then_some(&fence);
        let is_gone = |region: RegionId| region == forgotten || region == fenced;
        let erased = erased_changes(&residence, &upto(9), fence_of, is_gone);
        assert_eq!(origins.map(|origin| erased.get(origin)), [0, 5, u64::MAX, 7]);
    }
}
