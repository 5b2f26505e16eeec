//! Tenants: the unit of atomicity, order, causality, residency and quota.

use crate::{RegionId, Table, TenantId};
use serde::{Deserialize, Serialize};

/// A tenant as stored by the control plane.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tenant {
    /// The id, never reused.
    pub id: TenantId,
    /// The name, unique in the cluster.
    pub name: String,
    /// The regions that may store the tenant's data. Enforced by sender and receiver.
    pub allowed_regions: Vec<RegionId>,
    /// The continuity class, from 0 (real time) to 3 (supporting).
    pub continuity_class: u8,
    /// The tables, in order of their ids.
    pub tables: Vec<Table>,
}

/// The limits on the requests of a tenant's users. Each node enforces them separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The number of requests in a second.
    pub requests_per_second: Option<u32>,
    /// The size of requests and responses in a second, in bytes.
    pub bytes_per_second: Option<u64>,
    /// The size of the tenant's recordings in a region, counting one copy. Stored after the other limits, and only if
    /// set.
    #[serde(skip)]
    pub stored_bytes: Option<u64>,
}

impl Tenant {
    /// Returns a table of records. It never returns a bucket, whose rows have keys of recordings.
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.table_or_bucket(name).filter(|table| !table.is_bucket())
    }

    pub fn bucket(&self, name: &str) -> Option<&Table> {
        self.table_or_bucket(name).filter(|table| table.is_bucket())
    }

    pub fn table_or_bucket(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }
    /// Returns whether `region` may store the tenant's data.
    pub fn allows_region(&self, region: RegionId) -> bool {
        self.allowed_regions.contains(&region)
    }
}
