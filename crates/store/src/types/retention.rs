//! Retention: what is kept, and for how long.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The times for which data is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetentionView {
    /// The time for each kind of data that the platform keeps by itself.
    pub logs: Vec<LogRetention>,
    /// The tables whose records are deleted if nobody changes them. All others keep theirs.
    pub tables: Vec<TableRetention>,
    /// The tenants under a legal hold. Nothing of them is removed.
    pub holds: Vec<LegalHold>,
}

/// The time for which a kind of data is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogRetention {
    /// The kind: `changes`, `missing-changes`, `events`, `conflicts`, `dropped-tables`, `deletions`, `deleted-tenants` or `audit-log`.
    pub name: String,
    /// The time in seconds.
    pub seconds: u64,
    /// The time that applies unless another one is set, in seconds.
    pub default_seconds: u64,
    /// The shortest time that can be set, in seconds.
    pub least_seconds: u64,
}

/// The time after which a table's records are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TableRetention {
    /// The tenant.
    pub tenant: String,
    /// The table, or a bucket: each version of a recording is then purged this long after its upload, or once its
    /// lock has ended.
    pub table: String,
    /// The number of days after the last change of a record; none keeps records until somebody deletes them.
    #[schema(minimum = 1, maximum = 36500)]
    pub days: Option<u64>,
    /// The time in seconds instead of `days`. Only clusters for development accept less than a day.
    #[schema(minimum = 1)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// Whether the table has no period of its own, and this is that of the tenant's agreement. A change ignores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub agreed: bool,
}

/// A legal hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LegalHold {
    /// The tenant.
    pub tenant: String,
    /// The reason, such as a file number; none ends the hold.
    #[schema(min_length = 1, max_length = 2048)]
    pub reason: Option<String>,
}

/// Changes of what is kept: all or none take effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionChanges {
    /// The new times in seconds, by kind.
    #[schema(example = json!({"changes": 172800}))]
    pub logs: BTreeMap<String, u64>,
    /// The new times of tables.
    #[schema(max_items = 128)]
    pub tables: Vec<TableRetention>,
    /// Legal holds to place or end.
    #[schema(max_items = 128)]
    pub holds: Vec<LegalHold>,
}
