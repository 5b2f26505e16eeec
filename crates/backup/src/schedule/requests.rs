//! Handles API requests: returns the status of backups, and requests a new one.

use super::plan::Plan;
use super::status::{BlobStatus, Requested, Status};
use super::{Scheduler, chains, rehearsals, upkeep};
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

impl Scheduler {
    /// Requests a backup of the region.
    pub async fn back_up(&self, who: &Requester, is_full: bool) -> ApiResult<Backups> {
        let resource = format!("backups/{}", self.node.region.name);
        self.node.authorize(who, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let Some(to) = self.destination() else {
            return Err(Problem::conflict(
                "the region has no backup destination: add a section [backup] to its settings",
            ));
        };
        let draft = AuditDraft { resource: Some(resource), ..self.node.caller_draft(who, audit::Action::ConfigUpdate) };
        let at_ms = self.node.now_ms();
        let before = Requested::of(&self.node);
        Requested { at_ms, full_ms: if is_full { at_ms } else { before.full_ms }, ..before }
            .store(&self.node, draft)
            .await?;
        to.requested.notify_one();
        Ok(Backups { requested_ms: Some(at_ms), ..self.backups_view()? })
    }

    pub fn backups_view(&self) -> ApiResult<Backups> {
        let region = self.node.region.name.clone();
        let signer = self.node.audit_key.verifying_key().to_base64();
        let Some(to) = self.destination() else { return Ok(Backups { region, signer, ..Backups::default() }) };
        let objectives = self.objectives();
        let plan = Plan::of(&self.node, &objectives);
        let config = &to.config;
        let lock = upkeep::lock(&self.node);
        let class = |(class, point, tenants): &(bia::ContinuityClass, Duration, usize)| BackupClass {
            class: class.number(),
            name: objectives.class_name(*class).to_owned(),
            recovery_point_seconds: point.as_secs(),
            tenants: *tenants,
        };
        let unreadable = |error: std::io::Error| internal_problem("the state of backups cannot be read", &error);
        let status = Status::of(&self.node).map_err(unreadable)?;
        let test_restores = to.zone.map(|_| rehearsals::last_success(&self.node)).transpose().map_err(unreadable)?;
        let lock_concern = lock.clone().and_then(|lock| match lock {
            Ok(lock) => upkeep::lock_concern(&self.node, config, lock),
            Err(reason) => Some(format!("the object lock cannot be read: {reason}")),
        });
        Ok(Backups {
            region,
            to: Some(config.to.clone()),
            site: config.site.clone(),
            environment: config.environment.map(|environment| format!("{environment:?}").to_lowercase()),
            lock_days: lock.and_then(|lock| Some(lock.ok()??.days)),
            concerns: to
                .present_concerns(&self.node)
                .into_iter()
                .chain(lock_concern)
                .chain(upkeep::lost(&self.node))
                .collect(),
            signer: to.signing_key(&self.node).verifying_key().to_base64(),
            every_seconds: plan.every.as_secs(),
            full_every_days: config.full_every_days,
            keep_days: config.keep_days,
            classes: plan.classes.iter().map(class).collect(),
            last: last_backup(&status),
            failed_ms: status.failed.as_ref().map(|(at_ms, _)| *at_ms),
            failed: status.failed.map(|(_, reason)| reason),
            requested_ms: None,
            recordings: BlobStatus::of(&self.node).map(|BlobStatus { through, missing, purged, failure }| {
                RecordingBackups { through, missing, purged, failed: failure }
            }),
            test_restores,
            others: Vec::new(),
            chains: Vec::new(),
        })
    }

    /// Returns the schedule of the region's backups, and the last one; on request also those of the other regions.
    pub async fn backups(&self, who: &Requester, with_others: bool) -> ApiResult<Backups> {
        self.node.authorize(who, Action::ClusterRead, TenantId::PLATFORM, "backups").await?;
        let cluster = self.node.cluster();
        let mut asked = Vec::new();
        for region in &cluster.regions {
            if with_others && region.id != self.node.region.id {
                asked.push(self.ask_region(region));
            }
        }
        let others = join_all(asked).await;
        Ok(Backups { others, ..self.backups_view()? })
    }

    pub(super) async fn chains(&self) -> ApiResult<Vec<BackupChain>> {
        let Some(to) = self.destination() else { return Ok(Vec::new()) };
        let listed = to.with(&self.node, |all| chains::list(&all).map_err(std::io::Error::other)).await;
        listed.map_err(|error| Problem::conflict(format!("the destination of the backups cannot be read: {error}")))
    }

    /// Asks all nodes at once, so that a silent region costs one timeout. The most advanced response counts.
    async fn ask_region(&self, region: &Region) -> RegionBackups {
        let asked: Vec<_> = region.nodes.iter().map(|node| Status::ask(&self.node, node.id)).collect();
        let status = join_all(asked).await.into_iter().flatten().max_by_key(|status| status.moment_ms);
        RegionBackups {
            region: region.name.clone(),
            reported: status.is_some(),
            last: status.as_ref().and_then(last_backup),
            failed: status.and_then(|status| status.failed).map(|(_, reason)| reason),
        }
    }
}

fn last_backup(status: &Status) -> Option<LastBackup> {
    let Status { number, moment_ms, full_ms, size_bytes: bytes, .. } = *status;
    (number > 0).then_some(LastBackup { number, moment_ms, full_ms, bytes })
}
