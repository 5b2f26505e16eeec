//! The state of the handlers, and the limits on their transfers: how many run at once, and how fast.

use crate::error::{EndpointError, Result};
use api::types::Requester;
use identity::Action;
use model::TenantId;
use parking_lot::Mutex;
use recordings::Recordings;
use recordings::objects::{Bucket, UploadWriter};
use replica::Node;
use s3s::S3ErrorCode as Code;
use s3s::dto::Owner;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The highest number of simultaneous uploads, downloads and copies of a node. Further ones get `SlowDown`.
const TRANSFERS_MAX: usize = 512;
/// The share of one tenant, so that its slow clients cannot keep all others out.
const TENANT_TRANSFERS_MAX: usize = TRANSFERS_MAX / 2;
/// The bytes of an upload after which the task yields. Hashing and encrypting them takes under a millisecond.
const YIELD_INTERVAL_BYTES: u64 = 256 << 10;

#[derive(Clone)]
pub struct Endpoint {
    pub options: crate::S3Options,
    pub recordings: Arc<Recordings>,
    transfer_counts: TransferCounts,
}

/// A running transfer. Dropping it lets another begin.
pub struct Transfer {
    node: Arc<Node>,
    permit: TransferPermit,
}

/// The number of running transfers by tenant.
#[derive(Clone, Default)]
struct TransferCounts(Arc<Mutex<BTreeMap<TenantId, usize>>>);

struct TransferPermit {
    counts: TransferCounts,
    tenant: TenantId,
}

impl Endpoint {
    pub fn new(recordings: Arc<Recordings>, options: crate::S3Options) -> Self {
        Self { recordings, options, transfer_counts: TransferCounts::default() }
    }

    pub fn start_transfer(&self, requester: &Requester) -> Result<Transfer> {
        let Some(permit) = self.transfer_counts.try_acquire(requester.session.tenant()) else {
            return Err(EndpointError::new(
                Code::SlowDown,
                "this node has too many transfers at once: try again later",
            ));
        };
        Ok(Transfer { node: Arc::clone(&self.recordings.node), permit })
    }

    /// Returns a bucket whose settings are about to be shown.
    pub async fn view_bucket(&self, requester: &Requester, name: &str) -> Result<Bucket> {
        let bucket = self.recordings.authorize_bucket(requester, Action::TableRead, name).await?;
        self.recordings
            .node
            .audit_view(requester, &format!("tenants/{}/tables/{}", bucket.tenant.name, bucket.name))
            .await?;
        Ok(bucket)
    }

    pub fn region(&self) -> String {
        self.options.region.clone()
    }

    /// Returns the owner of everything that a session sees: its tenant.
    pub fn owner(&self, requester: &Requester) -> Owner {
        let name = self.recordings.node.tenant_name(requester.session.tenant());
        Owner { display_name: name.clone(), id: name }
    }
}

impl Transfer {
    /// Waits until the tenant's quota allows these bytes, and counts them.
    pub async fn throttle(&self, bytes: usize) {
        recordings::objects::throttle(&self.node, self.permit.tenant, bytes).await;
    }

    /// Adds bytes to an upload, at the rate that the quota allows.
    pub async fn write(&self, writer: &mut UploadWriter, bytes: &[u8]) -> Result<()> {
        self.throttle(bytes.len()).await;
        let intervals_before = writer.size() / YIELD_INTERVAL_BYTES;
        writer.write(bytes).await?;
        if writer.size() / YIELD_INTERVAL_BYTES > intervals_before {
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

impl TransferCounts {
    fn try_acquire(&self, tenant: TenantId) -> Option<TransferPermit> {
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= TRANSFERS_MAX || counts.get(&tenant) == Some(&TENANT_TRANSFERS_MAX) {
            return None;
        }
        *counts.entry(tenant).or_default() += 1;
        Some(TransferPermit { counts: self.clone(), tenant })
    }
}

impl Drop for TransferPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        if let Some(remaining) = counts.remove(&self.tenant).map(|count| count - 1).filter(|remaining| *remaining > 0) {
            counts.insert(self.tenant, remaining);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_s3_transfers_are_limited_per_tenant_and_node() {
        let counts = TransferCounts::default();
        let take_all = |tenant| std::iter::from_fn(|| counts.try_acquire(TenantId::new(tenant))).collect::<Vec<_>>();
        let first = take_all(1);
        let second = take_all(2);
        assert_eq!([first.len(), second.len(), take_all(3).len()], [TENANT_TRANSFERS_MAX, TENANT_TRANSFERS_MAX, 0]);
        drop((first, second));
        assert!(counts.0.lock().is_empty());
    }
}
