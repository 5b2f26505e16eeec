//! Measures how long an event waits until it is evaluated, at half of the highest rate.
//!
//! Events become due at a constant rate, and their latency counts from that time, so one slow event also shows in all
//! events that it delays. A machine that stalls delays events too. To measure that share, turns of events alternate
//! with turns of plain arithmetic, on the same schedule and with the same cost per item.

use super::events::BEGIN_MS;
use super::rate::{Rate, Rules};
use anyhow::{Context as _, Result, ensure};
use detection::RawEvent;
use detection::engine::Input;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::hint::black_box;
use std::time::{Duration, Instant};

/// Milliseconds between ticks of the detector.
const TICK_MS: u64 = 1_000;
/// The least duration of a turn of events, and of one of arithmetic.
const TURN: Duration = Duration::from_millis(200);
/// The number of arithmetic steps in a measurement of their speed.
const PACE_STEPS: u64 = 200_000;
/// The number of speed measurements, of which the fastest counts.
const PACES: usize = 50;

/// The latencies from the time at which an event was due until its effects were known.
#[derive(Clone, Debug, Serialize)]
pub struct Latency {
    /// The kind of events.
    pub kind: &'static str,
    /// The number of rules and correlations.
    pub rules: usize,
    /// The number of events offered in a second.
    pub per_second: f64,
    /// The number of events offered.
    pub events: u64,
    /// The median latency, in microseconds.
    pub p50_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
    /// The longest latency.
    pub max_us: f64,
    /// The 99th percentile for arithmetic instead of events, which shows what the machine adds.
    pub machine_p99_us: f64,
    /// The 99.9th percentile for arithmetic.
    pub machine_p999_us: f64,
}

/// Offers events for a number of seconds, at half the measured rate.
pub(super) fn run(rate: &Rate, rules: &Rules, raws: &[RawEvent], seconds: f64) -> Result<Latency> {
    let per_second = rate.median() / 2.0;
    ensure!(per_second.is_finite() && per_second >= 1.0, "{}: no rate was measured", rate.kind);
    let mut count = (per_second * seconds) as usize;
    if rate.correlations > 0 {
        // With correlations, events are not repeated, because repeated ones would be late.
        count = count.min(raws.len());
    }
    let steps = (pace() / rate.median()).max(1.0) as u64;
    let mut detector = rules.detector();
    let mut waited = Waited::new()?;
    let mut machine = Waited::new()?;
    let mut effects = Vec::new();
    let mut next_tick_ms = BEGIN_MS;
    let mut events = raws.iter().cycle().take(count).enumerate().peekable();
    while events.peek().is_some() {
        waited.offer(per_second, events.by_ref(), |(number, raw)| {
            if raw.received_ms >= next_tick_ms {
                next_tick_ms = raw.received_ms + TICK_MS;
                detector.step(raw.received_ms, Input::Tick, &mut effects);
            }
            let taken = detector.process_raw(raw.received_ms, raw, &mut effects);
            effects.clear();
            taken.map(drop).map_err(|reject| anyhow::anyhow!("event {number}: {}", reject.reason))
        })?;
        machine.offer(per_second, 0.., |_: u64| {
            arithmetic(steps);
            Ok(())
        })?;
    }
    Ok(Latency {
        kind: rate.kind,
        rules: rate.rules + rate.correlations,
        per_second,
        events: waited.0.len(),
        p50_us: waited.at(0.5),
        p99_us: waited.at(0.99),
        p999_us: waited.at(0.999),
        max_us: waited.at(1.0),
        machine_p99_us: machine.at(0.99),
        machine_p999_us: machine.at(0.999),
    })
}

/// A histogram of latencies in nanoseconds.
struct Waited(Histogram<u64>);

impl Waited {
    fn new() -> Result<Self> {
        Ok(Self(Histogram::new_with_bounds(1, 60_000_000_000, 3).context("cannot create the histogram")?))
    }

    /// Offers items at a constant rate for one turn. The turn ends once nothing waits, so that everything delayed by a
    /// stall counts.
    fn offer<T>(
        &mut self,
        per_second: f64,
        all: impl Iterator<Item = T>,
        mut serve: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        let begun = Instant::now();
        for (number, one) in all.enumerate() {
            let due = begun + Duration::from_secs_f64(number as f64 / per_second);
            while Instant::now() < due {
                std::hint::spin_loop();
            }
            serve(one)?;
            let done = Instant::now();
            self.0.saturating_record((done - due).as_nanos() as u64);
            if done - begun >= TURN && (done - due).as_secs_f64() < 1.0 / per_second {
                break;
            }
        }
        Ok(())
    }

    /// Returns a quantile in microseconds.
    fn at(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e3
    }
}

/// Runs steps that each depend on the one before.
fn arithmetic(steps: u64) {
    let mut number = black_box(1_u64);
    for _ in 0..steps {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    }
    black_box(number);
}

/// Returns the number of arithmetic steps in a second when nothing slows them down.
fn pace() -> f64 {
    let once = || {
        let begun = Instant::now();
        arithmetic(PACE_STEPS);
        begun.elapsed()
    };
    let quickest = (0..PACES).map(|_| once()).min().unwrap_or_default();
    PACE_STEPS as f64 / quickest.as_secs_f64().max(1e-9)
}
