//! Tests of table constraints and settings: unique indexes, counters that never fall below zero, and history.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::{
    Command, IdempotencyToken, IndexCommand, OperationChange, Outcome, RecordTransaction, TransactionRefusal,
    WriteCommandV2, WriteCondition, WriteResult,
};
use crate::draft::AuditDraft;
use model::{FieldId, Hlc, Index, MergeRule, Record, Value};
use proptest::prelude::*;

fn define_indexes(fixture: &mut Fixture, indexes: Vec<Index>, history_days: u16) {
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days,
        evolved: Default::default(),
    }));
    fixture.execute(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
}

fn put(key: &str, fields: &[(FieldId, Value)]) -> RecordTransaction {
    let fields = fields.iter().map(|(field, value)| (*field, MergeRule::Lww, value.clone())).collect();
    new_transaction(TENANT, key, WriteCondition::Always, OperationChange::Put(fields))
}

fn add(key: &str, delta: i64) -> WriteCommandV2 {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] };
    let read_audit = Some(AuditDraft::new(audit::Action::RecordView));
    WriteCommandV2 {
        transaction: new_transaction(TENANT, key, WriteCondition::Always, change),
        stock_fields: [(TABLE, COUNT)].into(),
        evolved: [].into(),
        read_audit,
    }
}

fn counter_value(record: &Record) -> i64 {
    match record.fields[&COUNT].value() {
        Value::Int(number) => number,
        other => panic!("{other:?}"),
    }
}

#[test]
fn unique_index_rejects_duplicates() {
    let mut fixture = Fixture::new(1);
    let unique =
        |id, fields: &[FieldId]| Index { id, fields: fields.iter().copied().map(Into::into).collect(), unique: true };
    define_indexes(&mut fixture, vec![unique(3, &[NAME])], 0);
    let mut write = |transactions: &[RecordTransaction]| {
        let operations = transactions.iter().flat_map(|transaction| transaction.operations.clone()).collect();
        fixture.execute(Command::Transact(RecordTransaction { operations, ..transactions[0].clone() }))
    };
    let long = |end: &str| text(&format!("{}{end}", "a".repeat(300)));
    let not_unique = |operation| Outcome::Refused(TransactionRefusal::NotUnique(operation, 3));
    assert!(matches!(write(&[put("a", &[(NAME, text("ann"))])]), Outcome::Written(_)));
    assert_eq!(write(&[put("b", &[(NAME, text("ann"))])]), not_unique(0));
    assert!(matches!(write(&[put("a", &[(NAME, text("ann")), (COUNT, Value::Int(1))])]), Outcome::Written(_)));
    assert_eq!(write(&[put("b", &[(NAME, text("bob"))]), put("c", &[(NAME, text("bob"))])]), not_unique(1));
    for key in ["d", "e"] {
        assert!(matches!(write(&[put(key, &[(NAME, Value::Null)])]), Outcome::Written(_)), "null is not unique");
    }
    assert!(matches!(write(&[put("f", &[(NAME, long("x"))])]), Outcome::Written(_)));
    assert!(matches!(write(&[put("g", &[(NAME, long("y"))])]), Outcome::Written(_)), "only the prefix is equal");
    assert_eq!(write(&[put("h", &[(NAME, long("x"))])]), not_unique(0));
    let reassigned = [put("a", &[(NAME, text("amy"))]), put("b", &[(NAME, text("ann"))])];
    assert!(matches!(write(&reassigned), Outcome::Written(_)));
}

#[test]
fn increment_returns_same_value_on_retry() {
    let mut fixture = Fixture::new(1);
    let send = |fixture: &mut Fixture, key: &str| {
        let mut write = add("next", 1);
        write.transaction.idempotency = Some(IdempotencyToken { key: key.into(), digest: [0; 32] });
        match fixture.execute(Command::WriteV2(write)) {
            Outcome::WrittenWithRecords(WriteResult { replayed, .. }, records) => {
                (counter_value(records[0].as_ref().unwrap()), replayed)
            }
            other => panic!("{other:?}"),
        }
    };
    let results = ["x", "y", "x", "z", "y"].map(|key| send(&mut fixture, key));
    assert_eq!(results, [(1, false), (2, false), (1, true), (3, false), (2, true)]);
}

#[test]
fn refused_decrement_stays_refused_on_idempotent_retry() {
    // Another region may have executed the request, so a retry must stay refused here even once there is stock.
    let mut fixture = Fixture::new(1);
    let send = |fixture: &mut Fixture, delta: i64, key: &str| {
        let mut write = add("stock", delta);
        write.transaction.idempotency = Some(IdempotencyToken { key: key.into(), digest: [0; 32] });
        matches!(fixture.execute(Command::WriteV2(write)), Outcome::WrittenWithRecords(..))
    };
    let results = [(-1, "x"), (5, "y"), (-1, "x"), (-1, "z")].map(|(delta, key)| send(&mut fixture, delta, key));
    assert_eq!(results, [false, true, false, true]);
    fixture.wall_ms += 25 * 3_600_000;
    assert!(send(&mut fixture, -1, "x"));
}

#[test]
fn record_versions_are_kept_for_configured_retention_period() {
    let mut fixture = Fixture::new(1);
    fixture.wall_ms = 10 * 86_400_000;
    fixture.feature_version = crate::compat::FeatureVersion::Second;
    fixture.execute(Command::Transact(put("a", &[(COUNT, Value::Int(0))])));
    define_indexes(&mut fixture, Vec::new(), 2);
    let mut start_times = vec![fixture.machine.hlc()];
    for number in 1..4 {
        fixture.wall_ms += 86_400_000;
        fixture.execute(Command::Transact(put("a", &[(COUNT, Value::Int(number))])));
        start_times.push(fixture.machine.hlc());
    }
    let reader = fixture.machine.reader(TENANT.partition(4)).unwrap();
    let values_until = |until: Hlc| {
        let (versions, _) = reader.versions(TENANT, TABLE, "a", until, 9).unwrap();
        versions.iter().map(|(_, record)| counter_value(record)).collect::<Vec<_>>()
    };
    assert_eq!(values_until(Hlc::from_bits(u64::MAX)), [3, 2, 1], "the first version is older than the history");
    assert_eq!(
        (values_until(start_times[2]), values_until(start_times[1]), values_until(start_times[0])),
        (vec![2, 1], vec![1], vec![])
    );
    assert!(reader.versions(TENANT, TABLE, "ab", Hlc::from_bits(u64::MAX), 9).unwrap().0.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn non_negative_counter_stays_non_negative_with_v2_write_commands(
        steps in proptest::collection::vec((0..2_usize, -4..5_i64, any::<bool>()), 1..40),
    ) {
        let mut regions = [Fixture::new(1), Fixture::new(2)];
        for (region, delta, should_sync) in steps {
            let outcome = regions[region].execute(Command::WriteV2(add("stock", delta)));
            let is_refused = matches!(outcome, Outcome::Refused(TransactionRefusal::BelowZero(0, COUNT)));
            prop_assert!(matches!(outcome, Outcome::WrittenWithRecords(..)) || (is_refused && delta < 0), "{:?}", outcome);
            if should_sync {
                for (from, to) in [(0, 1), (1, 0)] {
                    let changes = regions[from].replicate_command();
                    regions[to].execute(changes);
                }
                let sums = regions.each_ref().map(|fixture| {
                    let result = fixture.machine.read_local(TENANT, TABLE, &crate::command::RecordSelection::Key("stock".into())).unwrap();
                    result.records.first().map_or(0, |(_, record)| counter_value(record))
                });
                prop_assert!(sums[0] >= 0 && sums[0] == sums[1], "{:?}", sums);
            }
        }
    }
}
