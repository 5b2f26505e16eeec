//! Tests of create-or-patch, conditions on values, generated keys, and expiry by a time field.

use super::stock::{sync_all, try_write, write_command};
use super::{CITY, COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::{ExpiredRecords, Fence, FieldExpiry, PurgeCommand};
use crate::command::{
    Command, Deferral, IdempotencyToken, OperationChange, Outcome, TransactionRefusal, ValueConditions, WriteCommand,
    WriteCondition,
};
use crate::draft::AuditDraft;
use crate::records::generated;
use model::filter::{Filter, Predicate};
use model::index::CompareOp;
use model::{Column, FieldId, Hlc, MergeRule, Value, VersionVector};

const UNTIL: FieldId = FieldId::new(4);

fn create_or_add(delta: i64, missing: Option<FieldId>) -> WriteCommand {
    let set = Vec::new();
    let increment = vec![(COUNT, delta)];
    let defaults = vec![(CITY, MergeRule::Lww, text("Bern"))];
    write_command("a", OperationChange::CreateOrPatch { set, increment, defaults, missing })
}

fn set(key: &str, field: FieldId, value: Value) -> WriteCommand {
    write_command(key, OperationChange::Upsert { set: vec![(field, MergeRule::Lww, value)], increment: Vec::new() })
}

fn with_condition(condition: WriteCondition, mut write: WriteCommand) -> WriteCommand {
    write.transaction.operations[0].condition = condition;
    write
}

#[test]
fn create_or_patch_applies_defaults_only_on_create() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert_eq!(
        regions[0].execute(Command::Write(create_or_add(1, Some(NAME)))),
        Outcome::Refused(TransactionRefusal::FieldRequired(0, NAME))
    );
    let mut decrement = WriteCommand { has_requested_stock: true, ..create_or_add(-1, None) };
    decrement.tables.values_mut().for_each(|table| table.stock_fields = [COUNT].into());
    assert_eq!(
        regions[0].execute(Command::Write(decrement)),
        Outcome::Refused(TransactionRefusal::BelowZero(0, COUNT))
    );
    assert!(try_write(&mut regions[0], create_or_add(2, None)) && try_write(&mut regions[1], create_or_add(3, None)));
    sync_all(&mut regions);
    assert_eq!(regions[0].value(TENANT, "a", CITY), Some(text("Bern")));
    assert!(
        try_write(&mut regions[0], set("a", CITY, text("Basel")))
            && try_write(&mut regions[0], create_or_add(1, Some(NAME)))
    );
    let values = [COUNT, CITY].map(|field| regions[0].value(TENANT, "a", field));
    assert_eq!(values, [Some(Value::Int(6)), Some(text("Basel"))]);
}

#[test]
fn write_filter_is_checked_against_existing_record_and_audited() {
    let mut fixture = Fixture::new(1);
    let below_two = |base: WriteCondition| {
        let test =
            Predicate { field: COUNT, form: Column::from(COUNT).form, compare: CompareOp::Less, value: Value::Int(2) };
        let filter = Some((Filter::Predicate(test), vec!["count".to_owned()]));
        with_condition(
            WriteCondition::OnValues(Box::new(ValueConditions { base, filter, expires_at: None })),
            create_or_add(1, None),
        )
    };
    assert_eq!(
        fixture.execute(Command::Write(below_two(WriteCondition::Exists))),
        Outcome::Refused(TransactionRefusal::FilterMismatch(0))
    );
    assert_eq!([(); 3].map(|()| try_write(&mut fixture, below_two(WriteCondition::Always))), [true, true, false]);
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(2)));
    assert_eq!(fixture.audit_events().iter().filter(|leaf| leaf.action == audit::Action::RecordView).count(), 4);
}

#[test]
fn write_retried_in_other_region_generates_same_record_key() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    // The transaction's stamp has to follow that of a record from a clock that is ahead.
    regions[1].wall_ms += 60_000;
    assert!(try_write(&mut regions[1], set("a", NAME, text("ahead"))));
    sync_all(&mut regions);
    let new = with_condition(
        WriteCondition::NewKey,
        write_command("", OperationChange::Put(vec![(NAME, MergeRule::Lww, text("new"))])),
    );
    let mut request = create_or_add(1, None);
    request.transaction.operations.extend(new.transaction.operations);
    request.transaction.idempotency = Some(IdempotencyToken { key: "once".into(), digest: [0; 32] });
    let mut keys = Vec::new();
    for region in [0, 0, 1] {
        let Outcome::Written(result) = regions[region].execute(Command::Write(request.clone())) else {
            panic!("not written")
        };
        keys.push(generated::key(result.stamp, 1));
        sync_all(&mut regions);
    }
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
    assert_eq!(regions[1].value(TENANT, &keys[0], NAME), Some(text("new")));
}

#[test]
fn record_expiry_spares_concurrently_extended_or_created_records() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    let before = Hlc::new(regions[0].wall_ms, 0);
    let past = Value::Time(1);
    let future = Value::Time(i64::MAX);
    let expiring = |key: &str, time: &Value| {
        let values = ValueConditions { base: WriteCondition::Always, filter: None, expires_at: Some(UNTIL) };
        with_condition(WriteCondition::OnValues(Box::new(values)), set(key, UNTIL, time.clone()))
    };
    assert!(["due", "extended"].into_iter().all(|key| try_write(&mut regions[0], expiring(key, &past))));
    sync_all(&mut regions);
    let fenced_vector: VersionVector = regions[0].machine.vector(TENANT.partition(4));
    assert!(try_write(&mut regions[1], expiring("extended", &future)));
    regions[1].execute(Command::Fence(TENANT, Fence::FieldExpiry { table: TABLE, version: 1, field: UNTIL, before }));
    regions[1].reopen();
    assert_eq!(regions[1].execute(Command::Write(expiring("due", &future))), Outcome::Deferred(Deferral::Expiring));
    assert!(try_write(&mut regions[1], expiring("late", &past)));
    sync_all(&mut regions);
    let keys = ["due", "extended", "late"];
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let owned_keys = keys.map(str::to_owned).into();
    let expired = ExpiredRecords { tenant: TENANT, table: TABLE, schema_version: 1, keys: owned_keys, before, draft };
    regions[0].execute(Command::Purge(PurgeCommand::ExpireByField(
        expired,
        FieldExpiry { field: UNTIL, evolved: [].into(), fenced_vector },
    )));
    sync_all(&mut regions);
    assert_eq!(keys.map(|key| regions[1].value(TENANT, key, UNTIL)), [None, Some(future.clone()), Some(past)]);
    assert!(try_write(&mut regions[1], expiring("due", &future)), "the key is free again");
}
