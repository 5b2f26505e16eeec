//! Runs are reproducible: the same seed gives the same trace.

use sim::{PlantedBug, RunOptions, WorkloadKind, run};

#[test]
fn simulation_with_same_seed_produces_same_trace() {
    let first = run(RunOptions { seed: 3, ..RunOptions::default() });
    let second = run(RunOptions { seed: 3, ..RunOptions::default() });
    assert_eq!(first.violations, Vec::<String>::new());
    assert!(first.acknowledged > 100, "only {} operations were acknowledged", first.acknowledged);
    assert_eq!((first.trace_hash, first.trace_event_count), (second.trace_hash, second.trace_event_count));
}

#[test]
fn simulations_with_different_seeds_produce_different_traces() {
    let first = run(RunOptions { seed: 3, ..RunOptions::default() });
    let second = run(RunOptions { seed: 5, ..RunOptions::default() });
    assert_ne!(first.trace_hash, second.trace_hash);
}

#[test]
fn simulator_detects_injected_loss_of_audit_entry() {
    let report = run(RunOptions {
        seed: 1,
        workload: WorkloadKind::Logs,
        planted_bug: Some(PlantedBug::AuditLeafDropped),
        ..RunOptions::default()
    });
    assert!(report.violations.iter().any(|violation| violation.starts_with("audit")), "{:?}", report.violations);
}
