//! Measures recovery as clients saw it. Does no I/O.
//!
//! Sessions that move between regions do not count: their reads must wait until the region has caught up, which is not
//! a fault.

use crate::recovery::history::{Act, Counts, Operation};
use serde::Serialize;
use std::ops::Range;

/// A second in the unit of histories.
pub const SECOND_US: u64 = 1_000_000;
/// The share of failed operations above which a second is bad.
const ERRORS_MAX: f64 = 0.001;
/// A second is also bad if its 99th percentile exceeds that of the baseline by more than this factor.
const SLOWER_MAX: u64 = 2;
/// The latency up to which no operation counts as slow. It is the time before a SIP caller's first retransmission.
const SLOW_FLOOR_US: u64 = 500_000;

/// The service level before the fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Baseline {
    /// The median latency.
    pub p50_us: u64,
    /// The 99th percentile of the latency.
    pub p99_us: u64,
    /// The numbers of operations.
    #[serde(rename = "tally")]
    pub counts: Counts,
}

impl Baseline {
    /// Returns the latency above which a response is slow.
    pub fn slow_us(&self) -> u64 {
        SLOW_FLOOR_US.max(self.p99_us * SLOWER_MAX)
    }
}

/// The part of a run in which a recovery is measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The time of the fault or of its healing, from which the recovery counts.
    pub event_us: u64,
    /// The range of start times of the operations that count. It may start a little before the event.
    pub asked_us: Range<u64>,
    /// The time for which the service must have met its level when the window ends.
    pub clean_us: u64,
}

impl Window {
    /// Returns the window from an event until a time.
    pub const fn after(event_us: u64, until_us: u64, clean_us: u64) -> Self {
        Self { event_us, asked_us: event_us..until_us, clean_us }
    }

    fn second(&self, operation: &Operation) -> u64 {
        operation.invoked_us.saturating_sub(self.event_us) / SECOND_US
    }

    /// Returns the time until which a failed or slow operation proves an outage: its completion, but at most the end of
    /// the second in which it started. Later operations cover the time after that, so one lost request with a long
    /// timeout does not extend the outage.
    fn noticed_us(&self, operation: &Operation) -> u64 {
        operation.completed_us.min(self.event_us + (self.second(operation) + 1) * SECOND_US)
    }
}

/// The recovery from a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// The time from the fault to the first acknowledged write that began after it.
    pub rto_first_ms: Option<u64>,
    /// The time from the fault until the service met its level again and kept it; `None` if it did not.
    pub rto_slo_ms: Option<u64>,
    /// The time from the fault to the last sign of an outage. The recovery took at least this long.
    pub outage_ms: u64,
    /// The longest time without an acknowledged write.
    pub write_stop_ms: u64,
    /// The numbers of operations that began after the fault.
    #[serde(rename = "tally")]
    pub counts: Counts,
    /// The number of slow responses among them.
    pub slow: u64,
    /// The latency above which a response is slow.
    pub slow_us: u64,
}

/// Whether an operation counts for availability.
pub fn counts(operation: &Operation) -> bool {
    !matches!(operation.act, Act::RoamRead { .. } | Act::RoamWrite { .. })
}

fn quantile(sorted: &[u64], share: f64) -> u64 {
    let index = ((sorted.len() as f64 * share).ceil() as usize).saturating_sub(1);
    sorted.get(index).copied().unwrap_or(0)
}

/// Measures the operations that started after `from_us` and completed before the fault. Operations that the fault
/// delayed are excluded, because they would lower the baseline.
pub fn baseline(history: &[&Operation], from_us: u64, fault_us: u64) -> Baseline {
    let asked = || history.iter().copied().filter(|one| one.invoked_us >= from_us && one.completed_us < fault_us);
    let mut latencies: Vec<u64> = asked().filter(|one| one.is_ok()).map(Operation::latency_us).collect();
    latencies.sort_unstable();
    Baseline { p50_us: quantile(&latencies, 0.5), p99_us: quantile(&latencies, 0.99), counts: Counts::of(asked()) }
}

/// Measures the operations of a window. The history is in the order in which they began.
pub fn recovery(history: &[&Operation], window: &Window, baseline: &Baseline) -> Recovery {
    let event_us = window.event_us;
    let until_us = window.asked_us.end;
    let slow_us = baseline.slow_us();
    let asked: Vec<&Operation> =
        history.iter().copied().filter(|one| window.asked_us.contains(&one.invoked_us)).collect();
    let writes = asked.iter().filter(|one| one.is_acknowledged_write() && one.invoked_us >= event_us);
    let first = writes.map(|one| one.completed_us).min();
    let end_us = asked
        .chunk_by(|one, other| window.second(one) == window.second(other))
        .filter(|second| is_bad_second(second, slow_us))
        .flatten()
        .filter(|one| !one.is_ok() || one.latency_us() > slow_us)
        .map(|one| window.noticed_us(one))
        .max();
    // The service is not back before its first write after the fault, however fast that is.
    let outage_us = end_us.max(first).map_or(0, |end_us| end_us.saturating_sub(event_us));
    let is_clean = event_us + outage_us + window.clean_us <= until_us;
    Recovery {
        rto_first_ms: first.map(|first| (first - event_us) / 1_000),
        rto_slo_ms: (is_clean && first.is_some()).then_some(outage_us / 1_000),
        outage_ms: outage_us / 1_000,
        write_stop_ms: write_stop_us(history, event_us, until_us) / 1_000,
        counts: Counts::of(asked.iter().copied()),
        slow: asked.iter().filter(|one| one.is_ok() && one.latency_us() > slow_us).count() as u64,
        slow_us,
    }
}

fn is_bad_second(second: &[&Operation], slow_us: u64) -> bool {
    let errors = second.iter().filter(|one| !one.is_ok()).count();
    let mut latencies: Vec<u64> = second.iter().filter(|one| one.is_ok()).map(|one| one.latency_us()).collect();
    latencies.sort_unstable();
    errors as f64 > second.len() as f64 * ERRORS_MAX || quantile(&latencies, 0.99) > slow_us
}

/// Returns the longest time between two acknowledged writes around and after a fault.
fn write_stop_us(history: &[&Operation], fault_us: u64, until_us: u64) -> u64 {
    let mut acknowledged: Vec<u64> =
        history.iter().filter(|one| one.is_acknowledged_write()).map(|one| one.completed_us).collect();
    acknowledged.sort_unstable();
    let before = acknowledged.partition_point(|at_us| *at_us < fault_us).saturating_sub(1);
    let after = acknowledged[before.min(acknowledged.len())..].iter().copied().take_while(|at_us| *at_us < until_us);
    let times_us: Vec<u64> = after.chain([until_us]).collect();
    times_us.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// The extent of a loss of acknowledged writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The number of lost writes.
    pub writes: u64,
    /// The time from the acknowledgement of the first lost write to the fault, in milliseconds.
    pub window_ms: u64,
}

/// Measures a loss.
pub fn loss(missing: &[&Operation], fault_us: u64) -> Loss {
    let first = missing.iter().map(|one| one.completed_us).min();
    let window_us = first.map_or(0, |first| fault_us.saturating_sub(first));
    // A loss has a window of at least 1 ms.
    Loss { writes: missing.len() as u64, window_ms: window_us.div_ceil(1_000).max(u64::from(first.is_some())) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::history::Outcome;
    use crate::recovery::history::made::{create, operation};

    const MS: u64 = 1_000;

    /// Creates a write every 10 ms, each taking 5 ms. Those that begin in the outage are answered 5 ms after its end.
    fn load(outage_ms: Range<u64>, total_ms: u64) -> Vec<Operation> {
        let one = |at_ms: u64| {
            let end_ms = if outage_ms.contains(&at_ms) { outage_ms.end } else { at_ms };
            operation(Act::Create { key: at_ms.to_string() }, at_ms * MS, (end_ms + 5) * MS, Outcome::Ok)
        };
        (0..total_ms).step_by(10).map(one).collect()
    }
    fn measured(history: &[Operation]) -> Recovery {
        let history: Vec<&Operation> = history.iter().collect();
        let baseline = baseline(&history, 0, 5_000 * MS);
        assert_eq!(baseline.p99_us, 5 * MS);
        recovery(&history, &Window::after(5_000 * MS, 15_000 * MS, 5_000 * MS), &baseline)
    }

    #[test]
    fn an_outage_is_measured_to_its_last_slow_answer() {
        let recovery = measured(&load(5_000..6_200, 15_000));
        assert_eq!(recovery.rto_first_ms, Some(1_205));
        assert_eq!(recovery.rto_slo_ms, Some(1_205));
        assert_eq!(recovery.write_stop_ms, 1_205 + 5);
        assert_eq!(recovery.counts.failed, 0);
    }

    #[test]
    fn no_outage_takes_as_long_as_a_write() {
        let recovery = measured(&load(0..0, 15_000));
        assert_eq!((recovery.rto_slo_ms, recovery.rto_first_ms), (Some(5), Some(5)));
        assert_eq!(recovery.write_stop_ms, 10);
    }

    #[test]
    fn an_outage_that_does_not_end_in_time_is_unproven() {
        assert_eq!(measured(&load(5_000..11_000, 15_000)).rto_slo_ms, None);
        assert_eq!(measured(&load(5_000..99_000, 15_000)).rto_first_ms, Some(94_005));
    }

    #[test]
    fn operations_that_the_fault_held_up_do_not_lower_the_level() {
        let recovery = measured(&load(4_900..9_000, 15_000));
        assert_eq!((recovery.slow_us, recovery.slow), (SLOW_FLOOR_US, 351));
    }

    #[test]
    fn a_failed_operation_makes_its_second_bad() {
        let mut history = load(0..0, 15_000);
        history[700].outcome = Outcome::Failed;
        let recovery = measured(&history);
        assert_eq!(recovery.rto_slo_ms, Some(2_005));
        assert_eq!(recovery.counts.failed, 1);
    }

    #[test]
    fn a_client_that_gives_up_late_does_not_make_the_outage_longer() {
        let mut history = load(0..0, 15_000);
        history[500].outcome = Outcome::Unknown;
        history[500].completed_us += 9_000 * MS;
        assert_eq!(measured(&history).rto_slo_ms, Some(1_000));
    }

    #[test]
    fn a_loss_is_counted_in_writes_and_time() {
        let one = create("a", 2_000_000, Outcome::Ok);
        let other = create("b", 3_000_000, Outcome::Ok);
        assert_eq!(loss(&[&one, &other], 3_500_000), Loss { writes: 2, window_ms: 1_500 });
        assert_eq!(loss(&[&one], 1_000), Loss { writes: 1, window_ms: 1 });
        assert_eq!(loss(&[], 3_500_000), Loss::default());
    }
}
