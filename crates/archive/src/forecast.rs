//! Forecasts: the alerts that rules would have raised on stored events, before they go live.

use crate::archive::{Archive, Tenants};
use crate::audit::Audit;
use crate::layout::Span;
use crate::merge::Merge;
use crate::question::Progress;
use detection::report::{BacktestReport, BacktestRun};
use detection::rules::RuleSet;
use std::time::Duration;

/// The limits of a forecast. When it reaches one, the forecast rests on the events read until then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The number of events.
    pub events_max: usize,
    pub time: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { events_max: 2_000_000, time: Duration::from_secs(60) }
    }
}

/// Runs rules over the events of all tenants in a span. Blocks the thread.
pub fn run(archive: &Archive, rules: &RuleSet, span: Span, bounds: Bounds) -> BacktestReport {
    let progress = Progress::default();
    progress.limit(bounds.time);
    let snapshot = archive.snapshot(&Tenants::All, span);
    let audit = Audit::from(Tenants::All);
    let events = Merge::new(snapshot, span, &audit, &progress);
    let mut backtest = BacktestRun::new(rules);
    for arrived in events.take(bounds.events_max).take_while(|_| progress.end().is_ok()) {
        backtest.process(&arrived.raw, arrived.owner());
    }
    progress.report(archive);
    backtest.finish()
}
