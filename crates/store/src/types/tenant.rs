//! Tenants and their quotas.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A tenant to create.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// The name, unique in the cluster.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    pub name: String,
    /// The names of the regions that may store its data; all regions if empty. The first one becomes the home region,
    /// in which its strong tables are written.
    #[serde(default)]
    pub allowed_regions: Vec<String>,
    /// The continuity class, from 0 (real time) to 3 (supporting).
    #[serde(default, deserialize_with = "api::number::integer")]
    #[schema(maximum = 3)]
    pub continuity_class: u8,
}

/// The limits on the requests of a tenant's users. Each node counts for itself. Requests beyond them are refused with
/// 429.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({"requests_per_second": 500}))]
pub struct Quota {
    /// The number of requests in a second; no limit if absent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub requests_per_second: Option<u32>,
    /// The size of requests and responses in a second, in bytes; no limit if absent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(minimum = 1_000, maximum = 1_000_000_000_000_u64)]
    pub bytes_per_second: Option<u64>,
    /// The size of all recordings, in bytes; no limit if absent. It counts for all nodes, and uploads beyond it get 409.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    pub stored_bytes: Option<u64>,
}

/// Changes of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1)]
pub struct TenantChanges {
    /// The limits, instead of those before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

/// A tenant.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TenantView {
    /// An opaque id that is never reused.
    pub id: u64,
    /// The name, unique in the cluster.
    pub name: String,
    /// The names of the regions that may store its data. The first one is the home region, in which its strong tables
    /// are written.
    pub allowed_regions: Vec<String>,
    /// The continuity class, from 0 (real time) to 3 (supporting).
    pub continuity_class: u8,
    /// The limits on the requests of its users.
    pub quota: Quota,
    /// The tag of the quota, for `If-Match` of a change.
    #[serde(default)]
    pub etag: String,
}

/// A list of tenants.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct TenantList {
    /// The tenants, by name.
    pub tenants: Vec<TenantView>,
}
