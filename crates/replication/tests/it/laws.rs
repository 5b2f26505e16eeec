//! The laws of merging. Each law is also run with an artificial bug, which it must detect.

use crate::world::{LWW, MergeFn, Step, TABLE, TENANT, What, World, had_seen, lww_writes, origin, replay, steps};
use model::{FieldState, Hlc, Origin, Record, Stamp, VersionVector};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use replication::{FieldWrite, Merged, Op, OpKind, Writer, merge, stamp};

const REGIONS: usize = 4;

type Law = Result<(), TestCaseError>;

/// Creates regions whose clocks agree, or differ by more than the allowed maximum.
fn regions(merge: MergeFn, draws: &[usize]) -> World {
    let apart_ms = if draws[0].is_multiple_of(2) { 1 } else { 10 * stamp::SKEW_MS_MAX };
    World { apart_ms, ..World::new(REGIONS, merge) }
}

/// Asserts that a law holds for random scripts.
fn holds(cases: u32, law: impl Fn(&[Step], &[usize]) -> Law) {
    run(cases, 300, law).expect("the law holds");
}

/// Asserts that some script violates a law.
fn breaks(cases: u32, law: impl Fn(&[Step], &[usize]) -> Law) {
    run(cases, 0, law).expect_err("the planted bug is found");
}

fn run(cases: u32, shrinks: u32, law: impl Fn(&[Step], &[usize]) -> Law) -> Result<(), String> {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: shrinks, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let input = (steps(REGIONS), proptest::collection::vec(0usize..1_000, 40));
    runner.run(&input, |(steps, draws)| law(&steps, &draws)).map_err(|failure| failure.to_string())
}

/// Regions become identical to the last byte, whatever the order of delivery.
fn converges(merge: MergeFn) -> impl Fn(&[Step], &[usize]) -> Result<(), TestCaseError> {
    move |steps, draws| {
        let mut world = regions(merge, draws);
        world.run(steps);
        world.heal();
        for region in &world.regions[1..] {
            prop_assert_eq!(&region.have, &world.regions[0].have);
            prop_assert_eq!(&region.records, &world.regions[0].records);
            prop_assert_eq!(region.bytes(), world.regions[0].bytes());
        }
        for turn in 0..3 {
            let replayed = replay(&world, &draws[turn * 10..], merge);
            prop_assert_eq!(replayed.bytes(), world.regions[0].bytes());
        }
        Ok(())
    }
}

/// Counters contain every increment once, minus those that deletions had seen.
fn counters_are_exact(merge: MergeFn) -> impl Fn(&[Step], &[usize]) -> Result<(), TestCaseError> {
    move |steps, draws| {
        let mut world = regions(merge, draws);
        world.run(steps);
        world.heal();
        let changes: Vec<_> = world.changes.iter().flatten().collect();
        let region = replay(&world, draws, merge);
        for key in ["k0", "k1"] {
            let ops =
                || changes.iter().flat_map(|c| c.body().into_iter().flat_map(|b| &b.ops).map(|op| (&c.header, op)));
            let ops = || ops().filter(|(_, op)| op.key == key);
            let mut expected = 0;
            for (header, op) in ops() {
                let OpKind::Upsert { fields } = &op.kind else { continue };
                let taken = ops()
                    .any(|(other, op)| matches!(op.kind, OpKind::Delete { .. }) && had_seen(other, header.stamp()));
                let added = fields.iter().filter_map(|(_, write)| match write {
                    FieldWrite::Increment { by } => Some(*by),
                    _ => None,
                });
                expected += if taken { 0 } else { added.sum::<i64>() };
            }
            let states = region.records.get(key).into_iter().flat_map(|record| record.fields.values());
            let found =
                states.filter(|state| matches!(state, FieldState::Counter { .. })).map(FieldState::value).next();
            prop_assert_eq!(found.unwrap_or(model::Value::Int(0)), model::Value::Int(expected), "{}", key);
        }
        Ok(())
    }
}

/// A write that is lost before another writer saw it is the loser of a conflict, and there are no other conflicts.
fn conflicts_are_exact(merge: MergeFn) -> impl Fn(&[Step], &[usize]) -> Result<(), TestCaseError> {
    move |steps, draws| {
        // Conflicts are determined when a change is merged first; admission prevents a second merge.
        let once: Vec<Step> = steps.iter().filter(|step| !matches!(step, Step::Again { .. })).cloned().collect();
        let mut world = regions(merge, draws);
        world.run(&once);
        world.heal();
        let listed: Vec<_> = world.regions.iter().flat_map(|region| &region.conflicts).collect();
        let header = |stamp: Stamp| {
            let index = (0..REGIONS).find(|region| origin(*region) == stamp.origin).expect("a region wrote it");
            &world.changes[index][stamp.sequence as usize - 1].header
        };
        for conflict in &listed {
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
            let knowingly = world.changes.iter().flatten().any(|change| {
                had_seen(&change.header, writer.stamp())
                    && change.body().is_some_and(|body| body.ops.iter().any(touches))
            });
            let survives = world.regions[0].records.get(key).is_some_and(|record| {
                record.visible_fields().any(|(id, state)| id == field && state.stamp() == writer.stamp())
            });
            let is_listed = listed.iter().any(|it| {
                it.key == key && it.field == field && it.loser.stamp == writer.stamp() && it.loser.value.is_some()
            });
            prop_assert!(knowingly || survives || is_listed, "lost unlisted: {:?} of {} {}", writer, key, field);
        }
        Ok(())
    }
}

// Invariant (convergence): Every causal order of delivery gives the same bytes.
#[test]
fn every_causal_delivery_ends_in_the_same_bytes() {
    holds(800, converges(merge));
}

// Invariant (convergence): Counters count every increment once.
#[test]
fn counters_count_every_increment_once() {
    holds(600, counters_are_exact(merge));
}

// Invariant (convergence): Every concurrent write that lost is listed as a conflict, and no other.
#[test]
fn every_lost_concurrent_write_is_listed_and_no_other() {
    holds(800, conflicts_are_exact(merge));
}

/// Artificial bug: writes are ordered by wall clock only, and the later arrival wins a tie.
fn clock_ordered(old: Option<&Record>, writer: Writer<'_>, op: &Op) -> Merged {
    let stamp = Stamp { hlc: Hlc::new(writer.stamp.hlc.wall_ms(), 0), origin: Origin::default(), sequence: 0 };
    merge(old, Writer { stamp, ..writer }, op)
}

/// Artificial bug: an increment counts each time it arrives.
fn double_counting(old: Option<&Record>, writer: Writer<'_>, op: &Op) -> Merged {
    let mut merged = merge(old, writer, op);
    let OpKind::Upsert { fields } = &op.kind else { return merged };
    let account = model::counter::CounterAccount::Own(writer.stamp.origin);
    for (id, write) in fields {
        let (FieldWrite::Increment { by }, Some(FieldState::Counter { added, .. })) =
            (write, merged.record.fields.get_mut(id))
        else {
            continue;
        };
        let counted = old.and_then(|record| record.fields.get(id)).is_some_and(|state| match state {
            FieldState::Counter { added, .. } => {
                added.get(&account).is_some_and(|running| running.sequence >= writer.stamp.sequence)
            }
            _ => false,
        });
        if counted {
            added.entry(account).or_default().total += by;
        }
    }
    merged
}

/// Artificial bug: lost writes are dropped without a conflict.
fn silent(old: Option<&Record>, writer: Writer<'_>, op: &Op) -> Merged {
    Merged { conflicts: Vec::new(), ..merge(old, writer, op) }
}

#[test]
fn a_planted_clock_order_is_found() {
    breaks(3_000, converges(clock_ordered));
}

#[test]
fn a_planted_double_count_is_found() {
    breaks(3_000, counters_are_exact(double_counting));
    breaks(3_000, converges(double_counting));
}

#[test]
fn a_planted_silent_loss_is_found() {
    breaks(3_000, conflicts_are_exact(silent));
}

/// Shows why the totals of a deleted counter must never be purged: regions would purge at different times, and a
/// restore would undo a purge.
#[test]
fn a_region_that_purged_the_totals_of_a_deleted_counter_would_count_wrongly() {
    let values = |purges: bool| {
        let mut world = World::new(2, merge);
        for (at, what) in
            [(0, What::Add(10)), (0, What::Delete), (0, What::Add(3)), (1, What::Delete), (1, What::Add(1))]
        {
            if purges && matches!(what, What::Add(3)) {
                world.regions[0].records.clear();
            }
            world.run(&[Step::Write { at, wall: 0, key: 0, what: vec![what] }]);
            world.heal();
        }
        let value = |at: usize| world.regions[at].records["k0"].visible_fields().next().map(|(_, state)| state.value());
        [0, 1].map(|at| value(at).and_then(|value| value.to_json().as_i64()))
    };
    assert_eq!([values(false), values(true)], [[Some(1), Some(1)], [Some(-9), Some(1)]]);
}

// Invariant (convergence): A deleted value does not return.
#[test]
fn deleted_value_is_gone_from_the_record() {
    use model::{FieldId, MergeRule, Value};
    let deps = VersionVector::new();
    let at = |n: u64| Writer {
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
    let one = merge(None, at(1), &write(10)).record;
    let deleted = merge(Some(&one), at(2), &Op::delete(TABLE, "k"));
    assert!(deleted.record.fields.is_empty() && !deleted.record.exists());
    assert_eq!(deleted.touched.len(), 2);
    assert_eq!(deleted.touched[0].before, Some(Value::Text("secret".into())));
    assert_eq!(deleted.touched[0].after, None);
    let again = merge(Some(&deleted.record), at(3), &write(3)).record;
    assert_eq!(again.fields[&max].value(), Value::Int(3));
}
