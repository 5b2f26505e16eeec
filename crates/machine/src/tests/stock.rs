//! Tests of counters in several regions: values that are set, and stock that moves.

use super::{COUNT, Fixture, TABLE, TENANT, new_transaction};
use crate::command::remove::{Fence, OverdrawnStock, PurgeCommand, RecordErasure};
use crate::command::{
    Command, Deferral, OperationChange, Outcome, TableConstraints, TransactionRefusal, WriteCommand, WriteCondition,
};
use crate::draft::AuditDraft;
use crate::records::stock::{StockHandover, StockShortfall};
use model::evolve::Slot;
use model::{FieldHistory, FieldId, FieldKind, MergeRule, RegionId, Value};
use proptest::prelude::*;
use replication::evolve::resolve_record;

const HOME: RegionId = RegionId::new(1);

pub(super) fn write_command(key: &str, change: OperationChange) -> WriteCommand {
    let tables = [(TABLE, TableConstraints { version: 1, ..TableConstraints::default() })].into();
    let transaction = new_transaction(TENANT, key, WriteCondition::Always, change);
    WriteCommand { transaction, tables, home: HOME, has_requested_stock: false, read_audit: None, residence: None }
}

/// Executes a write, and returns whether it took effect.
pub(super) fn try_write(fixture: &mut Fixture, write: WriteCommand) -> bool {
    matches!(fixture.execute(Command::Write(write)), Outcome::Written(_))
}

pub(super) fn handover(to: RegionId, shortfalls: Vec<StockShortfall>) -> Command {
    let draft = AuditDraft::new(audit::Action::StockMove);
    Command::StockHandover(StockHandover {
        tenant: TENANT,
        to,
        home: HOME,
        region_count: 3,
        shortfalls,
        evolved: [].into(),
        draft,
        residence: None,
    })
}

/// Gives every region the changes of all others.
pub(super) fn sync_all(regions: &mut [Fixture]) {
    // A change waits for those that it depends on.
    for _ in 0..64 {
        let commands: Vec<Command> = regions.iter().map(Fixture::replicate_command).collect();
        let mut is_synced = true;
        for (to, fixture) in regions.iter_mut().enumerate() {
            for (_, changes) in commands.iter().enumerate().filter(|(from, _)| *from != to) {
                is_synced &= matches!(fixture.execute(changes.clone()), Outcome::Applied { refused: None, .. });
            }
        }
        if is_synced {
            return;
        }
    }
    panic!("the regions do not converge");
}

fn add(delta: i64) -> WriteCommand {
    write_command("a", OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] })
}

fn set(to: i64) -> WriteCommand {
    write_command("a", OperationChange::Put(vec![(COUNT, MergeRule::Counter, Value::Int(to))]))
}

fn delete() -> WriteCommand {
    write_command("a", OperationChange::Delete)
}

fn as_stock(mut write: WriteCommand) -> WriteCommand {
    write.tables.values_mut().for_each(|table| table.stock_fields = [COUNT].into());
    write
}

fn counter_value(fixture: &Fixture) -> Option<i64> {
    fixture.value(TENANT, "a", COUNT).and_then(|value| value.to_json().as_i64())
}

/// Writes in a region, which gets the stock that it lacks from the others. Returns whether the write happened.
fn write_with_handover(regions: &mut [Fixture], region: usize, mut write: WriteCommand) -> bool {
    for _ in 0..3 {
        let shortfalls = match regions[region].execute(Command::Write(write.clone())) {
            Outcome::Deferred(Deferral::StockNeeded(shortfalls)) => shortfalls,
            outcome => return matches!(outcome, Outcome::Written(_)),
        };
        let to = regions[region].machine.origin.region;
        regions.iter_mut().for_each(|fixture| drop(fixture.execute(handover(to, shortfalls.clone()))));
        sync_all(regions);
        write.has_requested_stock = true;
    }
    panic!("the stock does not arrive");
}

#[test]
fn any_region_can_decrement_non_negative_counter_to_zero() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    assert!((0..2).all(|region| write_with_handover(&mut regions, region, as_stock(add(5)))));
    sync_all(&mut regions);
    assert!(!write_with_handover(&mut regions, 0, as_stock(add(-11))));
    assert!(write_with_handover(&mut regions, 1, as_stock(set(3))));
    assert!(write_with_handover(&mut regions, 0, as_stock(add(-3))));
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(counter_value), [Some(0), Some(0)]);
}

#[test]
fn counter_driven_negative_by_erasure_is_corrected_once() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    let draft = AuditDraft::new(audit::Action::RecordErase);
    let keys = [(TABLE, ["a".to_owned()].into())].into();
    let erasure = RecordErasure { erasure: 1, requested_ms: 0, keys, first_fence: None, draft: draft.clone() };
    let fence = Command::Fence(TENANT, Fence::Erasure(erasure));
    regions[1].execute(fence.clone());
    assert!(write_with_handover(&mut regions, 0, as_stock(set(9))));
    sync_all(&mut regions);
    assert!(write_with_handover(&mut regions, 1, as_stock(set(2))));
    sync_all(&mut regions);
    regions[0].execute(fence);
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(counter_value), [Some(-7), Some(-7)]);

    let overdrawn =
        OverdrawnStock { tenant: TENANT, table: TABLE, key: "a".into(), field: COUNT, evolved: [].into(), draft };
    let write_off = |regions: &mut [Fixture; 2]| {
        regions
            .iter_mut()
            .for_each(|fixture| drop(fixture.execute(Command::Purge(PurgeCommand::WriteOffStock(overdrawn.clone())))));
        sync_all(regions);
        regions.each_ref().map(counter_value)
    };
    assert_eq!(write_off(&mut regions), [Some(0), Some(0)]);
    assert!(write_with_handover(&mut regions, 0, as_stock(add(3))));
    assert_eq!(write_off(&mut regions), [Some(3), Some(3)], "a late repetition leaves new units");
    assert!(write_with_handover(&mut regions, 1, as_stock(add(-3))), "no debt is left");
}

#[test]
fn moving_counter_quota_between_regions_keeps_value_and_version() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    regions[0].execute(Command::Write(as_stock(add(9))));
    let read = |fixture: &Fixture| {
        let result =
            fixture.machine.read_local(TENANT, TABLE, &crate::command::RecordSelection::Key("a".into())).unwrap();
        (counter_value(fixture), result.records[0].1.version())
    };
    let before = read(&regions[0]);
    let shortfall = StockShortfall { table: TABLE, key: "a".into(), field: COUNT, amount: 1 };
    assert!(matches!(regions[0].execute(handover(RegionId::new(2), vec![shortfall])), Outcome::HandedOver(_, true)));
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(read), [before, before]);
    assert!(matches!(regions[1].execute(Command::Write(as_stock(add(-3)))), Outcome::Written(_)), "it got a third");
}

#[test]
fn non_negative_constraint_includes_earlier_decrements() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    regions[0].execute(Command::Write(add(10)));
    sync_all(&mut regions);
    regions[1].execute(Command::Write(add(-8)));
    sync_all(&mut regions);
    let withdraw = |delta| Command::Write(WriteCommand { has_requested_stock: true, ..as_stock(add(delta)) });
    assert_eq!(regions[0].execute(withdraw(-10)), Outcome::Refused(TransactionRefusal::BelowZero(0, COUNT)));
    assert!(write_with_handover(&mut regions, 1, as_stock(add(-2))));
}

#[test]
fn restored_region_can_still_decrement_non_negative_counter() {
    let mut regions = [Fixture::new(2), Fixture::new(2)];
    regions[1].machine.origin.incarnation = 1;
    regions[0].execute(Command::Write(as_stock(add(10))));
    sync_all(&mut regions);
    assert!(matches!(regions[1].execute(Command::Write(as_stock(add(-10)))), Outcome::Written(_)));
}

#[test]
fn counter_assignment_merges_with_concurrent_increments() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    regions[0].execute(Command::Write(add(10)));
    sync_all(&mut regions);
    regions[1].wall_ms += 100;
    regions[0].execute(Command::Write(set(3)));
    regions[1].execute(Command::Write(set(5)));
    regions[0].execute(Command::Write(add(1)));
    sync_all(&mut regions);
    assert_eq!(
        regions.each_ref().map(counter_value),
        [Some(6), Some(6)],
        "the later value, and the increment that it had not seen"
    );

    regions[1].execute(Command::Write(add(7)));
    regions[0].wall_ms += 400;
    regions[0].execute(Command::Write(delete()));
    sync_all(&mut regions);
    assert_eq!(regions.each_ref().map(counter_value), [None, None]);
    regions[0].execute(Command::Write(set(0)));
    assert_eq!(counter_value(&regions[0]), Some(0), "the increment that the deletion had not seen is gone too");
}

#[test]
fn concurrent_assignments_converge_after_field_becomes_counter() {
    let mut regions = [Fixture::new(1), Fixture::new(2)];
    regions[0].execute(Command::Write(write_command(
        "a",
        OperationChange::Put(vec![(COUNT, MergeRule::Lww, Value::Int(100))]),
    )));
    sync_all(&mut regions);
    let slot = |id, merge| Slot { id, merge, kind: FieldKind::Int };
    let slots = vec![slot(COUNT, MergeRule::Lww), slot(FieldId::new(9), MergeRule::Counter)];
    let evolved: model::FieldHistories = [(COUNT, FieldHistory { kinds: vec![FieldKind::Int], slots })].into();
    regions[1].wall_ms += 100;
    for (fixture, mut write) in regions.iter_mut().zip([set(0), set(5)]) {
        write.tables.values_mut().for_each(|table| table.evolved = evolved.clone());
        fixture.execute(Command::Write(write));
    }
    sync_all(&mut regions);
    let result =
        regions[0].machine.read_local(TENANT, TABLE, &crate::command::RecordSelection::Key("a".into())).unwrap();
    assert_eq!(resolve_record(&result.records[0].1, &evolved).fields[&COUNT].value(), Value::Int(5));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    // Invariant (convergence): Stock never falls below zero.
    #[test]
    fn non_negative_counter_stays_non_negative_under_concurrency(
        steps in proptest::collection::vec((0..3_usize, 0..8_u8, -6..7_i64, 0..3_usize), 1..40),
    ) {
        let mut regions = [Fixture::new(1), Fixture::new(2), Fixture::new(3)];
        for (region, kind, amount, other) in steps {
            let command = match kind {
                0 => Command::Write(as_stock(delete())),
                1 => Command::Write(as_stock(set(amount.abs()))),
                2 => {
                    let shortfall = StockShortfall { table: TABLE, key: "a".into(), field: COUNT, amount: amount.abs() };
                    handover(regions[other].machine.origin.region, vec![shortfall])
                }
                3 | 4 if other != region => regions[other].replicate_command(),
                _ => Command::Write(as_stock(add(amount))),
            };
            regions[region].execute(command);
            prop_assert!(counter_value(&regions[region]).unwrap_or(0) >= 0, "{:?}", counter_value(&regions[region]));
        }
        sync_all(&mut regions);
        let remaining = counter_value(&regions[0]);
        prop_assert!(remaining.unwrap_or(0) >= 0 && regions.iter().all(|fixture| counter_value(fixture) == remaining));
        prop_assert!(write_with_handover(&mut regions, 1, as_stock(add(-remaining.unwrap_or(0)))), "all of it can be taken");
    }
}
