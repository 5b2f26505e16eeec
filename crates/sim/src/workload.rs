//! The clients of the runs that check change logs, audit logs and the event log. They use few hot keys, and send
//! requests without waiting for earlier responses.

use crate::client::{ClientPool, ClientReply, to_outcome};
use crate::door_events::{self, DoorEvent};
use crate::history::{ClientOp, ClientOpKind, OpHistory, OpOutcome};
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
const SCENARIO_PERCENT: u64 = 20;
/// Percentage of accepted events that the client sends again.
const RESEND_PERCENT: u64 = 20;
/// The number of attempts for one write, all with the same idempotency key.
const ATTEMPTS_MAX: usize = 3;
/// The limit of operations in flight per region, which bounds the open loop.
const IN_FLIGHT_MAX: usize = 512;

pub struct LogWorkload {
    pool: Arc<ClientPool>,
    history: OpHistory,
    next_id: AtomicU64,
    /// Whether most operations are events about ever new doors, so that many alerts follow.
    sends_scenarios: bool,
}

impl LogWorkload {
    /// Creates clients that append their operations to `history`.
    pub fn new(pool: Arc<ClientPool>, history: OpHistory, sends_scenarios: bool) -> Arc<Self> {
        Arc::new(Self { pool, history, next_id: AtomicU64::new(1), sends_scenarios })
    }

    /// Sends requests to one region until `stop` is true, then waits for those in flight.
    pub async fn run(self: Arc<Self>, region: usize, mut random: Random, mut stop: watch::Receiver<bool>) {
        let interval_ms = random.between(15, 60);
        let mut in_flight = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                () = tokio::time::sleep(random.millis(1, 2 * interval_ms)) => {}
            }
            while in_flight.try_join_next().is_some() {}
            if in_flight.len() < IN_FLIGHT_MAX {
                let workload = Arc::clone(&self);
                let op_random = Random::new(random.next_u64(), region as u64);
                in_flight.spawn(async move { workload.send_random_op(region, op_random).await });
            }
        }
        while in_flight.join_next().await.is_some() {}
    }

    fn new_op(&self, region: usize, tenant: usize, kind: ClientOpKind, key: &str) -> ClientOp {
        ClientOp {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            region,
            tenant,
            kind,
            key: key.to_owned(),
            invoked_us: self.pool.trace.now_us(),
            returned_us: u64::MAX,
            outcome: OpOutcome::Unknown,
            request: None,
        }
    }

    async fn send_random_op(&self, region: usize, mut random: Random) {
        let tenant = usize::from(random.chance(35));
        let tenant = if TENANTS[tenant].regions.contains(&region) { tenant } else { 0 };
        let call = random.pick(&CALL_KEYS).copied().unwrap_or("c0");
        let roll = random.below(100);
        if self.sends_scenarios && roll < SCENARIO_PERCENT {
            return self.send_scenario(region, random).await;
        }
        let (kind, key) = match roll {
            0..=24 => (ClientOpKind::Put, call),
            25..=39 => (ClientOpKind::Patch, call),
            40..=43 if call.starts_with('d') => (ClientOpKind::Delete, call),
            44..=55 => (ClientOpKind::Transact, call),
            56..=75 => (ClientOpKind::Read, call),
            80..=83 => (ClientOpKind::Login, ""),
            84 => (ClientOpKind::WrongLogin, ""),
            86..=91 => {
                let door = ["door-a", "door-b"][usize::from(random.chance(50))];
                (ClientOpKind::Ingest(self.forced_door_event(&mut random)), door)
            }
            _ => (ClientOpKind::LocalRead, call),
        };
        self.send(self.new_op(region, tenant, kind, key), &mut random).await;
    }

    fn now_ms(&self) -> u64 {
        self.pool.trace.now_us() / 1_000
    }

    fn forced_door_event(&self, random: &mut Random) -> DoorEvent {
        let time_ms = self.now_ms();
        let has_idempotency_key = random.chance(50);
        DoorEvent {
            kind: door_events::FORCED_KIND,
            host: 0,
            time_ms,
            value: 0,
            uid: None,
            copy: 0,
            has_idempotency_key,
        }
    }

    /// Sends the events of a scenario about a new door.
    async fn send_scenario(&self, region: usize, mut random: Random) {
        let door = format!("door-{}", self.next_id.fetch_add(1, Ordering::Relaxed));
        let started = tokio::time::Instant::now();
        for (send_ms, event) in door_events::generate(&mut random, &door, self.now_ms()) {
            tokio::time::sleep_until(started + Duration::from_millis(send_ms)).await;
            self.send(self.new_op(region, 0, ClientOpKind::Ingest(event), &door), &mut random).await;
        }
    }

    /// Sends a request, retries it if it is idempotent and its outcome is unknown, and records the final outcome.
    async fn send(&self, mut op: ClientOp, random: &mut Random) -> ClientReply {
        let attempts = if op.is_idempotent() { ATTEMPTS_MAX } else { 1 };
        let mut reply = ClientReply::Unknown;
        let mut is_certain = true;
        for attempt in 0..attempts {
            if attempt > 0 {
                tokio::time::sleep(random.millis(20, 600)).await;
            }
            reply = self.pool.send(&op, random).await;
            match &reply {
                ClientReply::Unknown => is_certain = false,
                _ => break,
            }
        }
        // A failure proves nothing if an earlier attempt may still take effect.
        op.outcome = match to_outcome(&reply) {
            OpOutcome::Failed if !is_certain => OpOutcome::Unknown,
            other => other,
        };
        if let ClientReply::Ok(success) = &reply {
            op.request = Some((success.request_id, success.replayed));
        }
        if matches!(op.kind, ClientOpKind::Ingest(_))
            && op.outcome != OpOutcome::Failed
            && random.chance(RESEND_PERCENT)
        {
            tokio::time::sleep(random.millis(0, 20_000)).await;
            // The node may have forgotten the event, or never received it. A certain outcome stays as it is.
            if matches!((self.pool.send(&op, random).await, op.outcome), (ClientReply::Ok(_), OpOutcome::Unknown)) {
                op.outcome = OpOutcome::Ok;
            }
        }
        op.returned_us = if op.outcome == OpOutcome::Unknown { u64::MAX } else { self.pool.trace.now_us() };
        self.history.lock().push(op);
        reply
    }

    /// Writes in every allowed region until each write succeeds, to show that the cluster serves again.
    pub async fn await_writable(&self, mut random: Random, timeout: Duration) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + timeout;
        for (tenant, plan) in TENANTS.iter().enumerate() {
            for region in plan.regions {
                loop {
                    let op = self.new_op(*region, tenant, ClientOpKind::Put, CALL_KEYS[0]);
                    let reply = self.send(op, &mut random).await;
                    if matches!(reply, ClientReply::Ok(_)) {
                        break;
                    }
                    if tokio::time::Instant::now() >= deadline {
                        return Err(format!("{} cannot write in region {region}: {reply:?}", plan.name));
                    }
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        Ok(())
    }
}
