//! The audit log entries that a query may read: all of a tenant, or only those that name no record.

use crate::Tenants;
use events::Event;
use events::normalise::class;
use serde::{Deserialize, Serialize};

/// The substring that marks a resource name as that of a record.
pub const RECORD_MARKER: &str = "/records/";

/// The tenants whose audit log entries a query may read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuditScope {
    /// Tenants whose entries are all readable.
    #[serde(rename = "whole")]
    pub full: Tenants,
    /// Tenants whose entries are readable only if they name no record: logins, accounts, roles, the platform itself.
    #[serde(rename = "plain")]
    pub without_records: Tenants,
}

impl From<Tenants> for AuditScope {
    fn from(full: Tenants) -> Self {
        Self { full, without_records: Tenants::none() }
    }
}

impl AuditScope {
    /// Whether any entry of a tenant is readable.
    pub fn allows_any(&self, tenant: &str) -> bool {
        self.full.contains(tenant) || self.without_records.contains(tenant)
    }

    /// Whether this entry of a tenant is readable.
    pub fn allows(&self, tenant: &str, entry: &Event) -> bool {
        self.full.contains(tenant) || (self.without_records.contains(tenant) && !names_record(entry))
    }
}

fn names_record(entry: &Event) -> bool {
    entry.class_uid == class::DATASTORE || entry.text("resources.name").is_some_and(|name| name.contains(RECORD_MARKER))
}
