//! Tests of the limits of one log entry, in numbers, memory and time, and of replaying entries of the first release.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction};
use crate::command::{
    Command, OperationChange, Outcome, PAGE_BYTES, ReadCommand, ReadResult, RecordOperation, RecordSelection,
    RecordTransaction, TransactionRefusal, WriteCondition,
};
use crate::compat::FeatureVersion;
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::{BATCH_BYTES, Effects};
use crate::reads::page::ENTRY_READ_BYTES_MAX;
use model::codec::encode;
use model::{FieldId, FieldState, MergeRule, Record, Stamp, Value, limit};
use storage::{Batch, Engine as _, MemoryEngine, StateStore};

fn add(key: &str, delta: i64) -> Command {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] };
    Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change))
}

fn set(key: &str, to: i64) -> Command {
    let change = OperationChange::Put(vec![(COUNT, MergeRule::Counter, Value::Int(to))]);
    Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change))
}

fn counter_value(fixture: &Fixture, key: &str) -> Option<Value> {
    fixture.value(TENANT, key, COUNT)
}

#[test]
fn counter_overflow_refuses_whole_transaction() {
    let mut fixture = Fixture::new(1);
    fixture.execute(add("a", i64::MAX));
    let mut both = new_transaction(
        TENANT,
        "b",
        WriteCondition::Always,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, Value::Bool(true))]),
    );
    let Command::Transact(overflowing) = add("a", 1) else { unreachable!() };
    both.operations.extend(overflowing.operations);
    assert_eq!(fixture.execute(Command::Transact(both)), Outcome::Refused(TransactionRefusal::OutOfRange(1, COUNT)));
    assert_eq!((counter_value(&fixture, "a"), fixture.value(TENANT, "b", NAME)), (Some(Value::Int(i64::MAX)), None));
    assert_eq!(fixture.audit_events().last().unwrap().reason.as_deref(), Some("out of range"));
    // Setting a counter works over any distance, and incrementing continues from there.
    for to in [-5, i64::MIN, i64::MAX, 0, i64::MIN] {
        assert!(matches!(fixture.execute(set("a", to)), Outcome::Written(_)), "{to}");
        assert_eq!(counter_value(&fixture, "a"), Some(Value::Int(to)));
    }
    assert_eq!(fixture.execute(add("a", -1)), Outcome::Refused(TransactionRefusal::OutOfRange(0, COUNT)));
    fixture.execute(add("a", i64::MAX));
    assert_eq!(counter_value(&fixture, "a"), Some(Value::Int(-1)));
    // A deleted counter restarts at zero.
    fixture.execute(set("a", i64::MAX));
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Exists, OperationChange::Delete)));
    fixture.execute(add("a", 7));
    assert_eq!(counter_value(&fixture, "a"), Some(Value::Int(7)));
}

#[test]
fn counter_overflow_across_regions_saturates_and_recovers() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    for fixture in [&mut eu, &mut us] {
        fixture.execute(add("a", i64::MAX - 1));
    }
    let to_us = eu.replicate_command();
    let to_eu = us.replicate_command();
    eu.execute(to_eu);
    us.execute(to_us);
    assert_eq!(
        (counter_value(&eu, "a"), counter_value(&us, "a")),
        (Some(Value::Int(i64::MAX)), Some(Value::Int(i64::MAX)))
    );
    assert_eq!(eu.execute(add("a", 1)), Outcome::Refused(TransactionRefusal::OutOfRange(0, COUNT)));
    assert!(matches!(eu.execute(add("a", -10)), Outcome::Written(_)));
    assert_eq!(counter_value(&eu, "a"), Some(Value::Int(i64::MAX)), "the true sum is still out of range");
    eu.execute(set("a", 3));
    let to_us = eu.replicate_command();
    us.execute(to_us);
    assert_eq!((counter_value(&eu, "a"), counter_value(&us, "a")), (Some(Value::Int(3)), Some(Value::Int(3))));
}

// Invariant (upgrades): Log entries of the first release have the same effect as then.
#[test]
fn first_release_log_entries_keep_their_original_effects() {
    let mut fixture = Fixture::new(1);
    fixture.feature_version = FeatureVersion::First;
    fixture.execute(add("a", i64::MAX));
    assert!(matches!(fixture.execute(add("a", 1)), Outcome::Written(_)));
    assert_eq!(counter_value(&fixture, "a"), Some(Value::Int(i64::MIN)));
    // Time does not go back after the leader's clock was ahead.
    fixture.wall_ms += 3_600_000;
    fixture.execute(add("a", 1));
    let ahead_ms = fixture.wall_ms;
    fixture.wall_ms -= 3_600_000;
    fixture.execute(add("a", 1));
    assert_eq!(fixture.audit_events().last().unwrap().time_ms, ahead_ms);
    assert_eq!(
        fixture.execute(add(&"k".repeat(limit::KEY_BYTES_MAX + 1), 1)),
        Outcome::Refused(TransactionRefusal::TooLarge)
    );
    let leaf = fixture.audit_events().pop().unwrap();
    assert_eq!((leaf.action.as_str(), leaf.resource), ("", None));
    // A page has as many records as requested, also in the audit log.
    store_records(&*fixture.machine.read_store(), 5, PAGE_BYTES / 2);
    let Outcome::Records(result) = fixture.execute(read(&range_after(None))) else { panic!("expected records") };
    assert_eq!((result.records.len(), result.next_cursor.as_deref()), (3, Some("k01")));
    assert_eq!(fixture.audit_events().last().unwrap().count, Some(6));
}

// Invariant (convergence): A clock that was ahead does not affect later changes.
#[test]
fn clock_jump_does_not_affect_timestamps_of_other_records() {
    let mut fixture = Fixture::new(1);
    fixture.wall_ms += 3_600_000;
    fixture.execute(add("a", 1));
    fixture.wall_ms -= 3_600_000;
    let start_ms = fixture.wall_ms;
    let stamp = |outcome| match outcome {
        Outcome::Written(written) => written.stamp.hlc.wall_ms(),
        other => panic!("{other:?}"),
    };
    assert_eq!(stamp(fixture.execute(add("b", 1))), start_ms + 10);
    // Changes of the record that was stamped in the future still get later stamps.
    assert!(stamp(fixture.execute(add("a", 1))) >= start_ms + 3_600_000);
    assert_eq!(stamp(fixture.execute(add("b", 1))), start_ms + 30);
    let times: Vec<u64> = fixture.audit_events().iter().skip(1).map(|leaf| leaf.time_ms).collect();
    assert_eq!(times, [start_ms + 10, start_ms + 20, start_ms + 30]);
}

/// Stores records of a size directly, without the log.
fn store_records(state_store: &dyn StateStore, records: usize, size_bytes: usize) {
    let field = |id: u16| {
        let value = Value::Text("x".repeat(size_bytes / 16));
        (FieldId::new(100 + id), FieldState::Register { value, stamp: Stamp { sequence: 1, ..Stamp::default() } })
    };
    let row = encode(&Record { fields: (0..16).map(field).collect(), tombstone: None });
    let mut batch = Batch::default();
    for number in 0..records {
        batch.put(keys::DATA, keys::record(TENANT, TABLE, &format!("k{number:02}")), row.clone());
    }
    state_store.write(batch).unwrap();
}

fn range_after(after: Option<String>) -> RecordSelection {
    RecordSelection::Range { from: String::new(), to: None, after, limit: 500 }
}

fn read(select: &RecordSelection) -> Command {
    let draft = AuditDraft::new(audit::Action::RecordQuery);
    Command::Read(ReadCommand { tenant: TENANT, table: TABLE, select: select.clone(), draft })
}

#[test]
fn size_limited_pages_return_each_record_once() {
    let mut fixture = Fixture::new(1);
    store_records(&*fixture.machine.read_store(), 11, PAGE_BYTES / 4);
    let mut after = None;
    let mut keys = Vec::new();
    let mut pages = 0;
    loop {
        let Outcome::Records(ReadResult { records, next_cursor, .. }) = fixture.execute(read(&range_after(after)))
        else {
            panic!("expected records")
        };
        assert!(!records.is_empty() && records.len() <= 4, "{}", records.len());
        assert_eq!(fixture.audit_events().last().unwrap().count, Some(records.len() as u64), "only these are audited");
        keys.extend(records.into_iter().map(|(key, _)| key));
        pages += 1;
        if next_cursor.is_none() {
            break;
        }
        after = next_cursor;
    }
    assert_eq!(keys, (0..11).map(|number| format!("k{number:02}")).collect::<Vec<_>>());
    assert_eq!(pages, 3);
    // At least one record is read, whatever its size.
    store_records(&*fixture.machine.read_store(), 1, 3 * PAGE_BYTES);
    let result = fixture.machine.read_local(TENANT, TABLE, &range_after(None)).unwrap();
    assert_eq!((result.records.len(), result.next_cursor.as_deref()), (1, Some("k00")));
}

// Invariant (input): One request cannot fill the memory of a region's nodes.
#[test]
fn exhausted_read_budget_of_command_batch_does_not_block_writes() {
    let mut fixture = Fixture::new(1);
    store_records(&*fixture.machine.read_store(), 2, PAGE_BYTES);
    let mut commands = vec![read(&range_after(None)); 20];
    commands.push(add("a", 1));
    let outcomes = fixture.apply(&commands);
    let served = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Records(_))).count();
    assert_eq!(served, ENTRY_READ_BYTES_MAX / PAGE_BYTES);
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == Outcome::ReadLimitReached).count(), 20 - served);
    assert!(matches!(outcomes[20], Outcome::Written(_)));
    assert_eq!(fixture.audit_events().len(), served + 1, "skipped reads are not audited");
    // A replica on which no caller waits reaches the same state.
    let mut other = Fixture::new(1);
    store_records(&*other.machine.read_store(), 2, PAGE_BYTES);
    other.try_apply(&commands, false).unwrap();
    assert_eq!(other.machine.audit_head(), fixture.machine.audit_head());
}

/// Returns a transaction that increments a counter in each of these records.
fn increment_all(records: std::ops::Range<usize>) -> RecordTransaction {
    let operations = records.map(|number| {
        let change = OperationChange::Patch { set: Vec::new(), increment: vec![(COUNT, 1)] };
        new_transaction(TENANT, &format!("k{number:02}"), WriteCondition::Exists, change).operations.remove(0)
    });
    let operations: Vec<RecordOperation> = operations.collect();
    RecordTransaction { operations, ..new_transaction(TENANT, "", WriteCondition::Always, OperationChange::Check) }
}

#[test]
fn transaction_over_record_size_limit_is_refused() {
    let mut fixture = Fixture::new(1);
    let size_bytes = limit::TRANSACTION_RECORDS_BYTES_MAX / 5;
    store_records(&*fixture.machine.read_store(), 6, size_bytes);
    assert_eq!(
        fixture.execute(Command::Transact(increment_all(0..6))),
        Outcome::Refused(TransactionRefusal::RecordsTooLarge)
    );
    assert_eq!(counter_value(&fixture, "k00"), None);
    let leaf = fixture.audit_events().pop().unwrap();
    assert_eq!((leaf.action, leaf.resource.as_deref()), (audit::Action::RecordPatch, Some("tables/t/records/k00")));
    // Records that are too large to keep in memory are read again.
    store_records(&*fixture.machine.read_store(), 6, BATCH_BYTES / 3);
    assert!(matches!(fixture.execute(Command::Transact(increment_all(0..6))), Outcome::Written(_)));
    assert!((0..6).all(|number| counter_value(&fixture, &format!("k{number:02}")) == Some(Value::Int(1))));
}

#[test]
fn oversized_merge_is_replicated_as_command_instead_of_results() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    (0..12).for_each(|number| drop(eu.execute(add(&format!("k{number:02}"), 1))));
    store_records(&*us.machine.read_store(), 12, PAGE_BYTES);
    let changes = eu.replicate_command();
    let prepared = us.prepare(vec![encode(&changes).into()]).unwrap();
    assert_eq!(Effects::decode(&prepared.entry).unwrap(), None);
    assert_eq!(us.execute(changes), Outcome::Applied { count: 12, refused: None });
    assert!((0..12).all(|number| counter_value(&us, &format!("k{number:02}")) == Some(Value::Int(1))));
}

// Invariant (order): After a crash in the middle of an entry, no command takes effect twice.
#[test]
fn crash_mid_entry_applies_no_command_twice() {
    let commands: Vec<Command> = (0..8).map(|number| Command::Transact(increment_all(number..number + 1))).collect();
    let open = |engine: &MemoryEngine| engine.state_store("data", &KEYSPACES).unwrap();
    let mut uninterrupted = Fixture::new(1);
    uninterrupted.evaluates = false;
    store_records(&*uninterrupted.machine.read_store(), 8, BATCH_BYTES / 2);
    uninterrupted.try_apply(&commands, false).unwrap();
    for writes in 0..5 {
        let engine = MemoryEngine::new();
        store_records(&*open(&engine), 8, BATCH_BYTES / 2);
        open(&engine).flush().unwrap();
        engine.cut_power_after(writes);
        let mut fixture = Fixture { evaluates: false, ..Fixture::with_store(open(&engine), 1) };
        assert!(fixture.try_apply(&commands, false).is_err(), "no crash after {writes} batches");
        let engine = engine.crash();
        let mut fixture = Fixture { evaluates: false, ..Fixture::with_store(open(&engine), 1) };
        fixture.try_apply(&commands, false).unwrap();
        assert!(
            (0..8).all(|number| counter_value(&fixture, &format!("k{number:02}")) == Some(Value::Int(1))),
            "{writes}"
        );
        assert_eq!(fixture.machine.audit_head(), uninterrupted.machine.audit_head());
        assert_eq!(fixture.machine.digests().unwrap(), uninterrupted.machine.digests().unwrap());
    }
}
