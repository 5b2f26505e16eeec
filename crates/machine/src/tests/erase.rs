//! Tests of erasures: the rows that a region removes, and the progress that the control plane stores.

use super::{COUNT, Fixture, NAME, OTHER_TENANT, TABLE, TENANT, account, cluster, new_transaction, text};
use crate::command::remove::{EraseCommand, ExpiredRecords, PurgeCommand};
use crate::command::{Command, IdempotencyToken, OperationChange, Outcome, WriteCondition};
use crate::compat::FeatureVersion;
use crate::control::erasure::{ErasedRecordings, ErasureChange, ErasureScope, RegionErasureReport};
use crate::control::lineage::TableProvenance;
use crate::control::retention::{RetentionChange, RetentionKind};
use crate::control::table::TableChange;
use crate::control::{ControlCommand, ControlMachine, ControlOutcome};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::log::entry::CommandEntry;
use crate::log::evaluate::PrepareEntry as _;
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
    let mut put = new_transaction(
        tenant,
        key,
        WriteCondition::Always,
        OperationChange::Upsert { set, increment: vec![(COUNT, 3)] },
    );
    put.idempotency = Some(IdempotencyToken { key: key.into(), digest: [0; 32] });
    assert!(matches!(fixture.execute(Command::Transact(put)), Outcome::Written(_)));
}

fn erase(fixture: &mut Fixture, command: EraseCommand) {
    assert_eq!(fixture.execute(Command::Purge(PurgeCommand::Erase(command))), Outcome::Done);
}

fn count_rows(fixture: &Fixture, keyspace: storage::Keyspace, tenant: TenantId) -> usize {
    let from = tenant.get().to_be_bytes();
    let to = (tenant.get() + 1).to_be_bytes();
    let state_store = fixture.machine.read_store();
    state_store.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), false, 99).unwrap().len()
}

// Invariant (erasure): Nothing but the log is left of an erased tenant, and others keep everything.
#[test]
fn tenant_erasure_keeps_undeleted_records_and_other_tenants() {
    let mut fixture = Fixture::new(1);
    [TENANT, OTHER_TENANT]
        .into_iter()
        .for_each(|tenant| ["a", "b"].into_iter().for_each(|key| put(&mut fixture, tenant, key)));
    let expired = ExpiredRecords {
        tenant: TENANT,
        table: TABLE,
        schema_version: 1,
        keys: vec!["a".into()],
        before: Hlc::from_bits(u64::MAX),
        draft: AuditDraft::new(audit::Action::RecordErase),
    };
    fixture.execute(Command::Purge(PurgeCommand::Records(expired)));
    let hashes = fixture.machine.digests().unwrap();
    let record_keys = ["a", "b"].map(|key| keys::record(TENANT, TABLE, key)).to_vec();
    erase(&mut fixture, EraseCommand::DeletedRecords(record_keys));
    assert_eq!(count_rows(&fixture, keys::DATA, TENANT), 1, "a record that exists is deleted by changes only");
    assert_eq!(fixture.machine.digests().unwrap(), hashes);
    assert!(fixture.machine.has_non_record_rows(TENANT).unwrap());
    erase(&mut fixture, EraseCommand::Tenant(TENANT));
    assert!(!fixture.machine.has_non_record_rows(TENANT).unwrap());
    assert_eq!([keys::DATA, keys::IDEMPOTENCY].map(|keyspace| count_rows(&fixture, keyspace, OTHER_TENANT)), [2, 2]);
}

#[test]
fn row_erasure_skips_protected_keyspaces() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, TENANT, "a");
    let record = (keys::DATA.0, keys::record(TENANT, TABLE, "a"));
    let leaf = (keys::AUDIT_LEAF.0, keys::number(0).into());
    let values = (keys::AUDIT_DETAIL.0, keys::number(0).into());
    erase(&mut fixture, EraseCommand::Rows(vec![record, leaf, values]));
    let has_first_row = |keyspace| fixture.machine.read_store().get(keyspace, &keys::number(0)).unwrap().is_some();
    assert!(
        fixture.value(TENANT, "a", NAME).is_some()
            && has_first_row(keys::AUDIT_LEAF)
            && !has_first_row(keys::AUDIT_DETAIL)
    );
}

#[test]
fn change_log_reports_purged_changes_as_missing() {
    let mut fixture = Fixture::new(1);
    ["a", "b"].into_iter().for_each(|key| put(&mut fixture, TENANT, key));
    let partition = TENANT.partition(4);
    let origin = fixture.machine.origin;
    let up_to = |last| [(origin, last)].into_iter().collect::<VersionVector>();
    assert!(fixture.machine.has_changes_up_to(partition, &up_to(1)).unwrap());
    fixture.execute(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 1)])));
    assert_eq!([1, 2].map(|last| fixture.machine.has_changes_up_to(partition, &up_to(last)).unwrap()), [false, true]);
}

/// Two replicas of the control plane: one evaluates, and the other writes the effects.
struct ControlReplicas {
    machines: [ControlMachine; 2],
    index: u64,
    wall_ms: u64,
}

impl ControlReplicas {
    fn new() -> Self {
        let open = || {
            let state_store = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
            ControlMachine::open(state_store, cluster(), AuditLogWriter::new(cluster(), "control", GroupId::CONTROL))
                .unwrap()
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
        let entry =
            CommandEntry { wall_ms: self.wall_ms, nonce: [0; 16], commands, feature_version: FeatureVersion::NEWEST };
        let prepared = self.machines[0].prepare(self.index - 1, entry).unwrap();
        let committed = CommittedCommand { index: self.index, command: &prepared.entry, is_awaited: true };
        let responses =
            self.machines.each_ref().map(|node| node.apply(&[committed], &|_| Vec::new()).unwrap().remove(0));
        let outcome = decode(&prepared.into_outcomes(&responses[0]).unwrap()[0]).unwrap();
        let [leader, follower] = self.machines.each_ref().map(ControlMachine::control);
        assert_eq!(
            (&leader.erasures, &leader.tenants, &leader.users),
            (&follower.erasures, &follower.tenants, &follower.users)
        );
        self.machines[1].reload().unwrap();
        assert_eq!(self.machines[1].control().erasures, leader.erasures, "also after a restart");
        outcome
    }

    fn erase(&mut self, change: ErasureChange) -> ControlOutcome {
        self.apply(&ControlCommand::Erase { change, draft: AuditDraft::new(audit::Action::TenantDelete) })
    }

    fn create_tenant(&mut self, name: &str) -> ControlOutcome {
        self.apply(&ControlCommand::CreateTenant {
            name: name.into(),
            allowed_regions: vec![RegionId::new(1)],
            continuity_class: 0,
            draft: AuditDraft::new(audit::Action::TenantCreate),
        })
    }
}

#[test]
fn deleted_tenant_is_restorable_until_erased() {
    let mut fixture = ControlReplicas::new();
    let ControlOutcome::Tenant(acme) = fixture.create_tenant("acme") else { panic!("tenant not created") };
    let draft = AuditDraft::new(audit::Action::UserCreate);
    fixture
        .apply(&ControlCommand::CreateUser { account: Account { tenant: acme.id, ..account(&[Role::Agent]) }, draft });
    let login = fixture.machines[0].control().users.values().next().unwrap().login.as_str().to_owned();
    let hold = |reason: Option<&str>| ControlCommand::ChangeRetention {
        changes: vec![RetentionChange::Hold(acme.id, reason.map(str::to_owned))],
        draft: AuditDraft::new(audit::Action::RetentionUpdate),
    };
    fixture.apply(&hold(Some("file 7")));
    assert!(matches!(fixture.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Invalid(_)), "held");
    fixture.apply(&hold(None));

    let visibility = |fixture: &ControlReplicas| {
        let control = fixture.machines[1].control();
        (control.tenant("acme").is_some(), control.user(&login).is_some())
    };
    assert_eq!(fixture.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Erasure(1));
    assert_eq!(visibility(&fixture), (false, false));
    assert_eq!(fixture.create_tenant("acme"), ControlOutcome::Exists);
    assert_eq!(fixture.erase(ErasureChange::Tenant(acme.id)), ControlOutcome::Missing, "already deleted");
    assert_eq!(fixture.erase(ErasureChange::Undelete(acme.id)), ControlOutcome::Tenant(acme.clone()));
    assert_eq!(visibility(&fixture), (true, true));

    fixture.erase(ErasureChange::Tenant(acme.id));
    fixture.wall_ms += RetentionKind::DeletedTenants.default_ms() + 1;
    assert_eq!(fixture.erase(ErasureChange::Undelete(acme.id)), ControlOutcome::Missing);
    fixture.erase(ErasureChange::Deleted(1, VersionVector::new()));
    fixture.erase(ErasureChange::Erased(1, RegionId::new(1), RegionErasureReport::default()));
    fixture.erase(ErasureChange::Deleted(1, VersionVector::new()));
    fixture.erase(ErasureChange::AuditValuesRemoved(1, vec![0], true));
    assert_eq!(fixture.machines[1].control().erasures[&1].ended_ms, None, "regions must report again");
    fixture.erase(ErasureChange::Erased(1, RegionId::new(1), RegionErasureReport::default()));
    let control = fixture.machines[1].control();
    assert!(control.erasures[&1].ended_ms.is_some());
    let user = &control.users[&control.user_ids[&login]];
    assert!(user.person.is_empty() && user.disabled && user.grants.is_empty(), "{user:?}");
    assert_eq!(fixture.create_tenant("acme"), ControlOutcome::Exists, "the name stays reserved");
}

#[test]
fn restarted_erasure_resets_progress() {
    let mut fixture = ControlReplicas::new();
    let ControlOutcome::Tenant(acme) = fixture.create_tenant("acme") else { panic!("tenant not created") };
    let records = BTreeMap::from([(TABLE, BTreeSet::from(["0041 44 555 01 02".to_owned()]))]);
    let subject = ErasureScope::Records(records.clone());
    assert_eq!(fixture.erase(ErasureChange::Records(acme.id, records)), ControlOutcome::Erasure(1));
    fixture.erase(ErasureChange::Deleted(1, VersionVector::new()));
    fixture.erase(ErasureChange::Erased(1, RegionId::new(1), RegionErasureReport::default()));
    let control = fixture.machines[1].control();
    let erasure = &control.erasures[&1];
    assert_eq!((&erasure.subject, erasure.ended_ms.is_some(), erasure.regions.len()), (&subject, true, 1));
    let restarted = erasure.restarted();
    assert_eq!((&restarted.subject, restarted.at_ms, restarted.ended_ms), (&subject, erasure.at_ms, None));
    assert!(restarted.regions.is_empty() && restarted.deleted.is_none());
    assert!(control.tenant("acme").is_some());
}

// Invariant (erasure): A restore or a hold is ordered against the decision to destroy.
#[test]
fn dropped_table_is_not_destroyed_if_restored_or_under_legal_hold() {
    let mut fixture = ControlReplicas::new();
    let ControlOutcome::Tenant(acme) = fixture.create_tenant("acme") else { panic!("tenant not created") };
    let tenant = acme.id;
    let draft = || AuditDraft::new(audit::Action::TableDelete);
    let fields = vec![("n".to_owned(), model::FieldKind::Int, model::MergeRule::Lww)];
    fixture.apply(&ControlCommand::CreateTable { tenant, name: "t".into(), fields, draft: draft() });
    let retain = |change| ControlCommand::ChangeRetention { changes: vec![change], draft: draft() };
    let target = crate::control::destroy::DiscardedData::Table(tenant, TABLE);
    let try_destroy = |fixture: &mut ControlReplicas| {
        fixture.apply(&ControlCommand::Destroy { target, draft: draft() }) == ControlOutcome::Done
    };
    let restore = ControlCommand::RestoreTable { tenant, name: "t".into(), draft: draft() };
    let drop = ControlCommand::DropTable { tenant, table: TABLE, draft: draft() };

    fixture.apply(&drop);
    assert!(!try_destroy(&mut fixture), "the retention period is not over");
    fixture.apply(&retain(RetentionChange::Hold(tenant, Some("file 7".into()))));
    fixture.wall_ms += RetentionKind::DroppedTables.default_ms() + 1;
    assert!(!try_destroy(&mut fixture), "it is held");
    let set_period = |time_ms| retain(RetentionChange::Period(RetentionKind::DroppedTables, time_ms));
    fixture.apply(&set_period(2 * RetentionKind::DroppedTables.default_ms()));
    assert!(matches!(fixture.apply(&restore), ControlOutcome::Table(_)));
    fixture.apply(&set_period(RetentionKind::DroppedTables.default_ms()));
    fixture.apply(&retain(RetentionChange::Hold(tenant, None)));
    assert!(!try_destroy(&mut fixture), "it was restored");

    fixture.apply(&drop);
    fixture.wall_ms += RetentionKind::DroppedTables.default_ms() + 1;
    assert!(try_destroy(&mut fixture) && fixture.machines[1].control().is_destroyed(target));
    fixture.apply(&set_period(u64::MAX));
    assert_eq!(fixture.apply(&restore), ControlOutcome::Missing, "a longer period does not undo the decision");
}

#[test]
fn batched_tenant_undelete_and_tenant_erasure_both_take_effect() {
    let mut fixture = ControlReplicas::new();
    let [ControlOutcome::Tenant(acme), ControlOutcome::Tenant(globex)] =
        ["acme", "globex"].map(|name| fixture.create_tenant(name))
    else {
        panic!("tenants not created")
    };
    fixture.erase(ErasureChange::Tenant(acme.id));
    let changes = [ErasureChange::Undelete(acme.id), ErasureChange::Tenant(globex.id)];
    let draft = || AuditDraft::new(audit::Action::TenantDelete);
    fixture.apply_together(&changes.map(|change| ControlCommand::Erase { change, draft: draft() }));
    for control in fixture.machines.each_ref().map(ControlMachine::control) {
        assert_eq!([acme.id, globex.id].map(|tenant| control.is_deleted(tenant)), [false, true]);
    }
}

#[test]
fn legal_hold_within_grace_period_keeps_deleted_tenant_restorable() {
    let mut fixture = ControlReplicas::new();
    for (name, is_in_time) in [("acme", true), ("globex", false)] {
        let ControlOutcome::Tenant(tenant) = fixture.create_tenant(name) else { panic!("tenant not created") };
        let changes = vec![RetentionChange::Hold(tenant.id, Some("file 7".into()))];
        fixture.erase(ErasureChange::Tenant(tenant.id));
        fixture.wall_ms += RetentionKind::DeletedTenants.default_ms() + u64::from(!is_in_time);
        let outcome = fixture.apply(&ControlCommand::ChangeRetention {
            changes,
            draft: AuditDraft::new(audit::Action::RetentionUpdate),
        });
        assert_eq!(outcome == ControlOutcome::Done, is_in_time, "{outcome:?}");
        fixture.wall_ms += 1;
        assert_eq!(fixture.erase(ErasureChange::Undelete(tenant.id)) == ControlOutcome::Tenant(tenant), is_in_time);
    }
}

#[test]
fn region_erasure_report_keeps_list_of_retained_recordings() {
    let mut fixture = ControlReplicas::new();
    let ControlOutcome::Tenant(acme) = fixture.create_tenant("acme") else { panic!("tenant not created") };
    let retained = vec![(TABLE, "id".to_owned(), "reason".to_owned())];
    let recordings = ErasedRecordings { versions: 2, retained_count: 1, retained, ..ErasedRecordings::default() };
    fixture.erase(ErasureChange::Recordings(acme.id, BTreeMap::new(), recordings.clone()));
    fixture.erase(ErasureChange::Erased(1, RegionId::new(1), RegionErasureReport::default()));
    assert_eq!(fixture.machines[1].control().erasures[&1].recordings, Some(recordings));
}

#[test]
fn buckets_and_tables_cannot_be_converted_into_each_other() {
    let mut fixture = ControlReplicas::new();
    let ControlOutcome::Tenant(acme) = fixture.create_tenant("acme") else { panic!("tenant not created") };
    let tenant = acme.id;
    let draft = || AuditDraft::new(audit::Action::TableCreate);
    let field = || vec![TableChange::AddField("name".into(), FieldKind::Text, MergeRule::Lww)];
    let mut create = |name: &str, changes: Vec<TableChange>| {
        let outcome = fixture.apply(&ControlCommand::CreateTableFromChanges {
            tenant,
            name: name.into(),
            changes,
            draft: draft(),
        });
        let ControlOutcome::Table(table) = outcome else { panic!("{outcome:?}") };
        table.id
    };
    let settings = || vec![TableChange::SetBucket(Default::default())];
    let bucket = create("audio", settings());
    let table = create("calls", field());
    let source = TableProvenance { table: bucket, point_in_time_ms: 0, is_restored: true };
    let commands = [
        ControlCommand::CopyTable { tenant, from: bucket, name: "copy".into(), draft: draft() },
        ControlCommand::SwapTables { tenant, tables: [table, bucket], draft: draft() },
        ControlCommand::CreateRestoredTable { tenant, name: "old".into(), changes: field(), source, draft: draft() },
        ControlCommand::ChangeTable { tenant, table: bucket, version: 1, changes: field(), draft: draft() },
        ControlCommand::ChangeTable { tenant, table, version: 1, changes: settings(), draft: draft() },
    ];
    for command in commands {
        assert!(matches!(fixture.apply(&command), ControlOutcome::Invalid(_)), "{command:?}");
    }
    assert!(fixture.machines[1].control().is_bucket(tenant, bucket));
}
