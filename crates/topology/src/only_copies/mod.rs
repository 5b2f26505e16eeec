//! Finds the data that has no other copy: on a node, in a region, or of a tenant in the regions that it leaves.
//!
//! Invariant: each step that deletes repeats the check that its plan showed, and a missing response never counts as "no
//! data".
//!
//! | stored | proof of its other copy |
//! |---|---|
//! | records | the members of its group, or the version vectors of the other regions: the stages of each change |
//! | files of recordings and archived events | `files` |
//! | audit logs, reads | in a region as for records, and by `leave::flush`; of a whole region, `backups` |
//! | a node's own archive, buffers, dead letters, notifications, any unknown folder | `holdings` |
//! | the protection by backups | `backups` |

mod backups;
mod check;
mod files;
mod findings;
mod holdings;

pub(crate) use check::OnlyCopyCheck;
pub(crate) use findings::{ACCEPT_LOSS_ADVICE, OnlyCopyFindings, append_accepted_loss, is_loss_accepted};

use model::topology::{ChangeKind, RegionState};
use model::{NodeId, RegionId, Tenant, VersionVector};

impl OnlyCopyCheck<'_> {
    /// Finds the only copies that a change would delete.
    pub async fn check_change(self, change: &ChangeKind) -> OnlyCopyFindings {
        let topology = self.facts.topology;
        match *change {
            ChangeKind::RemoveNode { node, .. } => self.check_node(node).await,
            ChangeKind::Admit(node) => match topology.members.get(&node).and_then(|member| member.replaces) {
                Some(old) => self.check_node(old).await,
                None => self.findings,
            },
            ChangeKind::MoveTenant(tenant, ref target_regions) => match self.facts.control.tenants.get(&tenant) {
                Some(owner) => self.check_tenant(owner, target_regions, &VersionVector::new()).await,
                None => self.findings,
            },
            ChangeKind::RemoveRegion(region) => self.check_region(region).await,
            ChangeKind::ForgetRegion { region, .. } => self.check_lost_region(region).await,
            // They delete only replicas whose group has confirmed its new members.
            ChangeKind::Drain(_) | ChangeKind::Undrain(_) | ChangeKind::Rebalance | ChangeKind::MovePartition(..) => {
                self.findings
            }
            ChangeKind::SetRack(..)
            | ChangeKind::AddGroups(_)
            | ChangeKind::SetHealing(_)
            | ChangeKind::FenceRegion(_)
            | ChangeKind::UnfenceRegion(_) => self.findings,
        }
    }

    async fn check_node(mut self, node: NodeId) -> OnlyCopyFindings {
        if let Some(region) = self.facts.topology.node_region(node) {
            self.check_node_files(node, region).await;
            self.check_node_holdings(node, region).await;
        }
        self.findings
    }

    /// Finds the only copies of a tenant that moves to `target_regions`, which have applied these changes.
    pub async fn check_tenant(
        mut self,
        owner: &Tenant,
        target_regions: &[RegionId],
        changes: &VersionVector,
    ) -> OnlyCopyFindings {
        let leaving: Vec<RegionId> =
            owner.allowed_regions.iter().copied().filter(|id| !target_regions.contains(id)).collect();
        let absent_files = self.check_tenant_files(owner, target_regions, changes, !leaving.is_empty()).await;
        // Probes and drills recreate their data, so their tenants need no backup.
        if ![self.facts.control.probe_tenant, self.facts.control.drill_tenant].contains(&Some(owner.id)) {
            self.check_tenant_backups(owner, &leaving, target_regions, absent_files).await;
        }
        self.findings
    }

    async fn check_region(mut self, region: RegionId) -> OnlyCopyFindings {
        if !matches!(self.facts.topology.regions.get(&region), Some(RegionState::Joining { .. })) {
            self.check_region_holdings(region).await;
            self.check_region_backups(region).await;
        }
        self.findings
    }

    async fn check_lost_region(mut self, region: RegionId) -> OnlyCopyFindings {
        self.check_lost_region_files(region).await;
        self.findings
    }
}
