//! Checks the files of recordings that a change would delete.
//!
//! Invariant: a file that no node finds is given up only by an operator, because it may be only partly damaged, or on a
//! disk that is not mounted.

use super::check::OnlyCopyCheck;
use crate::defects;
use crate::recordings::{backlog_wait, fetch_backlogs, leftover_wait};
use model::topology::ChangeKind;
use model::{NodeId, RegionId, Tenant, TenantId, VersionVector};
use replica::backlog::{self, BacklogScope, RepairBacklog};
use replica::holdings::AbsentFilesRequest;
use std::sync::Arc;

/// The number of absent files whose paths a message lists.
const LISTED_FILES_MAX: usize = 5;

impl OnlyCopyCheck<'_> {
    /// Waits until a running node has handed its files over, or the region has repaired those of an unreachable one.
    pub(super) async fn check_node_files(&mut self, node: NodeId, region: RegionId) {
        let facts = self.facts;
        let mut total = RepairBacklog::default();
        if backlog::tenants_with_blobs(facts.control, region).is_empty() || self.has_defect(defects::LAST_FILES_REMOVED)
        {
            return;
        }
        let is_running = facts.survey.is_reachable(node);
        if is_running {
            self.findings.pending.extend(leftover_wait(self.node, facts, node, true).await);
        }
        for (tenant, tenant_backlog) in fetch_backlogs(self.node, facts, region, BacklogScope::FullScan).await {
            self.await_absent_files(region, tenant, tenant_backlog.absent).await;
            total.add(&tenant_backlog);
        }
        // A node that was not declared dead may have the only copies, and would destroy them when it is back.
        let change = facts.topology.running.as_ref().map(|running| &running.change);
        let may_return = !is_running && matches!(change, Some(ChangeKind::RemoveNode { is_dead: false, .. }));
        let missing = if may_return { total.below_majority } else { total.repairable };
        self.findings.pending.extend(backlog_wait(facts, region, &total, missing));
    }

    /// Waits until the `target_regions` have a majority of copies of each file of these changes. Returns the number of
    /// files that no node has.
    pub(super) async fn check_tenant_files(
        &mut self,
        owner: &Tenant,
        target_regions: &[RegionId],
        changes: &VersionVector,
        leaves_region: bool,
    ) -> u64 {
        // Before the move, only the current regions know its files.
        let facts = self.facts;
        let mut absent_max = 0;
        let regions = if facts.topology.running.is_some() { target_regions } else { &owner.allowed_regions };
        for region in regions {
            let mut by_tenant =
                fetch_backlogs(self.node, facts, *region, BacklogScope::Tenant(owner.id, changes.clone())).await;
            let Some(tenant_backlog) = by_tenant.remove(&owner.id) else { continue };
            self.findings.pending.extend(backlog_wait(facts, *region, &tenant_backlog, tenant_backlog.below_majority));
            absent_max = absent_max.max(tenant_backlog.absent);
            if leaves_region && !self.has_defect(defects::ABSENT_FILES_IGNORED) {
                self.await_absent_files(*region, owner.id, tenant_backlog.absent).await;
            }
        }
        absent_max
    }

    /// Finds the recordings whose rows have arrived from a lost region, and whose files have not.
    pub(super) async fn check_lost_region_files(&mut self, lost: RegionId) {
        let facts = self.facts;
        for region in facts.topology.cluster.regions.iter().map(|region| region.id).collect::<Vec<_>>() {
            if !facts.topology.is_replication_source(region) {
                continue;
            }
            for (tenant, tenant_backlog) in fetch_backlogs(self.node, facts, region, BacklogScope::All).await {
                // Each region has its own archive of events.
                let is_shared = |owner: &&Arc<Tenant>| owner.id != TenantId::PLATFORM && owner.allows_region(lost);
                let Some(owner) = facts.control.tenants.get(&tenant).filter(is_shared) else {
                    continue;
                };
                if tenant_backlog.absent > 0 {
                    let (name, detail) = self.describe_absent_files(region, tenant, tenant_backlog.absent).await;
                    self.findings.add_lost(name, detail);
                }
                if tenant_backlog.is_partial || tenant_backlog.below_majority_since_ms.contains_key(&lost) {
                    let detail = format!("region {} checks and copies their files", facts.topology.region_name(region));
                    self.findings.add_awaited(format!("unchecked recordings of tenant {}", owner.name), detail);
                }
            }
        }
    }

    async fn await_absent_files(&mut self, region: RegionId, tenant: TenantId, count: u64) {
        if count > 0 {
            let (name, detail) = self.describe_absent_files(region, tenant, count).await;
            self.findings.add_awaited(name, detail);
        }
    }

    /// Returns the name and the detail of a loss. The name has a digest of the files, so that an acceptance covers no
    /// others.
    async fn describe_absent_files(&self, region: RegionId, tenant: TenantId, count: u64) -> (String, String) {
        let mut absent = self.call_all(region, &AbsentFilesRequest(tenant)).await.concat();
        absent.sort();
        let digest = blake3::hash(&absent.iter().flat_map(|(id, _)| *id).collect::<Vec<u8>>()).to_hex();
        let paths: Vec<String> = absent.into_iter().take(LISTED_FILES_MAX).map(|(_, path)| path).collect();
        let more = if count > paths.len() as u64 { " and others" } else { "" };
        let files = if count == 1 { "1 file".to_owned() } else { format!("{count} files") };
        let subject = backlog::describe_blobs(self.node, tenant);
        (
            format!("{files} of {subject} (set {digest:.8})"),
            format!("no running node can read {}{more}", paths.join(", ")),
        )
    }
}
