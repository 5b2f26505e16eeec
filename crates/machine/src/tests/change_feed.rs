//! Tests of the change feed: a consumer that moves between regions sees each change once, after its dependencies.

use super::{Fixture, NAME, TENANT, new_transaction, text};
use crate::command::{Command, OperationChange, Outcome, WriteCondition};
use model::limit::VALUE_BYTES_MAX;
use model::{MergeRule, VersionVector};
use proptest::prelude::*;

const REGIONS: usize = 3;

#[derive(Clone, Debug)]
enum FeedStep {
    Write(usize),
    Exchange(usize, usize),
    Consume(usize, usize),
}

fn any_step() -> impl Strategy<Value = FeedStep> {
    prop_oneof![
        (0..REGIONS).prop_map(FeedStep::Write),
        (0..REGIONS, 0..REGIONS).prop_map(|(from, to)| FeedStep::Exchange(from, to)),
        (0..REGIONS, 1..4_usize).prop_map(|(region, limit)| FeedStep::Consume(region, limit)),
    ]
}

fn write(fixture: &mut Fixture, value: &str) {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(value))]);
    let outcome = fixture.execute(Command::Transact(new_transaction(TENANT, "k", WriteCondition::Always, change)));
    assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
}

/// Reads the next page, checks its order, and returns the number of changes.
fn consume(fixture: &Fixture, seen: &mut VersionVector, limit: usize) -> usize {
    let (changes, after) =
        fixture.machine.reader(TENANT.partition(4)).unwrap().unseen_changes(seen, limit).unwrap().unwrap();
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
fn paged_change_feed_never_returns_change_before_its_dependencies() {
    let mut first = Fixture::new(1);
    let mut second = Fixture::new(2);
    (0..70).for_each(|_| write(&mut first, &"x".repeat(VALUE_BYTES_MAX)));
    second.execute(first.replicate_command());
    write(&mut second, "after all of them");
    let mut seen = VersionVector::new();
    let pages: Vec<usize> = (0..3).map(|_| consume(&second, &mut seen, 100)).collect();
    assert_eq!(pages, [64, 7, 0]);
}

#[test]
fn change_feed_skips_no_change_after_clock_jump() {
    let mut first = Fixture::new(1);
    let mut second = Fixture::new(2);
    let put = |fixture: &mut Fixture, key: &str| {
        let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]);
        fixture.execute(Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change)));
    };
    let correct_ms = first.wall_ms;
    first.wall_ms += 400 * 86_400_000;
    put(&mut first, "ahead");
    first.wall_ms = correct_ms;
    put(&mut first, "right");
    second.execute(first.replicate_command());
    put(&mut second, "after both");
    assert_eq!(consume(&second, &mut VersionVector::new(), 100), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    // Invariant (clients): A change-feed consumer gets each change once, after those that it depends on, in any region.
    #[test]
    fn change_feed_delivers_changes_once_in_causal_order(steps in proptest::collection::vec(any_step(), 1..60)) {
        let mut regions: Vec<Fixture> = (1..).take(REGIONS).map(Fixture::new).collect();
        let mut seen = VersionVector::new();
        let mut written = 0;
        // Finally all regions are synchronised, and the consumer reads until nothing is left.
        let pairs = (0..REGIONS * REGIONS * REGIONS).map(|n| FeedStep::Exchange(n % REGIONS, n / REGIONS % REGIONS));
        let end = pairs.chain((0..60).map(|_| FeedStep::Consume(0, 2)));
        let mut consumed = 0;
        for step in steps.into_iter().chain(end) {
            match step {
                FeedStep::Write(region) => {
                    write(&mut regions[region], "x");
                    written += 1;
                }
                FeedStep::Exchange(from, to) if from != to => {
                    let changes = regions[from].replicate_command();
                    regions[to].execute(changes);
                }
                FeedStep::Exchange(..) => {}
                FeedStep::Consume(region, limit) => {
                    consumed += consume(&regions[region], &mut seen, limit);
                }
            }
        }
        prop_assert_eq!(consumed, written);
    }
}
