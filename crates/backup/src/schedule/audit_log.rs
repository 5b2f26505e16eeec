//! The entries of the audit log about backups.

use machine::draft::AuditDraft;
use model::TenantId;
use replica::Node;
use std::io;

/// The number of attempts to write the audit log entry of a backup.
pub(super) const RECORD_ATTEMPTS: u32 = 4;

/// Returns the draft of an audit log entry about the region's backups.
pub(super) fn draft(node: &Node, action: audit::Action, new: Option<String>) -> AuditDraft {
    let values = new.map(|new| (None, Some(new)));
    let tenant = Some("platform".to_owned());
    let resource = Some(format!("backups/{}", node.region.name));
    AuditDraft { tenant, resource, values, node: node.local.id, ..AuditDraft::new(action) }
}

/// Writes an audit log entry about the region's backups. `new` is its JSON value, `refused` the reason of a failure.
pub async fn record(
    node: &Node,
    action: audit::Action,
    new: Option<String>,
    refused: Option<String>,
) -> io::Result<()> {
    let recorded = node.write_audit(TenantId::PLATFORM, AuditDraft { refused, ..draft(node, action, new) }).await;
    recorded.map_err(|problem| io::Error::other(format!("cannot write the audit log entry: {problem}")))
}
