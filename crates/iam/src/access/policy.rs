//! Validates access policies, and converts the names of people, tables and fields in them to ids. The API calls a
//! policy `concept`, its separation of duties `apart`, and the role that a custom role narrows `like`.

use super::AccessWorkflow;
use crate::types::{
    AccessGroup, AccessPolicyView, AccessRole, CustomRole, Deputy as DeputyView, Grant as GrantView, Term as TermView,
};
use crate::view::{parse_grants, table_list};
use api::ApiResult;
use api::problem::{Problem, Violation};
use identity::access::{AccessPolicy, Deputy, Group, GroupRole, Office, OfficeTerm};
use identity::role::GRANTS_MAX;
use identity::{Action, Grant, Role};
use machine::control::ControlState;
use model::{TenantId, UserId};
use std::collections::{BTreeMap, BTreeSet};

/// The highest number of groups, of custom roles, and of sets of roles that exclude each other.
const ITEMS_MAX: usize = 200;
/// The highest number of days for which access can be granted.
const DAYS_MAX: u16 = 366;
const EMERGENCY_HOURS_MAX: u8 = 24;

struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.0.push(Violation { at: path.into(), message: message.into() });
    }
}

impl AccessWorkflow {
    /// Returns a tenant's access policy. Tables and fields have their current names, so that applying it again after a
    /// rename grants the same as before.
    pub(super) fn policy_view(&self, tenant: TenantId) -> AccessPolicyView {
        let control = self.node.control();
        let policy = control.access.policy(tenant);
        let mut view: AccessPolicyView = serde_json::from_str(&policy.document).unwrap_or_default();
        for (name, group) in &mut view.groups {
            let stored = policy.groups.get(name).map_or(&[][..], |group| &group.roles);
            for (submitted, stored) in group.roles.iter_mut().zip(stored) {
                // Keep the author's order while the names still mean the same.
                if self.parse_table_grant(tenant, stored.grant.role, submitted).ok().as_ref() != Some(&stored.grant) {
                    *submitted = role_view(&control, tenant, stored);
                }
            }
        }
        AccessPolicyView { version: policy.version, ..view }
    }

    /// Checks an access policy and resolves its names. The error lists all violations.
    pub(super) fn parse_policy(&self, tenant: TenantId, view: &AccessPolicyView) -> ApiResult<AccessPolicy> {
        let mut violations = Violations(Vec::new());
        let counts = [("groups", view.groups.len()), ("roles", view.roles.len()), ("apart", view.apart.len())];
        for (path, _) in counts.into_iter().filter(|(_, count)| *count > ITEMS_MAX) {
            violations.add(path, format!("at most {ITEMS_MAX}"));
        }
        let current_roles = self.policy_view(tenant).roles;
        for (name, role) in &view.roles {
            // A custom role keeps its name when a release adds a built-in one.
            if Role::parse(name).is_some() && !current_roles.contains_key(name) {
                violations.add(format!("roles.{name}"), "a role with this name already exists");
            }
            validate_custom_role(&mut violations, name, role);
        }
        let mut groups = BTreeMap::new();
        for (name, group) in &view.groups {
            if let Some(group) = self.parse_group(&mut violations, tenant, view, (name, group)) {
                groups.insert(name.clone(), group);
            }
        }
        for (index, exclusive_roles) in view.apart.iter().enumerate() {
            let unknown =
                exclusive_roles.iter().find(|name| Role::parse(name).is_none() && !view.roles.contains_key(*name));
            if let Some(name) = unknown {
                violations.add(format!("apart[{index}]"), format!("there is no role '{name}'"));
            }
        }
        let terms = |violations: &mut Violations, path: &str, terms: &[TermView]| {
            let resolve = |(index, term): (usize, &TermView)| {
                let span = (term.from_ms, term.until_ms);
                self.parse_term(violations, tenant, format!("{path}[{index}].holder"), &term.holder, span)
            };
            terms.iter().enumerate().filter_map(resolve).collect::<Vec<_>>()
        };
        let cio = terms(&mut violations, "offices.cio", &view.offices.cio);
        let cto = terms(&mut violations, "offices.cto", &view.offices.cto);
        let mut deputies = Vec::new();
        for (index, DeputyView { of: person, deputy, from_ms, until_ms }) in view.deputies.iter().enumerate() {
            let term = self.parse_term(
                &mut violations,
                tenant,
                format!("deputies[{index}].deputy"),
                deputy,
                (*from_ms, *until_ms),
            );
            let person = self.find_person(&mut violations, tenant, format!("deputies[{index}].of"), person);
            deputies.extend(person.zip(term).map(|(person, term)| Deputy { person, term }));
        }
        let previous = self.node.control().access.policy(tenant);
        let policy = AccessPolicy {
            since_ms: if previous.version == 0 { self.node.world.clock.wall_ms() } else { previous.since_ms },
            version: view.version.saturating_add(1),
            document: serde_json::to_string(view).expect("names and numbers have a JSON form"),
            groups,
            separation_of_duties: view
                .apart
                .iter()
                .map(|exclusive_roles| exclusive_roles.iter().cloned().collect())
                .collect(),
            offices: BTreeMap::from([(Office::Cio, cio), (Office::Cto, cto)]),
            deputies,
            required_attestations: view.needs.iter().cloned().collect(),
        };
        for (name, group) in &policy.groups {
            if policy.conflicting_roles(&group.roles.iter().map(GroupRole::to_named_role).collect::<Vec<_>>()).is_some()
            {
                violations.add(format!("groups.{name}.roles"), "the group's roles violate separation of duties");
            }
        }
        if violations.0.is_empty() { Ok(policy) } else { Err(Problem::Invalid { violations: violations.0 }) }
    }

    fn parse_group(
        &self,
        violations: &mut Violations,
        tenant: TenantId,
        policy: &AccessPolicyView,
        (name, group): (&str, &AccessGroup),
    ) -> Option<Group> {
        let path = format!("groups.{name}");
        if let Err(error) = model::schema::check_name(name) {
            violations.add(&path, error.to_string());
        }
        if !(1..=DAYS_MAX).contains(&group.days_max) {
            violations.add(format!("{path}.days_max"), format!("1 to {DAYS_MAX}"));
        }
        if group.emergency_hours > EMERGENCY_HOURS_MAX {
            violations.add(format!("{path}.emergency_hours"), format!("at most {EMERGENCY_HOURS_MAX}"));
        }
        // A group without roles gives entry to a site, or the right to sign releases off.
        if group.roles.len() > GRANTS_MAX {
            violations.add(format!("{path}.roles"), format!("at most {GRANTS_MAX}"));
        }
        let mut roles = Vec::new();
        for (index, role) in group.roles.iter().enumerate() {
            match self.parse_group_role(tenant, policy, role) {
                Ok(role) => roles.push(role),
                Err(message) => violations.add(format!("{path}.roles[{index}]"), message),
            }
        }
        Some(Group {
            owner: self.find_person(violations, tenant, format!("{path}.owner"), &group.owner)?,
            roles,
            purposes: group.purposes.iter().cloned().collect(),
            days_max: group.days_max,
            is_automatic: group.automatic,
            emergency_hours: group.emergency_hours,
        })
    }

    fn parse_group_role(
        &self,
        tenant: TenantId,
        policy: &AccessPolicyView,
        role: &AccessRole,
    ) -> Result<GroupRole, String> {
        let custom = policy.roles.get(&role.role);
        let base = Role::parse(custom.map_or(&role.role, |custom| &custom.like));
        let base = base.ok_or_else(|| format!("there is no role '{}'", role.role))?;
        if base == Role::PlatformAdmin && tenant != TenantId::PLATFORM {
            return Err("only the platform has this role".into());
        }
        let grant = self.parse_table_grant(tenant, base, role)?;
        let actions = custom.and_then(|custom| custom.actions.as_ref()).map(|actions| {
            let mut parsed_actions: BTreeSet<Action> =
                actions.iter().filter_map(|action| Action::parse(action)).collect();
            // Roles that work with records have to know their table.
            if parsed_actions.iter().any(|action| action.is_table_action()) {
                parsed_actions.insert(Action::TableRead);
            }
            parsed_actions
        });
        Ok(GroupRole { name: role.role.clone(), grant, actions })
    }

    /// Returns the grant of a built-in role for the tables of `role`, each `TABLE` or `TABLE:FIELD,FIELD`.
    fn parse_table_grant(&self, tenant: TenantId, base: Role, role: &AccessRole) -> Result<Grant, String> {
        let split = |table: &String| match table.split_once(':') {
            None => (table.clone(), None),
            Some((table, fields)) => {
                (table.to_owned(), Some(fields.split_terminator(',').map(str::to_owned).collect()))
            }
        };
        let tables = role.tables.as_ref().map(|tables| tables.iter().map(split).collect());
        match parse_grants(&self.node, tenant, &[GrantView { role: base.name().into(), tables }]) {
            Ok(mut grants) => Ok(grants.remove(0)),
            Err(Problem::Invalid { violations }) => {
                Err(violations.into_iter().map(|violation| violation.message).collect::<Vec<_>>().join(", "))
            }
            Err(other) => Err(other.to_string()),
        }
    }

    fn parse_term(
        &self,
        violations: &mut Violations,
        tenant: TenantId,
        path: String,
        login: &str,
        (from_ms, until_ms): (Option<u64>, Option<u64>),
    ) -> Option<OfficeTerm> {
        let holder = self.find_person(violations, tenant, path, login)?;
        Some(OfficeTerm { holder, from_ms: from_ms.unwrap_or_default(), until_ms })
    }

    fn find_person(&self, violations: &mut Violations, tenant: TenantId, path: String, login: &str) -> Option<UserId> {
        let control = self.node.control();
        // Only service accounts have an owner.
        let person = control.user(login).filter(|account| {
            account.tenant == tenant && replica::auth::session::service_account_owner(&control, account).is_none()
        });
        if person.is_none() {
            violations.add(path, format!("there is no person '{login}' in the tenant"));
        }
        person.map(|account| account.id)
    }
}

pub(super) fn role_view(control: &ControlState, tenant: TenantId, role: &GroupRole) -> AccessRole {
    AccessRole { role: role.name.clone(), tables: table_list(control, tenant, &role.grant) }
}

fn validate_custom_role(violations: &mut Violations, name: &str, role: &CustomRole) {
    let path = format!("roles.{name}");
    if let Err(error) = model::schema::check_name(name) {
        violations.add(&path, error.to_string());
    }
    if Role::parse(&role.like).is_none() {
        violations.add(format!("{path}.like"), format!("there is no role '{}'", role.like));
    }
    let unknown = role.actions.iter().flatten().find(|action| Action::parse(action).is_none());
    if let Some(action) = unknown {
        let valid_actions: Vec<&str> = Action::ALL.iter().map(|action| action.name()).collect();
        violations.add(
            format!("{path}.actions"),
            format!("there is no action '{action}'; there are {}", valid_actions.join(", ")),
        );
    }
}
