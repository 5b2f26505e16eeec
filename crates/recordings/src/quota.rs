//! The quota on a tenant's stored bytes. It counts files, so no way of adding or removing rows can make it drift.
//!
//! A node knows only its own running uploads. Those on other nodes can exceed the quota by their sizes.

use crate::error::{Error, Result};
use blobs::files::CountingFiles;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::TenantId;
use parking_lot::Mutex;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The delays before the stored bytes are counted again for an upload that exceeds the quota.
const RETRY_DELAYS_MS: [u64; 4] = [200, 400, 800, 1_600];

/// The bytes of this node's running uploads.
type ReservedBytes = Arc<Mutex<BTreeMap<TenantId, u64>>>;

/// The share of the quota that one upload holds until its files count.
pub(crate) struct QuotaReservation {
    reserved: ReservedBytes,
    tenant: TenantId,
    bytes: u64,
    /// The bytes that the quota had left for all running uploads.
    available_bytes: u64,
}

impl QuotaReservation {
    /// Grows with an upload whose size was not announced.
    pub(crate) fn extend_to(&mut self, bytes: u64) -> Result<()> {
        let Some(extra @ 1..) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        self.bytes = bytes;
        let total = *self.reserved.lock().entry(self.tenant).and_modify(|total| *total += extra).or_default();
        if total > self.available_bytes { Err(Error::OverQuota) } else { Ok(()) }
    }
}

impl Drop for QuotaReservation {
    fn drop(&mut self) {
        self.reserved.lock().entry(self.tenant).and_modify(|total| *total -= self.bytes);
    }
}

/// Asks for a tenant's bytes in each slot.
#[derive(Serialize, Deserialize)]
struct CountBytes(TenantId);

impl Call for CountBytes {
    const NAME: &'static str = "recordings.count";
    const TIMEOUT: Duration = Duration::from_secs(3);
    type Response = Vec<u64>;
}

pub(crate) fn register(calls: &mut CallRegistry, quotas: &Arc<StorageQuotas>) {
    calls.register(quotas, |quotas, _: Peer, CountBytes(tenant)| async move {
        let files = quotas.files.clone()?;
        replica::wait::run_blocking(move || files.tenant_bytes(tenant)).await.ok()?.ok()
    });
}

pub(crate) struct StorageQuotas {
    node: Arc<Node>,
    files: Option<CountingFiles>,
    reserved: ReservedBytes,
}

impl StorageQuotas {
    pub(crate) fn new(node: Arc<Node>, files: Option<CountingFiles>) -> Self {
        Self { node, files, reserved: ReservedBytes::default() }
    }

    pub(crate) fn quota(&self, tenant: TenantId) -> Option<u64> {
        self.node.control().quotas.get(&tenant)?.stored_bytes
    }

    /// Returns the size of one copy of a tenant's files in this region.
    pub(crate) async fn stored_bytes(&self, tenant: TenantId) -> Result<u64> {
        let nodes = self.node.topology().nodes_in(self.node.region.id);
        let request = CountBytes(tenant);
        let mut calls = FuturesUnordered::new();
        for node in &nodes {
            calls.push(self.node.call(*node, &request));
        }
        // Each file has a second copy, so the slowest node is not waited for.
        let mut slot_bytes = [0; 256];
        let mut responses = 0;
        while responses < nodes.len().max(2) - 1
            && let Some(response) = calls.next().await
        {
            responses += usize::from(response.is_ok());
            slot_bytes
                .iter_mut()
                .zip(response.unwrap_or_default())
                .for_each(|(largest, bytes)| *largest = bytes.max(*largest));
        }
        (2 * responses >= nodes.len())
            .then(|| slot_bytes.iter().sum())
            .ok_or_else(|| Error::unavailable("too few nodes have counted the tenant's recordings"))
    }

    /// Reserves bytes of the quota. It retries briefly, because files are removed only after their deletion was
    /// acknowledged.
    pub(crate) async fn reserve(&self, tenant: TenantId, bytes: u64) -> Result<Option<QuotaReservation>> {
        for delay_ms in RETRY_DELAYS_MS {
            match self.try_reserve(tenant, bytes).await {
                Err(Error::OverQuota) => tokio::time::sleep(Duration::from_millis(delay_ms)).await,
                other => return other,
            }
        }
        self.try_reserve(tenant, bytes).await
    }

    async fn try_reserve(&self, tenant: TenantId, bytes: u64) -> Result<Option<QuotaReservation>> {
        let Some(quota) = self.quota(tenant) else { return Ok(None) };
        let other_uploads =
            *self.reserved.lock().entry(tenant).and_modify(|total| *total += bytes).or_insert(bytes) - bytes;
        let mut reservation =
            QuotaReservation { reserved: Arc::clone(&self.reserved), tenant, bytes, available_bytes: 0 };
        let available = quota.checked_sub(self.stored_bytes(tenant).await?);
        reservation.available_bytes =
            available.filter(|available| *available >= other_uploads + bytes).ok_or(Error::OverQuota)?;
        Ok(Some(reservation))
    }
}
