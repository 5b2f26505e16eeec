//! Tests of registers together with restarts, schema changes, erasure, restores and older feature versions.

mod categories;

use super::erasure::{Erased, ErasureChange};
use super::register::{self, PROBE_TENANT, REQUEST, restriction_id};
use super::retention::RetentionChange;
use super::source::Source;
use super::table::TableChange;
use super::user_tests::Plane;
use super::{Control, ControlCommand, ControlOutcome, strict};
use crate::compat::Edition;
use crate::draft::AuditDraft;
use crate::keys;
use crate::tests::{account, cluster};
use crate::view::View;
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
struct Acme {
    plane: Plane,
    edition: Edition,
}

fn system() -> AuditDraft {
    AuditDraft::new(audit::Action::RegisterPut)
}

fn by(login: &str) -> AuditDraft {
    AuditDraft { user: Some(login.into()), session: Some(SessionId::new([1; 16])), ..system() }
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

fn category(control: &Control, table: &str, field: &str) -> String {
    let table = control.tenants[&ACME].table(table).unwrap();
    control.category(ACME, table.id, table.field(field).unwrap().id).to_owned()
}

#[track_caller]
fn assert_invalid(outcome: ControlOutcome, reason: &str) {
    assert!(matches!(&outcome, ControlOutcome::Invalid(why) if why.contains(reason)), "{outcome:?}");
}

impl Acme {
    fn new(edition: Edition) -> Self {
        let mut acme = Self { plane: Plane::new(), edition };
        acme.run(create_tenant("acme", system()));
        acme.hire("pia", TenantId::PLATFORM, Role::PlatformAdmin);
        acme.hire("ada", ACME, Role::TenantAdmin);
        acme.hire("bea", ACME, Role::TenantAdmin);
        let fields = Vec::from(["number", "card"].map(|name| (name.to_owned(), FieldKind::Text, MergeRule::Lww)));
        acme.run(ControlCommand::CreateTable { tenant: ACME, name: "calls".into(), fields, draft: system() });
        acme
    }

    fn hire(&mut self, login: &str, tenant: TenantId, role: Role) {
        let account = Account { id: UserId::new(0), login: Login::parse(login).unwrap(), tenant, ..account(&[role]) };
        let outcome = self.run(ControlCommand::CreateUser { account, draft: system() });
        assert!(matches!(outcome, ControlOutcome::User(_)), "{outcome:?}");
    }

    fn control(&self) -> Arc<Control> {
        self.plane.machine.control()
    }

    fn run(&mut self, command: ControlCommand) -> ControlOutcome {
        self.plane.run(self.edition, NOW_MS, &command)
    }

    fn change(&mut self, changes: Vec<RegisterChange>) -> ControlOutcome {
        self.run(ControlCommand::Register { tenant: ACME, changes, draft: system() })
    }

    #[track_caller]
    fn store(&mut self, changes: Vec<RegisterChange>) {
        assert_eq!(self.change(changes), ControlOutcome::Noted);
    }

    fn calls(&self) -> TableId {
        self.control().tenants[&ACME].tables[0].id
    }

    /// Copies `calls`, and returns the id of the copy.
    fn copy(&mut self) -> TableId {
        let copy = ControlCommand::CopyTable { tenant: ACME, from: self.calls(), name: "copy".into(), draft: system() };
        let ControlOutcome::Table(table) = self.run(copy) else { panic!("the table is not copied") };
        self.run(ControlCommand::FinishCopy { tenant: ACME, table: table.id, draft: system() });
        table.id
    }

    fn entries(&self) -> Vec<RegisterEntry> {
        self.control().register(ACME).entries().map(|entry| RegisterEntry::clone(entry)).collect()
    }

    /// Returns the number of rows of registers and of the probes' tenant.
    fn rows(&self) -> usize {
        let space = self.plane.machine.read_space();
        let rows = space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        rows.iter().filter(|(key, _)| b"Ri".contains(&key[0])).count()
    }
}

#[test]
fn registers_and_the_tenant_of_the_probes_are_read_back_from_their_rows() {
    let mut acme = Acme::new(Edition::NEWEST);
    let policy = content(kind::POLICY, "conduct", &[]).key();
    acme.store(vec![
        put(kind::DEVICE, "d", &[("user", "ada")]),
        attest("patches", 5),
        put(kind::POLICY, "conduct", &[]),
    ]);
    acme.store(vec![RegisterChange::Acknowledge(policy.clone(), 1, UserId::new(2)), RegisterChange::Close(policy)]);
    acme.run(ControlCommand::CreateProbeTenant { draft: system() });
    let before = acme.entries();
    let facts = |entry: &RegisterEntry| (entry.evidence.len(), entry.acknowledged.len(), entry.closed_ms);
    assert_eq!(before.iter().map(facts).collect::<Vec<_>>(), [(1, 0, None), (0, 1, Some(NOW_MS))]);
    acme.plane.machine.reload().unwrap();
    assert_eq!(acme.entries(), before);
    let control = acme.control();
    assert_eq!(control.probe_tenant, Some(control.tenant(PROBE_TENANT).unwrap().id));
}

#[test]
fn one_refused_change_refuses_all() {
    let mut acme = Acme::new(Edition::NEWEST);
    assert_invalid(acme.change(vec![put(kind::POLICY, "conduct", &[]), attest("patches", 5)]), "no such open entry");
    assert_eq!((acme.entries().len(), acme.rows()), (0, 0));
}

#[test]
fn a_full_register_takes_changes_of_its_entries_and_no_new_ones() {
    let acme = Acme::new(Edition::NEWEST);
    let mut control = Control::clone(&acme.control());
    let mut view = View::new(acme.plane.machine.read_space());
    for number in 1..ENTRIES_MAX {
        let content = content(kind::DEVICE, &number.to_string(), &[]);
        control.insert_entry(ACME, RegisterEntry { content, ..RegisterEntry::default() });
    }
    let mut change = |ids: &[&str]| {
        let changes = ids.iter().map(|id| put(kind::DEVICE, id, &[("user", "ada")])).collect();
        register::change(&mut control, &mut view, &cluster(), (ACME, changes), (Default::default(), NOW_MS))
    };
    assert_invalid(change(&["a", "b"]), "at most 50000 entries");
    assert_eq!(change(&["a"]), ControlOutcome::Noted);
    assert_invalid(change(&["b"]), "at most 50000 entries");
    assert_eq!(change(&["1"]), ControlOutcome::Noted);
}

#[test]
fn each_topic_keeps_its_latest_evidence_once_and_in_order() {
    let mut acme = Acme::new(Edition::NEWEST);
    let last = EVIDENCE_PER_TOPIC_MAX as u64 + 2;
    acme.store(vec![put(kind::DEVICE, "d", &[]), attest("encryption", 0)]);
    acme.store((1..=last).rev().chain([last]).map(|dated_ms| attest("patches", dated_ms)).collect());
    let dates: Vec<u64> = acme.entries()[0].evidence.iter().map(|evidence| evidence.dated_ms).collect();
    assert_eq!(dates, [0].into_iter().chain(3..=last).collect::<Vec<u64>>());
}

#[test]
fn the_erasure_of_a_tenant_deletes_its_register() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.store(vec![agreement()]);
    let erase = |change| ControlCommand::Erase { change, draft: system() };
    assert_eq!(acme.run(erase(ErasureChange::Tenant(ACME))), ControlOutcome::Erasure(1));
    assert_eq!((acme.change(vec![put(kind::DEVICE, "d", &[])]), acme.rows()), (ControlOutcome::Missing, 1));
    acme.run(erase(ErasureChange::Values(1, Vec::new(), true)));
    for region in &cluster().regions {
        acme.run(erase(ErasureChange::Erased(1, region.id, Erased::default())));
    }
    assert_eq!((acme.entries().len(), acme.rows()), (0, 0));
}

#[test]
fn a_restore_keeps_later_restrictions_safeguards_instructions_and_strict_mode() {
    let mut acme = Acme::new(Edition::NEWEST);
    let mut restored = Control::clone(&acme.control());
    let calls = acme.calls();
    let copy = acme.copy();
    let restrict = |table, key| put(kind::RESTRICTION, &restriction_id(table, key), &[("request", "t-1")]);
    acme.store(vec![restrict(calls, "k"), restrict(copy, "a/b"), put(REQUEST, "t-1", &[]), agreement()]);
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[]), put(kind::DEVICE, "d", &[])]);
    acme.run(ControlCommand::Strict { tenant: ACME, change: StrictChange::Enable, draft: system() });

    let latest = acme.control();
    let mut view = View::new(acme.plane.machine.read_space());
    strict::carry(&mut restored, &mut view, &latest);
    register::carry(&mut restored, &mut view, &latest);
    assert_eq!(["k", "a/b", "l"].map(|key| restored.is_restricted(ACME, calls, key)), [true, true, false]);
    assert!(restored.is_strict(ACME));
    let kinds: Vec<&str> = restored.register(ACME).entries().map(|entry| entry.content.kind.as_str()).collect();
    assert_eq!(kinds, ["agreement", "request", "restriction", "restriction", "safeguard"]);
}

#[test]
fn nobody_takes_the_name_of_the_probes_tenant() {
    let mut acme = Acme::new(Edition::NEWEST);
    assert_invalid(acme.run(create_tenant(PROBE_TENANT, by("pia"))), "reserved");
    assert!(acme.control().tenant(PROBE_TENANT).is_none());
}

#[test]
fn retiring_a_field_does_not_release_its_values_in_the_audit_log() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.hire("ivy", ACME, Role::Auditor);
    acme.store(vec![agreement(), put(kind::APPLICATION, "ivy", &[("purpose", "security")])]);
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")])]);
    let grants =
        |control: &Control| control.effective_account(control.user("ivy").unwrap().id, NOW_MS).unwrap().grants.clone();
    let before = grants(&acme.control());
    let changes = vec![TableChange::RetireField("card".into())];
    let retire =
        ControlCommand::ChangeTable { tenant: ACME, table: acme.calls(), version: 1, changes, draft: system() };
    assert!(matches!(acme.run(retire), ControlOutcome::Table(_)));
    assert_eq!(grants(&acme.control()), before);
    assert_eq!(acme.control().instructs_security(ACME, NOW_MS), (true, false));
}

#[test]
fn under_change_control_a_swap_and_the_end_of_a_restriction_wait_and_name_no_key() {
    let mut acme = Acme::new(Edition::NEWEST);
    let tables = [acme.calls(), acme.copy()];
    let restrictions =
        ["k", "l"].map(|key| content(kind::RESTRICTION, &restriction_id(tables[0], key), &[("request", "t-1")]));
    acme.store(restrictions.iter().cloned().map(RegisterChange::Put).collect());
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[])]);
    let swapped = acme.run(ControlCommand::SwapTables { tenant: ACME, tables, draft: by("ada") });
    assert!(matches!(swapped, ControlOutcome::Proposed(_)), "{swapped:?}");
    let changes = restrictions.iter().map(|one| RegisterChange::Close(one.key())).collect();
    let lifted = acme.run(ControlCommand::Register { tenant: ACME, changes, draft: by("ada") });
    let ControlOutcome::Proposed(proposal) = lifted else { panic!("expected a proposal: {lifted:?}") };
    assert_eq!(proposal.effects, ["lift the restrictions of the request t-1"]);
}

#[test]
fn the_approvers_of_a_tenant_do_not_decide_on_the_platform_s_changes_of_retention() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.store(vec![put(kind::SAFEGUARD, safeguard::CHANGES, &[])]);
    let period = RetentionChange::Table(ACME, acme.calls(), Some(DAY_MS));
    let mut retain = |changes| acme.run(ControlCommand::Retain { changes, draft: by("pia") });
    let both = retain(vec![period.clone(), RetentionChange::Hold(ACME, None)]);
    assert!(matches!(&both, ControlOutcome::Forbidden(why) if why.contains("separately")), "{both:?}");
    assert!(matches!(retain(vec![period]), ControlOutcome::Proposed(proposal) if proposal.tenant == ACME));
}

#[test]
fn a_copy_has_the_categories_of_its_source_and_not_those_of_an_earlier_table() {
    let inherited = |source: &[(&str, &str)]| {
        let mut acme = Acme::new(Edition::NEWEST);
        acme.store(vec![put(kind::CATEGORIES, "copy", &[("*", "stale")])]);
        if !source.is_empty() {
            acme.store(vec![put(kind::CATEGORIES, "calls", source)]);
        }
        acme.copy();
        acme.plane.machine.reload().unwrap();
        ["number", "card"].map(|field| category(&acme.control(), "copy", field))
    };
    assert_eq!(inherited(&[("*", "traffic"), ("card", "payment")]), ["traffic", "payment"]);
    assert_eq!(inherited(&[]), ["unclassified"; 2]);
}

#[test]
fn a_restored_table_has_the_categories_of_the_fields_that_its_source_still_has() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "traffic"), ("card", "payment")])]);
    let fields = ["number", "card", "pan"];
    let changes = fields.map(|name| TableChange::AddField(name.into(), FieldKind::Text, MergeRule::Lww)).into();
    let source = Source { table: acme.calls(), moment_ms: 1, is_restored: true };
    acme.run(ControlCommand::MakeRestored { tenant: ACME, name: "before".into(), changes, source, draft: system() });
    let control = acme.control();
    assert_eq!(fields.map(|field| category(&control, "before", field)), ["traffic", "payment", "unclassified"]);
}

#[test]
fn a_refusal_names_missing_categories_if_they_are_its_cause() {
    let mut acme = Acme::new(Edition::NEWEST);
    acme.hire("rea", ACME, Role::Reader);
    acme.store(vec![agreement(), put(kind::APPLICATION, "rea", &[("purpose", "security")])]);
    let reason = |control: &Control| {
        let account = control.user("rea").unwrap();
        let table = &control.tenants[&ACME].tables[0];
        control.why_not_instructed(account, Action::RecordRead, table, NOW_MS).unwrap()
    };
    assert!(reason(&acme.control()).contains("registers put categories calls"));
    acme.store(vec![put(kind::CATEGORIES, "calls", &[("*", "payment")])]);
    assert!(reason(&acme.control()).contains("may not use"));
}
