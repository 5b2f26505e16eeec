//! Tests for the permissions of roles and for fences, and that capabilities agree with Cedar.

use super::test_account;
use identity::policy::{FENCE_POLICIES, ROLE_POLICIES, check_policy_text};
use identity::{Account, Action, Capability, FieldMask, Grant, Policy, PolicyError, Resource, Role, Subject};
use model::{FieldId, TableId, TenantId};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

static POLICY: LazyLock<Arc<Policy>> = LazyLock::new(Arc::default);

fn own_resource(action: Action) -> Resource {
    let tenant = TenantId::new(5);
    if action.is_table_action() { Resource::Table(tenant, TableId::new(1)) } else { Resource::Tenant(tenant) }
}

#[test]
fn each_role_permits_exactly_its_actions() {
    use Action::*;
    let cases: &[(Role, &[Action])] = &[
        (Role::TenantAdmin, &[TableRead, TableManage, BucketManage, UserManage, TenantRead]),
        (Role::Agent, &[RecordRead, RecordWrite, RecordDelete, TableRead]),
        (Role::Reader, &[RecordRead, TableRead]),
        (Role::Soc, &[IncidentRead, IncidentManage, EventIngest, EventSearch, BlockRead]),
        (Role::Auditor, &[AuditRead, AuditValues]),
        (Role::Provisioner, &[UserProvision]),
        (Role::Firewall, &[BlockRead]),
        (Role::BucketAdmin, &[BucketManage, TableRead]),
        (Role::Custodian, &[LockBypass]),
    ];
    for (role, expected) in cases {
        let account = test_account(5, vec![Grant::unrestricted(*role)]);
        let subject = Subject::new(&account, true);
        for action in Action::ALL {
            let allowed = POLICY.decide(subject, *action, own_resource(*action)).is_ok();
            assert_eq!(allowed, expected.contains(action) || *action == SelfManage, "{role} {action}");
        }
    }
}

#[test]
fn platform_admin_cannot_access_tenant_data() {
    use Action::*;
    let management_actions = [TenantRead, TenantManage, UserManage];
    let admin = test_account(0, vec![Grant::unrestricted(Role::PlatformAdmin)]);
    for action in Action::ALL {
        let decision = POLICY.decide(Subject::new(&admin, true), *action, own_resource(*action));
        assert_eq!(decision.is_ok(), management_actions.contains(action), "{action}");
    }
    let platform = Resource::Tenant(TenantId::PLATFORM);
    for (role, action) in
        [(Role::PlatformAdmin, ClusterManage), (Role::PlatformAdmin, ClusterRead), (Role::Soc, ClusterRead)]
    {
        let operator = test_account(0, vec![Grant::unrestricted(role)]);
        assert!(POLICY.decide(Subject::new(&operator, true), action, platform).is_ok());
        let outsider = test_account(5, vec![Grant::unrestricted(role)]);
        assert!(POLICY.decide(Subject::new(&outsider, true), action, platform).is_err());
    }
    let misplaced = test_account(5, vec![Grant::unrestricted(Role::PlatformAdmin), Grant::unrestricted(Role::Agent)]);
    let denied = POLICY.decide(Subject::new(&misplaced, true), RecordRead, own_resource(RecordRead)).unwrap_err();
    assert!(denied.fences.contains("fence-platform"), "{denied:?}");
}

#[test]
fn denial_reports_missing_second_factor_or_password_change() {
    let admin = test_account(5, vec![Grant::unrestricted(Role::TenantAdmin)]);
    let denied =
        POLICY.decide(Subject::new(&admin, false), Action::UserManage, own_resource(Action::UserManage)).unwrap_err();
    assert!(denied.needs_second_factor() && !denied.needs_password_change());
    let must_change_password = Account { must_change: true, ..test_account(5, vec![Grant::unrestricted(Role::Agent)]) };
    let denied = POLICY
        .decide(Subject::new(&must_change_password, true), Action::RecordRead, own_resource(Action::RecordRead))
        .unwrap_err();
    assert!(denied.needs_password_change() && !denied.needs_second_factor());
    let reader = test_account(5, vec![Grant::unrestricted(Role::Reader)]);
    let denied =
        POLICY.decide(Subject::new(&reader, true), Action::RecordWrite, own_resource(Action::RecordWrite)).unwrap_err();
    assert!(denied.fences.is_empty(), "no role permits it");
}

#[test]
fn field_limited_grants_combine_by_union() {
    let fields = |ids: &[u16]| ids.iter().copied().map(FieldId::new).collect();
    let limited = |role, table, mask| Grant {
        tables: Some(BTreeMap::from([(TableId::new(table), mask)])),
        ..Grant::unrestricted(role)
    };
    let carol = test_account(
        5,
        vec![
            limited(Role::Reader, 1, Some(fields(&[1, 2]))),
            limited(Role::Agent, 1, Some(fields(&[3]))),
            limited(Role::Agent, 2, None),
        ],
    );
    let capability = Capability::new(&POLICY, Subject::new(&carol, false));
    let allows = |action, table| capability.check_table(action, TableId::new(table)).ok();
    assert_eq!(allows(Action::RecordRead, 1), Some(FieldMask::only(fields(&[1, 2, 3]))));
    assert_eq!(allows(Action::RecordWrite, 1), Some(FieldMask::only(fields(&[3]))));
    assert_eq!(allows(Action::RecordDelete, 1), None, "deleting needs all fields");
    assert_eq!(allows(Action::RecordDelete, 2), Some(FieldMask::all()));
    assert_eq!(allows(Action::RecordRead, 3), None);
    assert!(capability.check_tenant(Action::SelfManage, carol.tenant).is_ok());
    assert!(capability.check_tenant(Action::SelfManage, TenantId::new(6)).is_err());
}

#[test]
fn cedar_policy_with_hard_coded_user_tenant_or_table_is_rejected() {
    check_policy_text(&[ROLE_POLICIES, FENCE_POLICIES].concat()).unwrap();
    let literal = |text: &str, expected: &str| match check_policy_text(text) {
        Err(PolicyError::Literal { policy, literal }) => {
            assert_eq!((policy.as_str(), literal.as_str()), ("x", expected));
        }
        other => panic!("{text}: {other:?}"),
    };
    literal(r#"@id("x") permit (principal == User::"u7", action, resource);"#, r#"User::"u7""#);
    literal(r#"@id("x") permit (principal, action, resource == Table::"t5/tb1");"#, r#"Table::"t5/tb1""#);
    literal(r#"@id("x") permit (principal, action, resource) when { principal == User::"u7" };"#, r#"User::"u7""#);
    literal(r#"@id("x") permit (principal, action, resource in Tenant::"t5");"#, r#"Tenant::"t5""#);
    literal(
        r#"@id("x") forbid (principal, action, resource) unless { [User::"a"].contains(principal) };"#,
        r#"User::"a""#,
    );
}

#[test]
fn invalid_cedar_policy_error_has_line_and_reason() {
    let check = |text: &str| check_policy_text(text).unwrap_err();
    let syntax = check("@id(\"x\")\npermit (principal,\n  action resource);");
    assert!(matches!(syntax, PolicyError::Syntax { line: 3, .. }), "{syntax:?}");
    assert!(matches!(check("permit (principal, action, resource);"), PolicyError::Unnamed { .. }));
    let duplicate_id =
        r#"@id("x") forbid (principal, action, resource); @id("x") forbid (principal, action, resource);"#;
    assert!(matches!(check(duplicate_id), PolicyError::Unnamed { .. }));
    let template = r#"@id("x") permit (principal == ?principal, action, resource);"#;
    assert!(matches!(check(template), PolicyError::Unnamed { .. }));
    let unknown = r#"@id("x") permit (principal, action, resource) when { principal.password == "x" };"#;
    assert!(matches!(check(unknown), PolicyError::Invalid { .. }));
    let action = r#"@id("x") permit (principal, action == Action::"record.steal", resource);"#;
    assert!(matches!(check(action), PolicyError::Invalid { .. }));
    assert_eq!(check(&" ".repeat(300_000)), PolicyError::TooLarge);
}

#[test]
fn no_built_in_deny_policy_is_redundant() {
    let account_with_role = |tenant, role| test_account(tenant, vec![Grant::unrestricted(role)]);
    let tables = Some(BTreeMap::from([(TableId::new(1), Some([FieldId::new(1)].into()))]));
    let masked = test_account(5, vec![Grant { tables, ..Grant::unrestricted(Role::Agent) }]);
    let must_change_password = Account { must_change: true, ..account_with_role(5, Role::Agent) };
    let own_tenant = TenantId::new(5);
    let other = TenantId::new(6);
    let cases = [
        (
            "fence-tenant",
            account_with_role(5, Role::Agent),
            true,
            Action::RecordRead,
            Resource::Table(other, TableId::new(1)),
        ),
        (
            "fence-platform",
            account_with_role(5, Role::PlatformAdmin),
            true,
            Action::UserManage,
            Resource::Tenant(own_tenant),
        ),
        (
            "fence-search",
            test_account(0, vec![Grant::unrestricted(Role::PlatformAdmin), Grant::unrestricted(Role::Soc)]),
            true,
            Action::EventSearch,
            Resource::Tenant(own_tenant),
        ),
        ("fence-cluster", account_with_role(5, Role::Soc), true, Action::ClusterRead, Resource::Tenant(own_tenant)),
        (
            "fence-second-factor",
            account_with_role(5, Role::TenantAdmin),
            false,
            Action::UserManage,
            Resource::Tenant(own_tenant),
        ),
        ("fence-must-change", must_change_password, true, Action::RecordRead, own_resource(Action::RecordRead)),
        ("fence-table", masked.clone(), true, Action::RecordRead, Resource::Table(own_tenant, TableId::new(2))),
        ("fence-delete", masked, true, Action::RecordDelete, own_resource(Action::RecordDelete)),
    ];
    let fences: Vec<_> = FENCE_POLICIES.split("@id").skip(1).collect();
    assert_eq!(fences.len(), cases.len());
    for (name, account, second_factor, action, resource) in cases {
        let others = fences.iter().filter(|text| !text.starts_with(&format!("(\"{name}\")")));
        let other_fences: String = others.map(|text| format!("@id{text}")).collect();
        let subject = Subject::new(&account, second_factor);
        let denied = POLICY.decide(subject, action, resource).unwrap_err();
        assert_eq!(denied.fences, [name.to_owned()].into());
        let decision =
            Policy::parse(&[ROLE_POLICIES, &other_fences].concat()).unwrap().decide(subject, action, resource);
        assert!(decision.is_ok(), "without {name}: {decision:?}");
    }
}

#[test]
fn empty_cedar_policy_denies_everything() {
    let empty = Policy::parse("").unwrap();
    let carol = test_account(5, vec![Grant::unrestricted(Role::Agent)]);
    for action in Action::ALL {
        assert!(empty.decide(Subject::new(&carol, true), *action, own_resource(*action)).is_err());
    }
}

fn any_grant() -> impl Strategy<Value = Grant> {
    let fields = prop::option::of(prop::collection::btree_set((0u16..4).prop_map(FieldId::new), 0..3));
    let tables = prop::option::of(prop::collection::btree_map((0u32..4).prop_map(TableId::new), fields, 0..3));
    let actions = prop::collection::btree_set(prop::sample::select(Action::ALL), 0..6);
    let limited = (tables, prop::option::weighted(0.3, actions));
    (0..Role::ALL.len(), limited).prop_map(|(role, (tables, actions))| Grant { role: Role::ALL[role], tables, actions })
}

fn any_account() -> impl Strategy<Value = Account> {
    let tenant = prop::sample::select(vec![0u64, 5, 6, u64::MAX]);
    // Includes accounts that cannot be created: the fences must hold on their own.
    (tenant, prop::collection::vec(any_grant(), 0..4), prop::bool::weighted(0.2))
        .prop_map(|(tenant, grants, must_change)| Account { must_change, ..test_account(tenant, grants) })
}

fn every_resource() -> impl Iterator<Item = Resource> {
    [0, 5, 6, u64::MAX].into_iter().map(TenantId::new).flat_map(|tenant| {
        let tables = (0..4).map(move |table| Resource::Table(tenant, TableId::new(table)));
        std::iter::once(Resource::Tenant(tenant)).chain(tables)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    // Invariant (access): Cached permissions equal the decisions of the policy.
    #[test]
    fn cached_permissions_match_cedar_decisions(account in any_account(), second_factor in any::<bool>()) {
        let subject = Subject::new(&account, second_factor);
        let capability = Capability::new(&POLICY, subject);
        for (action, resource) in Action::ALL.iter().flat_map(|action| every_resource().map(|resource| (*action, resource))) {
            let decision = POLICY.decide(subject, action, resource);
            prop_assert_eq!(&capability.decide(action, resource), &decision, "{} {:?}", action, resource);
            let Ok(mask) = decision else { continue };
            let (Resource::Tenant(tenant) | Resource::Table(tenant, _)) = resource;
            if tenant != account.tenant {
                prop_assert!(account.tenant == TenantId::PLATFORM);
                let is_platform_admin = account.roles().contains(&Role::PlatformAdmin);
                let is_allowed = match action {
                    Action::TenantRead | Action::TenantManage | Action::UserManage => is_platform_admin,
                    Action::EventSearch => !is_platform_admin && account.roles().contains(&Role::Soc),
                    Action::AuditValues => !is_platform_admin && account.roles().contains(&Role::Auditor),
                    _ => false,
                };
                prop_assert!(is_allowed, "{}", action);
            }
            if action != Action::SelfManage {
                prop_assert!(!account.must_change);
                prop_assert!(second_factor || !account.needs_second_factor());
            }
            if let Resource::Table(_, table) = resource {
                for field in (0..4).map(FieldId::new).filter(|field| mask.allows(*field)) {
                    prop_assert!(account.grants.iter().any(|grant| grant.mask(table).allows(field)));
                }
                prop_assert!(action != Action::RecordDelete || mask.allows_all());
            }
        }
    }

    #[test]
    fn cedar_policy_check_never_panics_on_arbitrary_text(text in "\\PC{0,120}") {
        let _ = check_policy_text(&text);
    }
}

#[test]
fn deeply_nested_policy_is_rejected() {
    let policy = |inner: &str| format!("@id(\"x\") permit(principal, action, resource) when {{ {inner} }};");
    for (open, close) in [("(", ")"), ("[", "]"), ("(\")\" == ", ")"), ("( // )\n", ")")] {
        let text = policy(&format!("{}true{}", open.repeat(10_000), close.repeat(10_000)));
        assert_eq!(check_policy_text(&text), Err(PolicyError::TooDeep));
    }
    assert_eq!(check_policy_text(&policy(&format!("{}true{}", "(".repeat(20), ")".repeat(20)))), Ok(()));
}

#[test]
fn permission_cache_is_shared_only_by_users_with_equivalent_roles() {
    let account_with_role = |tenant, role| test_account(tenant, vec![Grant::unrestricted(role)]);
    let first = Capability::new(&POLICY, Subject::new(&account_with_role(5, Role::Agent), true));
    let narrow = Grant { tables: Some([(TableId::new(1), None)].into()), ..Grant::unrestricted(Role::Agent) };
    let equivalent = test_account(6, vec![narrow]);
    let subject = Subject::new(&equivalent, true);
    let second = first.for_equivalent_subject(subject).unwrap();
    let requests = || Action::ALL.iter().flat_map(|action| every_resource().map(|resource| (*action, resource)));
    // The first subject fills the cache, so the second reads verdicts that were computed for another tenant.
    requests().for_each(|(action, resource)| drop(first.decide(action, resource)));
    for (action, resource) in requests() {
        assert_eq!(second.decide(action, resource), POLICY.decide(subject, action, resource), "{action} {resource:?}");
    }
    assert!(first.for_equivalent_subject(Subject::new(&equivalent, false)).is_none());
    let custom =
        test_account(5, vec![Grant { actions: Some([Action::RecordRead].into()), ..Grant::unrestricted(Role::Agent) }]);
    for other in [
        account_with_role(0, Role::Agent),
        account_with_role(5, Role::Reader),
        custom,
        Account { must_change: true, ..equivalent },
    ] {
        assert!(first.for_equivalent_subject(Subject::new(&other, true)).is_none(), "{other:?}");
    }
}
