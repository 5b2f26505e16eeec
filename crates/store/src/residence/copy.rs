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
pub(super) struct Fetch {
    tenant: TenantId,
    at: FillCursor,
    floor: VersionVector,
}

impl Call for Fetch {
    const NAME: &'static str = "residence.fetch";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = FillChunk;
}

/// Like [`Fetch`], for one or more consecutive pieces. The previous release refuses it.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchMany(Fetch);

impl Call for FetchMany {
    const NAME: &'static str = "residence.fetch-many";
    const TIMEOUT: Duration = Fetch::TIMEOUT;
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<FillChunk>;
}

pub(super) async fn serve(node: Arc<Node>, peer: Peer, request: Fetch) -> Option<FillChunk> {
    let read_one = |machine: &DataMachine, tenant, at| machine.tenant_chunk(tenant, &at).map(Vec::from_iter);
    read(&node, &peer, request, read_one).await?.pop()
}

pub(super) async fn serve_many(node: Arc<Node>, peer: Peer, FetchMany(request): FetchMany) -> Option<Vec<FillChunk>> {
    read(&node, &peer, request, DataMachine::tenant_chunks).await
}

async fn read(
    node: &Node,
    peer: &Peer,
    Fetch { tenant, at, floor }: Fetch,
    read_pieces: fn(&DataMachine, TenantId, FillCursor) -> io::Result<Vec<FillChunk>>,
) -> Option<Vec<FillChunk>> {
    if !node.serves(tenant) || !node.wait_for_version(tenant, &floor, CONSISTENCY_TIMEOUT).await {
        return None;
    }
    let place = node.tenant_location(tenant);
    let may_send = || {
        let control = node.control();
        let owner = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM && node.serves(tenant));
        owner.is_some_and(|owner| {
            control.topology.replicates_to(owner, peer.region) && node.check_residency(owner).is_ok()
        })
    };
    if !may_send() {
        return None;
    }
    let machine = Arc::clone(&node.tenant_group(tenant).machine);
    let pieces = run_blocking(move || read_pieces(&machine, tenant, at)).await.ok()?;
    let pieces = pieces.inspect_err(|error| tracing::error!(%error, %tenant, "cannot read tenant data")).ok()?;
    let are_recent = !pieces.is_empty() && pieces.iter().all(|piece| piece.source_vector.covers(&floor));
    (are_recent && node.tenant_location(tenant) == place && may_send()).then_some(pieces)
}

/// Returns the piece at a cursor, from the first of the tenant's regions that sends it.
pub(super) async fn fetch_one(node: &Node, owner: &Tenant, at: FillCursor, floor: &VersionVector) -> Option<FillChunk> {
    ask(node, owner, &Fetch { tenant: owner.id, at, floor: floor.clone() }).await
}

/// Like [`fetch_one`], with the pieces after it.
pub(super) async fn fetch_many(
    node: &Node,
    owner: &Tenant,
    at: FillCursor,
    floor: &VersionVector,
) -> Option<Vec<FillChunk>> {
    ask(node, owner, &FetchMany(Fetch { tenant: owner.id, at, floor: floor.clone() })).await
}

async fn ask<C: Call>(node: &Node, owner: &Tenant, request: &C) -> Option<C::Response> {
    let topology = node.topology();
    let group = topology.partition_group(node.tenant_partition(owner.id));
    for region in node.other_regions(owner) {
        if topology.is_replication_source(region)
            && let Some(response) = node.call_region(region, group, request).await
        {
            return Some(response);
        }
    }
    None
}
