//! The task that copies the records of a table, for each copy that the control plane lists.
//!
//! The leader of the tenant's group in its home region copies in batches, so that writes continue in between. A new
//! leader resumes from the progress in the group's state.

use super::purge;
use crate::replication::home;
use machine::command::{Command, CopyCommand, Outcome};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use machine::keys;
use model::{Table, TableId, Tenant};
use replica::raft::batch::SubmitError;
use replica::wait::wait_until;
use replica::{DataGroup, Node};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which leadership is checked, and failed work is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time for which a complete copy waits for the other regions to have its records too.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("cannot read the group's state: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Propose(#[from] SubmitError),
    #[error("writing the records had an unexpected result: {0:?}")]
    UnexpectedOutcome(Box<Outcome>),
}

/// Works on copies until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut changes = node.control.machine.subscribe();
    loop {
        let control = node.control();
        for (tenant, tenant_info) in control.tenants.iter().filter(|(tenant, _)| !control.is_deleted(**tenant)) {
            for (table, from) in control.running_copies(*tenant) {
                let data = node.tenant_group(*tenant);
                let is_leader = data.group.is_leader() && data.machine.owns(node.tenant_partition(*tenant));
                let runs_here = is_leader && home::home_region(&node, tenant_info) == node.region.id;
                if runs_here && let Err(error) = copy_table(&node, data, tenant_info, table, from).await {
                    tracing::warn!(%error, table = table.name, "a table could not be copied; retrying");
                }
            }
        }
        let _ = tokio::time::timeout(node.world.until_next_tick(POLL_INTERVAL), changes.changed()).await;
    }
}

/// Copies a table within one group. If the tenant moves, this fails, and the leader of its new group continues.
async fn copy_table(
    node: &Node,
    data: &DataGroup,
    tenant: &Tenant,
    table: &Table,
    from: TableId,
) -> Result<(), CopyError> {
    let replica = purge::TenantReplica::new(node, data, tenant.id);
    let is_complete = || -> io::Result<bool> {
        let copying = data.machine.copy_progress(tenant.id, from)?;
        Ok(copying.is_some_and(|copying| copying.to == table.id && copying.is_complete))
    };
    if data.machine.copy_progress(tenant.id, from)?.is_none_or(|copying| copying.to != table.id) {
        // No progress is stored. A region that lost its disks may have got back records of an earlier attempt, so the
        // target is emptied first, but only if the current control plane still lists the copy.
        let is_current = node.confirmed_now_ms().await.is_some();
        if !is_current || node.control().running_copies(tenant.id).all(|(copy, _)| copy.id != table.id) {
            return Ok(());
        }
        let key_range = (keys::record(tenant.id, table.id, ""), keys::table_end(tenant.id, table.id));
        replica.delete_all::<CopyError>(key_range, &audit_draft(node, tenant, table)).await?;
    }
    while !is_complete()? {
        copy_batch(node, data, tenant, table, from).await?;
    }
    // Gives the other regions time to acknowledge the copied records, then publishes the table in any case.
    let partition = node.tenant_partition(tenant.id);
    let other_regions = node.other_regions(tenant);
    let written = data.machine.vector(partition);
    wait_until(&data.machine, REPLICATION_TIMEOUT, || {
        let progress = data.machine.region_progress();
        other_regions.iter().all(|region| {
            let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
            vector.is_some_and(|vector| vector.covers(&written))
        })
    })
    .await;
    let draft = audit_draft(node, tenant, table);
    node.propose_control(&ControlCommand::FinishCopy { tenant: tenant.id, table: table.id, draft }).await?;
    Ok(())
}

async fn copy_batch(
    node: &Node,
    data: &DataGroup,
    tenant: &Tenant,
    table: &Table,
    from: TableId,
) -> Result<(), CopyError> {
    let details = node.control().details(tenant.id, from).unwrap_or_default();
    let command = Command::Copy(CopyCommand {
        tenant: tenant.id,
        from,
        to: Some(table.id),
        fields: table.fields.iter().map(|field| (field.id, (field.merge, field.name.clone()))).collect(),
        evolved: details.evolved.clone(),
        schema_version: table.version,
        draft: audit_draft(node, tenant, table),
    });
    match node.propose_and_apply(data.group.id(), &command).await? {
        Outcome::Done => Ok(()),
        other => Err(CopyError::UnexpectedOutcome(Box::new(other))),
    }
}

fn audit_draft(node: &Node, tenant: &Tenant, table: &Table) -> AuditDraft {
    AuditDraft {
        tenant: Some(tenant.name.clone()),
        resource: Some(format!("tenants/{}/tables/{}", tenant.name, table.name)),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::TableCopy)
    }
}
