//! Conversion of accounts and grants from and to their form in the API.

use crate::types::{Grant as GrantView, HeldRole, UserView};
use api::ApiResult;
use api::problem::Problem;
use identity::rights::AssignedRole;
use identity::{Account, Grant, Role};
use machine::control::ControlState;
use model::{FieldId, TableId, TenantId, UserId};
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};

/// Converts names of tables and fields in grants to ids. Ids are never reused, so that a grant does not become
/// wider if a name is used again.
pub(crate) fn parse_grants(node: &Node, tenant: TenantId, grants: &[GrantView]) -> ApiResult<Vec<Grant>> {
    let control = node.control();
    let stored_tenant = control.tenants.get(&tenant);
    let mut parsed = Vec::with_capacity(grants.len());
    for (index, grant) in grants.iter().enumerate() {
        let path = format!("grants[{index}]");
        let role_names = || Role::ALL.iter().map(|role| role.name()).collect::<Vec<_>>().join(", ");
        let role = Role::parse(&grant.role).ok_or_else(|| {
            Problem::invalid(format!("{path}.role"), format!("no such role; there are {}", role_names()))
        })?;
        let Some(table_names) = &grant.tables else {
            parsed.push(Grant::unrestricted(role));
            continue;
        };
        if !role.can_be_limited_to_tables() {
            let message = format!("the role {role} cannot be limited to tables; agent, reader and auditor can");
            return Err(Problem::invalid(format!("{path}.tables"), message));
        }
        let mut table_ids: BTreeMap<TableId, Option<BTreeSet<FieldId>>> = BTreeMap::new();
        for (name, fields) in table_names {
            let table = stored_tenant.and_then(|tenant| tenant.table_or_bucket(name));
            let table = table
                .ok_or_else(|| Problem::invalid(format!("{path}.tables.{name}"), format!("no such table: {name}")))?;
            if table.is_bucket() && fields.is_some() {
                let message = format!("{name} is a bucket, which is granted whole: name no fields");
                return Err(Problem::invalid(format!("{path}.tables.{name}"), message));
            }
            let field = |field: &String| {
                let missing =
                    || Problem::invalid(format!("{path}.tables.{name}"), format!("no such field: {name}:{field}"));
                table.field(field).map(|field| field.id).ok_or_else(missing)
            };
            let ids = fields.as_ref().map(|names| names.iter().map(field).collect::<ApiResult<_>>()).transpose()?;
            table_ids.insert(table.id, ids);
        }
        parsed.push(Grant { role, tables: Some(table_ids), actions: None });
    }
    Ok(parsed)
}

pub(crate) fn user_view(node: &Node, account: &Account) -> UserView {
    let control = node.control();
    let tenant = control.tenants.get(&account.tenant);
    let grant = |grant: &Grant| GrantView {
        role: grant.role.name().into(),
        tables: table_and_field_names(&control, account.tenant, grant),
    };
    // `account` may have the roles of its groups, or not be stored yet.
    let stored = control.users.get(&account.id).map_or(account, |stored| &**stored);
    let roles = control.roles(stored, node.world.clock.wall_ms());
    let withheld =
        roles.iter().filter_map(|role| Some(format!("{}: {}", role.name, role.withheld.as_ref()?))).collect();
    let profile = control.profile(account.id);
    UserView {
        login: account.login.as_str().into(),
        person: account.person.clone(),
        tenant: tenant.filter(|tenant| tenant.id != TenantId::PLATFORM).map(|tenant| tenant.name.clone()),
        grants: account.grants.iter().map(grant).collect(),
        mfa: profile.has_second_factor(account),
        disabled: account.disabled,
        password_expires_ms: control.password_expires_ms(account),
        group_roles: roles.iter().filter(|role| role.access_grant.is_some()).map(|role| role.name.to_owned()).collect(),
        email: profile.email.clone(),
        sso_name: profile.sso_name.clone(),
        left: profile.has_left,
        withheld,
        etag: etag(stored, &profile),
    }
}

/// Returns the tag of an account. Each change raises one of the two numbers.
pub(crate) fn etag(account: &Account, profile: &identity::Profile) -> String {
    format!("{}-{}", account.epoch, profile.version)
}

/// Refuses roles that would violate a separation of duties once `account` is stored.
pub(crate) fn check_separation(node: &Node, account: &Account) -> ApiResult<()> {
    let conflict = node.control().rights_context(account, node.world.clock.wall_ms()).separation_violation();
    conflict.map_or(Ok(()), |conflict| Err(Problem::invalid("grants", conflict.to_string())))
}

/// Returns all roles that a user was given.
pub(crate) fn held_roles(node: &Node, user: UserId) -> Vec<HeldRole> {
    let control = node.control();
    let Some(account) = control.users.get(&user) else { return Vec::new() };
    let view = |role: AssignedRole<'_>| HeldRole {
        role: role.name.to_owned(),
        tables: table_list(&control, account.tenant, &role.grant),
        access: role.access_grant.map(|access_grant| access_grant.id),
        withheld: role.withheld.map(|reason| reason.to_string()),
    };
    control.roles(account, node.world.clock.wall_ms()).into_iter().map(view).collect()
}

/// Returns a grant's tables as an access policy writes them: `invoices`, or `contacts:name,city`.
pub(crate) fn table_list(control: &ControlState, tenant: TenantId, grant: &Grant) -> Option<Vec<String>> {
    let entry = |(table, fields): (String, Option<Vec<String>>)| match fields {
        None => table,
        Some(fields) => format!("{table}:{}", fields.join(",")),
    };
    Some(table_and_field_names(control, tenant, grant)?.into_iter().map(entry).collect())
}

/// Returns the current names of a grant's tables and fields, without those that are gone.
fn table_and_field_names(
    control: &ControlState,
    tenant: TenantId,
    grant: &Grant,
) -> Option<BTreeMap<String, Option<Vec<String>>>> {
    let tables = control.tenants.get(&tenant).map_or(&[][..], |tenant| &tenant.tables);
    let entries = grant.tables.as_ref()?.iter().filter_map(|(id, fields)| {
        let table = tables.iter().find(|table| table.id == *id)?;
        let name = |id: &FieldId| Some(table.field_by_id(*id)?.name.clone());
        Some((table.name.clone(), fields.as_ref().map(|fields| fields.iter().filter_map(name).collect())))
    });
    Some(entries.collect())
}
