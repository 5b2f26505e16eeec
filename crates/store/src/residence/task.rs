//! Brings this region's state of each moved tenant in line with the topology, one command at a time.
//!
//! It keeps only fetched pieces in memory, so a new leader continues where the last one stopped.
//!
//! Invariant: a region starts to erase its copy only once the topology lists it as a former region of the tenant. Every
//! action carries an epoch, so that the state machine can refuse an outdated one.

use super::copy;
use super::report::{InspectTenant, ResidenceState, has_indexes};
use futures::future::try_join;
use machine::command::{Command, Outcome};
use machine::control::gaps::TableGap;
use machine::regions::residence::{
    FillProgress, RegionRole, ResidenceAction, ResidenceCommand, ResidenceOutcome, TenantPresence,
};
use model::topology::Residence;
use model::{RegionId, TableId, Tenant, TenantId, VersionVector};
use replica::Node;
use replica::holdings::FinalBackupRequest;
use replica::wait::CONSISTENCY_TIMEOUT;
use replica::wait::run_throttled;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval at which leadership is checked, and failed steps are tried again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time after which a copy lets the other tenants take their steps.
const COPY_TIME_SLICE: Duration = Duration::from_secs(2);

enum ResidenceStep {
    Commit(ResidenceAction),
    /// Continues a copy.
    Copy(FillProgress),
}

/// A step with the epoch that requires it.
type NextStep = Option<(u64, ResidenceStep)>;

/// Runs until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut changes = node.control.machine.subscribe();
    loop {
        let control = node.control();
        let mut has_progressed = false;
        for (tenant, residence) in &control.topology.residences {
            let Some(tenant_info) = control.tenants.get(tenant).filter(|_| is_leader_for(&node, *tenant)) else {
                continue;
            };
            match next_step(&node, tenant_info, residence).await {
                Ok(Some((epoch, ResidenceStep::Commit(action)))) => {
                    has_progressed |= commit_action(&node, *tenant, epoch, action).await
                }
                Ok(Some((epoch, ResidenceStep::Copy(fill)))) => {
                    has_progressed |= copy_pieces(&node, tenant_info, epoch, fill).await
                }
                Ok(None) => {}
                Err(error) => tracing::error!(%error, %tenant, "cannot read residence state"),
            }
        }
        if control.topology.residences.is_empty() {
            let _ = changes.changed().await;
        } else if !has_progressed {
            let _ = tokio::time::timeout(POLL_INTERVAL, changes.changed()).await;
        }
    }
}

fn is_leader_for(node: &Node, tenant: TenantId) -> bool {
    node.tenant_group(tenant).group.is_leader() && node.serves(tenant)
}

/// Commits an action, in at most a quarter of the group's time while clients use it. Returns whether it took effect.
async fn commit_action(node: &Node, tenant: TenantId, epoch: u64, action: ResidenceAction) -> bool {
    let data = node.tenant_group(tenant);
    let command = Command::Residence(ResidenceCommand { tenant, epoch, action });
    let outcome =
        run_throttled(|| data.machine.audit_head().0, node.propose_and_apply(data.group.id(), &command)).await;
    matches!(outcome, Ok(Outcome::Residence(ResidenceOutcome::Done(_))))
}

async fn next_step(node: &Node, tenant: &Tenant, residence: &Residence) -> io::Result<NextStep> {
    let local_region = node.region.id;
    let machine = &node.tenant_group(tenant.id).machine;
    let presence = machine.presence(tenant.id)?;
    if tenant.allows_region(local_region) {
        return next_member_step(node, tenant, residence, presence).await;
    }
    // Without a row, no epoch refuses an action that is outdated, and the records may be a restored only copy.
    let is_involved = residence.filling.contains(&local_region) || residence.former.contains(&local_region);
    if presence.is_none() && is_involved && !is_confirmed(node, tenant.id, residence).await {
        return Ok(None);
    }
    if let Some(moving) = residence.moving.as_ref().filter(|_| residence.filling.contains(&local_region)) {
        let epoch = moving.id.max(residence.epoch);
        return match presence {
            Some(TenantPresence { epoch, role: RegionRole::Filling(fill), .. }) => {
                copy_step(node, tenant.id, epoch, fill)
            }
            // The coordinator has confirmed the copy. That holds for one barrier only.
            Some(local_presence) if local_presence.epoch >= epoch => Ok(None),
            _ => Ok(Some((epoch, ResidenceStep::Commit(ResidenceAction::StartFill)))),
        };
    }
    // A region becomes a former one only by a commit, which follows the proof that others have all its changes.
    if !residence.former.contains(&local_region) {
        return Ok(None);
    }
    if presence.as_ref().is_some_and(|local_presence| local_presence.role == RegionRole::Closed)
        && is_backing_up(node, tenant.id, residence).await
    {
        return Ok(None);
    }
    let is_done = presence.is_some_and(|local_presence| {
        local_presence.role == RegionRole::Left
            && (local_presence.epoch >= residence.epoch || !residence.leaving.contains(&local_region))
    });
    Ok((!is_done).then_some((residence.epoch, ResidenceStep::Commit(ResidenceAction::Erase))))
}

/// Returns whether the backup after a hand-over is still pending. It needs the tenant's last changes, or else no point
/// in time since the previous backup can be restored.
async fn is_backing_up(node: &Node, tenant: TenantId, residence: &Residence) -> bool {
    let request = FinalBackupRequest { epoch: node.topology().epoch.max(residence.epoch), tenant };
    let members: Vec<_> = node.region_nodes().iter().map(|member| member.id).collect();
    request.is_pending(node, &members).await
}

/// Returns whether a residence is the current one. A node that has rejoined replays the earlier ones.
async fn is_confirmed(node: &Node, tenant: TenantId, residence: &Residence) -> bool {
    node.confirmed_now_ms().await.is_some() && node.control().topology.residences.get(&tenant) == Some(residence)
}

/// Returns the next action of one of the tenant's current regions.
async fn next_member_step(
    node: &Node,
    tenant: &Tenant,
    residence: &Residence,
    local_presence: Option<TenantPresence>,
) -> io::Result<NextStep> {
    let Some(local_presence) = local_presence else {
        // Every region of a move has got a row, so this one was restored or has lost its disks.
        let is_lost = !residence.cut.is_empty() || residence.added.contains(&node.region.id);
        // The epoch 0 makes the action void if the region has a row after all.
        return Ok(if is_lost { recovery_step(node, tenant, 0).await } else { None });
    };
    Ok(match &local_presence.role {
        // A copy in a region that is a member already has no barrier to wait for.
        RegionRole::Filling(FillProgress { next: None, .. }) => {
            Some((residence.epoch, ResidenceStep::Commit(ResidenceAction::Confirm(VersionVector::new()))))
        }
        RegionRole::Filling(fill) => copy_step(node, tenant.id, local_presence.epoch, fill.clone())?,
        RegionRole::Closed if residence.epoch > local_presence.epoch => {
            Some((residence.epoch, ResidenceStep::Commit(ResidenceAction::Open)))
        }
        RegionRole::Left if residence.epoch > local_presence.epoch => {
            recovery_step(node, tenant, residence.epoch).await
        }
        RegionRole::Erasing(_) | RegionRole::Withholding(_) => {
            Some((local_presence.epoch, ResidenceStep::Commit(ResidenceAction::Erase)))
        }
        _ => None,
    })
}

/// Copies the tenant again if another region has it for certain: the change logs may not have its earlier content.
async fn recovery_step(node: &Node, tenant: &Tenant, epoch: u64) -> NextStep {
    let missing_tables = |region: RegionId| -> BTreeSet<TableId> {
        let control = node.control();
        let tables = control.all_tables(tenant.id).map(|table| table.id);
        tables.filter(|table| control.gap(region, tenant.id, *table) == Some(TableGap::All)).collect()
    };
    // A copy would refuse the tenant meanwhile, and for good if its source were lost too.
    let is_restored =
        epoch == 0 && node.control().has_recorded_gaps(node.region.id) && missing_tables(node.region.id).is_empty();
    if is_restored {
        return Some((epoch, ResidenceStep::Commit(ResidenceAction::Open)));
    }
    let topology = node.topology();
    let request = InspectTenant { tenant: tenant.id, wait_for: VersionVector::new(), step: None };
    let group = topology.partition_group(node.tenant_partition(tenant.id));
    let mut have_all_responded = true;
    for region in node.other_regions(tenant) {
        if !topology.is_replication_source(region) {
            continue;
        }
        match node.call_region(region, group, &request).await {
            Some(report) if report.state == ResidenceState::Serving => {
                return Some((epoch, ResidenceStep::Commit(ResidenceAction::StartFill)));
            }
            // A region that was restored too has no role, and its gaps tell whether it has more than this one.
            Some(report) if report.state == ResidenceState::Unmoved => {
                node.confirmed_now_ms().await?;
                let missing_remotely = missing_tables(region);
                let missing_locally = missing_tables(node.region.id);
                if missing_remotely.len() < missing_locally.len() && missing_remotely.is_subset(&missing_locally) {
                    return Some((epoch, ResidenceStep::Commit(ResidenceAction::StartFill)));
                }
            }
            Some(_) => {}
            None => have_all_responded = false,
        }
    }
    have_all_responded.then_some((epoch, ResidenceStep::Commit(ResidenceAction::Open)))
}

/// Copies for one time slice, and fetches the next pieces while the previous ones are committed. Returns whether any
/// piece took effect.
async fn copy_pieces(
    node: &Node,
    tenant: &Tenant,
    epoch: u64,
    FillProgress { next, min_vector: floor, .. }: FillProgress,
) -> bool {
    let Some(cursor) = next else { return false };
    // Pieces are dropped if anything is decided meanwhile, such as an erasure or the end of the move.
    let version = node.control().version;
    let deadline = Instant::now() + COPY_TIME_SLICE;
    // Starts with a single piece, so that a link which is too slow for more still makes progress.
    let mut pieces = Vec::from_iter(copy::fetch_one(node, tenant, cursor, &floor).await);
    let mut has_progressed = false;
    while let Some(last) = pieces.last() {
        let next_cursor = last.next_in_stage(tenant.id).filter(|_| Instant::now() < deadline);
        let fetch = async {
            Ok(match next_cursor {
                Some(cursor) => copy::fetch_many(node, tenant, cursor, &floor).await.unwrap_or_default(),
                None => Vec::new(),
            })
        };
        let commit = async {
            for piece in pieces {
                let is_outdated =
                    has_progressed && (node.control().version != version || !is_leader_for(node, tenant.id));
                // A piece is ignored if the one before was cut short, or was too old to be brought up to date.
                if is_outdated
                    || !catch_up(node, tenant.id, &piece.source_vector).await
                    || !commit_action(node, tenant.id, epoch, ResidenceAction::Copy(piece)).await
                {
                    return Err(());
                }
                has_progressed = true;
            }
            Ok(())
        };
        pieces = try_join(fetch, commit).await.map(|(fetched, ())| fetched).unwrap_or_default();
    }
    has_progressed
}

/// Waits for the changes that a piece reflects. A lagging region would time out on each newer piece too, so it keeps
/// waiting for this one for as long as it makes progress.
async fn catch_up(node: &Node, tenant: TenantId, seen: &VersionVector) -> bool {
    let applied = || node.tenant_group(tenant).machine.vector(node.tenant_partition(tenant)).meet(seen);
    loop {
        let before = applied();
        if node.wait_for_version(tenant, seen, CONSISTENCY_TIMEOUT).await {
            return true;
        }
        if applied() == before {
            return false;
        }
    }
}

fn copy_step(node: &Node, tenant: TenantId, epoch: u64, fill: FillProgress) -> io::Result<NextStep> {
    // Changes that arrive during the copy must leave versions, so the tables' settings come first.
    Ok((fill.next.is_some() && has_indexes(node, tenant)?).then_some((epoch, ResidenceStep::Copy(fill))))
}
