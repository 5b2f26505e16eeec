//! Snapshot transfer between regions, for a region that lacks changes which were already purged from the change log:
//! after a long outage, or after it lost all its disks.
//!
//! - The *receiver* is the leader of the partition's group in that region; the *source* is a node of another
//!   region that has the partition.
//! - A *piece* is a bounded part of the partition's state, with data of at most one tenant. A [`SnapshotCursor`] addresses it.
//! - *Positions* name the last change of each origin that the source had applied when it sent the first piece.
//! - To *join* a piece is to merge it with the local state. The receiver may have writes that the source lacks, so a
//!   snapshot cannot simply replace its state.
//! - To *adopt* positions is to advance the receiver's version vector to them, as if it had applied those changes.
//! - A region's *end* is its version vector once it can get no more changes of the receiver's earlier incarnations.
//!
//! 1. The receiver requests the piece at its cursor ([`request_piece`]), starting with the default cursor.
//! 2. The source responds ([`handle_request`]) if it has reached the positions. It sends only tenants that both regions
//!    may hold ([`snapshot_scope`]).
//! 3. The receiver verifies the piece and commits it through its own Raft log together with the next cursor
//!    ([`join_piece`]). A new leader therefore resumes there, with any source of the same region.
//! 4. Steps 1 to 3 repeat up to the last piece ([`run_transfer`]).
//! 5. The receiver adopts the positions ([`adopt_positions`]). If the source may not hold some of the receiver's
//!    tenants, this waits for snapshots of regions that do. Replication then continues from the change log.
//!
//! Invariant: the version vector advances only to positions up to which every tenant's data has been joined. The one
//! exception is content that no region has any more, and that loss is audited first.

use super::links::ReplicationLinks;
use super::{inherit, moved};
use bytes::Bytes;
use machine::command::Command;
use machine::control::ControlState;
use machine::snapshots::{
    ChunkError, ChunkSummary, FinalVectors, Positions, SnapshotChunk, SnapshotCommand, SnapshotCursor, SnapshotScope,
    SnapshotTransfer, adoptable_positions,
};
use model::codec::{decode, encode};
use model::{FieldId, GroupId, MergeRule, Origin, PartitionId, RegionId, TableId, Tenant, TenantId, VersionVector};
use replica::Node;
use replica::raft::batch::SubmitError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::{LinkError, Peer, Service};

/// The time that the other region has to send a piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time to wait for other regions' snapshots if the first one lacks some tenants.
const OTHER_SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(30);
/// If nothing of a partition arrives for this long, the other links are busy with other partitions.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The reason why a snapshot was not joined completely. The next attempt continues where this one ended.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFetchError {
    #[error("cannot read the group's state: {0}")]
    Disk(#[from] io::Error),
    /// A piece could not be committed.
    #[error(transparent)]
    Propose(#[from] SubmitError),
    /// No node of the other region has sent the next piece.
    #[error("no node of the other region sent the next piece")]
    NoResponse,
    /// The nodes that responded sent pieces that failed verification.
    #[error("a piece failed verification: {0}")]
    InvalidPiece(#[from] ChunkError),
    /// The snapshot lacks tenants whose data is in other regions only.
    #[error("some tenants are only in regions that have sent no snapshot yet")]
    Incomplete,
    /// The next attempt begins a new transfer.
    #[error("the regions of a tenant have changed meanwhile")]
    Outdated,
}

#[derive(Serialize, Deserialize)]
struct PieceRequest {
    partition: PartitionId,
    cursor: SnapshotCursor,
    /// The changes that the source had when it sent the first piece. A node that lacks some refuses the request.
    seen: VersionVector,
}

/// An option that follows a request. New variants go last.
#[derive(Serialize, Deserialize)]
enum RequestOption {
    /// The response ends with a [`ChunkSummary`].
    Summary,
    /// Instead of a piece, the response names the [ends](inherit) of the receiver's incarnations before this one.
    Ends(u16),
    /// Like `Summary`, in an adopted cluster. The source must have this epoch of the topology, so that both agree on
    /// the regions of all tenants.
    Epoch(u64),
}

fn to_version_vector(positions: &Positions) -> VersionVector {
    positions.iter().map(|(origin, position)| (*origin, position.sequence)).collect()
}

/// Responds to a request of another region. Returns `None` to refuse it.
pub async fn handle_request(node: &Arc<Node>, links: &ReplicationLinks, peer: &Peer, request: &[u8]) -> Option<Bytes> {
    let (PieceRequest { partition, cursor, seen }, option) = decode(request).ok()?;
    if let RequestOption::Ends(incarnation) = option {
        return inherit::handle_end_request(node, links, Origin::new(peer.region, incarnation), partition).await;
    }
    let control = node.control();
    let group = node.partition_group_id(partition);
    let epoch = if let RequestOption::Epoch(epoch) = option { epoch } else { 0 };
    let data = node.data_groups.get(&group)?;
    let scope = snapshot_scope(node, &control, group, partition, peer.region)?;
    // A tenant may be copied or erased here before this node's control plane shows it.
    let is_complete = |tenant: &TenantId| {
        data.machine
            .presence(*tenant)
            .is_ok_and(|presence| presence.is_none_or(|presence| presence.role.has_full_copy()))
    };
    // Compared before and after the read: the receiver takes records that a piece lacks for deleted.
    let ownership = || {
        let is_held = node.holds(group) && data.machine.owns(partition) && scope.tenants.iter().all(is_complete);
        is_held.then(|| (data.machine.generation(partition), data.group.deletion_count()))
    };
    let initial_ownership = ownership()?;
    if epoch != control.topology.epoch || !data.machine.vector(partition).covers(&seen) {
        return None;
    }
    let piece = data.machine.snapshot_chunk(partition, &scope, &cursor);
    let (piece, next, summary) =
        piece.inspect_err(|error| tracing::error!(%error, %partition, "a snapshot cannot be read")).ok()?;
    if ownership() != Some(initial_ownership) || node.topology().epoch != epoch {
        return None;
    }
    Some(Bytes::from(encode(&(piece, next, summary))))
}

/// Returns the tenants of a partition that a region may receive, or `None` while a tenant with records is unknown here.
fn snapshot_scope(
    node: &Node,
    control: &ControlState,
    group: GroupId,
    partition: PartitionId,
    to: RegionId,
) -> Option<SnapshotScope> {
    let machine = &node.data_groups[&group].machine;
    if !machine.tenants_with_records(partition).ok()?.iter().all(|tenant| control.tenants.contains_key(tenant)) {
        return None;
    }
    let tenants = partition_tenants(node, control, partition);
    // The records that an incomplete copy lacks would count as deleted.
    let is_incomplete =
        |tenant: &&Tenant| tenant.allows_region(node.region.id) && node.check_residency(tenant).is_err();
    if tenants.iter().any(is_incomplete) {
        return None;
    }
    let mut scope = SnapshotScope::default();
    for tenant in tenants.iter().filter(|tenant| tenant.allows_region(to) && tenant.allows_region(node.region.id)) {
        let fields = control.all_tables(tenant.id).flat_map(|table| {
            let details = control.details(tenant.id, table.id).unwrap_or_default();
            let rules =
                table.fields.iter().chain(&details.retired).flat_map(|field| match details.evolved.get(&field.id) {
                    // Each slot of a field merges by the rule that the field had then.
                    Some(field_history) => field_history.slots.iter().map(|slot| (slot.id, slot.merge)).collect(),
                    None => vec![(field.id, field.merge)],
                });
            // The receiver needs to know the fields with the merge rule `min` to join their values.
            let minima = rules.filter(|(_, merge)| *merge == MergeRule::Min).map(|(field, _)| (table.id, field));
            minima.collect::<Vec<(TableId, FieldId)>>()
        });
        scope.min_fields.insert(tenant.id, fields.collect());
        scope.tenants.insert(tenant.id);
    }
    Some(scope)
}

fn partition_tenants<'a>(node: &Node, control: &'a ControlState, partition: PartitionId) -> Vec<&'a Tenant> {
    control
        .tenants
        .values()
        .map(|tenant| &**tenant)
        .filter(|tenant| node.tenant_partition(tenant.id) == partition)
        .collect()
}

/// Returns the stored transfers, without those that began before a tenant of the partition got its current regions.
fn current_transfers(
    node: &Node,
    control: &ControlState,
    group: GroupId,
    partition: PartitionId,
) -> io::Result<BTreeMap<RegionId, SnapshotTransfer>> {
    let mut stored = node.data_groups[&group].machine.transfers(partition)?;
    let tenants = partition_tenants(node, control, partition);
    stored.retain(|_, transfer| moved::is_current(&control.topology, &tenants, transfer));
    Ok(stored)
}

/// Joins a snapshot of a group's partition from another region. Continues where an earlier attempt ended.
pub async fn fetch(
    node: &Node,
    group: GroupId,
    from: RegionId,
    partition: PartitionId,
) -> Result<(), SnapshotFetchError> {
    let stored = current_transfers(node, &node.control(), group, partition)?.remove(&from);
    // Skips the transfer if one is complete but not adopted yet: the rest then has to come from other regions.
    if stored.is_none_or(|stored| stored.next.is_some() || has_reached(node, group, partition, &stored)) {
        run_transfer(node, group, from, partition).await?;
    }
    adopt_positions(node, group, from, partition).await
}

/// Joins the remaining pieces of a snapshot, or those of a new one.
async fn run_transfer(
    node: &Node,
    group: GroupId,
    from: RegionId,
    partition: PartitionId,
) -> Result<(), SnapshotFetchError> {
    let machine = &node.data_groups[&group].machine;
    let mut control = node.control();
    let stored =
        current_transfers(node, &control, group, partition)?.remove(&from).filter(|stored| stored.next.is_some());
    let start_new = || {
        moved::start_transfer(
            &control.topology,
            &partition_tenants(node, &control, partition),
            machine.vector(partition),
        )
    };
    let mut transfer = stored.unwrap_or_else(start_new);
    while let Some(cursor) = transfer.next.clone() {
        control = node.control();
        if !moved::is_current(&control.topology, &partition_tenants(node, &control, partition), &transfer) {
            return Err(SnapshotFetchError::Outdated);
        }
        let is_first = cursor == SnapshotCursor::default();
        let request = PieceRequest { partition, cursor, seen: to_version_vector(&transfer.positions) };
        let (mut piece, next) = request_piece(node, &control, from, &request).await?;
        if is_first {
            transfer.positions.clone_from(&piece.positions);
        }
        // A piece whose key range has too many local records is joined in parts. Only the last advances the cursor.
        while let Some(rest) = machine.split_chunk(&mut piece)? {
            join_piece(node, group, from, std::mem::replace(&mut piece, rest), &transfer).await?;
        }
        transfer.next = next;
        join_piece(node, group, from, piece, &transfer).await?;
    }
    Ok(())
}

/// Returns whether this region has reached a transfer's positions, so that nothing is left to adopt. Its own current
/// origin always counts as reached.
fn has_reached(node: &Node, group: GroupId, partition: PartitionId, transfer: &SnapshotTransfer) -> bool {
    let applied = node.data_groups[&group].machine.vector(partition);
    let is_applied = |(origin, sequence)| origin == node.region.origin() || applied.get(origin) >= sequence;
    to_version_vector(&transfer.positions).iter().all(is_applied)
}

/// Commits a piece together with the progress of its transfer. While clients use the group,
/// [`run_throttled`](replica::wait::run_throttled) pauses afterwards, so that the transfer takes at most a quarter of
/// its time.
async fn join_piece(
    node: &Node,
    group: GroupId,
    from: RegionId,
    piece: SnapshotChunk,
    transfer: &SnapshotTransfer,
) -> Result<(), SnapshotFetchError> {
    let command = SnapshotCommand::Merge { from, chunk: piece, transfer: transfer.clone() };
    let audit_size = || node.data_groups[&group].machine.audit_head().0;
    replica::wait::run_throttled(audit_size, node.propose_and_apply(group, &Command::Snapshot(command))).await?;
    Ok(())
}

/// Advances the version vector as far as the joined snapshots allow, until it reaches the positions of `from`. Waits up
/// to [`OTHER_SNAPSHOTS_TIMEOUT`] for the snapshots of other regions, and fetches one itself if their links make no progress.
async fn adopt_positions(
    node: &Node,
    group: GroupId,
    from: RegionId,
    partition: PartitionId,
) -> Result<(), SnapshotFetchError> {
    let local_region = node.region.id;
    let machine = &node.data_groups[&group].machine;
    let deadline = Instant::now() + OTHER_SNAPSHOTS_TIMEOUT;
    // `last_state` has the transfers and the version vector as last seen, and `last_progress` the time they changed.
    let mut ends = FinalVectors::new();
    let mut last_state = (BTreeMap::new(), VersionVector::new());
    let mut last_progress = Instant::now();
    loop {
        let control = node.control();
        let tenants = partition_tenants(node, &control, partition);
        let transfers = current_transfers(node, &control, group, partition)?;
        let applied = machine.vector(partition);
        // The positions up to which every tenant's data is here. Past all ends, content may be lost: that is audited.
        let mut positions = adoptable_positions(&transfers, &tenants, local_region, &applied, &ends);
        moved::limit_positions(&control.topology, &tenants, local_region, &transfers, &mut positions);
        positions.retain(|origin, position| position.sequence > applied.get(*origin));
        if !positions.is_empty() {
            let beyond = inherit::positions_beyond_ends(&positions, &tenants, local_region, &ends);
            if !beyond.is_empty() {
                node.propose(group, &inherit::loss_audit_command(node, partition, &beyond)).await?;
            }
            let command = SnapshotCommand::Adopt { partition, positions };
            node.propose_and_apply(group, &Command::Snapshot(command)).await?;
        }
        let Some(joined) = transfers.get(&from).filter(|candidate| !has_reached(node, group, partition, candidate))
        else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            return Err(SnapshotFetchError::Incomplete);
        }
        // Changes of this region's earlier incarnations are missing. The ends tell how many of them still exist.
        if inherit::is_missing_earlier_changes(node, &applied, &to_version_vector(&joined.positions)) {
            let request = PieceRequest { partition, cursor: SnapshotCursor::default(), seen: VersionVector::new() };
            let request = Bytes::from(encode(&(request, RequestOption::Ends(node.region.incarnation))));
            inherit::request_ends(node, partition, &request, &mut ends).await;
        }
        let covered = |region: &RegionId| {
            let complete = transfers.get(region).filter(|transfer| transfer.next.is_none());
            let mut covered = complete.map(|transfer| to_version_vector(&transfer.positions)).unwrap_or_default();
            covered.join(&applied);
            covered
        };
        // A region that has changes of this region's earlier incarnations which no complete transfer from it covers.
        let needed_region = ends
            .iter()
            .find(|(id, end)| inherit::is_missing_earlier_changes(node, &covered(id), end))
            .map(|(id, _)| *id);
        // Or one that has a tenant which `from` has left. Its own link may never ask for a snapshot.
        let target_vector = to_version_vector(&joined.positions);
        let suppliers = moved::supplier_regions(&control.topology, &tenants, local_region, from);
        let needed_region =
            needed_region.or_else(|| suppliers.into_iter().find(|region| !covered(region).covers(&target_vector)));
        if (&transfers, &applied) != (&last_state.0, &last_state.1) {
            last_state = (transfers, applied);
            last_progress = Instant::now();
        } else if let Some(region) = needed_region.filter(|_| last_progress.elapsed() >= STALL_TIMEOUT) {
            run_transfer(node, group, region, partition).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the nodes of a region in turn for a piece, until one passes verification. Returns it with the next cursor.
async fn request_piece(
    node: &Node,
    control: &ControlState,
    region: RegionId,
    request: &PieceRequest,
) -> Result<(SnapshotChunk, Option<SnapshotCursor>), SnapshotFetchError> {
    let option = match control.topology.epoch {
        0 => RequestOption::Summary,
        epoch => RequestOption::Epoch(epoch),
    };
    let bytes = Bytes::from(encode(&(request, option)));
    let decode_response = |response: &[u8]| decode::<(SnapshotChunk, Option<SnapshotCursor>, ChunkSummary)>(response);
    let mut last_error = SnapshotFetchError::NoResponse;
    for to in node.candidate_nodes(region, control.topology.partition_group(request.partition)) {
        let response = node.world.link.call(to, Service::Pull, bytes.clone(), PIECE_TIMEOUT).await;
        match response.and_then(|response| decode_response(&response).map_err(|_| LinkError::Refused(to))) {
            Ok((piece, ..)) if !is_permitted(node, &piece, request.partition) => {
                tracing::warn!(%to, "a node of another region sent a piece that was not requested");
            }
            Ok((piece, next, _)) if node.home_group().machine.has_defect(machine::defects::SNAPSHOT_SKIPS) => {
                return Ok((piece, next));
            }
            // The source's cursor is ignored: a wrong one would skip records.
            Ok((piece, _, summary)) => match piece.verify(&request.cursor, summary) {
                Ok(next) => return Ok((piece, next)),
                Err(error) => last_error = error.into(),
            },
            Err(error) => tracing::debug!(%error, "a piece of a snapshot was not sent"),
        }
    }
    Err(last_error)
}

/// The receiver enforces data residency too: a piece must have data of at most one tenant, which is allowed here.
fn is_permitted(node: &Node, piece: &SnapshotChunk, partition: PartitionId) -> bool {
    let control = node.control();
    let tenants: BTreeSet<TenantId> = piece.tenants().collect();
    let may_be_here =
        |tenant: &TenantId| control.tenants.get(tenant).is_some_and(|tenant| tenant.allows_region(node.region.id));
    piece.partition == partition
        && tenants.len() <= 1
        && tenants.iter().all(|tenant| may_be_here(tenant) && node.tenant_partition(*tenant) == partition)
}
