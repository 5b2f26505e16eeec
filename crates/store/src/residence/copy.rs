//! Transfers the pieces of a tenant from a region that serves it to one that copies it.
//!
//! Invariant: the source checks before and after reading that it holds the tenant, and that the peer may receive it.

use machine::data::DataMachine;
use machine::regions::residence::{FillChunk, FillCursor};
use model::{Tenant, TenantId, VersionVector};
use replica::Node;
use replica::call::Call;
use replica::wait::{CONSISTENCY_TIMEOUT, run_blocking};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// Asks for the piece at a cursor, from a state with at least the changes `floor`.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchPiece {
    tenant: TenantId,
    cursor: FillCursor,
    floor: VersionVector,
}

impl Call for FetchPiece {
    const NAME: &'static str = "residence.fetch";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = FillChunk;
}

/// Like [`FetchPiece`], for one or more consecutive pieces. The previous release refuses it.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchPieces(FetchPiece);

impl Call for FetchPieces {
    const NAME: &'static str = "residence.fetch-many";
    const TIMEOUT: Duration = FetchPiece::TIMEOUT;
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<FillChunk>;
}

pub(super) async fn handle_fetch_piece(node: Arc<Node>, peer: Peer, request: FetchPiece) -> Option<FillChunk> {
    let read_one = |machine: &DataMachine, tenant, cursor| machine.tenant_chunk(tenant, &cursor).map(Vec::from_iter);
    read_for_peer(&node, &peer, request, read_one).await?.pop()
}

pub(super) async fn handle_fetch_pieces(
    node: Arc<Node>,
    peer: Peer,
    FetchPieces(request): FetchPieces,
) -> Option<Vec<FillChunk>> {
    read_for_peer(&node, &peer, request, DataMachine::tenant_chunks).await
}

async fn read_for_peer(
    node: &Node,
    peer: &Peer,
    FetchPiece { tenant, cursor, floor }: FetchPiece,
    read_pieces: fn(&DataMachine, TenantId, FillCursor) -> io::Result<Vec<FillChunk>>,
) -> Option<Vec<FillChunk>> {
    if !node.serves(tenant) || !node.wait_for_version(tenant, &floor, CONSISTENCY_TIMEOUT).await {
        return None;
    }
    let placement = node.tenant_location(tenant);
    let may_send = || {
        let control = node.control();
        let tenant_info = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM && node.serves(tenant));
        tenant_info.is_some_and(|tenant_info| {
            control.topology.replicates_to(tenant_info, peer.region) && node.check_residency(tenant_info).is_ok()
        })
    };
    if !may_send() {
        return None;
    }
    let machine = Arc::clone(&node.tenant_group(tenant).machine);
    let pieces = run_blocking(move || read_pieces(&machine, tenant, cursor)).await.ok()?;
    let pieces = pieces.inspect_err(|error| tracing::error!(%error, %tenant, "cannot read tenant data")).ok()?;
    let are_recent = !pieces.is_empty() && pieces.iter().all(|piece| piece.source_vector.covers(&floor));
    (are_recent && node.tenant_location(tenant) == placement && may_send()).then_some(pieces)
}

/// Returns the piece at a cursor, from the first of the tenant's regions that sends it.
pub(super) async fn fetch_one(
    node: &Node,
    tenant: &Tenant,
    cursor: FillCursor,
    floor: &VersionVector,
) -> Option<FillChunk> {
    call_any_region(node, tenant, &FetchPiece { tenant: tenant.id, cursor, floor: floor.clone() }).await
}

/// Like [`fetch_one`], with the pieces after it.
pub(super) async fn fetch_many(
    node: &Node,
    tenant: &Tenant,
    cursor: FillCursor,
    floor: &VersionVector,
) -> Option<Vec<FillChunk>> {
    call_any_region(node, tenant, &FetchPieces(FetchPiece { tenant: tenant.id, cursor, floor: floor.clone() })).await
}

async fn call_any_region<C: Call>(node: &Node, tenant: &Tenant, request: &C) -> Option<C::Response> {
    let topology = node.topology();
    let group = topology.partition_group(node.tenant_partition(tenant.id));
    for region in node.other_regions(tenant) {
        if topology.is_replication_source(region)
            && let Some(response) = node.call_region(region, group, request).await
        {
            return Some(response);
        }
    }
    None
}
