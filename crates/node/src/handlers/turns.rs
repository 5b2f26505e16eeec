//! Turns: while a node is busy, the tenant that sends the most waits, and the others do not.
//!
//! The node is busy if tasks that are ready have to wait for a processor. Requests of the largest tenants measure that,
//! and fewer of them are carried out at once until the wait is short again. A tenant that floods a node which many
//! others use also gets no log entries of its own.

use crate::driver::raft::batch::Urgency;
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
/// The number of other tenants beside which one floods if it sends more than all of them together.
const CROWD: usize = 5;
/// The mean time that ready tasks wait for a processor from which on a node is busy.
const BUSY: Duration = Duration::from_micros(100);
/// The number of waits far below that after which no more are measured until the next comparison.
const CALM_WAITS: u32 = 16;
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
    floods: bool,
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
    /// Whether the tenant floods, and had all its turns in use.
    is_held_back: bool,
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

    /// Returns whether the node has plenty of time. Measuring a wait takes a round of the scheduler, which is spared then.
    fn is_calm(&self) -> bool {
        let (waited, requests) = self.waited;
        self.count >= FIRST && requests >= CALM_WAITS && waited / requests < BUSY / 4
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
        let total: f64 = loads.iter().sum();
        for lane in self.tenants.values_mut() {
            lane.floods = loads.len() > CROWD && lane.load > total - lane.load;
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
        let (permits, floods, is_calm) = {
            let mut lanes = self.0.lock();
            lanes.compare(clock.monotonic());
            let lane = lanes.tenants.entry(tenant).or_default();
            lane.load += 1.0;
            let limit = lane.limit.as_ref()?;
            (Arc::clone(&limit.permits), lane.floods, limit.is_calm())
        };
        let is_held_back = floods && permits.available_permits() == 0;
        let permit = permits.acquire_owned().await.ok()?;
        let turn = Turn { turns: self, tenant, permit: Some(permit), is_held_back };
        if is_calm {
            return Some(turn);
        }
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
        // Its quota holds it back already, and its writes wait for other ones, which would keep their turns from ending.
        if self.waits_for_quota(tenant) {
            return None;
        }
        let clock = &*self.world.clock;
        let came = clock.monotonic();
        let turn = self.turns.take(tenant, clock).await?;
        self.metrics.turn_wait_seconds.inc_by(clock.monotonic().saturating_sub(came).as_secs_f64());
        Some(turn)
    }

    /// Returns the urgency of a write. Up to its quota of requests, a tenant's writes are always prompt.
    pub(super) fn urgency(&self, tenant: TenantId, turn: Option<&Turn<'_>>) -> Urgency {
        let has_quota = || self.control().quotas.get(&tenant).is_some_and(|quota| quota.requests_per_second.is_some());
        let floods = turn.is_some_and(|turn| turn.is_held_back) && !has_quota();
        if floods || self.waits_for_quota(tenant) { Urgency::Patient } else { Urgency::Prompt }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::bed::Bed;
    use futures::FutureExt as _;
    use machine::control::{ControlCommand, ControlOutcome};
    use machine::draft::AuditDraft;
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
    async fn a_tenant_is_held_back_if_it_waits_and_sends_more_than_a_crowd() {
        for (others, each, expect) in [(5, 1, true), (4, 1, false), (30, 2, false)] {
            let (turns, clock) = (Turns::default(), Ticking::default());
            let all: Vec<_> = (0..others).map(|id| (TenantId::new(100 + id), each)).chain([(LARGE, 50)]).collect();
            clock.by_us.store(500, Ordering::Relaxed);
            send(&turns, &clock, 40, &all).await;
            assert_eq!(limit(&turns), Some(1));
            let first = turns.take(LARGE, &clock).await.unwrap();
            assert!(!first.is_held_back, "a turn was free");
            let mut second = Box::pin(turns.take(LARGE, &clock));
            assert!(second.as_mut().now_or_never().is_none());
            drop(first);
            assert_eq!(second.await.unwrap().is_held_back, expect, "beside {others} that send {each}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_floods_writes_promptly_within_a_quota_of_requests() {
        let bed = Bed::start("", detection::rollout::RolloutLimits::default()).await;
        let (node, draft) = (&bed.node, || AuditDraft::new(audit::Action::TenantUpdate));
        let (name, allowed_regions) = ("acme".into(), vec![node.region.id]);
        let create = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
        let Ok(ControlOutcome::Tenant(model::Tenant { id: tenant, .. })) = node.propose_control(&create).await else {
            panic!("no tenant")
        };
        let turn = Turn { turns: &node.turns, tenant, permit: None, is_held_back: true };
        for (requests_per_second, bytes_per_second, expect) in
            [(None, None, Urgency::Patient), (Some(9), None, Urgency::Prompt), (None, Some(9_000), Urgency::Patient)]
        {
            let quota = model::Quota { requests_per_second, bytes_per_second };
            node.propose_control(&ControlCommand::SetQuota { tenant, quota, draft: draft() }).await.unwrap();
            assert_eq!(node.urgency(tenant, Some(&turn)), expect, "{quota:?}");
        }
        drop(turn);
        bed.stop().await;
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
        for measured in (0..2 * CALM_WAITS).map(|number| number < CALM_WAITS) {
            let mut turn = std::pin::pin!(turns.take(LARGE, &clock));
            assert_eq!(turn.as_mut().now_or_never().is_none(), measured, "only a measured request yields");
            if measured {
                turn.await;
            }
        }
        clock.pass(COMPARED_EVERY);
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
