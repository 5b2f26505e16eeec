//! The state of backups, and requests for one.

use super::plan::Plan;
use super::status::{BlobStatus, Requested, Status};
use super::{Scheduler, upkeep};
use api::ApiResult;
use api::problem::Problem;
use api::types::{BackupClass, Backups, LastBackup, RecordingBackups, Who};
use identity::Action;
use machine::draft::AuditDraft;
use model::TenantId;
use replica::problems::internal;
use std::time::Duration;

impl Scheduler {
    /// Requests a backup of the region.
    pub async fn back_up(&self, who: &Who, is_full: bool) -> ApiResult<Backups> {
        let resource = format!("backups/{}", self.node.region.name);
        self.node.permit(who, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let Some(to) = self.destination() else {
            return Err(Problem::conflict("the region has no backup destination: add a section [backup] to node.toml"));
        };
        let draft = AuditDraft { resource: Some(resource), ..self.node.draft(who, audit::Action::ConfigUpdate) };
        let (at_ms, before) = (self.node.now_ms(), Requested::of(&self.node));
        Requested { at_ms, full_ms: if is_full { at_ms } else { before.full_ms }, ..before }
            .store(&self.node, draft)
            .await?;
        to.requested.notify_one();
        Ok(Backups { requested_ms: Some(at_ms), ..self.backups_view()? })
    }

    fn backups_view(&self) -> ApiResult<Backups> {
        let (region, signer) = (self.node.region.name.clone(), self.node.audit_key.verifying_key().to_base64());
        let Some(to) = self.destination() else { return Ok(Backups { region, signer, ..Backups::default() }) };
        let (plan, config, lock) = (Plan::of(&self.node, &to.bia), &to.config, upkeep::lock(&self.node));
        let class = |(class, point, tenants): &(audit::bia::Class, Duration, usize)| BackupClass {
            class: class.number(),
            name: to.bia.class_name(*class).to_owned(),
            recovery_point_seconds: point.as_secs(),
            tenants: *tenants,
        };
        let Status { number, moment_ms, full_ms, size_bytes: bytes, failed } =
            Status::of(&self.node).map_err(|error| internal("the state of backups cannot be read", &error))?;
        let lock_concern = lock.clone().and_then(|lock| match lock {
            Ok(lock) => config.lock_concern(lock),
            Err(why) => Some(format!("the object lock cannot be read: {why}")),
        });
        Ok(Backups {
            region,
            to: Some(config.to.clone()),
            site: config.site.clone(),
            environment: config.environment.map(|environment| format!("{environment:?}").to_lowercase()),
            lock_days: lock.and_then(|lock| Some(lock.ok()??.days)),
            concerns: to.concerns.iter().cloned().chain(lock_concern).collect(),
            signer,
            every_seconds: plan.every.as_secs(),
            full_every_days: config.full_every_days,
            keep_days: config.keep_days,
            classes: plan.classes.iter().map(class).collect(),
            last: (number > 0).then_some(LastBackup { number, moment_ms, full_ms, bytes }),
            failed_ms: failed.as_ref().map(|(at_ms, _)| *at_ms),
            failed: failed.map(|(_, reason)| reason),
            requested_ms: None,
            recordings: BlobStatus::of(&self.node).map(|BlobStatus { through, missing, purged, failure }| {
                RecordingBackups { through, missing, purged, failed: failure }
            }),
        })
    }

    /// Returns the schedule of the region's backups, and the last one.
    pub async fn backups(&self, who: &Who) -> ApiResult<Backups> {
        self.node.permit(who, Action::ClusterRead, TenantId::PLATFORM, "backups").await?;
        self.backups_view()
    }
}
