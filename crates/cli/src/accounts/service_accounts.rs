//! `holdfast service-accounts`: the accounts of applications. The API calls them programs.

use super::grants::{self, grant, roles};
use crate::connection::Remote;
use crate::terminal::show::{self, cells, parse_time, time, when};
use api::types::{NewProgram, NewSecret, ProgramChanges, ProgramList, ProgramView};
use clap::{Args, Subcommand};
use holdfast_client::encode;

#[derive(Subcommand)]
#[command(
    after_help = "An application sends the secret as its bearer token; the clients read it from HOLDFAST_TOKEN.\n\n\
    Examples:\n  \
    holdfast service-accounts create acme-billing --role agent --table acme/invoices --table acme/contacts:name,city\n  \
    holdfast service-accounts rotate acme-billing"
)]
pub enum Command {
    /// List service accounts with their owners, and when they and their secrets expire.
    List,
    /// Create a service account, and print its secret.
    Create {
        /// The name, unique among all logins. Begin it with the tenant's name.
        name: String,
        /// The tenant, or `platform`. Default: that of --table, or your own.
        #[arg(long)]
        tenant: Option<String>,
        /// The role: agent, reader, soc, auditor, or provisioner for SCIM.
        #[arg(long)]
        role: String,
        /// A table that it may use, with all fields unless some are named. Required for the roles agent and reader.
        /// Can be repeated.
        #[arg(long, value_name = "TENANT/TABLE[:FIELD,…]", required_if_eq_any = [("role", "agent"), ("role", "reader")])]
        table: Vec<String>,
        /// The user who is responsible for it. Default: you.
        #[arg(long)]
        owner: Option<String>,
        /// The time at which it expires: by default and at most a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// A network that it may connect from, such as 10.1.0.0/16. Default: any.
        #[arg(long)]
        network: Vec<String>,
    },
    /// Generate and print a new secret. The previous one works for another day.
    Rotate(Name),
    /// Change the expiry or the owner of a service account.
    Change {
        /// The service account.
        name: String,
        /// The time at which it expires, at most a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// The user who is responsible for it.
        #[arg(long, required_unless_present = "expires")]
        owner: Option<String>,
    },
    /// Disable a service account at once.
    Disable(Name),
    /// Enable a disabled service account.
    Enable(Name),
}

#[derive(Args)]
pub struct Name {
    /// The service account.
    name: String,
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let (client, none) = (remote.connect().await?, ProgramChanges::default());
    let path = |name: &str| format!("/v1/programs/{}", encode(name));
    let (name, changes) = match command {
        Command::List => {
            return remote.print(&client.get("/v1/programs").await?, |found: ProgramList| list(&found.programs));
        }
        Command::Create { name, mut tenant, role, mut table, owner, expires, network } => {
            for table in &mut table {
                let Some((of, rest)) = table.split_once('/') else { continue };
                let tenant = tenant.get_or_insert_with(|| of.to_owned());
                anyhow::ensure!(tenant == of, "--table {table}: the service account belongs to the tenant {tenant}");
                *table = rest.to_owned();
            }
            let (tenant, grants) = (grants::tenant(&client, tenant).await?, vec![grant(role, &table)]);
            let new = NewProgram { name, tenant, owner, grants, expires_ms: expires, networks: network };
            return remote.print(&client.post("/v1/programs", &new).await?, secret);
        }
        Command::Rotate(Name { name }) => {
            return remote.print(&client.trigger(&format!("{}/secret", path(&name))).await?, secret);
        }
        Command::Change { name, expires, owner } => (name, ProgramChanges { expires_ms: expires, owner, ..none }),
        Command::Disable(Name { name }) => (name, ProgramChanges { disabled: Some(true), ..none }),
        Command::Enable(Name { name }) => (name, ProgramChanges { disabled: Some(false), ..none }),
    };
    remote.print(&client.patch(&path(&name), &changes).await?, |changed| list(&[changed]))
}

/// Returns only the secret for standard output, so that scripts can capture it.
fn secret(NewSecret { program, secret }: NewSecret) -> String {
    eprintln!("The secret of {} is shown only now. It expires at {}:", program.name, time(program.secret_expires_ms));
    secret
}

fn list(accounts: &[ProgramView]) -> String {
    let row = |one: &ProgramView| {
        let owner = format!("{}{}", one.owner, when(one.owner_disabled, " (has left)"));
        let (tenant, state) =
            (one.tenant.as_deref().unwrap_or("platform"), if one.disabled { "disabled" } else { "active" });
        cells![one.name, tenant, roles(&one.grants), owner, time(one.expires_ms), time(one.secret_expires_ms), state]
    };
    show::table(["name", "tenant", "roles", "owner", "expires", "secret expires", "state"], accounts.iter().map(row))
}
