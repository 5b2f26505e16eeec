//! Erasures: the permanent removal of data from all regions.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Records to erase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"records": {"contacts": ["c-9"]}}))]
pub struct NewErasure {
    /// The keys of the records, by table: at most 1,000.
    pub records: BTreeMap<String, Vec<String>>,
}

/// An erasure: a report of what was removed where, and the certificate when it has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasureView {
    /// The number.
    pub id: u64,
    /// The tenant.
    pub tenant: String,
    /// Whether everything of the tenant is erased.
    pub whole: bool,
    /// The number of records that were named.
    pub records: u64,
    /// Their keys, by table, for users of the tenant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, Vec<String>>,
    /// The tables of these records, for users of the tenant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<ErasedTable>,
    /// The time of the request, in Unix milliseconds.
    pub requested_ms: u64,
    /// The time at which the data begins to leave, in Unix milliseconds. A deleted tenant can be restored until then.
    pub begins_ms: u64,
    /// Whether the records are deleted. What they leave follows.
    pub deleted: bool,
    /// The time at which all regions had removed the data, in Unix milliseconds. Its keys are destroyed afterwards.
    pub ended_ms: Option<u64>,
    /// The time after which no backup has the data any more, in Unix milliseconds. Known when all regions are done;
    /// none if there are no backups.
    pub backups_until_ms: Option<u64>,
    /// The regions that have to erase it.
    pub regions: Vec<ErasedRegion>,
    /// The removed nodes whose disks may still have the data, and whose keys are not known to be destroyed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undestroyed_nodes: Vec<String>,
    /// In the response to a request to erase records: the regions that may still show them, and erase them later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_regions: Vec<String>,
}

/// A table in which records are erased. It may have been dropped since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedTable {
    /// Its name, under which `keys` has the records.
    pub name: String,
    /// Its id, that of the table which it was restored from, and so on.
    pub ids: Vec<u32>,
    /// The tables that were copied or restored from it, or it from them, and may still have the records.
    pub copies: Vec<String>,
}

/// The progress of an erasure in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasedRegion {
    /// The region.
    pub region: String,
    /// The time at which nothing was left there, in Unix milliseconds.
    pub erased_ms: Option<u64>,
    /// The number of old and new values that the node which finished has removed from the audit log.
    pub audit_values: Option<u64>,
    /// The time at which the last node of the region had destroyed the keys that opened the data, in Unix milliseconds.
    /// None while one has not, or is not encrypted. Removed nodes count too.
    pub keys_destroyed_ms: Option<u64>,
    /// The time after which no backup of the region has the data any more, in Unix milliseconds.
    pub backups_until_ms: Option<u64>,
}

/// A list of erasures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErasureList {
    /// The erasures, newest first.
    pub erasures: Vec<ErasureView>,
}
