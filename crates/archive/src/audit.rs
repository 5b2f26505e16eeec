//! The audit log entries that a query may read: all of a tenant, or only those that name no record.

use crate::Tenants;
use events::Event;
use events::normalise::class;
use serde::{Deserialize, Serialize};

/// The substring that marks a resource name as that of a record.
pub const RECORDS: &str = "/records/";

/// The tenants whose audit log entries a query may read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Audit {
    /// Tenants whose entries are all readable.
    pub whole: Tenants,
    /// Tenants whose entries are readable only if they name no record: logins, accounts, roles, the platform itself.
    pub plain: Tenants,
}

impl From<Tenants> for Audit {
    fn from(whole: Tenants) -> Self {
        Self { whole, plain: Tenants::none() }
    }
}

impl Audit {
    /// Whether any entry of a tenant is readable.
    pub fn has_some(&self, tenant: &str) -> bool {
        self.whole.has(tenant) || self.plain.has(tenant)
    }

    /// Whether this entry of a tenant is readable.
    pub fn has(&self, tenant: &str, entry: &Event) -> bool {
        self.whole.has(tenant) || (self.plain.has(tenant) && !names_record(entry))
    }
}

fn names_record(entry: &Event) -> bool {
    entry.class_uid == class::DATASTORE || entry.text("resources.name").is_some_and(|name| name.contains(RECORDS))
}
