//! Tests of the roles that count for an account: signed ones, direct ones, and those of service accounts.

use super::account;
use identity::access::{Access, AccessPolicy, AccessRequest, Attestation, Group, GroupRole, Stage, Step};
use identity::rights::{Holder, Withheld};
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
struct Case {
    account: Account,
    profile: Profile,
    owner: Option<Profile>,
    policy: AccessPolicy,
    access: Access,
    signed: Vec<GroupRole>,
    is_strict: bool,
}

impl Case {
    fn new(direct: &[Role], signed: Vec<GroupRole>) -> Self {
        let account = account(5, direct.iter().copied().map(Grant::whole).collect());
        let group = Group {
            owner: UserId::new(1),
            roles: signed.clone(),
            purposes: [].into(),
            days_max: 90,
            is_automatic: false,
            emergency_hours: 0,
        };
        let request = AccessRequest { group: "staff".into(), purpose: "p".into(), why: "w".into(), until_ms: u64::MAX };
        let access = Access { stage: Stage::Granted(0), ..Access::new(1, TenantId::new(5), account.id, request) };
        let policy = AccessPolicy { groups: BTreeMap::from([("staff".into(), group)]), ..AccessPolicy::default() };
        Self { account, profile: Profile::default(), owner: None, policy, access, signed, is_strict: false }
    }

    fn holder(&self) -> Holder<'_> {
        Holder {
            account: &self.account,
            profile: &self.profile,
            owner: self.owner.as_ref(),
            policy: &self.policy,
            accesses: vec![(&self.access, &self.signed[..])],
            is_strict: self.is_strict,
            is_grandfathered: false,
            now_ms: NOW_MS,
        }
    }

    fn edit_group(&mut self, roles: Vec<GroupRole>) {
        self.policy.groups.get_mut("staff").unwrap().roles = roles;
    }

    fn separate(&mut self, one: &str, other: &str) {
        self.policy.apart = vec![[one, other].map(str::to_owned).into()];
    }

    /// Returns the grants that count.
    fn grants(&self) -> Vec<Grant> {
        self.holder().roles().into_iter().filter(|role| role.withheld.is_none()).map(|role| role.grant).collect()
    }

    /// Returns for each role the reason why it is withheld.
    fn withheld(&self) -> Vec<Option<Withheld>> {
        self.holder().roles().into_iter().map(|role| role.withheld).collect()
    }
}

fn whole(role: Role) -> GroupRole {
    GroupRole { name: role.name().into(), grant: Grant::whole(role), actions: None }
}

/// Returns a role for some fields of the first table.
fn limited(role: Role, fields: &[u16]) -> GroupRole {
    let tables = BTreeMap::from([(TableId::new(1), Some(fields.iter().copied().map(FieldId::new).collect()))]);
    GroupRole { grant: Grant { tables: Some(tables), ..Grant::whole(role) }, ..whole(role) }
}

fn clerk() -> GroupRole {
    GroupRole { name: "clerk".into(), actions: Some([Action::RecordRead].into()), ..whole(Role::Agent) }
}

fn attested(until_ms: Option<u64>) -> Profile {
    let attested = BTreeMap::from([("nda".into(), Attestation { how: "on file".into(), until_ms })]);
    Profile { attested, ..Profile::default() }
}

fn separation(one: &str, other: &str) -> Option<Withheld> {
    Some(Withheld::Separation(one.into(), other.into()))
}

fn any_role() -> impl Strategy<Value = GroupRole> {
    let fields = option::of(collection::btree_set((1..4_u16).prop_map(FieldId::new), 0..3));
    let tables = option::of(collection::btree_map((1..4_u32).prop_map(TableId::new), fields, 0..3));
    let actions = option::of(collection::btree_set(sample::select(ACTIONS.to_vec()), 0..3));
    let role = sample::select(vec![Role::Agent, Role::Reader, Role::Auditor]);
    (role, tables, actions).prop_map(|(role, tables, actions)| GroupRole {
        grant: Grant { tables, ..Grant::whole(role) },
        actions,
        ..whole(role)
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
fn a_member_may_do_exactly_what_was_signed_and_is_still_in_the_group() {
    let roles = || collection::vec(any_role(), 1..4);
    let outcome = TestRunner::deterministic().run(&(roles(), roles()), |(signed, current)| {
        let [of_signed, of_group] =
            [&signed, &current].map(|roles| roles.iter().map(GroupRole::narrowed).collect::<Vec<_>>());
        let mut case = Case::new(&[], signed);
        case.edit_group(current);
        let effective = case.grants();
        for action in ACTIONS {
            for (table, field) in (1..5_u32).flat_map(|table| (1..5_u16).map(move |field| (table, field))) {
                let by = |grants: &[Grant]| allows(grants, action, TableId::new(table), FieldId::new(field));
                assert_eq!(by(&effective), by(&of_signed) && by(&of_group), "{action} of {table}:{field}");
            }
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn an_edit_of_the_group_narrows_a_signed_role_and_never_widens_it() {
    let mut case = Case::new(&[], vec![limited(Role::Agent, &[1, 2])]);
    case.edit_group(vec![whole(Role::Agent), whole(Role::Auditor)]);
    assert_eq!(case.grants(), [limited(Role::Agent, &[1, 2]).grant]);
    case.edit_group(vec![limited(Role::Reader, &[2, 3])]);
    assert_eq!(case.grants(), [limited(Role::Reader, &[2]).grant]);
    case.edit_group(vec![whole(Role::Auditor)]);
    assert_eq!(case.withheld(), [Some(Withheld::Removed)]);
    case.policy.groups.clear();
    assert_eq!(case.withheld(), [Some(Withheld::Removed)]);
}

#[test]
fn every_role_but_an_administrator_s_needs_the_attestations() {
    let mut case = Case::new(&[Role::TenantAdmin, Role::Reader], vec![whole(Role::Auditor)]);
    case.policy.needs = ["nda".to_owned()].into();
    let missing = Some(Withheld::Unattested("nda".into()));
    for profile in [Profile::default(), attested(Some(NOW_MS))] {
        case.profile = profile;
        assert_eq!(case.withheld(), [None, missing.clone(), missing.clone()]);
    }
    case.profile = attested(Some(NOW_MS + 1));
    assert_eq!(case.withheld(), [None, None, None]);
}

#[test]
fn neither_a_custom_role_nor_a_wider_one_gets_around_a_separation() {
    let mut case = Case::new(&[Role::Auditor], vec![clerk()]);
    for apart in ["agent", "clerk", "reader"] {
        case.separate(apart, "auditor");
        assert_eq!(case.withheld(), [None, separation("auditor", "clerk")], "{apart}");
    }
    case.separate("clerk", "auditor");
    case.signed.clear();
    case.account.grants.push(Grant::whole(Role::Agent));
    assert_eq!(case.withheld(), [None, separation("auditor", "agent")]);
    case.separate("agent", "auditor");
    case.account.grants = vec![Grant::whole(Role::Auditor), Grant::whole(Role::Reader)];
    assert_eq!(case.withheld(), [None, None], "a reader is no agent");
}

#[test]
fn a_separation_keeps_the_administrator_s_role_and_counts_withheld_ones_as_conflicts() {
    let mut case = Case::new(&[Role::Agent, Role::TenantAdmin], Vec::new());
    case.separate("agent", "tenant-admin");
    assert_eq!(case.grants(), [Grant::whole(Role::TenantAdmin)]);
    case.policy.needs = ["nda".to_owned()].into();
    assert_eq!(case.holder().conflict(), separation("tenant-admin", "agent"));
}

#[test]
fn in_strict_mode_only_administrators_have_roles_that_nobody_approved() {
    let mut case =
        Case { is_strict: true, ..Case::new(&[Role::TenantAdmin, Role::Auditor], vec![whole(Role::Reader)]) };
    assert_eq!(case.withheld(), [None, Some(Withheld::Unapproved), None]);
    case.access.steps.push(Step { act: "grant".into(), by: None, position: None, at_ms: 0, hash: [0; 32], why: None });
    assert_eq!(case.grants(), [Grant::whole(Role::TenantAdmin)], "the system has granted it");
    let operator = Case { is_strict: true, ..Case::new(&[Role::PlatformAdmin, Role::Soc], Vec::new()) };
    assert_eq!(operator.withheld(), [None, None]);
}

#[test]
fn in_strict_mode_a_service_account_needs_networks_and_an_attested_owner() {
    let bound_to = |networks: &[&str]| {
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        Some(ServiceAccount { owner: UserId::new(1), expires_ms: u64::MAX, networks, secrets: Vec::new() })
    };
    let mut case = Case::new(&[Role::Reader], Vec::new());
    case.policy.needs = ["nda".to_owned()].into();
    case.profile.program = bound_to(&[]);
    assert_eq!(case.withheld(), [None]);
    case.is_strict = true;
    assert_eq!(case.withheld(), [Some(Withheld::Unbound)]);
    case.profile.program = bound_to(&["10.1.0.0/16", "::/0"]);
    assert_eq!(case.withheld(), [Some(Withheld::Unbound)]);
    case.profile.program = bound_to(&["10.1.0.0/16"]);
    assert_eq!(case.withheld(), [Some(Withheld::Orphaned)]);
    case.owner = Some(Profile::default());
    assert_eq!(case.withheld(), [Some(Withheld::OwnerUnattested("nda".into()))]);
    case.owner = Some(attested(None));
    assert_eq!(case.withheld(), [None]);
}

#[test]
fn an_administrator_who_is_limited_to_tables_manages_no_tables() {
    let mut case = Case::new(&[], Vec::new());
    case.account.grants = vec![limited(Role::TenantAdmin, &[1]).grant];
    let grants = case.grants();
    assert!(grants[0].omits(Action::TableManage) && !grants[0].omits(Action::UserManage));
    assert!(grants[0].omits(Action::BucketManage));
}
