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
pub struct Mark {
    /// The time since the load began.
    pub at_ms: u64,
    pub what: String,
}

/// The writes that began in one second.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Second {
    pub ok: usize,
    /// The writes that their client gave up.
    pub errors: usize,
    /// The latency of the slowest write that succeeded.
    pub slowest_ms: u64,
}

/// The measurements from which a verdict follows.
#[derive(Default, Serialize)]
pub struct Measured {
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
pub struct Outcome {
    #[serde(flatten)]
    pub measured: Measured,
    pub rto: RecoveryVerdict,
    pub rpo: RecoveryVerdict,
    pub verdict: RecoveryVerdict,
    pub timeline: Vec<Mark>,
    pub seconds: Vec<Second>,
}

/// Returns all clients of a load. They count as one region's, because the service as a whole has to meet its level.
pub const fn clients(fault_us: u64) -> ClientGroup {
    ClientGroup { region: 0, is_in_faulty_region: true, fault_us }
}

impl Measured {
    /// Measures the acknowledged writes that were lost, counting back from the time at which the fault was injected.
    pub fn lose(&mut self, history: &[Operation], is_kept: impl Fn(&Operation) -> bool, struck_us: u64) -> DataLoss {
        let acknowledged = || history.iter().filter(|one| one.is_ok());
        self.is_loss_open |= acknowledged().next().is_some_and(|first| !is_kept(first));
        measure::measure_loss(&acknowledged().filter(|one| !is_kept(one)).collect::<Vec<_>>(), struck_us)
    }

    pub fn judge(
        self,
        target: RecoveryTarget,
        history: &[Operation],
        mut timeline: Vec<Mark>,
        fault_us: u64,
    ) -> Outcome {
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
            timeline.push(Mark { at_ms: fault_us / 1_000 + rto_ms, what: "recovered".into() });
            timeline.sort_by_key(|mark| mark.at_ms);
        }
        Outcome { measured: self, rto, rpo, verdict, timeline, seconds: seconds(history) }
    }
}

/// Returns whether a set has the keys of all acknowledged writes.
pub fn has_all(history: &[Operation], keys: &BTreeSet<String>) -> bool {
    history.iter().all(|one| !one.is_ok() || keys.contains(one.act.key()))
}

/// Groups the writes by second. The load starts at least one write in each second, so none is skipped.
fn seconds(history: &[Operation]) -> Vec<Second> {
    let second = |writes: &[Operation]| {
        let latencies = || writes.iter().filter(|one| one.is_ok()).map(Operation::latency_us);
        let ok = latencies().count();
        Second { ok, errors: writes.len() - ok, slowest_ms: latencies().max().unwrap_or(0) / 1_000 }
    };
    history.chunk_by(|one, next| one.invoked_us / SECOND_US == next.invoked_us / SECOND_US).map(second).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bia::recovery::history::{OperationOutcome as End, fixtures::create};

    /// Judges writes that end after 1, 2, 3 and 4 s, and a fault after 5 s. The third write was never acknowledged.
    fn judged(lost: &str, rpo_ms: u64, did_bite: bool) -> Outcome {
        let ends = [("a", 1, End::Ok), ("b", 2, End::Ok), ("c", 3, End::Unknown), ("d", 4, End::Ok)];
        let history = ends.map(|(key, second, end)| create(key, second * SECOND_US, end));
        let fine = Recovery { rto_slo_ms: Some(700), outage_ms: 700, ..Recovery::default() };
        let bite = did_bite.then(String::new);
        let healing = fine.clone();
        let mut measured = Measured { bite, recovery: fine, healing, ..Measured::default() };
        measured.loss = measured.lose(&history, |one| !lost.contains(one.act.key()), 5 * SECOND_US);
        measured.judge(RecoveryTarget { rto_ms: 1_000, rpo_ms, rpo_remote_ms: 0 }, &history, Vec::new(), 5 * SECOND_US)
    }

    #[test]
    fn the_loss_is_what_was_acknowledged_and_not_recovered() {
        let outcome = judged("c", 0, true);
        assert_eq!((outcome.verdict, outcome.timeline[0].at_ms), (RecoveryVerdict::Met, 5_700));
        assert_eq!(outcome.seconds[2], Second { ok: 0, errors: 1, slowest_ms: 0 });
        assert_eq!(judged("bcd", 3_000, true).measured.loss, DataLoss { writes: 2, window_ms: 3_000 });
        assert_eq!(
            [3_000, 2_999].map(|ms| judged("bcd", ms, true).verdict),
            [RecoveryVerdict::Met, RecoveryVerdict::Breached]
        );
    }

    #[test]
    fn a_loss_that_reaches_back_to_the_first_write_proves_nothing() {
        assert_eq!(judged("abcd", 60_000, true).verdict, RecoveryVerdict::Unproven);
    }

    #[test]
    fn a_fault_that_did_not_bite_is_void_unless_writes_are_lost() {
        assert_eq!(
            [judged("", 0, false).verdict, judged("d", 0, false).verdict],
            [RecoveryVerdict::Void, RecoveryVerdict::Breached]
        );
    }
}
