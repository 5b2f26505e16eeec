//! Turns: while a node is busy, the tenant that sends the most waits, and the others do not.
//!
//! The node is busy if tasks that are ready have to wait for a processor. Requests of the largest tenants measure that,
//! and fewer of them are carried out at once until the wait is short again.

use crate::node::Node;
use model::TenantId;
use model::time::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The interval at which tenants are compared, and limits are adjusted.
const COMPARED_EVERY: Duration = Duration::from_millis(100);
/// The part of a tenant's load that still counts at the next comparison. So the load is that of about a second.
const KEPT: f64 = 0.9;
/// A load below this one is forgotten.
const LOAD_MIN: f64 = 0.01;
/// A tenant is large if its load is more than this many times that of the median tenant.
const TIMES: f64 = 4.0;
/// The mean time that ready tasks wait for a processor from which on a node is busy.
const BUSY: Duration = Duration::from_micros(100);
/// The first limit of a large tenant: its number of requests that are carried out at once.
const FIRST: usize = 32;

/// The load of each tenant, and the limits of the large ones.
#[derive(Default)]
pub(crate) struct Turns(Mutex<Lanes>);

#[derive(Default)]
struct Lanes {
    tenants: BTreeMap<TenantId, Lane>,
    compared: Duration,
}

#[derive(Default)]
struct Lane {
    load: f64,
    limit: Option<Limit>,
}

/// The limit of a large tenant.
struct Limit {
    /// The permits for requests. They are closed when the limit ends, so that nobody waits any more.
    permits: Arc<Semaphore>,
    /// The number of permits.
    count: usize,
    /// The number of permits to remove once they are given back.
    surplus: usize,
    /// The total time that requests waited for a processor since the last comparison, and their number.
    waited: (Duration, u32),
}

/// The turn of a request, which ends when this is dropped.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    tenant: TenantId,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut lanes = self.turns.0.lock();
        let limit = lanes.tenants.get_mut(&self.tenant).and_then(|lane| lane.limit.as_mut());
        if let Some(limit) = limit.filter(|limit| limit.surplus > 0) {
            limit.surplus -= 1;
            self.permit.take().into_iter().for_each(OwnedSemaphorePermit::forget);
        }
    }
}

impl Limit {
    fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(FIRST)), count: FIRST, surplus: 0, waited: (Duration::ZERO, 0) }
    }

    /// Allows fewer requests at once if the node is busy, and more if it is not and some are waiting.
    fn adjust(&mut self) {
        let (waited, requests) = std::mem::take(&mut self.waited);
        if requests > 0 && waited / requests > BUSY {
            let less = self.count.div_ceil(4).min(self.count - 1);
            self.count -= less;
            self.surplus += less - self.permits.forget_permits(less);
        } else if self.permits.available_permits() == 0 {
            self.count += 1;
            if self.surplus > 0 {
                self.surplus -= 1;
            } else {
                self.permits.add_permits(1);
            }
        }
    }
}

impl Lanes {
    /// Finds the large tenants, unless that was done a moment ago.
    fn compare(&mut self, now: Duration) {
        if now.saturating_sub(self.compared) < COMPARED_EVERY {
            return;
        }
        self.compared = now;
        self.tenants.retain(|_, lane| lane.load >= LOAD_MIN);
        let mut loads: Vec<f64> = self.tenants.values().map(|lane| lane.load).collect();
        let middle = loads.len().saturating_sub(1) / 2;
        let median =
            if loads.len() < 2 { f64::INFINITY } else { *loads.select_nth_unstable_by(middle, f64::total_cmp).1 };
        for lane in self.tenants.values_mut() {
            match &mut lane.limit {
                Some(limit) if lane.load > TIMES * median => limit.adjust(),
                Some(limit) => {
                    limit.permits.close();
                    lane.limit = None;
                }
                none if lane.load > TIMES * median => *none = Some(Limit::new()),
                None => {}
            }
            lane.load *= KEPT;
        }
    }
}

impl Turns {
    /// Waits until it is a request's turn. Most tenants have no limit, so theirs begin at once.
    async fn take(&self, tenant: TenantId, clock: &dyn Clock) -> Option<Turn<'_>> {
        let permits = {
            let mut lanes = self.0.lock();
            lanes.compare(clock.monotonic());
            let lane = lanes.tenants.entry(tenant).or_default();
            lane.load += 1.0;
            Arc::clone(&lane.limit.as_ref()?.permits)
        };
        let permit = permits.acquire_owned().await.ok()?;
        let turn = Turn { turns: self, tenant, permit: Some(permit) };
        let ready = clock.monotonic();
        tokio::task::yield_now().await;
        let waited = clock.monotonic().saturating_sub(ready);
        if let Some(limit) = self.0.lock().tenants.get_mut(&tenant).and_then(|lane| lane.limit.as_mut()) {
            limit.waited.0 += waited;
            limit.waited.1 += 1;
        }
        Some(turn)
    }
}

impl Node {
    /// Waits until it is the turn of a request for a tenant's records.
    pub(super) async fn take_turn(&self, tenant: TenantId) -> Option<Turn<'_>> {
        let clock = &*self.world.clock;
        let came = clock.monotonic();
        let turn = self.turns.take(tenant, clock).await?;
        self.metrics.turn_wait_seconds.inc_by(clock.monotonic().saturating_sub(came).as_secs_f64());
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::atomic::{AtomicU64, Ordering};

    const SMALL: TenantId = TenantId::new(1);
    const LARGE: TenantId = TenantId::new(2);

    /// A clock that goes on with each look at it.
    #[derive(Default)]
    struct Ticking {
        now_us: AtomicU64,
        by_us: AtomicU64,
    }

    impl Clock for Ticking {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn monotonic(&self) -> Duration {
            Duration::from_micros(self.now_us.fetch_add(self.by_us.load(Ordering::Relaxed), Ordering::Relaxed))
        }
    }

    impl Ticking {
        fn pass(&self, duration: Duration) {
            self.now_us.fetch_add(u64::try_from(duration.as_micros()).unwrap(), Ordering::Relaxed);
        }
    }

    fn limit(turns: &Turns) -> Option<usize> {
        turns.0.lock().tenants.get(&LARGE)?.limit.as_ref().map(|limit| limit.count)
    }

    /// Sends requests for some time, each of which ends at once.
    async fn send(turns: &Turns, clock: &Ticking, intervals: usize, each: &[(TenantId, usize)]) {
        for _ in 0..intervals {
            for (tenant, count) in each {
                for _ in 0..*count {
                    turns.take(*tenant, clock).await;
                }
            }
            clock.pass(COMPARED_EVERY);
        }
    }

    #[tokio::test]
    async fn only_the_largest_tenant_waits_and_only_while_the_node_is_busy() {
        let (turns, clock) = (Turns::default(), Ticking::default());
        send(&turns, &clock, 20, &[(LARGE, 50)]).await;
        assert_eq!(limit(&turns), None, "nobody else is there");
        send(&turns, &clock, 20, &[(LARGE, 50), (SMALL, 40)]).await;
        assert_eq!(limit(&turns), None, "both send much");
        send(&turns, &clock, 40, &[(LARGE, 50), (SMALL, 1)]).await;
        assert_eq!(limit(&turns), Some(FIRST), "there is time for all");
        clock.by_us.store(2_000, Ordering::Relaxed);
        send(&turns, &clock, 40, &[(LARGE, 50), (SMALL, 1)]).await;
        let least = limit(&turns).unwrap();
        assert_eq!(least, 1);
        clock.by_us.store(0, Ordering::Relaxed);
        let mut going = Vec::new();
        for _ in 0..least {
            going.push(turns.take(LARGE, &clock).await.unwrap());
        }
        assert!(turns.take(LARGE, &clock).now_or_never().is_none(), "it waits for its own requests");
        assert!(turns.take(SMALL, &clock).now_or_never().unwrap().is_none(), "others have no limit");
        // Each comparison allows one more while somebody waits.
        for _ in 0..5 {
            clock.pass(COMPARED_EVERY);
            let _ = turns.take(SMALL, &clock).await;
            going.push(turns.take(LARGE, &clock).await.unwrap());
        }
        let mut waiting = Box::pin(turns.take(LARGE, &clock));
        assert!(waiting.as_mut().now_or_never().is_none());
        for _ in 0..200 {
            clock.pass(COMPARED_EVERY);
            let _ = turns.take(SMALL, &clock).await;
        }
        assert!(waiting.await.is_none(), "the limit ended, although no request did");
    }
}
