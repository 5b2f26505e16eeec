//! Retro-hunts: detection rules over stored events, with the same detector as for live events.

use crate::ArchiveError;
use crate::archive::{Archive, Tenants};
use crate::audit::AuditScope;
use crate::layout::Span;
use crate::merge::EventMerger;
use crate::query::{SearchLimits, SearchProgress};
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::RuleSet;
use detection::{Alert, AlertId};
use events::normalise::normalise_for;
use events::{Event, SourceKind};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The cap on how far before and after the span events are read. The rules' timespans determine the actual margin.
pub const MARGIN_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// The number of alerts that are kept. A hunt says if there were more.
pub const ALERTS_MAX: usize = 5_000;
/// The approximate size of the kept alerts, in bytes.
pub const ALERTS_BYTES_MAX: usize = 64 << 20;
/// The approximate size of an alert, and of each of its events, without their texts.
const OVERHEAD_BYTES: usize = 256;
/// The time by which the detector's clock is advanced after the last event; longer than it waits for late events.
const FINAL_WAIT_MS: u64 = 2 * 3_600_000;
/// The interval of event time after which the detector gets a tick.
const TICK_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub struct Hunt {
    /// The tenants whose events are read.
    pub tenants: Tenants,
    /// The audit log entries that may be read too.
    pub audit: AuditScope,
    /// The span in which the last event of an alert must lie.
    pub span: Span,
    pub rules: RuleSet,
    /// The ids of the rules whose alerts are wanted; empty for all. The other rules still feed correlations.
    pub rule_ids: BTreeSet<String>,
    /// The detector's options as in live detection. Their tenant is part of the alerts' ids.
    pub options: DetectorOptions,
    /// The time up to which events are complete. The clock is not advanced beyond it to close windows.
    pub complete_until_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HuntResult {
    /// The alerts that were not superseded, by the time of their last event.
    pub alerts: Vec<Arc<Alert>>,
    /// Whether there were more alerts than [`ALERTS_MAX`] or [`ALERTS_BYTES_MAX`] allow.
    pub truncated: bool,
    /// The approximate size of the alerts, in bytes.
    #[serde(skip)]
    pub size_bytes: usize,
    /// The number of events that the rules saw.
    pub events: u64,
    /// The number of events that today's parsers reject, by reason.
    pub rejected: BTreeMap<String, u64>,
    /// Notes by the caller on what the hunt left out.
    pub notes: Vec<String>,
}

/// Runs a hunt. Blocks the thread until it is done, cancelled or out of time.
pub fn run(
    archive: &Archive,
    hunt: Hunt,
    limits: SearchLimits,
    progress: &SearchProgress,
) -> Result<HuntResult, ArchiveError> {
    progress.set_timeout(limits.time);
    // The margin is the longest time between events that can affect the same alert.
    let margin_ms = hunt.rules.reach_ms().min(MARGIN_MS_MAX);
    // Events after the span decide about windows that began in it.
    let to_ms = hunt.span.to_ms.saturating_add(margin_ms).min(Span::ALL.to_ms);
    let read_span = Span { from_ms: hunt.span.from_ms.saturating_sub(margin_ms), to_ms };
    let snapshot = archive.snapshot(&hunt.tenants, read_span);
    progress.files_total.store(snapshot.files.len() as u64, Ordering::Relaxed);
    let mut result = HuntResult::default();
    let mut alerts = AlertCollector {
        span: hunt.span,
        rule_ids: hunt.rule_ids,
        by_id: BTreeMap::new(),
        size_bytes: 0,
        truncated: false,
    };
    let options = DetectorOptions { clock_ahead_max_ms: u64::MAX, ..hunt.options };
    let mut detector = Detector::new(hunt.rules, options);
    let mut now_ms = 0;
    let mut effects = Vec::new();
    // The events come sorted by time. `progress.check` fails once the hunt is cancelled or has timed out.
    for stored in EventMerger::new(snapshot, read_span, &hunt.audit, progress) {
        let time_ms = stored.time_ms;
        progress.check()?;
        // The hunt's clock follows the events, so none of them is late or ahead.
        if time_ms >= now_ms + TICK_MS {
            now_ms = time_ms;
            detector.step(now_ms, Input::Tick, &mut effects);
        }
        match normalise_for(&stored.raw, stored.owner()) {
            // An audit log entry that the caller may not read is skipped.
            Ok(event) if stored.raw.source == SourceKind::Audit && !hunt.audit.allows(&stored.tenant, &event) => {}
            Ok(event) => {
                result.events += 1;
                detector.step(time_ms, Input::Event(Event { time_ms, ..event }), &mut effects);
            }
            Err(reject) => *result.rejected.entry(reject.reason.label().to_owned()).or_default() += 1,
        }
        alerts.apply_effects(&mut effects);
    }
    progress.check()?;
    // Lets time pass for windows that are still open.
    let end_ms = hunt.complete_until_ms.min(now_ms + margin_ms + FINAL_WAIT_MS).max(now_ms);
    detector.step(end_ms, Input::Tick, &mut effects);
    alerts.apply_effects(&mut effects);
    progress.report_broken(archive);
    result.truncated = alerts.truncated;
    result.size_bytes = alerts.size_bytes;
    result.alerts = alerts.by_id.into_values().collect();
    result.alerts.sort_by_key(|alert| (alert.last_ms, alert.id));
    progress.rows_matched.store(result.alerts.len() as u64, Ordering::Relaxed);
    Ok(result)
}

/// The wanted alerts, without those that the detector superseded by another one. Other alerts take no space.
struct AlertCollector {
    span: Span,
    rule_ids: BTreeSet<String>,
    by_id: BTreeMap<AlertId, Arc<Alert>>,
    size_bytes: usize,
    truncated: bool,
}

impl AlertCollector {
    fn apply_effects(&mut self, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Alert(alert) if self.is_wanted(&alert) => self.add(alert),
                Effect::Superseded { old, .. } => {
                    if let Some(removed) = self.by_id.remove(&old) {
                        self.size_bytes -= alert_size_bytes(&removed);
                    }
                }
                Effect::Alert(_) | Effect::Extended { .. } => {}
            }
        }
    }

    fn is_wanted(&self, alert: &Alert) -> bool {
        self.span.contains(alert.last_ms)
            && (self.rule_ids.is_empty() || self.rule_ids.contains(alert.rule.id.as_ref()))
    }

    fn add(&mut self, alert: Arc<Alert>) {
        if self.by_id.contains_key(&alert.id) {
            return;
        }
        if self.by_id.len() >= ALERTS_MAX || self.size_bytes >= ALERTS_BYTES_MAX {
            self.truncated = true;
            return;
        }
        self.size_bytes += alert_size_bytes(&alert);
        self.by_id.insert(alert.id, alert);
    }
}

fn alert_size_bytes(alert: &Alert) -> usize {
    alert.events.iter().map(|event| OVERHEAD_BYTES + event.text.len()).sum::<usize>() + OVERHEAD_BYTES
}
