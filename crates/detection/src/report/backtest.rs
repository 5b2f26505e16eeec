//! Backtests: the alerts that rules would have raised for past events, and a forecast of future ones. They use the same
//! matcher and detector as live events.

use crate::AlertId;
use crate::engine::{Detector, DetectorOptions, Effect};
use crate::matcher::MatchWorker;
use crate::rules::RuleSet;
use events::{EventOwner, RawEvent};
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of alerts that are tracked, so that superseded ones can be subtracted.
const ALERTS_MAX: usize = 1_000_000;
/// A time after all events, so that no past event is ahead of it.
const NOW_MS: u64 = u64::MAX / 4;
const DAY_MS: f64 = model::duration::DAY_MS as f64;
/// The minimum time span of a forecast. Events that span less than an hour are treated as spanning one hour.
const SPAN_MIN_MS: u64 = 3_600_000;
/// Once the detector is nearly full, it stops waiting for events that are this much older than the current one.
const OUT_OF_ORDER_MAX_MS: u64 = 600_000;

/// The result of a backtest.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct BacktestReport {
    pub events: u64,
    /// The number of events that could not be read, by reason.
    pub rejected: BTreeMap<String, u64>,
    /// The time from the first event to the last.
    pub span_ms: u64,
    /// Rules that matched, the most frequent first.
    pub rules: Vec<RuleHits>,
    /// The number of alerts and the forecast, by the id of the rule or correlation.
    pub alerts: BTreeMap<String, Forecast>,
}

/// The matches of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RuleHits {
    /// The rule's id.
    pub rule: String,
    pub title: String,
    pub hits: u64,
    /// The time of the first matching event.
    pub first_ms: u64,
    /// The time of the last matching event.
    pub last_ms: u64,
    /// Whether each match would raise an alert instead of only feeding correlations.
    pub alerts: bool,
}

/// The number of a rule's alerts and the forecast that follows from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Forecast {
    /// The number of past alerts.
    pub alerts: u64,
    /// The expected number of alerts a day, if events continue in the same way.
    pub per_day: f64,
    /// The upper bound for the mean number of alerts a day, with a confidence of 99 %, if alerts are independent.
    pub at_most_per_day: f64,
}

impl Forecast {
    /// Returns the forecast for a number of alerts in a time span.
    pub fn new(alerts: u64, span_ms: u64) -> Self {
        let days = span_ms.max(SPAN_MIN_MS) as f64 / DAY_MS;
        // The upper bound of a Poisson mean (Wilson-Hilferty); 2.326 is the 99 % quantile of the normal distribution.
        let count = alerts as f64 + 1.0;
        let root = 1.0 - 1.0 / (9.0 * count) + 2.326 / (3.0 * count.sqrt());
        Self { alerts, per_day: alerts as f64 / days, at_most_per_day: count * root * root * root / days }
    }
}

impl BacktestReport {
    /// Returns the forecast for each rule, for a rollout.
    pub fn forecast(&self) -> BTreeMap<Arc<str>, Forecast> {
        self.alerts.iter().map(|(rule, forecast)| (rule.as_str().into(), *forecast)).collect()
    }
}

/// Runs rules on past events that name their tenants themselves.
pub fn backtest(rules: &RuleSet, events: impl IntoIterator<Item = impl Borrow<RawEvent>>) -> BacktestReport {
    let mut run = BacktestRun::new(rules);
    events.into_iter().for_each(|event| run.process(event.borrow(), EventOwner::FromEvent));
    run.finish()
}

/// A backtest in progress.
pub struct BacktestRun<'a> {
    rules: &'a RuleSet,
    options: DetectorOptions,
    worker: MatchWorker,
    detector: Detector,
    report: BacktestReport,
    /// The number of matches of each rule, with the times of the first and the last matching event.
    hits: BTreeMap<usize, (u64, u64, u64)>,
    alerts: AlertTally,
    effects: Vec<Effect>,
    first_ms: u64,
    last_ms: u64,
    /// The time before which the detector waits for no more events.
    finished_before_ms: u64,
}

impl<'a> BacktestRun<'a> {
    pub fn new(rules: &'a RuleSet) -> Self {
        Self::with_options(rules, DetectorOptions::default())
    }

    /// Starts a backtest whose detector has these limits.
    pub fn with_options(rules: &'a RuleSet, limits: DetectorOptions) -> Self {
        // The lateness is unlimited, because no past event is late.
        let options = DetectorOptions { allowed_lateness_ms: u64::MAX / 8, ..limits };
        Self {
            rules,
            worker: rules.matcher().new_worker(),
            detector: Detector::new(rules.clone(), options.clone()),
            options,
            report: BacktestReport::default(),
            hits: BTreeMap::new(),
            alerts: AlertTally::default(),
            effects: Vec::new(),
            first_ms: u64::MAX,
            last_ms: 0,
            finished_before_ms: 0,
        }
    }

    /// Processes the next event, which belongs to `owner`.
    pub fn process(&mut self, raw: &RawEvent, owner: EventOwner<'_>) {
        self.report.events += 1;
        let scanned = match self.rules.matcher().run_raw_for(&mut self.worker, raw, owner) {
            Ok(scanned) => scanned,
            Err(reject) => {
                *self.report.rejected.entry(reject.reason.label().to_owned()).or_default() += 1;
                return;
            }
        };
        // As in live detection, the time of receipt is used if the event's clock was too far ahead.
        let time_ms = self.options.effective_time_ms(scanned.time_ms, raw.received_ms);
        self.first_ms = self.first_ms.min(time_ms);
        self.last_ms = self.last_ms.max(time_ms);
        for rule in self.worker.hits() {
            let (count, first_ms, last_ms) = self.hits.entry(rule).or_insert((0, u64::MAX, 0));
            *count += 1;
            *first_ms = time_ms.min(*first_ms);
            *last_ms = time_ms.max(*last_ms);
        }
        // The detector merges the records of auditd itself, so it also needs the records that match no rule.
        let is_auditd = scanned.event.is_some_and(|event| event.text(events::event::PARSER_FIELD) == Some("auditd"));
        if (is_auditd || self.worker.hits().len() > 0)
            && self.detector.process_raw_for(NOW_MS, raw, owner, &mut self.effects).is_ok()
        {
            self.make_room(time_ms);
            self.alerts.drain_effects(&mut self.effects);
        }
    }

    /// Frees old state when the detector is about to reach a limit, so that any number of ordered events fits.
    fn make_room(&mut self, time_ms: u64) {
        if time_ms < self.finished_before_ms {
            self.detector.record_skipped_late(NOW_MS, &"streams".into(), 1, &mut self.effects);
        } else if time_ms - self.finished_before_ms > 2 * OUT_OF_ORDER_MAX_MS && self.detector.is_nearly_full() {
            self.finished_before_ms = time_ms - OUT_OF_ORDER_MAX_MS;
            self.detector.finish_before(NOW_MS, self.finished_before_ms, &mut self.effects);
        }
    }

    pub fn finish(mut self) -> BacktestReport {
        self.detector.finish(NOW_MS, &mut self.effects);
        self.alerts.drain_effects(&mut self.effects);
        let mut counts = self.alerts.counts;
        for (rule, shadow) in self.detector.shadows() {
            *counts.entry(rule.clone()).or_default() += shadow.count;
        }
        let span_ms = self.last_ms.saturating_sub(self.first_ms);
        let alerts = counts.iter().map(|(rule, count)| (rule.to_string(), Forecast::new(*count, span_ms))).collect();
        let to_rule_hits = |(index, (hits, first_ms, last_ms)): (usize, (u64, u64, u64))| {
            let reference = &self.rules.rules()[index].header.reference;
            let rule = reference.id.to_string();
            let title = reference.title.to_string();
            RuleHits { rule, title, hits, first_ms, last_ms, alerts: self.rules.raises_alerts(index) }
        };
        let mut rules: Vec<RuleHits> = self.hits.into_iter().map(to_rule_hits).collect();
        rules.sort_by(|a, b| b.hits.cmp(&a.hits).then_with(|| a.rule.cmp(&b.rule)));
        BacktestReport { span_ms, rules, alerts, ..self.report }
    }
}

/// The alerts that still hold, by rule.
#[derive(Default)]
struct AlertTally {
    counts: BTreeMap<Arc<str>, u64>,
    rule_by_alert: BTreeMap<AlertId, Arc<str>>,
}

impl AlertTally {
    fn drain_effects(&mut self, effects: &mut Vec<Effect>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Alert(alert) => {
                    *self.counts.entry(alert.rule.id.clone()).or_default() += 1;
                    if self.rule_by_alert.len() < ALERTS_MAX {
                        self.rule_by_alert.insert(alert.id, alert.rule.id.clone());
                    }
                }
                Effect::Superseded { old, .. } => {
                    if let Some(count) = self.rule_by_alert.remove(&old).and_then(|rule| self.counts.get_mut(&rule)) {
                        *count = count.saturating_sub(1);
                    }
                }
                Effect::Extended { .. } => {}
            }
        }
    }
}
