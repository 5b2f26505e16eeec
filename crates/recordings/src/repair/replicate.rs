//! Copies one version to other regions before its upload is acknowledged. Each region reads the rows itself, so a
//! request has only ids.
//!
//! Invariant: a region confirms a version only after it has applied the upload's change, and has a majority of each
//! blob whose row still exists.

use super::holder::Look;
use super::mend::{BATCH, Mender, Need};
use crate::row::Row;
use crate::rows::Rows;
use blobs::placement::holders;
use blobs::{BlobName, Id};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::{NodeId, RegionId, Tenant, VersionVector};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use transport::Peer;

/// The timeout for a region that is not fetching, and for the whole replication. Clients wait for a minute.
const IDLE_WAIT: Duration = Duration::from_secs(5);
const WHOLE_WAIT: Duration = Duration::from_secs(50);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The number of attempts of one request: as many as a blob has holders that could fetch it.
const ATTEMPTS_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
struct Replicate {
    version: BlobName,
    changes: VersionVector,
}

/// New variants go last.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Progress {
    Durable,
    Fetching,
}

impl Call for Replicate {
    const NAME: &'static str = "recordings.replicate";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = Progress;
}

pub(super) fn register(calls: &mut CallRegistry, mender: &Arc<Mender>) {
    calls.register(mender, answer);
}

async fn answer(mender: Arc<Mender>, peer: Peer, Replicate { version, changes }: Replicate) -> Option<Progress> {
    let rows = Rows::of(&mender.node, version.tenant, version.bucket)?;
    (rows.tenant.allows_region(peer.region) && mender.node.check_residency(&rows.tenant).is_ok()).then_some(())?;
    rows.catch_up(changes).await.ok()?;
    // A version that is purged by now has nothing to lose.
    let Some(stored) = rows.get(version.id).await.ok()? else { return Some(Progress::Durable) };
    let ids: Vec<Id> = match &stored.row {
        Row::Version(whole) if !whole.parts().is_empty() => whole.parts().iter().map(|part| part.id).collect(),
        _ => vec![version.id],
    };
    for ids in ids.chunks(BATCH) {
        let mut needs = Vec::<Need>::new();
        for stored in rows.get_all(ids).await.ok()?.into_iter().flatten() {
            needs.extend(stored.row.blob().map(|(id, blob)| Need::new(rows.blob_name(id), blob.clone(), true)));
        }
        for _ in 0..ATTEMPTS_MAX {
            mender.mend(&mut needs, true).await;
            needs.retain(|need| !need.found.has_majority);
        }
        if !needs.is_empty() {
            return needs.iter().any(|need| need.found.is_fetching).then_some(Progress::Fetching);
        }
    }
    Some(Progress::Durable)
}

/// Returns whether `wanted` other regions have confirmed a version.
pub(super) async fn ask(
    node: &Node,
    tenant: &Tenant,
    version: BlobName,
    changes: VersionVector,
    wanted: usize,
) -> bool {
    let request = Replicate { version, changes };
    let topology = node.topology();
    let mut confirmed = 0;
    let mut regions = FuturesUnordered::new();
    for region in node.other_regions(tenant) {
        if topology.is_serving(region) {
            regions.push(ask_region(node, region, &request));
        }
    }
    let counting = async {
        while confirmed < wanted && confirmed + regions.len() >= wanted {
            confirmed += usize::from(regions.next().await == Some(true));
        }
        confirmed >= wanted
    };
    timeout(WHOLE_WAIT, counting).await.unwrap_or(false)
}

async fn ask_region(node: &Node, region: RegionId, request: &Replicate) -> bool {
    let mut deadline = Instant::now() + IDLE_WAIT;
    while Instant::now() < deadline {
        if let Some(to) = responding(node, region, request.version.slot()).await {
            match node.call(to, request).await {
                Ok(Progress::Durable) => return true,
                Ok(Progress::Fetching) => deadline = Instant::now() + IDLE_WAIT,
                Err(_) => {}
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    false
}

/// Returns the holder that responds first, so that a dead one costs no time.
async fn responding(node: &Node, region: RegionId, slot: u8) -> Option<NodeId> {
    let mut calls = FuturesUnordered::new();
    for to in holders(&node.topology(), region, slot) {
        calls.push(async move { node.call(to, &Look::default()).await.ok().map(|_| to) });
    }
    while let Some(response) = calls.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}
