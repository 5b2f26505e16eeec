//! `holdfast account`: your own account, its password and its second factors.

use crate::connection::Remote;
use crate::terminal::prompt::{self, Confirmation, Secrets};
use crate::terminal::show::{self, cells, list, plain, time};
use anyhow::{Result, ensure};
use api::types::{ChangePassword, ChangeSecondFactor, Me, PasskeyList, PasswordChanged, RecoveryCodes};
use clap::{Args, Subcommand};
use holdfast_client::{Method, Request, encode};
use identity::totp::TotpSecret;
use replica::world::SystemEntropy;

#[derive(Subcommand)]
pub enum Command {
    /// Show your account, its roles, and when its password expires.
    Show,
    /// Change your password. All your sessions end.
    ChangePassword {
        /// The new password: at least 12 characters, with upper and lower case, digits and symbols. Prefer the prompt
        /// or the environment variable.
        #[arg(long, env = "HOLDFAST_NEW_PASSWORD", hide_env_values = true)]
        new: Option<String>,
        #[command(flatten)]
        proof: Proof,
    },
    /// Enrol or replace an authenticator for one-time codes, and print recovery codes. All your sessions end.
    ChangeTotp(Proof),
    /// List your passkeys. The console enrols them.
    ListPasskeys,
    /// Delete a passkey. All your sessions end.
    DeletePasskey {
        /// The id of the passkey.
        #[arg(allow_hyphen_values = true)]
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// The credentials that a change of credentials requires.
#[derive(Args)]
pub struct Proof {
    /// An unused one-time code or a recovery code, if the account has a second factor.
    #[arg(long, value_name = "CODE")]
    second_totp: Option<String>,
    #[command(flatten)]
    secrets: Secrets,
}

impl Proof {
    fn password(&self, remote: &Remote) -> Result<String> {
        self.secrets.get(remote.password.as_deref(), "Current password", "HOLDFAST_PASSWORD")
    }

    fn code(&self, me: &Me) -> Result<Option<String>> {
        match &self.second_totp {
            None if me.user.mfa && self.secrets.can_prompt() => prompt::line("An unused one-time code:").map(Some),
            given => Ok(given.clone()),
        }
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    match command {
        Command::Show => remote.print(&remote.connect().await?.get("/v1/me").await?, describe),
        Command::ChangePassword { new, proof } => change_password(remote, new.as_deref(), &proof).await,
        Command::ChangeTotp(proof) => change_totp(remote, &proof).await,
        Command::ListPasskeys => {
            remote.print(&remote.connect().await?.get("/v1/me/passkeys").await?, |found: PasskeyList| {
                let rows = found.passkeys.iter().map(|one| cells![one.id, one.name, time(one.created_ms)]);
                show::table(["id", "name", "enrolled"], rows)
            })
        }
        Command::DeletePasskey { id, confirmation } => {
            confirmation.ask(&format!("Delete passkey {id}"))?;
            remote.session().await?.delete(&format!("/v1/me/passkeys/{}", encode(&id))).await?;
            println!("The passkey is deleted. All sessions have ended.");
            Ok(())
        }
    }
}

async fn change_password(remote: &Remote, given: Option<&str>, proof: &Proof) -> Result<()> {
    let client = remote.session().await?;
    let (me, current) = (client.me().await?, proof.password(remote)?);
    let [new, again] = ["New password", "New password again"];
    let new = proof.secrets.get(given, new, "HOLDFAST_NEW_PASSWORD")?;
    ensure!(
        new == proof.secrets.get(given, again, "HOLDFAST_NEW_PASSWORD")?,
        "the passwords differ; nothing was changed"
    );
    let change = ChangePassword { current, new, totp: proof.code(&me)? };
    let prepare = |request: Request| request.json(&change).header("prefer", "return=representation");
    // Nodes of earlier releases send no body.
    let changed: Option<PasswordChanged> = client.send(Method::PUT, "/v1/me/password", prepare).await?.read()?;
    for warning in changed.iter().flat_map(|changed| &changed.warnings) {
        eprintln!("holdfast: warning: {}", plain(warning));
    }
    println!("The password is changed. All sessions have ended: run `holdfast login`.");
    Ok(())
}

async fn change_totp(remote: &Remote, proof: &Proof) -> Result<()> {
    let client = remote.session().await?;
    let me = client.me().await?;
    // Accounts with single sign-on have no password.
    let current = if me.user.password_expires_ms.is_some() { proof.password(remote)? } else { String::new() };
    let secret = TotpSecret::generate(&SystemEntropy);
    let uri = secret.uri(&me.user.login, "Holdfast");
    eprintln!("Add this to your authenticator:\n\n  {uri}\n\n  or type in: {}\n", secret.base32());
    let code = prompt::line("The code that it shows now:")?;
    ensure!(!code.is_empty(), "no code was entered; nothing was changed");
    let change = ChangeSecondFactor { current, secret: secret.base32(), code, totp: proof.code(&me)? };
    remote.print(&client.put("/v1/me/second-factor", &change).await?, |made: RecoveryCodes| {
        format!(
            "Logins now require a one-time code. All sessions have ended.\n\
             Keep these recovery codes in a safe place. Each replaces one code of the authenticator:\n\n  {}",
            made.recovery_codes.join("\n  ")
        )
    })
}

fn describe(Me { user, expires_ms, .. }: Me) -> String {
    let rows = [
        cells!["person", user.person],
        cells!["tenant", user.tenant.as_deref().unwrap_or("platform")],
        cells!["roles", list(user.grants.iter().map(|grant| &grant.role))],
        cells!["second factor", if user.mfa { "yes" } else { "no" }],
        cells!["password expires", time(user.password_expires_ms)],
        cells!["session expires", time(expires_ms)],
    ];
    show::table(["login", &user.login], rows)
}
