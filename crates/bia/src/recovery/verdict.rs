//! Compares measured recovery with its targets.

use crate::RecoveryTarget;
use crate::recovery::measure::{DataLoss, Recovery};
use serde::{Deserialize, Serialize};

/// The result of comparing a measurement with its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryVerdict {
    /// The target was met.
    Met,
    /// The target was missed.
    Breached,
    /// The run ended before the target had passed, and before the service had met its level for long enough.
    Unproven,
    /// The fault had no effect, so the run says nothing.
    Void,
}

impl std::fmt::Display for RecoveryVerdict {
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
pub const fn rto_verdict(target: RecoveryTarget, recovery: &Recovery) -> RecoveryVerdict {
    match recovery.rto_slo_ms {
        _ if recovery.outage_ms > target.rto_ms => RecoveryVerdict::Breached,
        Some(_) => RecoveryVerdict::Met,
        None => RecoveryVerdict::Unproven,
    }
}

/// Returns the worse of two verdicts.
pub fn worst_verdict(verdicts: [RecoveryVerdict; 2]) -> RecoveryVerdict {
    let order = [RecoveryVerdict::Breached, RecoveryVerdict::Unproven, RecoveryVerdict::Void];
    order.into_iter().find(|verdict| verdicts.contains(verdict)).unwrap_or(RecoveryVerdict::Met)
}

/// Compares a loss with the target. If no loss is allowed, one lost write is too many.
pub fn rpo_verdict(target: RecoveryTarget, loss: DataLoss) -> RecoveryVerdict {
    let is_met = if target.rpo_ms == 0 { loss.writes == 0 } else { loss.window_ms <= target.rpo_ms };
    if is_met { RecoveryVerdict::Met } else { RecoveryVerdict::Breached }
}

/// Returns the probability that the next run is clean after `runs` clean runs: the lower bound at 95 % confidence, in
/// percent.
pub fn reliability_lower_bound(runs: u32) -> f64 {
    if runs == 0 { 0.0 } else { 0.05_f64.powf(1.0 / f64::from(runs)) * 100.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: RecoveryTarget = RecoveryTarget { rto_ms: 2_000, rpo_ms: 0, rpo_remote_ms: 0 };

    #[test]
    fn outage_equal_to_rto_meets_target() {
        let verdict = |outage_ms, is_over: bool| {
            let rto_slo_ms = is_over.then_some(outage_ms);
            rto_verdict(TARGET, &Recovery { rto_slo_ms, outage_ms, ..Recovery::default() })
        };
        assert_eq!([verdict(2_000, true), verdict(2_001, true)], [RecoveryVerdict::Met, RecoveryVerdict::Breached]);
        assert_eq!(
            [verdict(2_000, false), verdict(2_001, false)],
            [RecoveryVerdict::Unproven, RecoveryVerdict::Breached]
        );
    }

    #[test]
    fn combining_recovery_verdicts_returns_the_worst() {
        assert_eq!(worst_verdict([RecoveryVerdict::Met, RecoveryVerdict::Met]), RecoveryVerdict::Met);
        assert_eq!(worst_verdict([RecoveryVerdict::Unproven, RecoveryVerdict::Breached]), RecoveryVerdict::Breached);
        assert_eq!(worst_verdict([RecoveryVerdict::Met, RecoveryVerdict::Unproven]), RecoveryVerdict::Unproven);
    }

    #[test]
    fn one_lost_write_breaches_zero_rpo() {
        assert_eq!(rpo_verdict(TARGET, DataLoss { writes: 1, window_ms: 0 }), RecoveryVerdict::Breached);
        let lenient = RecoveryTarget { rpo_ms: 5_000, ..TARGET };
        assert_eq!(rpo_verdict(lenient, DataLoss { writes: 9, window_ms: 5_000 }), RecoveryVerdict::Met);
        assert_eq!(rpo_verdict(lenient, DataLoss { writes: 1, window_ms: 5_001 }), RecoveryVerdict::Breached);
    }

    #[test]
    fn recovery_success_rate_lower_bound_matches_reference_values() {
        assert!((reliability_lower_bound(29) - 90.2).abs() < 0.1 && (reliability_lower_bound(59) - 95.0).abs() < 0.1);
        assert!((reliability_lower_bound(299) - 99.0).abs() < 0.1);
    }
}
