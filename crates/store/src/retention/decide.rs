//! Marks deleted tenants and dropped tables as destroyed in the control plane, after their grace period.

use super::round::RetentionError;
use machine::Defect;
use machine::control::ControlCommand;
use machine::control::destroy::Discarded;
use machine::draft::AuditDraft;
use replica::Node;

pub(super) async fn destroy(node: &Node, now_ms: u64) -> Result<(), RetentionError> {
    let control = node.control();
    // Due: past the grace period, not under a legal hold, not being copied, and not marked yet.
    let due: Vec<Discarded> = control.discarded().filter(|data| control.is_due(*data, now_ms)).collect();
    for data in due {
        let name = node.tenant_name(data.tenant()).unwrap_or_default();
        let is_table = |id| data == Discarded::Table(data.tenant(), id);
        let table = control.dropped_tables(data.tenant()).find(|(table, _)| is_table(table.id));
        let table = table.map(|(table, _)| format!("/tables/{}", table.name)).unwrap_or_default();
        let draft = AuditDraft {
            resource: Some(format!("tenants/{name}{table}")),
            tenant: Some(name),
            node: node.local.id,
            ..AuditDraft::new(audit::Action::DataDestroy)
        };
        node.propose_control(&ControlCommand::Destroy { data, draft }).await?;
    }
    Ok(())
}

/// Returns whether this node may destroy a deleted tenant or a dropped table.
pub(crate) fn is_destroyed(node: &Node, data: Discarded) -> bool {
    let control = node.control();
    // `Defect` branches are bugs that tests plant; the product has only the control plane's decision.
    let is_planted_bug = node.home().machine.has(Defect::Undecided) && control.is_due(data, node.world.clock.wall_ms());
    control.is_destroyed(data) || is_planted_bug
}
