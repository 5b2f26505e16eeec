//! `holdfast tables`: the tables of tenants.

use super::records::table_name;
use super::remote::Remote;
use super::show::{self, print, query, rows, text};
use anyhow::Result;
use clap::Subcommand;
use holdfast_client::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// The interval at which the progress of a copy is asked for.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Tables.
#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast tables copy acme/contacts contacts-before\n  \
    holdfast tables duplicates acme/contacts name city")]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum TablesCommand {
    /// Copy a table as it is at this moment, with its fields, rules, indexes and records. Others may go on writing.
    Copy {
        #[command(flatten)]
        remote: Remote,
        /// The tenant and the table, such as acme/contacts.
        #[arg(value_name = "TENANT/TABLE", value_parser = table_name)]
        table: (String, String),
        /// The name of the new table.
        name: String,
    },
    /// Exchange the names of two tables, such as a living and a restored one. Grants, references and the time of expiry stay
    /// with the name. Running it again takes it back.
    Swap {
        #[command(flatten)]
        remote: Remote,
        /// The tenant and the living table, such as acme/contacts.
        #[arg(value_name = "TENANT/TABLE", value_parser = table_name)]
        table: (String, String),
        /// The table that takes its place.
        other: String,
    },
    /// List records that have the same values, which a unique index would refuse. The fields need an index.
    Duplicates {
        #[command(flatten)]
        remote: Remote,
        /// The tenant and the table, such as acme/contacts.
        #[arg(value_name = "TENANT/TABLE", value_parser = table_name)]
        table: (String, String),
        /// The fields that the records have in common.
        #[arg(required = true)]
        fields: Vec<String>,
    },
}

/// Runs a command.
pub async fn run(command: &TablesCommand) -> Result<()> {
    match command {
        TablesCommand::Copy { remote, table: (tenant, table), name } => {
            let (client, path) = (remote.connect().await?, format!("/v1/tenants/{tenant}/tables"));
            client.ask(Method::POST, &format!("{path}/{table}/copy"), Some(json!({ "name": name }))).await?;
            let client = client.patient();
            loop {
                let list = client.get(&path).await?;
                let is_it = |one: &&Value| one["name"] == name.as_str();
                if let Some(copy) = list["tables"].as_array().into_iter().flatten().find(is_it) {
                    return print(remote, copy, |_| format!("{tenant}/{name} has all records of {tenant}/{table}."));
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        TablesCommand::Swap { remote, table: (tenant, table), other } => {
            let (client, path) = (remote.connect().await?, format!("/v1/tenants/{tenant}/tables/{table}"));
            let swapped = client.ask(Method::PATCH, &path, Some(json!({ "swap_with": other }))).await?;
            print(remote, &swapped, |swapped| {
                let pending = swapped["pending_regions"].as_array().into_iter().flatten();
                let pending = pending.map(|region| {
                    format!("\n{} has not confirmed it, and may still write to the former table.", text(region))
                });
                format!("{tenant}/{table} and {tenant}/{other} have changed places.{}", pending.collect::<String>())
            })
        }
        TablesCommand::Duplicates { remote, table: (tenant, table), fields } => {
            let client = remote.connect().await?;
            let path = format!("/v1/tenants/{tenant}/tables/{table}/duplicates?fields={}", query(&fields.join(",")));
            let (mut found, mut next) = (Vec::new(), String::new());
            loop {
                let page = client.get(&format!("{path}&limit=500{next}")).await?;
                found.extend(page["duplicates"].as_array().cloned().unwrap_or_default());
                let Some(token) = page["next_page_token"].as_str() else { break };
                next = format!("&page_token={token}");
            }
            print(remote, &json!({ "duplicates": found }), |found| duplicates(found, fields))
        }
    }
}

fn duplicates(found: &Value, fields: &[String]) -> String {
    let row = |one: &Value| {
        let values: Vec<String> = fields.iter().map(|field| text(&one["fields"][field])).collect();
        let mut keys: Vec<String> = one["keys"].as_array().into_iter().flatten().map(text).collect();
        keys.extend((one["more"] == true).then(|| "and more".to_owned()));
        [values.join(", "), keys.join(", ")]
    };
    match rows(&found["duplicates"], row) {
        none if none.is_empty() => "No two records have the same values.".into(),
        shown => show::table([fields.join(", ").as_str(), "records"], shown).to_string(),
    }
}
