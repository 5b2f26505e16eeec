//! `holdfast service-accounts`: the accounts of applications. Their route is `/v1/programs`.

use super::grants::{self, format_roles};
use crate::connection::{Client, Remote};
use crate::terminal::show::{self, cells, format_time, parse_time, sanitise, text_if};
use clap::{Args, Subcommand};
use holdfast_client::encode;
use iam::types::{NewSecret, NewServiceAccount, ServiceAccountChanges, ServiceAccountList, ServiceAccountView};

pub const PATH: &str = "/v1/programs";

#[derive(Subcommand)]
#[command(
    after_help = "An application sends the secret as its bearer token; the clients read it from HOLDFAST_TOKEN.\n\n\
    Examples:\n  \
    holdfast service-accounts create acme-billing --role agent --table acme/invoices --table acme/contacts:name,city\n  \
    holdfast service-accounts rotate acme-billing\n  \
    holdfast service-accounts extend acme-recorder"
)]
pub enum Command {
    /// List service accounts with their owners, their next review, and when they and their secrets expire.
    List,
    /// Create a service account, and print its secret.
    Create {
        /// The name, unique among all logins. Begin it with the tenant's name.
        name: String,
        /// The tenant, or `platform`. Default: that of --table, or your own.
        #[arg(long)]
        tenant: Option<String>,
        /// A role: agent, reader, soc, auditor, provisioner for SCIM, firewall for blocks, or bucket-admin and
        /// custodian for recordings. Can be repeated. With the safeguard `grants`, request a group instead.
        #[arg(long)]
        role: Vec<String>,
        /// A table to which the roles agent, reader and auditor are limited, with all fields unless some are named.
        /// Required for agent and reader. Can be repeated.
        #[arg(long, value_name = "TENANT/TABLE[:FIELD,…]", required_if_eq_any = [("role", "agent"), ("role", "reader")])]
        table: Vec<String>,
        /// The user who is responsible for it. Default: you.
        #[arg(long)]
        owner: Option<String>,
        /// The time at which it expires: by default and at most a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// A network that it may connect from, such as 10.1.0.0/16. Can be repeated. Required in strict mode;
        /// otherwise the default is any.
        #[arg(long)]
        network: Vec<String>,
    },
    /// Generate and print a new secret. The previous one works for another day.
    Rotate {
        /// The service account.
        name: String,
        /// End the previous secret and its key for S3 at once, as after a leak.
        #[arg(long)]
        revoke: bool,
    },
    /// Keep a service account, its present secret and its key for S3 for a year from now.
    Extend(AccountName),
    /// Change the roles, the expiry, the owner or the networks of a service account.
    Change {
        /// The service account.
        name: String,
        /// The time at which it expires, at most a year from now.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires: Option<u64>,
        /// The user who is responsible for it.
        #[arg(long, required_unless_present_any = ["expires", "network", "role"])]
        owner: Option<String>,
        /// A role, instead of the present ones. Can be repeated.
        #[arg(long)]
        role: Vec<String>,
        /// A table for these roles, as in `create`. Can be repeated.
        #[arg(long, value_name = "TENANT/TABLE[:FIELD,…]", requires = "role")]
        #[arg(required_if_eq_any = [("role", "agent"), ("role", "reader")])]
        table: Vec<String>,
        /// A network that it may connect from, instead of the present ones. Can be repeated.
        #[arg(long)]
        network: Vec<String>,
    },
    /// Disable a service account at once.
    Disable(AccountName),
    /// Enable a disabled service account.
    Enable(AccountName),
}

#[derive(Args)]
pub struct AccountName {
    /// The service account.
    name: String,
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    let unchanged = ServiceAccountChanges::default();
    let (name, changes) = match command {
        Command::List => {
            return remote
                .print(&client.get(PATH).await?, |response: ServiceAccountList| format_list(&response.programs));
        }
        Command::Create { name, tenant, role, mut table, owner, expires, network } => {
            let tenant = grants::take_tenant(tenant, &mut table)?;
            let tenant = grants::resolve_tenant(&client, tenant).await?;
            let grants = grants::parse(role, &table)?;
            let new = NewServiceAccount { name, tenant, owner, grants, expires_ms: expires, networks: network };
            return remote.print(&client.post(PATH, &new).await?, format_secret);
        }
        Command::Rotate { name, revoke } => {
            let path = format!("{}/secret{}", path(&name), text_if(revoke, "?revoke=true"));
            return remote.print(&client.post_empty(&path).await?, format_secret);
        }
        Command::Extend(AccountName { name }) => (name, ServiceAccountChanges { extend: true, ..unchanged }),
        Command::Change { name, expires, owner, role, mut table, network } => {
            if !table.is_empty() {
                let ServiceAccountList { programs } = client.read(PATH).await?;
                grants::take_tenant(
                    programs.into_iter().find(|account| account.name == name).and_then(|account| account.tenant),
                    &mut table,
                )?;
            }
            let grants = Some(grants::parse(role, &table)?).filter(|grants| !grants.is_empty());
            let networks = (!network.is_empty()).then_some(network);
            (name, ServiceAccountChanges { expires_ms: expires, owner, grants, networks, ..unchanged })
        }
        Command::Disable(AccountName { name }) => (name, ServiceAccountChanges { disabled: Some(true), ..unchanged }),
        Command::Enable(AccountName { name }) => (name, ServiceAccountChanges { disabled: Some(false), ..unchanged }),
    };
    change(remote, &client, &name, &changes).await
}

/// Changes a service account, and prints it.
pub async fn change(
    remote: &Remote,
    client: &Client,
    name: &str,
    changes: &ServiceAccountChanges,
) -> anyhow::Result<()> {
    remote.print(&client.patch(&path(name), changes).await?, |changed| format_list(&[changed]))
}

fn path(name: &str) -> String {
    format!("{PATH}/{}", encode(name))
}

/// Returns only the secret for standard output, so that scripts can capture it.
fn format_secret(NewSecret { program, secret }: NewSecret) -> String {
    for reason in &program.withheld {
        eprintln!("holdfast: warning: a role is withheld: {}", sanitise(reason));
    }
    eprintln!(
        "The secret of {} is shown only now. It expires at {}:",
        program.name,
        format_time(program.secret_expires_ms)
    );
    secret
}

pub fn format_list(accounts: &[ServiceAccountView]) -> String {
    let row = |account: &ServiceAccountView| {
        let owner = format!("{}{}", account.owner, text_if(account.owner_disabled, " (has left)"));
        let state = match (account.disabled, account.owner_disabled, account.needs_new_secret) {
            (true, _, _) => "disabled",
            (false, true, _) => "needs a new owner and secret",
            (false, false, true) => "needs a new secret",
            (false, false, false) => "active",
        };
        let tenant = account.tenant.as_deref().unwrap_or("platform");
        let expires = format_time(account.expires_ms);
        let secret = format_time(account.secret_expires_ms);
        let review = format_time(account.review_due_ms);
        cells![account.name, tenant, format_roles(&account.grants), owner, expires, secret, review, state]
    };
    let header = ["name", "tenant", "roles", "owner", "expires", "secret expires", "review due", "state"];
    let withheld = grants::format_withheld(accounts.iter().map(|account| (&account.name, &account.withheld)));
    show::table(header, accounts.iter().map(row)) + &withheld
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn service_account_list_shows_accounts_that_need_attention() {
        let account = json!({"name": "acme-app", "needs_new_secret": true, "withheld": ["agent: it is unbound"]});
        let listed = format_list(&[crate::sample::from_partial(account)]);
        let (table, withheld) = listed.split_once("Withheld roles").unwrap();
        assert!(table.contains("needs a new secret") && withheld.contains("agent: it is unbound"), "{listed}");
    }

    #[test]
    fn service_account_update_request_omits_reviewed_flag_when_false() {
        assert!(json!(ServiceAccountChanges::default()).get("reviewed").is_none());
        assert_eq!(json!(ServiceAccountChanges { reviewed: true, ..Default::default() })["reviewed"], true);
    }
}
