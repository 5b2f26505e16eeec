//! Audits reads of records without a commit for each read.
//!
//! Before a session gets its first record of a table from this node, a `table.open` entry is committed to the audit
//! log. Its further reads are served at once, and their entries follow in batches, within [`BATCH_DELAY`] plus one
//! commit. Until then they are in a [journal](super::journal) on this node's disk, which survives a crash of the
//! process. A power cut may lose the last ones, but the `table.open` entry still shows that the session read the table.

use super::pending::PendingReads;
use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, submit_problem};
use crate::raft::batch::SubmitError;
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use futures::future::join_all;
use identity::rights::AssignedRole;
use identity::role::TableCoverage;
use identity::{Action, Role};
use machine::command::Outcome;
use machine::draft::AuditDraft;
use model::codec::decode;
use model::{GroupId, TableId, TenantId};
use std::sync::Arc;
use std::time::Duration;

/// The time in which reads are gathered for one batch.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The time that a read waits for a backlog of unwritten entries before it is refused.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a batch that could not be written is sent again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The time after which a batch is late. A node that is cut off may be unable to write it for hours.
const SYNC_AFTER: Duration = Duration::from_millis(200);

impl Node {
    /// Audits a read. The response may be sent when this returns. If the journal fails, the entry is committed at once.
    pub async fn audit_read(&self, tenant: TenantId, table: TableId, draft: AuditDraft) -> ApiResult<()> {
        let reads = &self.tenant_group(tenant).reads;
        let clock = &self.world.clock;
        let reader = (draft.session, tenant, table);
        let mut now = clock.monotonic();
        if !reads.is_open(&reader, now) {
            let table_open = AuditDraft {
                action: audit::Action::TableOpen,
                resource: draft.resource.as_deref().map(table_resource),
                fields: self.grants_for_table(table, draft.user.as_deref().unwrap_or_default()),
                values: None,
                refused: None,
                ..draft.clone()
            };
            self.write_audit(tenant, table_open).await?;
            now = clock.monotonic();
            reads.mark_open(reader, now);
        }
        // Back pressure: if too many entries are unwritten, or for too long, the read waits until they are written.
        if reads.is_behind(now) && tokio::time::timeout(FLUSH_TIMEOUT, reads.wait_flushed()).await.is_err() {
            let detail = "the audit log cannot be written, so no data is returned";
            return Err(Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER));
        }
        match reads.add((clock.wall_ms(), draft), clock.monotonic()) {
            None => Ok(()),
            Some((_, draft)) => self.write_audit(tenant, draft).await,
        }
    }

    /// Returns the grants that let a user read a table, each as `access/NUMBER:PURPOSE`.
    fn grants_for_table(&self, table: TableId, login: &str) -> Vec<String> {
        let control = self.control();
        let Some(account) = control.user(login) else { return Vec::new() };
        let mut references = Vec::new();
        for AssignedRole { grant, access_grant, withheld, .. } in control.roles(account, self.world.clock.wall_ms()) {
            let can_read = grant.role.includes(Role::Reader) && !grant.omits(Action::RecordRead);
            let access_grant =
                access_grant.filter(|_| can_read && withheld.is_none() && grant.coverage(table) != TableCoverage::None);
            references.extend(
                access_grant.map(|access_grant| format!("access/{}:{}", access_grant.id, access_grant.request.purpose)),
            );
        }
        references.sort();
        references.dedup();
        references
    }

    /// Writes the next reads of a group to the audit log.
    async fn write_reads(&self, group: GroupId) -> ApiResult<()> {
        let DataGroup { reads, proposer, .. } = &self.data_groups[&group];
        let Some(batch) = reads.unwritten.lock().queue.next_batch(self.local.id) else { return Ok(()) };
        let executed = proposer.propose(TenantId::PLATFORM, batch.command.into()).await.map_err(submit_problem)?;
        decode::<Outcome>(&executed.result).map_err(|_| submit_problem(SubmitError::OutcomeUnknown))?;
        reads.mark_written(batch.count, executed.index, self.world.clock.monotonic());
        Ok(())
    }
}

/// Returns the table in the name of a record: `tenants/acme/tables/calls/records/7` → `tenants/acme/tables/calls`.
fn table_resource(resource: &str) -> String {
    resource.split('/').take(4).collect::<Vec<_>>().join("/")
}

/// Writes the reads of a group to the audit log until the node stops.
pub async fn run(node: Arc<Node>, group: GroupId) {
    let reads = &node.data_groups[&group].reads;
    loop {
        // Later reads wait for the next round. Otherwise a steady reader would cause commit after commit.
        let due_count = reads.unwritten.lock().queue.count();
        // Writes the entries that earlier processes left, and the first `due_count` of this one.
        let write = async {
            while reads.has_unwritten(due_count) {
                if node.write_reads(group).await.is_err() {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = write => {}
            () = sync_journal_periodically(reads) => {}
        }
        while reads.unwritten.lock().len() == 0 {
            reads.arrived.notified().await;
        }
        tokio::time::sleep(BATCH_DELAY).await;
    }
}

/// Syncs the journal for as long as a batch is late, so that a power cut does not lose the reads that wait.
async fn sync_journal_periodically(reads: &PendingReads) {
    loop {
        tokio::time::sleep(SYNC_AFTER).await;
        let sync = reads.unwritten.lock().queue.sync_journal();
        if let Err(error) = sync.await {
            tracing::warn!(%error, "the read journal cannot be synced");
        }
    }
}

/// Waits, at most for `timeout`, until the audit logs have all reads that this node has served, also in its own replicas.
pub async fn wait_all_written(node: &Node, timeout: Duration) {
    let waits: Vec<_> = node.data_groups.values().map(|data_group| wait_group_written(node, data_group)).collect();
    let _ = tokio::time::timeout(timeout, join_all(waits)).await;
}

/// Like [`wait_all_written`], for one group and without a time limit.
pub(super) async fn wait_group_written(node: &Node, data_group: &DataGroup) {
    data_group.reads.wait_flushed().await;
    // A follower applies an entry some time after the leader has responded.
    let committed_index = data_group.reads.unwritten.lock().committed_index;
    if let Some(committed_index) = committed_index.filter(|_| node.holds(data_group.group.id())) {
        let _ = data_group.group.wait_applied(committed_index).await;
    }
}
