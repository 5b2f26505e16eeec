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

mod answer;
mod backups;
mod files;
mod holdings;
mod inquiry;

pub(crate) use answer::{ADVICE, Answer, accept, is_accepted};
pub(crate) use inquiry::Inquiry;

use model::topology::{ChangeKind, RegionState};
use model::{NodeId, RegionId, Tenant, VersionVector};

impl Inquiry<'_> {
    /// Finds the only copies that a change would delete.
    pub async fn of_change(self, change: &ChangeKind) -> Answer {
        let topology = self.facts.topology;
        match *change {
            ChangeKind::RemoveNode { node, .. } => self.of_node(node).await,
            ChangeKind::Admit(node) => match topology.members.get(&node).and_then(|member| member.replaces) {
                Some(old) => self.of_node(old).await,
                None => self.answer,
            },
            ChangeKind::MoveTenant(tenant, ref to) => match self.facts.control.tenants.get(&tenant) {
                Some(owner) => self.of_tenant(owner, to, &VersionVector::new()).await,
                None => self.answer,
            },
            ChangeKind::RemoveRegion(region) => self.of_region(region).await,
            ChangeKind::ForgetRegion { region, .. } => self.of_lost_region(region).await,
            // They delete only replicas whose group has confirmed its new members.
            ChangeKind::Drain(_) | ChangeKind::Undrain(_) | ChangeKind::Rebalance | ChangeKind::MovePartition(..) => {
                self.answer
            }
            ChangeKind::SetRack(..)
            | ChangeKind::AddGroups(_)
            | ChangeKind::SetHealing(_)
            | ChangeKind::FenceRegion(_)
            | ChangeKind::UnfenceRegion(_) => self.answer,
        }
    }

    async fn of_node(mut self, node: NodeId) -> Answer {
        if let Some(region) = self.facts.topology.node_region(node) {
            self.files_of_node(node, region).await;
            self.holdings_of_node(node, region).await;
        }
        self.answer
    }

    /// Finds the only copies of a tenant that moves to `target_regions`, which have applied these changes.
    pub async fn of_tenant(mut self, owner: &Tenant, to: &[RegionId], changes: &VersionVector) -> Answer {
        let leaving: Vec<RegionId> = owner.allowed_regions.iter().copied().filter(|id| !to.contains(id)).collect();
        let absent_files = self.files_of_tenant(owner, to, changes, !leaving.is_empty()).await;
        // Probes and drills recreate their data, so their tenants need no backup.
        if ![self.facts.control.probe_tenant, self.facts.control.drill_tenant].contains(&Some(owner.id)) {
            self.backups_of_tenant(owner, &leaving, to, absent_files).await;
        }
        self.answer
    }

    async fn of_region(mut self, region: RegionId) -> Answer {
        if !matches!(self.facts.topology.regions.get(&region), Some(RegionState::Joining { .. })) {
            self.holdings_of_region(region).await;
            self.backups_of_region(region).await;
        }
        self.answer
    }

    async fn of_lost_region(mut self, region: RegionId) -> Answer {
        self.files_of_lost_region(region).await;
        self.answer
    }
}
