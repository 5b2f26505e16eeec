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

/// The delays after which an upload that exceeds the quota counts again.
const PAUSES_MS: [u64; 4] = [200, 400, 800, 1_600];

/// The bytes of this node's running uploads.
type Reserved = Arc<Mutex<BTreeMap<TenantId, u64>>>;

/// The share of the quota that one upload holds until its files count.
pub(crate) struct Reservation {
    all: Reserved,
    tenant: TenantId,
    bytes: u64,
    /// The bytes that the quota had left for all running uploads.
    room: u64,
}

impl Reservation {
    /// Grows with an upload whose size was not announced.
    pub(crate) fn extend_to(&mut self, bytes: u64) -> Result<()> {
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        self.bytes = bytes;
        let all = *self.all.lock().entry(self.tenant).and_modify(|all| *all += more).or_default();
        if all > self.room { Err(Error::OverQuota) } else { Ok(()) }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.all.lock().entry(self.tenant).and_modify(|all| *all -= self.bytes);
    }
}

/// Asks for a tenant's bytes in each slot.
#[derive(Serialize, Deserialize)]
struct Count(TenantId);

impl Call for Count {
    const NAME: &'static str = "recordings.count";
    const TIMEOUT: Duration = Duration::from_secs(3);
    type Response = Vec<u64>;
}

pub(crate) fn register(calls: &mut CallRegistry, topic: &Arc<Quotas>) {
    calls.register(topic, |topic, _: Peer, Count(tenant)| async move {
        let files = topic.counted.clone()?;
        replica::wait::run_blocking(move || files.tenant_bytes(tenant)).await.ok()?.ok()
    });
}

pub(crate) struct Quotas {
    node: Arc<Node>,
    counted: Option<CountingFiles>,
    reserved: Reserved,
}

impl Quotas {
    pub(crate) fn new(node: Arc<Node>, counted: Option<CountingFiles>) -> Self {
        Self { node, counted, reserved: Reserved::default() }
    }

    pub(crate) fn quota(&self, tenant: TenantId) -> Option<u64> {
        self.node.control().quotas.get(&tenant)?.stored_bytes
    }

    /// Returns the size of one copy of a tenant's files in this region.
    pub(crate) async fn stored_bytes(&self, tenant: TenantId) -> Result<u64> {
        let nodes = self.node.topology().nodes_in(self.node.region.id);
        let request = Count(tenant);
        let mut calls = FuturesUnordered::new();
        for node in &nodes {
            calls.push(self.node.call(*node, &request));
        }
        // Each file has a second copy, so the slowest node is not waited for.
        let mut slots = [0; 256];
        let mut responses = 0;
        while responses < nodes.len().max(2) - 1
            && let Some(response) = calls.next().await
        {
            responses += usize::from(response.is_ok());
            slots.iter_mut().zip(response.unwrap_or_default()).for_each(|(most, bytes)| *most = bytes.max(*most));
        }
        (2 * responses >= nodes.len())
            .then(|| slots.iter().sum())
            .ok_or_else(|| Error::unavailable("too few nodes have counted the tenant's recordings"))
    }

    /// Reserves bytes of the quota. It retries briefly, because files are removed only after their deletion was
    /// acknowledged.
    pub(crate) async fn reserve(&self, tenant: TenantId, bytes: u64) -> Result<Option<Reservation>> {
        for pause_ms in PAUSES_MS {
            match self.try_reserve(tenant, bytes).await {
                Err(Error::OverQuota) => tokio::time::sleep(Duration::from_millis(pause_ms)).await,
                other => return other,
            }
        }
        self.try_reserve(tenant, bytes).await
    }

    async fn try_reserve(&self, tenant: TenantId, bytes: u64) -> Result<Option<Reservation>> {
        let Some(quota) = self.quota(tenant) else { return Ok(None) };
        let others = *self.reserved.lock().entry(tenant).and_modify(|all| *all += bytes).or_insert(bytes) - bytes;
        let mut reservation = Reservation { all: Arc::clone(&self.reserved), tenant, bytes, room: 0 };
        let room = quota.checked_sub(self.stored_bytes(tenant).await?);
        reservation.room = room.filter(|room| *room >= others + bytes).ok_or(Error::OverQuota)?;
        Ok(Some(reservation))
    }
}
