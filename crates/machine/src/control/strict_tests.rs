//! Tests of the rules of strict mode that need a clock, a restart or an older feature version.

use super::access::AccessOrder;
use super::user_tests::{Fixed, Plane};
use super::{Control, ControlCommand, ControlOutcome};
use crate::compat::Edition;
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
struct Cluster {
    plane: Plane,
    edition: Edition,
    now_ms: u64,
}

/// Returns the draft of a person's request.
fn by(login: &str) -> AuditDraft {
    AuditDraft { user: Some(login.into()), session: Some(SessionId::new([1; 16])), ..system() }
}

fn system() -> AuditDraft {
    AuditDraft::new(audit::Action::UserUpdate)
}

fn person(login: &str, tenant: TenantId, roles: &[Role]) -> Account {
    Account { id: UserId::new(0), login: Login::parse(login).unwrap(), person: login.into(), tenant, ..account(roles) }
}

/// Returns the number of the proposal that a command waits for.
#[track_caller]
fn proposed(outcome: ControlOutcome) -> u64 {
    let ControlOutcome::Proposed(proposal) = outcome else { panic!("expected a proposal: {outcome:?}") };
    proposal.id
}

#[track_caller]
fn assert_done(outcome: ControlOutcome) {
    assert!(
        matches!(outcome, ControlOutcome::User(_) | ControlOutcome::Noted | ControlOutcome::Access(_)),
        "{outcome:?}"
    );
}

impl Cluster {
    fn new(edition: Edition) -> Self {
        let mut cluster = Self { plane: Plane::new(), edition, now_ms: 1_000 };
        let name = "acme".to_owned();
        let allowed_regions = vec![RegionId::new(1)];
        cluster.run(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: system() });
        assert_done(cluster.create(system(), person("pia", TenantId::PLATFORM, &[Role::PlatformAdmin])));
        assert_done(cluster.create(system(), person("ada", ACME, &[Role::TenantAdmin])));
        assert_done(cluster.create(system(), person("mia", ACME, &[Role::Reader])));
        cluster
    }

    /// Also turns the tenant's strict mode on, and sets it up with the administrator bea.
    fn strict() -> Self {
        let mut cluster = Self::new(Edition::NEWEST);
        assert_done(cluster.switch("ada", ACME, StrictChange::Enable));
        assert_done(cluster.create(by("ada"), person("bea", ACME, &[Role::TenantAdmin])));
        cluster
    }

    fn control(&self) -> Arc<Control> {
        self.plane.machine.control()
    }

    fn user(&self, login: &str) -> Account {
        Account::clone(self.control().user(login).unwrap())
    }

    fn run(&mut self, command: ControlCommand) -> ControlOutcome {
        self.plane.run(self.edition, self.now_ms, &command)
    }

    fn create(&mut self, draft: AuditDraft, account: Account) -> ControlOutcome {
        self.run(ControlCommand::CreateUser { account, draft })
    }

    fn update(&mut self, actor: &str, account: Account) -> ControlOutcome {
        self.run(ControlCommand::UpdateUser {
            account: Account { epoch: account.epoch + 1, ..account },
            draft: by(actor),
        })
    }

    fn reset(&mut self, actor: &str, login: &str) -> ControlOutcome {
        let known = self.user(login);
        let password = serde_json::from_str(&format!("\"password {}\"", known.epoch)).unwrap();
        self.update(actor, Account { password, ..known })
    }

    fn disable(&mut self, actor: &str, login: &str) -> ControlOutcome {
        let known = self.user(login);
        self.update(actor, Account { disabled: true, ..known })
    }

    fn switch(&mut self, actor: &str, tenant: TenantId, change: StrictChange) -> ControlOutcome {
        self.run(ControlCommand::Strict { tenant, change, draft: by(actor) })
    }

    fn approve(&mut self, actor: &str, proposal: u64) -> ControlOutcome {
        let id = self.user(actor).id;
        self.run(ControlCommand::Decide { proposal, by: id, is_approved: true, draft: by(actor) })
    }

    /// Gives the automatic group `staff` this role.
    fn set_group(&mut self, role: Role) {
        let roles = vec![GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }];
        let owner = self.user("ada").id;
        let group = Group { owner, roles, purposes: [].into(), days_max: 9, is_automatic: true, emergency_hours: 0 };
        let version = self.control().access.concept(ACME).version + 1;
        let concept = AccessPolicy { version, groups: [("staff".to_owned(), group)].into(), ..AccessPolicy::default() };
        assert_done(self.run(ControlCommand::SetConcept { tenant: ACME, concept, draft: by("ada") }));
    }

    /// Lets bob join a group of readers, and then makes it one of agents. Returns his roles.
    fn widen_a_group(&mut self) -> Vec<Grant> {
        assert_done(self.create(system(), person("bob", ACME, &[])));
        self.set_group(Role::Reader);
        let request = AccessRequest { group: "staff".into(), purpose: "p".into(), why: "w".into(), until_ms: DAY_MS };
        let order = AccessOrder {
            tenant: ACME,
            id: None,
            request: Some(request),
            act: WorkflowAction::Request,
            by: self.user("bob").id,
            is_manager: false,
            seen: None,
            why: None,
        };
        assert_done(self.run(ControlCommand::Access { order, draft: by("bob") }));
        self.set_group(Role::Agent);
        self.grants("bob")
    }

    fn grants(&self, login: &str) -> Vec<Grant> {
        self.control().effective_account(self.user(login).id, self.now_ms).unwrap().grants.clone()
    }

    fn events(&self) -> Vec<AuditEvent> {
        let space = self.plane.machine.read_space();
        let rows = space.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        rows.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap()).collect()
    }

    /// Returns the audit entries of people's requests, each as its action, tenant and fields.
    fn entries(&self) -> Vec<String> {
        let events = self.events().into_iter();
        let line = |event: AuditEvent| {
            format!("{} {} [{}]", event.action.as_str(), event.tenant.as_deref().unwrap_or("-"), event.fields.join(","))
        };
        events.filter(|event| event.session.is_some()).map(line).collect()
    }

    /// Returns a cluster as `init --safe` makes it, with the tenant `bolt`, its table and its administrator ann.
    fn safe(edition: Edition) -> (Self, TenantId) {
        let mut cluster = Self { plane: Plane::new(), edition, now_ms: 1_000 };
        let tenant = TenantId::PLATFORM;
        assert_done(cluster.run(ControlCommand::Strict { tenant, change: StrictChange::Enable, draft: system() }));
        let grants =
            EntryContent { kind: kind::SAFEGUARD.into(), id: safeguard::GRANTS.into(), ..EntryContent::default() };
        let changes = vec![RegisterChange::Put(grants)];
        assert_done(cluster.run(ControlCommand::Register { tenant, changes, draft: system() }));
        cluster.run(ControlCommand::CreateProbeTenant { draft: system() });
        assert_done(cluster.create(system(), person("pia", tenant, &[Role::PlatformAdmin])));
        let name = "bolt".to_owned();
        let allowed_regions = vec![RegionId::new(1)];
        cluster.run(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 0, draft: system() });
        let tenant = cluster.control().tenant("bolt").unwrap().id;
        assert_done(cluster.create(by("pia"), person("ann", tenant, &[Role::TenantAdmin])));
        let fields = vec![("name".to_owned(), model::FieldKind::Text, model::MergeRule::Lww)];
        cluster.run(ControlCommand::CreateTable { tenant, name: "people".into(), fields, draft: system() });
        assert_eq!(cluster.control().all_tables(tenant).count(), 1);
        (cluster, tenant)
    }

    /// Creates an account, and returns the change under which its roles are audited.
    fn appoint(&mut self, actor: &str, account: Account) -> Option<String> {
        assert_done(self.create(by(actor), account));
        self.events().into_iter().rfind(|event| event.action == audit::Action::RoleGrant).unwrap().resource
    }
}

#[test]
fn a_tenant_appoints_its_second_approver_alone_and_no_third() {
    let mut cluster = Cluster::strict();
    assert_eq!(cluster.entries().last().unwrap(), "access.setup acme [approver]");
    assert_eq!(proposed(cluster.create(by("ada"), person("cleo", ACME, &[Role::TenantAdmin]))), 1);
    assert!(cluster.control().user("cleo").is_none());
}

#[test]
fn a_second_administrator_is_part_of_the_set_up_until_there_may_be_data() {
    let appoint_both = |edition, has_writer: bool| {
        let (mut cluster, bolt) = Cluster::safe(edition);
        if has_writer {
            assert_done(cluster.create(system(), person("app", bolt, &[Role::Agent])));
        }
        let bob = cluster.appoint("ann", person("bob", bolt, &[Role::TenantAdmin]));
        [bob, cluster.appoint("pia", person("pat", TenantId::PLATFORM, &[Role::PlatformAdmin]))]
    };
    let set_up = ["bob", "pat"].map(|login| Some(format!("changes/setup/users/{login}")));
    assert_eq!(appoint_both(Edition::NEWEST, false), set_up);
    assert_eq!(appoint_both(Edition::NEWEST, true), [None, None]);
    assert_eq!(appoint_both(Edition::Fourth, false), [None, None]);
    let pat = person("pat", TenantId::PLATFORM, &[Role::PlatformAdmin, Role::Soc]);
    assert_eq!(Cluster::safe(Edition::NEWEST).0.appoint("pia", pat), None, "the set-up needs no other role");
}

#[test]
fn an_approved_role_is_audited_with_its_proposal() {
    let mut cluster = Cluster::strict();
    let cleo = person("cleo", ACME, &[Role::TenantAdmin]);
    assert_eq!(proposed(cluster.create(by("ada"), cleo.clone())), 1);
    assert_done(cluster.approve("bea", 1));
    assert_eq!(cluster.appoint("ada", cleo).unwrap(), "changes/proposal-1/users/cleo");
}

#[test]
fn a_proposal_is_approved_and_used_within_a_week_or_never() {
    let mut cluster = Cluster::strict();
    assert_eq!(proposed(cluster.reset("ada", "mia")), 1);
    cluster.now_ms += PROPOSAL_LIFETIME_MS;
    assert!(matches!(cluster.approve("bea", 1), ControlOutcome::Invalid(_)));
    assert_eq!(proposed(cluster.reset("ada", "mia")), 2);
    assert_done(cluster.approve("bea", 2));
    cluster.now_ms += PROPOSAL_LIFETIME_MS;
    assert_eq!(proposed(cluster.reset("ada", "mia")), 3);
    cluster.now_ms += PROPOSAL_LIFETIME_MS - 1;
    assert_done(cluster.approve("bea", 3));
    assert_done(cluster.reset("ada", "mia"));
}

#[test]
fn an_approval_ends_with_the_approver_s_account() {
    let mut cluster = Cluster::strict();
    assert_eq!(proposed(cluster.reset("ada", "mia")), 1);
    assert_done(cluster.approve("bea", 1));
    assert_done(cluster.disable("ada", "bea"));
    assert_eq!(proposed(cluster.reset("ada", "mia")), 2);
}

#[test]
fn a_delegation_ends_by_itself() {
    let mut cluster = Cluster::strict();
    let delegate = StrictChange::Delegate(DelegationScope::Values, 2);
    assert_eq!(proposed(cluster.switch("ada", ACME, delegate)), 1);
    assert_done(cluster.approve("bea", 1));
    assert_done(cluster.switch("ada", ACME, delegate));
    let control = cluster.control();
    let end_ms = cluster.now_ms + 2 * HOUR_MS;
    assert!(control.admits_platform(ACME, DelegationScope::Values, end_ms - 1));
    assert!(!control.admits_platform(ACME, DelegationScope::Values, end_ms));
    assert!(!control.admits_platform(ACME, DelegationScope::Accounts, cluster.now_ms));
}

// Invariant (access): The platform cannot end the strict mode of a tenant that is set up.
#[test]
fn a_tenant_that_is_set_up_stays_strict_when_the_cluster_does_not() {
    for is_set_up in [true, false] {
        let mut cluster = Cluster::new(Edition::NEWEST);
        assert_done(cluster.switch("pia", TenantId::PLATFORM, StrictChange::Enable));
        if is_set_up {
            assert_done(cluster.create(by("ada"), person("bea", ACME, &[Role::TenantAdmin])));
        }
        assert!(matches!(
            cluster.switch("pia", TenantId::PLATFORM, StrictChange::Disable),
            ControlOutcome::Forbidden(_)
        ));
        // Pia creates this account alone, and so knows its password.
        assert_done(cluster.create(by("pia"), person("paul", TenantId::PLATFORM, &[Role::PlatformAdmin])));
        assert_eq!(proposed(cluster.switch("pia", TenantId::PLATFORM, StrictChange::Disable)), 1);
        assert_done(cluster.approve("paul", 1));
        assert_done(cluster.switch("pia", TenantId::PLATFORM, StrictChange::Disable));
        let control = cluster.control();
        assert_eq!((control.is_strict(TenantId::PLATFORM), control.is_strict(ACME)), (false, is_set_up));
    }
}

#[test]
fn strict_mode_and_proposals_are_read_back_from_their_rows() {
    let mut cluster = Cluster::strict();
    assert_eq!(proposed(cluster.reset("ada", "mia")), 1);
    assert_done(cluster.approve("bea", 1));
    cluster.plane.machine.reload().unwrap();
    let expected = StrictMode { is_enabled: true, is_set_up: true, ..StrictMode::default() };
    assert_eq!(cluster.control().strict_mode(ACME), expected);
    assert_done(cluster.reset("ada", "mia"));
    cluster.plane.machine.reload().unwrap();
    assert_eq!(cluster.control().proposals[&1].stage, ProposalStage::Done);
    assert_eq!(proposed(cluster.reset("ada", "mia")), 2);
}

#[test]
fn signed_roles_and_exposed_secrets_are_read_back_from_their_rows() {
    let mut cluster = Cluster::new(Edition::NEWEST);
    cluster.widen_a_group();
    let account = person("billing", ACME, &[Role::Auditor]);
    let owner = cluster.user("mia").id;
    let mut program = ServiceAccount { owner, expires_ms: u64::MAX, networks: Vec::new(), secrets: Vec::new() };
    program.rotate(&account.login, 0, &Fixed);
    let secret = program.secrets[0].session_id();
    let profile = Profile { service_account: Some(program.clone()), ..Profile::default() };
    assert_done(cluster.run(ControlCommand::KeepUser { account, profile, draft: system() }));
    assert_done(cluster.disable("ada", "mia"));
    program.owner = cluster.user("ada").id;
    let profile = Profile { version: 1, service_account: Some(program), ..Profile::default() };
    let account = cluster.user("billing");
    let billing = account.id;
    assert_done(cluster.run(ControlCommand::KeepUser { account, profile, draft: system() }));

    cluster.plane.machine.reload().unwrap();
    assert_eq!(cluster.grants("bob"), [Grant::unrestricted(Role::Reader)]);
    assert!(cluster.control().is_exposed(billing, secret) && !cluster.control().is_orphaned(billing));
}

// Invariant (upgrades): Commands in the log of the second release write no row of strict mode.
#[test]
fn an_older_edition_writes_none_of_the_new_rows_and_entries() {
    let [mut old, mut new] = [Edition::Second, Edition::Third].map(Cluster::new);
    for cluster in [&mut old, &mut new] {
        assert_done(cluster.reset("pia", "mia"));
    }
    assert_eq!(old.entries(), ["user.update - []"]);
    assert_eq!(new.entries(), ["user.update acme []", "access.bypass acme [credentials,platform]"]);
    assert_eq!(
        (old.widen_a_group(), new.widen_a_group()),
        (vec![Grant::unrestricted(Role::Agent)], vec![Grant::unrestricted(Role::Reader)])
    );
    let space = old.plane.machine.read_space();
    let rows = space.scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    assert!(rows.iter().all(|(key, _)| !b"bhmvy".contains(&key[0])));
}

#[test]
fn direct_roles_from_before_the_upgrade_need_attestations_once_they_or_the_policy_change() {
    let mut cluster = Cluster::new(Edition::Second);
    let policy = |version| {
        let concept =
            AccessPolicy { version, required_attestations: ["nda".to_owned()].into(), ..AccessPolicy::default() };
        ControlCommand::SetConcept { tenant: ACME, concept, draft: by("ada") }
    };
    let roles =
        |cluster: &Cluster, login| cluster.control().effective_account(cluster.user(login).id, 0).unwrap().grants.len();
    assert_done(cluster.run(policy(1)));
    cluster.edition = Edition::Third;
    assert_done(cluster.create(by("ada"), person("noa", ACME, &[Role::Reader])));
    assert_done(cluster.reset("ada", "mia"));
    assert_eq!([roles(&cluster, "mia"), roles(&cluster, "noa")], [1, 0]);
    assert_done(cluster.run(policy(2)));
    assert_eq!([roles(&cluster, "mia"), roles(&cluster, "ada")], [0, 1]);
}

#[test]
fn closed_proposals_are_removed_and_their_numbers_are_not_used_again() {
    let mut cluster = Cluster::strict();
    let kept = super::proposal::CLOSED_KEPT;
    for id in 1..=2 * kept as u64 + 1 {
        assert_eq!(proposed(cluster.reset("ada", "bea")), id);
        cluster.now_ms += PROPOSAL_LIFETIME_MS;
    }
    assert_eq!(cluster.control().proposals.len(), kept + 1);
}
