//! The state of the handlers, and the limits on their transfers: how many run at once, and how fast.

use crate::error::{Failure, Result};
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
const TURN_BYTES: u64 = 256 << 10;

#[derive(Clone)]
pub struct Endpoint {
    pub options: crate::Options,
    pub topic: Arc<Recordings>,
    slots: Slots,
}

/// A running transfer. Dropping it lets another begin.
pub struct Transfer {
    node: Arc<Node>,
    slot: Slot,
}

/// The number of running transfers by tenant.
#[derive(Clone, Default)]
struct Slots(Arc<Mutex<BTreeMap<TenantId, usize>>>);

struct Slot {
    slots: Slots,
    tenant: TenantId,
}

impl Endpoint {
    pub fn new(topic: Arc<Recordings>, options: crate::Options) -> Self {
        Self { topic, options, slots: Slots::default() }
    }

    pub fn begin_transfer(&self, who: &Requester) -> Result<Transfer> {
        let Some(slot) = self.slots.take(who.session.tenant()) else {
            return Err(Failure::new(Code::SlowDown, "this node has too many transfers at once: try again later"));
        };
        Ok(Transfer { node: Arc::clone(&self.topic.node), slot })
    }

    /// Returns a bucket whose settings are about to be shown.
    pub async fn view_bucket(&self, who: &Requester, name: &str) -> Result<Bucket> {
        let bucket = self.topic.authorize_bucket(who, Action::TableRead, name).await?;
        self.topic.node.audit_view(who, &format!("tenants/{}/tables/{}", bucket.tenant.name, bucket.name)).await?;
        Ok(bucket)
    }

    pub fn region(&self) -> String {
        self.options.region.clone()
    }

    /// Returns the owner of everything that a session sees: its tenant.
    pub fn owner(&self, who: &Requester) -> Owner {
        let name = self.topic.node.tenant_name(who.session.tenant());
        Owner { display_name: name.clone(), id: name }
    }
}

impl Transfer {
    /// Waits until the tenant's quota allows these bytes, and counts them.
    pub async fn pace(&self, bytes: usize) {
        recordings::objects::throttle(&self.node, self.slot.tenant, bytes).await;
    }

    /// Adds bytes to an upload, at the rate that the quota allows.
    pub async fn write(&self, incoming: &mut UploadWriter, bytes: &[u8]) -> Result<()> {
        self.pace(bytes.len()).await;
        let turn = incoming.size() / TURN_BYTES;
        incoming.write(bytes).await?;
        if incoming.size() / TURN_BYTES > turn {
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

impl Slots {
    fn take(&self, tenant: TenantId) -> Option<Slot> {
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= TRANSFERS_MAX || counts.get(&tenant) == Some(&TENANT_TRANSFERS_MAX) {
            return None;
        }
        *counts.entry(tenant).or_default() += 1;
        Some(Slot { slots: self.clone(), tenant })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.slots.0.lock();
        if let Some(others) = counts.remove(&self.tenant).map(|count| count - 1).filter(|others| *others > 0) {
            counts.insert(self.tenant, others);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_gets_half_of_the_transfers_and_a_node_no_more_than_all() {
        let slots = Slots::default();
        let take_all = |tenant| std::iter::from_fn(|| slots.take(TenantId::new(tenant))).collect::<Vec<_>>();
        let first = take_all(1);
        let second = take_all(2);
        assert_eq!([first.len(), second.len(), take_all(3).len()], [TENANT_TRANSFERS_MAX, TENANT_TRANSFERS_MAX, 0]);
        drop((first, second));
        assert!(slots.0.lock().is_empty());
    }
}
