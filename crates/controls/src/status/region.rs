//! The observations of a region: its groups, replication, backups, detection and incidents.
//!
//! Tenants read them, so they have no paths, addresses or names of people. A finding is stored again when its text
//! changes, so it has no number that changes often.

use super::Assessor;
use super::groups::{self, GroupHealth};
use super::outcome::format_day;
use api::ApiResult;
use backup::Catalog;
use backup::schedule::destination::Destination;
use backup::schedule::status::BackupStatus;
use backup::test_restore::{TestRestoreOutcome, TestRestoreReport};
use model::GroupId;
use model::duration::{DAY_MS, HOUR_MS, MINUTE_MS};
use replica::Node;
use replica::problems::internal_problem;
use siem::incidents::readiness::SILENCED_OBSERVATION;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

/// The text of a passed (`Ok`) or a failed (`Err`) observation.
type ObservationResult = Result<String, String>;

/// The facts that are read from the destination of backups.
#[derive(Clone)]
struct DestinationFindings {
    encryption: ObservationResult,
    /// The backup zone's last report, or the reason why there is none.
    zone_report: Result<TestRestoreReport, String>,
}

/// The age of a change that another region lacks, or that detection has not read, from which either is behind.
const REPLICATION_LAG_MS_MAX: u64 = MINUTE_MS;
const DETECTION_LAG_MS_MAX: u64 = 5 * MINUTE_MS;
/// The maximum age of the last backup while attempts fail.
const FAILING_BACKUP_AGE_MS_MAX: u64 = 5 * MINUTE_MS;
/// The maximum age of the last backup. Observations are written every hour, and the longest interval is an hour.
const BACKUP_AGE_MS_MAX: u64 = 3 * HOUR_MS;
/// The maximum age of a test restore, after which `backup.overdue` is written too.
const RESTORE_AGE_MS_MAX: u64 = 8 * DAY_MS;
/// The longest wait for the destination of backups.
const DESTINATION_TIMEOUT: Duration = Duration::from_secs(15);
const AGE_HEADER: &[u8] = b"age-encryption.org/v1\n";
const NO_BACKUPS: &str = "the region has no destination for backups";

impl Assessor {
    pub(super) async fn observe_region(&self) -> ApiResult<()> {
        let configured = self.backups.destination();
        let node = &*self.node;
        let destination = configured.as_ref();
        let status = BackupStatus::load(node)
            .map_err(|error| internal_problem("the state of backups cannot be read", &error))?;
        let now_ms = node.world.clock.wall_ms();
        let configured = destination.ok_or_else(|| NO_BACKUPS.to_owned());
        let overdue = self.incidents.overdue_reports(now_ms).await?;
        let detection = self.check_detection().await?;
        let groups = groups::collect_health(node).await;
        let backups = match destination {
            Some(destination) => read_destination(node, destination, status.number).await,
            None => Err(NO_BACKUPS.to_owned()),
        };
        let report = backups.clone().and_then(|findings| findings.zone_report);
        let is_shadowed = self.detection.full_status().await.is_ok_and(|detection_status| {
            detection_status.shards.iter().flat_map(|item| &item.report).any(|item| item.phase == "shadow")
        });
        let (rules, silenced) = self.incidents.check_rules(is_shadowed).await?;
        let observations = [
            ("quorum", check_quorum(node, &groups)),
            ("replication", check_replication(node, &groups)),
            ("detection", detection),
            ("detection-rules", rules),
            (SILENCED_OBSERVATION, Ok(silenced)),
            ("escalation", self.incidents.check_paging().await?),
            ("reporting-deadlines", check_deadlines(overdue)),
            ("backup-schedule", backups.clone().and_then(|_| check_backup_schedule(&status, now_ms))),
            ("backup-destination", configured.clone().and_then(|destination| check_destination(node, destination))),
            ("backup-lock", configured.clone().and_then(|destination| check_object_lock(node, destination))),
            ("backup-site", configured.and_then(|destination| check_zone_site(destination, report.clone()?))),
            ("backup-zone", report.clone().and_then(|report| check_zone_machine(node, report))),
            ("backup-encryption", backups.clone().and_then(|findings| findings.encryption)),
            ("test-restore", report.and_then(|report| check_test_restore(report, now_ms))),
        ];
        for (name, finding) in observations {
            node.store_observation(name, &node.region.name, finding).await?;
        }
        Ok(())
    }

    async fn check_detection(&self) -> ApiResult<ObservationResult> {
        let shards = match self.detection.full_status().await {
            Err(api::Problem::Unavailable { .. }) => return Ok(Err("an audit log cannot be reached".into())),
            status => status?.shards,
        };
        let has_rules = shards.iter().filter_map(|shard| shard.report.as_ref()).any(|report| report.rules > 0);
        let lag_ms = shards.iter().flat_map(|shard| &shard.streams).filter_map(|stream| stream.behind_ms).max();
        Ok(if !has_rules || shards.iter().any(|shard| shard.report.is_none()) {
            Err("detection does not run, or has no rules".into())
        } else if lag_ms.is_some_and(|lag_ms| lag_ms > DETECTION_LAG_MS_MAX) {
            Err("detection is more than five minutes behind".into())
        } else {
            Ok("all shards of detection run, and are less than five minutes behind".into())
        })
    }
}

fn check_quorum(node: &Node, groups: &[(GroupId, Option<GroupHealth>)]) -> ObservationResult {
    let data = groups.iter().map(|(group, health)| (*group, health.as_ref().is_some_and(|health| health.has_leader)));
    match data.chain([(GroupId::CONTROL, node.control.group.has_live_leader())]).find(|(_, has_leader)| !has_leader) {
        Some((group, _)) => Err(format!("the group {} has no leader with a majority", group.name())),
        None => Ok(format!("each group has a leader with a majority; nodes: {}", node.region_nodes().len())),
    }
}

fn check_replication(node: &Node, groups: &[(GroupId, Option<GroupHealth>)]) -> ObservationResult {
    if let Some((group, _)) = groups.iter().find(|(_, health)| health.is_none()) {
        return Err(format!("no node that holds the group {} responds", group.name()));
    }
    let mut exposures = groups.iter().filter_map(|(_, health)| health.as_ref()).flat_map(|health| &health.exposed_ms);
    match exposures.find(|(_, age_ms)| *age_ms > REPLICATION_LAG_MS_MAX) {
        Some((region, _)) => Err(format!("{} lacks changes that are older than a minute", node.region_name(*region))),
        None if node.serving_regions().len() < 2 => Err("the cluster has only one region".into()),
        None => Ok("the other regions have confirmed all changes that are older than a minute".into()),
    }
}

fn check_deadlines(overdue: usize) -> ObservationResult {
    match overdue {
        0 => Ok("no report of a breach is overdue".into()),
        count => Err(format!("overdue reports of breaches: {count}")),
    }
}

fn check_backup_schedule(status: &BackupStatus, now_ms: u64) -> ObservationResult {
    let age_ms = now_ms.saturating_sub(status.timestamp_ms);
    if status.number == 0 {
        Err("no backup has been made".into())
    } else if age_ms > BACKUP_AGE_MS_MAX || (status.last_failure.is_some() && age_ms > FAILING_BACKUP_AGE_MS_MAX) {
        Err(format!("backups have stopped; the last one is of {}", format_day(status.timestamp_ms)))
    } else {
        Ok(format!("backups follow their schedule; the last full one is of {}", format_day(status.full_ms)))
    }
}

fn check_destination(node: &Node, destination: &Destination) -> ObservationResult {
    let concerns = destination.current_concerns(node);
    match concerns.is_empty() {
        true => Ok("the destination is not on the data's disk or at its site, and no connection lacks TLS".into()),
        false => Err(concerns.join("; ")),
    }
}

fn check_object_lock(node: &Node, destination: &Destination) -> ObservationResult {
    let lock = backup::schedule::maintenance::load_lock(node)
        .and_then(Result::ok)
        .ok_or("the object lock has not been read")?;
    backup::schedule::maintenance::lock_concern(node, &destination.config, lock)
        .map_or_else(|| Ok("nobody can delete a backup while it is needed".into()), Err)
}

fn check_zone_site(destination: &Destination, report: TestRestoreReport) -> ObservationResult {
    let site = report.zone.site.ok_or("the backup zone does not state its site")?;
    match destination.config.site.as_ref().or(destination.config.recipient.as_ref()) == Some(&site) {
        true => Ok(format!("the backup zone has signed that it restored them at {site}")),
        false => Err(format!("the backup zone is at {site}, which is not the site of the destination")),
    }
}

fn check_zone_machine(node: &Node, report: TestRestoreReport) -> ObservationResult {
    let machine = report.zone.machine.ok_or("the backup zone does not state its machine")?;
    match backup::test_restore::machine_id().as_ref() == Some(&machine)
        || crate::continuity::machine_has_node(node, &machine)
    {
        true => Err("the backup zone runs on the machine of a node".into()),
        false => Ok("the backup zone has a machine of its own".into()),
    }
}

/// Checks the encryption of a backup and reads the zone's last report. Fails if the destination cannot be read.
async fn read_destination(
    node: &Node,
    destination: &Arc<Destination>,
    number: u64,
) -> Result<DestinationFindings, String> {
    let zone = destination.zone_key;
    let read = move |catalog: Catalog| -> io::Result<_> {
        let restore =
            match (zone, TestRestoreReport::list_names(&*catalog.store, &catalog.cluster, &catalog.region)?.pop()) {
                (None, _) => Err("backup.zone names no backup zone".to_owned()),
                (Some(_), None) => Err("the backup zone has reported no test restore".to_owned()),
                (Some(zone), Some(name)) => TestRestoreReport::read(&*catalog.store, &name, &zone)?
                    .ok_or("the latest report is damaged, or not signed by the backup zone".to_owned()),
            };
        Ok(DestinationFindings { encryption: check_encryption(&catalog, number)?, zone_report: restore })
    };
    // Tries twice, so that one failed request does not break a measure.
    for _ in 0..2 {
        match tokio::time::timeout(DESTINATION_TIMEOUT, destination.with_catalog(node, read))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
        {
            Ok(findings) => return Ok(findings),
            Err(error) => tracing::warn!(%error, "the backups cannot be read at their destination"),
        }
    }
    Err("the last backup cannot be read at its destination".into())
}

/// Reads the header of each file of a backup, and of the full one that it rests on.
fn check_encryption(catalog: &Catalog, number: u64) -> io::Result<ObservationResult> {
    if number == 0 {
        return Ok(Err("no backup has been made".into()));
    }
    let manifest = catalog.manifest(number).map_err(io::Error::other)?;
    let full = (!manifest.is_full()).then(|| catalog.manifest(manifest.full)).transpose().map_err(io::Error::other)?;
    // The lists of blobs are plain: they have only random names, sizes and hashes of encrypted files.
    let segments = full.iter().chain([&manifest]).flat_map(backup::Manifest::segments);
    for segment in segments.filter(|segment| !segment.file.ends_with(".list")) {
        let mut header = Vec::new();
        catalog.store.open(&segment.file, None)?.take(AGE_HEADER.len() as u64).read_to_end(&mut header)?;
        if header != AGE_HEADER {
            return Ok(Err("a file of the last backup is not encrypted with age".into()));
        }
    }
    Ok(Ok("each file of the last backup is encrypted with age, for a public key".into()))
}

fn check_test_restore(report: TestRestoreReport, now_ms: u64) -> ObservationResult {
    let day = format_day(report.at_ms);
    let is_old = now_ms > report.at_ms.saturating_add(RESTORE_AGE_MS_MAX);
    match report.outcome {
        TestRestoreOutcome::Failed(_) => Err(format!("the test restore of {day} has failed")),
        TestRestoreOutcome::Restored { .. } if is_old => Err(format!("the last test restore is of {day}")),
        TestRestoreOutcome::Restored { number, files, restore_ms, .. } => {
            Ok(format!("on {day} the zone checked {files} files, and restored backup {number} in {restore_ms} ms"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_check_fails_for_missing_failing_or_stale_backups() {
        let healthy = BackupStatus { number: 1, timestamp_ms: DAY_MS, ..BackupStatus::default() };
        let failing = BackupStatus { last_failure: Some((DAY_MS, "full".into())), ..healthy.clone() };
        assert!(check_backup_schedule(&BackupStatus::default(), 0).is_err());
        assert!(
            check_backup_schedule(&healthy, DAY_MS + HOUR_MS).is_ok()
                && check_backup_schedule(&healthy, 2 * DAY_MS).is_err()
        );
        assert!(
            check_backup_schedule(&failing, DAY_MS + MINUTE_MS).is_ok()
                && check_backup_schedule(&failing, DAY_MS + HOUR_MS).is_err()
        );
    }

    #[test]
    fn backup_compliance_check_requires_recent_successful_test_restore() {
        let report = |outcome| TestRestoreReport {
            cluster: "main".into(),
            region: "eu".into(),
            at_ms: 0,
            outcome,
            zone: Default::default(),
        };
        let restored =
            TestRestoreOutcome::Restored { number: 4, manifest_blake3: String::new(), files: 9, restore_ms: 70 };
        assert_eq!(
            check_test_restore(report(restored.clone()), DAY_MS).unwrap(),
            "on 1970-01-01 the zone checked 9 files, and restored backup 4 in 70 ms"
        );
        assert!(check_test_restore(report(restored), 9 * DAY_MS).is_err());
        assert!(check_test_restore(report(TestRestoreOutcome::Failed("damaged".into())), 0).is_err());
    }
}
