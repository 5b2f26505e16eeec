//! Fields that change their type or merge rule while regions write.

use crate::world::{TABLE, TENANT, origin};
use model::{
    Field, FieldHistories, FieldHistory, FieldId, FieldKind, Hlc, MergeRule, Record, Stamp, Value, VersionVector,
    index::field_value,
};
use proptest::prelude::*;
use replication::evolve::{conflicts, route_writes, seen};
use replication::join::Place;
use replication::{FieldWrite, Op, OpKind, Writer, merge};

const FIELD: FieldId = FieldId::new(1);

/// Returns a field of integers that had these merge rules, one after the other.
fn evolved(rules: &[MergeRule]) -> FieldHistories {
    let field = Field { id: FIELD, name: "n".into(), kind: FieldKind::Int, merge: rules[0] };
    let mut evolved = FieldHistory::new(&field);
    for (at, rule) in rules.iter().enumerate().skip(1) {
        evolved.change(FieldId::new(10 + at as u16), FieldKind::Int, *rule);
    }
    [(FIELD, evolved)].into()
}

fn set(number: i64, merge: MergeRule) -> FieldWrite {
    FieldWrite::Set { value: Value::Int(number), merge }
}

/// A write of a region that knows the first `known` rules.
struct Write {
    known: usize,
    write: FieldWrite,
}

/// Merges writes into a record in the given `order`. The timestamp of each write is its index in `writes`.
fn record(writes: &[Write], rules: &[MergeRule], order: &[usize]) -> Record {
    let deps = VersionVector::new();
    order.iter().fold(Record::default(), |record, at| {
        let Write { known, write } = &writes[*at];
        let mut fields = vec![(FIELD, write.clone())];
        if *known > 1 {
            route_writes(&mut fields, None, &evolved(&rules[..*known]));
        }
        // Each write is the only one of its region, so that they may arrive in any order.
        let stamp = Stamp { hlc: Hlc::new(1 + *at as u64, 0), origin: origin(*at), sequence: 1 };
        merge(Some(&record), Writer { tenant: TENANT, stamp, deps: &deps }, &Op::upsert(TABLE, "k", fields)).record
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    // Invariant (convergence): A field that changes its merge rule keeps the values of all regions.
    #[test]
    fn the_value_is_that_of_all_writes_by_the_rules_that_their_writers_knew(
        numbers in proptest::collection::vec((any::<bool>(), -9_i64..10), 1..9),
        order in Just((0..9_usize).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let order: Vec<usize> = order.into_iter().filter(|at| *at < numbers.len()).collect();
        let value = |rules: &[MergeRule], write: fn(i64) -> FieldWrite| {
            let writes = numbers.iter().map(|(is_old, number)| match is_old {
                true => Write { known: 1, write: set(*number, rules[0]) },
                false => Write { known: 2, write: write(*number) },
            });
            let record = record(&writes.collect::<Vec<_>>(), rules, &order);
            field_value(&seen(&record, &evolved(rules)), FIELD)
        };
        let old = numbers.iter().rfind(|(is_old, _)| *is_old).map(|(_, number)| *number);
        let new = || numbers.iter().filter(|(is_old, _)| !is_old).map(|(_, number)| *number);
        let counted = value(&[MergeRule::Lww, MergeRule::Counter], |by| FieldWrite::Increment { by });
        prop_assert_eq!(counted, Value::Int(old.unwrap_or(0) + new().sum::<i64>()));
        let largest = value(&[MergeRule::Lww, MergeRule::Max], |number| set(number, MergeRule::Max));
        prop_assert_eq!(largest, Value::Int(new().chain(old).max().unwrap()));
        let last = value(&[MergeRule::Min, MergeRule::Lww], |number| set(number, MergeRule::Lww));
        let smallest = numbers.iter().filter(|(is_old, _)| *is_old).map(|(_, number)| *number).min();
        let expected = if numbers.last().unwrap().0 { smallest } else { new().next_back() };
        prop_assert_eq!(last, Value::Int(expected.unwrap()));
    }
}

#[test]
fn a_value_that_is_replaced_does_not_stay_in_the_record() {
    let rules = [MergeRule::Lww, MergeRule::Max, MergeRule::Lww];
    let old = record(&[Write { known: 1, write: set(7, MergeRule::Lww) }], &rules, &[0]);
    let mut fields = vec![(FIELD, set(8, MergeRule::Lww))];
    route_writes(&mut fields, Some(&old), &evolved(&rules));
    let nothing = FieldWrite::Set { value: Value::ABSENT, merge: MergeRule::Lww };
    assert_eq!(fields, [(FieldId::new(12), set(8, MergeRule::Lww)), (FIELD, nothing)]);
    let deps = VersionVector::new();
    let stamp = Stamp { hlc: Hlc::new(9, 0), origin: origin(0), sequence: 2 };
    let op = Op { table: TABLE, key: "k".into(), kind: OpKind::Upsert { fields } };
    let new = merge(Some(&old), Writer { tenant: TENANT, stamp, deps: &deps }, &op).record;
    assert_eq!(field_value(&seen(&new, &evolved(&rules)), FIELD), Value::Int(8));
    assert!(!format!("{new:?}").contains("Int(7)"), "{new:?}");
}

#[test]
fn a_deletion_takes_values_of_all_places() {
    let rules = [MergeRule::Lww, MergeRule::Counter];
    let writes =
        [Write { known: 1, write: set(7, MergeRule::Lww) }, Write { known: 2, write: FieldWrite::Increment { by: 1 } }];
    let old = record(&writes, &rules, &[0, 1]);
    assert_eq!(field_value(&seen(&old, &evolved(&rules)), FIELD), Value::Int(8));
    let deps = VersionVector::new();
    let stamp = Stamp { hlc: Hlc::new(9, 0), origin: origin(0), sequence: 2 };
    let op = replication::observe(Some(&old), Op::delete(TABLE, "k"));
    let deleted = merge(Some(&old), Writer { tenant: TENANT, stamp, deps: &deps }, &op).record;
    assert!(!seen(&deleted, &evolved(&rules)).exists());
}

#[test]
fn a_write_that_loses_under_another_rule_is_a_conflict_once() {
    let place = Place { tenant: TENANT, table: TABLE, key: "k" };
    let reset = FieldWrite::Reset { to: 2, observed: [].into(), is_new: false };
    for (rules, new, is_old_later, lost) in [
        ([MergeRule::Max, MergeRule::Lww], set(2, MergeRule::Lww), false, Some((1, 2))),
        ([MergeRule::Max, MergeRule::Lww], set(2, MergeRule::Lww), true, Some((2, 1))),
        ([MergeRule::Lww, MergeRule::Counter], reset, false, Some((1, 2))),
        ([MergeRule::Lww, MergeRule::Counter], FieldWrite::Increment { by: 2 }, false, None),
        ([MergeRule::Lww, MergeRule::Max], set(2, MergeRule::Max), false, None),
    ] {
        let mut writes = [Write { known: 1, write: set(1, rules[0]) }, Write { known: 2, write: new }];
        writes.rotate_left(usize::from(is_old_later));
        let both = record(&writes, &rules, &[0, 1]);
        let evolved = evolved(&rules);
        let listed = |old: &Record, are_concurrent: bool| -> Vec<_> {
            let found = conflicts(place, (Some(old), &both), &evolved, |_, _| are_concurrent);
            found.into_iter().map(|one| (one.loser.value.unwrap(), one.winner.value.unwrap())).collect()
        };
        for first in [0, 1].map(|at| record(&writes, &rules, &[at])) {
            let expected = lost.map(|(lost, won)| (Value::Int(lost), Value::Int(won)));
            assert_eq!(listed(&first, true), Vec::from_iter(expected), "{rules:?}");
            assert_eq!(listed(&first, false), []);
        }
        assert_eq!(listed(&both, true), []);
    }
}
