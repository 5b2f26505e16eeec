//! The measurements of a drill, and the verdict on them. Does no I/O.

use bia::RecoveryTarget;
use bia::recovery::history::Operation;
use bia::recovery::measure::{self, Baseline, DataLoss, Recovery, SECOND_US};
use bia::recovery::phase::ClientGroup;
use bia::recovery::verdict::{RecoveryVerdict, rpo_verdict, rto_verdict, worst_verdict};
use serde::Serialize;
use std::collections::BTreeSet;

/// An event in the timeline.
#[derive(Serialize)]
pub struct TimelineEvent {
    /// The time since the load began.
    pub at_ms: u64,
    pub what: String,
}

/// The writes that began in one second.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct SecondStats {
    pub ok: usize,
    /// The writes that their client gave up.
    pub errors: usize,
    /// The latency of the slowest write that succeeded.
    pub slowest_ms: u64,
}

/// The measurements from which a verdict follows.
#[derive(Default, Serialize)]
pub struct Measurements {
    /// The evidence that the fault had an effect, if it had one.
    pub bite: Option<String>,
    pub baseline: Baseline,
    pub recovery: Recovery,
    /// The recovery from the healing, because nodes that return may disturb the service too.
    pub healing: Recovery,
    pub loss: DataLoss,
    /// The writes that the other regions lacked while a region was destroyed.
    pub loss_during: Option<DataLoss>,
    /// Whether even the first write is lost, so that the loss might reach further back than the drill.
    pub is_loss_open: bool,
}

/// A run, as `holdfast bia drills import` reads it.
#[derive(Serialize)]
pub struct DrillOutcome {
    #[serde(flatten)]
    pub measured: Measurements,
    pub rto: RecoveryVerdict,
    pub rpo: RecoveryVerdict,
    pub verdict: RecoveryVerdict,
    pub timeline: Vec<TimelineEvent>,
    pub seconds: Vec<SecondStats>,
}

/// Returns all clients of a load. They count as one region's, because the service as a whole has to meet its level.
pub const fn all_clients(fault_us: u64) -> ClientGroup {
    ClientGroup { region: 0, is_in_faulty_region: true, fault_us }
}

impl Measurements {
    /// Measures the acknowledged writes that were lost, counting back from the time at which the fault was injected.
    pub fn measure_loss(
        &mut self,
        history: &[Operation],
        is_retained: impl Fn(&Operation) -> bool,
        injected_us: u64,
    ) -> DataLoss {
        let acknowledged = || history.iter().filter(|operation| operation.is_ok());
        self.is_loss_open |= acknowledged().next().is_some_and(|first| !is_retained(first));
        measure::measure_loss(
            &acknowledged().filter(|operation| !is_retained(operation)).collect::<Vec<_>>(),
            injected_us,
        )
    }

    pub fn judge(
        self,
        target: RecoveryTarget,
        history: &[Operation],
        mut timeline: Vec<TimelineEvent>,
        fault_us: u64,
    ) -> DrillOutcome {
        let rto = worst_verdict([&self.recovery, &self.healing].map(|recovery| rto_verdict(target, recovery)));
        let rpo =
            worst_verdict([self.loss, self.loss_during.unwrap_or_default()].map(|loss| rpo_verdict(target, loss)));
        let rpo = if self.is_loss_open { worst_verdict([rpo, RecoveryVerdict::Unproven]) } else { rpo };
        // Lost writes count even if the fault had no visible effect.
        let verdict = if self.bite.is_none() && rpo != RecoveryVerdict::Breached {
            RecoveryVerdict::Void
        } else {
            worst_verdict([rto, rpo])
        };
        if let Some(rto_ms) = self.recovery.rto_slo_ms.filter(|_| self.bite.is_some()) {
            timeline.push(TimelineEvent { at_ms: fault_us / 1_000 + rto_ms, what: "recovered".into() });
            timeline.sort_by_key(|mark| mark.at_ms);
        }
        DrillOutcome { measured: self, rto, rpo, verdict, timeline, seconds: per_second_stats(history) }
    }
}

/// Returns whether a set has the keys of all acknowledged writes.
pub fn has_all_acknowledged(history: &[Operation], keys: &BTreeSet<String>) -> bool {
    history.iter().all(|operation| !operation.is_ok() || keys.contains(operation.act.key()))
}

/// Groups the writes by second. The load starts at least one write in each second, so none is skipped.
fn per_second_stats(history: &[Operation]) -> Vec<SecondStats> {
    let second = |writes: &[Operation]| {
        let latencies = || writes.iter().filter(|operation| operation.is_ok()).map(Operation::latency_us);
        let ok = latencies().count();
        SecondStats { ok, errors: writes.len() - ok, slowest_ms: latencies().max().unwrap_or(0) / 1_000 }
    };
    history
        .chunk_by(|operation, next| operation.invoked_us / SECOND_US == next.invoked_us / SECOND_US)
        .map(second)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bia::recovery::history::{OperationOutcome as End, fixtures::create};

    /// Judges writes that end after 1, 2, 3 and 4 s, and a fault after 5 s. The third write was never acknowledged.
    fn judge_sample(lost: &str, rpo_ms: u64, has_effect: bool) -> DrillOutcome {
        let ends = [("a", 1, End::Ok), ("b", 2, End::Ok), ("c", 3, End::Unknown), ("d", 4, End::Ok)];
        let history = ends.map(|(key, second, end)| create(key, second * SECOND_US, end));
        let recovery = Recovery { rto_slo_ms: Some(700), outage_ms: 700, ..Recovery::default() };
        let bite = has_effect.then(String::new);
        let healing = recovery.clone();
        let mut measurements = Measurements { bite, recovery, healing, ..Measurements::default() };
        measurements.loss =
            measurements.measure_loss(&history, |operation| !lost.contains(operation.act.key()), 5 * SECOND_US);
        measurements.judge(
            RecoveryTarget { rto_ms: 1_000, rpo_ms, rpo_remote_ms: 0 },
            &history,
            Vec::new(),
            5 * SECOND_US,
        )
    }

    #[test]
    fn drill_data_loss_counts_only_acknowledged_missing_writes() {
        let outcome = judge_sample("c", 0, true);
        assert_eq!((outcome.verdict, outcome.timeline[0].at_ms), (RecoveryVerdict::Met, 5_700));
        assert_eq!(outcome.seconds[2], SecondStats { ok: 0, errors: 1, slowest_ms: 0 });
        assert_eq!(judge_sample("bcd", 3_000, true).measured.loss, DataLoss { writes: 2, window_ms: 3_000 });
        assert_eq!(
            [3_000, 2_999].map(|ms| judge_sample("bcd", ms, true).verdict),
            [RecoveryVerdict::Met, RecoveryVerdict::Breached]
        );
    }

    #[test]
    fn drill_is_inconclusive_if_first_write_is_lost() {
        assert_eq!(judge_sample("abcd", 60_000, true).verdict, RecoveryVerdict::Unproven);
    }

    #[test]
    fn drill_without_visible_disruption_does_not_pass() {
        assert_eq!(
            [judge_sample("", 0, false).verdict, judge_sample("d", 0, false).verdict],
            [RecoveryVerdict::Void, RecoveryVerdict::Breached]
        );
    }
}
