//! Reapplies the locks that versions got after the point in time of a restore. The restore leaves them in the home
//! group, and here they become ordinary changes, so that all regions get them.
//!
//! Invariant: until its locks are reapplied, a restored bucket has a gap, and nothing in it is purged.

use super::home::{self, HomeCommand};
use super::lock::LockChange;
use crate::error::{Error, Result};
use crate::row::{Lock, Row};
use crate::rows::BucketRows;
use blobs::BlobName;
use machine::draft::AuditDraft;
use model::TenantId;
use model::codec::{decode, encode};
use replica::Node;
use replica::problems::internal_problem;

/// The name of the leased task in whose keyspace the locks are stored.
pub const TASK: &str = "recordings/relock";

/// Returns the key and value that store a version's later lock.
pub fn lock_row(version: BlobName, lock: Lock) -> (Vec<u8>, Vec<u8>) {
    let key = [&version.tenant.get().to_be_bytes()[..], &encode(&version)].concat();
    (machine::keys::task_row(TASK, &key), encode(&(version, lock)))
}

/// Returns the changes that make a lock as tight as a later one.
pub fn missing_lock_changes(lock: Lock, later: Lock) -> Vec<LockChange> {
    let is_tighter = later.retention.is_some_and(|new| {
        lock.retention.is_none_or(|old| {
            new.until_ms > old.until_ms || new.mode != old.mode && new.mode == model::bucket::LockMode::Compliance
        })
    });
    let hold = (later.is_held && !lock.is_held).then_some(LockChange::Hold(true));
    hold.into_iter().chain(is_tighter.then_some(LockChange::Retain(later.retention))).collect()
}

/// Gives a tenant's versions their later locks, in the buckets that still have a gap here.
pub async fn reapply_locks(node: &Node, tenant: TenantId) -> Result<()> {
    let stored = node.home_group().machine.task_rows(TASK, &tenant.get().to_be_bytes());
    for (_, row) in stored.map_err(|error| internal_problem("cannot read the locks to reapply", &error))? {
        let (name, later): (BlobName, Lock) =
            decode(&row).map_err(|error| internal_problem("cannot decode lock", &error))?;
        let gap = node.control().gap(node.region.id, tenant, name.bucket);
        let Some(rows) = gap.and_then(|_| BucketRows::for_tenant_id(node, tenant, name.bucket)) else { continue };
        let Some(Row::Version(version)) = rows.get(name.id).await?.map(|stored| stored.row) else { continue };
        for change in missing_lock_changes(version.lock, later) {
            let tenant = Some(rows.tenant.name.clone());
            let node = node.local.id;
            let draft = AuditDraft { tenant, node, ..AuditDraft::new(audit::Action::RecordingLock) };
            match home::run_at_home(&rows, HomeCommand::Lock { id: name.id, change, bypass_governance: true }, draft)
                .await
            {
                Ok(_) | Err(Error::Locked(_) | Error::NoSuchVersion) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
