//! `holdfast users`: the accounts of people, from joining to leaving.

use super::grants::{self, format_roles};
use super::service_accounts;
use crate::connection::{Client, Remote, Response, error_kind};
use crate::host::recover::RecoverArgs;
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use holdfast_client::{Kind, encode};
use iam::types::{CreatedUser, NewUser, ServiceAccountList, UserChanges, UserList, UserView};
use model::entropy::Entropy as _;
use replica::world::SystemEntropy;

#[derive(Subcommand)]
#[command(after_help = "A new user has no roles, and requests them with `holdfast access request`.\n\nExamples:\n  \
    holdfast users create acme-carol --person 'Carol Ng'\n  \
    holdfast users change acme-carol --email carol@acme.example\n  \
    holdfast users delete acme-carol")]
pub enum Command {
    /// List the users that you manage.
    List,
    /// Create a user, and print an initial password, which must be changed at the first login.
    Create {
        /// The login, unique in the cluster. Begin it with the tenant's name.
        user: String,
        /// The person's name.
        #[arg(long)]
        person: String,
        /// The tenant. Default: that of --table, or your own.
        #[arg(long)]
        tenant: Option<String>,
        /// A role to grant without an access request, for the first users of a tenant; in strict mode only that of an
        /// administrator. Can be repeated.
        #[arg(long)]
        role: Vec<String>,
        /// A table to which the roles agent, reader and auditor are limited, with all fields unless some are named. Can
        /// be repeated.
        #[arg(long, value_name = "TENANT/TABLE[:FIELD,…]")]
        table: Vec<String>,
    },
    /// Change a user. The user's sessions end.
    Change {
        /// The login.
        user: String,
        /// The person's name.
        #[arg(long)]
        person: Option<String>,
        /// The address for notifications about access; '' for none.
        #[arg(long)]
        email: Option<String>,
        /// The person's name at the identity provider, which replaces the password; '' for none.
        #[arg(long)]
        sso_name: Option<String>,
        /// Reset the password, and print the new one.
        #[arg(long)]
        new_password: bool,
        /// Reset the second factor, and print the new one. Passkeys are deleted.
        #[arg(long)]
        new_second_factor: bool,
    },
    /// Disable a user. The user's sessions end.
    Disable(UserLogin),
    /// Enable a disabled user.
    Enable(UserLogin),
    /// End the lockout after failed logins.
    Unlock(UserLogin),
    /// Give the only administrator of a tenant a new password and second factor. Run it on a node's machine.
    Recover(RecoverArgs),
    /// Permanently end the account of a person who has left, with all its grants and credentials.
    Delete {
        /// The login.
        user: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Args)]
pub struct UserLogin {
    /// The login.
    user: String,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    if let Command::Recover(recover) = &command {
        return recover.run(remote.json).await;
    }
    let client = remote.connect().await?;
    let unchanged = UserChanges::default();
    let (user, changes) = match command {
        Command::List => {
            return remote.print(&client.get("/v1/users").await?, |response: UserList| format_list(&response.users));
        }
        Command::Create { user, person, tenant, role, mut table } => {
            let tenant = grants::take_tenant(tenant, &mut table)?;
            let tenant = grants::resolve_tenant(&client, tenant).await?;
            let password = initial_password(&user);
            let grants = grants::parse(role, &table)?;
            let new = NewUser { login: user, person, tenant, password, grants, change: None };
            return print_account(remote, client.post("/v1/users", &new).await?, Some(new.password));
        }
        Command::Change { user, person, email, sso_name, new_password, new_second_factor } => {
            let password = new_password.then(|| initial_password(&user));
            (user, UserChanges { person, email, sso_name, password, new_second_factor, ..unchanged })
        }
        Command::Disable(UserLogin { user }) => (user, UserChanges { disabled: Some(true), ..unchanged }),
        Command::Enable(UserLogin { user }) => (user, UserChanges { disabled: Some(false), ..unchanged }),
        Command::Recover(_) => unreachable!("`recover` is handled above, without a session"),
        Command::Unlock(UserLogin { user }) => (user, UserChanges { unlock: true, ..unchanged }),
        Command::Delete { user, confirmation } => {
            warn_of_service_accounts(&client, &user).await;
            confirmation
                .confirm_irreversible(&format!("End the account {user}, with all its grants and credentials"))?;
            (user, UserChanges { left: true, ..unchanged })
        }
    };
    match client.patch(&format!("/v1/users/{}", encode(&user)), &changes).await {
        Err(error) if error_kind(&error) == Some(Kind::Forbidden) && is_unknown_user(&client, &user).await => {
            bail!("there is no user '{user}' in your tenant: see `holdfast users list`")
        }
        changed => print_account(remote, changed?, changes.password),
    }
}

/// Names the service accounts that would lose their owner.
async fn warn_of_service_accounts(client: &Client, login: &str) {
    let accounts = match client.read::<ServiceAccountList>(service_accounts::PATH).await {
        Ok(list) => list.programs,
        // Only a warning: the account of a person who has left must be closed in any case.
        Err(error) => return eprintln!("warning: the service accounts of {login} could not be checked: {error:#}"),
    };
    for account in accounts.iter().filter(|account| account.owner == login && !account.disabled) {
        eprintln!(
            "warning: {login} owns the service account {}, which needs a new owner and a new secret. In strict mode it \
             stops until it has them.",
            account.name
        );
    }
}

/// Returns whether the caller manages users, but none with this login. The API gives 403 for unknown logins too.
async fn is_unknown_user(client: &Client, login: &str) -> bool {
    client.read("/v1/users").await.is_ok_and(|response: UserList| response.users.iter().all(|user| user.login != login))
}

/// Generates a password of 80 random bits.
fn initial_password(login: &str) -> String {
    const ATTEMPTS_MAX: usize = 16;
    let generate = || {
        let mut bytes = [0; 10];
        SystemEntropy.fill(&mut bytes);
        format!("{}-{}", hex::encode_upper(&bytes[..5]), hex::encode(&bytes[5..]))
    };
    // A random password may lack a class of characters that the policy requires.
    let mut attempts = std::iter::repeat_with(generate).take(ATTEMPTS_MAX);
    attempts.find(|password| identity::password::check_policy(password, login).is_ok()).unwrap_or_else(generate)
}

/// Prints an account with the secrets that its user needs.
fn print_account(remote: &Remote, mut account: Response, password: Option<String>) -> Result<()> {
    account.0["password"] = password.clone().into();
    remote.print(&account, |CreatedUser { user, totp_uri }| {
        let secrets = [("Initial password", password), ("Second factor", totp_uri)].into_iter();
        let secrets = secrets.filter_map(|(label, secret)| Some(format!("\n{label}, shown only now: {}", secret?)));
        format_list(&[user]) + &secrets.collect::<String>()
    })
}

fn format_list(users: &[UserView]) -> String {
    let row = |user: &UserView| {
        let state = match (user.left, user.disabled) {
            (true, _) => "left",
            (false, true) => "disabled",
            (false, false) => "active",
        };
        let groups = (!user.group_roles.is_empty()).then(|| format!(" (by groups: {})", user.group_roles.join(", ")));
        cells![
            user.login,
            user.person,
            user.tenant,
            state,
            format_roles(&user.grants) + &groups.unwrap_or_default(),
            user.email,
            user.sso_name
        ]
    };
    let header = ["login", "person", "tenant", "state", "direct roles", "e-mail", "single sign-on"];
    show::table(header, users.iter().map(row))
        + &grants::format_withheld(users.iter().map(|user| (&user.login, &user.withheld)))
}
