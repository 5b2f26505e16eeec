//! Copies the backup zone's reports of test restores into the audit log and the metrics, and raises an alert when they
//! stop arriving.
//!
//! Invariant: a report is marked as recorded only after its audit log entry is written, so a takeover may record it
//! twice but does not lose it.

use super::audit_log::{draft, record};
use super::destination::Destination;
use super::status::{Requested, Status};
use crate::rehearsal::{Outcome, Rehearsal};
use crate::types::TestRestores;
use async_trait::async_trait;
use audit::Action;
use keyring::VerifyingKey;
use model::codec::{decode, encode};
use model::duration::DAY_MS;
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const TASK: &str = "backup/rehearsals";
/// The row with the [`Seen`].
const SEEN: &[u8] = b"s";
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The time without a successful test restore after which one is overdue.
const OVERDUE_MS: u64 = 8 * DAY_MS;
/// The number of the newest reports that are looked at and remembered.
const REPORTS_MAX: usize = 1_000;

/// The leased task that reads the reports.
pub struct Rehearsals {
    pub to: Arc<Destination>,
    /// The key that the zone signs with.
    pub zone: VerifyingKey,
}

/// The state of the task. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    /// The reports that are in the audit log. A position would not do, because the zone's clock may go back.
    names: BTreeSet<String>,
    /// The time of the last successful restore; 0 before the first.
    proven_ms: u64,
    /// The duration of that restore.
    restore_ms: u64,
    /// The time at which the next test restore is recorded as overdue.
    due_ms: u64,
}

#[async_trait]
impl LeasedTask for Rehearsals {
    fn name(&self) -> String {
        TASK.into()
    }

    fn revision(&self) -> u64 {
        self.to.revision
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let mut stored: Option<Seen> = lease.load_rows(SEEN).await.pop().and_then(|(_, row)| decode(&row).ok());
        loop {
            let now_ms = node.world.clock.wall_ms();
            let mut seen = stored.clone().unwrap_or(Seen { due_ms: now_ms + OVERDUE_MS, ..Seen::default() });
            if let Err(error) = self.record_reports(&node, &mut seen, now_ms).await {
                tracing::warn!(%error, "the reports of the backup zone were not read");
            }
            let why = format!("the backup zone has reported no successful restore for {} days", OVERDUE_MS / DAY_MS);
            if now_ms >= seen.due_ms && record(&node, Action::BackupOverdue, None, Some(why)).await.is_ok() {
                seen.due_ms = now_ms + DAY_MS;
            }
            for (what, ms) in [("restored_at", seen.proven_ms), ("restore", seen.restore_ms)] {
                node.metrics.backup_seconds.with_label_values(&[what]).set(ms as f64 / 1_000.0);
            }
            let row = (SEEN.to_vec(), Some(encode(&seen)));
            if stored.as_ref() != Some(&seen) && lease.checkpoint(vec![row], Vec::new()).await.is_err() {
                return LeaseLost;
            }
            stored = Some(seen);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Rehearsals {
    /// Records the new reports. After a takeover one may be recorded twice.
    async fn record_reports(&self, node: &Arc<Node>, seen: &mut Seen, now_ms: u64) -> io::Result<()> {
        let names = self.to.with(node, |all| Rehearsal::names(&*all.store, &all.cluster, &all.region)).await?;
        let names: BTreeSet<String> = names.into_iter().rev().take(REPORTS_MAX).collect();
        seen.names.retain(|name| names.contains(name));
        for name in &names - &seen.names {
            let zone = self.zone;
            let file = name.clone();
            let report = self.to.with(node, move |all| Rehearsal::read(&*all.store, &file, &zone)).await?;
            let failure = match report.as_ref().map(|report| &report.outcome) {
                Some(Outcome::Restored { .. }) => None,
                Some(Outcome::Failed(why)) => {
                    request_full_backup(node, report.as_ref().map_or(0, |report| report.at_ms), now_ms).await?;
                    Some(why.clone())
                }
                None => Some(format!("{name} is damaged, or not signed by the key in backup.zone")),
            };
            record(node, Action::BackupRestore, report.as_ref().map(serde_json::to_string).transpose()?, failure)
                .await?;
            if let Some(Rehearsal { at_ms, outcome: Outcome::Restored { restore_ms, .. }, .. }) = report {
                seen.proven_ms = seen.proven_ms.max(at_ms.min(now_ms));
                seen.restore_ms = restore_ms;
                seen.due_ms = seen.proven_ms + OVERDUE_MS;
            }
            seen.names.insert(name);
        }
        Ok(())
    }
}

/// Returns the last successful test restore of this node's region.
pub(super) fn last_success(node: &Node) -> io::Result<TestRestores> {
    let rows = node.home_group().machine.task_rows(TASK, SEEN)?;
    let seen = rows.first().and_then(|(_, row)| decode::<Seen>(row).ok()).filter(|seen| seen.proven_ms > 0);
    let view = |seen: Seen| TestRestores { succeeded_ms: Some(seen.proven_ms), took_ms: Some(seen.restore_ms) };
    Ok(seen.map(view).unwrap_or_default())
}

/// Requests a full backup after a test restore has failed, so that the next points in time do not depend on what is
/// damaged. One a day at most, because the fault may be the zone's.
async fn request_full_backup(node: &Node, failed_ms: u64, now_ms: u64) -> io::Result<()> {
    let entry = draft(node, Action::ConfigUpdate, Some(r#"{"full":true,"why":"a test restore failed"}"#.into()));
    // Only if no full backup was made since the failure. `healed_ms` is the time of the last such request.
    if failed_ms > Status::of(node)?.full_ms && now_ms > Requested::of(node).healed_ms + DAY_MS {
        Requested { at_ms: now_ms, full_ms: now_ms, healed_ms: now_ms }
            .store(node, entry)
            .await
            .map_err(io::Error::other)?;
    }
    Ok(())
}
