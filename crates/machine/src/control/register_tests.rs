//! Tests of registers together with restarts, schema changes, erasure, restores and older feature versions.

mod categories;

use super::erasure::{ErasureChange, RegionErasureReport};
use super::lineage::TableProvenance;
use super::register::{self, PROBE_TENANT, REQUEST_KIND, restriction_id};
use super::retention::RetentionChange;
use super::table::TableChange;
use super::user_tests::ControlFixture;
use super::{ControlCommand, ControlOutcome, ControlState, strict};
use crate::compat::FeatureVersion;
use crate::draft::AuditDraft;
use crate::keys;
use crate::tests::{account, cluster};
use crate::view::StateView;
use consensus::StateMachine as _;
use identity::strict::StrictChange;
use identity::{Account, Action, Login, Role};
use model::duration::DAY_MS;
use model::register::{
    ENTRIES_MAX, EVIDENCE_PER_TOPIC_MAX, EntryContent, Evidence, RegisterChange, RegisterEntry, kind, safeguard,
};
use model::{FieldKind, MergeRule, RegionId, SessionId, TableId, TenantId, UserId};
use std::ops::Bound;
use std::sync::Arc;

const ACME: TenantId = TenantId::new(1);
const NOW_MS: u64 = 1_000;

/// A cluster with the platform's administrator pia. Its tenant `acme` has the administrators ada and bea, and the table
/// `calls` with the fields `number` and `card`.
struct AcmeFixture {
    control_fixture: ControlFixture,
    feature_version: FeatureVersion,
}

fn system_draft() -> AuditDraft {
    AuditDraft::new(audit::Action::RegisterPut)
}

fn draft_by(login: &str) -> AuditDraft {
    AuditDraft { user: Some(login.into()), session: Some(SessionId::new([1; 16])), ..system_draft() }
}

fn content(kind: &str, id: &str, fields: &[(&str, &str)]) -> EntryContent {
    let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    EntryContent { kind: kind.into(), id: id.into(), fields, ..EntryContent::default() }
}

fn put(kind: &str, id: &str, fields: &[(&str, &str)]) -> RegisterChange {
    RegisterChange::Put(content(kind, id, fields))
}

fn agreement() -> RegisterChange {
    let fields = [("regions", "eu"), ("purposes", "security"), ("categories", "traffic")];
    put(kind::AGREEMENT, kind::AGREEMENT_ID, &fields)
}

fn attest(topic: &str, dated_ms: u64) -> RegisterChange {
    let evidence = Evidence { topic: topic.into(), dated_ms, ..Evidence::default() };
    RegisterChange::Attest((kind::DEVICE.into(), "d".into()), evidence)
}

fn create_tenant(name: &str, draft: AuditDraft) -> ControlCommand {
    let allowed_regions = vec![RegionId::new(1)];
    ControlCommand::CreateTenant { name: name.into(), allowed_regions, continuity_class: 0, draft }
}

fn category(control: &ControlState, table: &str, field: &str) -> String {
    let table = control.tenants[&ACME].table(table).unwrap();
    control.category(ACME, table.id, table.field(field).unwrap().id).to_owned()
}

#[track_caller]
fn assert_invalid(outcome: ControlOutcome, reason: &str) {
    assert!(matches!(&outcome, ControlOutcome::Invalid(message) if message.contains(reason)), "{outcome:?}");
}

impl AcmeFixture {
    fn new(feature_version: FeatureVersion) -> Self {
        let mut acme = Self { control_fixture: ControlFixture::new(), feature_version };
        acme.run(create_tenant("acme", system_draft()));
        acme.create_user("pia", TenantId::PLATFORM, Role::PlatformAdmin);
        acme.create_user("ada", ACME, Role::TenantAdmin);
        acme.create_user("bea", ACME, Role::TenantAdmin);
        let fields = Vec::from(["number", "card"].map(|name| (name.to_owned(), FieldKind::Text, MergeRule::Lww)));
        acme.run(ControlCommand::CreateTable { tenant: ACME, name: "calls".into(), fields, draft: system_draft() });
        acme
    }

    fn create_user(&mut self, login: &str, tenant: TenantId, role: Role) {
        let account = Account { id: UserId::new(0), login: Login::parse(login).unwrap(), tenant, ..account(&[role]) };
        let outcome = self.run(ControlCommand::CreateUser { account, draft: system_draft() });
        assert!(matches!(outcome, ControlOutcome::User(_)), "{outcome:?}");
    }

    fn control(&self) -> Arc<ControlState> {
        self.control_fixture.machine.control()
    }

    fn run(&mut self, command: ControlCommand) -> ControlOutcome {
        self.control_fixture.run(self.feature_version, NOW_MS, &command)
    }

    fn try_change(&mut self, changes: Vec<RegisterChange>) -> ControlOutcome {
        self.run(ControlCommand::Register { tenant: ACME, changes, draft: system_draft() })
    }

    #[track_caller]
    fn store(&mut self, changes: Vec<RegisterChange>) {
        assert_eq!(self.try_change(changes), ControlOutcome::Done);
    }

    fn calls_table(&self) -> TableId {
        self.control().tenants[&ACME].tables[0].id
    }

    /// Copies the table `calls`, and returns the id of the copy.
    fn copy_calls_table(&mut self) -> TableId {
        let copy = ControlCommand::CopyTable {
            tenant: ACME,
            from: self.calls_table(),
            name: "copy".into(),
            draft: system_draft(),
        };
        let ControlOutcome::Table(table) = self.run(copy) else { panic!("the table is not copied") };
        self.run(ControlCommand::FinishCopy { tenant: ACME, table: table.id, draft: system_draft() });
        table.id
    }

    fn entries(&self) -> Vec<RegisterEntry> {
        self.control().register(ACME).entries().map(|entry| RegisterEntry::clone(entry)).collect()
    }

    /// Returns the number of rows of registers and of the probes' tenant.
    fn row_count(&self) -> usize {
        let state_store = self.control_fixture.machine.read_store();
        let rows = state_store.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        rows.iter().filter(|(key, _)| b"Ri".contains(&key[0])).count()
    }
}

#[test]
fn compliance_registers_survive_state_machine_reload() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    let policy = content(kind::POLICY, "conduct", &[]).key();
    acme.store(vec![
        put(kind::DEVICE, "d", &[("user", "ada")]),
        attest("patches", 5),
        put(kind::POLICY, "conduct", &[]),
    ]);
    acme.store(vec![RegisterChange::Acknowledge(policy.clone(), 1, UserId::new(2)), RegisterChange::Close(policy)]);
    acme.run(ControlCommand::CreateProbeTenant { draft: system_draft() });
    let before = acme.entries();
    let facts = |entry: &RegisterEntry| (entry.evidence.len(), entry.acknowledged.len(), entry.closed_ms);
    assert_eq!(before.iter().map(facts).collect::<Vec<_>>(), [(1, 0, None), (0, 1, Some(NOW_MS))]);
    acme.control_fixture.machine.reload().unwrap();
    assert_eq!(acme.entries(), before);
    let control = acme.control();
    assert_eq!(control.probe_tenant, Some(control.tenant(PROBE_TENANT).unwrap().id));
}

#[test]
fn compliance_register_updates_are_atomic() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    assert_invalid(
        acme.try_change(vec![put(kind::POLICY, "conduct", &[]), attest("patches", 5)]),
        "no such open entry",
    );
    assert_eq!((acme.entries().len(), acme.row_count()), (0, 0));
}

#[test]
fn full_compliance_register_accepts_updates_but_not_new_entries() {
    let acme = AcmeFixture::new(FeatureVersion::NEWEST);
    let mut control = ControlState::clone(&acme.control());
    let mut view = StateView::new(acme.control_fixture.machine.read_store());
    for number in 1..ENTRIES_MAX {
        let content = content(kind::DEVICE, &number.to_string(), &[]);
        control.insert_entry(ACME, RegisterEntry { content, ..RegisterEntry::default() });
    }
    let mut change = |ids: &[&str]| {
        let changes = ids.iter().map(|id| put(kind::DEVICE, id, &[("user", "ada")])).collect();
        register::apply_changes(&mut control, &mut view, &cluster(), (ACME, changes), (Default::default(), NOW_MS))
    };
    assert_invalid(change(&["a", "b"]), "at most 50000 entries");
    assert_eq!(change(&["a"]), ControlOutcome::Done);
    assert_invalid(change(&["b"]), "at most 50000 entries");
    assert_eq!(change(&["1"]), ControlOutcome::Done);
}

#[test]
fn register_entry_drops_oldest_evidence_beyond_limit() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    let last = EVIDENCE_PER_TOPIC_MAX as u64 + 2;
    acme.store(vec![put(kind::DEVICE, "d", &[]), attest("encryption", 0)]);
    acme.store((1..=last).rev().chain([last]).map(|dated_ms| attest("patches", dated_ms)).collect());
    let dates: Vec<u64> = acme.entries()[0].evidence.iter().map(|evidence| evidence.dated_ms).collect();
    assert_eq!(dates, [0].into_iter().chain(3..=last).collect::<Vec<u64>>());
}

#[test]
fn tenant_erasure_deletes_its_compliance_register_entries() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.store(vec![agreement()]);
    let erase = |change| ControlCommand::Erase { change, draft: system_draft() };
    assert_eq!(acme.run(erase(ErasureChange::Tenant(ACME))), ControlOutcome::Erasure(1));
    assert_eq!((acme.try_change(vec![put(kind::DEVICE, "d", &[])]), acme.row_count()), (ControlOutcome::Missing, 1));
    acme.run(erase(ErasureChange::AuditValuesRemoved(1, Vec::new(), true)));
    for region in &cluster().regions {
        acme.run(erase(ErasureChange::Erased(1, region.id, RegionErasureReport::default())));
    }
    assert_eq!((acme.entries().len(), acme.row_count()), (0, 0));
}

#[test]
fn cluster_restore_keeps_record_restrictions_added_after_backup() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    let mut restored = ControlState::clone(&acme.control());
    let calls = acme.calls_table();
    let copy = acme.copy_calls_table();
    let restrict = |table, key| put(kind::RESTRICTION, &restriction_id(table, key), &[("request", "t-1")]);
    acme.store(vec![restrict(calls, "k"), restrict(copy, "a/b"), put(REQUEST_KIND, "t-1", &[]), agreement()]);
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[]), put(kind::DEVICE, "d", &[])]);
    acme.run(ControlCommand::Strict { tenant: ACME, change: StrictChange::Enable, draft: system_draft() });

    let latest = acme.control();
    let mut view = StateView::new(acme.control_fixture.machine.read_store());
    strict::carry_over(&mut restored, &mut view, &latest);
    register::carry_over(&mut restored, &mut view, &latest);
    assert_eq!(["k", "a/b", "l"].map(|key| restored.is_restricted(ACME, calls, key)), [true, true, false]);
    assert!(restored.is_strict(ACME));
    let kinds: Vec<&str> = restored.register(ACME).entries().map(|entry| entry.content.kind.as_str()).collect();
    assert_eq!(kinds, ["agreement", "request", "restriction", "restriction", "safeguard"]);
}

#[test]
fn probe_tenant_name_is_reserved() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    assert_invalid(acme.run(create_tenant(PROBE_TENANT, draft_by("pia"))), "reserved");
    assert!(acme.control().tenant(PROBE_TENANT).is_none());
}

#[test]
fn retiring_field_does_not_widen_auditor_access() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.create_user("ivy", ACME, Role::Auditor);
    acme.store(vec![agreement(), put(kind::APPLICATION, "ivy", &[("purpose", "security")])]);
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")])]);
    let grants = |control: &ControlState| {
        control.effective_account(control.user("ivy").unwrap().id, NOW_MS).unwrap().grants.clone()
    };
    let before = grants(&acme.control());
    let changes = vec![TableChange::RetireField("card".into())];
    let retire = ControlCommand::ChangeTable {
        tenant: ACME,
        table: acme.calls_table(),
        version: 1,
        changes,
        draft: system_draft(),
    };
    assert!(matches!(acme.run(retire), ControlOutcome::Table(_)));
    assert_eq!(grants(&acme.control()), before);
    assert_eq!(acme.control().security_purpose_access(ACME, NOW_MS), (true, false));
}

#[test]
fn swapping_tables_or_lifting_processing_restrictions_needs_approval() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    let tables = [acme.calls_table(), acme.copy_calls_table()];
    let restrictions =
        ["k", "l"].map(|key| content(kind::RESTRICTION, &restriction_id(tables[0], key), &[("request", "t-1")]));
    acme.store(restrictions.iter().cloned().map(RegisterChange::Put).collect());
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[])]);
    let swapped = acme.run(ControlCommand::SwapTables { tenant: ACME, tables, draft: draft_by("ada") });
    assert!(matches!(swapped, ControlOutcome::Proposed(_)), "{swapped:?}");
    let changes = restrictions.iter().map(|restriction| RegisterChange::Close(restriction.key())).collect();
    let lifted = acme.run(ControlCommand::Register { tenant: ACME, changes, draft: draft_by("ada") });
    let ControlOutcome::Proposed(proposal) = lifted else { panic!("expected a proposal: {lifted:?}") };
    assert_eq!(proposal.effects, ["lift the restrictions of the request t-1"]);
}

#[test]
fn tenant_approvers_cannot_decide_platform_retention_changes() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[])]);
    let period = RetentionChange::Table(ACME, acme.calls_table(), Some(DAY_MS));
    let mut retain = |changes| acme.run(ControlCommand::ChangeRetention { changes, draft: draft_by("pia") });
    let mixed = retain(vec![period.clone(), RetentionChange::Hold(ACME, None)]);
    assert!(matches!(&mixed, ControlOutcome::Forbidden(message) if message.contains("separately")), "{mixed:?}");
    assert!(matches!(retain(vec![period]), ControlOutcome::Proposed(proposal) if proposal.tenant == ACME));
}

#[test]
fn copied_table_inherits_data_classification_of_source() {
    let inherited = |source: &[(&str, &str)]| {
        let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
        acme.store(vec![put(kind::CATEGORIES, "copy", &[("*", "stale")])]);
        if !source.is_empty() {
            acme.store(vec![put(kind::CATEGORIES, "calls", source)]);
        }
        acme.copy_calls_table();
        acme.control_fixture.machine.reload().unwrap();
        ["number", "card"].map(|field| category(&acme.control(), "copy", field))
    };
    assert_eq!(inherited(&[("*", "traffic"), ("card", "payment")]), ["traffic", "payment"]);
    assert_eq!(inherited(&[]), ["unclassified"; 2]);
}

#[test]
fn restored_table_inherits_classification_of_existing_fields() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")])]);
    let fields = ["number", "card", "pan"];
    let changes = fields.map(|name| TableChange::AddField(name.into(), FieldKind::Text, MergeRule::Lww)).into();
    let source = TableProvenance { table: acme.calls_table(), point_in_time_ms: 1, is_restored: true };
    acme.run(ControlCommand::CreateRestoredTable {
        tenant: ACME,
        name: "before".into(),
        changes,
        source,
        draft: system_draft(),
    });
    let control = acme.control();
    assert_eq!(fields.map(|field| category(&control, "before", field)), ["traffic", "payment", "unclassified"]);
}

#[test]
fn read_refusal_says_whether_data_is_unclassified_or_forbidden() {
    let mut acme = AcmeFixture::new(FeatureVersion::NEWEST);
    acme.create_user("rea", ACME, Role::Reader);
    acme.store(vec![agreement(), put(kind::APPLICATION, "rea", &[("purpose", "security")])]);
    let reason = |control: &ControlState| {
        let account = control.user("rea").unwrap();
        let table = &control.tenants[&ACME].tables[0];
        control.instruction_refusal(account, Action::RecordRead, table, NOW_MS).unwrap()
    };
    assert!(reason(&acme.control()).contains("registers put categories calls"));
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "payment")])]);
    assert!(reason(&acme.control()).contains("may not use"));
}
