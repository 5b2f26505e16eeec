//! Backs the region up. One node of the region does this at a time.
//!
//! The destination says what the last backup was, so a node that takes over continues after it. Two nodes that both
//! believe they have the lease do no harm: only one manifest of each number is stored.

mod destination;
pub mod plan;
mod rehearsals;
pub mod write;

pub use destination::{BackupConfig, BucketConfig, Destination};

use crate::driver::leases::{LeaseHandle, LeaseLost, LeasedTask};
use crate::node::Node;
use ::backup::Manifest;
use async_trait::async_trait;
use machine::draft::AuditDraft;
use model::TenantId;
use model::codec::{decode, encode};
use plan::Plan;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use write::{News, Writing};

/// The business impact analysis that comes with the program.
pub const CONTINUITY: &str = include_str!("../../../../../cluster/bia.toml");
/// The name of the leased task.
pub const TASK: &str = "backup";
/// The row with the [`Status`].
const STATUS: &[u8] = b"s";
/// The interval at which the task looks whether a backup is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failed backup.
const RETRY_AFTER_MS: u64 = 30_000;
/// The longest time for which new entries of audit logs wait, if nothing else is new.
const AUDIT_EVERY_MS: u64 = 3_600_000;
/// A backup is overdue after this many intervals, but not before [`OVERDUE_MS_MIN`].
const OVERDUE_INTERVALS: u64 = 3;
const OVERDUE_MS_MIN: u64 = 300_000;
/// The interval at which a lasting fault is recorded again.
const TOLD_EVERY_MS: u64 = 3_600_000;
const DAY_MS: u64 = 86_400_000;

/// Returns the leased tasks of a region that is backed up.
pub fn tasks(to: Arc<Destination>) -> Vec<Arc<dyn LeasedTask>> {
    let reports =
        to.zone.map(|zone| Arc::new(rehearsals::Rehearsals { to: Arc::clone(&to), zone }) as Arc<dyn LeasedTask>);
    reports.into_iter().chain([Arc::new(BackupTask(to)) as Arc<dyn LeasedTask>]).collect()
}

/// The leased task that backs the region up.
struct BackupTask(Arc<Destination>);

/// The outcome of the last attempts, which every node of the region can read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The number of the last backup; 0 if there is none.
    pub number: u64,
    /// Its time, in milliseconds since 1970.
    pub moment_ms: u64,
    /// The time of the last full one.
    pub full_ms: u64,
    /// The size of its files.
    pub size_bytes: u64,
    /// The time and the reason if the latest attempt failed.
    pub failed: Option<(u64, String)>,
}

impl Status {
    /// Returns the region's status; `None` before the first attempt.
    pub fn of(node: &Node) -> io::Result<Option<Self>> {
        let rows = node.home().machine.task_rows(TASK, STATUS)?;
        Ok(rows.first().and_then(|(_, value)| decode(value).ok()))
    }
}

/// The progress of this node's lease.
#[derive(Default)]
struct Progress {
    /// The last backup; `None` until the destination was read.
    last: Option<Option<Manifest>>,
    /// The time up to which everything is in a backup.
    covered_ms: u64,
    /// The time of this clock at the last backup under this lease.
    made_ms: u64,
    failed_ms: u64,
    told_ms: u64,
    status: Status,
}

#[async_trait]
impl LeasedTask for BackupTask {
    fn task(&self) -> String {
        TASK.into()
    }

    fn is_background(&self) -> bool {
        true
    }

    async fn work(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let mut progress = Progress { covered_ms: node.world.clock.wall_ms(), ..Progress::default() };
        loop {
            let before = progress.status.clone();
            self.turn(&node, &mut progress).await;
            if progress.status != before {
                let row = (STATUS.to_vec(), Some(encode(&progress.status)));
                if lease.report(vec![row], Vec::new()).await.is_err() {
                    return LeaseLost;
                }
            }
            tokio::time::sleep(node.world.until_beat(LOOK_EVERY)).await;
        }
    }
}

impl BackupTask {
    /// Makes a backup if one is due, and records its outcome.
    async fn turn(&self, node: &Arc<Node>, progress: &mut Progress) {
        let (plan, now_ms) = (Plan::of(node, &self.0.bia), node.world.clock.wall_ms());
        let every_ms = plan.every.as_millis() as u64;
        node.metrics.backup_seconds.with_label_values(&["interval"]).set(plan.every.as_secs_f64());
        let is_asked = asked_ms(node) > progress.failed_ms;
        if progress.failed_ms == 0 || is_asked || now_ms >= progress.failed_ms + RETRY_AFTER_MS {
            match self.back_up_if_due(node, progress, every_ms, now_ms).await {
                // Another node made the last backup, and had applied more. This one soon has it too.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => tracing::debug!(%error, "a backup waits"),
                Ok(()) => (progress.failed_ms, progress.told_ms, progress.status.failed) = (0, 0, None),
                Err(error) => {
                    tracing::error!(%error, "the region was not backed up");
                    node.metrics.backup_failures.inc();
                    // The destination may have changed meanwhile.
                    progress.last = None;
                    if progress.failed_ms == 0 {
                        let _ = record(node, audit::Action::BackupCreate, None, Some(error.to_string())).await;
                    }
                    (progress.failed_ms, progress.status.failed) = (now_ms, Some((now_ms, error.to_string())));
                }
            }
        }
        node.metrics.backup_seconds.with_label_values(&["covered_until"]).set(progress.covered_ms as f64 / 1_000.0);
        let overdue_ms = (every_ms * OVERDUE_INTERVALS).max(OVERDUE_MS_MIN);
        if let Some((_, reason)) = progress.status.failed.clone()
            && now_ms > progress.covered_ms + overdue_ms
            && now_ms > progress.told_ms + TOLD_EVERY_MS
            // An entry that cannot be written now is written in the next turn.
            && record(node, audit::Action::BackupOverdue, None, Some(reason)).await.is_ok()
        {
            progress.told_ms = now_ms;
        }
    }

    async fn back_up_if_due(
        &self,
        node: &Arc<Node>,
        progress: &mut Progress,
        every_ms: u64,
        now_ms: u64,
    ) -> io::Result<()> {
        if progress.last.is_none() {
            let found = self.last(node).await?;
            progress.covered_ms = found.as_ref().map_or(progress.covered_ms, |last| last.moment_ms.min(now_ms));
            progress.status = found.as_ref().map(status_of).unwrap_or_default();
            progress.last = Some(found);
        }
        let last = progress.last.clone().flatten();
        let asked_ms = asked_ms(node);
        let (is_due, is_full) = match &last {
            None => (true, true),
            Some(last) => {
                let news = News::since(node, last);
                if news < News::Data {
                    progress.covered_ms = now_ms;
                }
                let made_ms = plan::made_ms(last.moment_ms, progress.made_ms, now_ms);
                let since_ms = now_ms - made_ms;
                let is_old = now_ms >= last.full_ms + u64::from(self.0.config.full_every_days) * DAY_MS;
                let is_full = is_old || !write::goes_on(node, last);
                let is_due =
                    news == News::Data && since_ms >= every_ms || news == News::Audit && since_ms >= AUDIT_EVERY_MS;
                (is_due || is_full || (made_ms + 1..=now_ms).contains(&asked_ms), is_full)
            }
        };
        if !is_due {
            return Ok(());
        }
        let manifest = self.back_up(node, last, is_full, now_ms).await?;
        (progress.covered_ms, progress.made_ms, progress.status) = (now_ms, now_ms, status_of(&manifest));
        if let ahead_ms @ 1.. = manifest.moment_ms - now_ms {
            tracing::warn!(
                ahead_ms,
                "a clock was ahead at an earlier backup, whose time this one has too: check the clocks"
            );
        }
        let size = |what| node.metrics.backup_bytes.with_label_values(&[what]);
        size("last").set(manifest.size_bytes() as f64);
        if manifest.is_full() {
            size("full").set(manifest.size_bytes() as f64);
        }
        progress.last = Some(Some(manifest));
        Ok(())
    }

    /// Returns the last backup at the destination.
    async fn last(&self, node: &Arc<Node>) -> io::Result<Option<Manifest>> {
        let (to, node) = (Arc::clone(&self.0), Arc::clone(node));
        blocking(move || {
            let key = node.audit_key.verifying_key();
            let last = Manifest::last(&*to.store()?, &node.cluster.name, &node.region.name, &key);
            last.map_err(|error| io::Error::other(error.to_string()))
        })
        .await
    }

    async fn back_up(
        &self,
        node: &Arc<Node>,
        last: Option<Manifest>,
        is_full: bool,
        now_ms: u64,
    ) -> io::Result<Manifest> {
        let keep_ms =
            plan::keep_ms(last.as_ref().map_or(now_ms, |last| last.moment_ms), now_ms, self.0.config.keep_days);
        let writing = Writing { node: Arc::clone(node), to: Arc::clone(&self.0), last, is_full, now_ms };
        let manifest = blocking(move || {
            let store = writing.to.store()?;
            match writing.run(&*store) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && !is_full => {
                    tracing::warn!(%error, "a full backup is made instead of an increment");
                    Writing { is_full: true, ..writing }.run(&*store)
                }
                written => written,
            }
        });
        let manifest = manifest.await?;
        // The digest is in the audit log before the backup can be used, so that none exists unrecorded.
        let new = serde_json::json!({
            "number": manifest.number, "full": manifest.is_full(), "bytes": manifest.size_bytes(),
            "manifest_blake3": manifest.digest(),
        });
        record(node, audit::Action::BackupCreate, Some(new.to_string()), None).await?;
        let (to, of) = (Arc::clone(&self.0), Arc::clone(node));
        blocking(move || {
            let store = to.store()?;
            manifest.store(&*store, &of.audit_key)?;
            if manifest.is_full() {
                let key = of.audit_key.verifying_key();
                match Manifest::expire(&*store, &of.cluster.name, &of.region.name, &key, keep_ms) {
                    Ok(0) => {}
                    Ok(files) => tracing::info!(files, "expired backups were removed"),
                    Err(error) => tracing::warn!(%error, "expired backups were not removed"),
                }
            }
            tracing::info!(
                number = manifest.number,
                full = manifest.is_full(),
                bytes = manifest.size_bytes(),
                "the region was backed up"
            );
            Ok(manifest)
        })
        .await
    }
}

/// Writes an audit log entry about the region's backups.
async fn record(node: &Node, action: audit::Action, new: Option<String>, refused: Option<String>) -> io::Result<()> {
    let values = new.map(|new| (None, Some(new)));
    let (tenant, resource) = (Some("platform".to_owned()), Some(format!("backups/{}", node.region.name)));
    let draft = AuditDraft { tenant, resource, values, refused, node: node.place.id, ..AuditDraft::new(action) };
    let recorded = node.record(TenantId::PLATFORM, draft).await;
    recorded.map_err(|problem| io::Error::other(format!("it cannot be recorded: {problem}")))
}

fn status_of(manifest: &Manifest) -> Status {
    Status {
        number: manifest.number,
        moment_ms: manifest.moment_ms,
        full_ms: manifest.full_ms,
        size_bytes: manifest.size_bytes(),
        failed: None,
    }
}

/// A request for a backup at once.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub(crate) at_ms: u64,
}

/// Returns the time of the last request for a backup; 0 if there was none.
fn asked_ms(node: &Node) -> u64 {
    let asked = node.json_record::<Asked>(machine::control::platform::BACKUPS, &node.region.name);
    asked.ok().flatten().map_or(0, |(_, asked)| asked.at_ms)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error.to_string())))
}
