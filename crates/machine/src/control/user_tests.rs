//! Tests of accounts with their profiles.

use super::access::AccessOrder;
use super::*;
use crate::draft::AuditDraft;
use crate::keys::KEYSPACES;
use crate::tests::{account, cluster};
use consensus::StateMachine as _;
use identity::access::{
    AccessPolicy, AccessRequest, Attestation, Group, GroupRole, Office, OfficeTerm, WorkflowAction, WorkflowStage,
};
use identity::profile::{CRITICAL_PASSWORD_MS_MAX, PASSWORD_HISTORY_MAX, PASSWORD_MS_MAX};
use identity::{Account, Grant, Profile, RecoveryCode, Role};
use model::entropy::Entropy;
use model::{GroupId, UserId};
use std::collections::BTreeMap;
use storage::{Engine as _, MemoryEngine};

pub(super) struct Fixed;
impl Entropy for Fixed {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

/// The control plane of one node.
pub(super) struct Plane {
    pub machine: ControlMachine,
    index: u64,
}

impl Plane {
    pub fn new() -> Self {
        let space = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
        let log_writer = AuditLogWriter::new(cluster(), "control", GroupId::CONTROL);
        Self { machine: ControlMachine::open(space, cluster(), log_writer).unwrap(), index: 0 }
    }

    /// Runs a command at the time `wall_ms` under a feature version. A version that leaders no longer propose is
    /// replayed.
    pub fn run(&mut self, edition: Edition, wall_ms: u64, command: &ControlCommand) -> ControlOutcome {
        self.index += 1;
        let entry = Entry { wall_ms, nonce: [0; 16], commands: vec![encode(command).into()], edition };
        let prepared = match edition < Edition::OLDEST_PEER {
            true => crate::log::evaluate::Prepared::commands(&entry),
            false => self.machine.prepare(self.index - 1, entry).unwrap(),
        };
        let committed = CommittedCommand { index: self.index, command: &prepared.entry, is_awaited: true };
        let answer = self.machine.apply(&[committed], &|_| Vec::new()).unwrap().remove(0);
        decode(&prepared.outcomes(&answer).unwrap()[0]).unwrap()
    }

    fn expires_ms(&self, login: &str) -> Option<u64> {
        let control = self.machine.control();
        control.password_expires_ms(control.user(login).unwrap())
    }
}

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

fn named(login: &str, roles: &[Role], password: &str) -> Account {
    let password = serde_json::from_str(&format!("\"{password}\"")).unwrap();
    Account { login: identity::Login::parse(login).unwrap(), password, epoch: 1, ..account(roles) }
}

fn create(login: &str, roles: &[Role]) -> ControlCommand {
    ControlCommand::CreateUser { account: named(login, roles, "one"), draft: draft() }
}

#[test]
fn passwords_of_the_first_release_count_from_the_upgrade() {
    let mut plane = Plane::new();
    plane.run(Edition::First, 1_000, &create("ann", &[Role::Auditor]));
    assert_eq!(plane.expires_ms("ann"), None, "the first release has no profiles");
    plane.run(Edition::NEWEST, 5_000, &ControlCommand::Audit(draft()));
    plane.run(Edition::NEWEST, 9_000, &create("bob", &[Role::PlatformAdmin]));
    for _ in 0..2 {
        assert_eq!(plane.expires_ms("ann"), Some(5_000 + PASSWORD_MS_MAX));
        assert_eq!(plane.expires_ms("bob"), Some(9_000 + CRITICAL_PASSWORD_MS_MAX));
        plane.machine.reload().unwrap();
    }
    let control = plane.machine.control();
    let must_change = |login: &str| {
        let user = control.user(login).unwrap().id;
        control.effective_account(user, 5_000 + PASSWORD_MS_MAX).unwrap().must_change
    };
    assert!(!must_change("ann"), "a service may log in with it");
    assert!(must_change("bob"));
}

#[test]
fn an_expired_password_must_be_changed_and_is_not_taken_again() {
    let mut plane = Plane::new();
    plane.run(Edition::NEWEST, 0, &create("ann", &[Role::Auditor]));
    let stands = |plane: &Plane, at_ms| {
        let control = plane.machine.control();
        control.effective_account(control.user("ann").unwrap().id, at_ms).unwrap().must_change
    };
    assert!(!stands(&plane, PASSWORD_MS_MAX - 1) && stands(&plane, PASSWORD_MS_MAX));
    for round in 1..=6_u32 {
        let next = Account { epoch: 1 + round, ..named("ann", &[Role::Auditor], &format!("p{round}")) };
        let changed = ControlCommand::UpdateUser { account: next, draft: draft() };
        let outcome = plane.run(Edition::NEWEST, PASSWORD_MS_MAX, &changed);
        assert!(matches!(outcome, ControlOutcome::User(_)), "{outcome:?}");
    }
    assert!(!stands(&plane, PASSWORD_MS_MAX));
    let control = plane.machine.control();
    let profile = control.profile(control.user("ann").unwrap().id);
    assert_eq!(
        (profile.password_history.len(), &profile.password_history[0]),
        (PASSWORD_HISTORY_MAX, &named("ann", &[], "p5").password)
    );
}

#[test]
fn of_two_changes_of_a_profile_at_once_one_takes_effect() {
    let mut plane = Plane::new();
    plane.run(Edition::NEWEST, 0, &create("ann", &[Role::Auditor]));
    let known = plane.machine.control().user("ann").unwrap().as_ref().clone();
    let version = plane.machine.control().profile(known.id).version + 1;
    let (_, recovery) = RecoveryCode::generate_set(&Fixed);
    let profile = Profile { version, recovery_codes: recovery, ..Profile::default() };
    let keep = |account: &Account, profile: &Profile| ControlCommand::KeepUser {
        account: account.clone(),
        profile: profile.clone(),
        draft: draft(),
    };
    let outcomes = [(); 2].map(|()| plane.run(Edition::NEWEST, 0, &keep(&known, &profile)));
    assert_eq!(outcomes, [ControlOutcome::User(known.id), ControlOutcome::Exists]);
    assert_eq!(plane.machine.control().users[&known.id].epoch, 1, "sessions stay valid");
    // Another second factor makes the codes void.
    let totp = Some(identity::totp::TotpSecret::generate(&Fixed));
    let changed = Account { totp, epoch: 2, ..known.clone() };
    plane.run(Edition::NEWEST, 0, &ControlCommand::UpdateUser { account: changed, draft: draft() });
    assert!(plane.machine.control().profile(known.id).recovery_codes.is_empty());
    let late = keep(&known, &Profile { version: version + 2, ..profile });
    assert_eq!(plane.run(Edition::NEWEST, 0, &late), ControlOutcome::Exists, "the account has changed");
}

/// Returns a policy with one approver, and the automatic group `clerks`.
fn concept(owner: UserId) -> AccessPolicy {
    let roles = vec![GroupRole {
        name: "clerk".into(),
        grant: Grant::unrestricted(Role::Agent),
        actions: Some([identity::Action::RecordRead].into()),
    }];
    let group =
        Group { owner, roles, purposes: Default::default(), days_max: 30, is_automatic: true, emergency_hours: 0 };
    AccessPolicy {
        version: 1,
        groups: BTreeMap::from([("clerks".into(), group)]),
        offices: BTreeMap::from([(Office::Cio, vec![OfficeTerm { holder: owner, from_ms: 0, until_ms: None }])]),
        required_attestations: ["identity".to_owned()].into(),
        ..AccessPolicy::default()
    }
}

// Invariant (sessions): Sessions end with the grant.
#[test]
fn a_person_has_the_roles_of_a_group_while_access_lasts_and_sessions_end_with_it() {
    let mut plane = Plane::new();
    plane.run(Edition::NEWEST, 0, &create("olga", &[Role::Auditor]));
    plane.run(Edition::NEWEST, 0, &create("ann", &[]));
    let control = plane.machine.control();
    let olga = control.user("olga").unwrap().id;
    let ann = Account::clone(control.user("ann").unwrap());
    let tenant = ann.tenant;
    let set = ControlCommand::SetConcept { tenant, concept: concept(olga), draft: draft() };
    assert_eq!(plane.run(Edition::NEWEST, 0, &set), ControlOutcome::Noted);
    assert_eq!(plane.run(Edition::NEWEST, 0, &set), ControlOutcome::Exists, "stale policy version");
    let attested =
        BTreeMap::from([("identity".into(), Attestation { evidence: "passport".into(), until_ms: Some(500) })]);
    let profile = Profile { version: 1, attestations: attested, ..Profile::default() };
    plane.run(Edition::NEWEST, 0, &ControlCommand::KeepUser { account: ann.clone(), profile, draft: draft() });

    let request =
        AccessRequest { group: "clerks".into(), purpose: "help".into(), why: "I join".into(), until_ms: 1_000 };
    let order = AccessOrder {
        tenant,
        id: None,
        request: Some(request),
        act: WorkflowAction::Request,
        by: ann.id,
        is_manager: false,
        seen: None,
        why: None,
    };
    let run = |plane: &mut Plane, at_ms, order: &AccessOrder| {
        plane.run(Edition::NEWEST, at_ms, &ControlCommand::Access { order: order.clone(), draft: draft() })
    };
    for id in [1, 2] {
        let ControlOutcome::Access(access) = run(&mut plane, 10, &order) else { panic!("expected a grant") };
        assert_eq!((access.id, access.stage), (id, WorkflowStage::Granted(10)));
    }
    for _ in 0..2 {
        let stands = |at_ms| {
            let account = plane.machine.control().effective_account(ann.id, at_ms).unwrap();
            (account.epoch - ann.epoch, account.grants.clone())
        };
        let narrowed =
            Grant { actions: Some([identity::Action::RecordRead].into()), ..Grant::unrestricted(Role::Agent) };
        assert_eq!(stands(5), (0, vec![]));
        assert_eq!(stands(10), (0, vec![narrowed]));
        assert_eq!(stands(500), (0, vec![]), "the role is withheld once the attestation expires");
        assert_eq!(stands(1_000), (2, vec![]), "earlier sessions have ended");
        plane.machine.reload().unwrap();
    }
    let revoke = AccessOrder { id: Some(1), request: None, act: WorkflowAction::Revoke, by: olga, ..order };
    assert!(matches!(run(&mut plane, 20, &revoke), ControlOutcome::Access(_)));
    assert!(matches!(run(&mut plane, 20, &revoke), ControlOutcome::Invalid(_)));
    assert_eq!(plane.machine.control().effective_account(ann.id, 20).unwrap().epoch, ann.epoch + 1);
    let elsewhere = AccessOrder { tenant: TenantId::new(9), ..revoke };
    assert_eq!(run(&mut plane, 20, &elsewhere), ControlOutcome::Missing);
}

/// Creates ann, olga, and olga's group of [`clerks_policy`] without required attestations. Returns a builder of ann's
/// requests for it.
fn clerks(plane: &mut Plane, change: fn(&mut Group)) -> impl Fn(u64) -> AccessOrder + use<> {
    let name = "acme".to_owned();
    let allowed_regions = vec![RegionId::new(1)];
    let acme = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
    let ControlOutcome::Tenant(Tenant { id: tenant, .. }) = plane.run(Edition::NEWEST, 0, &acme) else { panic!() };
    let [olga, by] = ["olga", "ann"].map(|login| {
        let account = Account { tenant, ..named(login, &[], "one") };
        plane.run(Edition::NEWEST, 0, &ControlCommand::CreateUser { account, draft: draft() });
        plane.machine.control().user(login).unwrap().id
    });
    let mut concept = AccessPolicy { required_attestations: [].into(), ..concept(olga) };
    change(concept.groups.get_mut("clerks").unwrap());
    plane.run(Edition::NEWEST, 0, &ControlCommand::SetConcept { tenant, concept, draft: draft() });
    move |until_ms| {
        let request = Some(AccessRequest { group: "clerks".into(), purpose: "p".into(), why: "w".into(), until_ms });
        AccessOrder {
            tenant,
            id: None,
            request,
            act: WorkflowAction::Request,
            by,
            is_manager: false,
            seen: None,
            why: None,
        }
    }
}

impl Plane {
    fn order(&mut self, at_ms: u64, order: AccessOrder) -> Option<u64> {
        match self.run(Edition::NEWEST, at_ms, &ControlCommand::Access { order, draft: draft() }) {
            ControlOutcome::Access(access) => Some(access.id),
            _ => None,
        }
    }

    /// Purges the grants of acme, and returns those that are left after a restart.
    fn purge(&mut self, at_ms: u64) -> Vec<u64> {
        let tenant = self.machine.control().tenant("acme").unwrap().id;
        self.run(Edition::NEWEST, at_ms, &ControlCommand::PurgeAccesses { tenant, draft: draft() });
        self.machine.reload().unwrap();
        self.machine.control().access.accesses.keys().copied().collect()
    }
}

// Invariant (sessions): Purging an ended grant ends no session, and revives none.
#[test]
fn ended_accesses_are_purged_and_the_epoch_stays() {
    let mut plane = Plane::new();
    let request = clerks(&mut plane, |group| group.emergency_hours = 1);
    let ann = request(0).by;
    let tenant = request(0).tenant;
    plane.order(10, request(1_000));
    plane.order(10, AccessOrder { act: WorkflowAction::Take, ..request(1_000) });
    plane.order(10, request(2_000));
    plane.order(10, request(1_000));
    plane.order(10, AccessOrder { act: WorkflowAction::Draft, ..request(1_000) });
    plane.order(10, AccessOrder { act: WorkflowAction::Draft, ..request(1_000) });
    let epoch = |plane: &Plane| plane.machine.control().effective_account(ann, 9 * ended::KEPT_MS).unwrap().epoch;
    assert_eq!((plane.purge(ended::KEPT_MS + 999).len(), epoch(&plane)), (6, 5));
    assert_eq!((plane.purge(ended::KEPT_MS + 1_000), epoch(&plane)), (vec![2, 3, 4, 6], 5));

    let now_ms = ended::KEPT_MS + 2_000;
    for (reason, left) in [(Some("a file".to_owned()), vec![2, 3, 4, 6]), (None, vec![2, 4, 6])] {
        let changes = vec![retention::RetentionChange::Hold(tenant, reason)];
        plane.run(Edition::NEWEST, now_ms, &ControlCommand::Retain { changes, draft: draft() });
        assert_eq!((plane.purge(now_ms), epoch(&plane)), (left, 5));
    }
    // The emergency waits for its review. The latest grant and the highest number have successors now.
    assert_eq!(plane.order(now_ms, request(now_ms + 1_000)), Some(7));
    assert_eq!((plane.purge(now_ms), epoch(&plane)), (vec![2, 7], 6));
}

#[test]
fn the_latest_grant_of_each_administrator_stays_until_that_person_is_disabled() {
    let mut plane = Plane::new();
    let request = clerks(&mut plane, |group| group.roles[0].grant = Grant::unrestricted(Role::TenantAdmin));
    let olga = plane.machine.control().user("olga").unwrap().id;
    for order in [request(1_000), request(1_000), AccessOrder { by: olga, ..request(1_000) }] {
        plane.order(10, order);
    }
    let now_ms = 2 * ended::KEPT_MS;
    assert_eq!(plane.purge(now_ms), [2, 3]);
    let ann = Account::clone(plane.machine.control().user("ann").unwrap());
    let account = Account { disabled: true, epoch: ann.epoch + 1, ..ann };
    plane.run(Edition::NEWEST, now_ms, &ControlCommand::UpdateUser { account, draft: draft() });
    assert_eq!(plane.purge(now_ms), [3]);
}

#[test]
fn lapsed_requests_leave_room_for_new_ones() {
    let mut plane = Plane::new();
    let request = clerks(&mut plane, |group| group.is_automatic = false);
    assert_eq!((0..20).filter_map(|_| plane.order(10, request(1_000))).count(), access::WAITING_MAX);
    assert!(plane.order(1_000, request(2_000)).is_some());
}

#[test]
fn a_critical_role_of_a_group_shortens_the_life_of_a_password() {
    const LIFE_MS: u64 = identity::profile::CRITICAL_PASSWORD_MS_MAX;
    let mut plane = Plane::new();
    plane.run(Edition::NEWEST, 0, &create("ann", &[]));
    let mut control = super::state::Control::clone(&plane.machine.control());
    let ann = Account::clone(control.user("ann").unwrap());
    assert!(!control.effective_account(ann.id, LIFE_MS).unwrap().must_change);
    let mut concept = concept(ann.id);
    concept.required_attestations.clear();
    concept.groups.get_mut("clerks").unwrap().roles[0].grant = Grant::unrestricted(Role::TenantAdmin);
    control.access.concepts.insert(ann.tenant, concept.into());
    let request =
        AccessRequest { group: "clerks".into(), purpose: "help".into(), why: "I join".into(), until_ms: u64::MAX };
    let mut access = identity::access::AccessGrant::new(1, ann.tenant, ann.id, request);
    access.stage = WorkflowStage::Granted(0);
    control.access.insert(access);
    assert!(control.effective_account(ann.id, LIFE_MS).unwrap().must_change);
}
