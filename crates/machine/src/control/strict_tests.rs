//! Tests of the rules of strict mode that need a clock, a restart or an older feature version.

use super::access::AccessCommand;
use super::user_tests::{ControlFixture, FixedEntropy};
use super::{ControlCommand, ControlOutcome, ControlState};
use crate::compat::FeatureVersion;
use crate::draft::AuditDraft;
use crate::keys;
use crate::tests::account;
use audit::AuditEvent;
use consensus::StateMachine as _;
use identity::access::{AccessPolicy, AccessRequest, Group, GroupRole, WorkflowAction};
use identity::service_account::ServiceAccount;
use identity::strict::{DelegationScope, PROPOSAL_LIFETIME_MS, ProposalStage, StrictChange, StrictMode};
use identity::{Account, Grant, Login, Profile, Role};
use model::duration::{DAY_MS, HOUR_MS};
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use model::{RegionId, SessionId, TenantId, UserId};
use std::ops::Bound;
use std::sync::Arc;

const ACME: TenantId = TenantId::new(1);

/// A cluster with the platform's administrator pia. Its tenant `acme` has the administrator ada and the reader mia.
struct StrictFixture {
    control_fixture: ControlFixture,
    feature_version: FeatureVersion,
    now_ms: u64,
}

/// Returns the draft of a person's request.
fn draft_by(login: &str) -> AuditDraft {
    AuditDraft { user: Some(login.into()), session: Some(SessionId::new([1; 16])), ..system_draft() }
}

fn system_draft() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

fn person(login: &str, tenant: TenantId, roles: &[Role]) -> Account {
    Account { id: UserId::new(0), login: Login::parse(login).unwrap(), person: login.into(), tenant, ..account(roles) }
}

/// Returns the number of the proposal that a command waits for.
#[track_caller]
fn expect_proposal(outcome: ControlOutcome) -> u64 {
    let ControlOutcome::Proposed(proposal) = outcome else { panic!("expected a proposal: {outcome:?}") };
    proposal.id
}

#[track_caller]
fn assert_done(outcome: ControlOutcome) {
    assert!(
        matches!(outcome, ControlOutcome::User(_) | ControlOutcome::Done | ControlOutcome::Access(_)),
        "{outcome:?}"
    );
}

impl StrictFixture {
    fn new(feature_version: FeatureVersion) -> Self {
        let mut fixture = Self { control_fixture: ControlFixture::new(), feature_version, now_ms: 1_000 };
        let name = "acme".to_owned();
        let allowed_regions = vec![RegionId::new(1)];
        fixture.run(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: system_draft() });
        assert_done(fixture.create(system_draft(), person("pia", TenantId::PLATFORM, &[Role::PlatformAdmin])));
        assert_done(fixture.create(system_draft(), person("ada", ACME, &[Role::TenantAdmin])));
        assert_done(fixture.create(system_draft(), person("mia", ACME, &[Role::Reader])));
        fixture
    }

    /// Also turns the tenant's strict mode on, and sets it up with the administrator bea.
    fn new_strict() -> Self {
        let mut fixture = Self::new(FeatureVersion::NEWEST);
        assert_done(fixture.change_strict_mode("ada", ACME, StrictChange::Enable));
        assert_done(fixture.create(draft_by("ada"), person("bea", ACME, &[Role::TenantAdmin])));
        fixture
    }

    fn control(&self) -> Arc<ControlState> {
        self.control_fixture.machine.control()
    }

    fn user(&self, login: &str) -> Account {
        Account::clone(self.control().user(login).unwrap())
    }

    fn run(&mut self, command: ControlCommand) -> ControlOutcome {
        self.control_fixture.run(self.feature_version, self.now_ms, &command)
    }

    fn create(&mut self, draft: AuditDraft, account: Account) -> ControlOutcome {
        self.run(ControlCommand::CreateUser { account, draft })
    }

    fn update(&mut self, actor: &str, account: Account) -> ControlOutcome {
        self.run(ControlCommand::UpdateUser {
            account: Account { epoch: account.epoch + 1, ..account },
            draft: draft_by(actor),
        })
    }

    fn reset_password(&mut self, actor: &str, login: &str) -> ControlOutcome {
        let account = self.user(login);
        let password = serde_json::from_str(&format!("\"password {}\"", account.epoch)).unwrap();
        self.update(actor, Account { password, ..account })
    }

    fn disable(&mut self, actor: &str, login: &str) -> ControlOutcome {
        let account = self.user(login);
        self.update(actor, Account { disabled: true, ..account })
    }

    fn change_strict_mode(&mut self, actor: &str, tenant: TenantId, change: StrictChange) -> ControlOutcome {
        self.run(ControlCommand::Strict { tenant, change, draft: draft_by(actor) })
    }

    fn approve(&mut self, actor: &str, proposal: u64) -> ControlOutcome {
        let id = self.user(actor).id;
        self.run(ControlCommand::DecideProposal { proposal, actor: id, is_approved: true, draft: draft_by(actor) })
    }

    /// Gives the automatic group `staff` this role.
    fn set_group(&mut self, role: Role) {
        let roles = vec![GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }];
        let owner = self.user("ada").id;
        let group = Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: true, emergency_hours: 0 };
        let version = self.control().access.policy(ACME).version + 1;
        let policy = AccessPolicy { version, groups: [("staff".to_owned(), group)].into(), ..AccessPolicy::default() };
        assert_done(self.run(ControlCommand::SetAccessPolicy { tenant: ACME, policy, draft: draft_by("ada") }));
    }

    /// Lets bob join a group of readers, and then makes it one of agents. Returns his roles.
    fn join_then_widen_group(&mut self) -> Vec<Grant> {
        assert_done(self.create(system_draft(), person("bob", ACME, &[])));
        self.set_group(Role::Reader);
        let request = AccessRequest { group: "staff".into(), purpose: "p".into(), why: "w".into(), until_ms: DAY_MS };
        let access_command = AccessCommand {
            tenant: ACME,
            id: None,
            request: Some(request),
            act: WorkflowAction::Request,
            actor: self.user("bob").id,
            is_manager: false,
            reviewed_hash: None,
            reason: None,
        };
        assert_done(self.run(ControlCommand::Access { access_command, draft: draft_by("bob") }));
        self.set_group(Role::Agent);
        self.grants("bob")
    }

    fn grants(&self, login: &str) -> Vec<Grant> {
        self.control().effective_account(self.user(login).id, self.now_ms).unwrap().grants.clone()
    }

    fn audit_events(&self) -> Vec<AuditEvent> {
        let state_store = self.control_fixture.machine.read_store();
        let rows = state_store.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap()).collect()
    }

    /// Returns the audit entries of people's requests, each as its action, tenant and fields.
    fn audit_lines(&self) -> Vec<String> {
        let events = self.audit_events().into_iter();
        let line = |event: AuditEvent| {
            format!("{} {} [{}]", event.action.as_str(), event.tenant.as_deref().unwrap_or("-"), event.fields.join(","))
        };
        events.filter(|event| event.session.is_some()).map(line).collect()
    }

    /// Returns a cluster as `init --safe` makes it, with the tenant `bolt`, its table and its administrator ann.
    fn with_safe_init(feature_version: FeatureVersion) -> (Self, TenantId) {
        let mut fixture = Self { control_fixture: ControlFixture::new(), feature_version, now_ms: 1_000 };
        let tenant = TenantId::PLATFORM;
        assert_done(fixture.run(ControlCommand::Strict {
            tenant,
            change: StrictChange::Enable,
            draft: system_draft(),
        }));
        let grants =
            EntryContent { kind: kind::SAFEGUARD.into(), id: safeguard::GRANTS.into(), ..EntryContent::default() };
        let changes = vec![RegisterChange::Put(grants)];
        assert_done(fixture.run(ControlCommand::Register { tenant, changes, draft: system_draft() }));
        fixture.run(ControlCommand::CreateProbeTenant { draft: system_draft() });
        assert_done(fixture.create(system_draft(), person("pia", tenant, &[Role::PlatformAdmin])));
        let name = "bolt".to_owned();
        let allowed_regions = vec![RegionId::new(1)];
        fixture.run(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: system_draft() });
        let tenant = fixture.control().tenant("bolt").unwrap().id;
        assert_done(fixture.create(draft_by("pia"), person("ann", tenant, &[Role::TenantAdmin])));
        let fields = vec![("name".to_owned(), model::FieldKind::Text, model::MergeRule::Lww)];
        fixture.run(ControlCommand::CreateTable { tenant, name: "people".into(), fields, draft: system_draft() });
        assert_eq!(fixture.control().all_tables(tenant).count(), 1);
        (fixture, tenant)
    }

    /// Creates an account, and returns the change under which its roles are audited.
    fn appoint(&mut self, actor: &str, account: Account) -> Option<String> {
        assert_done(self.create(draft_by(actor), account));
        self.audit_events().into_iter().rfind(|event| event.action == audit::Action::RoleGrant).unwrap().resource
    }
}

#[test]
fn strict_mode_requires_approval_once_tenant_has_two_approvers() {
    let mut fixture = StrictFixture::new_strict();
    assert_eq!(fixture.audit_lines().last().unwrap(), "access.setup acme [approver]");
    assert_eq!(expect_proposal(fixture.create(draft_by("ada"), person("cleo", ACME, &[Role::TenantAdmin]))), 1);
    assert!(fixture.control().user("cleo").is_none());
}

#[test]
fn adding_second_admin_to_unused_tenant_is_audited_as_initial_setup() {
    let appoint_both = |feature_version, has_writer: bool| {
        let (mut fixture, bolt) = StrictFixture::with_safe_init(feature_version);
        if has_writer {
            assert_done(fixture.create(system_draft(), person("app", bolt, &[Role::Agent])));
        }
        let bob = fixture.appoint("ann", person("bob", bolt, &[Role::TenantAdmin]));
        [bob, fixture.appoint("pia", person("pat", TenantId::PLATFORM, &[Role::PlatformAdmin]))]
    };
    let set_up = ["bob", "pat"].map(|login| Some(format!("changes/setup/users/{login}")));
    assert_eq!(appoint_both(FeatureVersion::NEWEST, false), set_up);
    assert_eq!(appoint_both(FeatureVersion::NEWEST, true), [None, None]);
    assert_eq!(appoint_both(FeatureVersion::Fourth, false), [None, None]);
    let pat = person("pat", TenantId::PLATFORM, &[Role::PlatformAdmin, Role::Soc]);
    assert_eq!(
        StrictFixture::with_safe_init(FeatureVersion::NEWEST).0.appoint("pia", pat),
        None,
        "the set-up needs no other role"
    );
}

#[test]
fn approved_role_is_audited_with_proposal_id() {
    let mut fixture = StrictFixture::new_strict();
    let cleo = person("cleo", ACME, &[Role::TenantAdmin]);
    assert_eq!(expect_proposal(fixture.create(draft_by("ada"), cleo.clone())), 1);
    assert_done(fixture.approve("bea", 1));
    assert_eq!(fixture.appoint("ada", cleo).unwrap(), "changes/proposal-1/users/cleo");
}

#[test]
fn proposal_expires_after_one_week() {
    let mut fixture = StrictFixture::new_strict();
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 1);
    fixture.now_ms += PROPOSAL_LIFETIME_MS;
    assert!(matches!(fixture.approve("bea", 1), ControlOutcome::Invalid(_)));
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 2);
    assert_done(fixture.approve("bea", 2));
    fixture.now_ms += PROPOSAL_LIFETIME_MS;
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 3);
    fixture.now_ms += PROPOSAL_LIFETIME_MS - 1;
    assert_done(fixture.approve("bea", 3));
    assert_done(fixture.reset_password("ada", "mia"));
}

#[test]
fn disabling_approver_voids_approval() {
    let mut fixture = StrictFixture::new_strict();
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 1);
    assert_done(fixture.approve("bea", 1));
    assert_done(fixture.disable("ada", "bea"));
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 2);
}

#[test]
fn tenant_access_delegated_to_platform_admins_expires() {
    let mut fixture = StrictFixture::new_strict();
    let delegate = StrictChange::Delegate(DelegationScope::Values, 2);
    assert_eq!(expect_proposal(fixture.change_strict_mode("ada", ACME, delegate)), 1);
    assert_done(fixture.approve("bea", 1));
    assert_done(fixture.change_strict_mode("ada", ACME, delegate));
    let control = fixture.control();
    let end_ms = fixture.now_ms + 2 * HOUR_MS;
    assert!(control.admits_platform(ACME, DelegationScope::Values, end_ms - 1));
    assert!(!control.admits_platform(ACME, DelegationScope::Values, end_ms));
    assert!(!control.admits_platform(ACME, DelegationScope::Accounts, fixture.now_ms));
}

// Invariant (access): The platform cannot end the strict mode of a tenant that is set up.
#[test]
fn tenant_with_two_admins_stays_strict_when_cluster_disables_strict_mode() {
    for is_set_up in [true, false] {
        let mut fixture = StrictFixture::new(FeatureVersion::NEWEST);
        assert_done(fixture.change_strict_mode("pia", TenantId::PLATFORM, StrictChange::Enable));
        if is_set_up {
            assert_done(fixture.create(draft_by("ada"), person("bea", ACME, &[Role::TenantAdmin])));
        }
        assert!(matches!(
            fixture.change_strict_mode("pia", TenantId::PLATFORM, StrictChange::Disable),
            ControlOutcome::Forbidden(_)
        ));
        // Pia creates this account alone, and so knows its password.
        assert_done(fixture.create(draft_by("pia"), person("paul", TenantId::PLATFORM, &[Role::PlatformAdmin])));
        assert_eq!(expect_proposal(fixture.change_strict_mode("pia", TenantId::PLATFORM, StrictChange::Disable)), 1);
        assert_done(fixture.approve("paul", 1));
        assert_done(fixture.change_strict_mode("pia", TenantId::PLATFORM, StrictChange::Disable));
        let control = fixture.control();
        assert_eq!((control.is_strict(TenantId::PLATFORM), control.is_strict(ACME)), (false, is_set_up));
    }
}

#[test]
fn strict_mode_and_proposals_survive_reload() {
    let mut fixture = StrictFixture::new_strict();
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 1);
    assert_done(fixture.approve("bea", 1));
    fixture.control_fixture.machine.reload().unwrap();
    let expected = StrictMode { is_enabled: true, is_set_up: true, ..StrictMode::default() };
    assert_eq!(fixture.control().strict_mode(ACME), expected);
    assert_done(fixture.reset_password("ada", "mia"));
    fixture.control_fixture.machine.reload().unwrap();
    assert_eq!(fixture.control().proposals[&1].stage, ProposalStage::Done);
    assert_eq!(expect_proposal(fixture.reset_password("ada", "mia")), 2);
}

#[test]
fn role_approvals_and_secret_exposure_flags_survive_reload() {
    let mut fixture = StrictFixture::new(FeatureVersion::NEWEST);
    fixture.join_then_widen_group();
    let account = person("billing", ACME, &[Role::Auditor]);
    let owner = fixture.user("mia").id;
    let mut service_account = ServiceAccount { owner, expires_ms: u64::MAX, networks: Vec::new(), secrets: Vec::new() };
    service_account.rotate(&account.login, 0, &FixedEntropy);
    let secret = service_account.secrets[0].session_id();
    let profile = Profile { service_account: Some(service_account.clone()), ..Profile::default() };
    assert_done(fixture.run(ControlCommand::UpsertUser { account, profile, draft: system_draft() }));
    assert_done(fixture.disable("ada", "mia"));
    service_account.owner = fixture.user("ada").id;
    let profile = Profile { version: 1, service_account: Some(service_account), ..Profile::default() };
    let account = fixture.user("billing");
    let billing = account.id;
    assert_done(fixture.run(ControlCommand::UpsertUser { account, profile, draft: system_draft() }));

    fixture.control_fixture.machine.reload().unwrap();
    assert_eq!(fixture.grants("bob"), [Grant::unrestricted(Role::Reader)]);
    assert!(fixture.control().is_exposed(billing, secret) && !fixture.control().is_orphaned(billing));
}

// Invariant (upgrades): Commands in the log of the second release write no row of strict mode.
#[test]
fn old_feature_version_writes_no_strict_mode_rows() {
    let [mut old, mut new] = [FeatureVersion::Second, FeatureVersion::Third].map(StrictFixture::new);
    for fixture in [&mut old, &mut new] {
        assert_done(fixture.reset_password("pia", "mia"));
    }
    assert_eq!(old.audit_lines(), ["user.update - []"]);
    assert_eq!(new.audit_lines(), ["user.update acme []", "access.bypass acme [credentials,platform]"]);
    assert_eq!(
        (old.join_then_widen_group(), new.join_then_widen_group()),
        (vec![Grant::unrestricted(Role::Agent)], vec![Grant::unrestricted(Role::Reader)])
    );
    let state_store = old.control_fixture.machine.read_store();
    let rows = state_store.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    assert!(rows.iter().all(|(key, _)| !b"bhmvy".contains(&key[0])));
}

#[test]
fn legacy_account_loses_unattested_roles_when_access_policy_changes() {
    let mut fixture = StrictFixture::new(FeatureVersion::Second);
    let set_policy = |version| {
        let policy =
            AccessPolicy { version, required_attestations: ["nda".to_owned()].into(), ..AccessPolicy::default() };
        ControlCommand::SetAccessPolicy { tenant: ACME, policy, draft: draft_by("ada") }
    };
    let role_count = |fixture: &StrictFixture, login| {
        fixture.control().effective_account(fixture.user(login).id, 0).unwrap().grants.len()
    };
    assert_done(fixture.run(set_policy(1)));
    fixture.feature_version = FeatureVersion::Third;
    assert_done(fixture.create(draft_by("ada"), person("noa", ACME, &[Role::Reader])));
    assert_done(fixture.reset_password("ada", "mia"));
    assert_eq!([role_count(&fixture, "mia"), role_count(&fixture, "noa")], [1, 0]);
    assert_done(fixture.run(set_policy(2)));
    assert_eq!([role_count(&fixture, "mia"), role_count(&fixture, "ada")], [0, 1]);
}

#[test]
fn closed_proposals_are_purged_without_reusing_ids() {
    let mut fixture = StrictFixture::new_strict();
    let retained = super::proposal::CLOSED_PROPOSALS_RETAINED;
    for id in 1..=2 * retained as u64 + 1 {
        assert_eq!(expect_proposal(fixture.reset_password("ada", "bea")), id);
        fixture.now_ms += PROPOSAL_LIFETIME_MS;
    }
    assert_eq!(fixture.control().proposals.len(), retained + 1);
}
