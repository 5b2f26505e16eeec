//! Checks that this region has every record of a tenant that another one has, before that one erases them.
//!
//! Invariant: a range is compared only after this region has applied all changes that the peer's hashes reflect.

use machine::control::destroy::DiscardedData;
use machine::regions::residence::RecordHashes;
use model::{RegionId, TenantId};
use replica::Node;
use replica::call::Call;
use replica::wait::{CONSISTENCY_TIMEOUT, run_blocking};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use transport::Peer;

/// Maximum number of retries for a range. A purge or a concurrent write can make it differ for a short time.
const ATTEMPTS_MAX: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Asks for the hashes of a tenant's records after a key.
#[derive(Serialize, Deserialize)]
pub(super) struct GetRecordHashes(TenantId, Vec<u8>);

impl Call for GetRecordHashes {
    const NAME: &'static str = "residence.hash";
    const CROSSES_REGIONS: bool = true;
    type Response = RecordHashes;
}

pub(super) async fn handle_get_hashes(
    node: Arc<Node>,
    peer: Peer,
    GetRecordHashes(tenant, after): GetRecordHashes,
) -> Option<RecordHashes> {
    let control = node.control();
    let placement = node.tenant_location(tenant);
    let machine = Arc::clone(&node.tenant_group(tenant).machine);
    let tenant_info =
        control.tenants.get(&tenant).filter(|tenant_info| control.topology.replicates_to(tenant_info, peer.region))?;
    let hashes = run_blocking(move || machine.record_hashes(tenant, &after)).await.ok()?.ok()?;
    (node.serves(tenant) && node.tenant_location(tenant) == placement && node.check_residency(tenant_info).is_ok())
        .then_some(hashes)
}

/// Compares all records of a tenant with `peer_region`, and adds their number to `count`. The error is the predicate of
/// a sentence whose subject is this region, such as "cannot read its copy".
pub async fn compare_tenant(
    node: &Node,
    tenant: TenantId,
    peer_region: RegionId,
    count: &AtomicU64,
) -> Result<(), String> {
    let mut request = GetRecordHashes(tenant, Vec::new());
    let mut attempts = 0;
    loop {
        match compare_range(node, peer_region, &request).await {
            Ok(hashes) => {
                count.fetch_add(hashes.rows.len() as u64, Ordering::Relaxed);
                let Some(next) = hashes.next else { return Ok(()) };
                request.1 = next;
                attempts = 0;
            }
            Err(reason) if attempts == ATTEMPTS_MAX => return Err(reason),
            Err(_) => {
                attempts += 1;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn compare_range(node: &Node, peer_region: RegionId, request: &GetRecordHashes) -> Result<RecordHashes, String> {
    let tenant = request.0;
    let peer_name = node.region_name(peer_region);
    let hashes = node.call_region(peer_region, node.tenant_group_id(tenant), request).await;
    let hashes = hashes.ok_or_else(|| format!("gets no hashes from {peer_name}"))?;
    if !node.wait_for_version(tenant, &hashes.source_vector, CONSISTENCY_TIMEOUT).await {
        return Err("catches up with the changes".into());
    }
    let control = node.control();
    let machine = Arc::clone(&node.tenant_group(tenant).machine);
    let is_compared = move |table| !control.is_destroyed(DiscardedData::Table(tenant, table));
    match run_blocking(move || machine.find_mismatch(&hashes, is_compared).map(|table| (table, hashes))).await {
        Ok(Ok((None, hashes))) => Ok(hashes),
        Ok(Ok((Some(table), _))) => {
            Err(format!("differs from {peer_name} in the table with the id {table}: cancel the move"))
        }
        _ => Err("cannot read its copy".into()),
    }
}
