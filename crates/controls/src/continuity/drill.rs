//! Parses the JSON report of a drill, and compares it with the targets of an analysis.

use crate::types::{DrillReport, DrillView};
use bia::{Bia, Disruption};
use serde::Deserialize;

/// The maximum length of a name or version in a report, in bytes.
const NAME_BYTES_MAX: usize = 128;

/// The members of a report that are read.
#[derive(Deserialize)]
struct Report {
    time_s: u64,
    build: String,
    is_short: bool,
    scenario: Scenario,
    verdict: Verdict,
    runs: Vec<Run>,
}

#[derive(Deserialize)]
struct Scenario {
    name: String,
    asset: String,
    disruption: Disruption,
}

#[derive(Deserialize)]
struct Run {
    recovery: Recovery,
    healing: Recovery,
    loss: Loss,
    loss_during: Option<Loss>,
    verdict: Verdict,
}

#[derive(Deserialize)]
struct Recovery {
    outage_ms: u64,
}

#[derive(Clone, Copy, Deserialize)]
struct Loss {
    writes: u64,
    window_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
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
    let json = crate::signed_report::text(&text).trim_start_matches('\u{feff}').as_bytes();
    let Report { time_s, build, is_short, scenario, verdict, mut runs } = serde_json::from_slice::<Report>(json)
        .map_err(|error| format!("{error}; expected the file SCENARIO.json that a drill writes beside its .md"))?;
    for (key, text) in [("scenario.name", &scenario.name), ("scenario.asset", &scenario.asset), ("build", &build)] {
        if !(1..=NAME_BYTES_MAX).contains(&text.len()) || text.contains(char::is_control) {
            return Err(format!("{key}: expected one line of 1 to {NAME_BYTES_MAX} bytes"));
        }
    }
    runs.retain(|run| run.verdict != Verdict::Void);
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
        passed: verdict == Verdict::Met && !runs.is_empty() && runs.iter().all(|run| run.verdict == Verdict::Met),
    })
}

/// Evaluates a drill against the targets of an analysis, which may be stricter than those that the drill had.
pub(super) fn judged(report: DrillReport, bia: Option<&Bia>) -> DrillView {
    let disruption = Disruption::ALL.into_iter().find(|one| one.as_str() == report.disruption);
    let target = bia.and_then(|bia| Some(bia.asset_target(bia.asset(&report.asset)?, disruption?)));
    let is_met = target.is_some_and(|target| {
        let keeps_writes = if target.rpo_ms == 0 { report.lost_writes == 0 } else { report.rpo_ms <= target.rpo_ms };
        report.is_passed() && report.rto_ms <= target.rto_ms && keeps_writes
    });
    let (rto_target_ms, rpo_target_ms) = target.map(|target| (target.rto_ms, target.rpo_ms)).unzip();
    DrillView { report, rto_target_ms, rpo_target_ms, is_met }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The report of a real drill.
    const REAL: &str = include_str!("../../tests/drills/region-kill.json");
    const BIA: &str = include_str!("../../../../cluster/bia.toml");

    fn edited(edit: impl FnOnce(&mut serde_json::Value)) -> DrillReport {
        let mut report: serde_json::Value = serde_json::from_str(REAL).unwrap();
        edit(&mut report);
        parse_drill_report(&serde_json::to_vec(&report).unwrap()).unwrap()
    }

    #[test]
    fn a_real_report_stands_beside_its_targets() {
        let report = parse_drill_report(REAL.as_bytes()).unwrap();
        assert_eq!((report.scenario.as_str(), report.runs, report.rto_ms), ("region-kill", 1, 1_000));
        let view = judged(report.clone(), Some(&Bia::parse(BIA).unwrap()));
        assert_eq!((view.rto_target_ms, view.rpo_target_ms, view.is_met), (Some(15_000), Some(5_000), true));
        assert!(!judged(report, None).is_met);
    }

    #[test]
    fn a_drill_passes_only_if_a_fault_had_an_effect_and_no_run_failed() {
        assert!(edited(|_| {}).is_passed());
        for verdict in ["void", "unproven", "breached"] {
            assert!(!edited(|report| report["runs"][0]["verdict"] = verdict.into()).is_passed(), "{verdict}");
        }
    }

    #[test]
    fn the_targets_of_the_analysis_count_and_not_those_of_the_drill() {
        let bia = Bia::parse(BIA).unwrap();
        let slow = edited(|report| report["runs"][0]["healing"]["outage_ms"] = 15_001.into());
        assert!(slow.is_passed() && !judged(slow.clone(), Some(&bia)).is_met);
        let lossy = edited(|report| report["runs"][0]["loss_during"]["writes"] = 1.into());
        assert!(judged(lossy.clone(), Some(&bia)).is_met);
        assert!(!judged(DrillReport { asset: "audit".into(), ..lossy }, Some(&bia)).is_met);
    }

    #[test]
    fn the_markdown_of_a_report_is_refused_with_advice() {
        assert!(parse_drill_report(b"# Drill").unwrap_err().contains("line 1 column 1; expected the file"));
    }

    proptest! {
        #[test]
        fn damaged_reports_never_panic(at in 0..REAL.len(), with in proptest::collection::vec(any::<u8>(), 0..20)) {
            let _ = parse_drill_report(&[&REAL.as_bytes()[..at], &with[..], &REAL.as_bytes()[at..]].concat());
        }
    }
}
