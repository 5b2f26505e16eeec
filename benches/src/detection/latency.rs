//! Measures how long an event waits until it is evaluated, at half of the highest rate.
//!
//! Events become due at a constant rate, and their latency counts from that time, so one slow event also shows in all
//! events that it delays. A machine that stalls delays events too. To measure that share, turns of events alternate
//! with turns of plain arithmetic, on the same schedule and with the same cost per item.

use super::events::START_MS;
use super::rate::{DetectionRate, LoadedRules};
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
const TURN_DURATION_MIN: Duration = Duration::from_millis(200);
/// The number of arithmetic steps in a measurement of their speed.
const CALIBRATION_STEPS: u64 = 200_000;
/// The number of speed measurements, of which the fastest counts.
const CALIBRATION_RUNS: usize = 50;

/// The latencies from the time at which an event was due until its effects were known.
#[derive(Clone, Debug, Serialize)]
pub struct DetectionLatency {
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
pub(super) fn run(
    rate: &DetectionRate,
    rules: &LoadedRules,
    raw_events: &[RawEvent],
    seconds: f64,
) -> Result<DetectionLatency> {
    let per_second = rate.median() / 2.0;
    ensure!(per_second.is_finite() && per_second >= 1.0, "{}: no rate was measured", rate.kind);
    let mut count = (per_second * seconds) as usize;
    if rate.correlations > 0 {
        // With correlations, events are not repeated, because repeated ones would be late.
        count = count.min(raw_events.len());
    }
    let steps = (arithmetic_steps_per_second() / rate.median()).max(1.0) as u64;
    let mut detector = rules.new_detector();
    let mut event_latency = LatencyHistogram::new()?;
    let mut machine_latency = LatencyHistogram::new()?;
    let mut effects = Vec::new();
    let mut next_tick_ms = START_MS;
    let mut events = raw_events.iter().cycle().take(count).enumerate().peekable();
    while events.peek().is_some() {
        event_latency.offer(per_second, events.by_ref(), |(number, raw)| {
            if raw.received_ms >= next_tick_ms {
                next_tick_ms = raw.received_ms + TICK_MS;
                detector.step(raw.received_ms, Input::Tick, &mut effects);
            }
            let result = detector.process_raw(raw.received_ms, raw, &mut effects);
            effects.clear();
            result.map(drop).map_err(|reject| anyhow::anyhow!("event {number}: {}", reject.reason))
        })?;
        machine_latency.offer(per_second, 0.., |_: u64| {
            run_arithmetic(steps);
            Ok(())
        })?;
    }
    Ok(DetectionLatency {
        kind: rate.kind,
        rules: rate.rules + rate.correlations,
        per_second,
        events: event_latency.0.len(),
        p50_us: event_latency.quantile_us(0.5),
        p99_us: event_latency.quantile_us(0.99),
        p999_us: event_latency.quantile_us(0.999),
        max_us: event_latency.quantile_us(1.0),
        machine_p99_us: machine_latency.quantile_us(0.99),
        machine_p999_us: machine_latency.quantile_us(0.999),
    })
}

/// A histogram of latencies in nanoseconds.
struct LatencyHistogram(Histogram<u64>);

impl LatencyHistogram {
    fn new() -> Result<Self> {
        Ok(Self(Histogram::new_with_bounds(1, 60_000_000_000, 3).context("cannot create the histogram")?))
    }

    /// Offers items at a constant rate for one turn. The turn ends once nothing waits, so that everything delayed by a
    /// stall counts.
    fn offer<T>(
        &mut self,
        per_second: f64,
        items: impl Iterator<Item = T>,
        mut serve: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        let started = Instant::now();
        for (number, item) in items.enumerate() {
            let due = started + Duration::from_secs_f64(number as f64 / per_second);
            while Instant::now() < due {
                std::hint::spin_loop();
            }
            serve(item)?;
            let finished = Instant::now();
            self.0.saturating_record((finished - due).as_nanos() as u64);
            if finished - started >= TURN_DURATION_MIN && (finished - due).as_secs_f64() < 1.0 / per_second {
                break;
            }
        }
        Ok(())
    }

    /// Returns a quantile in microseconds.
    fn quantile_us(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e3
    }
}

/// Runs steps that each depend on the one before.
fn run_arithmetic(steps: u64) {
    let mut number = black_box(1_u64);
    for _ in 0..steps {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    }
    black_box(number);
}

/// Returns the number of arithmetic steps in a second when nothing slows them down.
fn arithmetic_steps_per_second() -> f64 {
    let time_run = || {
        let started = Instant::now();
        run_arithmetic(CALIBRATION_STEPS);
        started.elapsed()
    };
    let fastest = (0..CALIBRATION_RUNS).map(|_| time_run()).min().unwrap_or_default();
    CALIBRATION_STEPS as f64 / fastest.as_secs_f64().max(1e-9)
}
