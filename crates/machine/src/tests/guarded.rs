//! Tests of guarded writes: each guard, and what reaches the audit log and other regions.

use super::{Fixture, NAME, TABLE, TENANT, text};
use crate::command::remove::Fence;
use crate::command::{Command, Deferral, Guard, GuardedWrite, IndexCommand, Outcome, TransactionRefusal};
use crate::draft::AuditDraft;
use model::{Index, MergeRule, Stamp};
use replication::{FieldWrite, Op};

fn set(key: &str, value: &str) -> Op {
    Op::upsert(TABLE, key, vec![(NAME, FieldWrite::Set { value: text(value), merge: MergeRule::Lww })])
}

fn write(fixture: &mut Fixture, guards: Vec<Guard>, ops: Vec<Op>) -> Outcome {
    let drafts = vec![AuditDraft::new(audit::Action::RecordingPut)];
    fixture.execute(Command::Guarded(GuardedWrite {
        tenant: TENANT,
        table: TABLE,
        residence: None,
        guards,
        ops,
        drafts,
    }))
}

#[track_caller]
fn expect_written(outcome: Outcome) -> Stamp {
    let Outcome::Written(result) = outcome else { panic!("{outcome:?}") };
    result.stamp
}

const fn guard_failure(guard: u32) -> Outcome {
    Outcome::Refused(TransactionRefusal::PreconditionFailed(guard))
}

#[test]
fn conditional_write_with_failed_precondition_changes_nothing() {
    let mut fixture = Fixture::new(1);
    let unused = || Guard::KeyUnused("a".into());
    let at_version = |version| Guard::AtVersion("a".into(), version);
    let first = expect_written(write(&mut fixture, vec![unused()], vec![set("a", "one")]));
    let second = expect_written(write(&mut fixture, vec![at_version(first)], vec![set("a", "two")]));
    assert_eq!(write(&mut fixture, vec![at_version(first)], vec![set("b", "three")]), guard_failure(0));
    let past_deadline = Guard::BeforeDeadline(fixture.wall_ms);
    assert_eq!(write(&mut fixture, vec![at_version(second), past_deadline], vec![set("b", "three")]), guard_failure(1));
    assert_eq!((fixture.changes().len(), fixture.value(TENANT, "b", NAME)), (2, None));

    let mut other = Fixture::new(2);
    other.execute(fixture.replicate_command());
    assert_eq!(other.value(TENANT, "a", NAME), Some(text("two")));

    let deleted =
        expect_written(write(&mut fixture, vec![Guard::BeforeDeadline(u64::MAX)], vec![Op::delete(TABLE, "a")]));
    for guard in [unused(), at_version(second), at_version(deleted)] {
        assert_eq!(
            write(&mut fixture, vec![guard], vec![set("a", "again")]),
            guard_failure(0),
            "a tombstone fails each guard"
        );
    }
    let audit_events = fixture.audit_events();
    assert!(
        audit_events.len() == 3 && audit_events.iter().all(|leaf| leaf.detail_digest.is_none()),
        "{audit_events:?}"
    );
}

#[test]
fn write_with_index_precondition_is_deferred_until_index_is_built() {
    let mut fixture = Fixture::new(1);
    let first = |key: Option<&str>| {
        vec![Guard::FirstInIndex { index: 0, from: Vec::new(), to: vec![0xff], key: key.map(str::to_owned) }]
    };
    assert_eq!(write(&mut fixture, first(None), vec![set("a", "m")]), Outcome::Deferred(Deferral::IndexNotReady));
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    let evolved = Default::default();
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days: 0,
        evolved,
    }));
    fixture.execute(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    expect_written(write(&mut fixture, first(None), vec![set("a", "m")]));
    assert_eq!(write(&mut fixture, first(None), vec![set("b", "c")]), guard_failure(0));
    expect_written(write(&mut fixture, first(Some("a")), vec![set("b", "c")]));
    assert_eq!(write(&mut fixture, first(Some("a")), vec![set("c", "a")]), guard_failure(0));
}

#[test]
fn malformed_or_outdated_conditional_write_is_not_applied() {
    let mut fixture = Fixture::new(1);
    for ops in [Vec::new(), vec![set("a", "one"), set("a", "two")]] {
        assert_eq!(write(&mut fixture, Vec::new(), ops), Outcome::Refused(TransactionRefusal::TooLarge));
    }
    fixture.execute(Command::Fence(TENANT, Fence::Tenant));
    assert_eq!(write(&mut fixture, Vec::new(), vec![set("a", "one")]), Outcome::Deferred(Deferral::Outdated));
}
