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

const PAUSE: Duration = Duration::from_millis(500);
/// The time for which a node that starts its region waits for tables that are on their way.
const START_WAIT: Duration = Duration::from_secs(10);
const TENANTS_AT_ONCE: usize = 64;

/// Runs until the region has no gaps. It gets new ones only before its nodes start.
pub(crate) async fn run(node: Arc<Node>) {
    let is_outdated = || {
        node.topology()
            .cluster
            .region(node.region.id)
            .is_some_and(|own| node.control().incarnation(own) < node.region.incarnation)
    };
    while is_outdated() || !node.control().gaps_in(node.region.id).is_empty() {
        if node.home_group().group.is_leader() {
            fill(&node).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits briefly for [`run`] to close the gaps that can be filled from the other regions.
pub(crate) async fn await_filled(node: &Node) {
    let is_on_its_way = || {
        let control = node.control();
        control.gaps_in(node.region.id).iter().any(|(tenant, tables)| {
            let is_back = |table: &TableId| {
                let owner = &control.tenants[tenant];
                let is_there = |region| control.gap(region, *tenant, *table) != Some(TableGap::All);
                !control.is_missing_everywhere(owner, *table) && node.other_regions(owner).into_iter().all(is_there)
            };
            tables.iter().any(is_back)
        })
    };
    let until = tokio::time::Instant::now() + START_WAIT;
    while is_on_its_way() && tokio::time::Instant::now() < until {
        tokio::time::sleep(PAUSE / 10).await;
    }
}

async fn fill(node: &Node) {
    let control = node.control();
    let region = node.region.id;
    let mut checks = Vec::new();
    for (tenant, tables) in control.gaps_in(region) {
        checks.push(filled(node, &control, &control.tenants[&tenant], tables));
    }
    let tables = TableSet::from_iter(stream::iter(checks).buffered(TENANTS_AT_ONCE).concat().await);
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
async fn filled(
    node: &Node,
    control: &ControlState,
    owner: &Tenant,
    mut tables: Vec<TableId>,
) -> Vec<(TenantId, TableId)> {
    let tenant = owner.id;
    let here = node.region.id;
    let is_gone = control.is_destroyed(machine::control::destroy::DiscardedData::Tenant(tenant));
    if is_gone || !control.topology.replicates_to(owner, here) {
        return tables.into_iter().map(|table| (tenant, table)).collect();
    }
    tables.retain(|table| !control.is_missing_everywhere(owner, *table));
    if tables.is_empty() {
        return Vec::new();
    }
    let group = node.tenant_group_id(tenant);
    let mut request = InspectTenant { tenant, wait_for: VersionVector::new(), step: None };
    let is_whole = |report: &ResidenceReport| matches!(report.state, ResidenceState::Unmoved | ResidenceState::Serving);
    let mut changes = VersionVector::new();
    let mut sources = vec![here];
    let mut has_all = true;
    for region in node.other_regions(owner).into_iter().filter(|region| control.topology.is_replication_source(*region))
    {
        let report = node.call_region(region, group, &request).await;
        // A complete copy may have changes that were lost here, and is about to serve. A partial one takes no writes.
        has_all &= report.as_ref().is_some_and(|report| report.state != ResidenceState::Filled);
        if let Some(report) = report.filter(is_whole) {
            changes.join(&report.applied);
            sources.push(region);
        }
    }
    request.wait_for = changes;
    let own = node.call_holder(group, &request).await;
    // Backups from before the tenant moved here have its changes without their content, so only a new copy counts then.
    let needs_copy = control.topology.residences.get(&tenant).is_some_and(|residence| residence.added.contains(&here))
        && tables.iter().any(|table| control.gap(here, tenant, *table) == Some(TableGap::All));
    let has_copy = |own: &ResidenceReport| match owner.allows_region(here) {
        true if needs_copy => own.state == ResidenceState::Serving,
        true => is_whole(own),
        // A region that was copying the tenant for a move restarts that copy.
        false => matches!(own.state, ResidenceState::Filled | ResidenceState::Serving),
    };
    if !own.is_ok_and(|own| has_copy(&own) && own.applied.covers(&request.wait_for)) {
        return Vec::new();
    }
    let has_locks = recordings::lifecycle::relock::reapply_locks(node, tenant).await.is_ok();
    let is_back = |table: &TableId| {
        sources.iter().any(|region| control.gap(*region, tenant, *table) != Some(TableGap::All))
            && (has_all && has_locks || !control.needs_latest_changes(tenant, *table))
    };
    tables.into_iter().filter(is_back).map(|table| (tenant, table)).collect()
}
