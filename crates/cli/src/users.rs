//! `holdfast users`: the accounts of people, from joining to leaving.

use super::programs::roles;
use super::remote::Remote;
use super::show::{self, print, rows, text};
use clap::{Args, Subcommand};
use holdfast_client::{Method, encode};
use model::entropy::Entropy as _;
use node::world::SystemEntropy;
use serde_json::{Value, json};

/// The accounts of people.
#[derive(Subcommand)]
#[command(after_help = "A new account has no roles: its person asks for them with `holdfast access request`.\n\n  \
    holdfast users create acme-carol --person 'Carol Ng'\n  \
    holdfast users change acme-carol --email carol@acme.example\n  \
    holdfast users end acme-carol")]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum UsersCommand {
    /// List the accounts that you manage.
    List {
        #[command(flatten)]
        remote: Remote,
    },
    /// Create an account, and print a first password, which opens only its own change.
    Create {
        #[command(flatten)]
        user: User,
        /// The person's name.
        #[arg(long)]
        person: String,
        /// The tenant; your own by default.
        #[arg(long)]
        tenant: Option<String>,
        /// A role without a request, for the first people of a tenant.
        #[arg(long)]
        role: Vec<String>,
    },
    /// Change an account. Its sessions end.
    Change {
        #[command(flatten)]
        user: User,
        /// The person's name.
        #[arg(long)]
        person: Option<String>,
        /// The address for notifications about access; '' for none.
        #[arg(long)]
        email: Option<String>,
        /// The person's name at the identity provider, which replaces the password; '' for none.
        #[arg(long)]
        sso_name: Option<String>,
        /// Replace a forgotten password, and print the new one.
        #[arg(long)]
        new_password: bool,
        /// Replace a lost second factor, and print the new one. Passkeys are removed.
        #[arg(long)]
        new_second_factor: bool,
    },
    /// Keep a person out for a while. Sessions end.
    Disable(User),
    /// Let a disabled person in again.
    Enable(User),
    /// End the lockout after wrong passwords.
    Unlock(User),
    /// End the account of a person who has left, for good, with all access and credentials.
    End(User),
}

/// An account to work on.
#[derive(Args)]
pub struct User {
    #[command(flatten)]
    remote: Remote,
    /// The login, unique in the cluster. Begin it with the tenant's name.
    user: String,
}

/// Runs a command.
pub async fn run(command: &UsersCommand) -> anyhow::Result<()> {
    let (User { remote, user }, changes) = match command {
        UsersCommand::List { remote } => {
            let found = remote.connect().await?.get("/v1/users").await?;
            return print(remote, &found, |found| list(&found["users"]));
        }
        UsersCommand::Create { user: User { remote, user }, person, tenant, role } => {
            let client = remote.connect().await?;
            let tenant = match tenant {
                Some(tenant) => json!(tenant),
                None => client.get("/v1/me").await?["user"]["tenant"].take(),
            };
            let grants: Vec<Value> = role.iter().map(|role| json!({"role": role})).collect();
            let new = json!({"login": user, "person": person, "tenant": tenant, "grants": grants,
                "password": first_password(user)});
            return tell(remote, client.ask(Method::POST, "/v1/users", Some(new.clone())).await?, &new);
        }
        UsersCommand::Change { user, person, email, sso_name, new_password, new_second_factor } => {
            let changes = json!({"person": person, "email": email, "sso_name": sso_name,
                "password": new_password.then(|| first_password(&user.user)), "new_second_factor": new_second_factor});
            (user, changes)
        }
        UsersCommand::Disable(user) => (user, json!({"disabled": true})),
        UsersCommand::Enable(user) => (user, json!({"disabled": false})),
        UsersCommand::Unlock(user) => (user, json!({"unlock": true})),
        UsersCommand::End(user) => (user, json!({"left": true})),
    };
    let path = format!("/v1/users/{}", encode(user));
    tell(remote, remote.connect().await?.ask(Method::PATCH, &path, Some(changes.clone())).await?, &changes)
}

/// Draws a password of 80 random bits.
fn first_password(login: &str) -> String {
    const DRAWS_MAX: usize = 16;
    let draw = || {
        let mut bytes = [0; 10];
        SystemEntropy.fill(&mut bytes);
        format!("{}-{}", hex::encode_upper(&bytes[..5]), hex::encode(&bytes[5..]))
    };
    // By chance one lacks a class of characters.
    let mut drawn = std::iter::repeat_with(draw).take(DRAWS_MAX);
    drawn.find(|password| identity::password::check_policy(password, login).is_ok()).unwrap_or_else(draw)
}

/// Prints an account with the secrets that its person needs.
fn tell(remote: &Remote, mut account: Value, request: &Value) -> anyhow::Result<()> {
    account["password"] = request["password"].clone();
    print(remote, &account, |account| {
        let secret =
            |name: &str, label: &str| account[name].as_str().map(|one| format!("{label}, shown only now: {one}"));
        let lines =
            [Some(list(&json!([account]))), secret("password", "First password"), secret("totp_uri", "Second factor")];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    })
}

fn list(users: &Value) -> String {
    let row = |one: &Value| {
        let state = ["left", "disabled"].into_iter().find(|state| one[*state] == true).unwrap_or("active");
        let [login, person, tenant, email, sso] =
            ["login", "person", "tenant", "email", "sso_name"].map(|name| text(&one[name]));
        [login, person, tenant, state.to_owned(), roles(&one["grants"]), email, sso]
    };
    show::table(["login", "person", "tenant", "state", "direct roles", "e-mail", "single sign-on"], rows(users, row))
        .to_string()
}
