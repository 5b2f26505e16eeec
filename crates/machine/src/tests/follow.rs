//! Tests of the change feed: a consumer that moves between regions sees each change once, after its dependencies.

use super::{Fixture, NAME, TENANT, text, transact};
use crate::command::{Command, Condition, OperationChange, Outcome};
use model::limit::VALUE_BYTES_MAX;
use model::{MergeRule, VersionVector};
use proptest::prelude::*;

const REGIONS: usize = 3;

#[derive(Clone, Debug)]
enum Step {
    Write(usize),
    Exchange(usize, usize),
    Follow(usize, usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..REGIONS).prop_map(Step::Write),
        (0..REGIONS, 0..REGIONS).prop_map(|(from, to)| Step::Exchange(from, to)),
        (0..REGIONS, 1..4_usize).prop_map(|(region, limit)| Step::Follow(region, limit)),
    ]
}

fn write(fixture: &mut Fixture, value: &str) {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(value))]);
    let done = fixture.one(Command::Transact(transact(TENANT, "k", Condition::Nothing, change)));
    assert!(matches!(done, Outcome::Written(_)), "{done:?}");
}

/// Reads the next page, checks its order, and returns the number of changes.
fn follow(fixture: &Fixture, seen: &mut VersionVector, limit: usize) -> usize {
    let (changes, after) =
        fixture.machine.reader(TENANT.partition(4)).unwrap().changes_beyond(seen, limit).unwrap().unwrap();
    assert!(changes.len() <= limit);
    for change in &changes {
        let header = &change.header;
        assert_eq!(header.sequence, seen.get(header.origin) + 1);
        assert!(seen.covers(&header.deps), "change delivered before its dependencies");
        seen.raise(header.origin, header.sequence);
    }
    assert_eq!(*seen, after);
    changes.len()
}

#[test]
fn a_page_that_ends_by_size_holds_back_what_depends_on_the_rest() {
    let mut first = Fixture::new(1);
    let mut second = Fixture::new(2);
    (0..70).for_each(|_| write(&mut first, &"x".repeat(VALUE_BYTES_MAX)));
    second.one(first.exchange());
    write(&mut second, "after all of them");
    let mut seen = VersionVector::new();
    let pages: Vec<usize> = (0..3).map(|_| follow(&second, &mut seen, 100)).collect();
    assert_eq!(pages, [64, 7, 0]);
}

#[test]
fn no_change_is_passed_over_after_a_clock_that_was_ahead() {
    let mut first = Fixture::new(1);
    let mut second = Fixture::new(2);
    let put = |fixture: &mut Fixture, key: &str| {
        let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]);
        fixture.one(Command::Transact(transact(TENANT, key, Condition::Nothing, change)));
    };
    let right_ms = first.wall_ms;
    first.wall_ms += 400 * 86_400_000;
    put(&mut first, "ahead");
    first.wall_ms = right_ms;
    put(&mut first, "right");
    second.one(first.exchange());
    put(&mut second, "after both");
    assert_eq!(follow(&second, &mut VersionVector::new(), 100), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    // Invariant (clients): A change-feed consumer gets each change once, after those that it depends on, in any region.
    #[test]
    fn a_follower_sees_each_change_once_and_after_its_causes(steps in proptest::collection::vec(step(), 1..60)) {
        let mut beds: Vec<Fixture> = (1..).take(REGIONS).map(Fixture::new).collect();
        let mut seen = VersionVector::new();
        let mut written = 0;
        // Finally all regions are synchronised, and the consumer reads until nothing is left.
        let pairs = (0..REGIONS * REGIONS * REGIONS).map(|n| Step::Exchange(n % REGIONS, n / REGIONS % REGIONS));
        let end = pairs.chain((0..60).map(|_| Step::Follow(0, 2)));
        let mut followed = 0;
        for step in steps.into_iter().chain(end) {
            match step {
                Step::Write(region) => {
                    write(&mut beds[region], "x");
                    written += 1;
                }
                Step::Exchange(from, to) if from != to => {
                    let changes = beds[from].exchange();
                    beds[to].one(changes);
                }
                Step::Exchange(..) => {}
                Step::Follow(region, limit) => {
                    followed += follow(&beds[region], &mut seen, limit);
                }
            }
        }
        prop_assert_eq!(followed, written);
    }
}
