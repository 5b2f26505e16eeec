//! Copies one version to other regions before its upload is acknowledged. Each region reads the rows itself, so a
//! request has only ids.
//!
//! Invariant: a region confirms a version only after it has applied the upload's change, and has a majority of each
//! blob whose row still exists.

use super::holder::HasCopies;
use super::reconcile::{BATCH_BLOBS_MAX, BlobReconciler, RepairTask};
use crate::row::Row;
use crate::rows::BucketRows;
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
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const TOTAL_TIMEOUT: Duration = Duration::from_secs(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of attempts of one request: as many as a blob has holders that could fetch it.
const ATTEMPTS_MAX: usize = 3;

#[derive(Serialize, Deserialize)]
struct ReplicateVersion {
    version: BlobName,
    changes: VersionVector,
}

/// New variants go last.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum ReplicationProgress {
    Durable,
    Fetching,
}

impl Call for ReplicateVersion {
    const NAME: &'static str = "recordings.replicate";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = ReplicationProgress;
}

pub(super) fn register(calls: &mut CallRegistry, reconciler: &Arc<BlobReconciler>) {
    calls.register(reconciler, serve);
}

async fn serve(
    reconciler: Arc<BlobReconciler>,
    peer: Peer,
    ReplicateVersion { version, changes }: ReplicateVersion,
) -> Option<ReplicationProgress> {
    let rows = BucketRows::for_tenant_id(&reconciler.node, version.tenant, version.bucket)?;
    (rows.tenant.allows_region(peer.region) && reconciler.node.check_residency(&rows.tenant).is_ok()).then_some(())?;
    rows.catch_up(changes).await.ok()?;
    // A version that is purged by now has nothing to lose.
    let Some(stored) = rows.get(version.id).await.ok()? else { return Some(ReplicationProgress::Durable) };
    let ids: Vec<Id> = match &stored.row {
        Row::Version(multipart) if !multipart.parts().is_empty() => {
            multipart.parts().iter().map(|part| part.id).collect()
        }
        _ => vec![version.id],
    };
    for ids in ids.chunks(BATCH_BLOBS_MAX) {
        let mut tasks = Vec::<RepairTask>::new();
        for stored in rows.get_all(ids).await.ok()?.into_iter().flatten() {
            tasks.extend(stored.row.blob().map(|(id, blob)| RepairTask::new(rows.blob_name(id), blob.clone(), true)));
        }
        for _ in 0..ATTEMPTS_MAX {
            reconciler.reconcile(&mut tasks, true).await;
            tasks.retain(|task| !task.health.has_majority);
        }
        if !tasks.is_empty() {
            return tasks.iter().any(|task| task.health.is_fetching).then_some(ReplicationProgress::Fetching);
        }
    }
    Some(ReplicationProgress::Durable)
}

/// Returns whether `required_regions` other regions have confirmed a version.
pub(super) async fn replicate_to_regions(
    node: &Node,
    tenant: &Tenant,
    version: BlobName,
    changes: VersionVector,
    required_regions: usize,
) -> bool {
    let request = ReplicateVersion { version, changes };
    let topology = node.topology();
    let mut confirmed = 0;
    let mut regions = FuturesUnordered::new();
    for region in node.other_regions(tenant) {
        if topology.is_serving(region) {
            regions.push(replicate_to_region(node, region, &request));
        }
    }
    let confirmations = async {
        while confirmed < required_regions && confirmed + regions.len() >= required_regions {
            confirmed += usize::from(regions.next().await == Some(true));
        }
        confirmed >= required_regions
    };
    timeout(TOTAL_TIMEOUT, confirmations).await.unwrap_or(false)
}

async fn replicate_to_region(node: &Node, region: RegionId, request: &ReplicateVersion) -> bool {
    let mut deadline = Instant::now() + IDLE_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(holder) = first_responding_holder(node, region, request.version.slot()).await {
            match node.call(holder, request).await {
                Ok(ReplicationProgress::Durable) => return true,
                Ok(ReplicationProgress::Fetching) => deadline = Instant::now() + IDLE_TIMEOUT,
                Err(_) => {}
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    false
}

/// Returns the holder that responds first, so that a dead one costs no time.
async fn first_responding_holder(node: &Node, region: RegionId, slot: u8) -> Option<NodeId> {
    let mut calls = FuturesUnordered::new();
    for holder in holders(&node.topology(), region, slot) {
        calls.push(async move { node.call(holder, &HasCopies::default()).await.ok().map(|_| holder) });
    }
    while let Some(response) = calls.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}
