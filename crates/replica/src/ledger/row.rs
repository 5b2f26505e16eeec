//! The keys of the ledger's records, and the audit drafts with which they are written.

use crate::audit_log::record::platform_draft;
use crate::node::Node;
use machine::draft::AuditDraft;
use model::TenantId;
use model::limit::KEY_BYTES_MAX;

/// Returns the draft of an entry that belongs to the platform. An entry of the tenant would be delivered to its sinks,
/// be counted, and cause another entry, without end.
pub(super) fn system_draft(node: &Node, action: audit::Action, resource: String) -> AuditDraft {
    AuditDraft { user: None, ..platform_draft(node, action, resource) }
}

/// Returns the beginning of the keys of a tenant's records.
pub(super) fn tenant_prefix(tenant: TenantId) -> String {
    format!("{}/", tenant.get())
}

/// Returns the key of a tenant's record. People write the last parts, so a key beyond the limit ends with a
/// hash instead.
pub(super) fn record_key(tenant: TenantId, parts: &[&str]) -> String {
    let mut key = tenant_prefix(tenant) + &parts.join("/");
    if key.len() > KEY_BYTES_MAX {
        let hash = hex::encode(keyring::mac::sha256(key.as_bytes()));
        key.truncate(key.floor_char_boundary(KEY_BYTES_MAX - hash.len()));
        key += &hash;
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_record_keys_stay_distinct() {
        let recipient = "é".repeat(KEY_BYTES_MAX);
        let [billing, support] =
            ["billing", "support"].map(|purpose| record_key(TenantId::new(7), &[&recipient, purpose]));
        assert_ne!(billing, support);
        assert!(billing.len() <= KEY_BYTES_MAX && billing.starts_with("7/é"));
    }
}
