//! The snapshots of unfinished exports. Storage keeps replaced rows for a snapshot, and a rotation of keys waits for
//! it, so they are limited in number and time.

use super::validity::Validity;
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
const IDLE_TIME: Duration = Duration::from_secs(60);
/// An export expires this long after its first page.
const LIFETIME: Duration = Duration::from_secs(15 * 60);
/// The time after which a client should retry if too many exports are unfinished.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The state that all pages of an export read.
pub(super) struct Snapshot {
    pub(super) reader: PartitionReader,
    pub(super) target: AuthorizedTable,
    pub(super) filter: Option<Filter>,
    pub(super) validity: Validity,
    pub(super) visibility: Visibility,
}

struct Pin<T> {
    tenant: TenantId,
    value: Arc<T>,
    began: Instant,
    used: Instant,
}

/// Values by id, limited in number, which expire when idle or too old.
pub(super) struct Pins<T> {
    pins: Arc<Mutex<BTreeMap<u64, Pin<T>>>>,
    timers: Mutex<JoinSet<()>>,
}

impl<T: Send + Sync + 'static> Pins<T> {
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
                IDLE_TIME.as_secs()
            );
            return Err(Problem::OverQuota { detail, retry_after: RETRY_AFTER });
        }
        let now = Instant::now();
        pins.insert(id, Pin { tenant, value, began: now, used: now });
        let pins = Arc::clone(&self.pins);
        let mut timers = self.timers.lock();
        while timers.try_join_next().is_some() {}
        timers.spawn(async move {
            loop {
                let end = pins.lock().get(&id).map(|pin| (pin.used + IDLE_TIME).min(pin.began + LIFETIME));
                let Some(end) = end.filter(|end| *end > Instant::now()) else { break };
                tokio::time::sleep_until(end).await;
            }
            pins.lock().remove(&id);
        });
        Ok(())
    }

    pub(super) fn get(&self, id: u64) -> Option<Arc<T>> {
        let mut pins = self.pins.lock();
        let pin = pins.get_mut(&id)?;
        pin.used = Instant::now();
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
    async fn pins_are_limited_in_number_and_time() {
        let pins = Pins::new();
        let value = Arc::new(());
        let began = Instant::now();
        let insert = |id, tenant| pins.insert(id, TenantId::new(tenant), Arc::clone(&value)).is_ok();
        assert_eq!([1, 2, 3, 4, 5].map(|id| insert(id, 1)), [true, true, true, true, false]);
        assert!(insert(6, 2));
        let pause = IDLE_TIME - Duration::from_secs(1);
        for _ in 0..2 {
            tokio::time::sleep(pause).await;
            assert!(pins.get(1).is_some());
        }
        assert_eq!(Arc::strong_count(&value), 2, "only the pin in use is left");
        while pins.get(1).is_some() {
            assert!(began.elapsed() < LIFETIME);
            tokio::time::sleep(pause).await;
        }
        assert!(began.elapsed() >= LIFETIME && Arc::strong_count(&value) == 1);
    }
}
