//! Feeds events to a detector and measures its rate.

use super::events::EVENTS_PER_MS;
use anyhow::{Result, bail};
use detection::RawEvent;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use serde::Serialize;

/// The number of events between ticks of the detector.
pub(super) const EVENTS_PER_TICK: usize = 1_000 * EVENTS_PER_MS as usize;

/// The throughput of one product for one kind of events.
#[derive(Clone, Debug, Serialize)]
pub struct DetectionRate {
    /// The product and its matching mode.
    pub product: String,
    /// The kind of events.
    pub kind: &'static str,
    /// The number of events in one round.
    pub events: usize,
    /// The mean size of an event, in bytes.
    pub event_bytes: usize,
    /// Events per second of processor time of the one thread, for each round.
    pub per_cpu_second: Vec<f64>,
    /// The number of alerts in one round.
    pub alerts: u64,
    /// The number of loaded rules on single events.
    pub rules: usize,
    /// The number of loaded correlations.
    pub correlations: usize,
    /// Processor time to read and compile the rules.
    pub load_ms: f64,
    /// The memory of the compiled rules, if it was measured.
    pub rules_bytes: Option<u64>,
    /// Holdfast's throughput divided by this product's, for other products.
    pub ratio: Option<f64>,
}

impl DetectionRate {
    /// Returns the median of all rounds.
    pub fn median(&self) -> f64 {
        crate::load::median(self.per_cpu_second.iter().copied())
    }
}

/// Rules, with the cost of loading them.
pub(super) struct LoadedRules {
    pub(super) set: RuleSet,
    pub(super) load_ms: f64,
    pub(super) memory_bytes: Option<u64>,
}

impl LoadedRules {
    pub(super) fn load(load: impl FnOnce() -> Result<(RuleSet, Vec<RuleError>)>) -> Result<Self> {
        let before = private_memory_bytes();
        let start_s = thread_cpu_seconds();
        let (set, errors) = load()?;
        let load_ms = (thread_cpu_seconds() - start_s) * 1e3;
        let memory_bytes = before.zip(private_memory_bytes()).map(|(before, after)| after.saturating_sub(before));
        if let Some(error) = errors.first() {
            bail!("{error}");
        }
        Ok(Self { set, load_ms, memory_bytes })
    }

    pub(super) fn new_detector(&self) -> Detector {
        Detector::new(self.set.clone(), DetectorOptions::default())
    }

    /// Creates a rate without measurements.
    pub(super) fn empty_rate(&self, kind: &'static str, events: &[RawEvent]) -> DetectionRate {
        DetectionRate {
            product: "Holdfast".to_owned(),
            kind,
            events: events.len(),
            event_bytes: events.iter().map(|raw| raw.bytes.len()).sum::<usize>() / events.len().max(1),
            per_cpu_second: Vec::new(),
            alerts: 0,
            rules: self.set.rules().len(),
            correlations: self.set.correlations().len(),
            load_ms: self.load_ms,
            rules_bytes: self.memory_bytes,
            ratio: None,
        }
    }

    /// Runs all events through a new detector once, and records the throughput.
    pub(super) fn run_round(&self, events: &[RawEvent], rate: &mut DetectionRate) -> Result<()> {
        let mut detector = self.new_detector();
        let start_s = thread_cpu_seconds();
        rate.alerts = feed_events(&mut detector, events, &mut |_| {})?;
        rate.per_cpu_second.push(events.len() as f64 / (thread_cpu_seconds() - start_s).max(1e-6));
        Ok(())
    }
}

/// Feeds events to a detector as a node does. Returns the number of alerts.
pub(super) fn feed_events(
    detector: &mut Detector,
    events: &[RawEvent],
    on_effect: &mut dyn FnMut(&Effect),
) -> Result<u64> {
    let mut effects = Vec::new();
    let mut alerts = 0;
    for (number, raw) in events.iter().enumerate() {
        let result = detector.process_raw(raw.received_ms, raw, &mut effects);
        result.map_err(|reject| anyhow::anyhow!("event {number}: {}", reject.reason))?;
        if number.is_multiple_of(EVENTS_PER_TICK) {
            detector.step(raw.received_ms, Input::Tick, &mut effects);
        }
        for effect in effects.drain(..) {
            alerts += u64::from(matches!(effect, Effect::Alert(_)));
            on_effect(&effect);
        }
    }
    Ok(alerts)
}

/// Returns the private memory of this process; `None` if the kernel does not report it.
fn private_memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").ok()?;
    let line = text.lines().find(|line| line.starts_with("Private_Dirty:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1_024)
}

/// Returns the processor time of this thread.
pub(super) fn thread_cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
