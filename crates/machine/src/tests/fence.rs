//! Tests of fences: constraints, expiry and erasure against writes that do not know of them.

use super::stock::{exchange, is_written, write};
use super::{COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::{ErasedRecords, Expired, Fence, PurgeCommand};
use crate::command::{Command, Deferral, IndexCommand, OperationChange, Outcome, Refusal, Write};
use crate::draft::AuditDraft;
use model::{FieldId, Hlc, Index, MergeRule, Value};

pub(super) fn erasure(erasure: u64, at_ms: u64) -> Fence {
    let keys = [(TABLE, ["a".to_owned()].into())].into();
    let draft = AuditDraft::new(audit::Action::RecordErase);
    Fence::Records(ErasedRecords { erasure, at_ms, keys, earlier: None, draft })
}

fn set(key: &str, field: FieldId, value: &str) -> Write {
    write(key, OperationChange::Upsert { set: vec![(field, MergeRule::Lww, text(value))], increment: Vec::new() })
}

fn fields(fixture: &Fixture) -> [Option<Value>; 2] {
    [NAME, COUNT].map(|field| fixture.value(TENANT, "a", field))
}

fn define(version: u32, indexes: Vec<Index>) -> Command {
    let define = IndexCommand::Define { tenant: TENANT, table: TABLE, indexes, history_days: 0, evolved: [].into() };
    Command::Index(IndexCommand::Versioned(version, Box::new(define)))
}

#[test]
fn a_change_of_another_region_with_the_same_time_takes_no_version_away() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    for (fixture, value) in beds.iter_mut().zip(["here", "there"]) {
        let indexes = Vec::new();
        let evolved = [].into();
        fixture.one(Command::Index(IndexCommand::Define {
            tenant: TENANT,
            table: TABLE,
            indexes,
            history_days: 1,
            evolved,
        }));
        assert!(is_written(fixture, set("a", NAME, value)));
    }
    assert_eq!(beds[0].machine.hlc(), beds[1].machine.hlc());
    exchange(&mut beds);
    let reader = beds[0].machine.reader(TENANT.partition(4)).unwrap();
    let (versions, _) = reader.versions(TENANT, TABLE, "a", Hlc::from_bits(u64::MAX), 9).unwrap();
    let values: Vec<Value> = versions.iter().map(|(_, record)| model::index::field_value(record, NAME)).collect();
    assert_eq!(values, [text("there"), text("here")]);
}

#[test]
fn writes_and_definitions_that_do_not_know_the_table_or_the_end_of_the_tenant_wait() {
    let mut fixture = Fixture::new(1);
    let outdated = Outcome::Deferred(Deferral::Outdated);
    fixture.one(Command::Fence(TENANT, Fence::Constraints(TABLE, 2)));
    fixture.reopen();
    let mut knowing = set("a", NAME, "x");
    assert_eq!(fixture.one(Command::Write(knowing.clone())), outdated);
    assert_eq!(fixture.one(Command::Transact(knowing.transact.clone())), outdated);
    knowing.tables.values_mut().for_each(|table| table.version = 2);
    assert!(is_written(&mut fixture, knowing.clone()));
    assert_eq!([3, 2].map(|version| fixture.one(define(version, Vec::new()))), [Outcome::Noted, outdated.clone()]);
    fixture.one(Command::Fence(TENANT, Fence::Tenant));
    assert_eq!(fixture.one(Command::Write(knowing)), outdated);
}

#[test]
fn a_unique_value_waits_for_its_index_and_an_earlier_duplicate_can_be_changed() {
    let mut fixture = Fixture::new(1);
    assert!(["a", "b"].into_iter().all(|key| is_written(&mut fixture, set(key, NAME, "ann"))));
    let unique = |mut write: Write| {
        write.tables.values_mut().for_each(|table| table.unique = vec![4]);
        write
    };
    let claim = || Command::Write(unique(set("c", NAME, "ann")));
    assert_eq!(fixture.one(claim()), Outcome::Deferred(Deferral::Index));
    fixture.one(define(1, vec![Index { id: 4, fields: vec![NAME.into()], unique: true }]));
    assert_eq!(fixture.one(claim()), Outcome::Deferred(Deferral::Index));
    fixture.one(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    assert_eq!(fixture.one(claim()), Outcome::Refused(Refusal::NotUnique(0, 4)));
    assert!(is_written(&mut fixture, unique(set("a", COUNT, "other field"))));
}

#[test]
fn a_record_whose_time_is_over_takes_no_writes_and_its_key_can_be_used_again() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!(is_written(&mut beds[0], set("a", NAME, "old")));
    exchange(&mut beds);
    beds.iter_mut().for_each(|fixture| fixture.wall_ms += 10_000);
    let before = Hlc::new(beds[0].wall_ms - 5_000, 0);
    beds[1].one(Command::Fence(TENANT, Fence::Expiry(TABLE, before)));
    let mut late = set("a", COUNT, "late");
    late.tables.values_mut().for_each(|table| table.expires_before = before);
    assert_eq!(beds[1].one(Command::Write(late.clone())), Outcome::Deferred(Deferral::Expiring));
    let keys = vec!["a".to_owned()];
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let expired = Expired { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft };
    beds[0].one(Command::Purge(PurgeCommand::Expire(expired)));
    exchange(&mut beds);
    assert!(is_written(&mut beds[1], late));
    assert_eq!(fields(&beds[1]), [None, Some(text("late"))]);
}

// Invariant (erasure): A region that learns late of an erasure erases what it wrote meanwhile.
#[test]
fn a_region_that_learns_late_of_an_erasure_erases_what_it_wrote_meanwhile() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!(is_written(&mut beds[0], set("a", NAME, "person")));
    exchange(&mut beds);
    let fence = Command::Fence(TENANT, erasure(1, beds[0].wall_ms + 1));
    beds[0].one(fence.clone());
    beds[1].wall_ms += 5_000;
    assert!(is_written(&mut beds[1], set("a", COUNT, "unaware")));
    exchange(&mut beds);
    beds[1].one(fence);
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(fields), [[None, None], [None, None]]);
}

#[test]
fn a_restarted_erasure_spares_a_new_record_that_is_dated_before_the_request() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!(is_written(&mut beds[0], set("a", NAME, "person")));
    let Fence::Records(records) = erasure(1, beds[0].wall_ms + 900) else { unreachable!() };
    let Outcome::Reached(fence) = beds[0].one(Command::Fence(TENANT, Fence::Records(records.clone()))) else {
        panic!()
    };
    assert!(is_written(&mut beds[0], set("a", COUNT, "another")));
    exchange(&mut beds);
    let first = [(beds[0].machine.origin.region, fence)].into();
    beds[1].one(Command::Fence(TENANT, Fence::Restarted(records, first)));
    assert_eq!(fields(&beds[1]), [None, Some(text("another"))]);
}

#[test]
fn a_restarted_erasure_takes_an_erased_write_that_is_dated_after_the_request() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    let Fence::Records(records) = erasure(1, beds[0].wall_ms) else { unreachable!() };
    beds[0].wall_ms += 600_000;
    assert!(is_written(&mut beds[0], set("a", NAME, "person")));
    exchange(&mut beds);
    let Outcome::Reached(fence) = beds[0].one(Command::Fence(TENANT, Fence::Records(records.clone()))) else {
        panic!()
    };
    let first = [(beds[0].machine.origin.region, fence)].into();
    beds[1].one(Command::Fence(TENANT, Fence::Restarted(records, first)));
    assert_eq!(fields(&beds[1]), [None, None]);
}

#[test]
fn a_record_that_gets_an_erased_key_stays() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!(is_written(&mut beds[0], set("a", NAME, "person")));
    exchange(&mut beds);
    let fence = Command::Fence(TENANT, erasure(1, beds[1].wall_ms + 1));
    beds[1].one(fence.clone());
    assert!(is_written(&mut beds[1], set("a", COUNT, "another")));
    beds[0].wall_ms += 5_000;
    beds.iter_mut().for_each(|fixture| drop(fixture.one(fence.clone())));
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(fields), [[None, Some(text("another"))], [None, Some(text("another"))]]);
}
