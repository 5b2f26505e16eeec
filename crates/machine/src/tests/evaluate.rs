//! Tests of evaluation on the leader: its effects have the same result in every replica, or none in any.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, cluster, text, transact};
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::{Command, Condition, OperationChange, Outcome, Read, Select};
use crate::compat::Edition;
use crate::control::{ControlCommand, ControlMachine, ControlOutcome};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::{Effects, Entry};
use crate::log::evaluate::Prepare as _;
use crate::state::log_writer::AuditLogWriter;
use bytes::Bytes;
use consensus::{CommittedCommand, StateMachine as _};
use model::codec::{decode, encode};
use model::{GroupId, MergeRule, NodeId, RegionId, Value, limit};
use std::ops::Bound::Unbounded;
use storage::{Engine as _, MemoryEngine, StateStore};

fn add(key: &str, by: i64) -> Command {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] };
    Command::Transact(transact(TENANT, key, Condition::Nothing, change))
}

fn put(key: &str, value: Value) -> Command {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, value)]);
    Command::Transact(transact(TENANT, key, Condition::Nothing, change))
}

fn read(key: &str) -> Command {
    let draft = AuditDraft::new(audit::Action::RecordQuery);
    Command::Read(Read { tenant: TENANT, table: TABLE, select: Select::Key(key.into()), draft })
}

fn encoded(commands: &[Command]) -> Vec<Bytes> {
    commands.iter().map(|command| Bytes::from(encode(command))).collect()
}

fn assert_equal(one: &Fixture, other: &Fixture) {
    assert_eq!(one.machine.audit_head(), other.machine.audit_head());
    assert_eq!(one.machine.digests().unwrap(), other.machine.digests().unwrap());
    assert_eq!(one.machine.positions(), other.machine.positions());
    assert_eq!((one.machine.hlc(), one.machine.event_next()), (other.machine.hlc(), other.machine.event_next()));
}

#[test]
fn many_audit_log_entries_are_stored_as_chunks_and_read_like_single_ones() {
    let stored = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let mut leader = Fixture::on(stored.clone(), 1);
    let mut executing = Fixture::new(1);
    executing.evaluates = false;
    let erased = EraseCommand::Rows(vec![(keys::AUDIT_DETAIL.0, keys::number(260).into())]);
    for fixture in [&mut leader, &mut executing] {
        fixture.apply(&(0..300).map(|by| add("a", by)).collect::<Vec<_>>());
        fixture.one(add("a", 1));
        fixture.one(Command::Purge(PurgeCommand::Erase(erased.clone())));
    }
    let rows = |space: &dyn StateStore, log| space.scan(log, Unbounded, Unbounded, false, usize::MAX).unwrap();
    for (log, _) in keys::CHUNKED {
        assert_eq!(rows(&*leader.machine.read_space(), *log), rows(&*executing.machine.read_space(), *log));
    }
    // Two chunks and the single entry; the erasure has cut the second chunk of values; one hash is of the next level.
    assert_eq!(keys::CHUNKED.iter().map(|(log, _)| rows(&*stored, *log).len()).collect::<Vec<_>>(), [3, 45, 4]);
}

#[test]
fn a_replica_that_only_writes_reaches_the_leaders_state_and_can_lead() {
    let mut leader = Fixture::new(1);
    let mut follower = Fixture::new(1);
    let mut seen = follower.machine.assignments();
    let task = "shard-0".to_owned();
    for round in 0..6 {
        let commands = [
            add("a", round),
            put("b", text(&round.to_string())),
            read("a"),
            Command::Assign { task: task.clone(), to: NodeId::new(1) },
        ];
        let prepared = leader.prepare(encoded(&commands)).unwrap();
        assert!(Effects::decode(&prepared.entry).unwrap().is_some());
        for fixture in [&mut leader, &mut follower] {
            fixture.write(&prepared.entry, false).unwrap();
        }
        assert_equal(&leader, &follower);
        assert!(seen.has_changed().unwrap(), "subscribers are notified of the assignment");
        seen.mark_unchanged();
        std::mem::swap(&mut leader, &mut follower);
        seen = follower.machine.assignments();
    }
    assert_eq!(leader.value(TENANT, "a", COUNT), Some(Value::Int(15)));
}

#[test]
fn an_entry_has_at_least_the_edition_of_the_previous_release_and_of_its_group() {
    let mut fixture = Fixture::new(1);
    let mut propose = |edition| {
        let entry = Entry { wall_ms: 1, nonce: [fixture.index as u8; 16], commands: encoded(&[add("a", 1)]), edition };
        let prepared = fixture.machine.prepare(fixture.index, entry).unwrap();
        fixture.write(&prepared.entry, true).unwrap();
        crate::compat::stored_edition(&*fixture.machine.read_space()).unwrap()
    };
    let reached = [Edition::First, Edition::NEWEST, Edition::OLDEST_PEER].map(&mut propose);
    assert_eq!(reached, [Edition::OLDEST_PEER, Edition::NEWEST, Edition::NEWEST]);
}

#[test]
fn effects_after_another_entry_change_nothing_and_are_evaluated_again() {
    let mut old = Fixture::new(1);
    let mut new = Fixture::new(1);
    old.one(add("a", 1));
    new.one(add("a", 1));
    let late = old.prepare(encoded(&[add("a", 10), read("a")])).unwrap();
    let first = new.prepare(encoded(&[add("a", 100)])).unwrap();
    for fixture in [&mut old, &mut new] {
        fixture.write(&first.entry, true).unwrap();
        let answer = fixture.write(&late.entry, true).unwrap();
        assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(101)));
        assert_ne!(answer, crate::log::entry::WRITTEN);
    }
    assert_eq!(late.outcomes(crate::log::entry::OUTDATED), None, "a stale read is not returned");
    let Outcome::Written(_) = old.one(add("a", 10)) else { panic!("the retry must be written") };
    assert_eq!(old.value(TENANT, "a", COUNT), Some(Value::Int(111)));
    assert_eq!(old.leaves().len(), 3);
}

#[test]
fn a_command_that_panics_does_so_alone_and_is_in_no_log() {
    let mut fixture = Fixture::new(1);
    *fixture.observer.panics_at.lock() = Some("read");
    let outcomes = fixture.apply(&[add("a", 1), read("a"), add("a", 1), read("a")]);
    assert!(matches!(outcomes[..], [Outcome::Written(_), Outcome::Malformed, Outcome::Written(_), Outcome::Malformed]));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(2)));
    assert_eq!(fixture.leaves().len(), 2);
    *fixture.observer.panics_at.lock() = None;
    assert!(matches!(fixture.one(read("a")), Outcome::Records(_)));
}

#[test]
fn effects_are_split_between_entries_and_those_of_one_command_that_fit_into_none_are_left_to_all_replicas() {
    let mut leader = Fixture::new(1);
    let mut follower = Fixture::new(1);
    // Each patch adds a field, until the record alone is larger than an entry.
    let field = |number: usize| {
        let value = Value::Text("x".repeat(limit::VALUE_BYTES_MAX));
        let id = model::FieldId::new(100 + number as u16);
        let change = OperationChange::Upsert { set: vec![(id, MergeRule::Lww, value)], increment: Vec::new() };
        Command::Transact(transact(TENANT, "large", Condition::Nothing, change))
    };
    let mut commands: Vec<Command> = (0..90).map(field).collect();
    commands.push(add("small", 1));
    let mut rest = encoded(&commands);
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let prepared = leader.prepare(rest.clone()).unwrap();
        assert!(prepared.entry.len() <= consensus::COMMAND_BYTES_MAX);
        rest.drain(..prepared.count());
        entries.push(Effects::decode(&prepared.entry).unwrap().is_some());
        let answer = leader.write(&prepared.entry, true).unwrap();
        follower.write(&prepared.entry, false).unwrap();
        let outcomes = prepared.outcomes(&answer).unwrap();
        assert!(outcomes.iter().all(|outcome| matches!(decode(outcome), Ok(Outcome::Written(_)))));
    }
    assert!(entries[0] && entries[1] && !entries[entries.len() - 2], "{entries:?}");
    assert_equal(&leader, &follower);
}

#[test]
fn small_entries_with_large_effects_are_written_in_several_batches() {
    let mut leader = Fixture::new(1);
    let follower = Fixture::new(1);
    let mut entries = Vec::new();
    for number in 0..20 {
        let large = put(&number.to_string(), Value::Text("x".repeat(limit::VALUE_BYTES_MAX)));
        let entry = leader.prepare(encoded(&[large])).unwrap().entry;
        assert!(entry.len() < limit::VALUE_BYTES_MAX / 10);
        leader.write(&entry, false).unwrap();
        entries.push(entry);
    }
    let index = |entry| Effects::decode(entry).unwrap().unwrap().base + 1;
    let all: Vec<_> = entries
        .iter()
        .map(|entry| CommittedCommand { index: index(entry), command: entry, is_awaited: false })
        .collect();
    let written = parking_lot::Mutex::new(Vec::new());
    let position = |done| {
        written.lock().push(done);
        Vec::new()
    };
    follower.machine.apply(&all, &position).unwrap();
    let written = written.into_inner();
    assert!(written.len() > 1 && written.is_sorted() && written.last() == Some(&20), "{written:?}");
    assert_equal(&leader, &follower);
}

#[test]
fn the_control_plane_is_the_same_whoever_evaluated() {
    let open = || {
        let space = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
        ControlMachine::open(space, cluster(), AuditLogWriter::new(cluster(), "control", GroupId::CONTROL)).unwrap()
    };
    let one = open();
    let other = open();
    let create = |name: &str| ControlCommand::CreateTenant {
        name: name.into(),
        allowed_regions: vec![RegionId::new(1)],
        continuity_class: 0,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    for (index, name, edition) in
        [(1, "acme", Edition::Second), (2, "globex", Edition::First), (3, "acme", Edition::Second)]
    {
        let commands = vec![encode(&create(name)).into()];
        let leader = if index == 1 { &one } else { &other };
        let entry = Entry { wall_ms: index, nonce: [0; 16], commands, edition };
        let prepared = leader.prepare(index - 1, entry).unwrap();
        let committed = CommittedCommand { index, command: &prepared.entry, is_awaited: true };
        let answers = [&one, &other].map(|machine| machine.apply(&[committed], &|_| Vec::new()).unwrap().remove(0));
        let outcome: ControlOutcome = decode(&prepared.outcomes(&answers[0]).unwrap()[0]).unwrap();
        assert_eq!(matches!(outcome, ControlOutcome::Tenant(_)), index < 3, "{outcome:?}");
    }
    assert_eq!(one.control().tenant_ids.len(), 3);
    assert_eq!((&one.control().tenants, one.audit_head()), (&other.control().tenants, other.audit_head()));
    other.reload().unwrap();
    assert_eq!(one.control().tenants, other.control().tenants);
}
