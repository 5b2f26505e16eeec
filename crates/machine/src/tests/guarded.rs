//! Tests of guarded writes: each guard, and what reaches the audit log and other regions.

use super::{Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::Fence;
use crate::command::{Command, Deferral, Guard, Guarded, IndexCommand, Outcome, Refusal};
use crate::draft::AuditDraft;
use model::{Index, MergeRule, Stamp};
use replication::{FieldWrite, Op};

fn set(key: &str, value: &str) -> Op {
    Op::upsert(TABLE, key, vec![(NAME, FieldWrite::Set { value: text(value), merge: MergeRule::Lww })])
}

fn write(bed: &mut Fixture, guards: Vec<Guard>, ops: Vec<Op>) -> Outcome {
    let drafts = vec![AuditDraft::new(audit::Action::RecordingPut)];
    bed.one(Command::Guarded(Guarded { tenant: TENANT, table: TABLE, residence: None, guards, ops, drafts }))
}

#[track_caller]
fn written(outcome: Outcome) -> Stamp {
    let Outcome::Written(written) = outcome else { panic!("{outcome:?}") };
    written.stamp
}

const fn failed(guard: u32) -> Outcome {
    Outcome::Refused(Refusal::PreconditionFailed(guard))
}

#[test]
fn a_failed_guard_changes_nothing_and_no_value_reaches_the_audit_log() {
    let mut bed = Fixture::new(1);
    let unused = || Guard::Unused("a".into());
    let at = |version| Guard::At("a".into(), version);
    let first = written(write(&mut bed, vec![unused()], vec![set("a", "one")]));
    let second = written(write(&mut bed, vec![at(first)], vec![set("a", "two")]));
    assert_eq!(write(&mut bed, vec![at(first)], vec![set("b", "three")]), failed(0));
    let late = Guard::Before(bed.wall_ms);
    assert_eq!(write(&mut bed, vec![at(second), late], vec![set("b", "three")]), failed(1));
    assert_eq!((bed.changes().len(), bed.value(TENANT, "b", NAME)), (2, None));

    let mut other = Fixture::new(2);
    other.one(bed.exchange());
    assert_eq!(other.value(TENANT, "a", NAME), Some(text("two")));

    let deleted = written(write(&mut bed, vec![Guard::Before(u64::MAX)], vec![Op::delete(TABLE, "a")]));
    for guard in [unused(), at(second), at(deleted)] {
        assert_eq!(write(&mut bed, vec![guard], vec![set("a", "again")]), failed(0), "a tombstone fails each guard");
    }
    let leaves = bed.leaves();
    assert!(leaves.len() == 3 && leaves.iter().all(|leaf| leaf.detail_digest.is_none()), "{leaves:?}");
}

#[test]
fn the_first_entry_of_an_index_guards_once_the_index_is_ready() {
    let mut bed = Fixture::new(1);
    let first = |key: Option<&str>| {
        vec![Guard::First { index: 0, from: Vec::new(), to: vec![0xff], key: key.map(str::to_owned) }]
    };
    assert_eq!(write(&mut bed, first(None), vec![set("a", "m")]), Outcome::Deferred(Deferral::Index));
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    let evolved = Default::default();
    bed.one(Command::Index(IndexCommand::Define { tenant: TENANT, table: TABLE, indexes, history_days: 0, evolved }));
    bed.one(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    written(write(&mut bed, first(None), vec![set("a", "m")]));
    assert_eq!(write(&mut bed, first(None), vec![set("b", "c")]), failed(0));
    written(write(&mut bed, first(Some("a")), vec![set("b", "c")]));
    assert_eq!(write(&mut bed, first(Some("a")), vec![set("c", "a")]), failed(0));
}

#[test]
fn malformed_writes_are_refused_and_an_erased_tenant_takes_none() {
    let mut bed = Fixture::new(1);
    for ops in [Vec::new(), vec![set("a", "one"), set("a", "two")]] {
        assert_eq!(write(&mut bed, Vec::new(), ops), Outcome::Refused(Refusal::TooLarge));
    }
    bed.one(Command::Fence(TENANT, Fence::Tenant));
    assert_eq!(write(&mut bed, Vec::new(), vec![set("a", "one")]), Outcome::Deferred(Deferral::Outdated));
}
