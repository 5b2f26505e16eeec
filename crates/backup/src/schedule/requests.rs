//! Handles API requests: returns the status of backups, and requests a new one.

use super::plan::BackupPlan;
use super::status::{BackupRequests, BackupStatus, BlobStatus};
use super::{BackupScheduler, chains, maintenance, test_restores};
use crate::types::{BackupChain, BackupClass, Backups, LastBackup, RecordingBackups, RegionBackups};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use futures::future::join_all;
use identity::Action;
use machine::draft::AuditDraft;
use model::TenantId;
use model::cluster::Region;
use replica::problems::internal_problem;
use std::time::Duration;

impl BackupScheduler {
    /// Requests a backup of the region.
    pub async fn request_backup(&self, requester: &Requester, is_full: bool) -> ApiResult<Backups> {
        let resource = format!("backups/{}", self.node.region.name);
        self.node.authorize(requester, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let Some(destination) = self.destination() else {
            return Err(Problem::conflict(
                "the region has no backup destination: add a section [backup] to its settings",
            ));
        };
        let draft =
            AuditDraft { resource: Some(resource), ..self.node.caller_draft(requester, audit::Action::ConfigUpdate) };
        let at_ms = self.node.now_ms();
        let previous = BackupRequests::load(&self.node);
        BackupRequests { at_ms, full_ms: if is_full { at_ms } else { previous.full_ms }, ..previous }
            .store(&self.node, draft)
            .await?;
        destination.backup_requested.notify_one();
        Ok(Backups { requested_ms: Some(at_ms), ..self.backups_view()? })
    }

    pub fn backups_view(&self) -> ApiResult<Backups> {
        let region = self.node.region.name.clone();
        let signer = self.node.audit_key.verifying_key().to_base64();
        let Some(destination) = self.destination() else { return Ok(Backups { region, signer, ..Backups::default() }) };
        let objectives = self.objectives();
        let plan = BackupPlan::for_region(&self.node, &objectives);
        let config = &destination.config;
        let lock = maintenance::load_lock(&self.node);
        let class = |(class, rpo, tenants): &(bia::ContinuityClass, Duration, usize)| BackupClass {
            class: class.number(),
            name: objectives.class_name(*class).to_owned(),
            recovery_point_seconds: rpo.as_secs(),
            tenants: *tenants,
        };
        let unreadable = |error: std::io::Error| internal_problem("the state of backups cannot be read", &error);
        let status = BackupStatus::load(&self.node).map_err(unreadable)?;
        let test_restores =
            destination.zone_key.map(|_| test_restores::last_success(&self.node)).transpose().map_err(unreadable)?;
        let lock_concern = lock.clone().and_then(|lock| match lock {
            Ok(lock) => maintenance::lock_concern(&self.node, config, lock),
            Err(reason) => Some(format!("the object lock cannot be read: {reason}")),
        });
        Ok(Backups {
            region,
            to: Some(config.to.clone()),
            site: config.site.clone(),
            environment: config.environment.map(|environment| format!("{environment:?}").to_lowercase()),
            lock_days: lock.and_then(|lock| Some(lock.ok()??.days)),
            concerns: destination
                .current_concerns(&self.node)
                .into_iter()
                .chain(lock_concern)
                .chain(maintenance::lost_chains_warning(&self.node))
                .collect(),
            signer: destination.signing_key(&self.node).verifying_key().to_base64(),
            every_seconds: plan.interval.as_secs(),
            full_every_days: config.full_every_days,
            keep_days: config.keep_days,
            classes: plan.classes.iter().map(class).collect(),
            last: last_backup(&status),
            failed_ms: status.last_failure.as_ref().map(|(at_ms, _)| *at_ms),
            failed: status.last_failure.map(|(_, reason)| reason),
            requested_ms: None,
            recordings: BlobStatus::load(&self.node).map(|BlobStatus { through, missing, purged, failure }| {
                RecordingBackups { through, missing, purged, failed: failure }
            }),
            test_restores,
            others: Vec::new(),
            chains: Vec::new(),
        })
    }

    /// Returns the schedule of the region's backups, and the last one; on request also those of the other regions.
    pub async fn get_backups(&self, requester: &Requester, with_others: bool) -> ApiResult<Backups> {
        self.node.authorize(requester, Action::ClusterRead, TenantId::PLATFORM, "backups").await?;
        let cluster = self.node.cluster();
        let mut requests = Vec::new();
        for region in &cluster.regions {
            if with_others && region.id != self.node.region.id {
                requests.push(self.fetch_region_status(region));
            }
        }
        let others = join_all(requests).await;
        Ok(Backups { others, ..self.backups_view()? })
    }

    pub(super) async fn list_chains(&self) -> ApiResult<Vec<BackupChain>> {
        let Some(destination) = self.destination() else { return Ok(Vec::new()) };
        let listed =
            destination.with_catalog(&self.node, |catalog| chains::list(&catalog).map_err(std::io::Error::other)).await;
        listed.map_err(|error| Problem::conflict(format!("the destination of the backups cannot be read: {error}")))
    }

    /// Asks all nodes at once, so that a silent region costs one timeout. The most advanced response counts.
    async fn fetch_region_status(&self, region: &Region) -> RegionBackups {
        let requests: Vec<_> = region.nodes.iter().map(|node| BackupStatus::fetch(&self.node, node.id)).collect();
        let status = join_all(requests).await.into_iter().flatten().max_by_key(|status| status.timestamp_ms);
        RegionBackups {
            region: region.name.clone(),
            reported: status.is_some(),
            last: status.as_ref().and_then(last_backup),
            failed: status.and_then(|status| status.last_failure).map(|(_, reason)| reason),
        }
    }
}

fn last_backup(status: &BackupStatus) -> Option<LastBackup> {
    let BackupStatus { number, timestamp_ms: moment_ms, full_ms, size_bytes: bytes, .. } = *status;
    (number > 0).then_some(LastBackup { number, moment_ms, full_ms, bytes })
}
