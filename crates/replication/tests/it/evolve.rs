//! Fields that change their type or merge rule while regions write.

use crate::world::{TABLE, TENANT, origin};
use model::{
    Field, FieldHistories, FieldHistory, FieldId, FieldKind, Hlc, MergeRule, Record, Stamp, Value, VersionVector,
    index::field_value,
};
use proptest::prelude::*;
use replication::evolve::{new_slot_conflicts, resolve_record, route_writes};
use replication::join::RecordRef;
use replication::{FieldWrite, Op, OpKind, WriteContext, merge};

const FIELD: FieldId = FieldId::new(1);

/// Returns a field of integers that had these merge rules, one after the other.
fn field_with_rules(rules: &[MergeRule]) -> FieldHistories {
    let field = Field { id: FIELD, name: "n".into(), kind: FieldKind::Int, merge: rules[0] };
    let mut history = FieldHistory::new(&field);
    for (index, rule) in rules.iter().enumerate().skip(1) {
        history.change(FieldId::new(10 + index as u16), FieldKind::Int, *rule);
    }
    [(FIELD, history)].into()
}

fn set(number: i64, merge: MergeRule) -> FieldWrite {
    FieldWrite::Set { value: Value::Int(number), merge }
}

/// A write of a region that knows the first `known_rules` rules.
struct RegionWrite {
    known_rules: usize,
    write: FieldWrite,
}

/// Merges writes into a record in the given `order`. The timestamp of each write is its index in `writes`.
fn merge_writes(writes: &[RegionWrite], rules: &[MergeRule], order: &[usize]) -> Record {
    let deps = VersionVector::new();
    order.iter().fold(Record::default(), |record, index| {
        let RegionWrite { known_rules, write } = &writes[*index];
        let mut fields = vec![(FIELD, write.clone())];
        if *known_rules > 1 {
            route_writes(&mut fields, None, &field_with_rules(&rules[..*known_rules]));
        }
        // Each write is the only one of its region, so that they may arrive in any order.
        let stamp = Stamp { hlc: Hlc::new(1 + *index as u64, 0), origin: origin(*index), sequence: 1 };
        merge(Some(&record), WriteContext { tenant: TENANT, stamp, deps: &deps }, &Op::upsert(TABLE, "k", fields))
            .record
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    // Invariant (convergence): A field that changes its merge rule keeps the values of all regions.
    #[test]
    fn field_value_combines_writes_under_old_and_new_merge_rules(
        numbers in proptest::collection::vec((any::<bool>(), -9_i64..10), 1..9),
        order in Just((0..9_usize).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let order: Vec<usize> = order.into_iter().filter(|index| *index < numbers.len()).collect();
        let value = |rules: &[MergeRule], write: fn(i64) -> FieldWrite| {
            let writes = numbers.iter().map(|(is_old, number)| match is_old {
                true => RegionWrite { known_rules: 1, write: set(*number, rules[0]) },
                false => RegionWrite { known_rules: 2, write: write(*number) },
            });
            let record = merge_writes(&writes.collect::<Vec<_>>(), rules, &order);
            field_value(&resolve_record(&record, &field_with_rules(rules)), FIELD)
        };
        let old = numbers.iter().rfind(|(is_old, _)| *is_old).map(|(_, number)| *number);
        let new = || numbers.iter().filter(|(is_old, _)| !is_old).map(|(_, number)| *number);
        let counter_value = value(&[MergeRule::Lww, MergeRule::Counter], |by| FieldWrite::Increment { by });
        prop_assert_eq!(counter_value, Value::Int(old.unwrap_or(0) + new().sum::<i64>()));
        let largest = value(&[MergeRule::Lww, MergeRule::Max], |number| set(number, MergeRule::Max));
        prop_assert_eq!(largest, Value::Int(new().chain(old).max().unwrap()));
        let last = value(&[MergeRule::Min, MergeRule::Lww], |number| set(number, MergeRule::Lww));
        let smallest = numbers.iter().filter(|(is_old, _)| *is_old).map(|(_, number)| *number).min();
        let expected = if numbers.last().unwrap().0 { smallest } else { new().next_back() };
        prop_assert_eq!(last, Value::Int(expected.unwrap()));
    }
}

#[test]
fn overwriting_field_clears_value_stored_under_old_merge_rule() {
    let rules = [MergeRule::Lww, MergeRule::Max, MergeRule::Lww];
    let old = merge_writes(&[RegionWrite { known_rules: 1, write: set(7, MergeRule::Lww) }], &rules, &[0]);
    let mut fields = vec![(FIELD, set(8, MergeRule::Lww))];
    route_writes(&mut fields, Some(&old), &field_with_rules(&rules));
    let clearing_write = FieldWrite::Set { value: Value::ABSENT, merge: MergeRule::Lww };
    assert_eq!(fields, [(FieldId::new(12), set(8, MergeRule::Lww)), (FIELD, clearing_write)]);
    let deps = VersionVector::new();
    let stamp = Stamp { hlc: Hlc::new(9, 0), origin: origin(0), sequence: 2 };
    let op = Op { table: TABLE, key: "k".into(), kind: OpKind::Upsert { fields } };
    let new = merge(Some(&old), WriteContext { tenant: TENANT, stamp, deps: &deps }, &op).record;
    assert_eq!(field_value(&resolve_record(&new, &field_with_rules(&rules)), FIELD), Value::Int(8));
    assert!(!format!("{new:?}").contains("Int(7)"), "{new:?}");
}

#[test]
fn delete_removes_values_written_before_and_after_merge_rule_change() {
    let rules = [MergeRule::Lww, MergeRule::Counter];
    let writes = [
        RegionWrite { known_rules: 1, write: set(7, MergeRule::Lww) },
        RegionWrite { known_rules: 2, write: FieldWrite::Increment { by: 1 } },
    ];
    let old = merge_writes(&writes, &rules, &[0, 1]);
    assert_eq!(field_value(&resolve_record(&old, &field_with_rules(&rules)), FIELD), Value::Int(8));
    let deps = VersionVector::new();
    let stamp = Stamp { hlc: Hlc::new(9, 0), origin: origin(0), sequence: 2 };
    let op = replication::with_observed_state(Some(&old), Op::delete(TABLE, "k"));
    let deleted = merge(Some(&old), WriteContext { tenant: TENANT, stamp, deps: &deps }, &op).record;
    assert!(!resolve_record(&deleted, &field_with_rules(&rules)).exists());
}

#[test]
fn conflict_across_merge_rule_change_is_reported_once() {
    let record_ref = RecordRef { tenant: TENANT, table: TABLE, key: "k" };
    let reset = FieldWrite::Reset { to: 2, observed: [].into(), is_new: false };
    for (rules, new, is_old_later, lost) in [
        ([MergeRule::Max, MergeRule::Lww], set(2, MergeRule::Lww), false, Some((1, 2))),
        ([MergeRule::Max, MergeRule::Lww], set(2, MergeRule::Lww), true, Some((2, 1))),
        ([MergeRule::Lww, MergeRule::Counter], reset, false, Some((1, 2))),
        ([MergeRule::Lww, MergeRule::Counter], FieldWrite::Increment { by: 2 }, false, None),
        ([MergeRule::Lww, MergeRule::Max], set(2, MergeRule::Max), false, None),
    ] {
        let mut writes =
            [RegionWrite { known_rules: 1, write: set(1, rules[0]) }, RegionWrite { known_rules: 2, write: new }];
        writes.rotate_left(usize::from(is_old_later));
        let both = merge_writes(&writes, &rules, &[0, 1]);
        let field_histories = field_with_rules(&rules);
        let conflict_values = |old: &Record, are_concurrent: bool| -> Vec<_> {
            let slot_conflicts =
                new_slot_conflicts(record_ref, (Some(old), &both), &field_histories, |_, _| are_concurrent);
            slot_conflicts
                .into_iter()
                .map(|conflict| (conflict.loser.value.unwrap(), conflict.winner.value.unwrap()))
                .collect()
        };
        for first in [0, 1].map(|index| merge_writes(&writes, &rules, &[index])) {
            let expected = lost.map(|(lost, won)| (Value::Int(lost), Value::Int(won)));
            assert_eq!(conflict_values(&first, true), Vec::from_iter(expected), "{rules:?}");
            assert_eq!(conflict_values(&first, false), []);
        }
        assert_eq!(conflict_values(&both, true), []);
    }
}
