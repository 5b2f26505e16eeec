//! Tests of create-or-patch, conditions on values, generated keys, and expiry by a time field.

use super::stock::{exchange, is_written, write};
use super::{CITY, COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::{Due, Expired, Fence, PurgeCommand};
use crate::command::{Command, Condition, Deferral, Idempotency, OnValues, OperationChange, Outcome, Refusal, Write};
use crate::draft::AuditDraft;
use crate::records::generated;
use model::filter::{Filter, Predicate};
use model::index::CompareOp;
use model::{Column, FieldId, Hlc, MergeRule, Value, VersionVector};

const UNTIL: FieldId = FieldId::new(4);

fn add(by: i64, missing: Option<FieldId>) -> Write {
    let set = Vec::new();
    let increment = vec![(COUNT, by)];
    let defaults = vec![(CITY, MergeRule::Lww, text("Bern"))];
    write("a", OperationChange::CreateOrPatch { set, increment, defaults, missing })
}

fn set(key: &str, field: FieldId, value: Value) -> Write {
    write(key, OperationChange::Upsert { set: vec![(field, MergeRule::Lww, value)], increment: Vec::new() })
}

fn with(condition: Condition, mut write: Write) -> Write {
    write.transact.operations[0].condition = condition;
    write
}

#[test]
fn concurrent_creations_add_up_and_only_a_new_record_needs_and_gets_other_fields() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert_eq!(beds[0].one(Command::Write(add(1, Some(NAME)))), Outcome::Refused(Refusal::Required(0, NAME)));
    let mut take = Write { has_asked: true, ..add(-1, None) };
    take.tables.values_mut().for_each(|table| table.floors = [COUNT].into());
    assert_eq!(beds[0].one(Command::Write(take)), Outcome::Refused(Refusal::BelowZero(0, COUNT)));
    assert!(is_written(&mut beds[0], add(2, None)) && is_written(&mut beds[1], add(3, None)));
    exchange(&mut beds);
    assert_eq!(beds[0].value(TENANT, "a", CITY), Some(text("Bern")));
    assert!(is_written(&mut beds[0], set("a", CITY, text("Basel"))) && is_written(&mut beds[0], add(1, Some(NAME))));
    let found = [COUNT, CITY].map(|field| beds[0].value(TENANT, "a", field));
    assert_eq!(found, [Some(Value::Int(6)), Some(text("Basel"))]);
}

#[test]
fn a_filter_sees_the_record_before_the_write_and_is_audited_as_a_read() {
    let mut fixture = Fixture::new(1);
    let below_two = |base: Condition| {
        let test =
            Predicate { field: COUNT, form: Column::from(COUNT).form, compare: CompareOp::Less, value: Value::Int(2) };
        let filter = Some((Filter::Predicate(test), vec!["count".to_owned()]));
        with(Condition::OnValues(Box::new(OnValues { base, filter, expires_at: None })), add(1, None))
    };
    assert_eq!(fixture.one(Command::Write(below_two(Condition::Exist))), Outcome::Refused(Refusal::Unmatched(0)));
    assert_eq!([(); 3].map(|()| is_written(&mut fixture, below_two(Condition::Nothing))), [true, true, false]);
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(2)));
    assert_eq!(fixture.leaves().iter().filter(|leaf| leaf.action == audit::Action::RecordView).count(), 4);
}

#[test]
fn a_retry_in_another_region_leads_to_the_same_generated_key() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    // The transaction's stamp has to follow that of a record from a clock that is ahead.
    beds[1].wall_ms += 60_000;
    assert!(is_written(&mut beds[1], set("a", NAME, text("ahead"))));
    exchange(&mut beds);
    let new = with(Condition::NewKey, write("", OperationChange::Put(vec![(NAME, MergeRule::Lww, text("new"))])));
    let mut request = add(1, None);
    request.transact.operations.extend(new.transact.operations);
    request.transact.idempotency = Some(Idempotency { key: "once".into(), digest: [0; 32] });
    let mut keys = Vec::new();
    for at in [0, 0, 1] {
        let Outcome::Written(written) = beds[at].one(Command::Write(request.clone())) else { panic!("not written") };
        keys.push(generated::key(written.stamp, 1));
        exchange(&mut beds);
    }
    assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
    assert_eq!(beds[1].value(TENANT, &keys[0], NAME), Some(text("new")));
}

#[test]
fn a_record_that_is_due_goes_unless_it_was_extended_before_the_fence_or_written_after_it() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    let before = Hlc::new(beds[0].wall_ms, 0);
    let past = Value::Time(1);
    let future = Value::Time(i64::MAX);
    let expiring = |key: &str, time: &Value| {
        let values = OnValues { base: Condition::Nothing, filter: None, expires_at: Some(UNTIL) };
        with(Condition::OnValues(Box::new(values)), set(key, UNTIL, time.clone()))
    };
    assert!(["due", "extended"].into_iter().all(|key| is_written(&mut beds[0], expiring(key, &past))));
    exchange(&mut beds);
    let known: VersionVector = beds[0].machine.vector(TENANT.partition(4));
    assert!(is_written(&mut beds[1], expiring("extended", &future)));
    beds[1].one(Command::Fence(TENANT, Fence::Due { table: TABLE, version: 1, field: UNTIL, before }));
    beds[1].reopen();
    assert_eq!(beds[1].one(Command::Write(expiring("due", &future))), Outcome::Deferred(Deferral::Expiring));
    assert!(is_written(&mut beds[1], expiring("late", &past)));
    exchange(&mut beds);
    let keys = ["due", "extended", "late"];
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let all = keys.map(str::to_owned).into();
    let expired = Expired { tenant: TENANT, table: TABLE, schema_version: 1, keys: all, before, draft };
    beds[0].one(Command::Purge(PurgeCommand::Due(expired, Due { field: UNTIL, evolved: [].into(), known })));
    exchange(&mut beds);
    assert_eq!(keys.map(|key| beds[1].value(TENANT, key, UNTIL)), [None, Some(future.clone()), Some(past)]);
    assert!(is_written(&mut beds[1], expiring("due", &future)), "the key is free again");
}
