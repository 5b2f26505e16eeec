//! Tests of the limits of one log entry, in numbers, memory and time, and of replaying entries of the first release.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, transact};
use crate::command::{
    Command, Condition, Found, OperationChange, Outcome, PAGE_BYTES, Read, RecordOperation, Refusal, Select, Transact,
};
use crate::compat::Edition;
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::{BATCH_BYTES, Effects};
use crate::reads::page::ENTRY_BYTES;
use model::codec::encode;
use model::{FieldId, FieldState, MergeRule, Record, Stamp, Value, limit};
use storage::{Batch, Engine as _, MemoryEngine, StateStore};

fn add(key: &str, by: i64) -> Command {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] };
    Command::Transact(transact(TENANT, key, Condition::Nothing, change))
}

fn set(key: &str, to: i64) -> Command {
    let change = OperationChange::Put(vec![(COUNT, MergeRule::Counter, Value::Int(to))]);
    Command::Transact(transact(TENANT, key, Condition::Nothing, change))
}

fn count(fixture: &Fixture, key: &str) -> Option<Value> {
    fixture.value(TENANT, key, COUNT)
}

#[test]
fn a_counter_never_leaves_its_range_and_nothing_else_of_the_transaction_is_done() {
    let mut fixture = Fixture::new(1);
    fixture.one(add("a", i64::MAX));
    let mut both = transact(
        TENANT,
        "b",
        Condition::Nothing,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, Value::Bool(true))]),
    );
    let Command::Transact(over) = add("a", 1) else { unreachable!() };
    both.operations.extend(over.operations);
    assert_eq!(fixture.one(Command::Transact(both)), Outcome::Refused(Refusal::OutOfRange(1, COUNT)));
    assert_eq!((count(&fixture, "a"), fixture.value(TENANT, "b", NAME)), (Some(Value::Int(i64::MAX)), None));
    assert_eq!(fixture.leaves().last().unwrap().reason.as_deref(), Some("out of range"));
    // Setting a counter works over any distance, and incrementing continues from there.
    for to in [-5, i64::MIN, i64::MAX, 0, i64::MIN] {
        assert!(matches!(fixture.one(set("a", to)), Outcome::Written(_)), "{to}");
        assert_eq!(count(&fixture, "a"), Some(Value::Int(to)));
    }
    assert_eq!(fixture.one(add("a", -1)), Outcome::Refused(Refusal::OutOfRange(0, COUNT)));
    fixture.one(add("a", i64::MAX));
    assert_eq!(count(&fixture, "a"), Some(Value::Int(-1)));
    // A deleted counter restarts at zero.
    fixture.one(set("a", i64::MAX));
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Exist, OperationChange::Delete)));
    fixture.one(add("a", 7));
    assert_eq!(count(&fixture, "a"), Some(Value::Int(7)));
}

#[test]
fn what_regions_add_together_beyond_the_range_reads_as_its_end_and_can_be_taken_back() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    for fixture in [&mut eu, &mut us] {
        fixture.one(add("a", i64::MAX - 1));
    }
    let to_us = eu.exchange();
    let to_eu = us.exchange();
    eu.one(to_eu);
    us.one(to_us);
    assert_eq!((count(&eu, "a"), count(&us, "a")), (Some(Value::Int(i64::MAX)), Some(Value::Int(i64::MAX))));
    assert_eq!(eu.one(add("a", 1)), Outcome::Refused(Refusal::OutOfRange(0, COUNT)));
    assert!(matches!(eu.one(add("a", -10)), Outcome::Written(_)));
    assert_eq!(count(&eu, "a"), Some(Value::Int(i64::MAX)), "the true sum is still out of range");
    eu.one(set("a", 3));
    let to_us = eu.exchange();
    us.one(to_us);
    assert_eq!((count(&eu, "a"), count(&us, "a")), (Some(Value::Int(3)), Some(Value::Int(3))));
}

// Invariant (upgrades): Log entries of the first release have the same effect as then.
#[test]
fn entries_of_the_first_release_do_what_they_did() {
    let mut fixture = Fixture::new(1);
    fixture.edition = Edition::First;
    fixture.one(add("a", i64::MAX));
    assert!(matches!(fixture.one(add("a", 1)), Outcome::Written(_)));
    assert_eq!(count(&fixture, "a"), Some(Value::Int(i64::MIN)));
    // Time does not go back after the leader's clock was ahead.
    fixture.wall_ms += 3_600_000;
    fixture.one(add("a", 1));
    let ahead_ms = fixture.wall_ms;
    fixture.wall_ms -= 3_600_000;
    fixture.one(add("a", 1));
    assert_eq!(fixture.leaves().last().unwrap().time_ms, ahead_ms);
    assert_eq!(fixture.one(add(&"k".repeat(limit::KEY_BYTES_MAX + 1), 1)), Outcome::Refused(Refusal::TooLarge));
    let leaf = fixture.leaves().pop().unwrap();
    assert_eq!((leaf.action.as_str(), leaf.resource), ("", None));
    // A page has as many records as requested, also in the audit log.
    fill(&*fixture.machine.read_space(), 5, PAGE_BYTES / 2);
    let Outcome::Records(found) = fixture.one(read(&page(None))) else { panic!("expected records") };
    assert_eq!((found.records.len(), found.more.as_deref()), (3, Some("k01")));
    assert_eq!(fixture.leaves().last().unwrap().count, Some(6));
}

// Invariant (convergence): A clock that was ahead does not affect later changes.
#[test]
fn a_clock_that_was_ahead_spoils_no_later_time() {
    let mut fixture = Fixture::new(1);
    fixture.wall_ms += 3_600_000;
    fixture.one(add("a", 1));
    fixture.wall_ms -= 3_600_000;
    let began_ms = fixture.wall_ms;
    let stamp = |outcome| match outcome {
        Outcome::Written(written) => written.stamp.hlc.wall_ms(),
        other => panic!("{other:?}"),
    };
    assert_eq!(stamp(fixture.one(add("b", 1))), began_ms + 10);
    // Changes of the record that was stamped in the future still get later stamps.
    assert!(stamp(fixture.one(add("a", 1))) >= began_ms + 3_600_000);
    assert_eq!(stamp(fixture.one(add("b", 1))), began_ms + 30);
    let times: Vec<u64> = fixture.leaves().iter().skip(1).map(|leaf| leaf.time_ms).collect();
    assert_eq!(times, [began_ms + 10, began_ms + 20, began_ms + 30]);
}

/// Stores records of a size directly, without the log.
fn fill(space: &dyn StateStore, records: usize, size_bytes: usize) {
    let part = |id: u16| {
        let value = Value::Text("x".repeat(size_bytes / 16));
        (FieldId::new(100 + id), FieldState::Register { value, stamp: Stamp { sequence: 1, ..Stamp::default() } })
    };
    let row = encode(&Record { fields: (0..16).map(part).collect(), tombstone: None });
    let mut batch = Batch::default();
    for number in 0..records {
        batch.put(keys::DATA, keys::record(TENANT, TABLE, &format!("k{number:02}")), row.clone());
    }
    space.write(batch).unwrap();
}

fn page(after: Option<String>) -> Select {
    Select::Range { from: String::new(), to: None, after, limit: 500 }
}

fn read(select: &Select) -> Command {
    let draft = AuditDraft::new(audit::Action::RecordQuery);
    Command::Read(Read { tenant: TENANT, table: TABLE, select: select.clone(), draft })
}

#[test]
fn a_page_ends_with_its_bytes_and_all_pages_hold_every_record_once() {
    let mut fixture = Fixture::new(1);
    fill(&*fixture.machine.read_space(), 11, PAGE_BYTES / 4);
    let mut after = None;
    let mut keys = Vec::new();
    let mut pages = 0;
    loop {
        let Outcome::Records(Found { records, more, .. }) = fixture.one(read(&page(after))) else {
            panic!("expected records")
        };
        assert!(!records.is_empty() && records.len() <= 4, "{}", records.len());
        assert_eq!(fixture.leaves().last().unwrap().count, Some(records.len() as u64), "only these are audited");
        keys.extend(records.into_iter().map(|(key, _)| key));
        pages += 1;
        if more.is_none() {
            break;
        }
        after = more;
    }
    assert_eq!(keys, (0..11).map(|number| format!("k{number:02}")).collect::<Vec<_>>());
    assert_eq!(pages, 3);
    // At least one record is read, whatever its size.
    fill(&*fixture.machine.read_space(), 1, 3 * PAGE_BYTES);
    let found = fixture.machine.read_local(TENANT, TABLE, &page(None)).unwrap();
    assert_eq!((found.records.len(), found.more.as_deref()), (1, Some("k00")));
}

// Invariant (input): One request cannot fill the memory of a region's nodes.
#[test]
fn many_reads_of_one_entry_are_bounded_together_and_cost_its_writes_nothing() {
    let mut fixture = Fixture::new(1);
    fill(&*fixture.machine.read_space(), 2, PAGE_BYTES);
    let mut commands = vec![read(&page(None)); 20];
    commands.push(add("a", 1));
    let outcomes = fixture.apply(&commands);
    let answered = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Records(_))).count();
    assert_eq!(answered, ENTRY_BYTES / PAGE_BYTES);
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == Outcome::Crowded).count(), 20 - answered);
    assert!(matches!(outcomes[20], Outcome::Written(_)));
    assert_eq!(fixture.leaves().len(), answered + 1, "skipped reads are not audited");
    // A replica on which no caller waits reaches the same state.
    let mut other = Fixture::new(1);
    fill(&*other.machine.read_space(), 2, PAGE_BYTES);
    other.try_apply(&commands, false).unwrap();
    assert_eq!(other.machine.audit_head(), fixture.machine.audit_head());
}

/// Returns a transaction that increments a counter in each of these records.
fn touch(records: std::ops::Range<usize>) -> Transact {
    let operations = records.map(|number| {
        let change = OperationChange::Patch { set: Vec::new(), increment: vec![(COUNT, 1)] };
        transact(TENANT, &format!("k{number:02}"), Condition::Exist, change).operations.remove(0)
    });
    let operations: Vec<RecordOperation> = operations.collect();
    Transact { operations, ..transact(TENANT, "", Condition::Nothing, OperationChange::Check) }
}

#[test]
fn a_transaction_rewrites_no_more_than_memory_bears() {
    let mut fixture = Fixture::new(1);
    let size_bytes = limit::TRANSACTION_RECORDS_BYTES_MAX / 5;
    fill(&*fixture.machine.read_space(), 6, size_bytes);
    assert_eq!(fixture.one(Command::Transact(touch(0..6))), Outcome::Refused(Refusal::RecordsTooLarge));
    assert_eq!(count(&fixture, "k00"), None);
    let leaf = fixture.leaves().pop().unwrap();
    assert_eq!((leaf.action, leaf.resource.as_deref()), (audit::Action::RecordPatch, Some("tables/t/records/k00")));
    // Records that are too large to keep in memory are read again.
    fill(&*fixture.machine.read_space(), 6, BATCH_BYTES / 3);
    assert!(matches!(fixture.one(Command::Transact(touch(0..6))), Outcome::Written(_)));
    assert!((0..6).all(|number| count(&fixture, &format!("k{number:02}")) == Some(Value::Int(1))));
}

#[test]
fn changes_of_another_region_that_rewrite_much_are_left_to_every_replica() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    (0..12).for_each(|number| drop(eu.one(add(&format!("k{number:02}"), 1))));
    fill(&*us.machine.read_space(), 12, PAGE_BYTES);
    let changes = eu.exchange();
    let prepared = us.prepare(vec![encode(&changes).into()]).unwrap();
    assert_eq!(Effects::decode(&prepared.entry).unwrap(), None);
    assert_eq!(us.one(changes), Outcome::Taken { applied: 12, refused: None });
    assert!((0..12).all(|number| count(&us, &format!("k{number:02}")) == Some(Value::Int(1))));
}

// Invariant (order): After a crash in the middle of an entry, no command takes effect twice.
#[test]
fn a_crash_in_the_middle_of_a_large_entry_does_nothing_twice() {
    let commands: Vec<Command> = (0..8).map(|number| Command::Transact(touch(number..number + 1))).collect();
    let open = |engine: &MemoryEngine| engine.state_store("data", &KEYSPACES).unwrap();
    let mut whole = Fixture::new(1);
    whole.evaluates = false;
    fill(&*whole.machine.read_space(), 8, BATCH_BYTES / 2);
    whole.try_apply(&commands, false).unwrap();
    for writes in 0..5 {
        let engine = MemoryEngine::new();
        fill(&*open(&engine), 8, BATCH_BYTES / 2);
        open(&engine).flush().unwrap();
        engine.cut_power_after(writes);
        let mut fixture = Fixture { evaluates: false, ..Fixture::on(open(&engine), 1) };
        assert!(fixture.try_apply(&commands, false).is_err(), "no crash after {writes} batches");
        let engine = engine.crash();
        let mut fixture = Fixture { evaluates: false, ..Fixture::on(open(&engine), 1) };
        fixture.try_apply(&commands, false).unwrap();
        assert!((0..8).all(|number| count(&fixture, &format!("k{number:02}")) == Some(Value::Int(1))), "{writes}");
        assert_eq!(fixture.machine.audit_head(), whole.machine.audit_head());
        assert_eq!(fixture.machine.digests().unwrap(), whole.machine.digests().unwrap());
    }
}
