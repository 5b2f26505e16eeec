//! Tests of accounts with their profiles.

use super::access::AccessCommand;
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

pub(super) struct FixedEntropy;
impl Entropy for FixedEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

/// The control plane of one node.
pub(super) struct ControlFixture {
    pub machine: ControlMachine,
    index: u64,
}

impl ControlFixture {
    pub fn new() -> Self {
        let state_store = MemoryEngine::new().state_store("control", &KEYSPACES).unwrap();
        let log_writer = AuditLogWriter::new(cluster(), "control", GroupId::CONTROL);
        Self { machine: ControlMachine::open(state_store, cluster(), log_writer).unwrap(), index: 0 }
    }

    /// Runs a command at the time `wall_ms` under a feature version. A version that leaders no longer propose is
    /// replayed.
    pub fn run(&mut self, feature_version: FeatureVersion, wall_ms: u64, command: &ControlCommand) -> ControlOutcome {
        self.index += 1;
        let entry = CommandEntry { wall_ms, nonce: [0; 16], commands: vec![encode(command).into()], feature_version };
        let prepared = match feature_version < FeatureVersion::OLDEST_PEER {
            true => crate::log::evaluate::PreparedEntry::from_commands(&entry),
            false => self.machine.prepare(self.index - 1, entry).unwrap(),
        };
        let committed = CommittedCommand { index: self.index, command: &prepared.entry, is_awaited: true };
        let response = self.machine.apply(&[committed], &|_| Vec::new()).unwrap().remove(0);
        decode(&prepared.into_outcomes(&response).unwrap()[0]).unwrap()
    }

    fn password_expires_ms(&self, login: &str) -> Option<u64> {
        let control = self.machine.control();
        control.password_expires_ms(control.user(login).unwrap())
    }
}

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

fn account_with_password(login: &str, roles: &[Role], password: &str) -> Account {
    let password = serde_json::from_str(&format!("\"{password}\"")).unwrap();
    Account { login: identity::Login::parse(login).unwrap(), password, epoch: 1, ..account(roles) }
}

fn create_user(login: &str, roles: &[Role]) -> ControlCommand {
    ControlCommand::CreateUser { account: account_with_password(login, roles, "one"), draft: draft() }
}

#[test]
fn password_set_before_upgrade_expires_relative_to_upgrade_time() {
    let mut fixture = ControlFixture::new();
    fixture.run(FeatureVersion::First, 1_000, &create_user("ann", &[Role::Auditor]));
    assert_eq!(fixture.password_expires_ms("ann"), None, "the first release has no profiles");
    fixture.run(FeatureVersion::NEWEST, 5_000, &ControlCommand::Audit(draft()));
    fixture.run(FeatureVersion::NEWEST, 9_000, &create_user("bob", &[Role::PlatformAdmin]));
    for _ in 0..2 {
        assert_eq!(fixture.password_expires_ms("ann"), Some(5_000 + PASSWORD_MS_MAX));
        assert_eq!(fixture.password_expires_ms("bob"), Some(9_000 + CRITICAL_PASSWORD_MS_MAX));
        fixture.machine.reload().unwrap();
    }
    let control = fixture.machine.control();
    let must_change = |login: &str| {
        let user = control.user(login).unwrap().id;
        control.effective_account(user, 5_000 + PASSWORD_MS_MAX).unwrap().must_change
    };
    assert!(!must_change("ann"), "a service may log in with it");
    assert!(must_change("bob"));
}

#[test]
fn expired_password_must_be_changed() {
    let mut fixture = ControlFixture::new();
    fixture.run(FeatureVersion::NEWEST, 0, &create_user("ann", &[Role::Auditor]));
    let must_change = |fixture: &ControlFixture, at_ms| {
        let control = fixture.machine.control();
        control.effective_account(control.user("ann").unwrap().id, at_ms).unwrap().must_change
    };
    assert!(!must_change(&fixture, PASSWORD_MS_MAX - 1) && must_change(&fixture, PASSWORD_MS_MAX));
    for round in 1..=6_u32 {
        let next = Account { epoch: 1 + round, ..account_with_password("ann", &[Role::Auditor], &format!("p{round}")) };
        let changed = ControlCommand::UpdateUser { account: next, draft: draft() };
        let outcome = fixture.run(FeatureVersion::NEWEST, PASSWORD_MS_MAX, &changed);
        assert!(matches!(outcome, ControlOutcome::User(_)), "{outcome:?}");
    }
    assert!(!must_change(&fixture, PASSWORD_MS_MAX));
    let control = fixture.machine.control();
    let profile = control.profile(control.user("ann").unwrap().id);
    assert_eq!(
        (profile.password_history.len(), &profile.password_history[0]),
        (PASSWORD_HISTORY_MAX, &account_with_password("ann", &[], "p5").password)
    );
}

#[test]
fn concurrent_profile_updates_have_one_winner() {
    let mut fixture = ControlFixture::new();
    fixture.run(FeatureVersion::NEWEST, 0, &create_user("ann", &[Role::Auditor]));
    let account_before = fixture.machine.control().user("ann").unwrap().as_ref().clone();
    let version = fixture.machine.control().profile(account_before.id).version + 1;
    let (_, recovery) = RecoveryCode::generate_set(&FixedEntropy);
    let profile = Profile { version, recovery_codes: recovery, ..Profile::default() };
    let upsert = |account: &Account, profile: &Profile| ControlCommand::UpsertUser {
        account: account.clone(),
        profile: profile.clone(),
        draft: draft(),
    };
    let outcomes = [(); 2].map(|()| fixture.run(FeatureVersion::NEWEST, 0, &upsert(&account_before, &profile)));
    assert_eq!(outcomes, [ControlOutcome::User(account_before.id), ControlOutcome::Exists]);
    assert_eq!(fixture.machine.control().users[&account_before.id].epoch, 1, "sessions stay valid");
    // Another second factor makes the codes void.
    let totp = Some(identity::totp::TotpSecret::generate(&FixedEntropy));
    let changed = Account { totp, epoch: 2, ..account_before.clone() };
    fixture.run(FeatureVersion::NEWEST, 0, &ControlCommand::UpdateUser { account: changed, draft: draft() });
    assert!(fixture.machine.control().profile(account_before.id).recovery_codes.is_empty());
    let stale = upsert(&account_before, &Profile { version: version + 2, ..profile });
    assert_eq!(fixture.run(FeatureVersion::NEWEST, 0, &stale), ControlOutcome::Exists, "the account has changed");
}

/// Returns a policy with one approver, and the automatic group `clerks`.
fn clerks_policy(owner: UserId) -> AccessPolicy {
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
fn roles_and_sessions_end_when_access_grant_ends() {
    let mut fixture = ControlFixture::new();
    fixture.run(FeatureVersion::NEWEST, 0, &create_user("olga", &[Role::Auditor]));
    fixture.run(FeatureVersion::NEWEST, 0, &create_user("ann", &[]));
    let control = fixture.machine.control();
    let olga = control.user("olga").unwrap().id;
    let ann = Account::clone(control.user("ann").unwrap());
    let tenant = ann.tenant;
    let set_policy = ControlCommand::SetAccessPolicy { tenant, policy: clerks_policy(olga), draft: draft() };
    assert_eq!(fixture.run(FeatureVersion::NEWEST, 0, &set_policy), ControlOutcome::Done);
    assert_eq!(fixture.run(FeatureVersion::NEWEST, 0, &set_policy), ControlOutcome::Exists, "stale policy version");
    let attested =
        BTreeMap::from([("identity".into(), Attestation { evidence: "passport".into(), until_ms: Some(500) })]);
    let profile = Profile { version: 1, attestations: attested, ..Profile::default() };
    fixture.run(
        FeatureVersion::NEWEST,
        0,
        &ControlCommand::UpsertUser { account: ann.clone(), profile, draft: draft() },
    );

    let request =
        AccessRequest { group: "clerks".into(), purpose: "help".into(), why: "I join".into(), until_ms: 1_000 };
    let access_command = AccessCommand {
        tenant,
        id: None,
        request: Some(request),
        act: WorkflowAction::Request,
        actor: ann.id,
        is_manager: false,
        reviewed_hash: None,
        reason: None,
    };
    let run = |fixture: &mut ControlFixture, at_ms, access_command: &AccessCommand| {
        fixture.run(
            FeatureVersion::NEWEST,
            at_ms,
            &ControlCommand::Access { access_command: access_command.clone(), draft: draft() },
        )
    };
    for id in [1, 2] {
        let ControlOutcome::Access(access) = run(&mut fixture, 10, &access_command) else { panic!("expected a grant") };
        assert_eq!((access.id, access.stage), (id, WorkflowStage::Granted(10)));
    }
    for _ in 0..2 {
        let epoch_and_grants = |at_ms| {
            let account = fixture.machine.control().effective_account(ann.id, at_ms).unwrap();
            (account.epoch - ann.epoch, account.grants.clone())
        };
        let narrowed =
            Grant { actions: Some([identity::Action::RecordRead].into()), ..Grant::unrestricted(Role::Agent) };
        assert_eq!(epoch_and_grants(5), (0, vec![]));
        assert_eq!(epoch_and_grants(10), (0, vec![narrowed]));
        assert_eq!(epoch_and_grants(500), (0, vec![]), "the role is withheld once the attestation expires");
        assert_eq!(epoch_and_grants(1_000), (2, vec![]), "earlier sessions have ended");
        fixture.machine.reload().unwrap();
    }
    let revoke =
        AccessCommand { id: Some(1), request: None, act: WorkflowAction::Revoke, actor: olga, ..access_command };
    assert!(matches!(run(&mut fixture, 20, &revoke), ControlOutcome::Access(_)));
    assert!(matches!(run(&mut fixture, 20, &revoke), ControlOutcome::Invalid(_)));
    assert_eq!(fixture.machine.control().effective_account(ann.id, 20).unwrap().epoch, ann.epoch + 1);
    let other_tenant = AccessCommand { tenant: TenantId::new(9), ..revoke };
    assert_eq!(run(&mut fixture, 20, &other_tenant), ControlOutcome::Missing);
}

/// Creates ann, olga, and olga's group of [`clerks_policy`] without required attestations. Returns a builder of ann's
/// requests for it.
fn set_up_clerks(fixture: &mut ControlFixture, change: fn(&mut Group)) -> impl Fn(u64) -> AccessCommand + use<> {
    let name = "acme".to_owned();
    let allowed_regions = vec![RegionId::new(1)];
    let acme = ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: draft() };
    let ControlOutcome::Tenant(Tenant { id: tenant, .. }) = fixture.run(FeatureVersion::NEWEST, 0, &acme) else {
        panic!()
    };
    let [olga, requester] = ["olga", "ann"].map(|login| {
        let account = Account { tenant, ..account_with_password(login, &[], "one") };
        fixture.run(FeatureVersion::NEWEST, 0, &ControlCommand::CreateUser { account, draft: draft() });
        fixture.machine.control().user(login).unwrap().id
    });
    let mut policy = AccessPolicy { required_attestations: [].into(), ..clerks_policy(olga) };
    change(policy.groups.get_mut("clerks").unwrap());
    fixture.run(FeatureVersion::NEWEST, 0, &ControlCommand::SetAccessPolicy { tenant, policy, draft: draft() });
    move |until_ms| {
        let request = Some(AccessRequest { group: "clerks".into(), purpose: "p".into(), why: "w".into(), until_ms });
        AccessCommand {
            tenant,
            id: None,
            request,
            act: WorkflowAction::Request,
            actor: requester,
            is_manager: false,
            reviewed_hash: None,
            reason: None,
        }
    }
}

impl ControlFixture {
    fn submit(&mut self, at_ms: u64, access_command: AccessCommand) -> Option<u64> {
        match self.run(FeatureVersion::NEWEST, at_ms, &ControlCommand::Access { access_command, draft: draft() }) {
            ControlOutcome::Access(access) => Some(access.id),
            _ => None,
        }
    }

    /// Purges the grants of acme, and returns those that are left after a restart.
    fn purge(&mut self, at_ms: u64) -> Vec<u64> {
        let tenant = self.machine.control().tenant("acme").unwrap().id;
        self.run(FeatureVersion::NEWEST, at_ms, &ControlCommand::PurgeGrants { tenant, draft: draft() });
        self.machine.reload().unwrap();
        self.machine.control().access.grants.keys().copied().collect()
    }
}

// Invariant (sessions): Purging an ended grant ends no session, and revives none.
#[test]
fn purging_ended_grants_does_not_affect_session_validity() {
    let mut fixture = ControlFixture::new();
    let request = set_up_clerks(&mut fixture, |group| group.emergency_hours = 1);
    let ann = request(0).actor;
    let tenant = request(0).tenant;
    fixture.submit(10, request(1_000));
    fixture.submit(10, AccessCommand { act: WorkflowAction::Take, ..request(1_000) });
    fixture.submit(10, request(2_000));
    fixture.submit(10, request(1_000));
    fixture.submit(10, AccessCommand { act: WorkflowAction::Draft, ..request(1_000) });
    fixture.submit(10, AccessCommand { act: WorkflowAction::Draft, ..request(1_000) });
    let epoch = |fixture: &ControlFixture| {
        fixture.machine.control().effective_account(ann, 9 * ended_grants::RETENTION_MS).unwrap().epoch
    };
    assert_eq!((fixture.purge(ended_grants::RETENTION_MS + 999).len(), epoch(&fixture)), (6, 5));
    assert_eq!((fixture.purge(ended_grants::RETENTION_MS + 1_000), epoch(&fixture)), (vec![2, 3, 4, 6], 5));

    let now_ms = ended_grants::RETENTION_MS + 2_000;
    for (reason, remaining) in [(Some("a file".to_owned()), vec![2, 3, 4, 6]), (None, vec![2, 4, 6])] {
        let changes = vec![retention::RetentionChange::Hold(tenant, reason)];
        fixture.run(FeatureVersion::NEWEST, now_ms, &ControlCommand::ChangeRetention { changes, draft: draft() });
        assert_eq!((fixture.purge(now_ms), epoch(&fixture)), (remaining, 5));
    }
    // The emergency waits for its review. The latest grant and the highest number have successors now.
    assert_eq!(fixture.submit(now_ms, request(now_ms + 1_000)), Some(7));
    assert_eq!((fixture.purge(now_ms), epoch(&fixture)), (vec![2, 7], 6));
}

#[test]
fn purge_keeps_last_expired_admin_grant_until_account_is_disabled() {
    let mut fixture = ControlFixture::new();
    let request = set_up_clerks(&mut fixture, |group| group.roles[0].grant = Grant::unrestricted(Role::TenantAdmin));
    let olga = fixture.machine.control().user("olga").unwrap().id;
    for access_command in [request(1_000), request(1_000), AccessCommand { actor: olga, ..request(1_000) }] {
        fixture.submit(10, access_command);
    }
    let now_ms = 2 * ended_grants::RETENTION_MS;
    assert_eq!(fixture.purge(now_ms), [2, 3]);
    let ann = Account::clone(fixture.machine.control().user("ann").unwrap());
    let account = Account { disabled: true, epoch: ann.epoch + 1, ..ann };
    fixture.run(FeatureVersion::NEWEST, now_ms, &ControlCommand::UpdateUser { account, draft: draft() });
    assert_eq!(fixture.purge(now_ms), [3]);
}

#[test]
fn expired_access_requests_do_not_count_toward_pending_limit() {
    let mut fixture = ControlFixture::new();
    let request = set_up_clerks(&mut fixture, |group| group.is_automatic = false);
    assert_eq!((0..20).filter_map(|_| fixture.submit(10, request(1_000))).count(), access::PENDING_REQUESTS_MAX);
    assert!(fixture.submit(1_000, request(2_000)).is_some());
}

#[test]
fn privileged_role_from_group_shortens_password_lifetime() {
    const LIFE_MS: u64 = identity::profile::CRITICAL_PASSWORD_MS_MAX;
    let mut fixture = ControlFixture::new();
    fixture.run(FeatureVersion::NEWEST, 0, &create_user("ann", &[]));
    let mut control = super::state::ControlState::clone(&fixture.machine.control());
    let ann = Account::clone(control.user("ann").unwrap());
    assert!(!control.effective_account(ann.id, LIFE_MS).unwrap().must_change);
    let mut policy = clerks_policy(ann.id);
    policy.required_attestations.clear();
    policy.groups.get_mut("clerks").unwrap().roles[0].grant = Grant::unrestricted(Role::TenantAdmin);
    control.access.policies.insert(ann.tenant, policy.into());
    let request =
        AccessRequest { group: "clerks".into(), purpose: "help".into(), why: "I join".into(), until_ms: u64::MAX };
    let mut access = identity::access::AccessGrant::new(1, ann.tenant, ann.id, request);
    access.stage = WorkflowStage::Granted(0);
    control.access.insert(access);
    assert!(control.effective_account(ann.id, LIFE_MS).unwrap().must_change);
}
