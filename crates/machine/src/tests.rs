//! Tests of the state machine: the effects of single entries on records, change log, audit log and hashes.

mod bound;
mod conditions;
mod copy;
mod dedup;
mod erase;
mod evaluate;
mod exact;
mod fence;
mod follow;
mod forget;
mod guarded;
mod images;
mod index;
mod lease;
mod partitions;
mod read_audit;
mod reader;
mod rebuild;
mod residence;
mod snapshot;
mod stock;
mod variant;

use crate::command::{
    Command, Condition, Found, Idempotency, OperationChange, Outcome, Read, RecordOperation, Refusal, Select, Transact,
};
use crate::compat::Edition;
use crate::data::{DataMachine, Observer};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::Entry;
use crate::log::evaluate::{Prepare as _, Prepared};
use crate::state::log_writer::AuditLogWriter;
use audit::AuditEvent;
use bytes::Bytes;
use consensus::{CommittedCommand, StateMachine as _};
use identity::{Account, Grant, Login, Role};
use model::cluster::Cluster;
use model::codec::{decode, encode};
use model::{FieldId, GroupId, Hlc, MergeRule, Origin, RegionId, TableId, TenantId, UserId, Value};
use parking_lot::Mutex;
use proptest::prelude::*;
use replication::Change;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage::{Engine as _, MemoryEngine, StateStore};

const CLUSTER: &str = r#"
name = "test"
environment = "development"
partitions = 4
groups = 1
detection_shards = 1
[[regions]]
id = 1
name = "eu"
[[regions.nodes]]
id = 1
name = "eu-1"
link = "127.0.0.1:1"
api = "127.0.0.1:2"
metrics = "127.0.0.1:3"
"#;

pub(super) const TENANT: TenantId = TenantId::new(7);
const OTHER: TenantId = TenantId::new(8);
pub(super) const TABLE: TableId = TableId::new(1);
pub(super) const NAME: FieldId = FieldId::new(1);
pub(super) const COUNT: FieldId = FieldId::new(2);
const CITY: FieldId = FieldId::new(3);

#[derive(Default)]
pub(super) struct Silent {
    refused: AtomicUsize,
    /// The kind of command that panics.
    pub(super) panics_at: Mutex<Option<&'static str>>,
}

impl Observer for Silent {
    fn command(&self, _: GroupId, kind: &'static str) {
        assert!(*self.panics_at.lock() != Some(kind), "panic injected by the test");
    }
    fn foreign(&self, _: GroupId, _: Origin, _: Hlc) {}
    fn conflict(&self, _: GroupId) {}
    fn refused(&self, _: GroupId, _: &audit::Action, _: Refusal) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn cluster() -> Arc<Cluster> {
    Arc::new(Cluster::parse(CLUSTER).expect("the test cluster is valid"))
}

/// The only group of a region, with an in-memory store.
pub(super) struct Fixture {
    pub(super) machine: DataMachine,
    pub(super) observer: Arc<Silent>,
    pub(super) index: u64,
    pub(super) wall_ms: u64,
    pub(super) edition: Edition,
    /// Whether commands are evaluated before they are applied, as on a leader.
    pub(super) evaluates: bool,
}

impl Fixture {
    pub(super) fn new(region: u16) -> Self {
        Self::on(MemoryEngine::new().state_store("data", &KEYSPACES).unwrap(), region)
    }

    /// Continues with the contents of a store.
    pub(super) fn on(space: Arc<dyn StateStore>, region: u16) -> Self {
        let log_writer = AuditLogWriter::new(cluster(), "eu", GroupId::new(0));
        let origin = Origin::new(RegionId::new(region), 0);
        let observer = Arc::new(Silent::default());
        let watches = Arc::clone(&observer) as Arc<dyn Observer>;
        let machine =
            DataMachine::open(GroupId::new(0), origin, 4, space, log_writer, watches).expect("the state store opens");
        Self { machine, observer, index: 0, wall_ms: 1_000_000, edition: Edition::NEWEST, evaluates: true }
    }

    /// Applies commands as one entry.
    pub(super) fn apply(&mut self, commands: &[Command]) -> Vec<Outcome> {
        self.try_apply(commands, true).unwrap()
    }

    /// Like [`Fixture::apply`], but returns errors, and no outcomes if no caller waits for them.
    pub(super) fn try_apply(&mut self, commands: &[Command], is_awaited: bool) -> std::io::Result<Vec<Outcome>> {
        let mut commands: Vec<Bytes> = commands.iter().map(|command| Bytes::from(encode(command))).collect();
        let mut outcomes = Vec::new();
        self.wall_ms += 10;
        while !commands.is_empty() {
            let mut prepared = self.prepare(commands.clone())?;
            commands.drain(..prepared.count());
            let entry = std::mem::take(&mut prepared.entry);
            let answer = self.write(&entry, is_awaited)?;
            if is_awaited {
                outcomes.extend(prepared.outcomes(&answer).expect("no other entry was applied in between"));
            }
        }
        Ok(outcomes.iter().map(|outcome| decode(outcome).expect("outcomes are encoded here")).collect())
    }

    /// Prepares the next log entry.
    pub(super) fn prepare(&self, commands: Vec<Bytes>) -> std::io::Result<Prepared> {
        let wall_ms = self.wall_ms;
        let nonce = [self.index as u8 + 1; 16];
        let entry = Entry { wall_ms, nonce, commands, edition: self.edition };
        // An feature version that this version no longer proposes is replayed from a log.
        if self.evaluates && self.edition >= Edition::OLDEST_PEER {
            self.machine.prepare(self.index, entry)
        } else {
            Ok(Prepared::commands(&entry))
        }
    }

    /// Applies the next log entry, and returns the state machine's result.
    pub(super) fn write(&mut self, entry: &[u8], is_awaited: bool) -> std::io::Result<Bytes> {
        self.index += 1;
        let committed = CommittedCommand { index: self.index, command: entry, is_awaited };
        Ok(self.machine.apply(&[committed], &|count| vec![count as u8])?.remove(0))
    }

    pub(super) fn one(&mut self, command: Command) -> Outcome {
        self.apply(&[command]).remove(0)
    }

    /// Reloads the state from the store, like a restart.
    pub(super) fn reopen(&mut self) {
        self.machine.reload().unwrap();
    }

    /// The number of refused transactions of checkpoints.
    pub(super) fn refused(&self) -> usize {
        self.observer.refused.load(Ordering::Relaxed)
    }

    pub(super) fn leaves(&self) -> Vec<AuditEvent> {
        let rows =
            self.machine.read_space().scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX);
        let rows = rows.unwrap();
        rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).expect("audit entries decode")).collect()
    }

    /// Returns all changes of this region as a command for another region.
    pub(super) fn exchange(&self) -> Command {
        let changes = self.changes().into_iter().map(|change| (change, true)).collect();
        Command::Foreign { from: self.machine.origin.region, changes }
    }

    fn changes(&self) -> Vec<Change> {
        let partition = TENANT.partition(4);
        self.machine.changes_after(partition, self.machine.origin, 0, usize::MAX).unwrap()
    }

    pub(super) fn value(&self, tenant: TenantId, key: &str, field: FieldId) -> Option<Value> {
        let found = self.machine.read_local(tenant, TABLE, &Select::Key(key.into())).unwrap();
        let (_, record) = found.records.first()?;
        record.visible_fields().find(|(id, _)| *id == field).map(|(_, state)| state.value())
    }
}

pub(super) fn text(value: &str) -> Value {
    Value::Text(value.into())
}

pub(super) fn account(roles: &[Role]) -> Account {
    Account {
        id: UserId::new(1),
        login: Login::parse("ann").unwrap(),
        person: "Ann".into(),
        tenant: TenantId::PLATFORM,
        grants: roles.iter().map(|role| Grant::unrestricted(*role)).collect(),
        password: serde_json::from_str("\"\"").unwrap(),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 0,
    }
}

pub(super) fn transact(tenant: TenantId, key: &str, condition: Condition, change: OperationChange) -> Transact {
    let operation = RecordOperation {
        table: TABLE,
        key: key.into(),
        condition,
        seen: None,
        change,
        resource: format!("tables/t/records/{key}"),
        names: [(NAME, "name".to_owned()), (COUNT, "count".to_owned())].into(),
    };
    Transact {
        tenant,
        schema_version: 1,
        operations: vec![operation],
        idempotency: None,
        draft: AuditDraft::new(audit::Action::OF_EACH_RECORD),
        trace: None,
    }
}

fn put(key: &str, value: &str) -> Command {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(value))]);
    Command::Transact(transact(TENANT, key, Condition::Nothing, change))
}

#[test]
fn reads_wait_for_entries_that_change_records_and_for_all_before_a_snapshot() {
    let mut fixture = Fixture::new(1);
    let note = || Command::Audit(AuditDraft::new(audit::Action::RecordView));
    let after = |fixture: &mut Fixture, command| {
        fixture.one(command);
        consensus::StateMachine::last_change_index(&fixture.machine).unwrap()
    };
    let first = after(&mut fixture, put("a", "one"));
    assert_eq!(after(&mut fixture, note()), first);
    assert_eq!(after(&mut fixture, put("a", "two")), first + 2);
    fixture.reopen();
    assert_eq!(consensus::StateMachine::last_change_index(&fixture.machine), None);
    assert_eq!(after(&mut fixture, note()), first + 3);
}

#[test]
fn a_transaction_is_a_record_a_change_and_a_leaf_with_old_and_new_value() {
    let mut fixture = Fixture::new(1);
    assert!(matches!(fixture.one(put("a", "one")), Outcome::Written(_)));
    assert!(matches!(fixture.one(put("a", "two")), Outcome::Written(_)));
    assert_eq!(fixture.value(TENANT, "a", NAME), Some(text("two")));
    assert_eq!(fixture.changes().len(), 2);
    let leaves = fixture.leaves();
    assert_eq!(leaves.len(), 2);
    assert_eq!(leaves[1].action, audit::Action::RecordPut);
    let detail = fixture.machine.read_space().get(keys::AUDIT_DETAIL, &keys::number(1)).unwrap();
    let detail = audit::Detail::decode(&detail.expect("a change has a detail")).expect("details are written here");
    assert_eq!(detail.old, Some(serde_json::json!({"name": "one"})));
    assert_eq!(detail.new, Some(serde_json::json!({"name": "two"})));
    assert_eq!(leaves[1].detail_digest, Some(detail.digest()));
}

#[test]
fn a_refused_transaction_changes_nothing_and_is_recorded() {
    let mut fixture = Fixture::new(1);
    let absent = transact(TENANT, "a", Condition::Exist, OperationChange::Delete);
    assert_eq!(fixture.one(Command::Transact(absent)), Outcome::Refused(Refusal::NotFound(0)));
    fixture.one(put("a", "one"));
    let mut both =
        transact(TENANT, "b", Condition::Nothing, OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]));
    both.operations.extend(
        transact(TENANT, "a", Condition::BeAbsent, OperationChange::Put(vec![(NAME, MergeRule::Lww, text("y"))]))
            .operations,
    );
    assert_eq!(fixture.one(Command::Transact(both)), Outcome::Refused(Refusal::PreconditionFailed(1)));
    assert_eq!(fixture.value(TENANT, "b", NAME), None, "no partial transaction");
    assert_eq!(fixture.changes().len(), 1);
    let outcomes: Vec<bool> = fixture.leaves().iter().map(|leaf| leaf.outcome == audit::Outcome::Success).collect();
    assert_eq!(outcomes, [false, true, false]);
}

#[test]
fn commands_of_one_entry_see_each_other() {
    let mut fixture = Fixture::new(1);
    let create = || {
        Command::Transact(transact(
            TENANT,
            "a",
            Condition::BeAbsent,
            OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]),
        ))
    };
    let outcomes = fixture.apply(&[create(), create()]);
    assert!(matches!(outcomes[0], Outcome::Written(_)));
    assert_eq!(outcomes[1], Outcome::Refused(Refusal::PreconditionFailed(0)));
}

#[test]
fn a_retry_with_the_same_key_is_answered_and_not_done_again() {
    let mut fixture = Fixture::new(1);
    let increment = |digest| {
        let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, 5)] };
        let idempotency = Some(Idempotency { key: "k".into(), digest: [digest; 32] });
        Command::Transact(Transact { idempotency, ..transact(TENANT, "a", Condition::Nothing, change) })
    };
    let Outcome::Written(first) = fixture.one(increment(1)) else { panic!("expected a write") };
    let Outcome::Written(again) = fixture.one(increment(1)) else { panic!("expected a replay") };
    assert!(again.replayed && again.stamp == first.stamp);
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(5)));
    assert_eq!(fixture.one(increment(2)), Outcome::Refused(Refusal::IdempotencyReuse));
    let leaves: Vec<String> =
        fixture.leaves().iter().map(|leaf| format!("{} {:?}", leaf.action, leaf.outcome)).collect();
    assert_eq!(leaves, ["record.patch Success", "request.replay Success", "request.replay Failure"]);
}

#[test]
fn a_put_takes_away_what_it_leaves_out_but_only_what_its_writer_can_see() {
    let mut fixture = Fixture::new(1);
    let both =
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("n")), (COUNT, MergeRule::Counter, Value::Int(3))]);
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Nothing, both)));
    let mut blind =
        transact(TENANT, "a", Condition::Exist, OperationChange::Put(vec![(NAME, MergeRule::Lww, text("m"))]));
    blind.operations[0].seen = Some([NAME].into());
    fixture.one(Command::Transact(blind));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(3)));
    fixture.one(Command::Transact(transact(
        TENANT,
        "a",
        Condition::Exist,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("m"))]),
    )));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(0)));
}

#[test]
fn a_replaced_record_has_the_fields_it_was_given() {
    let mut fixture = Fixture::new(1);
    let three = vec![
        (NAME, MergeRule::Lww, text("n")),
        (CITY, MergeRule::Lww, text("c")),
        (COUNT, MergeRule::Counter, Value::Int(3)),
    ];
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Nothing, OperationChange::Put(three))));
    let replace = |value| OperationChange::Put(vec![(NAME, MergeRule::Lww, value)]);
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Exist, replace(text("m")))));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(Value::ABSENT));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(0)), "an omitted counter is reset to zero");
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Exist, replace(Value::Null))));
    assert_eq!(fixture.value(TENANT, "a", NAME), Some(Value::Null), "null is a value, unlike an absent field");
    let back = OperationChange::Patch { set: vec![(CITY, MergeRule::Lww, text("d"))], increment: Vec::new() };
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Exist, back)));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(text("d")));
    fixture.edition = Edition::First;
    fixture.one(Command::Transact(transact(TENANT, "a", Condition::Exist, replace(text("o")))));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(Value::Null), "the first release writes null instead");
}

#[test]
fn a_linearizable_read_is_recorded_with_what_it_saw() {
    let mut fixture = Fixture::new(1);
    fixture.one(put("a", "one"));
    let draft = AuditDraft::new(audit::Action::RecordView);
    let read = Read { tenant: TENANT, table: TABLE, select: Select::Key("a".into()), draft };
    let Outcome::Records(Found { records, .. }) = fixture.one(Command::Read(read)) else { panic!("expected records") };
    assert_eq!(records.len(), 1);
    assert_eq!(fixture.leaves().last().map(|leaf| leaf.action.clone()), Some(audit::Action::RecordView));
}

#[test]
fn a_tenants_keys_are_not_another_tenants() {
    let mut fixture = Fixture::new(1);
    fixture.one(put("a", "mine"));
    assert_eq!(fixture.value(OTHER, "a", NAME), None);
    let select = Select::Range { from: String::new(), to: None, after: None, limit: 100 };
    let found = fixture.machine.read_local(OTHER, TABLE, &select).unwrap();
    assert!(found.records.is_empty());
}

#[test]
fn regions_that_exchange_changes_are_equal_and_list_the_loser() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    eu.one(put("a", "from eu"));
    us.wall_ms += 5_000;
    us.one(put("a", "from us"));
    let to_us = eu.exchange();
    let to_eu = us.exchange();
    assert_eq!(us.one(to_us.clone()), Outcome::Taken { applied: 1, refused: None });
    assert_eq!(us.one(to_us), Outcome::Taken { applied: 0, refused: None }, "a second delivery does nothing");
    eu.one(to_eu);
    assert_eq!(eu.value(TENANT, "a", NAME), Some(text("from us")));
    let digests = |fixture: &Fixture| fixture.machine.digests().unwrap();
    assert_eq!(digests(&eu), digests(&us));
    for fixture in [&eu, &us] {
        let (conflicts, _) = fixture.machine.conflicts(TENANT, None, 10).unwrap();
        assert_eq!(conflicts.len(), 1);
        assert_eq!(conflicts[0].1.loser.value, Some(text("from eu")));
    }
}

#[test]
fn what_comes_later_in_cause_is_later_in_time_whatever_the_clock_says() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    us.wall_ms += 3_600_000;
    us.one(put("a", "from the future"));
    let to_eu = us.exchange();
    eu.one(to_eu);
    eu.one(put("a", "after it"));
    assert_eq!(eu.value(TENANT, "a", NAME), Some(text("after it")));
}

#[test]
fn changes_of_this_region_or_with_holes_are_refused() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    eu.one(put("a", "one"));
    eu.one(put("a", "two"));
    let own = eu.exchange();
    assert!(matches!(eu.one(own), Outcome::Taken { applied: 0, refused: Some(_) }));
    let second = eu.changes().pop().expect("two changes");
    let hole = Command::Foreign { from: RegionId::new(1), changes: vec![(second, true)] };
    assert!(matches!(us.one(hole), Outcome::Taken { applied: 0, refused: Some(_) }));
}

#[test]
fn everything_is_read_back_from_the_space() {
    let mut fixture = Fixture::new(1);
    fixture.one(put("a", "one"));
    let vectors = fixture.machine.vectors();
    let head = fixture.machine.audit_head();
    fixture.machine.reload().unwrap();
    assert_eq!((fixture.machine.vectors(), fixture.machine.audit_head()), (vectors, head));
    fixture.one(put("a", "two"));
    assert_eq!(fixture.changes().len(), 2);
}

proptest! {
    #[test]
    fn commands_no_one_can_read_change_nothing(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
        prop_assume!(decode::<Command>(&bytes).is_err());
        let fixture = Fixture::new(1);
        let commands = vec![Bytes::from(bytes)];
        let entry = Entry { wall_ms: 1, nonce: [0; 16], commands, edition: Edition::NEWEST }.encode();
        let committed = CommittedCommand { index: 1, command: &entry, is_awaited: true };
        let results = fixture.machine.apply(&[committed], &|_| b"p".to_vec()).unwrap();
        let outcomes: Vec<Bytes> = decode(&results[0]).expect("results are encoded here");
        prop_assert_eq!(decode::<Outcome>(&outcomes[0]), Ok(Outcome::Malformed));
        prop_assert!(fixture.machine.vectors().is_empty());
        prop_assert_eq!(fixture.machine.audit_head().0, 0);
    }
}
