//! The leased task that writes the region's archive.
//!
//! Invariant: every event is archived exactly once. A file counts only with its row, and one checkpoint stores the rows
//! together with the positions in the logs. A former leaseholder's checkpoint is refused, and its files are deleted
//! later.

mod maintenance;

use super::catalog::id_of;
use super::logs::{self, Reader};
use super::takeover::{GiveUp, HandOver, Step, Summary};
use super::worker::{ArchiveWorker, RETRY, blocking};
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
const BEGIN_POLL: Duration = Duration::from_millis(500);
/// The time for which a new archive waits for silent nodes, if they may have events that the logs lack.
const BEGIN_WAIT: Duration = Duration::from_secs(60);
/// The time after which a checkpoint is given up, long before its files count as abandoned.
const COMMIT_WAIT: Duration = Duration::from_secs(600);

/// Asks a node for its time, its settings and the state of its local archive. One that is starting refuses.
#[derive(Serialize, Deserialize)]
struct Inquire;

#[derive(Serialize, Deserialize)]
struct NodeReport {
    now_ms: u64,
    /// `None` if the archive is disabled there.
    config: Option<ArchiveConfig>,
    /// The positions of its own archive, if it has one.
    local: Option<Positions>,
}

impl Call for Inquire {
    const NAME: &'static str = "archive.inquire";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = NodeReport;
}

type Survey = BTreeMap<NodeId, Result<NodeReport, LinkError>>;

pub(super) fn register(calls: &mut CallRegistry, search: &Arc<Search>) {
    calls.register(search, |search, _: Peer, _: Inquire| async move {
        let worker = search.opened.get()?.as_ref();
        Some(NodeReport {
            now_ms: search.node.world.clock.wall_ms(),
            config: worker.map(|worker| worker.config.clone()),
            local: worker.and_then(|worker| worker.local()).map(|local| local.checkpoint().next),
        })
    });
}

/// Asks the members of the region.
async fn survey(node: &Node) -> Survey {
    let topology = node.topology();
    let mut members = topology.nodes_in(node.region.id);
    members.retain(|id| topology.node_state(*id) != Some(NodeState::Joining) || *id == node.local.id);
    let reports = join_all(Vec::from_iter(members.iter().map(|id| node.call(*id, &Inquire)))).await;
    members.into_iter().zip(reports).collect()
}

/// Returns the task, if the archive is enabled on this node.
pub fn tasks(search: &Arc<Search>) -> Vec<Arc<dyn LeasedTask>> {
    let task = |worker: &Arc<ArchiveWorker>| Arc::new(Task(Arc::clone(search), Arc::clone(worker))) as _;
    search.archive().map(task).into_iter().collect()
}

struct Task(Arc<Search>, Arc<ArchiveWorker>);

#[async_trait]
impl LeasedTask for Task {
    fn name(&self) -> String {
        TASK.into()
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.background)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let Self(search, worker) = self;
        let mut writer = Writer {
            node: &search.node,
            worker,
            reader: Reader::new(search),
            lease,
            policy: Arc::default(),
            handing_over: Vec::new(),
            is_stuck: false,
            is_stuck_recorded: false,
        };
        let Err(lost) = writer.run().await;
        lost
    }
}

struct Writer<'a> {
    node: &'a Arc<Node>,
    worker: &'a ArchiveWorker,
    reader: Reader,
    lease: LeaseHandle,
    /// The policy of the last maintenance.
    policy: Arc<RetentionPolicy>,
    /// The nodes that have archives of their own.
    handing_over: Vec<NodeId>,
    /// Whether the archive is full of events under legal hold. Nothing is written then, and that is audited once.
    is_stuck: bool,
    is_stuck_recorded: bool,
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        // The next leaseholder reports its own.
        *self.worker.failure.lock() = None;
    }
}

impl Writer<'_> {
    async fn run(&mut self) -> Result<Infallible, LeaseLost> {
        self.begin().await?;
        let node = self.node;
        let archive = &self.worker.catalog.archive;
        let interval_ms = self.worker.pace.interval_ms;
        let mut due = Instant::now();
        let mut erasures = 0;
        loop {
            let ended = node.control().erasures.values().filter(|erasure| erasure.ended_ms.is_some()).count();
            if std::mem::replace(&mut erasures, ended) != ended || Instant::now() >= due {
                let survey = survey(node).await;
                let is_starting = survey.values().any(|report| matches!(report, Err(LinkError::Refused(_))));
                self.maintain(&survey).await?;
                due = Instant::now() + if is_starting { RETRY } else { Duration::from_millis(interval_ms) };
            }
            if self.is_stuck || archive.is_flush_due(node.world.clock.wall_ms(), interval_ms) && !self.flush().await? {
                self.reader.pause(RETRY).await;
            } else if let Some(from) = self.handing_over.last().copied() {
                self.reader.read_once(archive).await;
                self.take_over(from).await?;
            } else {
                self.reader.read(archive).await;
            }
        }
    }

    /// Waits until all nodes know the shared archive, and creates it unless the region has one.
    async fn begin(&mut self) -> Result<(), LeaseLost> {
        let node = self.node;
        while !node.control().has_shared_archive {
            let command = ControlCommand::ShareArchive {
                draft: policy::draft(node, audit::Action::ArchiveAdopt, "archive".into()),
            };
            let is_supported = node.control().feature_version >= since::SHARED_ARCHIVE;
            if !is_supported || node.propose_control(&command).await.is_err() {
                sleep(BEGIN_POLL).await;
            }
        }
        self.refresh().await?;
        let until = Instant::now() + BEGIN_WAIT;
        while self.worker.catalog.head().is_none() {
            let survey = survey(node).await;
            let topology = node.topology();
            // The logs keep what a node has yet to archive, unless it is taken for dead.
            let reports = survey.iter().filter(|(id, _)| !topology.is_evacuated(**id));
            let began = reports.filter_map(|(_, report)| report.as_ref().ok()?.local.clone()).reduce(earliest);
            let is_purged = began.is_none() && !logs::purged(node, &Positions::new()).is_empty();
            if is_purged && survey.values().any(Result::is_err) && Instant::now() < until {
                sleep(BEGIN_POLL).await;
                continue;
            }
            let gap_ms = if is_purged || node.region.incarnation > 0 { node.world.clock.wall_ms() } else { 0 };
            let inherited_since_ms = began.is_none().then_some(gap_ms);
            let began = began.unwrap_or_default();
            self.commit(
                ArchiveHead {
                    next_sequences: began.clone(),
                    start_sequences: began,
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

    async fn report(&mut self, rows: Vec<RowUpdate>) -> Result<(), LeaseLost> {
        timeout(COMMIT_WAIT, self.lease.checkpoint(rows, Vec::new())).await.unwrap_or(Err(LeaseLost))
    }

    /// Commits stored files in the place of others, as the commit after `head`.
    async fn commit(
        &mut self,
        head: ArchiveHead,
        added: &[FileRow],
        removed: &[Arc<FileEntry>],
    ) -> Result<(), LeaseLost> {
        let head = ArchiveHead { epoch: head.epoch + 1, ..head };
        let removed = Vec::from_iter(removed.iter().map(|file| id_of(file)));
        let mut rows =
            Vec::from_iter(added.iter().map(FileRow::to_row).chain(removed.iter().copied().map(FileRow::deletion_row)));
        let journal =
            JournalEntry { at_ms: self.node.now_ms(), added: added.iter().map(|row| row.id).collect(), removed };
        rows.extend([journal.to_row(head.epoch), head.to_row()]);
        self.report(rows).await?;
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
            let flush = blocking(move || archive.flush(|tenant| !policy.is_erased(tenant))).await?;
            let Some(Flush { files, checkpoint }) = flush else { return Ok(None) };
            io::Result::Ok(Some((catalog.store(files).await?, checkpoint)))
        };
        let stored = match store.await {
            Ok(stored) => stored,
            Err(error) => return Ok(self.worker.note_write(self.node, Err(error))),
        };
        if let Some((mut rows, checkpoint)) = stored {
            if self.node.home_group().machine.has_defect(defects::POSITIONS_APART) {
                self.commit(self.head(), &std::mem::take(&mut rows), &[]).await?;
                sleep(RETRY).await;
            }
            let head = ArchiveHead {
                next_sequences: checkpoint.next,
                complete_since_ms: checkpoint.complete_since_ms,
                ..self.head()
            };
            self.commit(head, &rows, &[]).await?;
        }
        Ok(self.worker.note_write(self.node, Ok(())))
    }

    /// Takes one step with the archive of a node. After an error, that waits for the next maintenance.
    async fn take_over(&mut self, from: NodeId) -> Result<(), LeaseLost> {
        let node = self.node;
        let archive = &self.worker.catalog.archive;
        match node.call(from, &HandOver(self.head().epoch)).await {
            Ok(Step::Behind(next)) if next.iter().any(|(stream, next)| archive.next_sequence(stream) < *next) => {
                self.reader.read(archive).await;
            }
            Ok(Step::Behind(_)) if !self.flush().await? => self.reader.pause(RETRY).await,
            Ok(Step::Behind(_)) => {}
            Ok(Step::Lacking(rows)) if rows.is_empty() => {}
            Ok(Step::Lacking(rows)) => self.commit(self.head(), &rows, &[]).await?,
            Ok(Step::Done(summary)) => {
                self.end_takeover(from, summary).await?;
                self.handing_over.pop();
            }
            Err(_) => drop(self.handing_over.pop()),
        }
        Ok(())
    }

    async fn end_takeover(&mut self, from: NodeId, summary: Summary) -> Result<(), LeaseLost> {
        let node = self.node;
        let head = self.head();
        // A local archive that ends before the region's archive starts does not close the gap between them.
        if covers(&summary.next, &head.start_sequences) {
            let since_ms = head.inherited_since_ms.unwrap_or(u64::MAX).min(summary.complete_since_ms);
            self.commit(ArchiveHead { inherited_since_ms: Some(since_ms), ..head }, &[], &[]).await?;
        }
        let name = node.node_name(from);
        let Summary { events, damaged_files, .. } = summary;
        let values =
            Some((None, Some(serde_json::json!({"rows": events, "damaged_files": damaged_files}).to_string())));
        let draft =
            AuditDraft { values, ..policy::draft(node, audit::Action::ArchiveAdopt, format!("nodes/{name}/archive")) };
        if node.write_audit(TenantId::PLATFORM, draft).await.is_ok() && node.call(from, &GiveUp).await.is_ok() {
            tracing::info!(from = name, events, damaged_files, "the region has taken over the archive of a node");
        }
        Ok(())
    }
}

/// Returns the positions that both have reached.
fn earliest(mut one: Positions, other: Positions) -> Positions {
    one.iter_mut().for_each(|(stream, next)| *next = (*next).min(other.get(stream).copied().unwrap_or(0)));
    one
}
