//! The law of joining: a region that joins a snapshot of records ends in the same state as one that merges the changes.

use crate::world::{JoinFn, Step, What, World, origin, replay, steps};
use model::{FieldId, Record, TableId, VersionVector};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};
use replication::join::{Copy, Place};
use replication::{Conflict, join, merge};
use std::collections::BTreeSet;

const REGIONS: usize = 3;

#[test]
fn joined_records_are_those_that_the_changes_lead_to() {
    let cases = 2_000;
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let input = (steps(REGIONS), steps(REGIONS), steps(REGIONS), any::<[bool; 2]>());
    runner.run(&input, |input| leads_where_changes_lead(&input, join)).expect("the law holds");
}

/// Checks the law for one script. Unless `is_exact`, the snapshot's records are newer than the version from which the
/// receiver continues, as when the source takes writes meanwhile. With `purges_tombstones`, the receiver has an early
/// copy from a third region, and the writers have removed the tombstones that all of them had.
fn leads_where_changes_lead(
    (before, meanwhile, after, [is_exact, forgets]): &(Vec<Step>, Vec<Step>, Vec<Step>, [bool; 2]),
    join: JoinFn,
) -> Result<(), TestCaseError> {
    // Admission rejects redelivered changes. Without that, a write could return after its tombstone was purged.
    let once = |steps: &[Step]| steps.iter().filter(|step| !matches!(step, Step::Again { .. })).cloned().collect();
    let [before, meanwhile, after]: [Vec<Step>; 3] = [before, meanwhile, after].map(|steps| once(steps));
    let mut world = World::new(REGIONS + 1, merge);
    world.run(&before);
    let mut reader = world.regions.pop().expect("the last region is the read-only one");
    if *forgets {
        let first = &world.regions[2];
        reader.join(first, &first.have, join);
        reader.have.join(&first.have);
        world.heal();
        for region in &mut world.regions {
            region.records.retain(|_, record| *record != Record { tombstone: record.tombstone, ..Record::default() });
        }
    }
    let early = world.regions[1].have.clone();
    world.run(&meanwhile);
    let seen = if *is_exact { world.regions[1].have.clone() } else { early.clone() };
    world.regions.push(reader);
    let (others, readers) = world.regions.split_at_mut(REGIONS);
    let (writers, source) = others.split_at_mut(1);
    for to in if *forgets { readers } else { writers } {
        to.join(&source[0], &seen, join);
        to.have.join(&early);
    }
    world.run(&after);
    world.heal();
    let all: VersionVector = (0..REGIONS).map(|at| (origin(at), world.changes[at].len() as u64)).collect();
    prop_assert_eq!(&world.regions[0].have, &all);
    // A purged tombstone may remain in some regions. It hides nothing any more, so the comparison ignores it.
    let left = |records: &std::collections::BTreeMap<String, Record>| -> Vec<(String, Record)> {
        let is_gone = |record: &Record| *forgets && record.fields.is_empty();
        let plain =
            |record: &Record| if *forgets { Record { tombstone: None, ..record.clone() } } else { record.clone() };
        records.iter().filter(|(_, one)| !is_gone(one)).map(|(key, one)| (key.clone(), plain(one))).collect()
    };
    let replayed = replay(&world, &[1, 5, 2], merge);
    for region in &world.regions {
        prop_assert_eq!(left(&region.records), left(&replayed.records));
    }
    Ok(())
}

/// Artificial bug: a value that only one region has is always kept.
fn blind(
    place: Place<'_>,
    one: Copy<'_>,
    other: Copy<'_>,
    minima: &BTreeSet<(TableId, FieldId)>,
) -> (Option<Record>, Vec<Conflict>) {
    let nothing = VersionVector::new();
    join(place, Copy { seen: &nothing, ..one }, Copy { seen: &nothing, ..other }, minima)
}

// Invariant (convergence): A record that was deleted long ago does not return with a snapshot.
#[test]
fn a_record_that_was_deleted_long_ago_does_not_come_back() {
    let write = |at, what| Step::Write { at, wall: 0, key: 0, what: vec![what] };
    let before = vec![write(0, What::Set(0, 1)), Step::Deliver { from: 0, to: 2 }, write(0, What::Delete)];
    let steps = (before, Vec::new(), Vec::new(), [true, true]);
    leads_where_changes_lead(&steps, join).expect("the law holds");
    leads_where_changes_lead(&steps, blind).expect_err("the planted bug is found");
}
