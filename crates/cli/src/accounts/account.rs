//! `holdfast account`: your own account, its password and its second factors.

use crate::connection::stored::Stored;
use crate::connection::{Client, Remote, Response, kind};
use crate::terminal::prompt::{self, Confirmation, Secrets};
use crate::terminal::show::{self, cells, list, plain, time};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use holdfast_client::{Kind, Method, Request, encode};
use iam::types::{
    ChangePassword, ChangeSecondFactor, HeldRole, Me, PasskeyList, PasswordChangeResponse, RecoveryCodes,
};
use identity::totp::TotpSecret;
use replica::world::SystemEntropy;

/// The number of times that a person is prompted again after a password or a code was refused.
pub(super) const RETRIES_MAX: usize = 2;
const UNUSED_CODE: &str = "An unused one-time code:";

#[derive(Subcommand)]
pub enum Command {
    /// Show your account, its roles, and when its password expires.
    Show,
    /// Change your password. All your sessions end, and the stored login gets a new one.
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
    /// An unused one-time code or a recovery code, if the account has a second factor. A password that must be
    /// changed needs none after a recent login.
    #[arg(long, value_name = "CODE")]
    second_totp: Option<String>,
    #[command(flatten)]
    secrets: Secrets,
}

impl Proof {
    fn password(&self, remote: &Remote) -> Result<String> {
        self.secrets.get(remote.password.as_deref(), "Current password", "HOLDFAST_PASSWORD")
    }

    /// Returns the code of `--second-totp`, or else that of `--totp` unless the login has already used it.
    fn given_code(&self, remote: &Remote) -> Option<String> {
        let is_used = remote.token.is_none() && remote.login.is_some();
        self.second_totp.clone().or_else(|| remote.totp.clone().filter(|_| !is_used))
    }

    fn code(&self, remote: &Remote, me: &Me) -> Result<Option<String>> {
        match self.given_code(remote) {
            None if me.user.mfa && self.secrets.can_prompt() => prompt::line(UNUSED_CODE).map(Some),
            given => Ok(given),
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
    let me = client.me().await?;
    let current = proof.password(remote)?;
    let new = new_password(&proof.secrets, given)?;
    let totp = if me.must_change_password { proof.given_code(remote) } else { proof.code(remote, &me)? };
    let stored = if remote.token.is_none() && remote.login.is_none() { remote.resolve()?.2 } else { None };
    let change = ChangePassword { current, new, totp };
    let session = set_password(&client, &proof.secrets, change, stored.is_some()).await?;
    if let Some((stored, session)) = stored.zip(session) {
        Stored { token: session.token().to_owned(), ..stored }.save()?;
        println!("The password is changed. You stay logged in here; all other sessions have ended.");
    } else {
        println!("The password is changed. All sessions have ended: run `holdfast login`.");
    }
    Ok(())
}

/// Returns the given password, or prompts for a new one twice.
pub(super) fn new_password(secrets: &Secrets, given: Option<&str>) -> Result<String> {
    let new = secrets.get(given, "New password", "HOLDFAST_NEW_PASSWORD")?;
    let again = secrets.get(given, "New password again", "HOLDFAST_NEW_PASSWORD")?;
    ensure!(new == again, "the passwords differ; nothing was changed");
    Ok(new)
}

/// Changes the password, prompts for a code if the node demands one, and prints the warnings. With `wants_session`,
/// returns the client with the session that replaces the current one, if the node has issued it.
pub(super) async fn set_password(
    client: &Client,
    secrets: &Secrets,
    mut change: ChangePassword,
    wants_session: bool,
) -> Result<Option<Client>> {
    let prefer = if wants_session { "return=representation" } else { "return=minimal" };
    let answer = loop {
        let request = Request::new(Method::PUT, "/v1/me/password").json(&change).header("prefer", prefer);
        let error = match client.cluster().send(request).await {
            Ok(answer) => break answer,
            Err(error) => anyhow::Error::new(error),
        };
        if kind(&error) != Some(Kind::MfaRequired) || change.totp.is_some() {
            return Err(error.context("cannot change the password"));
        }
        if !secrets.can_prompt() {
            return Err(error.context("this change needs an unused one-time code: give it with --second-totp"));
        }
        change.totp = Some(prompt::line(UNUSED_CODE)?);
    };
    // Nodes of earlier releases never send a body.
    let changed: PasswordChangeResponse = if answer.body.is_empty() {
        let warnings = Vec::from_iter(answer.header("holdfast-warning").map(str::to_owned));
        PasswordChangeResponse { warnings, session: None }
    } else {
        answer.json()?
    };
    for warning in &changed.warnings {
        eprintln!("holdfast: warning: {}", plain(warning));
    }
    Ok(changed.session.map(|session| client.with(&session.token)))
}

async fn change_totp(remote: &Remote, proof: &Proof) -> Result<()> {
    let client = remote.session().await?;
    let me = client.me().await?;
    // Accounts with single sign-on have no password.
    let current = if me.user.password_expires_ms.is_some() { proof.password(remote)? } else { String::new() };
    let (response, _) = enrol(&client, &proof.secrets, &me.user.login, current, || proof.code(remote, &me)).await?;
    remote.print(&response, |made: RecoveryCodes| {
        format!("Logins now require a one-time code. All sessions have ended.\n{}", recovery_codes(&made))
    })
}

/// Enrols an authenticator, and returns the response with the code that was entered, which a login can still use.
/// `old_code` returns a code of the current second factor.
pub(super) async fn enrol(
    client: &Client,
    secrets: &Secrets,
    login: &str,
    current: String,
    old_code: impl FnOnce() -> Result<Option<String>>,
) -> Result<(Response, String)> {
    let secret = TotpSecret::generate(&SystemEntropy);
    let uri = secret.uri(login, "Holdfast");
    eprintln!("Add this to your authenticator:\n\n  {uri}\n\n  or type in: {}\n", secret.to_base32());
    let new_code = || -> Result<String> {
        let code = prompt::line("The code that it shows now:")?;
        ensure!(!code.is_empty(), "no code was entered; nothing was changed");
        Ok(code)
    };
    let mut change = ChangeSecondFactor { current, secret: secret.to_base32(), code: new_code()?, totp: old_code()? };
    let mut retries = if secrets.can_prompt() { RETRIES_MAX } else { 0 };
    loop {
        match client.put("/v1/me/second-factor", &change).await {
            Err(error) if retries > 0 && kind(&error) == Some(Kind::Invalid) => eprintln!("holdfast: {error:#}"),
            done => return Ok((done?, change.code)),
        }
        change.code = new_code()?;
        retries = retries - 1;
    }
}

pub(super) fn recovery_codes(made: &RecoveryCodes) -> String {
    let codes = made.recovery_codes.join("\n  ");
    format!("Keep these recovery codes in a safe place. Each replaces one code of the authenticator:\n\n  {codes}")
}

fn describe(Me { user, expires_ms, roles, needs_second_factor, .. }: Me) -> String {
    let second_factor = match (user.mfa, needs_second_factor) {
        (true, _) => "yes",
        (false, true) => "required: run `holdfast account change-totp`",
        (false, false) => "no",
    };
    // Nodes of earlier releases send only the grants.
    let names = if roles.is_empty() {
        list(user.grants.iter().map(|grant| &grant.role))
    } else {
        list(roles.iter().filter(|held| held.withheld.is_none()).map(|held| &held.role))
    };
    let rows = [
        cells!["person", user.person],
        cells!["tenant", user.tenant.as_deref().unwrap_or("platform")],
        cells!["roles", names],
        cells!["second factor", second_factor],
        cells!["password expires", time(user.password_expires_ms)],
        cells!["session expires", time(expires_ms)],
    ];
    let account = show::table(["login", &user.login], rows);
    if roles.is_empty() {
        return account;
    }
    format!("{account}\n{}", show::table(["role", "tables", "granted by", "withheld"], roles.iter().map(role_row)))
}

fn role_row(held: &HeldRole) -> [String; 4] {
    let tables = held.tables.as_ref().map_or_else(|| "all".to_owned(), |tables| tables.join(" "));
    let source = held.access.map_or_else(|| "an administrator".to_owned(), |number| format!("access {number}"));
    cells![held.role, tables, source, held.withheld]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_is_shown_with_its_own_name_its_tables_its_access_and_why_it_is_withheld() {
        let tables = Some(vec!["contacts:name,city".to_owned(), "calls".to_owned()]);
        let clerk = HeldRole { role: "clerk".into(), tables, access: Some(7), withheld: Some("no nda".into()) };
        assert_eq!(role_row(&clerk), ["clerk", "contacts:name,city calls", "access 7", "no nda"]);
        let direct = HeldRole { role: "auditor".into(), tables: None, access: None, withheld: None };
        assert_eq!(role_row(&direct), ["auditor", "all", "an administrator", ""]);
    }
}
