//! `holdfast account`: one's own account, its password and second factor.

mod sso;

use super::remote::{Client, Remote};
use super::show::{self, print, text, time};
use anyhow::{Context as _, bail};
use clap::Subcommand;
use holdfast_client::{Method, encode};
use identity::profile::PASSWORD_WARNING_MS;
use identity::totp::TotpSecret;
use model::time::Clock as _;
use node::world::{SystemClock, SystemEntropy};
use serde_json::{Value, json};
use std::io::{BufRead as _, Write as _};

use model::duration::DAY_MS;

/// One's own account.
#[derive(Subcommand)]
#[command(after_help = "Secrets are read from the environment, because others can see the command line:\n\n  \
    read -rs HOLDFAST_PASSWORD; read -rs HOLDFAST_NEW_PASSWORD; export HOLDFAST_PASSWORD HOLDFAST_NEW_PASSWORD\n  \
    holdfast account password --login carol\n  \
    holdfast account second-factor --login carol")]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum AccountCommand {
    /// Log in, and print the session's token: export HOLDFAST_TOKEN=$(holdfast account login --login carol)
    Login {
        #[command(flatten)]
        remote: Remote,
        /// Log in with a browser, at this identity provider.
        #[arg(long, value_name = "PROVIDER", conflicts_with = "login")]
        sso: Option<String>,
        /// The port to which the browser comes back, for providers that demand a fixed one.
        #[arg(long, requires = "sso")]
        port: Option<u16>,
    },
    /// List your passkeys, or remove one. A browser enrols them.
    Passkeys {
        #[command(flatten)]
        remote: Remote,
        /// Remove this passkey. All sessions of the account end.
        #[arg(long, value_name = "ID")]
        remove: Option<String>,
    },
    /// Show the account, its roles, and when its password expires.
    Show {
        #[command(flatten)]
        remote: Remote,
    },
    /// Change the password to HOLDFAST_NEW_PASSWORD. All sessions of the account end.
    Password {
        #[command(flatten)]
        remote: Remote,
        /// The new password: 12 characters or more with capital and small letters, digits and others.
        #[arg(long, env = "HOLDFAST_NEW_PASSWORD", hide_env_values = true)]
        new: String,
        /// Another one-time code than that of --totp, for accounts with a second factor: each works once.
        #[arg(long, value_name = "CODE")]
        second_totp: Option<String>,
    },
    /// Enrol a second factor, or replace it, and get recovery codes. All sessions of the account end.
    SecondFactor {
        #[command(flatten)]
        remote: Remote,
        /// Another one-time code than that of --totp, or a recovery code, if the account has a second factor already.
        #[arg(long, value_name = "CODE")]
        second_totp: Option<String>,
    },
}

/// Runs a command.
pub async fn run(command: &AccountCommand) -> anyhow::Result<()> {
    match command {
        AccountCommand::Login { remote, sso, port } => {
            let client = match sso {
                Some(provider) => remote.stranger()?.with(&sso::login(remote, provider, port.unwrap_or(0)).await?),
                None => remote.log_in().await?,
            };
            warn(&client).await;
            print(remote, &json!({"token": client.token()}), |begun| text(&begun["token"]))
        }
        AccountCommand::Passkeys { remote, remove: None } => {
            let found = remote.connect().await?.get("/v1/me/passkeys").await?;
            let row = |one: &Value| [text(&one["id"]), text(&one["name"]), time(&one["created_ms"])];
            print(remote, &found, |found| {
                show::table(["id", "name", "enrolled"], show::rows(&found["passkeys"], row)).to_string()
            })
        }
        AccountCommand::Passkeys { remote, remove: Some(id) } => {
            remote.session().await?.ask(Method::DELETE, &format!("/v1/me/passkeys/{}", encode(id)), None).await?;
            println!("The passkey is removed. All sessions have ended.");
            Ok(())
        }
        AccountCommand::Show { remote } => {
            let me = remote.connect().await?.get("/v1/me").await?;
            print(remote, &me, describe)
        }
        AccountCommand::Password { remote, new, second_totp } => {
            let change = json!({"current": remote.password()?, "new": new, "totp": second_totp});
            let changed = remote.session().await?.ask_for_body(Method::PUT, "/v1/me/password", &change).await?;
            for warning in changed["warnings"].as_array().into_iter().flatten() {
                eprintln!("holdfast: warning: {}", text(warning));
            }
            println!("The password is changed. All sessions have ended.");
            Ok(())
        }
        AccountCommand::SecondFactor { remote, second_totp } => enrol(remote, second_totp.as_deref()).await,
    }
}

async fn enrol(remote: &Remote, totp: Option<&str>) -> anyhow::Result<()> {
    let client = remote.session().await?;
    let me = client.get("/v1/me").await?;
    let secret = TotpSecret::generate(&SystemEntropy);
    let login = me["user"]["login"].as_str().unwrap_or_default();
    eprintln!(
        "Add this to your authenticator:\n\n  {}\n\n  or type in: {}\n",
        secret.uri(login, "Holdfast"),
        secret.base32()
    );
    eprint!("The code that it shows now: ");
    std::io::stderr().flush()?;
    let mut code = String::new();
    std::io::stdin().lock().read_line(&mut code).context("a code is read from standard input")?;
    if code.trim().is_empty() {
        bail!("without a code nothing is changed");
    }
    // Accounts with single sign-on have no password.
    let current = if me["user"]["password_expires_ms"].is_null() { "" } else { remote.password()? };
    let change = json!({"current": current, "secret": secret.base32(), "code": code.trim(), "totp": totp});
    let made = client.ask(Method::PUT, "/v1/me/second-factor", Some(change)).await?;
    print(remote, &made, |made| {
        let codes: String =
            made["recovery_codes"].as_array().into_iter().flatten().map(|code| format!("  {}\n", text(code))).collect();
        format!(
            "Logins need a code from now on, and all sessions have ended.\n\
             Keep these recovery codes in a safe place. Each replaces one code of the authenticator:\n\n{codes}"
        )
    })
}

fn describe(me: &Value) -> String {
    let user = &me["user"];
    let roles: Vec<String> =
        user["grants"].as_array().into_iter().flatten().map(|grant| text(&grant["role"])).collect();
    let rows = [
        ["person".to_owned(), text(&user["person"])],
        ["tenant".into(), user["tenant"].as_str().unwrap_or("platform").to_owned()],
        ["roles".into(), roles.join(", ")],
        ["second factor".into(), if user["mfa"] == true { "yes" } else { "no" }.into()],
        ["password expires".into(), time(&user["password_expires_ms"])],
        ["session ends".into(), time(&me["expires_ms"])],
    ];
    show::table(["login", &text(&user["login"])], rows).to_string()
}

/// Warns a person whose password expires soon, on standard error.
pub(super) async fn warn(client: &Client) {
    let Ok(me) = client.get("/v1/me").await else { return };
    let now_ms = SystemClock::new().wall_ms();
    let left_ms = me["user"]["password_expires_ms"].as_u64().map(|expires_ms| expires_ms.saturating_sub(now_ms));
    if me["must_change_password"] == true {
        eprintln!("holdfast: the password must be changed first: holdfast account password");
    } else if let Some(left_ms) = left_ms.filter(|left_ms| *left_ms < PASSWORD_WARNING_MS) {
        eprintln!("holdfast: your password expires in {} days: holdfast account password", left_ms / DAY_MS);
    }
    if let Some(count) = me["access_waiting"].as_u64().filter(|count| *count > 0) {
        eprintln!("holdfast: requests for access wait for you: {count}; see holdfast access waiting");
    }
}
