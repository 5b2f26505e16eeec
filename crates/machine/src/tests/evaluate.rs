//! Tests of evaluation on the leader: its effects have the same result in every replica, or none in any.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, cluster, new_transaction, text};
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::{Command, OperationChange, Outcome, ReadCommand, RecordSelection, WriteCondition};
use crate::compat::FeatureVersion;
use crate::control::{ControlCommand, ControlMachine, ControlOutcome};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::{CommandEntry, Effects};
use crate::log::evaluate::PrepareEntry as _;
use crate::state::log_writer::AuditLogWriter;
use bytes::Bytes;
use consensus::{CommittedCommand, StateMachine as _};
use model::codec::{decode, encode};
use model::{GroupId, MergeRule, NodeId, RegionId, Value, limit};
use std::ops::Bound::Unbounded;
use storage::{Engine as _, MemoryEngine, StateStore};

fn add(key: &str, delta: i64) -> Command {
    let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] };
    Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change))
}

fn put(key: &str, value: Value) -> Command {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, value)]);
    Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change))
}

fn read(key: &str) -> Command {
    let draft = AuditDraft::new(audit::Action::RecordQuery);
    Command::Read(ReadCommand { tenant: TENANT, table: TABLE, select: RecordSelection::Key(key.into()), draft })
}

fn encode_all(commands: &[Command]) -> Vec<Bytes> {
    commands.iter().map(|command| Bytes::from(encode(command))).collect()
}

fn assert_same_state(left: &Fixture, right: &Fixture) {
    assert_eq!(left.machine.audit_head(), right.machine.audit_head());
    assert_eq!(left.machine.digests().unwrap(), right.machine.digests().unwrap());
    assert_eq!(left.machine.positions(), right.machine.positions());
    assert_eq!((left.machine.hlc(), left.machine.next_event()), (right.machine.hlc(), right.machine.next_event()));
}

#[test]
fn audit_entries_read_the_same_whether_stored_in_chunks_or_singly() {
    let stored = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let mut leader = Fixture::with_store(stored.clone(), 1);
    let mut executing = Fixture::new(1);
    executing.evaluates = false;
    let erased = EraseCommand::Rows(vec![(keys::AUDIT_DETAIL.0, keys::number(260).into())]);
    for fixture in [&mut leader, &mut executing] {
        fixture.apply(&(0..300).map(|delta| add("a", delta)).collect::<Vec<_>>());
        fixture.execute(add("a", 1));
        fixture.execute(Command::Purge(PurgeCommand::Erase(erased.clone())));
    }
    let rows =
        |state_store: &dyn StateStore, log| state_store.scan(log, Unbounded, Unbounded, false, usize::MAX).unwrap();
    for (log, _) in keys::CHUNKED {
        assert_eq!(rows(&*leader.machine.read_store(), *log), rows(&*executing.machine.read_store(), *log));
    }
    // Two chunks and the single entry; the erasure has cut the second chunk of values; one hash is of the next level.
    assert_eq!(keys::CHUNKED.iter().map(|(log, _)| rows(&*stored, *log).len()).collect::<Vec<_>>(), [3, 45, 4]);
}

#[test]
fn follower_state_matches_leader_across_leader_changes() {
    let mut leader = Fixture::new(1);
    let mut follower = Fixture::new(1);
    let mut assignments = follower.machine.subscribe_leases();
    let task = "shard-0".to_owned();
    for round in 0..6 {
        let commands = [
            add("a", round),
            put("b", text(&round.to_string())),
            read("a"),
            Command::AssignLease { task: task.clone(), to: NodeId::new(1) },
        ];
        let prepared = leader.prepare(encode_all(&commands)).unwrap();
        assert!(Effects::decode(&prepared.entry).unwrap().is_some());
        for fixture in [&mut leader, &mut follower] {
            fixture.apply_entry(&prepared.entry, false).unwrap();
        }
        assert_same_state(&leader, &follower);
        assert!(assignments.has_changed().unwrap(), "subscribers are notified of the assignment");
        assignments.mark_unchanged();
        std::mem::swap(&mut leader, &mut follower);
        assignments = follower.machine.subscribe_leases();
    }
    assert_eq!(leader.value(TENANT, "a", COUNT), Some(Value::Int(15)));
}

#[test]
fn group_feature_version_never_decreases() {
    let mut fixture = Fixture::new(1);
    let mut propose = |feature_version| {
        let entry = CommandEntry {
            wall_ms: 1,
            nonce: [fixture.index as u8; 16],
            commands: encode_all(&[add("a", 1)]),
            feature_version,
        };
        let prepared = fixture.machine.prepare(fixture.index, entry).unwrap();
        fixture.apply_entry(&prepared.entry, true).unwrap();
        crate::compat::load_feature_version(&*fixture.machine.read_store()).unwrap()
    };
    let stored_versions =
        [FeatureVersion::First, FeatureVersion::NEWEST, FeatureVersion::OLDEST_PEER].map(&mut propose);
    assert_eq!(stored_versions, [FeatureVersion::OLDEST_PEER, FeatureVersion::NEWEST, FeatureVersion::NEWEST]);
}

#[test]
fn effects_evaluated_on_stale_state_are_ignored() {
    let mut old = Fixture::new(1);
    let mut new = Fixture::new(1);
    old.execute(add("a", 1));
    new.execute(add("a", 1));
    let late = old.prepare(encode_all(&[add("a", 10), read("a")])).unwrap();
    let first = new.prepare(encode_all(&[add("a", 100)])).unwrap();
    for fixture in [&mut old, &mut new] {
        fixture.apply_entry(&first.entry, true).unwrap();
        let response = fixture.apply_entry(&late.entry, true).unwrap();
        assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(101)));
        assert_ne!(response, crate::log::entry::RESULT_WRITTEN);
    }
    assert_eq!(late.into_outcomes(crate::log::entry::RESULT_OUTDATED), None, "a stale read is not returned");
    let Outcome::Written(_) = old.execute(add("a", 10)) else { panic!("the retry must be written") };
    assert_eq!(old.value(TENANT, "a", COUNT), Some(Value::Int(111)));
    assert_eq!(old.audit_events().len(), 3);
}

#[test]
fn panicking_command_does_not_fail_others_in_entry() {
    let mut fixture = Fixture::new(1);
    *fixture.observer.panics_on.lock() = Some("read");
    let outcomes = fixture.apply(&[add("a", 1), read("a"), add("a", 1), read("a")]);
    assert!(matches!(outcomes[..], [Outcome::Written(_), Outcome::Malformed, Outcome::Written(_), Outcome::Malformed]));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(2)));
    assert_eq!(fixture.audit_events().len(), 2);
    *fixture.observer.panics_on.lock() = None;
    assert!(matches!(fixture.execute(read("a")), Outcome::Records(_)));
}

#[test]
fn large_writes_never_exceed_raft_entry_size_limit() {
    let mut leader = Fixture::new(1);
    let mut follower = Fixture::new(1);
    // Each patch adds a field, until the record alone is larger than an entry.
    let field = |number: usize| {
        let value = Value::Text("x".repeat(limit::VALUE_BYTES_MAX));
        let id = model::FieldId::new(100 + number as u16);
        let change = OperationChange::Upsert { set: vec![(id, MergeRule::Lww, value)], increment: Vec::new() };
        Command::Transact(new_transaction(TENANT, "large", WriteCondition::Always, change))
    };
    let mut commands: Vec<Command> = (0..90).map(field).collect();
    commands.push(add("small", 1));
    let mut rest = encode_all(&commands);
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let prepared = leader.prepare(rest.clone()).unwrap();
        assert!(prepared.entry.len() <= consensus::COMMAND_BYTES_MAX);
        rest.drain(..prepared.command_count());
        entries.push(Effects::decode(&prepared.entry).unwrap().is_some());
        let response = leader.apply_entry(&prepared.entry, true).unwrap();
        follower.apply_entry(&prepared.entry, false).unwrap();
        let outcomes = prepared.into_outcomes(&response).unwrap();
        assert!(outcomes.iter().all(|outcome| matches!(decode(outcome), Ok(Outcome::Written(_)))));
    }
    assert!(entries[0] && entries[1] && !entries[entries.len() - 2], "{entries:?}");
    assert_same_state(&leader, &follower);
}

#[test]
fn follower_applies_large_writes_in_several_storage_batches() {
    let mut leader = Fixture::new(1);
    let follower = Fixture::new(1);
    let mut entries = Vec::new();
    for number in 0..20 {
        let large = put(&number.to_string(), Value::Text("x".repeat(limit::VALUE_BYTES_MAX)));
        let entry = leader.prepare(encode_all(&[large])).unwrap().entry;
        assert!(entry.len() < limit::VALUE_BYTES_MAX / 10);
        leader.apply_entry(&entry, false).unwrap();
        entries.push(entry);
    }
    let index = |entry| Effects::decode(entry).unwrap().unwrap().base_index + 1;
    let committed: Vec<_> = entries
        .iter()
        .map(|entry| CommittedCommand { index: index(entry), command: entry, is_awaited: false })
        .collect();
    let positions = parking_lot::Mutex::new(Vec::new());
    let position = |applied_count| {
        positions.lock().push(applied_count);
        Vec::new()
    };
    follower.machine.apply(&committed, &position).unwrap();
    let positions = positions.into_inner();
    assert!(positions.len() > 1 && positions.is_sorted() && positions.last() == Some(&20), "{positions:?}");
    assert_same_state(&leader, &follower);
}

#[test]
fn control_group_replicas_agree_whichever_node_leads() {
    let open = || {
        let state_store = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
        ControlMachine::open(state_store, cluster(), AuditLogWriter::new(cluster(), "control", GroupId::CONTROL))
            .unwrap()
    };
    let left = open();
    let right = open();
    let create = |name: &str| ControlCommand::CreateTenant {
        name: name.into(),
        allowed_regions: vec![RegionId::new(1)],
        continuity_class: 0,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    for (index, name, feature_version) in
        [(1, "acme", FeatureVersion::Second), (2, "globex", FeatureVersion::First), (3, "acme", FeatureVersion::Second)]
    {
        let commands = vec![encode(&create(name)).into()];
        let leader = if index == 1 { &left } else { &right };
        let entry = CommandEntry { wall_ms: index, nonce: [0; 16], commands, feature_version };
        let prepared = leader.prepare(index - 1, entry).unwrap();
        let committed = CommittedCommand { index, command: &prepared.entry, is_awaited: true };
        let responses = [&left, &right].map(|machine| machine.apply(&[committed], &|_| Vec::new()).unwrap().remove(0));
        let outcome: ControlOutcome = decode(&prepared.into_outcomes(&responses[0]).unwrap()[0]).unwrap();
        assert_eq!(matches!(outcome, ControlOutcome::Tenant(_)), index < 3, "{outcome:?}");
    }
    assert_eq!(left.control().tenant_ids.len(), 3);
    assert_eq!((&left.control().tenants, left.audit_head()), (&right.control().tenants, right.audit_head()));
    right.reload().unwrap();
    assert_eq!(left.control().tenants, right.control().tenants);
}
