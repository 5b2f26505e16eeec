//! Reads of records that need no commit of their own.
//!
//! Before a session gets the first record of a table from this node, the audit log says that it reads this table here.
//! Its further reads are answered at once, and their entries follow in batches, within [`GATHER`] and the time of a
//! commit. Until then they are in a [journal] on this node's disk, which survives the end of the process. After a power
//! cut the last ones may be missing, and the entry about the session and the table remains. So whatever dies, nobody
//! has seen anything that is not on record.

use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, failed};
use crate::raft::batch::ProposeFailed;
use api::ApiResult;
use api::problem::{Problem, Unavailable};
use futures::future::join_all;
use machine::command::Outcome;
use machine::draft::AuditDraft;
use model::codec::decode;
use model::{GroupId, TableId, TenantId};
use std::sync::Arc;
use std::time::Duration;

/// The time in which reads are gathered for one batch.
const GATHER: Duration = Duration::from_millis(100);
/// The time that a read waits before it is refused.
const WRITTEN_WAIT: Duration = Duration::from_secs(5);
/// The pause before a batch that could not be written is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Puts a read on record. The response may leave when this returns.
    pub async fn record_read(&self, tenant: TenantId, table: TableId, draft: AuditDraft) -> ApiResult<()> {
        let (reads, clock) = (&self.data_of(tenant).reads, &self.world.clock);
        let reader = (draft.session, tenant, table);
        let mut now = clock.monotonic();
        if !reads.is_open(&reader, now) {
            let about = AuditDraft {
                action: audit::Action::TableOpen,
                resource: draft.resource.as_deref().map(table_of),
                fields: Vec::new(),
                values: None,
                refused: None,
                ..draft.clone()
            };
            self.record(tenant, about).await?;
            now = clock.monotonic();
            reads.opened(reader, now);
        }
        if reads.is_behind(now) && tokio::time::timeout(WRITTEN_WAIT, reads.flushed()).await.is_err() {
            let detail = "the audit log cannot be written, so no data is returned";
            return Err(Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER));
        }
        match reads.add((clock.wall_ms(), draft), clock.monotonic()) {
            None => Ok(()),
            Some((_, draft)) => self.record(tenant, draft).await,
        }
    }

    /// Writes the next reads of a group to the audit log.
    async fn write_reads(&self, group: GroupId) -> ApiResult<()> {
        let DataGroup { reads, proposer, .. } = &self.data[&group];
        let Some(batch) = reads.unwritten.lock().queue.batch(self.local.id) else { return Ok(()) };
        let done = proposer.propose(TenantId::PLATFORM, batch.command.into()).await.map_err(failed)?;
        decode::<Outcome>(&done.result).map_err(|_| failed(ProposeFailed::Unknown))?;
        reads.forget(batch.count, done.index, self.world.clock.monotonic());
        Ok(())
    }
}

/// Returns the table in the name of a record: `tenants/acme/tables/calls/records/7` → `tenants/acme/tables/calls`.
fn table_of(resource: &str) -> String {
    resource.split('/').take(4).collect::<Vec<_>>().join("/")
}

/// Writes the reads of a group to the audit log until the node stops.
pub async fn run(node: Arc<Node>, group: GroupId) {
    let reads = &node.data[&group].reads;
    loop {
        // Reads that arrive meanwhile wait for the next round. Otherwise a steady reader would cause commit after
        // commit.
        let due = reads.unwritten.lock().queue.count();
        while reads.lacks(due) {
            if node.write_reads(group).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        while reads.unwritten.lock().len() == 0 {
            reads.arrived.notified().await;
        }
        tokio::time::sleep(GATHER).await;
    }
}

/// Waits until this node's copy of the audit log has all reads that it has answered, for a limited time.
pub async fn settle(node: &Node, wait: Duration) {
    let applied = |data| async move {
        let DataGroup { reads, group, .. }: &DataGroup = data;
        reads.flushed().await;
        // A follower applies an entry some time after the leader has answered.
        let committed = reads.unwritten.lock().committed?;
        group.wait_applied(committed).await.ok()
    };
    let _ = tokio::time::timeout(wait, join_all(node.data.values().map(applied))).await;
}
