//! Tests of counters in several regions: values that are set, and stock that moves.

use super::{COUNT, Fixture, TABLE, TENANT, transact};
use crate::command::remove::{ErasedRecords, Fence, Overdrawn, PurgeCommand};
use crate::command::{Command, Condition, Deferral, KnownTable, OperationChange, Outcome, Refusal, Write};
use crate::draft::AuditDraft;
use crate::records::stock::{Handover, Want};
use model::evolve::Slot;
use model::{FieldHistory, FieldId, FieldKind, MergeRule, RegionId, Value};
use proptest::prelude::*;
use replication::evolve::resolve_record;

const HOME: RegionId = RegionId::new(1);

pub(super) fn write(key: &str, change: OperationChange) -> Write {
    let tables = [(TABLE, KnownTable { version: 1, ..KnownTable::default() })].into();
    let transact = transact(TENANT, key, Condition::Nothing, change);
    Write { transact, tables, home: HOME, has_asked: false, view: None, residence: None }
}

/// Executes a write, and returns whether it took effect.
pub(super) fn is_written(fixture: &mut Fixture, write: Write) -> bool {
    matches!(fixture.one(Command::Write(write)), Outcome::Written(_))
}

pub(super) fn handover(to: RegionId, wants: Vec<Want>) -> Command {
    let draft = AuditDraft::new(audit::Action::StockMove);
    Command::Handover(Handover {
        tenant: TENANT,
        to,
        home: HOME,
        regions: 3,
        wants,
        evolved: [].into(),
        draft,
        residence: None,
    })
}

/// Gives every region the changes of all others.
pub(super) fn exchange(beds: &mut [Fixture]) {
    // A change waits for those that it depends on.
    for _ in 0..64 {
        let all: Vec<Command> = beds.iter().map(Fixture::exchange).collect();
        let mut is_whole = true;
        for (to, fixture) in beds.iter_mut().enumerate() {
            for (_, changes) in all.iter().enumerate().filter(|(from, _)| *from != to) {
                is_whole &= matches!(fixture.one(changes.clone()), Outcome::Taken { refused: None, .. });
            }
        }
        if is_whole {
            return;
        }
    }
    panic!("the regions do not converge");
}

fn add(by: i64) -> Write {
    write("a", OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] })
}

fn set(to: i64) -> Write {
    write("a", OperationChange::Put(vec![(COUNT, MergeRule::Counter, Value::Int(to))]))
}

fn delete() -> Write {
    write("a", OperationChange::Delete)
}

fn stock(mut write: Write) -> Write {
    write.tables.values_mut().for_each(|table| table.floors = [COUNT].into());
    write
}

fn count(fixture: &Fixture) -> Option<i64> {
    fixture.value(TENANT, "a", COUNT).and_then(|value| value.to_json().as_i64())
}

/// Writes in a region, which gets the stock that it lacks from the others. Returns whether the write happened.
fn fetching(beds: &mut [Fixture], at: usize, mut write: Write) -> bool {
    for _ in 0..3 {
        let wants = match beds[at].one(Command::Write(write.clone())) {
            Outcome::Deferred(Deferral::Stock(wants)) => wants,
            outcome => return matches!(outcome, Outcome::Written(_)),
        };
        let to = beds[at].machine.origin.region;
        beds.iter_mut().for_each(|fixture| drop(fixture.one(handover(to, wants.clone()))));
        exchange(beds);
        write.has_asked = true;
    }
    panic!("the stock does not arrive");
}

#[test]
fn stock_of_several_regions_is_taken_at_once_and_no_more() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!((0..2).all(|at| fetching(&mut beds, at, stock(add(5)))));
    exchange(&mut beds);
    assert!(!fetching(&mut beds, 0, stock(add(-11))));
    assert!(fetching(&mut beds, 1, stock(set(3))));
    assert!(fetching(&mut beds, 0, stock(add(-3))));
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(count), [Some(0), Some(0)]);
}

#[test]
fn stock_that_an_erasure_has_overdrawn_is_written_off_once() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    let draft = AuditDraft::new(audit::Action::RecordErase);
    let keys = [(TABLE, ["a".to_owned()].into())].into();
    let erased = ErasedRecords { erasure: 1, at_ms: 0, keys, earlier: None, draft: draft.clone() };
    let fence = Command::Fence(TENANT, Fence::Records(erased));
    beds[1].one(fence.clone());
    assert!(fetching(&mut beds, 0, stock(set(9))));
    exchange(&mut beds);
    assert!(fetching(&mut beds, 1, stock(set(2))));
    exchange(&mut beds);
    beds[0].one(fence);
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(count), [Some(-7), Some(-7)]);

    let overdrawn =
        Overdrawn { tenant: TENANT, table: TABLE, key: "a".into(), field: COUNT, evolved: [].into(), draft };
    let write_off = |beds: &mut [Fixture; 2]| {
        beds.iter_mut()
            .for_each(|fixture| drop(fixture.one(Command::Purge(PurgeCommand::Overdrawn(overdrawn.clone())))));
        exchange(beds);
        beds.each_ref().map(count)
    };
    assert_eq!(write_off(&mut beds), [Some(0), Some(0)]);
    assert!(fetching(&mut beds, 0, stock(add(3))));
    assert_eq!(write_off(&mut beds), [Some(3), Some(3)], "a late repetition leaves new units");
    assert!(fetching(&mut beds, 1, stock(add(-3))), "no debt is left");
}

#[test]
fn stock_that_is_handed_over_changes_neither_value_nor_version() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    beds[0].one(Command::Write(stock(add(9))));
    let read = |fixture: &Fixture| {
        let found = fixture.machine.read_local(TENANT, TABLE, &crate::command::Select::Key("a".into())).unwrap();
        (count(fixture), found.records[0].1.version())
    };
    let before = read(&beds[0]);
    let want = Want { table: TABLE, key: "a".into(), field: COUNT, amount: 1 };
    assert!(matches!(beds[0].one(handover(RegionId::new(2), vec![want])), Outcome::Handed(_, true)));
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(read), [before, before]);
    assert!(matches!(beds[1].one(Command::Write(stock(add(-3)))), Outcome::Written(_)), "it got a third");
}

#[test]
fn a_minimum_that_is_added_covers_what_other_regions_took_before() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    beds[0].one(Command::Write(add(10)));
    exchange(&mut beds);
    beds[1].one(Command::Write(add(-8)));
    exchange(&mut beds);
    let take = |by| Command::Write(Write { has_asked: true, ..stock(add(by)) });
    assert_eq!(beds[0].one(take(-10)), Outcome::Refused(Refusal::BelowZero(0, COUNT)));
    assert!(fetching(&mut beds, 1, stock(add(-2))));
}

#[test]
fn a_region_inherits_the_stock_of_its_earlier_incarnation() {
    let mut beds = [Fixture::new(2), Fixture::new(2)];
    beds[1].machine.origin.incarnation = 1;
    beds[0].one(Command::Write(stock(add(10))));
    exchange(&mut beds);
    assert!(matches!(beds[1].one(Command::Write(stock(add(-10)))), Outcome::Written(_)));
}

#[test]
fn a_counter_reads_what_it_was_set_to() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    beds[0].one(Command::Write(add(10)));
    exchange(&mut beds);
    beds[1].wall_ms += 100;
    beds[0].one(Command::Write(set(3)));
    beds[1].one(Command::Write(set(5)));
    beds[0].one(Command::Write(add(1)));
    exchange(&mut beds);
    assert_eq!(
        beds.each_ref().map(count),
        [Some(6), Some(6)],
        "the later value, and the increment that it had not seen"
    );

    beds[1].one(Command::Write(add(7)));
    beds[0].wall_ms += 400;
    beds[0].one(Command::Write(delete()));
    exchange(&mut beds);
    assert_eq!(beds.each_ref().map(count), [None, None]);
    beds[0].one(Command::Write(set(0)));
    assert_eq!(count(&beds[0]), Some(0), "the increment that the deletion had not seen is gone too");
}

#[test]
fn a_value_from_before_a_field_became_a_counter_is_replaced_once() {
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    beds[0].one(Command::Write(write("a", OperationChange::Put(vec![(COUNT, MergeRule::Lww, Value::Int(100))]))));
    exchange(&mut beds);
    let place = |id, merge| Slot { id, merge, kind: FieldKind::Int };
    let slots = vec![place(COUNT, MergeRule::Lww), place(FieldId::new(9), MergeRule::Counter)];
    let evolved: model::FieldHistories = [(COUNT, FieldHistory { kinds: vec![FieldKind::Int], slots })].into();
    beds[1].wall_ms += 100;
    for (fixture, mut write) in beds.iter_mut().zip([set(0), set(5)]) {
        write.tables.values_mut().for_each(|table| table.evolved = evolved.clone());
        fixture.one(Command::Write(write));
    }
    exchange(&mut beds);
    let found = beds[0].machine.read_local(TENANT, TABLE, &crate::command::Select::Key("a".into())).unwrap();
    assert_eq!(resolve_record(&found.records[0].1, &evolved).fields[&COUNT].value(), Value::Int(5));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    // Invariant (convergence): Stock never falls below zero.
    #[test]
    fn stock_never_falls_below_zero_whatever_regions_do_apart(
        steps in proptest::collection::vec((0..3_usize, 0..8_u8, -6..7_i64, 0..3_usize), 1..40),
    ) {
        let mut beds = [Fixture::new(1), Fixture::new(2), Fixture::new(3)];
        for (at, kind, amount, other) in steps {
            let command = match kind {
                0 => Command::Write(stock(delete())),
                1 => Command::Write(stock(set(amount.abs()))),
                2 => {
                    let want = Want { table: TABLE, key: "a".into(), field: COUNT, amount: amount.abs() };
                    handover(beds[other].machine.origin.region, vec![want])
                }
                3 | 4 if other != at => beds[other].exchange(),
                _ => Command::Write(stock(add(amount))),
            };
            beds[at].one(command);
            prop_assert!(count(&beds[at]).unwrap_or(0) >= 0, "{:?}", count(&beds[at]));
        }
        exchange(&mut beds);
        let left = count(&beds[0]);
        prop_assert!(left.unwrap_or(0) >= 0 && beds.iter().all(|fixture| count(fixture) == left));
        prop_assert!(fetching(&mut beds, 1, stock(add(-left.unwrap_or(0)))), "all of it can be taken");
    }
}
