//! Tests of the roles that count for an account: signed ones, direct ones, and those of service accounts.

use super::test_account;
use identity::access::{
    AccessGrant, AccessPolicy, AccessRequest, Attestation, Group, GroupRole, WorkflowStage, WorkflowStep,
};
use identity::rights::{RightsContext, WithheldReason};
use identity::service_account::ServiceAccount;
use identity::{Account, Action, Grant, Profile, Role};
use model::{FieldId, TableId, TenantId, UserId};
use proptest::prelude::Strategy;
use proptest::test_runner::TestRunner;
use proptest::{collection, option, sample};
use std::collections::BTreeMap;

const NOW_MS: u64 = 1_000;
const ACTIONS: [Action; 3] = [Action::RecordRead, Action::RecordWrite, Action::AuditValues];

/// An account with everything that its rights depend on. It has one grant, for the group `staff`.
struct RightsFixture {
    account: Account,
    profile: Profile,
    owner: Option<Profile>,
    policy: AccessPolicy,
    access_grant: AccessGrant,
    signed: Vec<GroupRole>,
    is_strict: bool,
}

impl RightsFixture {
    fn new(direct: &[Role], signed: Vec<GroupRole>) -> Self {
        let account = test_account(5, direct.iter().copied().map(Grant::unrestricted).collect());
        let group = Group {
            owner: UserId::new(1),
            roles: signed.clone(),
            purposes: [].into(),
            days_max: 90,
            is_automatic: false,
            emergency_hours: 0,
        };
        let request = AccessRequest { group: "staff".into(), purpose: "p".into(), why: "w".into(), until_ms: u64::MAX };
        let access_grant = AccessGrant {
            stage: WorkflowStage::Granted(0),
            ..AccessGrant::new(1, TenantId::new(5), account.id, request)
        };
        let policy = AccessPolicy { groups: BTreeMap::from([("staff".into(), group)]), ..AccessPolicy::default() };
        Self { account, profile: Profile::default(), owner: None, policy, access_grant, signed, is_strict: false }
    }

    fn rights_context(&self) -> RightsContext<'_> {
        RightsContext {
            account: &self.account,
            profile: &self.profile,
            owner: self.owner.as_ref(),
            policy: &self.policy,
            access_grants: vec![(&self.access_grant, &self.signed[..])],
            is_strict: self.is_strict,
            is_grandfathered: false,
            now_ms: NOW_MS,
        }
    }

    fn edit_group(&mut self, roles: Vec<GroupRole>) {
        self.policy.groups.get_mut("staff").unwrap().roles = roles;
    }

    fn set_separation(&mut self, first: &str, second: &str) {
        self.policy.separation_of_duties = vec![[first, second].map(str::to_owned).into()];
    }

    /// Returns the grants that count.
    fn effective_grants(&self) -> Vec<Grant> {
        self.rights_context()
            .roles()
            .into_iter()
            .filter(|role| role.withheld.is_none())
            .map(|role| role.grant)
            .collect()
    }

    /// Returns for each role the reason why it is withheld.
    fn withheld_reasons(&self) -> Vec<Option<WithheldReason>> {
        self.rights_context().roles().into_iter().map(|role| role.withheld).collect()
    }
}

fn unrestricted_role(role: Role) -> GroupRole {
    GroupRole { name: role.name().into(), grant: Grant::unrestricted(role), actions: None }
}

/// Returns a role for some fields of the first table.
fn limited_role(role: Role, fields: &[u16]) -> GroupRole {
    let tables = BTreeMap::from([(TableId::new(1), Some(fields.iter().copied().map(FieldId::new).collect()))]);
    GroupRole { grant: Grant { tables: Some(tables), ..Grant::unrestricted(role) }, ..unrestricted_role(role) }
}

fn clerk() -> GroupRole {
    GroupRole { name: "clerk".into(), actions: Some([Action::RecordRead].into()), ..unrestricted_role(Role::Agent) }
}

fn attested_profile(until_ms: Option<u64>) -> Profile {
    let attestations = BTreeMap::from([("nda".into(), Attestation { evidence: "on file".into(), until_ms })]);
    Profile { attestations, ..Profile::default() }
}

fn separation_reason(first: &str, second: &str) -> Option<WithheldReason> {
    Some(WithheldReason::SeparationOfDuties(first.into(), second.into()))
}

fn any_role() -> impl Strategy<Value = GroupRole> {
    let fields = option::of(collection::btree_set((1..4_u16).prop_map(FieldId::new), 0..3));
    let tables = option::of(collection::btree_map((1..4_u32).prop_map(TableId::new), fields, 0..3));
    let actions = option::of(collection::btree_set(sample::select(ACTIONS.to_vec()), 0..3));
    let role = sample::select(vec![Role::Agent, Role::Reader, Role::Auditor]);
    (role, tables, actions).prop_map(|(role, tables, actions)| GroupRole {
        grant: Grant { tables, ..Grant::unrestricted(role) },
        actions,
        ..unrestricted_role(role)
    })
}

/// Decides about one field, without the code that intersects grants.
fn allows(grants: &[Grant], action: Action, table: TableId, field: FieldId) -> bool {
    grants.iter().any(|grant| {
        let has_action = match action {
            Action::RecordRead => matches!(grant.role, Role::Agent | Role::Reader),
            Action::RecordWrite => grant.role == Role::Agent,
            _ => grant.role == Role::Auditor,
        };
        let has_field = grant.tables.as_ref().is_none_or(|tables| {
            tables.get(&table).is_some_and(|fields| fields.as_ref().is_none_or(|fields| fields.contains(&field)))
        });
        has_action && has_field && grant.actions.as_ref().is_none_or(|actions| actions.contains(&action))
    })
}

// Invariant (access): A member has the rights that were signed and are still in the group, and no others.
#[test]
fn group_member_gets_intersection_of_approved_and_current_roles() {
    let roles = || collection::vec(any_role(), 1..4);
    let outcome = TestRunner::deterministic().run(&(roles(), roles()), |(signed, current)| {
        let [signed_grants, group_grants] =
            [&signed, &current].map(|roles| roles.iter().map(GroupRole::effective_grant).collect::<Vec<_>>());
        let mut fixture = RightsFixture::new(&[], signed);
        fixture.edit_group(current);
        let effective = fixture.effective_grants();
        for action in ACTIONS {
            for (table, field) in (1..5_u32).flat_map(|table| (1..5_u16).map(move |field| (table, field))) {
                let is_allowed_by = |grants: &[Grant]| allows(grants, action, TableId::new(table), FieldId::new(field));
                assert_eq!(
                    is_allowed_by(&effective),
                    is_allowed_by(&signed_grants) && is_allowed_by(&group_grants),
                    "{action} of {table}:{field}"
                );
            }
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn editing_group_never_widens_approved_role() {
    let mut fixture = RightsFixture::new(&[], vec![limited_role(Role::Agent, &[1, 2])]);
    fixture.edit_group(vec![unrestricted_role(Role::Agent), unrestricted_role(Role::Auditor)]);
    assert_eq!(fixture.effective_grants(), [limited_role(Role::Agent, &[1, 2]).grant]);
    fixture.edit_group(vec![limited_role(Role::Reader, &[2, 3])]);
    assert_eq!(fixture.effective_grants(), [limited_role(Role::Reader, &[2]).grant]);
    fixture.edit_group(vec![unrestricted_role(Role::Auditor)]);
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::RemovedFromGroup)]);
    fixture.policy.groups.clear();
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::RemovedFromGroup)]);
}

#[test]
fn non_admin_roles_are_inactive_without_required_nda() {
    let mut fixture = RightsFixture::new(&[Role::TenantAdmin, Role::Reader], vec![unrestricted_role(Role::Auditor)]);
    fixture.policy.required_attestations = ["nda".to_owned()].into();
    let missing = Some(WithheldReason::MissingAttestation("nda".into()));
    for profile in [Profile::default(), attested_profile(Some(NOW_MS))] {
        fixture.profile = profile;
        assert_eq!(fixture.withheld_reasons(), [None, missing.clone(), missing.clone()]);
    }
    fixture.profile = attested_profile(Some(NOW_MS + 1));
    assert_eq!(fixture.withheld_reasons(), [None, None, None]);
}

#[test]
fn separation_of_duties_applies_to_roles_with_overlapping_permissions() {
    let mut fixture = RightsFixture::new(&[Role::Auditor], vec![clerk()]);
    for separated_role in ["agent", "clerk", "reader"] {
        fixture.set_separation(separated_role, "auditor");
        assert_eq!(fixture.withheld_reasons(), [None, separation_reason("auditor", "clerk")], "{separated_role}");
    }
    fixture.set_separation("clerk", "auditor");
    fixture.signed.clear();
    fixture.account.grants.push(Grant::unrestricted(Role::Agent));
    assert_eq!(fixture.withheld_reasons(), [None, separation_reason("auditor", "agent")]);
    fixture.set_separation("agent", "auditor");
    fixture.account.grants = vec![Grant::unrestricted(Role::Auditor), Grant::unrestricted(Role::Reader)];
    assert_eq!(fixture.withheld_reasons(), [None, None], "a reader is no agent");
}

#[test]
fn administrator_role_wins_separation_of_duties_conflict() {
    let mut fixture = RightsFixture::new(&[Role::Agent, Role::TenantAdmin], Vec::new());
    fixture.set_separation("agent", "tenant-admin");
    assert_eq!(fixture.effective_grants(), [Grant::unrestricted(Role::TenantAdmin)]);
    fixture.policy.required_attestations = ["nda".to_owned()].into();
    assert_eq!(fixture.rights_context().separation_violation(), separation_reason("tenant-admin", "agent"));
}

#[test]
fn strict_mode_withholds_unapproved_non_administrator_roles() {
    let mut fixture = RightsFixture {
        is_strict: true,
        ..RightsFixture::new(&[Role::TenantAdmin, Role::Auditor], vec![unrestricted_role(Role::Reader)])
    };
    assert_eq!(fixture.withheld_reasons(), [None, Some(WithheldReason::Unapproved), None]);
    fixture.access_grant.steps.push(WorkflowStep {
        action: "grant".into(),
        actor: None,
        position: None,
        at_ms: 0,
        hash: [0; 32],
        reason: None,
    });
    assert_eq!(fixture.effective_grants(), [Grant::unrestricted(Role::TenantAdmin)], "the system has granted it");
    let operator =
        RightsFixture { is_strict: true, ..RightsFixture::new(&[Role::PlatformAdmin, Role::Soc], Vec::new()) };
    assert_eq!(operator.withheld_reasons(), [None, None]);
}

#[test]
fn strict_mode_requires_ip_allowlist_and_owner_for_service_accounts() {
    let bound_to = |networks: &[&str]| {
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        Some(ServiceAccount { owner: UserId::new(1), expires_ms: u64::MAX, networks, secrets: Vec::new() })
    };
    let mut fixture = RightsFixture::new(&[Role::Reader], Vec::new());
    fixture.policy.required_attestations = ["nda".to_owned()].into();
    fixture.profile.service_account = bound_to(&[]);
    assert_eq!(fixture.withheld_reasons(), [None]);
    fixture.is_strict = true;
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::NotBoundToNetworks)]);
    fixture.profile.service_account = bound_to(&["10.1.0.0/16", "::/0"]);
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::NotBoundToNetworks)]);
    fixture.profile.service_account = bound_to(&["10.1.0.0/16"]);
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::MissingOwner)]);
    fixture.owner = Some(Profile::default());
    assert_eq!(fixture.withheld_reasons(), [Some(WithheldReason::OwnerMissingAttestation("nda".into()))]);
    fixture.owner = Some(attested_profile(None));
    assert_eq!(fixture.withheld_reasons(), [None]);
}

#[test]
fn table_limited_administrator_cannot_manage_tables() {
    let mut fixture = RightsFixture::new(&[], Vec::new());
    fixture.account.grants = vec![limited_role(Role::TenantAdmin, &[1]).grant];
    let grants = fixture.effective_grants();
    assert!(grants[0].omits(Action::TableManage) && !grants[0].omits(Action::UserManage));
    assert!(grants[0].omits(Action::BucketManage));
}
