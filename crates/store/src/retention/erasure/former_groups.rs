//! Erases old and new values from the audit logs of the groups that a partition has left. Its entries stay there.
//!
//! Invariant: a scan counts only if the replica had applied the group's commit index, and was not deleted meanwhile.

use super::task::{ErasureError, ErasureJob};
use super::values::{AuditEntryMatcher, find_removals, removal_commands};
use machine::command::Command;
use machine::control::erasure::ErasureScope;
use machine::retention::cleanup::PurgeCommand;
use model::GroupId;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::Peer;

/// The time after which a request starts no further batch. The next request continues.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(1);
/// The highest number of batches of one request.
const REQUEST_BATCHES_MAX: usize = 64;

/// Asks a holder of a group to erase the values of an erasure, from the entry `next` on.
#[derive(Serialize, Deserialize)]
struct PurgeValues {
    erasure: u64,
    group: GroupId,
    next: u64,
}

#[derive(Serialize, Deserialize)]
struct PurgeProgress {
    count: u64,
    /// The entry to continue with; `None` at the end of the log.
    next: Option<u64>,
}

impl Call for PurgeValues {
    const NAME: &'static str = "erasure.values";
    const TIMEOUT: Duration = Duration::from_secs(20);
    /// `None` if it has to be tried again later.
    type Response = Option<PurgeProgress>;
}

/// Registers the handler of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, handle_purge_values);
}

async fn handle_purge_values(node: Arc<Node>, _: Peer, request: PurgeValues) -> Option<Option<PurgeProgress>> {
    Some(purge_batches(&node, request).await)
}

impl ErasureJob<'_> {
    /// Removes the values from all former groups of the tenant's partition. Returns how many there were.
    pub(super) async fn purge_former_values(&self) -> Result<u64, ErasureError> {
        let node = self.node;
        let mut count = 0;
        let mut groups = node.home_group().machine.former_groups(node.tenant_partition(self.tenant.id));
        // The platform's group has the entries of a tenant's blocks and saved searches.
        groups.extend((self.erasure.subject == ErasureScope::Tenant).then(|| node.home_group_id()));
        groups.remove(&self.data.group.id());
        for group in groups {
            let mut position = Some(0);
            while let Some(next) = position {
                let response = node.call_holder(group, &PurgeValues { erasure: self.id, group, next }).await;
                let progress = response.ok().flatten().ok_or(ErasureError::FormerGroupPending(group))?;
                count += progress.count;
                position = progress.next;
            }
        }
        Ok(count)
    }
}

async fn purge_batches(node: &Node, request: PurgeValues) -> Option<PurgeProgress> {
    let PurgeValues { erasure: id, group, mut next } = request;
    let control = node.control();
    let data = node.data_groups.get(&group).filter(|_| node.holds(group))?;
    let erasure = control.erasures.get(&id).filter(|_| !control.is_erasure_held(id))?;
    let matcher = AuditEntryMatcher::new(&control, id, erasure, control.tenants.get(&erasure.tenant)?);
    // A replica that lags or is deleted meanwhile would miss entries.
    let deletions = data.group.deletion_count();
    data.group.wait_applied(data.group.commit_index().await?).await.ok()?;
    let state_store = data.machine.read_store();
    let size = data.machine.audit_head().0;
    let deadline = Instant::now() + REQUEST_TIME_MAX;
    let mut count = 0;
    for _ in 0..REQUEST_BATCHES_MAX {
        if next >= size || Instant::now() >= deadline {
            break;
        }
        let removals = find_removals(&*state_store, &matcher, &mut next, size).ok()?;
        count += removals.len() as u64;
        for command in removal_commands(removals) {
            node.propose_and_apply(group, &Command::Purge(PurgeCommand::Erase(command))).await.ok()?;
        }
        tokio::task::yield_now().await;
    }
    let is_intact = node.holds(group) && data.group.deletion_count() == deletions;
    is_intact.then_some(PurgeProgress { count, next: (next < size).then_some(next) })
}
