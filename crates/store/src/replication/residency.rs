//! Decides which changes travel with their content. Sender and receiver each apply these rules, to their own copy of
//! the control plane.
//!
//! Invariant: a region that does not receive a tenant is sent only the headers of its changes, and drops any content.

use model::{RegionId, Tenant, TenantId, Topology};
use replication::serve::DeliveryForm;
use replication::{Change, ChangeHeader};

/// The decision of a region about a change that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intake {
    /// The region stores the tenant, and takes the change only with its content.
    Content,
    /// The region does not store the tenant, and has got the header.
    Header,
    /// The content should not have been sent, and is dropped unread.
    Dropped,
    /// The region stores the tenant, but cannot get the content.
    Skipped,
}

/// A new region gets the platform's data before every copy of the control plane lists it.
fn receives(topology: &Topology, tenant: &Tenant, region: RegionId) -> bool {
    tenant.id == TenantId::PLATFORM || topology.replicates_to(tenant, region)
}

/// Returns whether a region may continue without a change's content, if the sender does not have it.
fn does_without(topology: &Topology, tenant: &Tenant, header: &ChangeHeader, region: RegionId) -> bool {
    // The only region of a tenant has lost its disks: it became the only one when it had all changes of the others.
    tenant.allowed_regions == [region]
        || topology.is_change_lost(tenant, header.partition, header.origin, header.sequence)
        // A region that is being filled gets the effects with its copy.
        || !tenant.allows_region(region) && topology.precedes_move(tenant.id, header.origin, header.sequence)
}

/// Decides how `local_region` sends a change to `peer`.
pub(super) fn supply(
    topology: &Topology,
    tenant: &Tenant,
    change: &Change,
    here: RegionId,
    peer: RegionId,
) -> DeliveryForm {
    if !receives(topology, tenant, peer) {
        return DeliveryForm::HeaderOnly;
    }
    if change.body().is_some() {
        return DeliveryForm::WithContent;
    }
    if does_without(topology, tenant, &change.header, peer) {
        return DeliveryForm::HeaderOnly;
    }
    // This region has erased the content when it left the tenant, or has copied the tenant after the change.
    let was_expected_here = tenant.allows_region(here) || change.header.origin.region == here;
    let has_moved = topology.residences.contains_key(&tenant.id);
    if has_moved && was_expected_here && tenant.allows_region(peer) {
        DeliveryForm::Snapshot
    } else {
        DeliveryForm::WithContent
    }
}

/// Decides how `local_region` takes a change. If it does not know the tenant yet, the sender's decision counts.
pub(super) fn intake(topology: &Topology, tenant: Option<&Tenant>, change: &Change, here: RegionId) -> Intake {
    let has_content = change.body().is_some();
    match tenant {
        Some(tenant) if !receives(topology, tenant, here) && has_content => Intake::Dropped,
        _ if has_content => Intake::Content,
        Some(tenant) if receives(topology, tenant, here) => {
            match does_without(topology, tenant, &change.header, here) {
                true => Intake::Skipped,
                false => Intake::Content,
            }
        }
        _ => Intake::Header,
    }
}

/// For `defects::LEAVER_SUPPLIED`: returns whether a change has content of a tenant that a region has left.
pub(super) fn has_left(topology: &Topology, change: &Change, region: RegionId) -> bool {
    let residence = topology.residences.get(&change.header.tenant);
    change.body().is_some() && residence.is_some_and(|one| one.former.contains(&region))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::topology::{Cuts, FormerRegion, Residence};
    use model::{Hlc, Origin, PartitionId, VersionVector};
    use replication::{ChangeBody, Digest};
    use std::collections::BTreeMap;

    const EU: RegionId = RegionId::new(1);
    const US: RegionId = RegionId::new(2);
    const AP: RegionId = RegionId::new(3);
    const GONE: RegionId = RegionId::new(4);

    fn tenant(regions: &[RegionId]) -> Tenant {
        let id = TenantId::new(7);
        let allowed_regions = regions.to_vec();
        Tenant { id, name: "acme".into(), allowed_regions, continuity_class: 0, tables: Vec::new() }
    }

    fn change(from: RegionId, sequence: u64) -> Change {
        let origin = Origin::new(from, 0);
        let deps = VersionVector::new();
        let tenant = TenantId::new(7);
        let partition = PartitionId::new(0);
        let header = ChangeHeader { origin, sequence, hlc: Hlc::ZERO, deps, tenant, partition, schema_version: 1 };
        Change::new(header, ChangeBody { request_id: None, trace: None, ops: Vec::new() }, Digest::ZERO)
    }

    #[test]
    fn content_follows_a_tenant_from_one_region_to_another() {
        let mut topology = Topology::default();
        let whole = change(EU, 1);
        let bare = change(EU, 1).without_content();
        let before = tenant(&[EU]);
        let after = tenant(&[US]);
        assert_eq!(supply(&topology, &before, &whole, EU, US), DeliveryForm::HeaderOnly);
        assert_eq!(intake(&topology, Some(&before), &whole, US), Intake::Dropped);

        topology.residences.insert(before.id, Residence { filling: [US].into(), ..Residence::default() });
        assert_eq!(supply(&topology, &before, &whole, EU, US), DeliveryForm::WithContent);
        assert_eq!(intake(&topology, Some(&before), &bare, US), Intake::Content);
        assert_eq!(supply(&topology, &before, &bare, AP, US), DeliveryForm::WithContent);

        let cut: VersionVector = [(Origin::new(EU, 0), 1)].into_iter().collect();
        topology.residences.insert(before.id, Residence { cut, filling: [AP].into(), ..Residence::default() });
        assert_eq!(supply(&topology, &after, &bare, EU, AP), DeliveryForm::HeaderOnly);
        assert_eq!(intake(&topology, Some(&after), &bare, AP), Intake::Skipped);
        assert_eq!(supply(&topology, &after, &change(US, 1), US, EU), DeliveryForm::HeaderOnly);
        assert_eq!(supply(&topology, &tenant(&[US, AP]), &bare, EU, US), DeliveryForm::Snapshot);
    }

    #[test]
    fn only_content_that_no_survivor_has_is_skipped() {
        let cut = |last: u64| {
            let vector: VersionVector = [(Origin::new(GONE, 0), last)].into_iter().collect();
            BTreeMap::from([(PartitionId::new(0), vector)])
        };
        let mut topology = Topology::default();
        let owner = tenant(&[EU, US]);
        let cuts = Some(Cuts::from([(EU, cut(1)), (US, cut(2)), (AP, cut(3))]));
        topology.former_regions.insert(GONE, FormerRegion { name: "sa".into(), removed_ms: 0, cuts });
        for (sequence, sent, taken) in
            [(2, DeliveryForm::WithContent, Intake::Content), (3, DeliveryForm::HeaderOnly, Intake::Skipped)]
        {
            let bare = change(GONE, sequence).without_content();
            assert_eq!(supply(&topology, &owner, &bare, AP, EU), sent);
            assert_eq!(intake(&topology, Some(&owner), &bare, EU), taken);
        }
    }
}
