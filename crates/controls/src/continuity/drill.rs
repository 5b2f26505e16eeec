//! Parses the JSON report of a drill, and compares it with the targets of an analysis.

use crate::types::{DrillReport, DrillView};
use bia::{Bia, Disruption};
use serde::Deserialize;

/// The maximum length of a name or version in a report, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// The members of a report that are read.
#[derive(Deserialize)]
struct RawDrillReport {
    time_s: u64,
    build: String,
    is_short: bool,
    scenario: RawScenario,
    verdict: DrillVerdict,
    runs: Vec<RawRun>,
}

#[derive(Deserialize)]
struct RawScenario {
    name: String,
    asset: String,
    disruption: Disruption,
}

#[derive(Deserialize)]
struct RawRun {
    recovery: RawRecovery,
    healing: RawRecovery,
    loss: RawLoss,
    loss_during: Option<RawLoss>,
    verdict: DrillVerdict,
}

#[derive(Deserialize)]
struct RawRecovery {
    outage_ms: u64,
}

#[derive(Clone, Copy, Deserialize)]
struct RawLoss {
    writes: u64,
    window_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum DrillVerdict {
    Met,
    Breached,
    Unproven,
    /// The fault had no effect.
    Void,
}

/// Parses the file `SCENARIO.json` that a drill writes.
///
/// # Errors
/// The reason, with line and column.
pub fn parse_drill_report(bytes: &[u8]) -> Result<DrillReport, String> {
    let text = String::from_utf8_lossy(bytes);
    let json = crate::signed_report::strip_signature(&text).trim_start_matches('\u{feff}').as_bytes();
    let RawDrillReport { time_s, build, is_short, scenario, verdict, mut runs } =
        serde_json::from_slice::<RawDrillReport>(json)
            .map_err(|error| format!("{error}; expected the file SCENARIO.json that a drill writes beside its .md"))?;
    for (key, text) in [("scenario.name", &scenario.name), ("scenario.asset", &scenario.asset), ("build", &build)] {
        if !(1..=NAME_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
            return Err(format!("{key}: expected one line of 1 to {NAME_BYTES_MAX} bytes"));
        }
    }
    runs.retain(|run| run.verdict != DrillVerdict::Void);
    let losses = || runs.iter().flat_map(|run| run.loss_during.into_iter().chain([run.loss]));
    Ok(DrillReport {
        scenario: scenario.name,
        tester: None,
        program: None,
        sha256: hex::encode(keyring::mac::sha256(bytes)),
        at_ms: time_s.saturating_mul(1_000),
        build,
        is_short,
        asset: scenario.asset,
        disruption: scenario.disruption.as_str().to_owned(),
        runs: runs.len() as u64,
        rto_ms: runs.iter().map(|run| run.recovery.outage_ms.max(run.healing.outage_ms)).max().unwrap_or(0),
        rpo_ms: losses().map(|loss| loss.window_ms).max().unwrap_or(0),
        lost_writes: losses().map(|loss| loss.writes).max().unwrap_or(0),
        passed: verdict == DrillVerdict::Met
            && !runs.is_empty()
            && runs.iter().all(|run| run.verdict == DrillVerdict::Met),
    })
}

/// Evaluates a drill against the targets of an analysis, which may be stricter than those that the drill had.
pub(super) fn evaluate_drill(report: DrillReport, bia: Option<&Bia>) -> DrillView {
    let disruption = Disruption::ALL.into_iter().find(|disruption| disruption.as_str() == report.disruption);
    let target = bia.and_then(|bia| Some(bia.asset_target(bia.asset(&report.asset)?, disruption?)));
    let is_met = target.is_some_and(|target| {
        let meets_rpo = if target.rpo_ms == 0 { report.lost_writes == 0 } else { report.rpo_ms <= target.rpo_ms };
        report.is_passed() && report.rto_ms <= target.rto_ms && meets_rpo
    });
    let (rto_target_ms, rpo_target_ms) = target.map(|target| (target.rto_ms, target.rpo_ms)).unzip();
    DrillView { report, rto_target_ms, rpo_target_ms, is_met }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The report of a real drill.
    const REAL_REPORT: &str = include_str!("../../tests/drills/region-kill.json");
    const BIA: &str = include_str!("../../../../cluster/bia.toml");

    fn edited_report(edit: impl FnOnce(&mut serde_json::Value)) -> DrillReport {
        let mut report: serde_json::Value = serde_json::from_str(REAL_REPORT).unwrap();
        edit(&mut report);
        parse_drill_report(&serde_json::to_vec(&report).unwrap()).unwrap()
    }

    #[test]
    fn recorded_drill_report_meets_its_recovery_targets() {
        let report = parse_drill_report(REAL_REPORT.as_bytes()).unwrap();
        assert_eq!((report.scenario.as_str(), report.runs, report.rto_ms), ("region-kill", 1, 1_000));
        let view = evaluate_drill(report.clone(), Some(&Bia::parse(BIA).unwrap()));
        assert_eq!((view.rto_target_ms, view.rpo_target_ms, view.is_met), (Some(15_000), Some(5_000), true));
        assert!(!evaluate_drill(report, None).is_met);
    }

    #[test]
    fn drill_passes_only_if_every_run_passes() {
        assert!(edited_report(|_| {}).is_passed());
        for verdict in ["void", "unproven", "breached"] {
            assert!(!edited_report(|report| report["runs"][0]["verdict"] = verdict.into()).is_passed(), "{verdict}");
        }
    }

    #[test]
    fn drill_is_judged_against_current_bia_targets() {
        let bia = Bia::parse(BIA).unwrap();
        let slow = edited_report(|report| report["runs"][0]["healing"]["outage_ms"] = 15_001.into());
        assert!(slow.is_passed() && !evaluate_drill(slow.clone(), Some(&bia)).is_met);
        let lossy = edited_report(|report| report["runs"][0]["loss_during"]["writes"] = 1.into());
        assert!(evaluate_drill(lossy.clone(), Some(&bia)).is_met);
        assert!(!evaluate_drill(DrillReport { asset: "audit".into(), ..lossy }, Some(&bia)).is_met);
    }

    #[test]
    fn markdown_drill_report_is_rejected_with_advice() {
        assert!(parse_drill_report(b"# Drill").unwrap_err().contains("line 1 column 1; expected the file"));
    }

    proptest! {
        #[test]
        fn drill_report_parser_never_panics_on_corrupted_input(offset in 0..REAL_REPORT.len(), inserted in proptest::collection::vec(any::<u8>(), 0..20)) {
            let _ = parse_drill_report(&[&REAL_REPORT.as_bytes()[..offset], &inserted[..], &REAL_REPORT.as_bytes()[offset..]].concat());
        }
    }
}
