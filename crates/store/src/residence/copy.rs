//! Carries the pieces of a tenant from a region that serves it to one that copies it. Both check that it may go there.

use machine::regions::residence::{Cursor, Piece};
use model::{Tenant, TenantId, VersionVector};
use replica::Node;
use replica::call::Call;
use replica::wait::SEEN_WAIT;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// Asks for the piece at a cursor, from a state with at least the changes `floor`.
#[derive(Serialize, Deserialize)]
pub(super) struct Fetch {
    tenant: TenantId,
    at: Cursor,
    floor: VersionVector,
}

impl Call for Fetch {
    const NAME: &'static str = "residence.fetch";
    const TIMEOUT: Duration = Duration::from_secs(15);
    const CROSSES_REGIONS: bool = true;
    type Response = Piece;
}

pub(super) async fn serve(node: Arc<Node>, peer: Peer, Fetch { tenant, at, floor }: Fetch) -> Option<Piece> {
    if !node.serves(tenant) || !node.has_seen(tenant, &floor, SEEN_WAIT).await {
        return None;
    }
    let (control, place) = (node.control(), node.place(tenant));
    let owner = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM && node.serves(tenant))?;
    if !control.topology.receives(owner, peer.region) || node.resident(owner).is_err() {
        return None;
    }
    let piece = node.data_of(tenant).machine.tenant_piece(tenant, &at);
    let piece = piece.inspect_err(|error| tracing::error!(%error, %tenant, "a tenant cannot be read")).ok()??;
    (piece.seen.covers(&floor) && node.place(tenant) == place).then_some(piece)
}

/// Returns the piece at a cursor from the first of the tenant's regions that sends it.
pub(super) async fn fetch(node: &Node, owner: &Tenant, at: &Cursor, floor: &VersionVector) -> Option<Piece> {
    let (topology, request) = (node.topology(), Fetch { tenant: owner.id, at: at.clone(), floor: floor.clone() });
    let group = topology.group_of(node.partition_of(owner.id));
    for region in node.other_regions(owner) {
        if topology.is_source(region)
            && let Some(piece) = node.call_region(region, group, &request).await
        {
            return Some(piece);
        }
    }
    None
}
