//! The tenant and the roles of an account, in the syntax of the command line.

use crate::connection::Client;
use crate::terminal::show::{self, cells, comma_list};
use anyhow::{Result, ensure};
use iam::types::Grant;
use identity::Role;

/// Returns the tenant of a new account: the named one, or the caller's. The platform is `None`.
pub async fn resolve_tenant(client: &Client, requested: Option<String>) -> Result<Option<String>> {
    match requested {
        Some(name) => Ok(Some(name).filter(|name| name != "platform")),
        None => Ok(client.me().await?.user.tenant),
    }
}

/// Removes `TENANT/` from the values of `--table`, and returns the tenant that they or `--tenant` name.
pub fn take_tenant(mut tenant: Option<String>, tables: &mut [String]) -> Result<Option<String>> {
    for table in tables {
        let Some((prefix, rest)) = table.split_once('/') else { continue };
        let tenant = tenant.get_or_insert_with(|| prefix.to_owned());
        ensure!(tenant == prefix, "--table {table}: the account belongs to the tenant {tenant}");
        *table = rest.to_owned();
    }
    Ok(tenant)
}

/// Returns the grants of `--role` and `--table`. The tables limit every role that takes tables.
pub fn parse(roles: Vec<String>, tables: &[String]) -> Result<Vec<Grant>> {
    // An unknown role is left to the node, which names the known ones.
    let takes_tables = |role: &str| Role::parse(role).is_none_or(Role::can_be_limited_to_tables);
    ensure!(
        tables.is_empty() || roles.iter().any(|role| takes_tables(role)),
        "--table limits only the roles agent, reader and auditor: name one of them with --role, or leave it out"
    );
    let to_grant = |role: String| if takes_tables(&role) { parse_grant(role, tables) } else { parse_grant(role, &[]) };
    Ok(roles.into_iter().map(to_grant).collect())
}

/// Returns a role for tables such as `invoices` and `contacts:name,city`; for all if none is named.
pub fn parse_grant(role: String, tables: &[String]) -> Grant {
    let parse_table = |table: &String| match table.split_once(':') {
        None => (table.clone(), None),
        Some((table, fields)) => (table.to_owned(), Some(fields.split(',').map(str::to_owned).collect())),
    };
    Grant { role, tables: (!tables.is_empty()).then(|| tables.iter().map(parse_table).collect()) }
}

/// Formats roles with their tables and fields, such as `agent(contacts:name,city)`.
pub fn format_roles(grants: &[Grant]) -> String {
    let table = |(table, fields): (&String, &Option<Vec<String>>)| match fields {
        None => table.clone(),
        Some(fields) => format!("{table}:{}", fields.join(",")),
    };
    comma_list(grants.iter().map(|grant| match &grant.tables {
        None => grant.role.clone(),
        Some(tables) => format!("{}({})", grant.role, tables.iter().map(table).collect::<Vec<_>>().join(" ")),
    }))
}

/// Formats the withheld roles of accounts, each given with its login, as a section; an empty text if there are none.
pub fn format_withheld<'a>(accounts: impl Iterator<Item = (&'a String, &'a Vec<String>)>) -> String {
    let rows = accounts.flat_map(|(login, reasons)| reasons.iter().map(move |reason| cells![login, reason]));
    show::section("Withheld roles, which do not count now:", ["account", "role and reason"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn grant_syntax_round_trips() {
        let agent = parse_grant("agent".into(), &["contacts:name,city".to_owned(), "invoices".to_owned()]);
        assert_eq!(json!(agent.tables), json!({"contacts": ["name", "city"], "invoices": null}));
        assert_eq!(format_roles(&[agent, parse_grant("soc".into(), &[])]), "agent(contacts:name,city invoices), soc");
    }

    #[test]
    fn table_option_applies_only_to_table_scoped_roles() {
        let parsed = |names: &[&str]| parse(names.iter().map(ToString::to_string).collect(), &["calls".to_owned()]);
        assert_eq!(format_roles(&parsed(&["auditor", "soc", "agent"]).unwrap()), "auditor(calls), soc, agent(calls)");
        for names in [&["soc", "tenant-admin"][..], &[][..]] {
            assert!(parsed(names).unwrap_err().to_string().starts_with("--table limits only"), "{names:?}");
        }
    }

    #[test]
    fn table_options_naming_different_tenants_are_rejected() {
        let mut tables = ["acme/calls:who".to_owned(), "contacts".to_owned()];
        assert_eq!(take_tenant(None, &mut tables).unwrap().as_deref(), Some("acme"));
        assert_eq!(tables, ["calls:who", "contacts"]);
        assert!(take_tenant(Some("bolt".into()), &mut ["acme/calls".to_owned()]).is_err());
    }
}
