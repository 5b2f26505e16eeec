//! Copies the backup zone's reports of test restores into the audit log and the metrics, and raises an alert when they
//! stop arriving.
//!
//! Invariant: a report is marked as recorded only after its audit log entry is written, so a takeover may record it
//! twice but does not lose it.

use super::audit_log::{audit_draft, write_audit_entry};
use super::destination::Destination;
use super::status::{BackupRequests, BackupStatus};
use crate::test_restore::{TestRestoreOutcome, TestRestoreReport};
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
/// The row with the [`MonitorState`].
const STATE_ROW: &[u8] = b"s";
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The time without a successful test restore after which one is overdue.
const OVERDUE_MS: u64 = 8 * DAY_MS;
/// The number of the newest reports that are looked at and remembered.
const REPORTS_MAX: usize = 1_000;

/// The leased task that reads the reports.
pub struct TestRestoreMonitor {
    pub destination: Arc<Destination>,
    /// The key that the zone signs with.
    pub zone_key: VerifyingKey,
}

/// The state of the task. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct MonitorState {
    /// The reports that are in the audit log. A position would not do, because the zone's clock may go back.
    recorded_reports: BTreeSet<String>,
    /// The time of the last successful restore; 0 before the first.
    last_success_ms: u64,
    /// The duration of that restore.
    restore_ms: u64,
    /// The time at which the next test restore is recorded as overdue.
    due_ms: u64,
}

#[async_trait]
impl LeasedTask for TestRestoreMonitor {
    fn name(&self) -> String {
        TASK.into()
    }

    fn revision(&self) -> u64 {
        self.destination.revision
    }

    async fn run(&self, mut lease: LeaseHandle) -> LeaseLost {
        let node = Arc::clone(&lease.node);
        let mut stored: Option<MonitorState> =
            lease.load_rows(STATE_ROW).await.pop().and_then(|(_, row)| decode(&row).ok());
        loop {
            let now_ms = node.world.clock.wall_ms();
            let mut state =
                stored.clone().unwrap_or(MonitorState { due_ms: now_ms + OVERDUE_MS, ..MonitorState::default() });
            if let Err(error) = self.record_reports(&node, &mut state, now_ms).await {
                tracing::warn!(%error, "the reports of the backup zone were not read");
            }
            let reason = format!("the backup zone has reported no successful restore for {} days", OVERDUE_MS / DAY_MS);
            if now_ms >= state.due_ms
                && write_audit_entry(&node, Action::BackupOverdue, None, Some(reason)).await.is_ok()
            {
                state.due_ms = now_ms + DAY_MS;
            }
            for (label, ms) in [("restored_at", state.last_success_ms), ("restore", state.restore_ms)] {
                node.metrics.backup_seconds.with_label_values(&[label]).set(ms as f64 / 1_000.0);
            }
            let row = (STATE_ROW.to_vec(), Some(encode(&state)));
            if stored.as_ref() != Some(&state) && lease.checkpoint(vec![row], Vec::new()).await.is_err() {
                return LeaseLost;
            }
            stored = Some(state);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl TestRestoreMonitor {
    /// Records the new reports. After a takeover one may be recorded twice.
    async fn record_reports(&self, node: &Arc<Node>, state: &mut MonitorState, now_ms: u64) -> io::Result<()> {
        let names = self
            .destination
            .with_catalog(node, |catalog| {
                TestRestoreReport::list_names(&*catalog.store, &catalog.cluster, &catalog.region)
            })
            .await?;
        let names: BTreeSet<String> = names.into_iter().rev().take(REPORTS_MAX).collect();
        state.recorded_reports.retain(|name| names.contains(name));
        for name in &names - &state.recorded_reports {
            let zone_key = self.zone_key;
            let file = name.clone();
            let report = self
                .destination
                .with_catalog(node, move |catalog| TestRestoreReport::read(&*catalog.store, &file, &zone_key))
                .await?;
            let failure = match report.as_ref().map(|report| &report.outcome) {
                Some(TestRestoreOutcome::Restored { .. }) => None,
                Some(TestRestoreOutcome::Failed(reason)) => {
                    request_full_backup(node, report.as_ref().map_or(0, |report| report.at_ms), now_ms).await?;
                    Some(reason.clone())
                }
                None => Some(format!("{name} is damaged, or not signed by the key in backup.zone")),
            };
            write_audit_entry(
                node,
                Action::BackupRestore,
                report.as_ref().map(serde_json::to_string).transpose()?,
                failure,
            )
            .await?;
            if let Some(TestRestoreReport { at_ms, outcome: TestRestoreOutcome::Restored { restore_ms, .. }, .. }) =
                report
            {
                state.last_success_ms = state.last_success_ms.max(at_ms.min(now_ms));
                state.restore_ms = restore_ms;
                state.due_ms = state.last_success_ms + OVERDUE_MS;
            }
            state.recorded_reports.insert(name);
        }
        Ok(())
    }
}

/// Returns the last successful test restore of this node's region.
pub(super) fn last_success(node: &Node) -> io::Result<TestRestores> {
    let rows = node.home_group().machine.task_rows(TASK, STATE_ROW)?;
    let state =
        rows.first().and_then(|(_, row)| decode::<MonitorState>(row).ok()).filter(|state| state.last_success_ms > 0);
    let view = |state: MonitorState| TestRestores {
        succeeded_ms: Some(state.last_success_ms),
        took_ms: Some(state.restore_ms),
    };
    Ok(state.map(view).unwrap_or_default())
}

/// Requests a full backup after a test restore has failed, so that the next points in time do not depend on what is
/// damaged. One a day at most, because the fault may be the zone's.
async fn request_full_backup(node: &Node, failed_ms: u64, now_ms: u64) -> io::Result<()> {
    let entry = audit_draft(node, Action::ConfigUpdate, Some(r#"{"full":true,"why":"a test restore failed"}"#.into()));
    // Only if no full backup was made since the failure. `healed_ms` is the time of the last such request.
    if failed_ms > BackupStatus::load(node)?.full_ms && now_ms > BackupRequests::load(node).healed_ms + DAY_MS {
        BackupRequests { at_ms: now_ms, full_ms: now_ms, healed_ms: now_ms }
            .store(node, entry)
            .await
            .map_err(io::Error::other)?;
    }
    Ok(())
}
