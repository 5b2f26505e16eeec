//! Reads of records that need no commit of their own.
//!
//! Before a session gets the first record of a table from this node, the audit log says that it reads this table here.
//! Its further reads are answered at once, and their entries follow in batches, within [`GATHER`] and the time of a
//! commit. Until then they are in a [journal] on this node's disk, which survives the end of the process. After a power
//! cut the last ones may be missing, and the entry about the session and the table remains. So whatever dies, nobody has
//! seen anything that is not on record.

pub mod journal;
mod queue;

use crate::driver::raft::proposer::ProposeFailed;
use crate::node::{DataGroup, Node};
use crate::problems::{RETRY_AFTER, failed};
use api::core::Answer;
use api::problem::{Problem, Unavailable};
use futures::future::join_all;
use journal::Journal;
use machine::command::Outcome;
use machine::draft::AuditDraft;
use machine::entry::Edition;
use model::codec::decode;
use model::entropy::Entropy;
use model::{GroupId, NodeId, SessionId, TableId, TenantId};
use parking_lot::Mutex;
use queue::{Queue, View};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The time in which reads are gathered for one batch.
const GATHER: Duration = Duration::from_millis(100);
/// The maximum number of entries that are not written yet. At the bound, further reads wait.
const UNWRITTEN_MAX: u64 = 8_192;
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

/// The reads that this node has answered in one group, until the audit log has them.
pub struct Views {
    /// The other nodes of the region, one of which writes the batches.
    others: Vec<NodeId>,
    /// The readers of which the audit log knows, and since when.
    open: Mutex<BTreeMap<Reader, Duration>>,
    unwritten: Mutex<Unwritten>,
    arrived: Notify,
    /// The number of this process's entries in the audit log.
    written: watch::Sender<u64>,
}

struct Unwritten {
    queue: Queue,
    /// The time since which the first entry of this process waits.
    since: Duration,
    /// The Raft log index of the last batch that was committed.
    committed: Option<u64>,
}

impl Unwritten {
    /// Returns the number of this process's entries.
    fn len(&self) -> u64 {
        self.queue.count() - self.queue.written()
    }
}

impl Views {
    /// Continues with the reads that an earlier process left in the journal.
    pub fn new(entropy: &dyn Entropy, others: Vec<NodeId>, journal: Box<dyn Journal>) -> io::Result<Self> {
        let unwritten =
            Unwritten { queue: Queue::new(entropy.number(), journal)?, since: Duration::ZERO, committed: None };
        Ok(Self {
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
        if unwritten.len() == 0 {
            unwritten.since = now;
            self.arrived.notify_one();
        }
        unwritten.queue.add(view)
    }

    /// Whether so many entries are unwritten, or for so long, that further reads must wait.
    fn is_behind(&self, now: Duration) -> bool {
        let unwritten = self.unwritten.lock();
        let is_old = unwritten.len() > 0 && now > unwritten.since + UNWRITTEN_FOR;
        is_old || unwritten.len() >= UNWRITTEN_MAX
    }

    /// Whether the audit log lacks entries of an earlier process, or some of the first `count` entries of this one.
    fn lacks(&self, count: u64) -> bool {
        let queue = &self.unwritten.lock().queue;
        queue.has_earlier() || queue.written() < count
    }

    /// Forgets the first entries, which were committed at a Raft log index.
    fn forget(&self, count: usize, index: u64, now: Duration) {
        let mut unwritten = self.unwritten.lock();
        unwritten.queue.forget(count);
        (unwritten.since, unwritten.committed) = (now, Some(index));
        let written = unwritten.queue.written();
        drop(unwritten);
        self.written.send_replace(written);
    }

    /// Waits until the audit log has all reads that were answered before.
    pub async fn flushed(&self) {
        let count = self.unwritten.lock().queue.count();
        // The sender lives as long as this.
        let _ = self.written.subscribe().wait_for(|written| *written >= count).await;
    }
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
        let mut now = clock.monotonic();
        if !views.is_open(&reader, now) {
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
            views.opened(reader, now);
        }
        if views.is_behind(now) && tokio::time::timeout(WRITTEN_WAIT, views.flushed()).await.is_err() {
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
        let DataGroup { views, proposer, .. } = &self.data[&group];
        let Some(batch) = views.unwritten.lock().queue.batch(self.place.id) else { return Ok(()) };
        let done = proposer.propose(TenantId::PLATFORM, batch.command.into()).await.map_err(failed)?;
        decode::<Outcome>(&done.result).map_err(|_| failed(ProposeFailed::Unknown))?;
        views.forget(batch.count, done.index, self.world.clock.monotonic());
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
        let due = views.unwritten.lock().queue.count();
        while views.lacks(due) {
            if node.write_views(group).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        while views.unwritten.lock().len() == 0 {
            views.arrived.notified().await;
        }
        tokio::time::sleep(GATHER).await;
    }
}

/// Waits until this node's copy of the audit log has all reads that it has answered, for a limited time.
pub async fn settle(node: &Node, wait: Duration) {
    let applied = |data| async move {
        let DataGroup { views, group, .. }: &DataGroup = data;
        views.flushed().await;
        // A follower applies an entry some time after the leader has answered.
        let committed = views.unwritten.lock().committed?;
        group.wait_applied(committed).await.ok()
    };
    let _ = tokio::time::timeout(wait, join_all(node.data.values().map(applied))).await;
}
