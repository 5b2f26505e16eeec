//! The laws of merging. Each law is also run with an artificial bug, which it must detect.

use crate::world::{
    LWW, MergeFn, RecordEdit, ScriptStep, TABLE, TENANT, World, any_steps, had_seen, lww_writes, origin, replay,
};
use model::{FieldState, Hlc, Origin, Record, Stamp, VersionVector};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use replication::{FieldWrite, MergeOutcome, Op, OpKind, WriteContext, merge, stamp};

const REGIONS: usize = 4;

type LawResult = Result<(), TestCaseError>;

/// Creates regions whose clocks agree, or differ by more than the allowed maximum.
fn new_world(merge: MergeFn, choices: &[usize]) -> World {
    let clock_step_ms = if choices[0].is_multiple_of(2) { 1 } else { 10 * stamp::SKEW_MS_MAX };
    World { clock_step_ms, ..World::new(REGIONS, merge) }
}

/// Asserts that a law holds for random scripts.
fn assert_holds(cases: u32, law: impl Fn(&[ScriptStep], &[usize]) -> LawResult) {
    run_law(cases, 300, law).expect("the law holds");
}

/// Asserts that some script violates a law.
fn assert_violated(cases: u32, law: impl Fn(&[ScriptStep], &[usize]) -> LawResult) {
    run_law(cases, 0, law).expect_err("the planted bug is found");
}

fn run_law(cases: u32, shrinks: u32, law: impl Fn(&[ScriptStep], &[usize]) -> LawResult) -> Result<(), String> {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: shrinks, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let input = (any_steps(REGIONS), proptest::collection::vec(0usize..1_000, 40));
    runner.run(&input, |(steps, choices)| law(&steps, &choices)).map_err(|failure| failure.to_string())
}

/// Regions become identical to the last byte, whatever the order of delivery.
fn converges(merge: MergeFn) -> impl Fn(&[ScriptStep], &[usize]) -> Result<(), TestCaseError> {
    move |steps, choices| {
        let mut world = new_world(merge, choices);
        world.run(steps);
        world.deliver_all();
        for region in &world.regions[1..] {
            prop_assert_eq!(&region.version, &world.regions[0].version);
            prop_assert_eq!(&region.records, &world.regions[0].records);
            prop_assert_eq!(region.encode_records(), world.regions[0].encode_records());
        }
        for round in 0..3 {
            let replayed = replay(&world, &choices[round * 10..], merge);
            prop_assert_eq!(replayed.encode_records(), world.regions[0].encode_records());
        }
        Ok(())
    }
}

/// Counters contain every increment once, minus those that deletions had seen.
fn counters_are_exact(merge: MergeFn) -> impl Fn(&[ScriptStep], &[usize]) -> Result<(), TestCaseError> {
    move |steps, choices| {
        let mut world = new_world(merge, choices);
        world.run(steps);
        world.deliver_all();
        let changes: Vec<_> = world.changes.iter().flatten().collect();
        let region = replay(&world, choices, merge);
        for key in ["k0", "k1"] {
            let ops = || {
                changes.iter().flat_map(|change| {
                    change.body().into_iter().flat_map(|body| &body.ops).map(|op| (&change.header, op))
                })
            };
            let ops = || ops().filter(|(_, op)| op.key == key);
            let mut expected = 0;
            for (header, op) in ops() {
                let OpKind::Upsert { fields } = &op.kind else { continue };
                let is_deleted = ops()
                    .any(|(other, op)| matches!(op.kind, OpKind::Delete { .. }) && had_seen(other, header.stamp()));
                let added = fields.iter().filter_map(|(_, write)| match write {
                    FieldWrite::Increment { by } => Some(*by),
                    _ => None,
                });
                expected += if is_deleted { 0 } else { added.sum::<i64>() };
            }
            let states = region.records.get(key).into_iter().flat_map(|record| record.fields.values());
            let actual =
                states.filter(|state| matches!(state, FieldState::Counter { .. })).map(FieldState::value).next();
            prop_assert_eq!(actual.unwrap_or(model::Value::Int(0)), model::Value::Int(expected), "{}", key);
        }
        Ok(())
    }
}

/// A write that is lost before another writer saw it is the loser of a conflict, and there are no other conflicts.
fn conflicts_are_exact(merge: MergeFn) -> impl Fn(&[ScriptStep], &[usize]) -> Result<(), TestCaseError> {
    move |steps, choices| {
        // Conflicts are determined when a change is merged first; admission prevents a second merge.
        let without_redelivery: Vec<ScriptStep> =
            steps.iter().filter(|step| !matches!(step, ScriptStep::Redeliver { .. })).cloned().collect();
        let mut world = new_world(merge, choices);
        world.run(&without_redelivery);
        world.deliver_all();
        let conflicts: Vec<_> = world.regions.iter().flat_map(|region| &region.conflicts).collect();
        let header = |stamp: Stamp| {
            let index = (0..REGIONS).find(|region| origin(*region) == stamp.origin).expect("a region wrote it");
            &world.changes[index][stamp.sequence as usize - 1].header
        };
        for conflict in &conflicts {
            let winner = header(conflict.winner.stamp);
            let loser = header(conflict.loser.stamp);
            prop_assert!(conflict.winner.stamp > conflict.loser.stamp);
            prop_assert!(!had_seen(winner, loser.stamp()) && !had_seen(loser, winner.stamp()), "{:?}", conflict);
        }
        for (writer, key, field) in lww_writes(&world.changes) {
            let touches = |op: &Op| {
                op.key == key
                    && match &op.kind {
                        OpKind::Upsert { fields } => fields.iter().any(|(id, _)| *id == field),
                        OpKind::Delete { .. } | OpKind::Purge { .. } => true,
                    }
            };
            let is_knowingly_overwritten = world.changes.iter().flatten().any(|change| {
                had_seen(&change.header, writer.stamp())
                    && change.body().is_some_and(|body| body.ops.iter().any(touches))
            });
            let survives = world.regions[0].records.get(key).is_some_and(|record| {
                record.visible_fields().any(|(id, state)| id == field && state.stamp() == writer.stamp())
            });
            let is_listed = conflicts.iter().any(|candidate| {
                candidate.key == key
                    && candidate.field == field
                    && candidate.loser.stamp == writer.stamp()
                    && candidate.loser.value.is_some()
            });
            prop_assert!(
                is_knowingly_overwritten || survives || is_listed,
                "lost unlisted: {:?} of {} {}",
                writer,
                key,
                field
            );
        }
        Ok(())
    }
}

// Invariant (convergence): Every causal order of delivery gives the same bytes.
#[test]
fn regions_converge_under_any_causal_delivery_order() {
    assert_holds(800, converges(merge));
}

// Invariant (convergence): Counters count every increment once.
#[test]
fn merged_counters_include_every_increment_once() {
    assert_holds(600, counters_are_exact(merge));
}

// Invariant (convergence): Every concurrent write that lost is listed as a conflict, and no other.
#[test]
fn merge_reports_exactly_the_lost_concurrent_writes_as_conflicts() {
    assert_holds(800, conflicts_are_exact(merge));
}

/// Artificial bug: writes are ordered by wall clock only, and the later arrival wins a tie.
fn merge_by_wall_clock(old: Option<&Record>, writer: WriteContext<'_>, op: &Op) -> MergeOutcome {
    let stamp = Stamp { hlc: Hlc::new(writer.stamp.hlc.wall_ms(), 0), origin: Origin::default(), sequence: 0 };
    merge(old, WriteContext { stamp, ..writer }, op)
}

/// Artificial bug: an increment counts each time it arrives.
fn merge_counting_twice(old: Option<&Record>, writer: WriteContext<'_>, op: &Op) -> MergeOutcome {
    let mut merged = merge(old, writer, op);
    let OpKind::Upsert { fields } = &op.kind else { return merged };
    let account = model::counter::CounterAccount::Own(writer.stamp.origin);
    for (id, write) in fields {
        let (FieldWrite::Increment { by }, Some(FieldState::Counter { added, .. })) =
            (write, merged.record.fields.get_mut(id))
        else {
            continue;
        };
        let is_counted = old.and_then(|record| record.fields.get(id)).is_some_and(|state| match state {
            FieldState::Counter { added, .. } => {
                added.get(&account).is_some_and(|running| running.sequence >= writer.stamp.sequence)
            }
            _ => false,
        });
        if is_counted {
            added.entry(account).or_default().total += by;
        }
    }
    merged
}

/// Artificial bug: lost writes are dropped without a conflict.
fn merge_without_conflicts(old: Option<&Record>, writer: WriteContext<'_>, op: &Op) -> MergeOutcome {
    MergeOutcome { conflicts: Vec::new(), ..merge(old, writer, op) }
}

#[test]
fn convergence_property_catches_wall_clock_ordering_bug() {
    assert_violated(3_000, converges(merge_by_wall_clock));
}

#[test]
fn merge_property_tests_detect_injected_double_counting() {
    assert_violated(3_000, counters_are_exact(merge_counting_twice));
    assert_violated(3_000, converges(merge_counting_twice));
}

#[test]
fn property_test_catches_injected_bug_that_hides_conflicts() {
    assert_violated(3_000, conflicts_are_exact(merge_without_conflicts));
}

/// Shows why the totals of a deleted counter must never be purged: regions would purge at different times, and a
/// restore would undo a purge.
#[test]
fn purging_counter_tombstones_makes_regions_diverge() {
    let values = |purges: bool| {
        let mut world = World::new(2, merge);
        for (region, edit) in [
            (0, RecordEdit::Add(10)),
            (0, RecordEdit::Delete),
            (0, RecordEdit::Add(3)),
            (1, RecordEdit::Delete),
            (1, RecordEdit::Add(1)),
        ] {
            if purges && matches!(edit, RecordEdit::Add(3)) {
                world.regions[0].records.clear();
            }
            world.run(&[ScriptStep::Write { region, wall_time: 0, key: 0, edits: vec![edit] }]);
            world.deliver_all();
        }
        let value =
            |region: usize| world.regions[region].records["k0"].visible_fields().next().map(|(_, state)| state.value());
        [0, 1].map(|region| value(region).and_then(|value| value.to_json().as_i64()))
    };
    assert_eq!([values(false), values(true)], [[Some(1), Some(1)], [Some(-9), Some(1)]]);
}

// Invariant (convergence): A deleted value does not return.
#[test]
fn delete_removes_values_from_record() {
    use model::{FieldId, MergeRule, Value};
    let deps = VersionVector::new();
    let writer_at = |n: u64| WriteContext {
        tenant: TENANT,
        stamp: Stamp { hlc: Hlc::new(n, 0), origin: origin(0), sequence: n },
        deps: &deps,
    };
    let max = FieldId::new(9);
    let write = |value| {
        Op::upsert(
            TABLE,
            "k",
            vec![
                (LWW[0], FieldWrite::Set { value: Value::Text("secret".into()), merge: MergeRule::Lww }),
                (max, FieldWrite::Set { value: Value::Int(value), merge: MergeRule::Max }),
            ],
        )
    };
    let created = merge(None, writer_at(1), &write(10)).record;
    let deleted = merge(Some(&created), writer_at(2), &Op::delete(TABLE, "k"));
    assert!(deleted.record.fields.is_empty() && !deleted.record.exists());
    assert_eq!(deleted.touched.len(), 2);
    assert_eq!(deleted.touched[0].before, Some(Value::Text("secret".into())));
    assert_eq!(deleted.touched[0].after, None);
    let recreated = merge(Some(&deleted.record), writer_at(3), &write(3)).record;
    assert_eq!(recreated.fields[&max].value(), Value::Int(3));
}
