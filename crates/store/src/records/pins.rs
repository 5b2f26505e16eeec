//! The snapshots of unfinished exports. Storage keeps replaced rows for a snapshot, and a rotation of keys waits for
//! it, so they are limited in number and time.

use super::validity::SnapshotValidity;
use super::visibility::Visibility;
use api::ApiResult;
use api::problem::Problem;
use machine::reads::reader::PartitionReader;
use model::TenantId;
use model::filter::Filter;
use parking_lot::Mutex;
use replica::auth::authorize::AuthorizedTable;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const TENANT_EXPORTS_MAX: usize = 4;
const NODE_EXPORTS_MAX: usize = 32;
/// An export expires this long after its latest page.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// An export expires this long after its first page.
const LIFETIME_MAX: Duration = Duration::from_secs(15 * 60);
/// The time after which a client should retry if too many exports are unfinished.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The state that all pages of an export read.
pub(super) struct ExportSnapshot {
    pub(super) reader: PartitionReader,
    pub(super) target: AuthorizedTable,
    pub(super) filter: Option<Filter>,
    pub(super) validity: SnapshotValidity,
    pub(super) visibility: Visibility,
}

struct PinEntry<T> {
    tenant: TenantId,
    value: Arc<T>,
    created_at: Instant,
    last_used_at: Instant,
}

/// Values by id, limited in number, which expire when idle or too old.
pub(super) struct PinRegistry<T> {
    pins: Arc<Mutex<BTreeMap<u64, PinEntry<T>>>>,
    timers: Mutex<JoinSet<()>>,
}

impl<T: Send + Sync + 'static> PinRegistry<T> {
    pub(super) fn new() -> Self {
        Self { pins: Arc::default(), timers: Mutex::new(JoinSet::new()) }
    }

    pub(super) fn insert(&self, id: u64, tenant: TenantId, value: Arc<T>) -> ApiResult<()> {
        let mut pins = self.pins.lock();
        if pins.len() >= NODE_EXPORTS_MAX
            || pins.values().filter(|pin| pin.tenant == tenant).count() >= TENANT_EXPORTS_MAX
        {
            let detail = format!(
                "other exports are unfinished: a node keeps {TENANT_EXPORTS_MAX} of a tenant and {NODE_EXPORTS_MAX} of \
                 all, each until its last page, `end=true`, or {} s without a request",
                IDLE_TIMEOUT.as_secs()
            );
            return Err(Problem::OverQuota { detail, retry_after: RETRY_AFTER });
        }
        let now = Instant::now();
        pins.insert(id, PinEntry { tenant, value, created_at: now, last_used_at: now });
        let pins = Arc::clone(&self.pins);
        let mut timers = self.timers.lock();
        while timers.try_join_next().is_some() {}
        timers.spawn(async move {
            loop {
                let deadline = pins
                    .lock()
                    .get(&id)
                    .map(|pin| (pin.last_used_at + IDLE_TIMEOUT).min(pin.created_at + LIFETIME_MAX));
                let Some(deadline) = deadline.filter(|deadline| *deadline > Instant::now()) else { break };
                tokio::time::sleep_until(deadline).await;
            }
            pins.lock().remove(&id);
        });
        Ok(())
    }

    pub(super) fn get(&self, id: u64) -> Option<Arc<T>> {
        let mut pins = self.pins.lock();
        let pin = pins.get_mut(&id)?;
        pin.last_used_at = Instant::now();
        Some(Arc::clone(&pin.value))
    }

    pub(super) fn remove(&self, id: u64) {
        self.pins.lock().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn export_snapshots_are_limited_per_tenant_and_expire() {
        let pins = PinRegistry::new();
        let value = Arc::new(());
        let started = Instant::now();
        let insert = |id, tenant| pins.insert(id, TenantId::new(tenant), Arc::clone(&value)).is_ok();
        assert_eq!([1, 2, 3, 4, 5].map(|id| insert(id, 1)), [true, true, true, true, false]);
        assert!(insert(6, 2));
        let interval = IDLE_TIMEOUT - Duration::from_secs(1);
        for _ in 0..2 {
            tokio::time::sleep(interval).await;
            assert!(pins.get(1).is_some());
        }
        assert_eq!(Arc::strong_count(&value), 2, "only the pin in use is left");
        while pins.get(1).is_some() {
            assert!(started.elapsed() < LIFETIME_MAX);
            tokio::time::sleep(interval).await;
        }
        assert!(started.elapsed() >= LIFETIME_MAX && Arc::strong_count(&value) == 1);
    }
}
