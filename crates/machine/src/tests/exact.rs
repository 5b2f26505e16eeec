//! Tests of table constraints and settings: unique indexes, counters that never fall below zero, and history.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::{
    Command, Condition, Exact, Idempotency, IndexCommand, OperationChange, Outcome, Refusal, Transact, Written,
};
use crate::draft::AuditDraft;
use model::{FieldId, Hlc, Index, MergeRule, Record, Value};
use proptest::prelude::*;

fn define(fixture: &mut Fixture, indexes: Vec<Index>, history_days: u16) {
    fixture.one(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days,
        evolved: Default::default(),
    }));
    fixture.one(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
}

fn put(key: &str, fields: &[(FieldId, Value)]) -> Transact {
    let fields = fields.iter().map(|(field, value)| (*field, MergeRule::Lww, value.clone())).collect();
    transact(TENANT, key, Condition::Nothing, OperationChange::Put(fields))
}

fn add(key: &str, by: i64) -> Exact {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] };
    let view = Some(AuditDraft::new(audit::Action::RecordView));
    Exact {
        transact: transact(TENANT, key, Condition::Nothing, change),
        floors: [(TABLE, COUNT)].into(),
        evolved: [].into(),
        view,
    }
}

fn count(record: &Record) -> i64 {
    match record.fields[&COUNT].value() {
        Value::Int(number) => number,
        other => panic!("{other:?}"),
    }
}

#[test]
fn no_two_records_have_the_same_values_in_a_unique_index() {
    let mut fixture = Fixture::new(1);
    let unique =
        |id, fields: &[FieldId]| Index { id, fields: fields.iter().copied().map(Into::into).collect(), unique: true };
    define(&mut fixture, vec![unique(3, &[NAME])], 0);
    let mut write = |transacts: &[Transact]| {
        let operations = transacts.iter().flat_map(|one| one.operations.clone()).collect();
        fixture.one(Command::Transact(Transact { operations, ..transacts[0].clone() }))
    };
    let long = |end: &str| text(&format!("{}{end}", "a".repeat(300)));
    let taken = |operation| Outcome::Refused(Refusal::NotUnique(operation, 3));
    assert!(matches!(write(&[put("a", &[(NAME, text("ann"))])]), Outcome::Written(_)));
    assert_eq!(write(&[put("b", &[(NAME, text("ann"))])]), taken(0));
    assert!(matches!(write(&[put("a", &[(NAME, text("ann")), (COUNT, Value::Int(1))])]), Outcome::Written(_)));
    assert_eq!(write(&[put("b", &[(NAME, text("bob"))]), put("c", &[(NAME, text("bob"))])]), taken(1));
    for key in ["d", "e"] {
        assert!(matches!(write(&[put(key, &[(NAME, Value::Null)])]), Outcome::Written(_)), "null is not unique");
    }
    assert!(matches!(write(&[put("f", &[(NAME, long("x"))])]), Outcome::Written(_)));
    assert!(matches!(write(&[put("g", &[(NAME, long("y"))])]), Outcome::Written(_)), "only the prefix is equal");
    assert_eq!(write(&[put("h", &[(NAME, long("x"))])]), taken(0));
    let handed_on = [put("a", &[(NAME, text("amy"))]), put("b", &[(NAME, text("ann"))])];
    assert!(matches!(write(&handed_on), Outcome::Written(_)));
}

#[test]
fn an_increment_tells_the_number_that_it_led_to_also_when_it_is_repeated() {
    let mut fixture = Fixture::new(1);
    let once = |fixture: &mut Fixture, key: &str| {
        let mut exact = add("next", 1);
        exact.transact.idempotency = Some(Idempotency { key: key.into(), digest: [0; 32] });
        match fixture.one(Command::Exact(exact)) {
            Outcome::WrittenAs(Written { replayed, .. }, records) => (count(records[0].as_ref().unwrap()), replayed),
            other => panic!("{other:?}"),
        }
    };
    let told = ["x", "y", "x", "z", "y"].map(|key| once(&mut fixture, key));
    assert_eq!(told, [(1, false), (2, false), (1, true), (3, false), (2, true)]);
}

#[test]
fn a_request_that_was_refused_for_want_of_stock_stays_refused_here() {
    // Another region may have executed the request, so a retry must stay refused here even once there is stock.
    let mut fixture = Fixture::new(1);
    let once = |fixture: &mut Fixture, by: i64, key: &str| {
        let mut exact = add("stock", by);
        exact.transact.idempotency = Some(Idempotency { key: key.into(), digest: [0; 32] });
        matches!(fixture.one(Command::Exact(exact)), Outcome::WrittenAs(..))
    };
    let told = [(-1, "x"), (5, "y"), (-1, "x"), (-1, "z")].map(|(by, key)| once(&mut fixture, by, key));
    assert_eq!(told, [false, true, false, true]);
    fixture.wall_ms += 25 * 3_600_000;
    assert!(once(&mut fixture, -1, "x"));
}

#[test]
fn earlier_versions_are_kept_for_as_long_as_the_table_says() {
    let mut fixture = Fixture::new(1);
    fixture.wall_ms = 10 * 86_400_000;
    fixture.edition = crate::compat::Edition::Second;
    fixture.one(Command::Transact(put("a", &[(COUNT, Value::Int(0))])));
    define(&mut fixture, Vec::new(), 2);
    let mut began = vec![fixture.machine.hlc()];
    for number in 1..4 {
        fixture.wall_ms += 86_400_000;
        fixture.one(Command::Transact(put("a", &[(COUNT, Value::Int(number))])));
        began.push(fixture.machine.hlc());
    }
    let reader = fixture.machine.reader(TENANT.partition(4)).unwrap();
    let at = |until: Hlc| {
        let (versions, _) = reader.versions(TENANT, TABLE, "a", until, 9).unwrap();
        versions.iter().map(|(_, record)| count(record)).collect::<Vec<_>>()
    };
    assert_eq!(at(Hlc::from_bits(u64::MAX)), [3, 2, 1], "the first version is older than the history");
    assert_eq!((at(began[2]), at(began[1]), at(began[0])), (vec![2, 1], vec![1], vec![]));
    assert!(reader.versions(TENANT, TABLE, "ab", Hlc::from_bits(u64::MAX), 9).unwrap().0.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn a_counter_with_a_floor_never_falls_below_zero_in_any_region(
        steps in proptest::collection::vec((0..2_usize, -4..5_i64, any::<bool>()), 1..40),
    ) {
        let mut beds = [Fixture::new(1), Fixture::new(2)];
        for (region, by, exchanges) in steps {
            let outcome = beds[region].one(Command::Exact(add("stock", by)));
            let is_refused = matches!(outcome, Outcome::Refused(Refusal::BelowZero(0, COUNT)));
            prop_assert!(matches!(outcome, Outcome::WrittenAs(..)) || (is_refused && by < 0), "{:?}", outcome);
            if exchanges {
                for (from, to) in [(0, 1), (1, 0)] {
                    let changes = beds[from].exchange();
                    beds[to].one(changes);
                }
                let sums = beds.each_ref().map(|fixture| {
                    let found = fixture.machine.read_local(TENANT, TABLE, &crate::command::Select::Key("stock".into())).unwrap();
                    found.records.first().map_or(0, |(_, record)| count(record))
                });
                prop_assert!(sums[0] >= 0 && sums[0] == sums[1], "{:?}", sums);
            }
        }
    }
}
