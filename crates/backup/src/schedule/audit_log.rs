//! The entries of the audit log about backups.

use machine::draft::AuditDraft;
use model::TenantId;
use replica::Node;
use std::io;

/// The number of attempts to write the audit log entry of a backup.
pub(super) const AUDIT_ATTEMPTS_MAX: u32 = 4;

/// Returns the draft of an audit log entry about the region's backups.
pub(super) fn audit_draft(node: &Node, action: audit::Action, new_value: Option<String>) -> AuditDraft {
    let values = new_value.map(|new_value| (None, Some(new_value)));
    let tenant = Some("platform".to_owned());
    let resource = Some(format!("backups/{}", node.region.name));
    AuditDraft { tenant, resource, values, node: node.local.id, ..AuditDraft::new(action) }
}

/// Writes an audit log entry about the region's backups. `new_value` is its JSON value, `refused` the reason of a failure.
pub async fn write_audit_entry(
    node: &Node,
    action: audit::Action,
    new_value: Option<String>,
    refused: Option<String>,
) -> io::Result<()> {
    let result =
        node.write_audit(TenantId::PLATFORM, AuditDraft { refused, ..audit_draft(node, action, new_value) }).await;
    result.map_err(|problem| io::Error::other(format!("cannot write the audit log entry: {problem}")))
}
