//! The law of joining: a region that joins a snapshot of records ends in the same state as one that merges the changes.

use crate::world::{JoinFn, RecordEdit, ScriptStep, World, any_steps, origin, replay};
use model::{FieldId, Record, TableId, VersionVector};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use replication::join::{RecordCopy, RecordRef};
use replication::{Conflict, join, merge};
use std::collections::BTreeSet;

const REGIONS: usize = 3;

#[test]
fn merging_snapshot_equals_replaying_its_changes() {
    let cases = 2_000;
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let input = (any_steps(REGIONS), any_steps(REGIONS), any_steps(REGIONS), any::<[bool; 2]>());
    runner.run(&input, |input| check_join_matches_replay(&input, join)).expect("the law holds");
}

/// Checks the law for one script. Unless `is_exact`, the snapshot's records are newer than the version from which the
/// receiver continues, as when the source takes writes meanwhile. With `purges_tombstones`, the receiver has an early
/// copy from a third region, and the writers have removed the tombstones that all of them had.
fn check_join_matches_replay(
    (before, meanwhile, after, [is_exact, purges_tombstones]): &(
        Vec<ScriptStep>,
        Vec<ScriptStep>,
        Vec<ScriptStep>,
        [bool; 2],
    ),
    join: JoinFn,
) -> Result<(), TestCaseError> {
    // Admission rejects redelivered changes. Without that, a write could return after its tombstone was purged.
    let without_redelivery = |steps: &[ScriptStep]| {
        steps.iter().filter(|step| !matches!(step, ScriptStep::Redeliver { .. })).cloned().collect()
    };
    let [before, meanwhile, after]: [Vec<ScriptStep>; 3] =
        [before, meanwhile, after].map(|steps| without_redelivery(steps));
    let mut world = World::new(REGIONS + 1, merge);
    world.run(&before);
    let mut reader = world.regions.pop().expect("the last region is the read-only one");
    if *purges_tombstones {
        let third_region = &world.regions[2];
        reader.join(third_region, &third_region.version, join);
        reader.version.join(&third_region.version);
        world.deliver_all();
        for region in &mut world.regions {
            region.records.retain(|_, record| *record != Record { tombstone: record.tombstone, ..Record::default() });
        }
    }
    let early_version = world.regions[1].version.clone();
    world.run(&meanwhile);
    let seen = if *is_exact { world.regions[1].version.clone() } else { early_version.clone() };
    world.regions.push(reader);
    let (others, readers) = world.regions.split_at_mut(REGIONS);
    let (writers, source) = others.split_at_mut(1);
    for receiver in if *purges_tombstones { readers } else { writers } {
        receiver.join(&source[0], &seen, join);
        receiver.version.join(&early_version);
    }
    world.run(&after);
    world.deliver_all();
    let full_version: VersionVector =
        (0..REGIONS).map(|region_index| (origin(region_index), world.changes[region_index].len() as u64)).collect();
    prop_assert_eq!(&world.regions[0].version, &full_version);
    // A purged tombstone may remain in some regions. It hides nothing any more, so the comparison ignores it.
    let comparable = |records: &std::collections::BTreeMap<String, Record>| -> Vec<(String, Record)> {
        let is_gone = |record: &Record| *purges_tombstones && record.fields.is_empty();
        let without_tombstone = |record: &Record| {
            if *purges_tombstones { Record { tombstone: None, ..record.clone() } } else { record.clone() }
        };
        records
            .iter()
            .filter(|(_, stored)| !is_gone(stored))
            .map(|(key, stored)| (key.clone(), without_tombstone(stored)))
            .collect()
    };
    let replayed = replay(&world, &[1, 5, 2], merge);
    for region in &world.regions {
        prop_assert_eq!(comparable(&region.records), comparable(&replayed.records));
    }
    Ok(())
}

/// Artificial bug: a value that only one region has is always kept.
fn join_ignoring_versions(
    record_ref: RecordRef<'_>,
    left: RecordCopy<'_>,
    right: RecordCopy<'_>,
    min_fields: &BTreeSet<(TableId, FieldId)>,
) -> (Option<Record>, Vec<Conflict>) {
    let empty_version = VersionVector::new();
    join(
        record_ref,
        RecordCopy { seen: &empty_version, ..left },
        RecordCopy { seen: &empty_version, ..right },
        min_fields,
    )
}

// Invariant (convergence): A record that was deleted long ago does not return with a snapshot.
#[test]
fn merging_snapshot_does_not_resurrect_deleted_record() {
    let write =
        |region_index, edit| ScriptStep::Write { region: region_index, wall_time: 0, key: 0, edits: vec![edit] };
    let before =
        vec![write(0, RecordEdit::Set(0, 1)), ScriptStep::Deliver { from: 0, to: 2 }, write(0, RecordEdit::Delete)];
    let steps = (before, Vec::new(), Vec::new(), [true, true]);
    check_join_matches_replay(&steps, join).expect("the law holds");
    check_join_matches_replay(&steps, join_ignoring_versions).expect_err("the planted bug is found");
}
