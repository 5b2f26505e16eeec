//! Entries of the audit log.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// An entry of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// The name of its log, `{region}-{group}`.
    pub log: String,
    /// Its index in the log.
    pub index: u64,
    /// The entry as it was hashed into the log.
    pub event: Value,
    /// The old and new values. The entry contains their digest.
    pub detail: Option<Value>,
}
