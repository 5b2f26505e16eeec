//! Runs are reproducible: the same seed gives the same trace.

use sim::{PlantedBug, RunOptions, WorkloadKind, run};

#[test]
fn same_seed_passes_with_same_trace() {
    let first = run(RunOptions { seed: 3, ..RunOptions::default() });
    let second = run(RunOptions { seed: 3, ..RunOptions::default() });
    assert_eq!(first.violations, Vec::<String>::new());
    assert!(first.acknowledged > 100, "only {} operations were acknowledged", first.acknowledged);
    assert_eq!((first.trace_hash, first.trace_event_count), (second.trace_hash, second.trace_event_count));
}

#[test]
fn different_seeds_give_different_traces() {
    let first = run(RunOptions { seed: 3, ..RunOptions::default() });
    let second = run(RunOptions { seed: 5, ..RunOptions::default() });
    assert_ne!(first.trace_hash, second.trace_hash);
}

#[test]
fn dropped_audit_leaf_is_detected() {
    let report = run(RunOptions {
        seed: 1,
        workload: WorkloadKind::Logs,
        planted_bug: Some(PlantedBug::AuditLeafDropped),
        ..RunOptions::default()
    });
    assert!(report.violations.iter().any(|violation| violation.starts_with("audit")), "{:?}", report.violations);
}
