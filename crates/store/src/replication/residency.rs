//! Decides which changes travel with their content. Sender and receiver each apply these rules, to their own copy of
//! the control plane.
//!
//! Invariant: a region that does not receive a tenant is sent only the headers of its changes, and drops any content.

use model::{RegionId, Tenant, TenantId, Topology};
use replication::serve::DeliveryForm;
use replication::{Change, ChangeHeader};

/// The decision of a region about a change that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntakeDecision {
    /// The region stores the tenant, and takes the change only with its content.
    RequireContent,
    /// The region does not store the tenant, and has got the header.
    HeaderOnly,
    /// The content should not have been sent, and is dropped unread.
    DropContent,
    /// The region stores the tenant, but cannot get the content.
    SkipContent,
}

/// A new region gets the platform's data before every copy of the control plane lists it.
fn receives_tenant(topology: &Topology, tenant: &Tenant, region: RegionId) -> bool {
    tenant.id == TenantId::PLATFORM || topology.replicates_to(tenant, region)
}

/// Returns whether a region may continue without a change's content, if the sender does not have it.
fn may_skip_content(topology: &Topology, tenant: &Tenant, header: &ChangeHeader, region: RegionId) -> bool {
    // The only region of a tenant has lost its disks: it became the only one when it had all changes of the others.
    tenant.allowed_regions == [region]
        || topology.is_change_lost(tenant, header.partition, header.origin, header.sequence)
        // A region that is being filled gets the effects with its copy.
        || !tenant.allows_region(region) && topology.precedes_move(tenant.id, header.origin, header.sequence)
}

/// Decides how `local_region` sends a change to `peer`.
pub(super) fn decide_supply(
    topology: &Topology,
    tenant: &Tenant,
    change: &Change,
    local_region: RegionId,
    peer: RegionId,
) -> DeliveryForm {
    if !receives_tenant(topology, tenant, peer) {
        return DeliveryForm::HeaderOnly;
    }
    if change.body().is_some() {
        return DeliveryForm::WithContent;
    }
    if may_skip_content(topology, tenant, &change.header, peer) {
        return DeliveryForm::HeaderOnly;
    }
    // This region has erased the content when it left the tenant, or has copied the tenant after the change.
    let was_expected_here = tenant.allows_region(local_region) || change.header.origin.region == local_region;
    let has_moved = topology.residences.contains_key(&tenant.id);
    if has_moved && was_expected_here && tenant.allows_region(peer) {
        DeliveryForm::Snapshot
    } else {
        DeliveryForm::WithContent
    }
}

/// Decides how `local_region` takes a change. If it does not know the tenant yet, the sender's decision counts.
pub(super) fn decide_intake(
    topology: &Topology,
    tenant: Option<&Tenant>,
    change: &Change,
    local_region: RegionId,
) -> IntakeDecision {
    let has_content = change.body().is_some();
    match tenant {
        Some(tenant) if !receives_tenant(topology, tenant, local_region) && has_content => IntakeDecision::DropContent,
        _ if has_content => IntakeDecision::RequireContent,
        Some(tenant) if receives_tenant(topology, tenant, local_region) => {
            match may_skip_content(topology, tenant, &change.header, local_region) {
                true => IntakeDecision::SkipContent,
                false => IntakeDecision::RequireContent,
            }
        }
        _ => IntakeDecision::HeaderOnly,
    }
}

/// For `defects::CONTENT_SENT_TO_FORMER_REGION`: returns whether a change has content of a tenant that a region has left.
pub(super) fn is_for_former_region(topology: &Topology, change: &Change, region: RegionId) -> bool {
    let residence = topology.residences.get(&change.header.tenant);
    change.body().is_some() && residence.is_some_and(|current| current.former.contains(&region))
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
    const REMOVED: RegionId = RegionId::new(4);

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
    fn destination_region_receives_tenant_data_once_move_begins() {
        let mut topology = Topology::default();
        let with_content = change(EU, 1);
        let header_only = change(EU, 1).without_content();
        let before = tenant(&[EU]);
        let after = tenant(&[US]);
        assert_eq!(decide_supply(&topology, &before, &with_content, EU, US), DeliveryForm::HeaderOnly);
        assert_eq!(decide_intake(&topology, Some(&before), &with_content, US), IntakeDecision::DropContent);

        topology.residences.insert(before.id, Residence { filling: [US].into(), ..Residence::default() });
        assert_eq!(decide_supply(&topology, &before, &with_content, EU, US), DeliveryForm::WithContent);
        assert_eq!(decide_intake(&topology, Some(&before), &header_only, US), IntakeDecision::RequireContent);
        assert_eq!(decide_supply(&topology, &before, &header_only, AP, US), DeliveryForm::WithContent);

        let cut: VersionVector = [(Origin::new(EU, 0), 1)].into_iter().collect();
        topology.residences.insert(before.id, Residence { cut, filling: [AP].into(), ..Residence::default() });
        assert_eq!(decide_supply(&topology, &after, &header_only, EU, AP), DeliveryForm::HeaderOnly);
        assert_eq!(decide_intake(&topology, Some(&after), &header_only, AP), IntakeDecision::SkipContent);
        assert_eq!(decide_supply(&topology, &after, &change(US, 1), US, EU), DeliveryForm::HeaderOnly);
        assert_eq!(decide_supply(&topology, &tenant(&[US, AP]), &header_only, EU, US), DeliveryForm::Snapshot);
    }

    #[test]
    fn replication_skips_change_content_only_if_lost_with_removed_region() {
        let cut = |last: u64| {
            let vector: VersionVector = [(Origin::new(REMOVED, 0), last)].into_iter().collect();
            BTreeMap::from([(PartitionId::new(0), vector)])
        };
        let mut topology = Topology::default();
        let tenant_info = tenant(&[EU, US]);
        let cuts = Some(Cuts::from([(EU, cut(1)), (US, cut(2)), (AP, cut(3))]));
        topology.former_regions.insert(REMOVED, FormerRegion { name: "sa".into(), removed_ms: 0, cuts });
        for (sequence, expected_supply, expected_intake) in [
            (2, DeliveryForm::WithContent, IntakeDecision::RequireContent),
            (3, DeliveryForm::HeaderOnly, IntakeDecision::SkipContent),
        ] {
            let header_only = change(REMOVED, sequence).without_content();
            assert_eq!(decide_supply(&topology, &tenant_info, &header_only, AP, EU), expected_supply);
            assert_eq!(decide_intake(&topology, Some(&tenant_info), &header_only, EU), expected_intake);
        }
    }
}
