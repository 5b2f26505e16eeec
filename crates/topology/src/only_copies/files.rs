//! Checks the files of recordings that a change would delete.
//!
//! Invariant: a file that no node finds is given up only by an operator, because it may be only partly damaged, or on a
//! disk that is not mounted.

use super::inquiry::Inquiry;
use crate::defects;
use crate::recordings::{arrears, leftovers, reason};
use model::topology::ChangeKind;
use model::{NodeId, RegionId, Tenant, TenantId, VersionVector};
use replica::backlog::{self, BacklogScope, RepairBacklog};
use replica::holdings::AbsentFilesRequest;
use std::sync::Arc;

/// The number of absent files whose paths a message lists.
const NAMED_MAX: usize = 5;

impl Inquiry<'_> {
    /// Waits until a running node has handed its files over, or the region has repaired those of an unreachable one.
    pub(super) async fn files_of_node(&mut self, node: NodeId, region: RegionId) {
        let facts = self.facts;
        let mut sum = RepairBacklog::default();
        if backlog::tenants_with_blobs(facts.control, region).is_empty() || self.has(defects::LAST_FILES_REMOVED) {
            return;
        }
        let is_running = facts.survey.is_reachable(node);
        if is_running {
            self.answer.pending.extend(leftovers(self.node, facts, node, true).await);
        }
        for (tenant, found) in arrears(self.node, facts, region, BacklogScope::FullScan).await {
            self.absent(region, tenant, found.absent).await;
            sum.add(&found);
        }
        // A node that was not declared dead may have the only copies, and would destroy them when it is back.
        let change = facts.topology.running.as_ref().map(|running| &running.change);
        let is_expected = !is_running && matches!(change, Some(ChangeKind::RemoveNode { is_dead: false, .. }));
        let lacking = if is_expected { sum.below_majority } else { sum.repairable };
        self.answer.pending.extend(reason(facts, region, &sum, lacking));
    }

    /// Waits until the `target_regions` have a majority of copies of each file of these changes. Returns the number of
    /// files that no node has.
    pub(super) async fn files_of_tenant(
        &mut self,
        owner: &Tenant,
        to: &[RegionId],
        changes: &VersionVector,
        is_left: bool,
    ) -> u64 {
        // Before the move, only the current regions know its files.
        let facts = self.facts;
        let mut most = 0;
        let regions = if facts.topology.running.is_some() { to } else { &owner.allowed_regions };
        for region in regions {
            let mut all = arrears(self.node, facts, *region, BacklogScope::Tenant(owner.id, changes.clone())).await;
            let Some(found) = all.remove(&owner.id) else { continue };
            self.answer.pending.extend(reason(facts, *region, &found, found.below_majority));
            most = most.max(found.absent);
            if is_left && !self.has(defects::ABSENT_TAKEN_FOR_GONE) {
                self.absent(*region, owner.id, found.absent).await;
            }
        }
        most
    }

    /// Finds the recordings whose rows have arrived from a lost region, and whose files have not.
    pub(super) async fn files_of_lost_region(&mut self, lost: RegionId) {
        let facts = self.facts;
        for region in facts.topology.cluster.regions.iter().map(|region| region.id).collect::<Vec<_>>() {
            if !facts.topology.is_replication_source(region) {
                continue;
            }
            for (tenant, found) in arrears(self.node, facts, region, BacklogScope::All).await {
                // Each region has its own archive of events.
                let is_shared = |owner: &&Arc<Tenant>| owner.id != TenantId::PLATFORM && owner.allows_region(lost);
                let Some(owner) = facts.control.tenants.get(&tenant).filter(is_shared) else {
                    continue;
                };
                if found.absent > 0 {
                    let (name, detail) = self.describe(region, tenant, found.absent).await;
                    self.answer.loses(name, detail);
                }
                if found.is_partial || found.below_majority_since_ms.contains_key(&lost) {
                    let detail = format!("region {} checks and copies their files", facts.topology.region_name(region));
                    self.answer.awaits(format!("unchecked recordings of tenant {}", owner.name), detail);
                }
            }
        }
    }

    async fn absent(&mut self, region: RegionId, tenant: TenantId, count: u64) {
        if count > 0 {
            let (name, detail) = self.describe(region, tenant, count).await;
            self.answer.awaits(name, detail);
        }
    }

    /// Returns the name and the detail of a loss. The name has a digest of the files, so that an acceptance covers no
    /// others.
    async fn describe(&self, region: RegionId, tenant: TenantId, count: u64) -> (String, String) {
        let mut all = self.ask_all(region, &AbsentFilesRequest(tenant)).await.concat();
        all.sort();
        let digest = blake3::hash(&all.iter().flat_map(|(id, _)| *id).collect::<Vec<u8>>()).to_hex();
        let paths: Vec<String> = all.into_iter().take(NAMED_MAX).map(|(_, path)| path).collect();
        let more = if count > paths.len() as u64 { " and others" } else { "" };
        let files = if count == 1 { "1 file".to_owned() } else { format!("{count} files") };
        let what = backlog::describe_blobs(self.node, tenant);
        (format!("{files} of {what} (set {digest:.8})"), format!("no running node can read {}{more}", paths.join(", ")))
    }
}
