//! Executes commands in another region, and retries deferred transactions, fetching the stock that they lack.
//!
//! Stock moves to the transaction, never the reverse: another region would check unique values and versions against a
//! different state.
//!
//! Invariant: a forwarded command other than a fence is executed only if both regions may hold the tenant's data.

use crate::defects;
use api::problem::{Problem, UnavailableReason};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::command::{Command, Deferral, DiffCommand, Outcome, WriteCommand};
use machine::control::ControlState;
use machine::draft::AuditDraft;
use machine::records::stock::{StockHandover, StockShortfall};
use machine::regions::residence::ResidenceInfo;
use machine::retention::fence::Fence;
use model::codec::{decode, encode};
use model::{RegionId, Tenant, TenantId, VersionVector};
use replica::Node;
use replica::problems::{RETRY_AFTER, submit_problem};
use replica::raft::batch::SubmitError;
use replica::wait::{wait_for_index, wait_until};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport::{LinkError, Peer, Service};

/// The time for which a deferred transaction is tried again. After it, the caller gets the deferral.
const DEFERRED_TIMEOUT: Duration = Duration::from_secs(3);
/// The backoff before the first retry. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// The time that a region waits for the changes that the caller has seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of asking the other regions for stock.
#[derive(PartialEq)]
enum StockFetchResult {
    /// A region has handed over all that was requested.
    Enough,
    /// Every region has handed over what it could.
    Exhausted,
    /// The given region did not respond in time.
    TimedOut(RegionId),
}

/// Retries a command while its outcome is a deferral that may end, for at most [`DEFERRED_TIMEOUT`]. Also returns a region
/// that did not respond to the last request for stock.
pub async fn retry_deferred(
    node: &Node,
    command: &mut Command,
    mut outcome: Outcome,
) -> Result<(Outcome, Option<RegionId>), SubmitError> {
    let deadline = Instant::now() + DEFERRED_TIMEOUT;
    let mut backoff = INITIAL_BACKOFF;
    let mut unresponsive = None;
    let group = node.tenant_group_id(command.tenant());
    let skips_stock_fetch = node.data_groups[&group].machine.has_defect(defects::TRANSACTION_MOVED);
    while Instant::now() < deadline {
        match (&outcome, &mut *command) {
            (
                Outcome::Deferred(Deferral::StockNeeded(shortfalls)),
                Command::Write(write) | Command::Diff(DiffCommand { write, dry_run: None }),
            ) if !skips_stock_fetch => {
                let fetched = fetch_stock(node, write, shortfalls, deadline).await;
                // Once every region has given what it can, a lack of stock is final: the write is refused.
                write.has_requested_stock = fetched == StockFetchResult::Exhausted;
                unresponsive = if let StockFetchResult::TimedOut(region) = fetched { Some(region) } else { None };
                // Backs off, except the first time: other writes may use the stock that arrives, or request it back.
                tokio::time::sleep(backoff - INITIAL_BACKOFF).await;
            }
            (Outcome::Deferred(Deferral::IndexNotReady | Deferral::Expiring), _) => tokio::time::sleep(backoff).await,
            _ => break,
        }
        backoff *= 2;
        outcome = node.propose(group, command).await?;
    }
    Ok((outcome, unresponsive))
}

/// Asks all other regions of the tenant for stock, and waits until what they hand over is here.
async fn fetch_stock(
    node: &Node,
    write: &WriteCommand,
    shortfalls: &[StockShortfall],
    deadline: Instant,
) -> StockFetchResult {
    let tenant = write.transaction.tenant;
    let mut pending_regions =
        node.control().tenants.get(&tenant).map(|tenant_info| node.other_regions(tenant_info)).unwrap_or_default();
    let evolved = write.tables.iter().map(|(id, table)| (*id, table.evolved.clone())).collect();
    let draft = AuditDraft {
        action: audit::Action::StockMove,
        resource: Some(format!("regions/{}", node.region.name)),
        ..write.transaction.draft.clone()
    };
    let region_count = u16::try_from(pending_regions.len() + 1).unwrap_or(u16::MAX);
    let to = node.region.id;
    let home = write.home;
    let residence = write.residence.clone();
    let handover =
        StockHandover { tenant, to, home, region_count, shortfalls: shortfalls.to_vec(), evolved, draft, residence };
    let request = async |region: RegionId| {
        let result = forward(node, region, Command::StockHandover(handover.clone()), VersionVector::new()).await;
        let Ok((_, Outcome::HandedOver(changes, is_fully_supplied))) = result else { return None };
        node.wait_for_version(tenant, &changes, DEFERRED_TIMEOUT).await.then_some((region, is_fully_supplied))
    };
    let mut responses: FuturesUnordered<_> = pending_regions.iter().copied().map(request).collect();
    while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
        match response {
            Some((_, true)) => return StockFetchResult::Enough,
            Some((region, false)) => pending_regions.retain(|other| *other != region),
            None => {}
        }
    }
    pending_regions.first().copied().map_or(StockFetchResult::Exhausted, StockFetchResult::TimedOut)
}

/// The reason why a command did not take effect in another region, or may not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ForwardError {
    /// No node of the region can be reached. Nothing was done.
    #[error("no node of the region can be reached")]
    Unreachable,
    /// The region has not received everything yet that the caller has seen. Nothing was done.
    #[error("the region has not caught up with the consistency token")]
    Behind,
    /// The proposal in the region's group failed.
    #[error(transparent)]
    Group(SubmitError),
}

#[derive(Serialize, Deserialize)]
struct ForwardRequest {
    command: Command,
    /// The changes that the caller has seen.
    seen: VersionVector,
}

/// Executes a command in another region, once that has the changes `seen`. Returns the command with its outcome.
pub async fn forward(
    node: &Node,
    region: RegionId,
    command: Command,
    seen: VersionVector,
) -> Result<(Command, Outcome), ForwardError> {
    // A node that does not hold the tenant refuses, so the order of the candidates affects only latency.
    let group = node.topology().partition_group(node.tenant_partition(command.tenant()));
    let request = ForwardRequest { command, seen };
    let bytes = bytes::Bytes::from(encode(&request));
    for target_node in node.candidate_nodes(region, group) {
        let response = match node.world.link.call(target_node, Service::Home, bytes.clone(), RESPONSE_TIMEOUT).await {
            Ok(response) => decode(&response).unwrap_or(Err(ForwardError::Group(SubmitError::OutcomeUnknown))),
            // Nothing was sent or done, so that another node can be asked.
            Err(LinkError::Unreachable(_) | LinkError::Refused(_)) => continue,
            Err(_) => Err(ForwardError::Group(SubmitError::OutcomeUnknown)),
        };
        let outcome: Vec<u8> = response?;
        let outcome = decode(&outcome).map_err(|_| ForwardError::Group(SubmitError::OutcomeUnknown))?;
        return Ok((request.command, outcome));
    }
    Err(ForwardError::Unreachable)
}

/// Serves a [`forward`] from another region. Returns `None` to refuse it.
pub async fn handle_forward(node: &Node, peer: &Peer, request: &[u8]) -> Option<Vec<u8>> {
    let ForwardRequest { command, seen } = decode(request).ok()?;
    let control = node.control();
    let tenant = command.tenant();
    let tenant_info = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM && node.serves(tenant))?;
    let both_regions_allowed = tenant_info.allows_region(node.region.id) && tenant_info.allows_region(peer.region);
    let is_allowed = match &command {
        Command::Transact(_) | Command::WriteV2(_) | Command::Write(_) | Command::Diff(_) => both_regions_allowed,
        Command::Read(_) => both_regions_allowed && home_region(node, tenant_info) == node.region.id,
        Command::StockHandover(handover) => handover.to == peer.region && both_regions_allowed,
        Command::Fence(_, Fence::Expiry(..)) => control.topology.replicates_to(tenant_info, node.region.id),
        Command::Fence(..) => tenant_info.allows_region(node.region.id),
        _ => false,
    };
    if !is_allowed {
        return None;
    }
    // A region confirms its copy shortly after it has been added to the tenant.
    if control.topology.residences.contains_key(&tenant) && !matches!(command, Command::Fence(..)) {
        wait_until(&node.tenant_group(tenant).machine, CATCH_UP_TIMEOUT, || node.check_residency(tenant_info).is_ok())
            .await;
    }
    let result = match command {
        Command::Fence(..) => execute(node, command, &seen).await,
        _ if control.incomplete_tables(tenant_info, &[node.region.id]).next().is_some() => {
            Err(ForwardError::Group(SubmitError::Moved))
        }
        Command::Read(_) => read_at_home(node, tenant_info, command, &seen).await,
        _ => execute(node, command, &seen).await,
    };
    Some(encode(&result.map(|outcome| encode(&outcome))))
}

/// Executes a read for another region, unless this region may have stopped being the tenant's home.
async fn read_at_home(
    node: &Node,
    tenant: &Tenant,
    read: Command,
    seen: &VersionVector,
) -> Result<Outcome, ForwardError> {
    // The first check only keeps repeated attempts out of the audit log.
    if !is_still_home(node, tenant) {
        return Err(ForwardError::Group(SubmitError::Moved));
    }
    let outcome = execute(node, read, seen).await?;
    confirm_home(node, tenant).await.map(|()| outcome).map_err(ForwardError::Group)
}

/// Returns whether the applied state has no barrier that may have ended this region's time as the home of a tenant.
/// `tenant` is the version by which the caller has found it to be the home.
pub(crate) fn is_still_home(node: &Node, tenant: &Tenant) -> bool {
    let Some(epoch) = residence_epoch(&node.control(), tenant) else { return false };
    let presence = node.tenant_group(tenant.id).machine.presence(tenant.id);
    presence
        .is_ok_and(|presence| presence.is_none_or(|local| local.role.has_full_copy() && local.barrier_epoch <= epoch))
}

/// Checks [`is_still_home`] on the leader's state, after a read that went through the log.
pub(crate) async fn confirm_home(node: &Node, tenant: &Tenant) -> Result<(), SubmitError> {
    let data = node.tenant_group(tenant.id);
    let index = data.group.read_index().await.ok_or(SubmitError::NoLeader)?;
    wait_for_index(data, index).await.map_err(|_| SubmitError::NoLeader)?;
    if is_still_home(node, tenant) { Ok(()) } else { Err(SubmitError::Moved) }
}

/// Returns the epoch of a tenant's regions, or `None` if its current regions differ from the regions in `tenant`.
fn residence_epoch(control: &ControlState, tenant: &Tenant) -> Option<u64> {
    let is_same =
        control.tenants.get(&tenant.id).is_none_or(|current| current.allowed_regions == tenant.allowed_regions);
    is_same.then(|| control.topology.residences.get(&tenant.id).map_or(0, |residence| residence.epoch))
}

/// The error for a [`Tenant`] whose regions have changed since the caller read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the tenant's regions have changed")]
pub struct StaleTenantError;

/// Returns the value of [`WriteCommand::residence`], which is `None` before the cluster's adoption.
pub fn known_residence(
    node: &Node,
    tenant: &Tenant,
    is_strong: bool,
) -> Result<Option<ResidenceInfo>, StaleTenantError> {
    let control = node.control();
    if !control.topology.is_adopted() {
        return Ok(None);
    }
    let epoch = residence_epoch(&control, tenant).ok_or(StaleTenantError)?;
    Ok(Some(ResidenceInfo { epoch, regions: tenant.allowed_regions.clone(), is_strong }))
}

/// Executes a command in this region, once it has the changes `seen`.
pub async fn execute(node: &Node, mut command: Command, seen: &VersionVector) -> Result<Outcome, ForwardError> {
    let tenant = command.tenant();
    if !node.wait_for_version(tenant, seen, CATCH_UP_TIMEOUT).await {
        return Err(ForwardError::Behind);
    }
    let outcome = node.propose(node.tenant_group_id(tenant), &command).await.map_err(ForwardError::Group)?;
    let (outcome, _) = retry_deferred(node, &mut command, outcome).await.map_err(ForwardError::Group)?;
    Ok(outcome)
}

/// Returns the home region of a tenant, in which its strong tables are written.
pub fn home_region(node: &Node, tenant: &Tenant) -> RegionId {
    tenant.allowed_regions.first().copied().unwrap_or(node.region.id)
}

pub(crate) fn forward_error_to_problem(error: ForwardError, region: &str) -> Problem {
    let detail = match error {
        ForwardError::Unreachable => {
            format!("this takes effect in region {region}, which cannot be reached; nothing was done")
        }
        ForwardError::Behind => {
            format!("region {region} has not caught up with the consistency token; nothing was done")
        }
        ForwardError::Group(error) => return submit_problem(error),
    };
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}
