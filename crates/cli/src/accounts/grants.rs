//! The tenant and the roles of an account, in the syntax of the command line.

use crate::connection::Client;
use crate::terminal::show::list;
use api::types::Grant;

/// Returns the tenant of a new account: the named one, or the caller's. The platform is `None`.
pub async fn tenant(client: &Client, named: Option<String>) -> anyhow::Result<Option<String>> {
    match named {
        Some(name) => Ok(Some(name).filter(|name| name != "platform")),
        None => Ok(client.me().await?.user.tenant),
    }
}

/// Returns a role for tables such as `invoices` and `contacts:name,city`; for all if none is named.
pub fn grant(role: String, tables: &[String]) -> Grant {
    let one = |table: &String| match table.split_once(':') {
        None => (table.clone(), None),
        Some((table, fields)) => (table.to_owned(), Some(fields.split(',').map(str::to_owned).collect())),
    };
    Grant { role, tables: (!tables.is_empty()).then(|| tables.iter().map(one).collect()) }
}

/// Formats roles with their tables and fields, such as `agent(contacts:name,city)`.
pub fn roles(grants: &[Grant]) -> String {
    let table = |(table, fields): (&String, &Option<Vec<String>>)| match fields {
        None => table.clone(),
        Some(fields) => format!("{table}:{}", fields.join(",")),
    };
    list(grants.iter().map(|grant| match &grant.tables {
        None => grant.role.clone(),
        Some(tables) => format!("{}({})", grant.role, tables.iter().map(table).collect::<Vec<_>>().join(" ")),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tables_are_written_as_they_are_read() {
        let agent = grant("agent".into(), &["contacts:name,city".to_owned(), "invoices".to_owned()]);
        assert_eq!(json!(agent.tables), json!({"contacts": ["name", "city"], "invoices": null}));
        assert_eq!(roles(&[agent, grant("soc".into(), &[])]), "agent(contacts:name,city invoices), soc");
    }
}
