//! Compares measured recovery with its targets.

use crate::Target;
use crate::recovery::measure::{Loss, Recovery};
use serde::{Deserialize, Serialize};

/// The result of comparing a measurement with its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The target was met.
    Met,
    /// The target was missed.
    Breached,
    /// The run ended before the target had passed, and before the service had met its level for long enough.
    Unproven,
    /// The fault had no effect, so the run says nothing.
    Void,
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Met => "met",
            Self::Breached => "breached",
            Self::Unproven => "unproven",
            Self::Void => "void",
        })
    }
}

/// Compares a recovery with the target.
pub const fn recovery_time(target: Target, recovery: &Recovery) -> Verdict {
    match recovery.rto_slo_ms {
        _ if recovery.outage_ms > target.rto_ms => Verdict::Breached,
        Some(_) => Verdict::Met,
        None => Verdict::Unproven,
    }
}

/// Returns the worse of two verdicts.
pub fn worst(verdicts: [Verdict; 2]) -> Verdict {
    let order = [Verdict::Breached, Verdict::Unproven, Verdict::Void];
    order.into_iter().find(|verdict| verdicts.contains(verdict)).unwrap_or(Verdict::Met)
}

/// Compares a loss with the target. If no loss is allowed, one lost write is too many.
pub fn recovery_point(target: Target, loss: Loss) -> Verdict {
    let is_met = if target.rpo_ms == 0 { loss.writes == 0 } else { loss.window_ms <= target.rpo_ms };
    if is_met { Verdict::Met } else { Verdict::Breached }
}

/// Returns the probability that the next run is clean after `runs` clean runs: the lower bound at 95 % confidence, in
/// percent.
pub fn confidence(runs: u32) -> f64 {
    if runs == 0 { 0.0 } else { 0.05_f64.powf(1.0 / f64::from(runs)) * 100.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: Target = Target { rto_ms: 2_000, rpo_ms: 0, rpo_remote_ms: 0 };

    #[test]
    fn the_bound_counts_as_kept() {
        let verdict = |outage_ms, is_over: bool| {
            let rto_slo_ms = is_over.then_some(outage_ms);
            recovery_time(TARGET, &Recovery { rto_slo_ms, outage_ms, ..Recovery::default() })
        };
        assert_eq!([verdict(2_000, true), verdict(2_001, true)], [Verdict::Met, Verdict::Breached]);
        assert_eq!([verdict(2_000, false), verdict(2_001, false)], [Verdict::Unproven, Verdict::Breached]);
    }

    #[test]
    fn the_worst_verdict_counts() {
        assert_eq!(worst([Verdict::Met, Verdict::Met]), Verdict::Met);
        assert_eq!(worst([Verdict::Unproven, Verdict::Breached]), Verdict::Breached);
        assert_eq!(worst([Verdict::Met, Verdict::Unproven]), Verdict::Unproven);
    }

    #[test]
    fn one_lost_write_breaks_a_promise_of_none() {
        assert_eq!(recovery_point(TARGET, Loss { writes: 1, window_ms: 0 }), Verdict::Breached);
        let some = Target { rpo_ms: 5_000, ..TARGET };
        assert_eq!(recovery_point(some, Loss { writes: 9, window_ms: 5_000 }), Verdict::Met);
        assert_eq!(recovery_point(some, Loss { writes: 1, window_ms: 5_001 }), Verdict::Breached);
    }

    #[test]
    fn confidence_is_that_of_the_tables() {
        assert!((confidence(29) - 90.2).abs() < 0.1 && (confidence(59) - 95.0).abs() < 0.1);
        assert!((confidence(299) - 99.0).abs() < 0.1);
    }
}
