//! `holdfast programs`: the accounts of application services.

use super::remote::Remote;
use super::show::{self, parse_time, print, rows, text, time};
use clap::Subcommand;
use holdfast_client::{Method, encode};
use serde_json::{Value, json};

/// Programs and their secrets.
#[derive(Subcommand)]
#[command(
    after_help = "A program sends its secret as the token of every request: as HOLDFAST_TOKEN with the clients for \
    Rust and Python.\n\n  \
    holdfast programs create acme-billing --tenant acme --role agent --table invoices --table contacts:name,city\n  \
    holdfast programs rotate acme-billing        # the secret before works for another day\n  \
    holdfast programs disable acme-billing"
)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum ProgramsCommand {
    /// List the programs with their owners, and when they and their secrets end.
    List {
        #[command(flatten)]
        remote: Remote,
    },
    /// Create a program, and print its secret.
    Create {
        #[command(flatten)]
        remote: Remote,
        /// The name, unique among all logins. Begin it with the tenant's name.
        name: String,
        /// The tenant; the platform if absent.
        #[arg(long)]
        tenant: Option<String>,
        /// The role: agent, reader, soc, auditor, or provisioner for SCIM.
        #[arg(long)]
        role: String,
        /// A table that the program needs, with its fields after a colon unless it needs all of them.
        #[arg(long, value_name = "TABLE[:FIELD,…]")]
        table: Vec<String>,
        /// The person who is responsible for it; you by default.
        #[arg(long)]
        owner: Option<String>,
        /// The time at which it ends, at most and by default a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// A network from which it connects, such as 10.1.0.0/16; any by default.
        #[arg(long)]
        network: Vec<String>,
    },
    /// Print the next secret of a program. The one before works for another day.
    Rotate {
        #[command(flatten)]
        remote: Remote,
        /// The program.
        name: String,
    },
    /// Let a program go on until another time, or give it another owner.
    Extend {
        #[command(flatten)]
        remote: Remote,
        /// The program.
        name: String,
        /// The time at which it ends, at most a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// The person who is responsible for it.
        #[arg(long, required_unless_present = "expires")]
        owner: Option<String>,
    },
    /// Stop a program at once.
    Disable {
        #[command(flatten)]
        remote: Remote,
        /// The program.
        name: String,
    },
    /// Let a disabled program go on.
    Enable {
        #[command(flatten)]
        remote: Remote,
        /// The program.
        name: String,
    },
}

/// Runs a command.
pub async fn run(command: &ProgramsCommand) -> anyhow::Result<()> {
    let at = |name: &str| format!("/v1/programs/{}", encode(name));
    match command {
        ProgramsCommand::List { remote } => {
            let found = remote.connect().await?.get("/v1/programs").await?;
            print(remote, &found, |found| list(&found["programs"]))
        }
        ProgramsCommand::Create { remote, name, tenant, role, table, owner, expires, network } => {
            let new = json!({"name": name, "tenant": tenant, "owner": owner, "expires_ms": expires,
                "networks": network, "grants": [{"role": role, "tables": tables(table)}]});
            let made = remote.connect().await?.ask(Method::POST, "/v1/programs", Some(new)).await?;
            print(remote, &made, secret)
        }
        ProgramsCommand::Rotate { remote, name } => {
            let path = format!("{}/secret", at(name));
            let made = remote.connect().await?.ask(Method::POST, &path, None).await?;
            print(remote, &made, secret)
        }
        ProgramsCommand::Extend { remote, name, expires, owner } => {
            change(remote, &at(name), json!({"expires_ms": expires, "owner": owner})).await
        }
        ProgramsCommand::Disable { remote, name } => change(remote, &at(name), json!({"disabled": true})).await,
        ProgramsCommand::Enable { remote, name } => change(remote, &at(name), json!({"disabled": false})).await,
    }
}

async fn change(remote: &Remote, path: &str, changes: Value) -> anyhow::Result<()> {
    let changed = remote.connect().await?.ask(Method::PATCH, path, Some(changes)).await?;
    print(remote, &changed, |changed| list(&json!([changed])))
}

/// Reads tables such as `invoices` and `contacts:name,city`; null without any.
pub(super) fn tables(named: &[String]) -> Value {
    if named.is_empty() {
        return Value::Null;
    }
    let one = |table: &String| match table.split_once(':') {
        None => (table.clone(), Value::Null),
        Some((table, fields)) => (table.to_owned(), fields.split(',').collect()),
    };
    Value::Object(named.iter().map(one).collect())
}

/// Describes roles with their tables and fields, such as `agent(contacts:name,city)`.
pub(super) fn roles(grants: &Value) -> String {
    let one = |grant: &Value| {
        let table = |(table, fields): (&String, &Value)| match fields.as_array() {
            None => table.clone(),
            Some(fields) => format!("{table}:{}", fields.iter().map(text).collect::<Vec<_>>().join(",")),
        };
        match grant["tables"].as_object() {
            None => text(&grant["role"]),
            Some(tables) => {
                format!("{}({})", text(&grant["role"]), tables.iter().map(table).collect::<Vec<_>>().join(" "))
            }
        }
    };
    grants.as_array().into_iter().flatten().map(one).collect::<Vec<_>>().join(", ")
}

/// Prints nothing but the secret, so that scripts can keep it.
fn secret(made: &Value) -> String {
    eprintln!(
        "This secret of {} is shown only now. It works until {}:",
        text(&made["name"]),
        time(&made["secret_expires_ms"])
    );
    text(&made["secret"])
}

fn list(programs: &Value) -> String {
    let row = |one: &Value| {
        let left = if one["owner_disabled"] == true { " (has left)" } else { "" };
        let state = if one["disabled"] == true { "disabled" } else { "" };
        [
            text(&one["name"]),
            one["tenant"].as_str().unwrap_or("platform").to_owned(),
            roles(&one["grants"]),
            format!("{}{left}", text(&one["owner"])),
            time(&one["expires_ms"]),
            time(&one["secret_expires_ms"]),
            state.into(),
        ]
    };
    show::table(["program", "tenant", "roles", "owner", "ends", "secret ends", ""], rows(programs, row)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_written_as_they_are_read() {
        let named = ["contacts:name,city".to_owned(), "invoices".to_owned()];
        let tables = tables(&named);
        assert_eq!(tables, json!({"contacts": ["name", "city"], "invoices": null}));
        assert_eq!(
            roles(&json!([{"role": "agent", "tables": tables}, {"role": "soc"}])),
            "agent(contacts:name,city invoices), soc"
        );
    }
}
