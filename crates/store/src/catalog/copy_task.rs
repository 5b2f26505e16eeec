//! Copies the records of tables, as the control plane describes it.
//!
//! The leader of the tenant's group in its home region does it, piece by piece, so that writes go on in between.
//! Another leader goes on where it stopped.

use super::purge;
use crate::replication::home;
use machine::command::{Command, CopyCommand, Outcome};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use machine::keys;
use model::{Table, TableId, Tenant};
use replica::Node;
use replica::raft::batch::ProposeFailed;
use replica::wait::until;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which a change of leaders is noticed, and failed work is tried again.
const TICK: Duration = Duration::from_secs(2);
/// The time for which a copy that has all records waits for the other regions to have them too.
const ARRIVAL_WAIT: Duration = Duration::from_secs(10);

/// The reason why a table could not be copied.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("the state cannot be read: {0}")]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] ProposeFailed),
    #[error("writing the records had an unexpected result: {0:?}")]
    Other(Box<Outcome>),
}

/// Works on copies until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut changes = node.control.machine.changes();
    loop {
        let control = node.control();
        for (tenant, owner) in control.tenants.iter().filter(|(tenant, _)| !control.is_deleted(**tenant)) {
            for (table, from) in control.copies(*tenant) {
                let is_ours = home::of(&node, owner) == node.region.id && node.data_of(*tenant).group.is_leader();
                if is_ours && let Err(error) = copy(&node, owner, table, from).await {
                    tracing::warn!(%error, table = table.name, "a table could not be copied; retrying");
                }
            }
        }
        let _ = tokio::time::timeout(node.world.until_beat(TICK), changes.changed()).await;
    }
}

async fn copy(node: &Node, owner: &Tenant, table: &Table, from: TableId) -> Result<(), CopyError> {
    let data = node.data_of(owner.id);
    let is_whole = || -> io::Result<bool> {
        let copying = data.machine.copying(owner.id, from)?;
        Ok(copying.is_some_and(|copying| copying.to == table.id && copying.is_whole))
    };
    if data.machine.copying(owner.id, from)?.is_none_or(|copying| copying.to != table.id) {
        // A region that has lost its disks gets back the records that it had copied, but not their moment.
        let is_current = node.confirmed_now().await.is_some();
        if !is_current || node.control().copies(owner.id).all(|(copy, _)| copy.id != table.id) {
            return Ok(());
        }
        let rows = (keys::record(owner.id, table.id, ""), keys::table_end(owner.id, table.id));
        purge::delete_all::<CopyError>(node, owner.id, rows, &draft(node, owner, table)).await?;
    }
    while !is_whole()? {
        go_on(node, owner, table, from).await?;
    }
    let (partition, others) = (node.cluster.partition(owner.id), node.other_regions(owner));
    let written = data.machine.vector(partition);
    until(&data.machine, ARRIVAL_WAIT, || {
        let progress = data.machine.progress();
        others.iter().all(|region| {
            let vector = progress.get(region).and_then(|partitions| partitions.get(&partition));
            vector.is_some_and(|vector| vector.covers(&written))
        })
    })
    .await;
    let draft = draft(node, owner, table);
    node.propose_control(&ControlCommand::FinishCopy { tenant: owner.id, table: table.id, draft }).await?;
    Ok(())
}

async fn go_on(node: &Node, owner: &Tenant, table: &Table, from: TableId) -> Result<(), CopyError> {
    let details = node.control().details(owner.id, from).unwrap_or_default();
    let command = Command::Copy(CopyCommand {
        tenant: owner.id,
        from,
        to: Some(table.id),
        fields: table.fields.iter().map(|field| (field.id, (field.merge, field.name.clone()))).collect(),
        evolved: details.evolved.clone(),
        schema_version: table.version,
        draft: draft(node, owner, table),
    });
    match node.propose_and_see(node.cluster.group(owner.id), &command).await? {
        Outcome::Noted => Ok(()),
        other => Err(CopyError::Other(Box::new(other))),
    }
}

fn draft(node: &Node, owner: &Tenant, table: &Table) -> AuditDraft {
    AuditDraft {
        tenant: Some(owner.name.clone()),
        resource: Some(format!("tenants/{}/tables/{}", owner.name, table.name)),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::TableCopy)
    }
}
