//! Conversion of accounts and grants from and to their form in the API.

use api::ApiResult;
use api::problem::Problem;
use api::types::{Grant as GrantView, UserView};
use identity::{Account, Grant, Role};
use model::{FieldId, TableId, TenantId};
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};

/// Converts names of tables and fields in grants to ids. Ids are never reused, so that a grant does not become
/// wider if a name is used again.
pub(crate) fn parse_grants(node: &Node, tenant: TenantId, grants: &[GrantView]) -> ApiResult<Vec<Grant>> {
    let control = node.control();
    let tables = control.tenants.get(&tenant);
    let mut result = Vec::with_capacity(grants.len());
    for (index, grant) in grants.iter().enumerate() {
        let at = format!("grants[{index}]");
        let known = || Role::ALL.iter().map(|role| role.name()).collect::<Vec<_>>().join(", ");
        let role = Role::parse(&grant.role)
            .ok_or_else(|| Problem::invalid(format!("{at}.role"), format!("no such role; there are {}", known())))?;
        // The first release could not read an account with this role.
        if role == Role::Provisioner {
            node.require_upgraded()?;
        }
        let Some(narrowed) = &grant.tables else {
            result.push(Grant::whole(role));
            continue;
        };
        let mut named: BTreeMap<TableId, Option<BTreeSet<FieldId>>> = BTreeMap::new();
        for (name, fields) in narrowed {
            let table = tables.and_then(|tenant| tenant.table(name));
            let table = table.ok_or_else(|| Problem::invalid(format!("{at}.tables.{name}"), "no such table"))?;
            let field = |name: &String| table.field(name).map(|field| field.id);
            let ids = match fields {
                None => None,
                Some(names) => Some(
                    names
                        .iter()
                        .map(field)
                        .collect::<Option<BTreeSet<_>>>()
                        .ok_or_else(|| Problem::invalid(format!("{at}.tables.{name}"), "no such field"))?,
                ),
            };
            named.insert(table.id, ids);
        }
        result.push(Grant { role, tables: Some(named), actions: None });
    }
    Ok(result)
}

pub(crate) fn user_view(node: &Node, account: &Account) -> UserView {
    let control = node.control();
    let tenant = control.tenants.get(&account.tenant);
    let table = |id: TableId| tenant.and_then(|tenant| tenant.tables.iter().find(|table| table.id == id));
    let narrowed = |tables: &BTreeMap<TableId, Option<BTreeSet<FieldId>>>| {
        let named = tables.iter().filter_map(|(id, fields)| {
            let table = table(*id)?;
            let name = |id: &FieldId| Some(table.field_by_id(*id)?.name.clone());
            Some((table.name.clone(), fields.as_ref().map(|fields| fields.iter().filter_map(name).collect())))
        });
        named.collect()
    };
    let grant =
        |grant: &Grant| GrantView { role: grant.role.name().into(), tables: grant.tables.as_ref().map(narrowed) };
    let profile = control.profile(account.id);
    UserView {
        login: account.login.as_str().into(),
        person: account.person.clone(),
        tenant: tenant.filter(|tenant| tenant.id != TenantId::PLATFORM).map(|tenant| tenant.name.clone()),
        grants: account.grants.iter().map(grant).collect(),
        mfa: profile.has_second_factor(account),
        disabled: account.disabled,
        password_expires_ms: control.password_expires_ms(account),
        email: profile.email.clone(),
        sso_name: profile.sso_name.clone(),
        left: profile.has_left,
    }
}
