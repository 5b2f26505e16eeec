//! Measures a phase of a drill as some clients saw it, and decides when it may end. Does no I/O.
//!
//! The length of a phase is not fixed: it would otherwise end as unproven while the target still allows time.

use crate::Target;
use crate::recovery::history::Operation;
use crate::recovery::measure::{self, Baseline, Recovery, Window};
use crate::recovery::verdict::{Verdict, recovery_time};

/// Maximum time by which a phase outlasts its plan. Some targets allow hours.
const OVERTIME_MAX_US: u64 = 60_000_000;
/// The warm-up before the baseline starts, in which clients still connect.
const WARM_US: u64 = 1_000_000;

/// The clients inside, or those outside, the region in which a fault is injected.
#[derive(Clone, Copy, Debug)]
pub struct Clients {
    /// The faulty region.
    pub region: usize,
    /// Whether the group has the clients of the faulty region, or all others.
    pub is_struck: bool,
    /// The time of the fault.
    pub fault_us: u64,
}

impl Clients {
    /// Returns the service level of the clients before the fault, and their recovery in a window.
    pub fn measure(&self, history: &[Operation], window: &Window) -> (Baseline, Recovery) {
        let (clients, baseline) = self.select(history);
        (baseline, measure::recovery(&clients, window, &baseline))
    }

    /// Returns the window by which a phase is judged, or `None` while the phase has to go on. It is never shorter than
    /// the planned one.
    pub fn close(&self, history: &[Operation], planned: &Window, target: Target, now_us: u64) -> Option<Window> {
        let (clients, baseline) = self.select(history);
        // More recent operations may still complete in time.
        let until_us = now_us.saturating_sub(baseline.slow_us());
        if until_us < planned.asked_us.end {
            return None;
        }
        let window = Window { asked_us: planned.asked_us.start..until_us, ..planned.clone() };
        let is_open = recovery_time(target, &measure::recovery(&clients, &window, &baseline)) == Verdict::Unproven;
        (!is_open || now_us >= planned.asked_us.end + OVERTIME_MAX_US).then_some(window)
    }

    fn select<'a>(&self, history: &'a [Operation]) -> (Vec<&'a Operation>, Baseline) {
        let is_watched = |one: &&Operation| measure::counts(one) && (one.home == self.region) == self.is_struck;
        let clients: Vec<&Operation> = history.iter().filter(is_watched).collect();
        let baseline = measure::baseline(&clients, self.fault_us.min(WARM_US), self.fault_us);
        (clients, baseline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::history::made::operation;
    use crate::recovery::history::{Act, Outcome};
    use std::ops::Range;

    const MS: u64 = 1_000;
    const STRUCK: Clients = Clients { region: 0, is_struck: true, fault_us: 5_000 * MS };

    /// Returns the history at `now_ms`: a write every 10 ms, which takes 5 ms, or `slow_ms` if it starts in `bad_ms`.
    fn history(bad_ms: &Range<u64>, slow_ms: u64, now_ms: u64) -> Vec<Operation> {
        let one = |at_ms: u64| {
            let act = Act::Create { key: at_ms.to_string() };
            match at_ms + if bad_ms.contains(&at_ms) { slow_ms } else { 5 } {
                end_ms if end_ms <= now_ms => operation(act, at_ms * MS, end_ms * MS, Outcome::Ok),
                _ => Operation::in_flight(act, 0, at_ms * MS),
            }
        };
        (0..=now_ms).step_by(10).map(one).collect()
    }

    /// Runs a phase that is planned from 5 s to 13 s and needs 5 stable seconds. Returns its end, and its verdict after
    /// all operations have completed.
    fn play(bad_ms: Range<u64>, slow_ms: u64, rto_ms: u64) -> (u64, Verdict) {
        let target = Target { rto_ms, rpo_ms: 0, rpo_remote_ms: 0 };
        let planned = Window::after(STRUCK.fault_us, 13_000 * MS, 5_000 * MS);
        let close =
            |now_ms| Some((now_ms, STRUCK.close(&history(&bad_ms, slow_ms, now_ms), &planned, target, now_ms * MS)?));
        let (end_ms, window) = (13_000..100_000).step_by(500).find_map(close).unwrap();
        let (_, recovery) = STRUCK.measure(&history(&bad_ms, slow_ms, end_ms + slow_ms), &window);
        (end_ms, recovery_time(target, &recovery))
    }

    #[test]
    fn a_quick_recovery_ends_as_planned() {
        assert_eq!(play(5_000..6_000, 800, 15_000), (13_500, Verdict::Met));
    }

    #[test]
    fn a_late_recovery_within_the_target_gets_its_clean_seconds() {
        assert_eq!(play(6_000..9_500, 800, 15_000), (15_500, Verdict::Met));
    }

    #[test]
    fn operations_that_still_hang_keep_the_phase_open() {
        assert_eq!(play(12_000..12_010, 9_000, 15_000), (18_500, Verdict::Met));
    }

    #[test]
    fn an_outage_beyond_the_target_is_a_breach_as_soon_as_it_is_known() {
        assert_eq!(play(6_000..9_500, 800, 2_000), (13_500, Verdict::Breached));
        assert_eq!(play(6_000..99_000, 800, 15_000), (21_000, Verdict::Breached));
    }

    #[test]
    fn the_last_planned_operation_is_judged() {
        assert_eq!(play(12_980..13_000, 800, 2_000), (13_500, Verdict::Breached));
    }

    #[test]
    fn a_target_of_hours_is_not_waited_for() {
        assert_eq!(play(6_000..99_000, 800, 3_600_000), (13_000 + OVERTIME_MAX_US / MS, Verdict::Unproven));
    }

    #[test]
    fn an_operation_from_just_before_the_event_counts_in_its_first_second() {
        let window = Window { asked_us: 10_500 * MS..19_000 * MS, ..Window::after(11_000 * MS, 0, 5_000 * MS) };
        let (_, recovery) = STRUCK.measure(&history(&(10_700..10_800), 900, 20_000), &window);
        assert_eq!((recovery.rto_slo_ms, recovery.rto_first_ms, recovery.slow), (Some(690), Some(5), 10));
    }
}
