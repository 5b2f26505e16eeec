//! Tests of fences: constraints, expiry and erasure against writes that do not know of them.

use super::stock::{sync_all, try_write, write_command};
use super::{COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::{ExpiredRecords, Fence, PurgeCommand, RecordErasure};
use crate::command::{Command, Deferral, IndexCommand, OperationChange, Outcome, TransactionRefusal, WriteCommand};
use crate::draft::AuditDraft;
use model::{FieldId, Hlc, Index, MergeRule, Value};

pub(super) fn erasure_fence(erasure: u64, requested_ms: u64) -> Fence {
    let keys = [(TABLE, ["a".to_owned()].into())].into();
    let draft = AuditDraft::new(audit::Action::RecordErase);
    Fence::Erasure(RecordErasure { erasure, requested_ms, keys, first_fence: None, draft })
}

fn set(key: &str, field: FieldId, value: &str) -> WriteCommand {
    write_command(
        key,
        OperationChange::Upsert { set: vec![(field, MergeRule::Lww, text(value))], increment: Vec::new() },
    )
}

fn field_values(fixture: &Fixture) -> [Option<Value>; 2] {
    [NAME, COUNT].map(|field| fixture.value(TENANT, "a", field))
}

fn define_indexes(version: u32, indexes: Vec<Index>) -> Command {
    let define = IndexCommand::Define { tenant: TENANT, table: TABLE, indexes, history_days: 0, evolved: [].into() };
    Command::Index(IndexCommand::Versioned(version, Box::new(define)))
}

#[test]
fn history_keeps_local_and_remote_version_with_equal_timestamp() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    for (fixture, value) in regions.iter_mut().zip(["here", "there"]) {
        let indexes = Vec::new();
        let evolved = [].into();
        fixture.execute(Command::Index(IndexCommand::Define {
            tenant: TENANT,
            table: TABLE,
            indexes,
            history_days: 1,
            evolved,
        }));
        assert!(try_write(fixture, set("a", NAME, value)));
    }
    assert_eq!(regions[0].machine.hlc(), regions[1].machine.hlc());
    sync_all(&mut regions);
    let reader = regions[0].machine.reader(TENANT.partition(4)).unwrap();
    let (versions, _) = reader.versions(TENANT, TABLE, "a", Hlc::from_bits(u64::MAX), 9).unwrap();
    let values: Vec<Value> = versions.iter().map(|(_, record)| model::index::field_value(record, NAME)).collect();
    assert_eq!(values, [text("there"), text("here")]);
}

#[test]
fn writes_based_on_outdated_table_definition_are_deferred() {
    let mut fixture = Fixture::new(1);
    let outdated = Outcome::Deferred(Deferral::Outdated);
    fixture.execute(Command::Fence(TENANT, Fence::Constraints(TABLE, 2)));
    fixture.reopen();
    let mut request = set("a", NAME, "x");
    assert_eq!(fixture.execute(Command::Write(request.clone())), outdated);
    assert_eq!(fixture.execute(Command::Transact(request.transaction.clone())), outdated);
    request.tables.values_mut().for_each(|table| table.version = 2);
    assert!(try_write(&mut fixture, request.clone()));
    assert_eq!(
        [3, 2].map(|version| fixture.execute(define_indexes(version, Vec::new()))),
        [Outcome::Done, outdated.clone()]
    );
    fixture.execute(Command::Fence(TENANT, Fence::Tenant));
    assert_eq!(fixture.execute(Command::Write(request)), outdated);
}

#[test]
fn write_is_deferred_until_unique_index_is_built() {
    let mut fixture = Fixture::new(1);
    assert!(["a", "b"].into_iter().all(|key| try_write(&mut fixture, set(key, NAME, "ann"))));
    let unique = |mut write: WriteCommand| {
        write.tables.values_mut().for_each(|table| table.unique_indexes = vec![4]);
        write
    };
    let claim = || Command::Write(unique(set("c", NAME, "ann")));
    assert_eq!(fixture.execute(claim()), Outcome::Deferred(Deferral::IndexNotReady));
    fixture.execute(define_indexes(1, vec![Index { id: 4, fields: vec![NAME.into()], unique: true }]));
    assert_eq!(fixture.execute(claim()), Outcome::Deferred(Deferral::IndexNotReady));
    fixture.execute(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    assert_eq!(fixture.execute(claim()), Outcome::Refused(TransactionRefusal::NotUnique(0, 4)));
    assert!(try_write(&mut fixture, unique(set("a", COUNT, "other field"))));
}

#[test]
fn write_to_expired_record_waits_until_record_is_purged() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert!(try_write(&mut regions[0], set("a", NAME, "old")));
    sync_all(&mut regions);
    regions.iter_mut().for_each(|fixture| fixture.wall_ms += 10_000);
    let before = Hlc::new(regions[0].wall_ms - 5_000, 0);
    regions[1].execute(Command::Fence(TENANT, Fence::Expiry(TABLE, before)));
    let mut late = set("a", COUNT, "late");
    late.tables.values_mut().for_each(|table| table.expires_before = before);
    assert_eq!(regions[1].execute(Command::Write(late.clone())), Outcome::Deferred(Deferral::Expiring));
    let keys = vec!["a".to_owned()];
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let expired = ExpiredRecords { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft };
    regions[0].execute(Command::Purge(PurgeCommand::Expire(expired)));
    sync_all(&mut regions);
    assert!(try_write(&mut regions[1], late));
    assert_eq!(field_values(&regions[1]), [None, Some(text("late"))]);
}

// Invariant (erasure): A region that learns late of an erasure erases what it wrote meanwhile.
#[test]
fn erasure_covers_writes_made_before_region_learns_of_it() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert!(try_write(&mut regions[0], set("a", NAME, "person")));
    sync_all(&mut regions);
    let fence = Command::Fence(TENANT, erasure_fence(1, regions[0].wall_ms + 1));
    regions[0].execute(fence.clone());
    regions[1].wall_ms += 5_000;
    assert!(try_write(&mut regions[1], set("a", COUNT, "unaware")));
    sync_all(&mut regions);
    regions[1].execute(fence);
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(field_values), [[None, None], [None, None]]);
}

#[test]
fn restarted_erasure_spares_writes_made_after_first_attempt() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert!(try_write(&mut regions[0], set("a", NAME, "person")));
    let Fence::Erasure(records) = erasure_fence(1, regions[0].wall_ms + 900) else { unreachable!() };
    let Outcome::FenceRaised(fence) = regions[0].execute(Command::Fence(TENANT, Fence::Erasure(records.clone())))
    else {
        panic!()
    };
    assert!(try_write(&mut regions[0], set("a", COUNT, "another")));
    sync_all(&mut regions);
    let first_fences = [(regions[0].machine.origin.region, fence)].into();
    regions[1].execute(Command::Fence(TENANT, Fence::RestartedErasure(records, first_fences)));
    assert_eq!(field_values(&regions[1]), [None, Some(text("another"))]);
}

#[test]
fn retried_erasure_removes_writes_made_before_first_attempt() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    let Fence::Erasure(records) = erasure_fence(1, regions[0].wall_ms) else { unreachable!() };
    regions[0].wall_ms += 600_000;
    assert!(try_write(&mut regions[0], set("a", NAME, "person")));
    sync_all(&mut regions);
    let Outcome::FenceRaised(fence) = regions[0].execute(Command::Fence(TENANT, Fence::Erasure(records.clone())))
    else {
        panic!()
    };
    let first_fences = [(regions[0].machine.origin.region, fence)].into();
    regions[1].execute(Command::Fence(TENANT, Fence::RestartedErasure(records, first_fences)));
    assert_eq!(field_values(&regions[1]), [None, None]);
}

#[test]
fn new_record_under_erased_key_survives() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert!(try_write(&mut regions[0], set("a", NAME, "person")));
    sync_all(&mut regions);
    let fence = Command::Fence(TENANT, erasure_fence(1, regions[1].wall_ms + 1));
    regions[1].execute(fence.clone());
    assert!(try_write(&mut regions[1], set("a", COUNT, "another")));
    regions[0].wall_ms += 5_000;
    regions.iter_mut().for_each(|fixture| drop(fixture.execute(fence.clone())));
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(field_values), [[None, Some(text("another"))], [None, Some(text("another"))]]);
}
