//! The clients of the runs that check change logs, audit logs and the event log. They use few hot keys, and send
//! requests without waiting for earlier responses.

use crate::client::{ClientPool, Reply, outcome_of};
use crate::history::{History, Kind, Op, Outcome};
use crate::plot::{self, Signal};
use crate::random::Random;
use crate::setup::TENANTS;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The keys of calls: `c…` are never deleted, `d…` may be.
pub const CALL_KEYS: [&str; 5] = ["c0", "c1", "c2", "d0", "d1"];
/// Percentage of operations that start a scenario of several events in runs that kill leaseholders.
const PLOT_PERCENT: u64 = 20;
/// Percentage of accepted events that the client sends again.
const RESEND_PERCENT: u64 = 20;
/// The number of attempts for one write, all with the same idempotency key.
const ATTEMPTS: usize = 3;
/// The limit of operations in flight per region, which bounds the open loop.
const IN_FLIGHT_MAX: usize = 512;

pub struct Workload {
    pool: Arc<ClientPool>,
    history: History,
    next: AtomicU64,
    /// Whether most operations are events about ever new doors, so that many alerts follow.
    is_hunt: bool,
}

impl Workload {
    /// Creates clients that append their operations to `history`.
    pub fn new(pool: Arc<ClientPool>, history: History, is_hunt: bool) -> Arc<Self> {
        Arc::new(Self { pool, history, next: AtomicU64::new(1), is_hunt })
    }

    /// Sends requests to one region until `stop` is true, then waits for those in flight.
    pub async fn run(self: Arc<Self>, region: usize, mut random: Random, mut stop: watch::Receiver<bool>) {
        let pace_ms = random.between(15, 60);
        let mut in_flight = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                () = tokio::time::sleep(random.millis(1, 2 * pace_ms)) => {}
            }
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() < IN_FLIGHT_MAX {
                let one = Arc::clone(&self);
                let own = Random::new(random.next_u64(), region as u64);
                in_flight.spawn(async move { one.random_op(region, own).await });
            }
        }
        while in_flight.join_next().await.is_some() {}
    }

    fn op(&self, region: usize, tenant: usize, kind: Kind, key: &str) -> Op {
        Op {
            id: self.next.fetch_add(1, Ordering::Relaxed),
            region,
            tenant,
            kind,
            key: key.to_owned(),
            invoked: self.pool.trace.now_us(),
            returned: u64::MAX,
            outcome: Outcome::Unknown,
            request: None,
        }
    }

    async fn random_op(&self, region: usize, mut random: Random) {
        let tenant = usize::from(random.chance(35));
        let tenant = if TENANTS[tenant].regions.contains(&region) { tenant } else { 0 };
        let call = random.pick(&CALL_KEYS).copied().unwrap_or("c0");
        let roll = random.below(100);
        if self.is_hunt && roll < PLOT_PERCENT {
            return self.plot(region, random).await;
        }
        let (kind, key) = match roll {
            0..=24 => (Kind::Put, call),
            25..=39 => (Kind::Patch, call),
            40..=43 if call.starts_with('d') => (Kind::Delete, call),
            44..=55 => (Kind::Transact, call),
            56..=75 => (Kind::Read, call),
            80..=83 => (Kind::Login, ""),
            84 => (Kind::WrongLogin, ""),
            86..=91 => {
                let door = ["door-a", "door-b"][usize::from(random.chance(50))];
                (Kind::Ingest(self.forced(&mut random)), door)
            }
            _ => (Kind::LocalRead, call),
        };
        self.send(self.op(region, tenant, kind, key), &mut random).await;
    }

    fn now_ms(&self) -> u64 {
        self.pool.trace.now_us() / 1_000
    }

    fn forced(&self, random: &mut Random) -> Signal {
        let at_ms = self.now_ms();
        let is_keyed = random.chance(50);
        Signal { kind: plot::FORCED, host: 0, at_ms, value: 0, uid: None, copy: 0, is_keyed }
    }

    /// Sends the events of a scenario about a new door.
    async fn plot(&self, region: usize, mut random: Random) {
        let door = format!("door-{}", self.next.fetch_add(1, Ordering::Relaxed));
        let began = tokio::time::Instant::now();
        for (send_ms, signal) in plot::generate(&mut random, &door, self.now_ms()) {
            tokio::time::sleep_until(began + Duration::from_millis(send_ms)).await;
            self.send(self.op(region, 0, Kind::Ingest(signal), &door), &mut random).await;
        }
    }

    /// Sends a request, retries it if it is idempotent and its outcome is unknown, and records the final outcome.
    async fn send(&self, mut op: Op, random: &mut Random) -> Reply {
        let attempts = if op.is_repeatable() { ATTEMPTS } else { 1 };
        let mut last = Reply::Unknown;
        let mut is_certain = true;
        for attempt in 0..attempts {
            if attempt > 0 {
                tokio::time::sleep(random.millis(20, 600)).await;
            }
            last = self.pool.send(&op, random).await;
            match &last {
                Reply::Unknown => is_certain = false,
                _ => break,
            }
        }
        // A failure proves nothing if an earlier attempt may still take effect.
        op.outcome = match outcome_of(&last) {
            Outcome::Failed if !is_certain => Outcome::Unknown,
            other => other,
        };
        if let Reply::Ok(done) = &last {
            op.request = Some((done.request, done.replayed));
        }
        if matches!(op.kind, Kind::Ingest(_)) && op.outcome != Outcome::Failed && random.chance(RESEND_PERCENT) {
            tokio::time::sleep(random.millis(0, 20_000)).await;
            // The node may have forgotten the event, or never received it. A certain outcome stays as it is.
            if matches!((self.pool.send(&op, random).await, op.outcome), (Reply::Ok(_), Outcome::Unknown)) {
                op.outcome = Outcome::Ok;
            }
        }
        op.returned = if op.outcome == Outcome::Unknown { u64::MAX } else { self.pool.trace.now_us() };
        self.history.lock().push(op);
        last
    }

    /// Writes in every allowed region until each write succeeds, to show that the cluster serves again.
    pub async fn prove_service(&self, mut random: Random, within: Duration) -> Result<(), String> {
        let until = tokio::time::Instant::now() + within;
        for (tenant, plan) in TENANTS.iter().enumerate() {
            for region in plan.regions {
                loop {
                    let op = self.op(*region, tenant, Kind::Put, CALL_KEYS[0]);
                    let reply = self.send(op, &mut random).await;
                    if matches!(reply, Reply::Ok(_)) {
                        break;
                    }
                    if tokio::time::Instant::now() >= until {
                        return Err(format!("{} cannot write in region {region}: {reply:?}", plan.name));
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        Ok(())
    }
}
