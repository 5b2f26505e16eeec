//! Tests of the state machine: the effects of single entries on records, change log, audit log and hashes.

mod change_feed;
mod cleanup;
mod conditions;
mod constraints;
mod copy;
mod dedup;
mod erase;
mod evaluate;
mod fence;
mod guarded;
mod images;
mod index;
mod lease;
mod limits;
mod partitions;
mod read_audit;
mod reader;
mod rebuild;
mod residence;
mod snapshot;
mod stock;
mod variant_order;

use crate::command::{
    Command, IdempotencyToken, OperationChange, Outcome, ReadCommand, ReadResult, RecordOperation, RecordSelection,
    RecordTransaction, TransactionRefusal, WriteCondition,
};
use crate::compat::FeatureVersion;
use crate::data::{DataMachine, MachineObserver};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::CommandEntry;
use crate::log::evaluate::{PrepareEntry as _, PreparedEntry};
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
const OTHER_TENANT: TenantId = TenantId::new(8);
pub(super) const TABLE: TableId = TableId::new(1);
pub(super) const NAME: FieldId = FieldId::new(1);
pub(super) const COUNT: FieldId = FieldId::new(2);
const CITY: FieldId = FieldId::new(3);

#[derive(Default)]
pub(super) struct TestObserver {
    refusals: AtomicUsize,
    /// The kind of command that panics.
    pub(super) panics_on: Mutex<Option<&'static str>>,
}

impl MachineObserver for TestObserver {
    fn on_command(&self, _: GroupId, kind: &'static str) {
        assert!(*self.panics_on.lock() != Some(kind), "panic injected by the test");
    }
    fn on_replicated(&self, _: GroupId, _: Origin, _: Hlc) {}
    fn on_conflict(&self, _: GroupId) {}
    fn on_refusal(&self, _: GroupId, _: &audit::Action, _: TransactionRefusal) {
        self.refusals.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) fn cluster() -> Arc<Cluster> {
    Arc::new(Cluster::parse(CLUSTER).expect("the test cluster is valid"))
}

/// The only group of a region, with an in-memory store.
pub(super) struct Fixture {
    pub(super) machine: DataMachine,
    pub(super) observer: Arc<TestObserver>,
    pub(super) index: u64,
    pub(super) wall_ms: u64,
    pub(super) feature_version: FeatureVersion,
    /// Whether commands are evaluated before they are applied, as on a leader.
    pub(super) evaluates: bool,
}

impl Fixture {
    pub(super) fn new(region: u16) -> Self {
        Self::with_store(MemoryEngine::new().state_store("data", &KEYSPACES).unwrap(), region)
    }

    /// Continues with the contents of a store.
    pub(super) fn with_store(state_store: Arc<dyn StateStore>, region: u16) -> Self {
        let log_writer = AuditLogWriter::new(cluster(), "eu", GroupId::new(0));
        let origin = Origin::new(RegionId::new(region), 0);
        let observer = Arc::new(TestObserver::default());
        let dyn_observer = Arc::clone(&observer) as Arc<dyn MachineObserver>;
        let machine = DataMachine::open(GroupId::new(0), origin, 4, state_store, log_writer, dyn_observer)
            .expect("the state store opens");
        Self {
            machine,
            observer,
            index: 0,
            wall_ms: 1_000_000,
            feature_version: FeatureVersion::NEWEST,
            evaluates: true,
        }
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
            commands.drain(..prepared.command_count());
            let entry = std::mem::take(&mut prepared.entry);
            let response = self.apply_entry(&entry, is_awaited)?;
            if is_awaited {
                outcomes.extend(prepared.into_outcomes(&response).expect("no other entry was applied in between"));
            }
        }
        Ok(outcomes.iter().map(|outcome| decode(outcome).expect("outcomes are encoded here")).collect())
    }

    /// Prepares the next log entry.
    pub(super) fn prepare(&self, commands: Vec<Bytes>) -> std::io::Result<PreparedEntry> {
        let wall_ms = self.wall_ms;
        let nonce = [self.index as u8 + 1; 16];
        let entry = CommandEntry { wall_ms, nonce, commands, feature_version: self.feature_version };
        // A feature version that this release no longer proposes is replayed from a log.
        if self.evaluates && self.feature_version >= FeatureVersion::OLDEST_PEER {
            self.machine.prepare(self.index, entry)
        } else {
            Ok(PreparedEntry::from_commands(&entry))
        }
    }

    /// Applies the next log entry, and returns the state machine's result.
    pub(super) fn apply_entry(&mut self, entry: &[u8], is_awaited: bool) -> std::io::Result<Bytes> {
        self.index += 1;
        let committed = CommittedCommand { index: self.index, command: entry, is_awaited };
        Ok(self.machine.apply(&[committed], &|count| vec![count as u8])?.remove(0))
    }

    pub(super) fn execute(&mut self, command: Command) -> Outcome {
        self.apply(&[command]).remove(0)
    }

    /// Reloads the state from the store, like a restart.
    pub(super) fn reopen(&mut self) {
        self.machine.reload().unwrap();
    }

    /// The number of refused transactions of checkpoints.
    pub(super) fn refusal_count(&self) -> usize {
        self.observer.refusals.load(Ordering::Relaxed)
    }

    pub(super) fn audit_events(&self) -> Vec<AuditEvent> {
        let rows =
            self.machine.read_store().scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX);
        let rows = rows.unwrap();
        rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).expect("audit entries decode")).collect()
    }

    /// Returns all changes of this region as a command for another region.
    pub(super) fn replicate_command(&self) -> Command {
        let changes = self.changes().into_iter().map(|change| (change, true)).collect();
        Command::Replicate { from: self.machine.origin.region, changes }
    }

    fn changes(&self) -> Vec<Change> {
        let partition = TENANT.partition(4);
        self.machine.changes_after(partition, self.machine.origin, 0, usize::MAX).unwrap()
    }

    pub(super) fn value(&self, tenant: TenantId, key: &str, field: FieldId) -> Option<Value> {
        let result = self.machine.read_local(tenant, TABLE, &RecordSelection::Key(key.into())).unwrap();
        let (_, record) = result.records.first()?;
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

pub(super) fn new_transaction(
    tenant: TenantId,
    key: &str,
    condition: WriteCondition,
    change: OperationChange,
) -> RecordTransaction {
    let operation = RecordOperation {
        table: TABLE,
        key: key.into(),
        condition,
        visible_fields: None,
        change,
        resource: format!("tables/t/records/{key}"),
        field_names: [(NAME, "name".to_owned()), (COUNT, "count".to_owned())].into(),
    };
    RecordTransaction {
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
    Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change))
}

#[test]
fn last_change_index_advances_on_writes_and_resets_on_reload() {
    let mut fixture = Fixture::new(1);
    let audit = || Command::Audit(AuditDraft::new(audit::Action::RecordView));
    let last_change_after = |fixture: &mut Fixture, command| {
        fixture.execute(command);
        consensus::StateMachine::last_change_index(&fixture.machine).unwrap()
    };
    let first = last_change_after(&mut fixture, put("a", "one"));
    assert_eq!(last_change_after(&mut fixture, audit()), first);
    assert_eq!(last_change_after(&mut fixture, put("a", "two")), first + 2);
    fixture.reopen();
    assert_eq!(consensus::StateMachine::last_change_index(&fixture.machine), None);
    assert_eq!(last_change_after(&mut fixture, audit()), first + 3);
}

#[test]
fn transaction_updates_record_change_log_and_audit_log() {
    let mut fixture = Fixture::new(1);
    assert!(matches!(fixture.execute(put("a", "one")), Outcome::Written(_)));
    assert!(matches!(fixture.execute(put("a", "two")), Outcome::Written(_)));
    assert_eq!(fixture.value(TENANT, "a", NAME), Some(text("two")));
    assert_eq!(fixture.changes().len(), 2);
    let audit_events = fixture.audit_events();
    assert_eq!(audit_events.len(), 2);
    assert_eq!(audit_events[1].action, audit::Action::RecordPut);
    let detail = fixture.machine.read_store().get(keys::AUDIT_DETAIL, &keys::number(1)).unwrap();
    let detail = audit::Detail::decode(&detail.expect("a change has a detail")).expect("details are written here");
    assert_eq!(detail.old, Some(serde_json::json!({"name": "one"})));
    assert_eq!(detail.new, Some(serde_json::json!({"name": "two"})));
    assert_eq!(audit_events[1].detail_digest, Some(detail.digest()));
}

#[test]
fn refused_transaction_changes_nothing_and_is_audited() {
    let mut fixture = Fixture::new(1);
    let absent = new_transaction(TENANT, "a", WriteCondition::Exists, OperationChange::Delete);
    assert_eq!(fixture.execute(Command::Transact(absent)), Outcome::Refused(TransactionRefusal::NotFound(0)));
    fixture.execute(put("a", "one"));
    let mut both = new_transaction(
        TENANT,
        "b",
        WriteCondition::Always,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]),
    );
    both.operations.extend(
        new_transaction(
            TENANT,
            "a",
            WriteCondition::Absent,
            OperationChange::Put(vec![(NAME, MergeRule::Lww, text("y"))]),
        )
        .operations,
    );
    assert_eq!(fixture.execute(Command::Transact(both)), Outcome::Refused(TransactionRefusal::PreconditionFailed(1)));
    assert_eq!(fixture.value(TENANT, "b", NAME), None, "no partial transaction");
    assert_eq!(fixture.changes().len(), 1);
    let outcomes: Vec<bool> =
        fixture.audit_events().iter().map(|leaf| leaf.outcome == audit::Outcome::Success).collect();
    assert_eq!(outcomes, [false, true, false]);
}

#[test]
fn command_sees_earlier_writes_in_same_log_entry() {
    let mut fixture = Fixture::new(1);
    let create = || {
        Command::Transact(new_transaction(
            TENANT,
            "a",
            WriteCondition::Absent,
            OperationChange::Put(vec![(NAME, MergeRule::Lww, text("x"))]),
        ))
    };
    let outcomes = fixture.apply(&[create(), create()]);
    assert!(matches!(outcomes[0], Outcome::Written(_)));
    assert_eq!(outcomes[1], Outcome::Refused(TransactionRefusal::PreconditionFailed(0)));
}

#[test]
fn idempotent_retry_returns_stored_result() {
    let mut fixture = Fixture::new(1);
    let increment = |digest| {
        let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, 5)] };
        let idempotency = Some(IdempotencyToken { key: "k".into(), digest: [digest; 32] });
        Command::Transact(RecordTransaction {
            idempotency,
            ..new_transaction(TENANT, "a", WriteCondition::Always, change)
        })
    };
    let Outcome::Written(first) = fixture.execute(increment(1)) else { panic!("expected a write") };
    let Outcome::Written(retry) = fixture.execute(increment(1)) else { panic!("expected a replay") };
    assert!(retry.replayed && retry.stamp == first.stamp);
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(5)));
    assert_eq!(fixture.execute(increment(2)), Outcome::Refused(TransactionRefusal::IdempotencyReuse));
    let audit_events: Vec<String> =
        fixture.audit_events().iter().map(|leaf| format!("{} {:?}", leaf.action, leaf.outcome)).collect();
    assert_eq!(audit_events, ["record.patch Success", "request.replay Success", "request.replay Failure"]);
}

#[test]
fn put_clears_omitted_fields_unless_hidden_from_caller() {
    let mut fixture = Fixture::new(1);
    let both =
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("n")), (COUNT, MergeRule::Counter, Value::Int(3))]);
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Always, both)));
    let mut masked = new_transaction(
        TENANT,
        "a",
        WriteCondition::Exists,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("m"))]),
    );
    masked.operations[0].visible_fields = Some([NAME].into());
    fixture.execute(Command::Transact(masked));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(3)));
    fixture.execute(Command::Transact(new_transaction(
        TENANT,
        "a",
        WriteCondition::Exists,
        OperationChange::Put(vec![(NAME, MergeRule::Lww, text("m"))]),
    )));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(0)));
}

#[test]
fn put_makes_omitted_fields_absent() {
    let mut fixture = Fixture::new(1);
    let fields = vec![
        (NAME, MergeRule::Lww, text("n")),
        (CITY, MergeRule::Lww, text("c")),
        (COUNT, MergeRule::Counter, Value::Int(3)),
    ];
    fixture.execute(Command::Transact(new_transaction(
        TENANT,
        "a",
        WriteCondition::Always,
        OperationChange::Put(fields),
    )));
    let replace = |value| OperationChange::Put(vec![(NAME, MergeRule::Lww, value)]);
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Exists, replace(text("m")))));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(Value::ABSENT));
    assert_eq!(fixture.value(TENANT, "a", COUNT), Some(Value::Int(0)), "an omitted counter is reset to zero");
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Exists, replace(Value::Null))));
    assert_eq!(fixture.value(TENANT, "a", NAME), Some(Value::Null), "null is a value, unlike an absent field");
    let restore_city = OperationChange::Patch { set: vec![(CITY, MergeRule::Lww, text("d"))], increment: Vec::new() };
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Exists, restore_city)));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(text("d")));
    fixture.feature_version = FeatureVersion::First;
    fixture.execute(Command::Transact(new_transaction(TENANT, "a", WriteCondition::Exists, replace(text("o")))));
    assert_eq!(fixture.value(TENANT, "a", CITY), Some(Value::Null), "the first release writes null instead");
}

#[test]
fn linearizable_read_is_audited() {
    let mut fixture = Fixture::new(1);
    fixture.execute(put("a", "one"));
    let draft = AuditDraft::new(audit::Action::RecordView);
    let read = ReadCommand { tenant: TENANT, table: TABLE, select: RecordSelection::Key("a".into()), draft };
    let Outcome::Records(ReadResult { records, .. }) = fixture.execute(Command::Read(read)) else {
        panic!("expected records")
    };
    assert_eq!(records.len(), 1);
    assert_eq!(fixture.audit_events().last().map(|leaf| leaf.action.clone()), Some(audit::Action::RecordView));
}

#[test]
fn record_keys_are_isolated_between_tenants() {
    let mut fixture = Fixture::new(1);
    fixture.execute(put("a", "mine"));
    assert_eq!(fixture.value(OTHER_TENANT, "a", NAME), None);
    let select = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 100 };
    let result = fixture.machine.read_local(OTHER_TENANT, TABLE, &select).unwrap();
    assert!(result.records.is_empty());
}

#[test]
fn concurrent_writes_in_two_regions_converge_and_store_conflict() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    eu.execute(put("a", "from eu"));
    us.wall_ms += 5_000;
    us.execute(put("a", "from us"));
    let to_us = eu.replicate_command();
    let to_eu = us.replicate_command();
    assert_eq!(us.execute(to_us.clone()), Outcome::Applied { count: 1, refused: None });
    assert_eq!(us.execute(to_us), Outcome::Applied { count: 0, refused: None }, "a second delivery does nothing");
    eu.execute(to_eu);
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
fn causally_later_write_wins_despite_clock_skew() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    us.wall_ms += 3_600_000;
    us.execute(put("a", "from the future"));
    let to_eu = us.replicate_command();
    eu.execute(to_eu);
    eu.execute(put("a", "after it"));
    assert_eq!(eu.value(TENANT, "a", NAME), Some(text("after it")));
}

#[test]
fn replication_rejects_locally_made_changes_and_sequence_gaps() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    eu.execute(put("a", "one"));
    eu.execute(put("a", "two"));
    let own_changes = eu.replicate_command();
    assert!(matches!(eu.execute(own_changes), Outcome::Applied { count: 0, refused: Some(_) }));
    let second = eu.changes().pop().expect("two changes");
    let with_gap = Command::Replicate { from: RegionId::new(1), changes: vec![(second, true)] };
    assert!(matches!(us.execute(with_gap), Outcome::Applied { count: 0, refused: Some(_) }));
}

#[test]
fn data_group_state_machine_survives_reload() {
    let mut fixture = Fixture::new(1);
    fixture.execute(put("a", "one"));
    let vectors = fixture.machine.vectors();
    let head = fixture.machine.audit_head();
    fixture.machine.reload().unwrap();
    assert_eq!((fixture.machine.vectors(), fixture.machine.audit_head()), (vectors, head));
    fixture.execute(put("a", "two"));
    assert_eq!(fixture.changes().len(), 2);
}

proptest! {
    #[test]
    fn undecodable_commands_change_nothing(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
        prop_assume!(decode::<Command>(&bytes).is_err());
        let fixture = Fixture::new(1);
        let commands = vec![Bytes::from(bytes)];
        let entry = CommandEntry { wall_ms: 1, nonce: [0; 16], commands, feature_version: FeatureVersion::NEWEST }.encode();
        let committed = CommittedCommand { index: 1, command: &entry, is_awaited: true };
        let results = fixture.machine.apply(&[committed], &|_| b"p".to_vec()).unwrap();
        let outcomes: Vec<Bytes> = decode(&results[0]).expect("results are encoded here");
        prop_assert_eq!(decode::<Outcome>(&outcomes[0]), Ok(Outcome::Malformed));
        prop_assert!(fixture.machine.vectors().is_empty());
        prop_assert_eq!(fixture.machine.audit_head().0, 0);
    }
}
