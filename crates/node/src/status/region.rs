//! The findings about this node's region.

use super::StatusChecker;
use super::finding::{Finding, FindingSet};
use crate::types::StatusLevel::{Critical, Unknown, Warning};
use crate::types::{ClusterStatus, StuckItem};
use api::ApiResult;
use backup::schedule::status::TASK;
use machine::compat::since;
use model::duration::{DAY_MS, MINUTE_MS};
use replica::Node;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(super) const AREAS: [&str; 5] = ["replication", "copies", "backups", "paging", "detection"];
/// The number of leading [`AREAS`] that are about data.
const DATA_AREA_COUNT: usize = 2;
/// The time by which a backup may be late, beyond three intervals.
const BACKUP_DELAY_MS_MAX: u64 = 5 * MINUTE_MS;
/// The time for which a notification or an event may wait.
const WAITING_MS_MAX: u64 = MINUTE_MS;
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(5);
const TEST_RESTORE_DAYS_MAX: u64 = 8;

#[derive(Serialize, Deserialize)]
pub(super) struct CheckRegion;

impl Call for CheckRegion {
    const NAME: &'static str = "status.region";
    const TIMEOUT: Duration = Duration::from_secs(12);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<Finding>;
}

/// Requests the progress of the node that makes the backups, because a task that hangs reports no failure.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadBackupCoverage;

impl Call for ReadBackupCoverage {
    const NAME: &'static str = "status.coverage";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = [u64; 2];
}

/// Returns the time up to which everything is backed up, and the interval of backups, in milliseconds.
pub(super) fn backup_coverage(node: &Node) -> [u64; 2] {
    ["covered_until", "interval"]
        .map(|label| (node.metrics.backup_seconds.with_label_values(&[label]).get() * 1e3) as u64)
}

impl StatusChecker {
    /// Returns whether the backups are far behind their schedule; `None` if their node does not respond.
    async fn are_backups_late(&self, last_ms: u64) -> Option<bool> {
        let node = &*self.node;
        let is_late = |time_ms: u64| time_ms + BACKUP_DELAY_MS_MAX < node.now_ms();
        if !is_late(last_ms) || node.control().feature_version < since::COMPARED_HISTORIES {
            return Some(false);
        }
        let holder = node.home_group().machine.leases().ok()?.get(TASK)?.holder;
        let [covered_ms, interval_ms] = node.call(holder, &ReadBackupCoverage).await.ok()?;
        Some(is_late(covered_ms.max(last_ms) + 3 * interval_ms))
    }

    pub(super) async fn check_region(&self) -> Vec<Finding> {
        let findings = &mut FindingSet::new(Some(&self.node.region.name));
        self.check_data(findings).await;
        // Without a leader, this node's copy of the region's state may be of any age.
        if self.node.home_group().group.has_live_leader() {
            let results =
                [self.check_backups(findings).await, self.check_paging(findings), self.check_detection(findings).await];
            for (area, result) in AREAS[DATA_AREA_COUNT..].iter().zip(results) {
                match result {
                    Ok(ok_text) => findings.ok_if_empty(area, ok_text),
                    Err(problem) => findings.add(Unknown, area, problem, "holdfast cluster status"),
                }
            }
        }
        findings.add_fallback(Unknown, &AREAS, "the region has no leader", "holdfast cluster status");
        std::mem::take(&mut findings.items)
    }

    pub(super) async fn check_data(&self, findings: &mut FindingSet) {
        match self.overview.collect_status().await {
            Ok(status) => {
                let ok_text = self.check_copies(findings, &status).await;
                findings.ok_if_empty("copies", ok_text);
                let ok_text = Self::check_replication(findings, status);
                findings.ok_if_empty("replication", ok_text);
            }
            Err(problem) => {
                findings.add_fallback(
                    Unknown,
                    &AREAS[..DATA_AREA_COUNT],
                    &problem.to_string(),
                    "holdfast cluster status",
                );
            }
        }
    }

    fn check_replication(findings: &mut FindingSet, status: ClusterStatus) -> &'static str {
        let mut cluster_wide = FindingSet::new(None);
        for StuckItem { what, why, .. } in status.stuck {
            let text = format!("{what}: {why}");
            let next_step = "holdfast cluster status";
            match what.split(' ').next() {
                Some("node" | "region") => {
                    cluster_wide.add(Critical, "nodes", text, "read the node's log; holdfast cluster nodes")
                }
                Some("change") => cluster_wide.add(Critical, "changes", text, "holdfast cluster wait"),
                Some("rules") => findings.add(Critical, "detection", text, next_step),
                // Backups and the pipeline are reported in their own areas.
                Some("backups" | "pipeline") => {}
                _ => findings.add(Critical, "replication", text, next_step),
            }
        }
        for link in status.region_links.iter().filter(|link| link.to == status.region && link.state != "live") {
            findings.add(
                Warning,
                "replication",
                format!("the link from {} is {}", link.from, link.state),
                "holdfast cluster status",
            );
        }
        findings.items.append(&mut cluster_wide.items);
        "all groups have leaders, and all links are live"
    }

    async fn check_backups(&self, findings: &mut FindingSet) -> ApiResult<&'static str> {
        let backups = self.overview.backups.backups_view()?;
        let now_ms = self.node.now_ms();
        let mut add = |level, text: &str, next_step| findings.add(level, "backups", text, next_step);
        if backups.to.is_none() {
            add(Warning, "the region is not backed up", "add [backup] to the settings");
            return Ok("");
        }
        let next_step = "holdfast backups status";
        let files = backups.recordings.as_ref();
        backups
            .failed
            .iter()
            .chain(files.and_then(|files| files.failed.as_ref()))
            .for_each(|reason| add(Critical, reason, next_step));
        if let Some((destination, number)) =
            self.overview.backups.destination().zip(backups.last.as_ref().map(|last| last.number))
        {
            let read = destination
                .with_catalog(&self.node, move |catalog| catalog.manifest(number).map_err(std::io::Error::other));
            match tokio::time::timeout(DESTINATION_TIMEOUT, read).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => add(Critical, &format!("the last backup cannot be read: {error}"), next_step),
                Err(_) => add(Unknown, "their destination does not respond", next_step),
            }
        }
        if let Some(last) = backups.last.as_ref().filter(|_| backups.failed.is_none()) {
            match self.are_backups_late(last.moment_ms).await {
                Some(false) => {}
                Some(true) => add(Warning, "the next backup is overdue", next_step),
                None => add(Unknown, "the node that makes them does not respond", next_step),
            }
        }
        backups.concerns.iter().for_each(|warning| add(Warning, warning, next_step));
        if files.is_some_and(|files| files.missing > 0) {
            add(Warning, "they lack the files of some recordings", next_step);
        }
        let start_zone_step = "start the backup zone, or read its output";
        match backups.test_restores.and_then(|tests| tests.succeeded_ms) {
            _ if backups.last.is_none() => add(Warning, "none was made yet", "holdfast backups create"),
            None => add(Warning, "no test restore has succeeded yet", start_zone_step),
            Some(time_ms) if time_ms + TEST_RESTORE_DAYS_MAX * DAY_MS < now_ms => {
                add(
                    Warning,
                    &format!("no test restore has succeeded in {TEST_RESTORE_DAYS_MAX} days"),
                    start_zone_step,
                );
            }
            Some(_) => {}
        }
        Ok("the last backup and a recent test restore have succeeded")
    }

    fn check_paging(&self, findings: &mut FindingSet) -> ApiResult<&'static str> {
        if let Err(reason) = self.incidents.check_escalation()? {
            findings.add(Warning, "paging", reason, "holdfast escalation policy --help");
        }
        for late in self
            .incidents
            .waiting_notifications(None)?
            .iter()
            .filter(|notification| notification.since_ms + WAITING_MS_MAX < self.node.now_ms())
        {
            findings.add(
                Critical,
                "paging",
                format!("the sink {} does not take its notifications", late.sink),
                "holdfast notifications list",
            );
        }
        for sink in self.incidents.rejecting_sinks()? {
            findings.add(
                Critical,
                "paging",
                format!("the sink {sink} has rejected notifications"),
                "holdfast notifications list",
            );
        }
        Ok("each contact has a sink, and no notification is late")
    }

    async fn check_detection(&self, findings: &mut FindingSet) -> ApiResult<&'static str> {
        let status = self.detection.full_status().await?;
        let mut add = |level, text: String| findings.add(level, "detection", text, "holdfast detection status");
        if status.rules.rules == 0 {
            add(Warning, "there are no rules".into());
        }
        for shard in &status.shards {
            if shard.streams.iter().any(|stream| stream.behind_ms > Some(WAITING_MS_MAX)) {
                add(Critical, format!("shard {} is more than a minute behind", shard.shard));
            }
            match shard.report.as_ref().filter(|_| shard.node.is_some()).map(|report| &report.rejected) {
                None => add(Unknown, format!("shard {} has not reported yet", shard.shard)),
                Some(Some(rejected)) => add(Warning, format!("new rules have failed their trial: {}", rejected.why)),
                Some(None) => {}
            }
        }
        Ok("all shards keep up")
    }
}
