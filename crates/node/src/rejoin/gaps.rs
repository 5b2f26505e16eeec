//! Closes the gaps of a region that has lost its disks, as it gets its tables back from the other regions.
//!
//! Invariant: unless the region no longer needs the tenant, a gap is closed only after this region has applied every
//! change that the complete copies in the responding regions reported.

use futures::{StreamExt as _, stream};
use machine::control::gaps::{GapChange, TableGap, TableSet};
use machine::control::{ControlCommand, ControlState};
use machine::draft::AuditDraft;
use model::{TableId, Tenant, TenantId, VersionVector};
use replica::Node;
use std::sync::Arc;
use std::time::Duration;
use store::residence::{InspectTenant, ResidenceReport, ResidenceState};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a node that starts its region waits for tables that are on their way.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_TENANTS_MAX: usize = 64;

/// Runs until the region has no gaps. New gaps arise only before the region's nodes start.
pub(crate) async fn run(node: Arc<Node>) {
    let is_outdated = || {
        node.topology()
            .cluster
            .region(node.region.id)
            .is_some_and(|region| node.control().incarnation(region) < node.region.incarnation)
    };
    while is_outdated() || !node.control().gaps_in(node.region.id).is_empty() {
        if node.home_group().group.is_leader() {
            close_filled_gaps(&node).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits briefly for [`run`] to close the gaps that can be filled from the other regions.
pub(crate) async fn wait_filled(node: &Node) {
    let has_recoverable_gap = || {
        let control = node.control();
        control.gaps_in(node.region.id).iter().any(|(tenant, tables)| {
            let is_recoverable = |table: &TableId| {
                let tenant_info = &control.tenants[tenant];
                let has_table = |region| control.gap(region, *tenant, *table) != Some(TableGap::All);
                !control.is_missing_everywhere(tenant_info, *table)
                    && node.other_regions(tenant_info).into_iter().all(has_table)
            };
            tables.iter().any(is_recoverable)
        })
    };
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    while has_recoverable_gap() && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL / 10).await;
    }
}

async fn close_filled_gaps(node: &Node) {
    let control = node.control();
    let region = node.region.id;
    let mut checks = Vec::new();
    for (tenant, tables) in control.gaps_in(region) {
        checks.push(recovered_tables(node, &control, &control.tenants[&tenant], tables));
    }
    let tables = TableSet::from_iter(stream::iter(checks).buffered(CONCURRENT_TENANTS_MAX).concat().await);
    if tables.is_empty() {
        return;
    }
    let draft = AuditDraft {
        resource: Some(format!("regions/{}", node.region.name)),
        values: Some((None, Some(format!("\"has got {} tables back\"", tables.len())))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    };
    let change = GapChange::Filled { region, tables, incarnations: control.incarnations.clone() };
    // The next round retries a failure.
    let _ = node.propose_control(&ControlCommand::Gaps { change, draft }).await;
}

/// Returns those of a tenant's tables that this region has got back, or does not need any more.
async fn recovered_tables(
    node: &Node,
    control: &ControlState,
    tenant_info: &Tenant,
    mut tables: Vec<TableId>,
) -> Vec<(TenantId, TableId)> {
    let tenant = tenant_info.id;
    let local_region = node.region.id;
    let is_destroyed = control.is_destroyed(machine::control::destroy::DiscardedData::Tenant(tenant));
    if is_destroyed || !control.topology.replicates_to(tenant_info, local_region) {
        return tables.into_iter().map(|table| (tenant, table)).collect();
    }
    tables.retain(|table| !control.is_missing_everywhere(tenant_info, *table));
    if tables.is_empty() {
        return Vec::new();
    }
    let group = node.tenant_group_id(tenant);
    let mut request = InspectTenant { tenant, wait_for: VersionVector::new(), step: None };
    let is_complete =
        |report: &ResidenceReport| matches!(report.state, ResidenceState::Unmoved | ResidenceState::Serving);
    let mut changes = VersionVector::new();
    let mut sources = vec![local_region];
    let mut has_all_sources = true;
    for region in
        node.other_regions(tenant_info).into_iter().filter(|region| control.topology.is_replication_source(*region))
    {
        let report = node.call_region(region, group, &request).await;
        // A complete copy may have changes that were lost here, and is about to serve. A partial one takes no writes.
        has_all_sources &= report.as_ref().is_some_and(|report| report.state != ResidenceState::Filled);
        if let Some(report) = report.filter(is_complete) {
            changes.join(&report.applied);
            sources.push(region);
        }
    }
    request.wait_for = changes;
    let local_report = node.call_holder(group, &request).await;
    // Backups from before the tenant moved here have its changes without their content. In that case only a new copy
    // closes the gap.
    let needs_copy =
        control.topology.residences.get(&tenant).is_some_and(|residence| residence.added.contains(&local_region))
            && tables.iter().any(|table| control.gap(local_region, tenant, *table) == Some(TableGap::All));
    let has_copy = |local_report: &ResidenceReport| match tenant_info.allows_region(local_region) {
        true if needs_copy => local_report.state == ResidenceState::Serving,
        true => is_complete(local_report),
        // A region that was copying the tenant for a move restarts that copy.
        false => matches!(local_report.state, ResidenceState::Filled | ResidenceState::Serving),
    };
    if !local_report.is_ok_and(|local_report| has_copy(&local_report) && local_report.applied.covers(&request.wait_for))
    {
        return Vec::new();
    }
    let has_locks = recordings::lifecycle::relock::reapply_locks(node, tenant).await.is_ok();
    let is_recovered = |table: &TableId| {
        sources.iter().any(|region| control.gap(*region, tenant, *table) != Some(TableGap::All))
            && (has_all_sources && has_locks || !control.needs_latest_changes(tenant, *table))
    };
    tables.into_iter().filter(is_recovered).map(|table| (tenant, table)).collect()
}
