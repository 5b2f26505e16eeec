//! Measures a phase of a drill as some clients saw it, and decides when it may end. Does no I/O.
//!
//! The length of a phase is not fixed: it would otherwise end as unproven while the target still allows time.

use crate::RecoveryTarget;
use crate::recovery::history::Operation;
use crate::recovery::measure::{self, Baseline, MeasurementWindow, Recovery};
use crate::recovery::verdict::{RecoveryVerdict, rto_verdict};

/// Maximum time by which a phase outlasts its plan. Some targets allow hours.
const OVERTIME_MAX_US: u64 = 60_000_000;
/// The warm-up before the baseline starts, in which clients still connect.
const WARM_UP_US: u64 = 1_000_000;

/// The clients inside, or those outside, the region in which a fault is injected.
#[derive(Clone, Copy, Debug)]
pub struct ClientGroup {
    /// The faulty region.
    pub region: usize,
    /// Whether the group has the clients of the faulty region, or all others.
    pub is_in_faulty_region: bool,
    /// The time of the fault.
    pub fault_us: u64,
}

impl ClientGroup {
    /// Returns the service level of the clients before the fault, and their recovery in a window.
    pub fn measure(&self, history: &[Operation], window: &MeasurementWindow) -> (Baseline, Recovery) {
        let (operations, baseline) = self.select(history);
        (baseline, measure::measure_recovery(&operations, window, &baseline))
    }

    /// Returns the window by which a phase is judged, or `None` while the phase has to go on. It is never shorter than
    /// the planned one.
    pub fn final_window(
        &self,
        history: &[Operation],
        planned: &MeasurementWindow,
        target: RecoveryTarget,
        now_us: u64,
    ) -> Option<MeasurementWindow> {
        let (operations, baseline) = self.select(history);
        // More recent operations may still complete in time.
        let until_us = now_us.saturating_sub(baseline.slow_threshold_us());
        if until_us < planned.invoked_us.end {
            return None;
        }
        let window = MeasurementWindow { invoked_us: planned.invoked_us.start..until_us, ..planned.clone() };
        let is_unproven = rto_verdict(target, &measure::measure_recovery(&operations, &window, &baseline))
            == RecoveryVerdict::Unproven;
        (!is_unproven || now_us >= planned.invoked_us.end + OVERTIME_MAX_US).then_some(window)
    }

    fn select<'a>(&self, history: &'a [Operation]) -> (Vec<&'a Operation>, Baseline) {
        let is_in_group = |operation: &&Operation| {
            measure::affects_availability(operation) && (operation.home == self.region) == self.is_in_faulty_region
        };
        let operations: Vec<&Operation> = history.iter().filter(is_in_group).collect();
        let baseline = measure::measure_baseline(&operations, self.fault_us.min(WARM_UP_US), self.fault_us);
        (operations, baseline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::history::fixtures::operation;
    use crate::recovery::history::{OperationKind, OperationOutcome};
    use std::ops::Range;

    const MS: u64 = 1_000;
    const FAULTY_REGION_CLIENTS: ClientGroup =
        ClientGroup { region: 0, is_in_faulty_region: true, fault_us: 5_000 * MS };

    /// Returns the history at `now_ms`: a write every 10 ms, which takes 5 ms, or `slow_ms` if it starts in `bad_ms`.
    fn history(bad_ms: &Range<u64>, slow_ms: u64, now_ms: u64) -> Vec<Operation> {
        let write_at = |start_ms: u64| {
            let act = OperationKind::Create { key: start_ms.to_string() };
            match start_ms + if bad_ms.contains(&start_ms) { slow_ms } else { 5 } {
                end_ms if end_ms <= now_ms => operation(act, start_ms * MS, end_ms * MS, OperationOutcome::Ok),
                _ => Operation::in_flight(act, 0, start_ms * MS),
            }
        };
        (0..=now_ms).step_by(10).map(write_at).collect()
    }

    /// Runs a phase that is planned from 5 s to 13 s and needs 5 stable seconds. Returns its end, and its verdict after
    /// all operations have completed.
    fn run_phase(bad_ms: Range<u64>, slow_ms: u64, rto_ms: u64) -> (u64, RecoveryVerdict) {
        let target = RecoveryTarget { rto_ms, rpo_ms: 0, rpo_remote_ms: 0 };
        let planned = MeasurementWindow::after_event(FAULTY_REGION_CLIENTS.fault_us, 13_000 * MS, 5_000 * MS);
        let try_finish = |now_ms| {
            Some((
                now_ms,
                FAULTY_REGION_CLIENTS.final_window(
                    &history(&bad_ms, slow_ms, now_ms),
                    &planned,
                    target,
                    now_ms * MS,
                )?,
            ))
        };
        let (end_ms, window) = (13_000..100_000).step_by(500).find_map(try_finish).unwrap();
        let (_, recovery) = FAULTY_REGION_CLIENTS.measure(&history(&bad_ms, slow_ms, end_ms + slow_ms), &window);
        (end_ms, rto_verdict(target, &recovery))
    }

    #[test]
    fn recovery_drill_phase_is_not_extended_when_target_is_met() {
        assert_eq!(run_phase(5_000..6_000, 800, 15_000), (13_500, RecoveryVerdict::Met));
    }

    #[test]
    fn drill_runs_longer_to_confirm_recovery_that_meets_target() {
        assert_eq!(run_phase(6_000..9_500, 800, 15_000), (15_500, RecoveryVerdict::Met));
    }

    #[test]
    fn drill_is_extended_while_operations_are_pending() {
        assert_eq!(run_phase(12_000..12_010, 9_000, 15_000), (18_500, RecoveryVerdict::Met));
    }

    #[test]
    fn drill_is_not_extended_once_recovery_target_is_missed() {
        assert_eq!(run_phase(6_000..9_500, 800, 2_000), (13_500, RecoveryVerdict::Breached));
        assert_eq!(run_phase(6_000..99_000, 800, 15_000), (21_000, RecoveryVerdict::Breached));
    }

    #[test]
    fn outage_just_before_end_of_drill_counts_towards_verdict() {
        assert_eq!(run_phase(12_980..13_000, 800, 2_000), (13_500, RecoveryVerdict::Breached));
    }

    #[test]
    fn recovery_drill_overtime_is_capped_even_for_long_rto() {
        assert_eq!(
            run_phase(6_000..99_000, 800, 3_600_000),
            (13_000 + OVERTIME_MAX_US / MS, RecoveryVerdict::Unproven)
        );
    }

    #[test]
    fn slow_operation_started_just_before_fault_counts_towards_outage() {
        let window = MeasurementWindow {
            invoked_us: 10_500 * MS..19_000 * MS,
            ..MeasurementWindow::after_event(11_000 * MS, 0, 5_000 * MS)
        };
        let (_, recovery) = FAULTY_REGION_CLIENTS.measure(&history(&(10_700..10_800), 900, 20_000), &window);
        assert_eq!((recovery.rto_slo_ms, recovery.rto_first_ms, recovery.slow), (Some(690), Some(5), 10));
    }
}
