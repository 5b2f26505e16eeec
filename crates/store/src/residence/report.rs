//! Reports this region's progress in a tenant's move to any node.
//!
//! Invariant: a report contains none of the tenant's data, not even a key, so it may go to any region.

use machine::command::{Command, Outcome};
use machine::records::index::IndexPhase;
use machine::regions::residence::{RegionRole, ResidenceAction, ResidenceCommand, ResidenceOutcome, TenantPresence};
use model::{TenantId, VersionVector};
use replica::Node;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The time that a region waits for the wanted changes. It then reports what it has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a node that has a tenant's partition for a [`ResidenceReport`]. It is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InspectTenant {
    pub tenant: TenantId,
    /// The changes to wait for first.
    pub wait_for: VersionVector,
    /// The step to take then, with the epoch of its barrier.
    pub step: Option<(u64, CoordinatorStep)>,
}

/// See [`ResidenceAction`]. New variants go last.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum CoordinatorStep {
    RaiseBarrier { is_leaving: bool },
    Confirm,
}

impl Call for InspectTenant {
    const NAME: &'static str = "residence.inspect";
    const CROSSES_REGIONS: bool = true;
    type Response = ResidenceReport;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResidenceReport {
    pub state: ResidenceState,
    /// The epoch in which the region got its role.
    pub epoch: u64,
    /// The epoch of the last barrier, with the changes before it.
    pub barrier: (u64, VersionVector),
    /// The applied changes of the tenant's partition.
    pub applied: VersionVector,
    pub has_indexes: bool,
}

/// New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResidenceState {
    /// No move has involved the region yet. It has the tenant if it is one of the tenant's regions.
    Unmoved,
    Filling {
        copied_bytes: u64,
    },
    /// The copy is complete, and follows the changes.
    Filled,
    Serving,
    Erasing,
    Left,
}

pub(super) async fn handle_inspect(
    node: Arc<Node>,
    _: Peer,
    InspectTenant { tenant, wait_for, step }: InspectTenant,
) -> Option<ResidenceReport> {
    if !node.serves(tenant) {
        return None;
    }
    if !wait_for.is_empty() {
        node.wait_for_version(tenant, &wait_for, CATCH_UP_TIMEOUT).await;
    }
    let mut new_presence = None;
    if let Some((epoch, step)) = step {
        let action = match step {
            CoordinatorStep::RaiseBarrier { is_leaving } => ResidenceAction::RaiseBarrier { is_leaving },
            CoordinatorStep::Confirm => ResidenceAction::Confirm(wait_for),
        };
        let command = Command::Residence(ResidenceCommand { tenant, epoch, action });
        if let Ok(Outcome::Residence(ResidenceOutcome::Done(presence))) =
            node.propose(node.tenant_group_id(tenant), &command).await
        {
            new_presence = Some(presence);
        }
    }
    let report = build_report(&node, tenant, new_presence);
    let report = report.inspect_err(|error| tracing::error!(%error, %tenant, "cannot read residence state")).ok();
    report.filter(|_| node.serves(tenant))
}

fn build_report(node: &Node, tenant: TenantId, new_presence: Option<TenantPresence>) -> io::Result<ResidenceReport> {
    let machine = &node.tenant_group(tenant).machine;
    // Read first, so that the role is not older than the changes: a snapshot raises them and restarts a copy.
    let applied = machine.vector(node.tenant_partition(tenant));
    let presence = match new_presence {
        Some(new_presence) => new_presence,
        None => machine.presence(tenant)?.unwrap_or_default(),
    };
    let state = match presence.role {
        RegionRole::Assumed => ResidenceState::Unmoved,
        RegionRole::Filling(fill) if fill.next.is_some() => ResidenceState::Filling { copied_bytes: fill.copied_bytes },
        RegionRole::Filling(_) => ResidenceState::Filled,
        RegionRole::Serving | RegionRole::Closed => ResidenceState::Serving,
        RegionRole::Erasing(_) | RegionRole::Withholding(_) => ResidenceState::Erasing,
        RegionRole::Left => ResidenceState::Left,
    };
    let epoch = presence.epoch;
    let barrier = (presence.barrier_epoch, presence.barrier_vector);
    Ok(ResidenceReport { state, epoch, barrier, applied, has_indexes: has_indexes(node, tenant)? })
}

/// Returns whether this region keeps the versions and has built the indexes that the tenant's tables ask for.
pub(super) fn has_indexes(node: &Node, tenant: TenantId) -> io::Result<bool> {
    let control = node.control();
    let machine = &node.tenant_group(tenant).machine;
    let Some(tenant_info) = control.tenants.get(&tenant).filter(|_| !control.is_deleted(tenant)) else {
        return Ok(true);
    };
    for table in &tenant_info.tables {
        let Some(details) = control.details(tenant, table.id) else { continue };
        let derived = machine.table_state(tenant, table.id)?;
        let is_ready =
            |id: u16| derived.indexes.iter().any(|state| state.index.id == id && state.phase == IndexPhase::Ready);
        if derived.history_days != control.version_days(tenant, table.id)
            || !details.indexes.iter().all(|index| is_ready(index.id))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Requests the estimated size of a copy of a tenant, in bytes.
#[derive(Serialize, Deserialize)]
pub struct GetTenantSize(pub TenantId);

impl Call for GetTenantSize {
    const NAME: &'static str = "residence.measure";
    const CROSSES_REGIONS: bool = true;
    type Response = u64;
}

pub(super) async fn handle_get_size(node: Arc<Node>, _: Peer, GetTenantSize(tenant): GetTenantSize) -> Option<u64> {
    node.tenant_group(tenant).machine.estimate_copy_bytes(tenant).ok().filter(|_| node.serves(tenant))
}
