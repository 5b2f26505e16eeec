//! Tests of erasures: the rows that a region removes, and the progress that the control plane stores.

use super::{COUNT, Fixture, NAME, OTHER, TABLE, TENANT, account, cluster, text, transact};
use crate::command::remove::{EraseCommand, Expired, PurgeCommand};
use crate::command::{Command, Condition, Idempotency, OperationChange, Outcome};
use crate::compat::Edition;
use crate::control::erasure::{Erased, ErasedRecordings, ErasureChange, Subject};
use crate::control::retention::{Kept, RetentionChange};
use crate::control::source::Source;
use crate::control::table::TableChange;
use crate::control::{ControlCommand, ControlMachine, ControlOutcome};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::Entry;
use crate::log::evaluate::Prepare as _;
use crate::state::log_writer::AuditLogWriter;
use consensus::{CommittedCommand, StateMachine as _};
use identity::{Account, Role};
use model::codec::{decode, encode};
use model::{FieldKind, GroupId, Hlc, MergeRule, RegionId, TenantId, VersionVector};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use storage::{Engine as _, MemoryEngine};

fn put(fixture: &mut Fixture, tenant: TenantId, key: &str) {
    let set = vec![(NAME, MergeRule::Lww, text("a"))];
    let mut put =
        transact(tenant, key, Condition::Nothing, OperationChange::Upsert { set, increment: vec![(COUNT, 3)] });
    put.idempotency = Some(Idempotency { key: key.into(), digest: [0; 32] });
    assert!(matches!(fixture.one(Command::Transact(put)), Outcome::Written(_)));
}

fn erase(fixture: &mut Fixture, command: EraseCommand) {
    assert_eq!(fixture.one(Command::Purge(PurgeCommand::Erase(command))), Outcome::Noted);
}

fn rows(fixture: &Fixture, keyspace: storage::Keyspace, tenant: TenantId) -> usize {
    let from = tenant.get().to_be_bytes();
    let to = (tenant.get() + 1).to_be_bytes();
    let space = fixture.machine.read_space();
    space.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), false, 99).unwrap().len()
}

// Invariant (erasure): Nothing but the log is left of an erased tenant, and others keep everything.
#[test]
fn nothing_but_the_log_is_left_of_an_erased_tenant_and_others_keep_everything() {
    let mut fixture = Fixture::new(1);
    [TENANT, OTHER]
        .into_iter()
        .for_each(|tenant| ["a", "b"].into_iter().for_each(|key| put(&mut fixture, tenant, key)));
    let expired = Expired {
        tenant: TENANT,
        table: TABLE,
        schema_version: 1,
        keys: vec!["a".into()],
        before: Hlc::from_bits(u64::MAX),
        draft: AuditDraft::new(audit::Action::RecordErase),
    };
    fixture.one(Command::Purge(PurgeCommand::Records(expired)));
    let hashes = fixture.machine.digests().unwrap();
    let remains = ["a", "b"].map(|key| keys::record(TENANT, TABLE, key)).to_vec();
    erase(&mut fixture, EraseCommand::Remains(remains));
    assert_eq!(rows(&fixture, keys::DATA, TENANT), 1, "a record that exists is deleted by changes only");
    assert_eq!(fixture.machine.digests().unwrap(), hashes);
    assert!(fixture.machine.has_more_than_records(TENANT).unwrap());
    erase(&mut fixture, EraseCommand::Tenant(TENANT));
    assert!(!fixture.machine.has_more_than_records(TENANT).unwrap());
    assert_eq!([keys::DATA, keys::IDEMPOTENCY].map(|keyspace| rows(&fixture, keyspace, OTHER)), [2, 2]);
}

#[test]
fn only_rows_that_nothing_counts_on_are_removed_one_by_one() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, TENANT, "a");
    let record = (keys::DATA.0, keys::record(TENANT, TABLE, "a"));
    let leaf = (keys::AUDIT_LEAF.0, keys::number(0).into());
    let values = (keys::AUDIT_DETAIL.0, keys::number(0).into());
    erase(&mut fixture, EraseCommand::Rows(vec![record, leaf, values]));
    let has = |keyspace| fixture.machine.read_space().get(keyspace, &keys::number(0)).unwrap().is_some();
    assert!(fixture.value(TENANT, "a", NAME).is_some() && has(keys::AUDIT_LEAF) && !has(keys::AUDIT_DETAIL));
}

#[test]
fn the_change_log_tells_whether_it_still_has_erased_changes() {
    let mut fixture = Fixture::new(1);
    ["a", "b"].into_iter().for_each(|key| put(&mut fixture, TENANT, key));
    let partition = TENANT.partition(4);
    let origin = fixture.machine.origin;
    let upto = |last| [(origin, last)].into_iter().collect::<VersionVector>();
    assert!(fixture.machine.has_changes_upto(partition, &upto(1)).unwrap());
    fixture.one(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 1)])));
    assert_eq!([1, 2].map(|last| fixture.machine.has_changes_upto(partition, &upto(last)).unwrap()), [false, true]);
}

/// Two replicas of the control plane: one evaluates, and the other writes the effects.
struct Plane {
    machines: [ControlMachine; 2],
    index: u64,
    wall_ms: u64,
}

impl Plane {
    fn new() -> Self {
        let open = || {
            let space = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
            ControlMachine::open(space, cluster(), AuditLogWriter::new(cluster(), "control", GroupId::CONTROL)).unwrap()
        };
        Self { machines: [open(), open()], index: 0, wall_ms: 1_000 }
    }

    fn apply(&mut self, command: &ControlCommand) -> ControlOutcome {
        self.apply_together(std::slice::from_ref(command))
    }

    /// Applies commands in one entry, and returns the outcome of the first.
    fn apply_together(&mut self, commands: &[ControlCommand]) -> ControlOutcome {
        self.index += 1;
        let commands = commands.iter().map(|command| encode(command).into()).collect();
        let entry = Entry { wall_ms: self.wall_ms, nonce: [0; 16], commands, edition: Edition::NEWEST };
        let prepared = self.machines[0].prepare(self.index - 1, entry).unwrap();
        let committed = CommittedCommand { index: self.index, command: &prepared.entry, is_awaited: true };
        let answers = self.machines.each_ref().map(|node| node.apply(&[committed], &|_| Vec::new()).unwrap().remove(0));
        let outcome = decode(&prepared.outcomes(&answers[0]).unwrap()[0]).unwrap();
        let [one, other] = self.machines.each_ref().map(ControlMachine::control);
        assert_eq!((&one.erasures, &one.tenants, &one.users), (&other.erasures, &other.tenants, &other.users));
        self.machines[1].reload().unwrap();
        assert_eq!(self.machines[1].control().erasures, one.erasures, "also after a restart");
        outcome
    }

    fn erase(&mut self, change: ErasureChange) -> ControlOutcome {
        self.apply(&ControlCommand::Erase { change, draft: AuditDraft::new(audit::Action::TenantDelete) })
    }

    fn create(&mut self, name: &str) -> ControlOutcome {
        self.apply(&ControlCommand::CreateTenant {
            name: name.into(),
            allowed_regions: vec![RegionId::new(1)],
            continuity_class: 0,
            draft: AuditDraft::new(audit::Action::TenantCreate),
        })
    }
}

#[test]
fn a_deleted_tenant_comes_back_in_time_and_is_a_name_afterwards() {
    let mut plane = Plane::new();
    let ControlOutcome::Tenant(acme) = plane.create("acme") else { panic!("tenant not created") };
    let draft = AuditDraft::new(audit::Action::UserCreate);
    plane.apply(&ControlCommand::CreateUser { account: Account { tenant: acme.id, ..account(&[Role::Agent]) }, draft });
    let login = plane.machines[0].control().users.values().next().unwrap().login.as_str().to_owned();
    let hold = |reason: Option<&str>| ControlCommand::Retain {
        changes: vec![RetentionChange::Hold(acme.id, reason.map(str::to_owned))],
        draft: AuditDraft::new(audit::Action::RetentionUpdate),
    };
    plane.apply(&hold(Some("file 7")));
    assert!(matches!(plane.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Invalid(_)), "held");
    plane.apply(&hold(None));

    let sees = |plane: &Plane| {
        let control = plane.machines[1].control();
        (control.tenant("acme").is_some(), control.user(&login).is_some())
    };
    assert_eq!(plane.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Erasure(1));
    assert_eq!(sees(&plane), (false, false));
    assert_eq!(plane.create("acme"), ControlOutcome::Exists);
    assert_eq!(plane.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Missing, "already deleted");
    assert_eq!(plane.erase(ErasureChange::TakeBack(acme.id)), ControlOutcome::Tenant(acme.clone()));
    assert_eq!(sees(&plane), (true, true));

    plane.erase(ErasureChange::Tenant(acme.id));
    plane.wall_ms += Kept::DeletedTenants.default_ms() + 1;
    assert_eq!(plane.erase(ErasureChange::TakeBack(acme.id)), ControlOutcome::Missing);
    plane.erase(ErasureChange::Deleted(1, VersionVector::new()));
    plane.erase(ErasureChange::Erased(1, RegionId::new(1), Erased::default()));
    plane.erase(ErasureChange::Deleted(1, VersionVector::new()));
    plane.erase(ErasureChange::Values(1, vec![0], true));
    assert_eq!(plane.machines[1].control().erasures[&1].ended_ms, None, "regions must report again");
    plane.erase(ErasureChange::Erased(1, RegionId::new(1), Erased::default()));
    let control = plane.machines[1].control();
    assert!(control.erasures[&1].ended_ms.is_some());
    let user = &control.users[&control.user_ids[&login]];
    assert!(user.person.is_empty() && user.disabled && user.grants.is_empty(), "{user:?}");
    assert_eq!(plane.create("acme"), ControlOutcome::Exists, "the name stays reserved");
}

#[test]
fn an_erasure_begins_again_in_a_restored_cluster() {
    let mut plane = Plane::new();
    let ControlOutcome::Tenant(acme) = plane.create("acme") else { panic!("tenant not created") };
    let records = BTreeMap::from([(TABLE, BTreeSet::from(["0041 44 555 01 02".to_owned()]))]);
    let subject = Subject::Records(records.clone());
    assert_eq!(plane.erase(ErasureChange::Records(acme.id, records)), ControlOutcome::Erasure(1));
    plane.erase(ErasureChange::Deleted(1, VersionVector::new()));
    plane.erase(ErasureChange::Erased(1, RegionId::new(1), Erased::default()));
    let control = plane.machines[1].control();
    let erasure = &control.erasures[&1];
    assert_eq!((&erasure.subject, erasure.ended_ms.is_some(), erasure.regions.len()), (&subject, true, 1));
    let again = erasure.again();
    assert_eq!((&again.subject, again.at_ms, again.ended_ms), (&subject, erasure.at_ms, None));
    assert!(again.regions.is_empty() && again.deleted.is_none());
    assert!(control.tenant("acme").is_some());
}

// Invariant (erasure): A restore or a hold is ordered against the decision to destroy.
#[test]
fn a_restore_or_a_hold_comes_before_the_decision_to_destroy_or_is_too_late() {
    let mut plane = Plane::new();
    let ControlOutcome::Tenant(acme) = plane.create("acme") else { panic!("tenant not created") };
    let tenant = acme.id;
    let draft = || AuditDraft::new(audit::Action::TableDelete);
    let fields = vec![("n".to_owned(), model::FieldKind::Int, model::MergeRule::Lww)];
    plane.apply(&ControlCommand::CreateTable { tenant, name: "t".into(), fields, draft: draft() });
    let retain = |change| ControlCommand::Retain { changes: vec![change], draft: draft() };
    let data = crate::control::destroy::Discarded::Table(tenant, TABLE);
    let destroys =
        |plane: &mut Plane| plane.apply(&ControlCommand::Destroy { data, draft: draft() }) == ControlOutcome::Noted;
    let restore = ControlCommand::RestoreTable { tenant, name: "t".into(), draft: draft() };
    let drop = ControlCommand::DropTable { tenant, table: TABLE, draft: draft() };

    plane.apply(&drop);
    assert!(!destroys(&mut plane), "the retention period is not over");
    plane.apply(&retain(RetentionChange::Hold(tenant, Some("file 7".into()))));
    plane.wall_ms += Kept::DroppedTables.default_ms() + 1;
    assert!(!destroys(&mut plane), "it is held");
    let keep = |time_ms| retain(RetentionChange::Time(Kept::DroppedTables, time_ms));
    plane.apply(&keep(2 * Kept::DroppedTables.default_ms()));
    assert!(matches!(plane.apply(&restore), ControlOutcome::Table(_)));
    plane.apply(&keep(Kept::DroppedTables.default_ms()));
    plane.apply(&retain(RetentionChange::Hold(tenant, None)));
    assert!(!destroys(&mut plane), "it was restored");

    plane.apply(&drop);
    plane.wall_ms += Kept::DroppedTables.default_ms() + 1;
    assert!(destroys(&mut plane) && plane.machines[1].control().is_destroyed(data));
    plane.apply(&keep(u64::MAX));
    assert_eq!(plane.apply(&restore), ControlOutcome::Missing, "a longer period does not undo the decision");
}

#[test]
fn a_tenant_is_back_although_the_same_entry_begins_another_erasure() {
    let mut plane = Plane::new();
    let [ControlOutcome::Tenant(acme), ControlOutcome::Tenant(globex)] =
        ["acme", "globex"].map(|name| plane.create(name))
    else {
        panic!("tenants not created")
    };
    plane.erase(ErasureChange::Tenant(acme.id));
    let changes = [ErasureChange::TakeBack(acme.id), ErasureChange::Tenant(globex.id)];
    let draft = || AuditDraft::new(audit::Action::TenantDelete);
    plane.apply_together(&changes.map(|change| ControlCommand::Erase { change, draft: draft() }));
    for control in plane.machines.each_ref().map(ControlMachine::control) {
        assert_eq!([acme.id, globex.id].map(|tenant| control.is_deleted(tenant)), [false, true]);
    }
}

#[test]
fn a_hold_keeps_a_deleted_tenant_unless_it_comes_too_late() {
    let mut plane = Plane::new();
    for (name, is_in_time) in [("acme", true), ("globex", false)] {
        let ControlOutcome::Tenant(tenant) = plane.create(name) else { panic!("tenant not created") };
        let changes = vec![RetentionChange::Hold(tenant.id, Some("file 7".into()))];
        plane.erase(ErasureChange::Tenant(tenant.id));
        plane.wall_ms += Kept::DeletedTenants.default_ms() + u64::from(!is_in_time);
        let held =
            plane.apply(&ControlCommand::Retain { changes, draft: AuditDraft::new(audit::Action::RetentionUpdate) });
        assert_eq!(held == ControlOutcome::Noted, is_in_time, "{held:?}");
        plane.wall_ms += 1;
        assert_eq!(plane.erase(ErasureChange::TakeBack(tenant.id)) == ControlOutcome::Tenant(tenant), is_in_time);
    }
}

#[test]
fn an_erasure_keeps_its_retained_recordings_through_its_reports() {
    let mut plane = Plane::new();
    let ControlOutcome::Tenant(acme) = plane.create("acme") else { panic!("tenant not created") };
    let retained = vec![(TABLE, "id".to_owned(), "reason".to_owned())];
    let found = ErasedRecordings { versions: 2, retained_count: 1, retained, ..ErasedRecordings::default() };
    plane.erase(ErasureChange::Recordings(acme.id, BTreeMap::new(), found.clone()));
    plane.erase(ErasureChange::Erased(1, RegionId::new(1), Erased::default()));
    assert_eq!(plane.machines[1].control().erasures[&1].recordings, Some(found));
}

#[test]
fn no_command_gives_the_rows_of_a_bucket_to_a_table() {
    let mut plane = Plane::new();
    let ControlOutcome::Tenant(acme) = plane.create("acme") else { panic!("tenant not created") };
    let tenant = acme.id;
    let draft = || AuditDraft::new(audit::Action::TableCreate);
    let field = || vec![TableChange::AddField("name".into(), FieldKind::Text, MergeRule::Lww)];
    let mut make = |name: &str, changes: Vec<TableChange>| {
        let made = plane.apply(&ControlCommand::MakeTable { tenant, name: name.into(), changes, draft: draft() });
        let ControlOutcome::Table(table) = made else { panic!("{made:?}") };
        table.id
    };
    let settings = || vec![TableChange::SetBucket(Default::default())];
    let bucket = make("audio", settings());
    let table = make("calls", field());
    let source = Source { table: bucket, moment_ms: 0, is_restored: true };
    let commands = [
        ControlCommand::CopyTable { tenant, from: bucket, name: "copy".into(), draft: draft() },
        ControlCommand::SwapTables { tenant, tables: [table, bucket], draft: draft() },
        ControlCommand::MakeRestored { tenant, name: "old".into(), changes: field(), source, draft: draft() },
        ControlCommand::ChangeTable { tenant, table: bucket, version: 1, changes: field(), draft: draft() },
        ControlCommand::ChangeTable { tenant, table, version: 1, changes: settings(), draft: draft() },
    ];
    for command in commands {
        assert!(matches!(plane.apply(&command), ControlOutcome::Invalid(_)), "{command:?}");
    }
    assert!(plane.machines[1].control().is_bucket(tenant, bucket));
}
