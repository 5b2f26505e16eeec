//! Reads of records that need no commit of their own.
//!
//! Before a session gets the first record of a table from this node, the audit log says that it reads this table here.
//! Its further reads are answered at once, and their own entries follow in batches, within [`GATHER`] and the time of a
//! commit, which a small batch shares with other commands. Until then they are in a [journal] on this node's disk,
//! which survives the end of the process. After a power cut the last ones may be missing, and the entry about the
//! session and the table remains. So whatever dies, nobody has seen anything that is not on record.

pub mod journal;

use crate::driver::raft::batch::Urgency;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, failed};
use api::core::Answer;
use api::problem::{Problem, Unavailable};
use futures::future::join_all;
use journal::Journal;
use machine::command::{Command, Views as Batch};
use machine::draft::AuditDraft;
use machine::entry::Edition;
use model::codec::{decode, encode_sized};
use model::entropy::Entropy;
use model::{GroupId, NodeId, SessionId, TableId, TenantId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The time in which reads are gathered for one batch.
const GATHER: Duration = Duration::from_millis(100);
/// The maximum number of reads in a batch.
const BATCH_MAX: usize = 512;
/// The number of reads that are worth a log entry of their own. Fewer wait for one that is needed anyway.
const PROMPT_MIN: usize = 32;
/// The size in bytes at which a batch takes no more reads.
const BATCH_BYTES: usize = 256 * 1024;
/// The usual size of a read in the journal, in bytes.
const USUAL_BYTES: usize = 320;
/// The maximum number of answered reads whose entries are not written yet. At the bound, further reads wait.
const UNWRITTEN_MAX: usize = 8_192;
/// The age of the oldest unwritten entry from which on further reads wait.
const UNWRITTEN_FOR: Duration = Duration::from_secs(1);
/// The time that a read waits before it is refused.
const WRITTEN_WAIT: Duration = Duration::from_secs(5);
/// The pause before a batch that could not be written is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time for which the entry about a session and a table counts.
const OPEN_FOR: Duration = Duration::from_secs(3_600);
/// The maximum number of such entries that are remembered. When it is reached, all are forgotten and written again.
const OPEN_MAX: usize = 100_000;

/// A session that reads a table.
type Reader = (Option<SessionId>, TenantId, TableId);

/// A read: its time in milliseconds, and its audit draft.
type View = (u64, AuditDraft);

/// A read in the journal, with the start of its process and its number since then.
type Kept = (u64, u64, View);

/// The reads that this node has answered in one group, until the audit log has them.
pub struct Views {
    /// A random number of this process.
    boot_id: u64,
    /// The other nodes of the region, one of which writes the batches.
    others: Vec<NodeId>,
    /// The readers of which the audit log knows, and since when.
    open: Mutex<BTreeMap<Reader, Duration>>,
    unwritten: Mutex<Unwritten>,
    arrived: Notify,
    /// The number of reads in the audit log.
    written: watch::Sender<u64>,
}

struct Unwritten {
    /// The reads on the disk: those that an earlier process left, then those in `views`.
    journal: Box<dyn Journal>,
    left: Vec<Kept>,
    views: VecDeque<View>,
    /// The number of reads so far.
    count: u64,
    /// The time since which the first of them waits.
    since: Duration,
}

impl Views {
    /// Continues with the reads that an earlier process left in the journal.
    pub fn new(entropy: &dyn Entropy, others: Vec<NodeId>, mut journal: Box<dyn Journal>) -> io::Result<Self> {
        let mut boot_id = [0; 8];
        entropy.fill(&mut boot_id);
        let left = journal.records()?.iter().filter_map(|record| decode(record).ok()).collect();
        let unwritten = Unwritten { journal, left, views: VecDeque::new(), count: 0, since: Duration::ZERO };
        Ok(Self {
            boot_id: u64::from_le_bytes(boot_id),
            others,
            open: Mutex::default(),
            unwritten: Mutex::new(unwritten),
            arrived: Notify::new(),
            written: watch::Sender::new(0),
        })
    }

    fn is_open(&self, reader: &Reader, now: Duration) -> bool {
        self.open.lock().get(reader).is_some_and(|since| now < *since + OPEN_FOR)
    }

    fn opened(&self, reader: Reader, now: Duration) {
        let mut open = self.open.lock();
        if open.len() >= OPEN_MAX {
            open.clear();
        }
        open.insert(reader, now);
    }

    /// Adds a read, or gives it back if the journal cannot be written.
    fn add(&self, view: View, now: Duration) -> Option<View> {
        let mut unwritten = self.unwritten.lock();
        let record = encode_sized(&(self.boot_id, unwritten.count, &view), USUAL_BYTES);
        if let Err(error) = unwritten.journal.append(record) {
            tracing::warn!(%error, "the journal of reads cannot be written, so this read waits for the audit log");
            return Some(view);
        }
        if unwritten.views.is_empty() {
            unwritten.since = now;
            self.arrived.notify_one();
        }
        unwritten.views.push_back(view);
        unwritten.count += 1;
        None
    }

    /// Whether so many reads are unwritten, or for so long, that further ones must wait.
    fn is_behind(&self, now: Duration) -> bool {
        let unwritten = self.unwritten.lock();
        let is_old = !unwritten.views.is_empty() && now > unwritten.since + UNWRITTEN_FOR;
        is_old || unwritten.views.len() >= UNWRITTEN_MAX
    }

    /// Whether the audit log lacks reads of an earlier process, or some of the first `count` reads of this one.
    fn lacks(&self, count: u64) -> bool {
        !self.unwritten.lock().left.is_empty() || *self.written.borrow() < count
    }

    /// Returns the next reads for the audit log, and their number in the journal.
    fn batch(&self, node: NodeId) -> Option<Batch> {
        let unwritten = self.unwritten.lock();
        if let Some((boot_id, first, _)) = unwritten.left.first() {
            let follows = |(kept, number): &(&Kept, u64)| kept.0 == *boot_id && kept.1 == *number;
            let drafts = unwritten.left.iter().zip(*first..).take_while(follows).map(|(kept, _)| &kept.2);
            return Some(Batch { node, boot_id: *boot_id, first: *first, drafts: bounded(drafts) });
        }
        let first = unwritten.count - unwritten.views.len() as u64;
        let drafts = bounded(unwritten.views.iter());
        (!drafts.is_empty()).then_some(Batch { node, boot_id: self.boot_id, first, drafts })
    }

    /// Forgets the first reads, which the audit log has now.
    fn forget(&self, batch: &Batch, now: Duration) {
        let mut unwritten = self.unwritten.lock();
        let count = batch.drafts.len();
        if batch.boot_id == self.boot_id {
            unwritten.views.drain(..count);
        } else {
            unwritten.left.drain(..count);
        }
        unwritten.since = now;
        if let Err(error) = unwritten.journal.remove(count) {
            // They are sent again after a restart, and recognised.
            tracing::warn!(%error, "the journal of reads cannot be shortened");
        }
        let written = unwritten.count - unwritten.views.len() as u64;
        drop(unwritten);
        self.written.send_replace(written);
    }

    /// Waits until the audit log has all reads that were answered before.
    pub async fn flushed(&self) {
        let count = self.unwritten.lock().count;
        // The sender lives as long as this.
        let _ = self.written.subscribe().wait_for(|written| *written >= count).await;
    }
}

/// Returns the first reads, as many as fit into a batch.
fn bounded<'a>(views: impl Iterator<Item = &'a View>) -> Vec<View> {
    let mut size_bytes = 0;
    let fits = |(_, draft): &&View| {
        let has_room = size_bytes < BATCH_BYTES;
        size_bytes += draft.values.iter().flat_map(|(old, new)| [old, new]).flatten().map(String::len).sum::<usize>();
        has_room
    };
    views.take(BATCH_MAX).take_while(fits).cloned().collect()
}

impl Node {
    /// Returns the newest edition that all nodes of the region know. Batches of reads need the second.
    pub(crate) fn edition(&self) -> Edition {
        self.clocks.edition(&self.home().views.others)
    }

    /// Puts a read on record. The answer may leave when this returns.
    pub(crate) async fn record_view(&self, tenant: TenantId, table: TableId, draft: AuditDraft) -> Answer<()> {
        let (views, clock) = (&self.data_of(tenant).views, &self.world.clock);
        let reader = (draft.session, tenant, table);
        if !views.is_open(&reader, clock.monotonic()) {
            let about = AuditDraft {
                action: audit::Action::TableOpen,
                resource: draft.resource.as_deref().map(table_of),
                fields: Vec::new(),
                values: None,
                refused: None,
                ..draft.clone()
            };
            self.record(tenant, about).await?;
            views.opened(reader, clock.monotonic());
        }
        if views.is_behind(clock.monotonic()) && tokio::time::timeout(WRITTEN_WAIT, views.flushed()).await.is_err() {
            let detail = "the audit log cannot be written, so nothing is shown";
            return Err(Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER));
        }
        match views.add((clock.wall_ms(), draft), clock.monotonic()) {
            None => Ok(()),
            Some((_, draft)) => self.record(tenant, draft).await,
        }
    }

    /// Writes the next reads of a group to the audit log.
    async fn write_views(&self, group: GroupId) -> Answer<()> {
        let views = &self.data[&group].views;
        let Some(batch) = views.batch(self.place.id) else { return Ok(()) };
        let urgency = if batch.drafts.len() < PROMPT_MIN { Urgency::Patient } else { Urgency::Prompt };
        let command = Command::Views(batch);
        self.propose_for(command.tenant(), urgency, group, &command).await.map_err(failed)?;
        if let Command::Views(batch) = &command {
            views.forget(batch, self.world.clock.monotonic());
        }
        Ok(())
    }
}

/// Returns the table in the name of a record: `tenants/acme/tables/calls/records/7` → `tenants/acme/tables/calls`.
fn table_of(resource: &str) -> String {
    resource.split('/').take(4).collect::<Vec<_>>().join("/")
}

/// Writes the reads of a group to the audit log until the node stops.
pub async fn run(node: Arc<Node>, group: GroupId) {
    let views = &node.data[&group].views;
    loop {
        // Reads that arrive meanwhile wait for the next round. Otherwise a steady reader would cause commit after commit.
        let due = views.unwritten.lock().count;
        while views.lacks(due) {
            if node.write_views(group).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        while views.unwritten.lock().views.is_empty() {
            views.arrived.notified().await;
        }
        tokio::time::sleep(GATHER).await;
    }
}

/// Waits until the audit log has all reads that this node has answered, for a limited time.
pub async fn settle(node: &Node, wait: Duration) {
    let _ = tokio::time::timeout(wait, join_all(node.data.values().map(|data| data.views.flushed()))).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::bed::Bed;
    use detection::rollout::RolloutLimits;

    #[tokio::test(start_paused = true)]
    async fn few_reads_wait_for_the_entry_of_another_command_and_many_do_not() {
        let bed = Bed::start("", RolloutLimits::default()).await;
        let (node, draft) = (&bed.node, || AuditDraft::new(audit::Action::RecordView));
        let unwritten = || node.home().views.unwritten.lock().views.len();
        for (count, waiting) in [(3, 3), (PROMPT_MIN, 0)] {
            tokio::time::sleep(Duration::from_secs(5)).await;
            for _ in 0..count {
                node.record_view(TenantId::PLATFORM, TableId::new(1), draft()).await.unwrap();
            }
            tokio::time::sleep(GATHER + Duration::from_millis(10)).await;
            assert_eq!(unwritten(), waiting);
            node.record(TenantId::PLATFORM, draft()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!(unwritten(), 0);
        }
        bed.stop().await;
    }
}
