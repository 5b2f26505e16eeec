//! Checks that a change does not take away the protection by backups.
//!
//! Invariant: a copy that was backed up is deleted only once its replacement is backed up too, or an operator has
//! accepted the loss.

use super::answer::is_accepted;
use super::inquiry::Inquiry;
use model::{RegionId, Tenant, TenantId};
use replica::holdings::{BackupState, FinalBackupRequest};

impl Inquiry<'_> {
    /// Requires a backup of the tenant in one of the `target_regions`, except for the `absent_files` that no node has.
    pub(super) async fn backups_of_tenant(
        &mut self,
        owner: &Tenant,
        leaving: &[RegionId],
        to: &[RegionId],
        absent_files: u64,
    ) {
        if self.first_backed_up(leaving).await.is_none() || self.has(crate::defects::MOVED_WITHOUT_BACKUP) {
            return;
        }
        let mut heirs = to.to_vec();
        let name = format!("the backups of tenant {}", owner.name);
        heirs.sort_by_key(|region| owner.allows_region(*region));
        let Some(heir) = self.first_backed_up(&heirs).await else {
            return self.answer.loses(name, "none of its coming regions has a section [backup]".into());
        };
        // After the barrier, the next backup of a region that stays is a full one, and writes cannot wait for that.
        let moving = self.facts.topology.residences.get(&owner.id).and_then(|residence| residence.moving.as_ref());
        if !owner.allows_region(heir) || moving.is_none_or(|moving| moving.barrier.is_none()) {
            self.back_up(heir, name, owner.id, absent_files).await;
        }
    }

    /// Requires a last backup of a region, because no other region has its audit logs and its archive.
    pub(super) async fn backups_of_region(&mut self, region: RegionId) {
        let name = format!("the audit logs and events of region {}", self.facts.topology.region_name(region));
        match self.region_has(region, |holdings| holdings.has_backups).await {
            Some(true) => self.back_up(region, name, TenantId::PLATFORM, 0).await,
            Some(false) => self
                .answer
                .loses(name, "it has no section [backup]; add one, or export them and then accept the loss".into()),
            None => {}
        }
    }

    /// Requests backups of the regions of a move, and returns a reason to wait for each that is still running. A failed
    /// backup does not block: it shows in the status, and leaves a gap.
    pub async fn close_gaps(&self, tenant: TenantId, regions: Vec<RegionId>) -> Vec<String> {
        let topology = self.facts.topology;
        let mut waiting = Vec::new();
        for region in regions.into_iter().filter(|_| !self.has(crate::defects::MOVED_WITHOUT_BACKUP)) {
            let request = FinalBackupRequest { epoch: topology.epoch, tenant };
            let members = Vec::from_iter(self.facts.reachable(region));
            // Without a majority no node can take the backups over.
            let is_led = self.facts.survey.leader(topology, region, self.node.home_group_id()).is_some();
            if is_led && request.is_pending(self.node, &members).await {
                waiting.push(format!("region {} makes a backup", topology.region_name(region)));
            }
        }
        waiting
    }

    async fn first_backed_up(&mut self, regions: &[RegionId]) -> Option<RegionId> {
        for region in regions {
            if self.region_has(*region, |holdings| holdings.has_backups).await == Some(true) {
                return Some(*region);
            }
        }
        None
    }

    /// Requests a backup of a region and waits for it. It does so only once nothing else is awaited, which an earlier
    /// backup would lack.
    async fn back_up(&mut self, region: RegionId, name: String, tenant: TenantId, absent_files: u64) {
        let topology = self.facts.topology;
        let region_name = self.facts.topology.region_name(region);
        let is_given_up = topology.running.as_ref().is_some_and(|running| is_accepted(&running.title, &name));
        if !self.is_for_step || is_given_up || !self.answer.waits(topology).is_empty() {
            return;
        }
        let detail = match self.ask_all(region, &FinalBackupRequest { epoch: topology.epoch, tenant }).await.pop() {
            Some(BackupState::Done { missing_files }) if missing_files <= absent_files => return,
            Some(BackupState::Running) => {
                return self.answer.pending.push(format!("region {region_name} makes a backup"));
            }
            Some(BackupState::Done { missing_files }) => {
                format!("the backups of {region_name} lack {missing_files} files of recordings")
            }
            Some(BackupState::Failed(reason)) => format!("the backup of {region_name} has failed: {reason}"),
            None => format!("no node of {region_name} makes backups now"),
        };
        self.answer.awaits(name, detail);
    }
}
