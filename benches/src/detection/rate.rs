//! Feeds events to a detector and measures its rate.

use super::events::EVENTS_PER_MS;
use anyhow::{Result, bail};
use detection::RawEvent;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use serde::Serialize;

/// The number of events between ticks of the detector.
pub(super) const TICK_EVERY: usize = 1_000 * EVENTS_PER_MS as usize;

/// The throughput of one product for one kind of events.
#[derive(Clone, Debug, Serialize)]
pub struct Rate {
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

impl Rate {
    /// Returns the median of all rounds.
    pub fn median(&self) -> f64 {
        crate::load::middle(self.per_cpu_second.iter().copied())
    }
}

/// Rules, with the cost of loading them.
pub(super) struct Rules {
    pub(super) set: RuleSet,
    pub(super) load_ms: f64,
    pub(super) bytes: Option<u64>,
}

impl Rules {
    pub(super) fn load(load: impl FnOnce() -> Result<(RuleSet, Vec<RuleError>)>) -> Result<Self> {
        let before = memory_bytes();
        let begun = thread_seconds();
        let (set, errors) = load()?;
        let load_ms = (thread_seconds() - begun) * 1e3;
        let bytes = before.zip(memory_bytes()).map(|(before, after)| after.saturating_sub(before));
        if let Some(error) = errors.first() {
            bail!("{error}");
        }
        Ok(Self { set, load_ms, bytes })
    }

    pub(super) fn detector(&self) -> Detector {
        Detector::new(self.set.clone(), DetectorOptions::default())
    }

    /// Creates a rate without measurements.
    pub(super) fn rate(&self, kind: &'static str, raws: &[RawEvent]) -> Rate {
        Rate {
            product: "Holdfast".to_owned(),
            kind,
            events: raws.len(),
            event_bytes: raws.iter().map(|raw| raw.bytes.len()).sum::<usize>() / raws.len().max(1),
            per_cpu_second: Vec::new(),
            alerts: 0,
            rules: self.set.rules().len(),
            correlations: self.set.correlations().len(),
            load_ms: self.load_ms,
            rules_bytes: self.bytes,
            ratio: None,
        }
    }

    /// Runs all events through a new detector once, and records the throughput.
    pub(super) fn round(&self, raws: &[RawEvent], rate: &mut Rate) -> Result<()> {
        let mut detector = self.detector();
        let begun = thread_seconds();
        rate.alerts = feed(&mut detector, raws, &mut |_| {})?;
        rate.per_cpu_second.push(raws.len() as f64 / (thread_seconds() - begun).max(1e-6));
        Ok(())
    }
}

/// Feeds events to a detector as a node does. Returns the number of alerts.
pub(super) fn feed(detector: &mut Detector, raws: &[RawEvent], told: &mut dyn FnMut(&Effect)) -> Result<u64> {
    let mut effects = Vec::new();
    let mut alerts = 0;
    for (number, raw) in raws.iter().enumerate() {
        let taken = detector.process_raw(raw.received_ms, raw, &mut effects);
        taken.map_err(|reject| anyhow::anyhow!("event {number}: {}", reject.reason))?;
        if number.is_multiple_of(TICK_EVERY) {
            detector.step(raw.received_ms, Input::Tick, &mut effects);
        }
        for effect in effects.drain(..) {
            alerts += u64::from(matches!(effect, Effect::Alert(_)));
            told(&effect);
        }
    }
    Ok(alerts)
}

/// Returns the private memory of this process; `None` if the kernel does not report it.
fn memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").ok()?;
    let line = text.lines().find(|line| line.starts_with("Private_Dirty:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1_024)
}

/// Returns the processor time of this thread.
pub(super) fn thread_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
