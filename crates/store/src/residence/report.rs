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
const WANTED_WAIT: Duration = Duration::from_secs(1);

/// Asks a node that has a tenant's partition for a [`Report`]. It is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Inspect {
    pub tenant: TenantId,
    /// The changes to wait for first.
    pub wanted: VersionVector,
    /// The step to take then, with the epoch of its barrier.
    pub order: Option<(u64, Order)>,
}

/// See [`ResidenceAction`]. New variants go last.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Order {
    Bar { leaves: bool },
    Confirm,
}

impl Call for Inspect {
    const NAME: &'static str = "residence.inspect";
    const CROSSES_REGIONS: bool = true;
    type Response = Report;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub state: State,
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
pub enum State {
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

pub(super) async fn serve(node: Arc<Node>, _: Peer, Inspect { tenant, wanted, order }: Inspect) -> Option<Report> {
    if !node.serves(tenant) {
        return None;
    }
    if !wanted.is_empty() {
        node.wait_for_version(tenant, &wanted, WANTED_WAIT).await;
    }
    let mut ordered = None;
    if let Some((epoch, order)) = order {
        let action = match order {
            Order::Bar { leaves } => ResidenceAction::RaiseBarrier { is_leaving: leaves },
            Order::Confirm => ResidenceAction::Confirm(wanted),
        };
        let command = Command::Residence(ResidenceCommand { tenant, epoch, action });
        if let Ok(Outcome::Residence(ResidenceOutcome::Done(done))) =
            node.propose(node.tenant_group_id(tenant), &command).await
        {
            ordered = Some(done);
        }
    }
    let report = report(&node, tenant, ordered);
    let report = report.inspect_err(|error| tracing::error!(%error, %tenant, "cannot read residence state")).ok();
    report.filter(|_| node.serves(tenant))
}

fn report(node: &Node, tenant: TenantId, ordered: Option<TenantPresence>) -> io::Result<Report> {
    let machine = &node.tenant_group(tenant).machine;
    // Read first, so that the role is not older than the changes: a snapshot raises them and restarts a copy.
    let applied = machine.vector(node.tenant_partition(tenant));
    let presence = match ordered {
        Some(ordered) => ordered,
        None => machine.presence(tenant)?.unwrap_or_default(),
    };
    let state = match presence.role {
        RegionRole::Assumed => State::Unmoved,
        RegionRole::Filling(fill) if fill.next.is_some() => State::Filling { copied_bytes: fill.copied_bytes },
        RegionRole::Filling(_) => State::Filled,
        RegionRole::Serving | RegionRole::Closed => State::Serving,
        RegionRole::Erasing(_) | RegionRole::Withholding(_) => State::Erasing,
        RegionRole::Left => State::Left,
    };
    let epoch = presence.epoch;
    let barrier = (presence.barrier_epoch, presence.barrier_vector);
    Ok(Report { state, epoch, barrier, applied, has_indexes: has_indexes(node, tenant)? })
}

/// Returns whether this region keeps the versions and has built the indexes that the tenant's tables ask for.
pub(super) fn has_indexes(node: &Node, tenant: TenantId) -> io::Result<bool> {
    let control = node.control();
    let machine = &node.tenant_group(tenant).machine;
    let Some(owner) = control.tenants.get(&tenant).filter(|_| !control.is_deleted(tenant)) else { return Ok(true) };
    for table in &owner.tables {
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
pub struct Measure(pub TenantId);

impl Call for Measure {
    const NAME: &'static str = "residence.measure";
    const CROSSES_REGIONS: bool = true;
    type Response = u64;
}

pub(super) async fn measure(node: Arc<Node>, _: Peer, Measure(tenant): Measure) -> Option<u64> {
    node.tenant_group(tenant).machine.estimate_copy_bytes(tenant).ok().filter(|_| node.serves(tenant))
}
