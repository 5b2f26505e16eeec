//! Detects that a snapshot may no longer be read, because records were erased or the tenant has moved.

use api::relay::TenantLocation;
use machine::control::erasure::ErasureScope;
use model::{TableId, TenantId};
use replica::Node;

/// The facts that must stay as they are for as long as a snapshot is read. Otherwise it could show erased records.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct SnapshotValidity {
    /// Differs after each move or deletion of the tenant's data on this node.
    placement_version: Option<(u16, u64, u64)>,
    /// The erasures in the tables, each with whether this region has finished it.
    erasures: Vec<(u64, bool)>,
}

impl SnapshotValidity {
    pub(super) fn capture(node: &Node, tenant: TenantId, tables: &[TableId]) -> Self {
        let placement_version =
            if let TenantLocation::Here { version, .. } = node.tenant_location(tenant) { Some(version) } else { None };
        let affects_tables = |subject: &ErasureScope| match subject {
            ErasureScope::Tenant => true,
            ErasureScope::Records(records) => tables.iter().any(|table| records.contains_key(table)),
        };
        let control = node.control();
        let erasures =
            control.erasures.iter().filter(|(_, erasure)| erasure.tenant == tenant && affects_tables(&erasure.subject));
        Self {
            placement_version,
            erasures: erasures.map(|(id, erasure)| (*id, erasure.regions.contains_key(&node.region.id))).collect(),
        }
    }

    pub(super) fn last_erasure(&self) -> Option<u64> {
        self.erasures.iter().map(|(id, _)| *id).max()
    }
}
