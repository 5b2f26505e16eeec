//! The leased task that writes the region's archive.
//!
//! Invariant: every event is archived exactly once. A file counts only with its row, and one checkpoint stores the rows
//! together with the positions in the logs. A former leaseholder's checkpoint is refused, and its files are deleted
//! later.

mod maintenance;

use super::catalog::blob_id;
use super::logs::{self, ArchiveLogReader};
use super::takeover::{HandOverCall, HandOverStep, HandOverSummary, RetireArchiveCall};
use super::worker::{ArchiveWorker, RETRY_DELAY, run_archive_io};
use super::{Search, policy};
use crate::config::ArchiveConfig;
use crate::defects;
use archive::FileEntry;
use archive::archive::{Flush, Positions, covers};
use archive::retention::RetentionPolicy;
use async_trait::async_trait;
use futures::future::join_all;
use machine::command::RowUpdate;
use machine::compat::since;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::topology::NodeState;
use model::{NodeId, TenantId};
use recordings::archive::{ArchiveHead, FileRow, JournalEntry, TASK};
use replica::Node;
use replica::call::{Call, CallRegistry};
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::world::World;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use transport::{LinkError, Peer};

/// The pause between attempts to create the region's archive.
const INIT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a new archive waits for silent nodes, if they may have events that the logs lack.
const INIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which a checkpoint is given up, long before its files count as abandoned.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Asks a node for its time, its settings and the state of its local archive. One that is starting refuses.
#[derive(Serialize, Deserialize)]
struct ArchiveStatusCall;

#[derive(Serialize, Deserialize)]
struct NodeArchiveStatus {
    now_ms: u64,
    /// `None` if the archive is disabled there.
    config: Option<ArchiveConfig>,
    /// The positions of its own archive, if it has one.
    local: Option<Positions>,
}

impl Call for ArchiveStatusCall {
    const NAME: &'static str = "archive.inquire";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = NodeArchiveStatus;
}

type NodeStatuses = BTreeMap<NodeId, Result<NodeArchiveStatus, LinkError>>;

pub(super) fn register(calls: &mut CallRegistry, search: &Arc<Search>) {
    calls.register(search, |search, _: Peer, _: ArchiveStatusCall| async move {
        let worker = search.worker.get()?.as_ref();
        Some(NodeArchiveStatus {
            now_ms: search.node.world.clock.wall_ms(),
            config: worker.map(|worker| worker.config.clone()),
            local: worker.and_then(|worker| worker.local()).map(|local| local.checkpoint().next),
        })
    });
}

/// Asks the members of the region.
async fn collect_statuses(node: &Node) -> NodeStatuses {
    let topology = node.topology();
    let mut members = topology.nodes_in(node.region.id);
    members.retain(|id| topology.node_state(*id) != Some(NodeState::Joining) || *id == node.local.id);
    let responses = join_all(Vec::from_iter(members.iter().map(|id| node.call(*id, &ArchiveStatusCall)))).await;
    members.into_iter().zip(responses).collect()
}

/// Returns the task, if the archive is enabled on this node.
pub fn tasks(search: &Arc<Search>) -> Vec<Arc<dyn LeasedTask>> {
    let task = |worker: &Arc<ArchiveWorker>| Arc::new(ArchiveTask(Arc::clone(search), Arc::clone(worker))) as _;
    search.archive_worker().map(task).into_iter().collect()
}

struct ArchiveTask(Arc<Search>, Arc<ArchiveWorker>);

#[async_trait]
impl LeasedTask for ArchiveTask {
    fn name(&self) -> String {
        TASK.into()
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let Self(search, worker) = self;
        let mut writer = ArchiveWriter {
            node: &search.node,
            worker,
            reader: ArchiveLogReader::new(search),
            lease,
            policy: Arc::default(),
            pending_handovers: Vec::new(),
            is_blocked: false,
            is_blocked_audited: false,
        };
        let Err(lost) = writer.run().await;
        lost
    }
}

struct ArchiveWriter<'a> {
    node: &'a Arc<Node>,
    worker: &'a ArchiveWorker,
    reader: ArchiveLogReader,
    lease: LeaseHandle,
    /// The policy of the last maintenance.
    policy: Arc<RetentionPolicy>,
    /// The nodes that have archives of their own.
    pending_handovers: Vec<NodeId>,
    /// Whether the archive is full of events under legal hold. Nothing is written then, and that is audited once.
    is_blocked: bool,
    is_blocked_audited: bool,
}

impl Drop for ArchiveWriter<'_> {
    fn drop(&mut self) {
        // From now on the next leaseholder reports write errors.
        *self.worker.write_error.lock() = None;
    }
}

impl ArchiveWriter<'_> {
    async fn run(&mut self) -> Result<Infallible, LeaseLost> {
        self.initialise().await?;
        let node = self.node;
        let archive = &self.worker.catalog.archive;
        let interval_ms = self.worker.timing.interval_ms;
        let mut due = Instant::now();
        let mut seen_erasures = 0;
        loop {
            let ended = node.control().erasures.values().filter(|erasure| erasure.ended_ms.is_some()).count();
            if std::mem::replace(&mut seen_erasures, ended) != ended || Instant::now() >= due {
                let statuses = collect_statuses(node).await;
                let is_starting = statuses.values().any(|status| matches!(status, Err(LinkError::Refused(_))));
                self.maintain(&statuses).await?;
                due = Instant::now() + if is_starting { RETRY_DELAY } else { Duration::from_millis(interval_ms) };
            }
            if self.is_blocked || archive.is_flush_due(node.world.clock.wall_ms(), interval_ms) && !self.flush().await?
            {
                self.reader.pause(RETRY_DELAY).await;
            } else if let Some(source_node) = self.pending_handovers.last().copied() {
                self.reader.read_once(archive).await;
                self.takeover_step(source_node).await?;
            } else {
                self.reader.read(archive).await;
            }
        }
    }

    /// Waits until all nodes know the shared archive, and creates it unless the region has one.
    async fn initialise(&mut self) -> Result<(), LeaseLost> {
        let node = self.node;
        while !node.control().has_shared_archive {
            let command = ControlCommand::ShareArchive {
                draft: policy::draft(node, audit::Action::ArchiveAdopt, "archive".into()),
            };
            let is_supported = node.control().feature_version >= since::SHARED_ARCHIVE;
            if !is_supported || node.propose_control(&command).await.is_err() {
                sleep(INIT_POLL_INTERVAL).await;
            }
        }
        self.refresh().await?;
        let deadline = Instant::now() + INIT_TIMEOUT;
        while self.worker.catalog.head().is_none() {
            let statuses = collect_statuses(node).await;
            let topology = node.topology();
            // The logs keep what a node has yet to archive, unless it is taken for dead.
            let responses = statuses.iter().filter(|(id, _)| !topology.is_evacuated(**id));
            let start_positions =
                responses.filter_map(|(_, status)| status.as_ref().ok()?.local.clone()).reduce(min_positions);
            let is_purged = start_positions.is_none() && !logs::purged_streams(node, &Positions::new()).is_empty();
            if is_purged && statuses.values().any(Result::is_err) && Instant::now() < deadline {
                sleep(INIT_POLL_INTERVAL).await;
                continue;
            }
            let gap_ms = if is_purged || node.region.incarnation > 0 { node.world.clock.wall_ms() } else { 0 };
            let inherited_since_ms = start_positions.is_none().then_some(gap_ms);
            let start_positions = start_positions.unwrap_or_default();
            self.commit(
                ArchiveHead {
                    next_sequences: start_positions.clone(),
                    start_sequences: start_positions,
                    inherited_since_ms,
                    ..ArchiveHead::default()
                },
                &[],
                &[],
            )
            .await?;
        }
        Ok(())
    }

    fn head(&self) -> ArchiveHead {
        self.worker.catalog.head().expect("the region's archive is initialised")
    }

    /// A writer that has missed a commit would repeat it, so it starts again.
    async fn refresh(&self) -> Result<(), LeaseLost> {
        let refreshed = self.worker.catalog.refresh().await;
        refreshed
            .inspect_err(|error| tracing::error!(%error, "the rows of the archive cannot be read"))
            .or(Err(LeaseLost))
    }

    async fn checkpoint(&mut self, rows: Vec<RowUpdate>) -> Result<(), LeaseLost> {
        timeout(COMMIT_TIMEOUT, self.lease.checkpoint(rows, Vec::new())).await.unwrap_or(Err(LeaseLost))
    }

    /// Commits stored files in the place of others, as the commit after `head`.
    async fn commit(
        &mut self,
        head: ArchiveHead,
        added: &[FileRow],
        removed: &[Arc<FileEntry>],
    ) -> Result<(), LeaseLost> {
        let head = ArchiveHead { epoch: head.epoch + 1, ..head };
        let removed = Vec::from_iter(removed.iter().map(|file| blob_id(file)));
        let mut rows =
            Vec::from_iter(added.iter().map(FileRow::to_row).chain(removed.iter().copied().map(FileRow::deletion_row)));
        let journal =
            JournalEntry { at_ms: self.node.now_ms(), added: added.iter().map(|row| row.id).collect(), removed };
        rows.extend([journal.to_row(head.epoch), head.to_row()]);
        self.checkpoint(rows).await?;
        self.refresh().await?;
        assert!(self.head().epoch >= head.epoch, "a checkpoint is applied on its node before it returns");
        Ok(())
    }

    /// Writes the buffered events to files. Returns whether it has; otherwise they stay in the buffer.
    async fn flush(&mut self) -> Result<bool, LeaseLost> {
        let catalog = &self.worker.catalog;
        let policy = Arc::clone(&self.policy);
        let archive = Arc::clone(&catalog.archive);
        let store = async {
            let flush = run_archive_io(move || archive.flush(|tenant| !policy.is_erased(tenant))).await?;
            let Some(Flush { files, checkpoint }) = flush else { return Ok(None) };
            io::Result::Ok(Some((catalog.store(files).await?, checkpoint)))
        };
        let stored = match store.await {
            Ok(stored) => stored,
            Err(error) => return Ok(self.worker.record_write_result(self.node, Err(error))),
        };
        if let Some((mut rows, checkpoint)) = stored {
            if self.node.home_group().machine.has_defect(defects::POSITIONS_COMMITTED_LATE) {
                self.commit(self.head(), &std::mem::take(&mut rows), &[]).await?;
                sleep(RETRY_DELAY).await;
            }
            let head = ArchiveHead {
                next_sequences: checkpoint.next,
                complete_since_ms: checkpoint.complete_since_ms,
                ..self.head()
            };
            self.commit(head, &rows, &[]).await?;
        }
        Ok(self.worker.record_write_result(self.node, Ok(())))
    }

    /// Performs one step of the takeover of a node's archive. After an error, the takeover pauses until the next
    /// maintenance run.
    async fn takeover_step(&mut self, source_node: NodeId) -> Result<(), LeaseLost> {
        let node = self.node;
        let archive = &self.worker.catalog.archive;
        match node.call(source_node, &HandOverCall(self.head().epoch)).await {
            Ok(HandOverStep::Behind(next))
                if next.iter().any(|(stream, next)| archive.next_sequence(stream) < *next) =>
            {
                self.reader.read(archive).await;
            }
            Ok(HandOverStep::Behind(_)) if !self.flush().await? => self.reader.pause(RETRY_DELAY).await,
            Ok(HandOverStep::Behind(_)) => {}
            Ok(HandOverStep::Missing(rows)) if rows.is_empty() => {}
            Ok(HandOverStep::Missing(rows)) => self.commit(self.head(), &rows, &[]).await?,
            Ok(HandOverStep::Done(summary)) => {
                self.end_takeover(source_node, summary).await?;
                self.pending_handovers.pop();
            }
            Err(_) => drop(self.pending_handovers.pop()),
        }
        Ok(())
    }

    async fn end_takeover(&mut self, source_node: NodeId, summary: HandOverSummary) -> Result<(), LeaseLost> {
        let node = self.node;
        let head = self.head();
        // A local archive that ends before the region's archive starts does not close the gap between them.
        if covers(&summary.next, &head.start_sequences) {
            let since_ms = head.inherited_since_ms.unwrap_or(u64::MAX).min(summary.complete_since_ms);
            self.commit(ArchiveHead { inherited_since_ms: Some(since_ms), ..head }, &[], &[]).await?;
        }
        let name = node.node_name(source_node);
        let HandOverSummary { events, damaged_files, .. } = summary;
        let values =
            Some((None, Some(serde_json::json!({"rows": events, "damaged_files": damaged_files}).to_string())));
        let draft =
            AuditDraft { values, ..policy::draft(node, audit::Action::ArchiveAdopt, format!("nodes/{name}/archive")) };
        if node.write_audit(TenantId::PLATFORM, draft).await.is_ok()
            && node.call(source_node, &RetireArchiveCall).await.is_ok()
        {
            tracing::info!(from = name, events, damaged_files, "the region has taken over the archive of a node");
        }
        Ok(())
    }
}

/// Returns the positions that both have reached.
fn min_positions(mut left: Positions, right: Positions) -> Positions {
    left.iter_mut().for_each(|(stream, next)| *next = (*next).min(right.get(stream).copied().unwrap_or(0)));
    left
}
