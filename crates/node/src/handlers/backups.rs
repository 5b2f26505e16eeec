//! The state of backups, and requests for one.

use crate::driver::backup::plan::Plan;
use crate::driver::backup::{Asked, Status, upkeep};
use crate::driver::report::Heard;
use crate::node::Node;
use crate::problems::internal;
use api::core::Answer;
use api::problem::Problem;
use api::types::{BackupClass, Backups, Caller, LastBackup, Stuck};
use futures::future::join_all;
use identity::{Action, Session};
use machine::draft::AuditDraft;
use model::cluster::Region;
use model::{NodeId, TenantId};
use std::collections::BTreeMap;
use std::time::Duration;

impl Node {
    /// See [`api::core::Cluster::back_up`].
    pub(super) async fn request_backup(&self, caller: &Caller, session: &Session, is_full: bool) -> Answer<Backups> {
        let resource = format!("backups/{}", self.region.name);
        self.permit(caller, session, Action::ClusterManage, TenantId::PLATFORM, &resource).await?;
        let Some(to) = self.backup.get() else {
            return Err(Problem::conflict("the region has no place for backups: add a section [backup] to node.toml"));
        };
        let draft = AuditDraft { resource: Some(resource), ..self.draft(caller, session, audit::Action::ConfigUpdate) };
        let (at_ms, before) = (self.now_ms(), Asked::of(self));
        Asked { at_ms, full_ms: if is_full { at_ms } else { before.full_ms }, ..before }.keep(self, draft).await?;
        to.requested.notify_one();
        Ok(Backups { requested_ms: Some(at_ms), ..self.backups_view()? })
    }

    pub(super) fn backups_view(&self) -> Answer<Backups> {
        let (region, signer) = (self.region.name.clone(), self.audit_key.verifying_key().to_base64());
        let Some(to) = self.backup.get() else { return Ok(Backups { region, signer, ..Backups::default() }) };
        let (plan, config, lock) = (Plan::of(self, &to.bia), &to.config, upkeep::lock(self));
        let class = |(class, point, tenants): &(audit::bia::Class, Duration, usize)| BackupClass {
            class: class.number(),
            name: to.bia.class_name(*class).to_owned(),
            recovery_point_seconds: point.as_secs(),
            tenants: *tenants,
        };
        let Status { number, moment_ms, full_ms, size_bytes: bytes, failed } =
            Status::of(self).map_err(|error| internal("the state of backups cannot be read", &error))?;
        let of_lock = lock.clone().and_then(|lock| match lock {
            Ok(lock) => config.lock_concern(lock),
            Err(why) => Some(format!("the object lock cannot be read: {why}")),
        });
        Ok(Backups {
            region,
            to: Some(config.to.clone()),
            site: config.site.clone(),
            environment: config.environment.map(|environment| format!("{environment:?}").to_lowercase()),
            lock_days: lock.and_then(|lock| Some(lock.ok()??.days)),
            concerns: to.concerns.iter().cloned().chain(of_lock).collect(),
            signer,
            every_seconds: plan.every.as_secs(),
            full_every_days: config.full_every_days,
            keep_days: config.keep_days,
            classes: plan.classes.iter().map(class).collect(),
            last: (number > 0).then_some(LastBackup { number, moment_ms, full_ms, bytes }),
            failed_ms: failed.as_ref().map(|(at_ms, _)| *at_ms),
            failed: failed.map(|(_, reason)| reason),
            requested_ms: None,
        })
    }

    /// Reports the regions whose latest attempt at a backup has failed.
    pub(super) async fn stuck_backups(&self, heard: &BTreeMap<NodeId, Heard>) -> Vec<Stuck> {
        let stuck = async |region: &Region| {
            let is_ready =
                |id: &NodeId| matches!(heard.get(id), Some(Heard::Says(report)) if report.not_ready.is_none());
            let status = match region.id == self.region.id {
                true => Status::of(self).ok().filter(|_| self.backup.get().is_some())?,
                false => Status::ask(self, region.nodes.iter().map(|node| node.id).find(is_ready)?).await?,
            };
            let since_ms = (status.number > 0).then_some(status.moment_ms);
            Some(Stuck { what: format!("backups of region {}", region.name), why: status.failed?.1, since_ms })
        };
        join_all(self.cluster.regions.iter().map(&stuck)).await.into_iter().flatten().collect()
    }
}
