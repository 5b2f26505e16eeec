//! Checks that a change does not take away the protection by backups.
//!
//! Invariant: a copy that was backed up is deleted only once its replacement is backed up too, or an operator has
//! accepted the loss.

use super::check::OnlyCopyCheck;
use super::findings::is_loss_accepted;
use model::{RegionId, Tenant, TenantId};
use replica::holdings::{BackupState, FinalBackupRequest};

impl OnlyCopyCheck<'_> {
    /// Requires a backup of the tenant in one of the `target_regions`, except for the `absent_files` that no node has.
    pub(super) async fn check_tenant_backups(
        &mut self,
        owner: &Tenant,
        leaving: &[RegionId],
        target_regions: &[RegionId],
        absent_files: u64,
    ) {
        if self.first_with_backups(leaving).await.is_none() || self.has_defect(crate::defects::MOVED_WITHOUT_BACKUP) {
            return;
        }
        let mut successors = target_regions.to_vec();
        let name = format!("the backups of tenant {}", owner.name);
        successors.sort_by_key(|region| owner.allows_region(*region));
        let Some(successor) = self.first_with_backups(&successors).await else {
            return self.findings.add_lost(name, "none of its coming regions has a section [backup]".into());
        };
        // After the barrier, the next backup of a region that stays is a full one, and writes cannot wait for that.
        let moving = self.facts.topology.residences.get(&owner.id).and_then(|residence| residence.moving.as_ref());
        if !owner.allows_region(successor) || moving.is_none_or(|moving| moving.barrier.is_none()) {
            self.require_backup(successor, name, owner.id, absent_files).await;
        }
    }

    /// Requires a last backup of a region, because no other region has its audit logs and its archive.
    pub(super) async fn check_region_backups(&mut self, region: RegionId) {
        let name = format!("the audit logs and events of region {}", self.facts.topology.region_name(region));
        match self.any_node_has(region, |holdings| holdings.has_backups).await {
            Some(true) => self.require_backup(region, name, TenantId::PLATFORM, 0).await,
            Some(false) => self
                .findings
                .add_lost(name, "it has no section [backup]; add one, or export them and then accept the loss".into()),
            None => {}
        }
    }

    /// Requests backups of the regions of a move, and returns a reason to wait for each that is still running. A failed
    /// backup does not block: it shows in the status, and leaves a gap.
    pub async fn request_move_backups(&self, tenant: TenantId, regions: Vec<RegionId>) -> Vec<String> {
        let topology = self.facts.topology;
        let mut waiting = Vec::new();
        for region in regions.into_iter().filter(|_| !self.has_defect(crate::defects::MOVED_WITHOUT_BACKUP)) {
            let request = FinalBackupRequest { epoch: topology.epoch, tenant };
            let members = Vec::from_iter(self.facts.reachable_nodes(region));
            // Without a majority no node can take the backups over.
            let has_leader = self.facts.survey.leader(topology, region, self.node.home_group_id()).is_some();
            if has_leader && request.is_pending(self.node, &members).await {
                waiting.push(format!("region {} makes a backup", topology.region_name(region)));
            }
        }
        waiting
    }

    async fn first_with_backups(&mut self, regions: &[RegionId]) -> Option<RegionId> {
        for region in regions {
            if self.any_node_has(*region, |holdings| holdings.has_backups).await == Some(true) {
                return Some(*region);
            }
        }
        None
    }

    /// Requests a backup of a region and waits for it. The request is made only once the change waits for nothing else,
    /// because an earlier backup would lack the data that is still being copied.
    async fn require_backup(&mut self, region: RegionId, name: String, tenant: TenantId, absent_files: u64) {
        let topology = self.facts.topology;
        let region_name = self.facts.topology.region_name(region);
        let is_waived = topology.running.as_ref().is_some_and(|running| is_loss_accepted(&running.title, &name));
        if !self.is_for_step || is_waived || !self.findings.wait_reasons(topology).is_empty() {
            return;
        }
        let detail = match self.call_all(region, &FinalBackupRequest { epoch: topology.epoch, tenant }).await.pop() {
            Some(BackupState::Done { missing_files }) if missing_files <= absent_files => return,
            Some(BackupState::Running) => {
                return self.findings.pending.push(format!("region {region_name} makes a backup"));
            }
            Some(BackupState::Done { missing_files }) => {
                format!("the backups of {region_name} lack {missing_files} files of recordings")
            }
            Some(BackupState::Failed(reason)) => format!("the backup of {region_name} has failed: {reason}"),
            None => format!("no node of {region_name} makes backups now"),
        };
        self.findings.add_awaited(name, detail);
    }
}
