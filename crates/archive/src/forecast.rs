//! Forecasts: the alerts that rules would have raised on stored events, before they go live.

use crate::archive::{Archive, Tenants};
use crate::audit::AuditScope;
use crate::layout::Span;
use crate::merge::EventMerger;
use crate::query::SearchProgress;
use detection::report::{BacktestReport, BacktestRun};
use detection::rules::RuleSet;
use std::time::Duration;

/// The limits of a forecast. When it reaches one, the forecast rests on the events read until then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForecastLimits {
    /// The number of events.
    pub events_max: usize,
    pub timeout: Duration,
}

impl Default for ForecastLimits {
    fn default() -> Self {
        Self { events_max: 2_000_000, timeout: Duration::from_secs(60) }
    }
}

/// Runs rules over the events of all tenants in a span. Blocks the thread.
pub fn run(archive: &Archive, rules: &RuleSet, span: Span, limits: ForecastLimits) -> BacktestReport {
    let progress = SearchProgress::default();
    progress.set_timeout(limits.timeout);
    let snapshot = archive.snapshot(&Tenants::All, span);
    let audit = AuditScope::from(Tenants::All);
    let events = EventMerger::new(snapshot, span, &audit, &progress);
    let mut backtest = BacktestRun::new(rules);
    for event in events.take(limits.events_max).take_while(|_| progress.check().is_ok()) {
        backtest.process(&event.raw, event.owner());
    }
    progress.report_broken(archive);
    backtest.finish()
}
