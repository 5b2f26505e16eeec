//! Entity tags of the objects whose commands carry no version of their own.

use super::state::ControlState;
use model::register::EntryKey;
use model::{Quota, TenantId};
use serde::{Deserialize, Serialize};

/// An object that a command can require to be unchanged. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TaggedObject {
    Quota(TenantId),
    Entry(TenantId, EntryKey),
}

impl ControlState {
    /// Returns the entity tag of an object, or `None` if it does not exist.
    pub fn etag(&self, object: &TaggedObject) -> Option<String> {
        match object {
            TaggedObject::Quota(tenant) => {
                let Quota { requests_per_second, bytes_per_second, stored_bytes } =
                    self.quotas.get(tenant).copied().unwrap_or_default();
                let limits = [requests_per_second.map(u64::from), bytes_per_second, stored_bytes];
                Some(limits.map(|limit| limit.map_or_else(|| "none".into(), |limit| limit.to_string())).join("-"))
            }
            TaggedObject::Entry(tenant, (kind, id)) => self.register(*tenant).get(kind, id).map(|entry| entry.etag()),
        }
    }
}
