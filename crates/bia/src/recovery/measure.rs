//! Measures recovery as clients saw it. Does no I/O.
//!
//! Sessions that move between regions do not count: their reads must wait until the region has caught up, which is not
//! a fault.

use crate::recovery::history::{Operation, OperationCounts, OperationKind};
use serde::Serialize;
use std::ops::Range;

/// A second in the unit of histories.
pub const SECOND_US: u64 = 1_000_000;
/// The share of failed operations above which a second is bad.
const ERROR_RATE_MAX: f64 = 0.001;
/// A second is also bad if its 99th percentile exceeds that of the baseline by more than this factor.
const SLOWDOWN_FACTOR_MAX: u64 = 2;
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
    pub counts: OperationCounts,
}

impl Baseline {
    /// Returns the latency above which a response is slow.
    pub fn slow_threshold_us(&self) -> u64 {
        SLOW_FLOOR_US.max(self.p99_us * SLOWDOWN_FACTOR_MAX)
    }
}

/// The part of a run in which a recovery is measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeasurementWindow {
    /// The time of the fault or of its healing, from which the recovery counts.
    pub event_us: u64,
    /// The range of start times of the operations that count. It may start a little before the event.
    pub invoked_us: Range<u64>,
    /// The time for which the service must have met its level when the window ends.
    pub stable_us: u64,
}

impl MeasurementWindow {
    /// Returns the window from an event until a time.
    pub const fn after_event(event_us: u64, until_us: u64, stable_us: u64) -> Self {
        Self { event_us, invoked_us: event_us..until_us, stable_us }
    }

    fn second_index(&self, operation: &Operation) -> u64 {
        operation.invoked_us.saturating_sub(self.event_us) / SECOND_US
    }

    /// Returns the time until which a failed or slow operation proves an outage: its completion, but at most the end of
    /// the second in which it started. Later operations cover the time after that, so one lost request with a long
    /// timeout does not extend the outage.
    fn outage_end_us(&self, operation: &Operation) -> u64 {
        operation.completed_us.min(self.event_us + (self.second_index(operation) + 1) * SECOND_US)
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
    pub counts: OperationCounts,
    /// The number of slow responses among them.
    pub slow: u64,
    /// The latency above which a response is slow.
    pub slow_us: u64,
}

/// Whether an operation counts for availability.
pub fn affects_availability(operation: &Operation) -> bool {
    !matches!(operation.act, OperationKind::RoamRead { .. } | OperationKind::RoamWrite { .. })
}

fn quantile(sorted: &[u64], share: f64) -> u64 {
    let index = ((sorted.len() as f64 * share).ceil() as usize).saturating_sub(1);
    sorted.get(index).copied().unwrap_or(0)
}

/// Measures the operations that started after `from_us` and completed before the fault. Operations that the fault
/// delayed are excluded, because they would lower the baseline.
pub fn measure_baseline(history: &[&Operation], from_us: u64, fault_us: u64) -> Baseline {
    let operations = || {
        history.iter().copied().filter(|operation| operation.invoked_us >= from_us && operation.completed_us < fault_us)
    };
    let mut latencies: Vec<u64> =
        operations().filter(|operation| operation.is_ok()).map(Operation::latency_us).collect();
    latencies.sort_unstable();
    Baseline {
        p50_us: quantile(&latencies, 0.5),
        p99_us: quantile(&latencies, 0.99),
        counts: OperationCounts::from_operations(operations()),
    }
}

/// Measures the operations of a window. The history is in the order in which they began.
pub fn measure_recovery(history: &[&Operation], window: &MeasurementWindow, baseline: &Baseline) -> Recovery {
    let event_us = window.event_us;
    let until_us = window.invoked_us.end;
    let slow_threshold_us = baseline.slow_threshold_us();
    let operations: Vec<&Operation> =
        history.iter().copied().filter(|operation| window.invoked_us.contains(&operation.invoked_us)).collect();
    let writes =
        operations.iter().filter(|operation| operation.is_acknowledged_write() && operation.invoked_us >= event_us);
    let first_write_us = writes.map(|operation| operation.completed_us).min();
    let end_us = operations
        .chunk_by(|operation, other| window.second_index(operation) == window.second_index(other))
        .filter(|second| is_bad_second(second, slow_threshold_us))
        .flatten()
        .filter(|operation| !operation.is_ok() || operation.latency_us() > slow_threshold_us)
        .map(|operation| window.outage_end_us(operation))
        .max();
    // The service is not back before its first write after the fault, however fast that is.
    let outage_us = end_us.max(first_write_us).map_or(0, |end_us| end_us.saturating_sub(event_us));
    let is_stable = event_us + outage_us + window.stable_us <= until_us;
    Recovery {
        rto_first_ms: first_write_us.map(|first_write_us| (first_write_us - event_us) / 1_000),
        rto_slo_ms: (is_stable && first_write_us.is_some()).then_some(outage_us / 1_000),
        outage_ms: outage_us / 1_000,
        write_stop_ms: write_stop_us(history, event_us, until_us) / 1_000,
        counts: OperationCounts::from_operations(operations.iter().copied()),
        slow: operations
            .iter()
            .filter(|operation| operation.is_ok() && operation.latency_us() > slow_threshold_us)
            .count() as u64,
        slow_us: slow_threshold_us,
    }
}

fn is_bad_second(second: &[&Operation], slow_threshold_us: u64) -> bool {
    let errors = second.iter().filter(|operation| !operation.is_ok()).count();
    let mut latencies: Vec<u64> =
        second.iter().filter(|operation| operation.is_ok()).map(|operation| operation.latency_us()).collect();
    latencies.sort_unstable();
    errors as f64 > second.len() as f64 * ERROR_RATE_MAX || quantile(&latencies, 0.99) > slow_threshold_us
}

/// Returns the longest time between two acknowledged writes around and after a fault.
fn write_stop_us(history: &[&Operation], fault_us: u64, until_us: u64) -> u64 {
    let mut acknowledged: Vec<u64> = history
        .iter()
        .filter(|operation| operation.is_acknowledged_write())
        .map(|operation| operation.completed_us)
        .collect();
    acknowledged.sort_unstable();
    let start_index = acknowledged.partition_point(|time_us| *time_us < fault_us).saturating_sub(1);
    let in_window =
        acknowledged[start_index.min(acknowledged.len())..].iter().copied().take_while(|time_us| *time_us < until_us);
    let times_us: Vec<u64> = in_window.chain([until_us]).collect();
    times_us.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// The extent of a loss of acknowledged writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DataLoss {
    /// The number of lost writes.
    pub writes: u64,
    /// The time from the acknowledgement of the first lost write to the fault, in milliseconds.
    pub window_ms: u64,
}

/// Measures a loss.
pub fn measure_loss(missing: &[&Operation], fault_us: u64) -> DataLoss {
    let first_lost_us = missing.iter().map(|operation| operation.completed_us).min();
    let window_us = first_lost_us.map_or(0, |first_lost_us| fault_us.saturating_sub(first_lost_us));
    // A loss has a window of at least 1 ms.
    DataLoss {
        writes: missing.len() as u64,
        window_ms: window_us.div_ceil(1_000).max(u64::from(first_lost_us.is_some())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::history::OperationOutcome;
    use crate::recovery::history::fixtures::{create, operation};

    const MS: u64 = 1_000;

    /// Creates a write every 10 ms, each taking 5 ms. Those that begin in the outage are answered 5 ms after its end.
    fn write_history(outage_ms: Range<u64>, total_ms: u64) -> Vec<Operation> {
        let write_at = |start_ms: u64| {
            let end_ms = if outage_ms.contains(&start_ms) { outage_ms.end } else { start_ms };
            operation(
                OperationKind::Create { key: start_ms.to_string() },
                start_ms * MS,
                (end_ms + 5) * MS,
                OperationOutcome::Ok,
            )
        };
        (0..total_ms).step_by(10).map(write_at).collect()
    }
    fn measure(history: &[Operation]) -> Recovery {
        let history: Vec<&Operation> = history.iter().collect();
        let baseline = measure_baseline(&history, 0, 5_000 * MS);
        assert_eq!(baseline.p99_us, 5 * MS);
        measure_recovery(&history, &MeasurementWindow::after_event(5_000 * MS, 15_000 * MS, 5_000 * MS), &baseline)
    }

    #[test]
    fn measured_outage_ends_with_last_slow_response() {
        let recovery = measure(&write_history(5_000..6_200, 15_000));
        assert_eq!(recovery.rto_first_ms, Some(1_205));
        assert_eq!(recovery.rto_slo_ms, Some(1_205));
        assert_eq!(recovery.write_stop_ms, 1_205 + 5);
        assert_eq!(recovery.counts.failed, 0);
    }

    #[test]
    fn rto_without_outage_equals_write_latency() {
        let recovery = measure(&write_history(0..0, 15_000));
        assert_eq!((recovery.rto_slo_ms, recovery.rto_first_ms), (Some(5), Some(5)));
        assert_eq!(recovery.write_stop_ms, 10);
    }

    #[test]
    fn recovery_time_is_unknown_if_measurement_ends_too_soon() {
        assert_eq!(measure(&write_history(5_000..11_000, 15_000)).rto_slo_ms, None);
        assert_eq!(measure(&write_history(5_000..99_000, 15_000)).rto_first_ms, Some(94_005));
    }

    #[test]
    fn latency_baseline_excludes_operations_delayed_by_fault() {
        let recovery = measure(&write_history(4_900..9_000, 15_000));
        assert_eq!((recovery.slow_us, recovery.slow), (SLOW_FLOOR_US, 351));
    }

    #[test]
    fn failed_operation_counts_as_outage() {
        let mut history = write_history(0..0, 15_000);
        history[700].outcome = OperationOutcome::Failed;
        let recovery = measure(&history);
        assert_eq!(recovery.rto_slo_ms, Some(2_005));
        assert_eq!(recovery.counts.failed, 1);
    }

    #[test]
    fn late_client_timeout_does_not_inflate_measured_recovery_time() {
        let mut history = write_history(0..0, 15_000);
        history[500].outcome = OperationOutcome::Unknown;
        history[500].completed_us += 9_000 * MS;
        assert_eq!(measure(&history).rto_slo_ms, Some(1_000));
    }

    #[test]
    fn data_loss_measurement_gives_write_count_and_time_window() {
        let first = create("a", 2_000_000, OperationOutcome::Ok);
        let second = create("b", 3_000_000, OperationOutcome::Ok);
        assert_eq!(measure_loss(&[&first, &second], 3_500_000), DataLoss { writes: 2, window_ms: 1_500 });
        assert_eq!(measure_loss(&[&first], 1_000), DataLoss { writes: 1, window_ms: 1 });
        assert_eq!(measure_loss(&[], 3_500_000), DataLoss::default());
    }
}
