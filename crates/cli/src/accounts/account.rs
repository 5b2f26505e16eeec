//! `holdfast account`: your own account, its password and its second factors.

use crate::connection::stored_login::StoredLogin;
use crate::connection::{Client, Remote, Response, error_kind};
use crate::terminal::prompt::{self, Confirmation, SecretPrompt};
use crate::terminal::show::{self, cells, comma_list, format_time, sanitise};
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
const CODE_PROMPT: &str = "An unused one-time code:";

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
        proof: CredentialArgs,
    },
    /// Enrol or replace an authenticator for one-time codes, and print recovery codes. All your sessions end.
    ChangeTotp(CredentialArgs),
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
pub struct CredentialArgs {
    /// An unused one-time code or a recovery code, if the account has a second factor. A password that must be
    /// changed needs none after a recent login.
    #[arg(long, value_name = "CODE")]
    second_totp: Option<String>,
    #[command(flatten)]
    secrets: SecretPrompt,
}

impl CredentialArgs {
    fn current_password(&self, remote: &Remote) -> Result<String> {
        self.secrets.given_or_prompt(remote.password.as_deref(), "Current password", "HOLDFAST_PASSWORD")
    }

    /// Returns the code from `--second-totp`, or else the code from `--totp` unless the login has already used it.
    fn given_code(&self, remote: &Remote) -> Option<String> {
        let is_used = remote.token.is_none() && remote.login.is_some();
        self.second_totp.clone().or_else(|| remote.totp.clone().filter(|_| !is_used))
    }

    fn code(&self, remote: &Remote, me: &Me) -> Result<Option<String>> {
        match self.given_code(remote) {
            None if me.user.mfa && self.secrets.can_prompt() => prompt::read_line(CODE_PROMPT).map(Some),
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
            remote.print(&remote.connect().await?.get("/v1/me/passkeys").await?, |list: PasskeyList| {
                let rows = list
                    .passkeys
                    .iter()
                    .map(|passkey| cells![passkey.id, passkey.name, format_time(passkey.created_ms)]);
                show::table(["id", "name", "enrolled"], rows)
            })
        }
        Command::DeletePasskey { id, confirmation } => {
            confirmation.confirm_irreversible(&format!("Delete passkey {id}"))?;
            remote.session().await?.delete(&format!("/v1/me/passkeys/{}", encode(&id))).await?;
            println!("The passkey is deleted. All sessions have ended.");
            Ok(())
        }
    }
}

async fn change_password(remote: &Remote, given: Option<&str>, credentials: &CredentialArgs) -> Result<()> {
    let client = remote.session().await?;
    let me = client.me().await?;
    let current = credentials.current_password(remote)?;
    let new = new_password(&credentials.secrets, given)?;
    let totp = if me.must_change_password { credentials.given_code(remote) } else { credentials.code(remote, &me)? };
    let stored = if remote.token.is_none() && remote.login.is_none() { remote.resolve()?.2 } else { None };
    let change = ChangePassword { current, new, totp };
    let session = set_password(&client, &credentials.secrets, change, stored.is_some()).await?;
    if let Some((stored, session)) = stored.zip(session) {
        StoredLogin { token: session.token().to_owned(), ..stored }.save()?;
        println!("The password is changed. You stay logged in here; all other sessions have ended.");
    } else {
        println!("The password is changed. All sessions have ended: run `holdfast login`.");
    }
    Ok(())
}

/// Returns the given password, or prompts for a new one twice.
pub(super) fn new_password(secrets: &SecretPrompt, given: Option<&str>) -> Result<String> {
    let new = secrets.given_or_prompt(given, "New password", "HOLDFAST_NEW_PASSWORD")?;
    let repeated = secrets.given_or_prompt(given, "New password again", "HOLDFAST_NEW_PASSWORD")?;
    ensure!(new == repeated, "the passwords differ; nothing was changed");
    Ok(new)
}

/// Changes the password, prompts for a code if the node demands one, and prints the warnings. With `wants_session`,
/// returns the client with the session that replaces the current one, if the node has issued it.
pub(super) async fn set_password(
    client: &Client,
    secrets: &SecretPrompt,
    mut change: ChangePassword,
    wants_session: bool,
) -> Result<Option<Client>> {
    let prefer = if wants_session { "return=representation" } else { "return=minimal" };
    let response = loop {
        let request = Request::new(Method::PUT, "/v1/me/password").json(&change).header("prefer", prefer);
        let error = match client.cluster().send(request).await {
            Ok(response) => break response,
            Err(error) => anyhow::Error::new(error),
        };
        if error_kind(&error) != Some(Kind::MfaRequired) || change.totp.is_some() {
            return Err(error.context("cannot change the password"));
        }
        if !secrets.can_prompt() {
            return Err(error.context("this change needs an unused one-time code: give it with --second-totp"));
        }
        change.totp = Some(prompt::read_line(CODE_PROMPT)?);
    };
    // Nodes of earlier releases never send a body.
    let changed: PasswordChangeResponse = if response.body.is_empty() {
        let warnings = Vec::from_iter(response.header("holdfast-warning").map(str::to_owned));
        PasswordChangeResponse { warnings, session: None }
    } else {
        response.json()?
    };
    for warning in &changed.warnings {
        eprintln!("holdfast: warning: {}", sanitise(warning));
    }
    Ok(changed.session.map(|session| client.with_token(&session.token)))
}

async fn change_totp(remote: &Remote, credentials: &CredentialArgs) -> Result<()> {
    let client = remote.session().await?;
    let me = client.me().await?;
    // Accounts with single sign-on have no password.
    let current =
        if me.user.password_expires_ms.is_some() { credentials.current_password(remote)? } else { String::new() };
    let (response, _) =
        enrol(&client, &credentials.secrets, &me.user.login, current, || credentials.code(remote, &me)).await?;
    remote.print(&response, |codes: RecoveryCodes| {
        format!("Logins now require a one-time code. All sessions have ended.\n{}", format_recovery_codes(&codes))
    })
}

/// Enrols an authenticator, and returns the response with the code that was entered, which a login can still use.
/// `old_code` returns a code of the current second factor.
pub(super) async fn enrol(
    client: &Client,
    secrets: &SecretPrompt,
    login: &str,
    current: String,
    old_code: impl FnOnce() -> Result<Option<String>>,
) -> Result<(Response, String)> {
    let secret = TotpSecret::generate(&SystemEntropy);
    let uri = secret.uri(login, "Holdfast");
    eprintln!("Add this to your authenticator:\n\n  {uri}\n\n  or type in: {}\n", secret.to_base32());
    let new_code = || -> Result<String> {
        let code = prompt::read_line("The code that it shows now:")?;
        ensure!(!code.is_empty(), "no code was entered; nothing was changed");
        Ok(code)
    };
    let mut change = ChangeSecondFactor { current, secret: secret.to_base32(), code: new_code()?, totp: old_code()? };
    let mut retries = if secrets.can_prompt() { RETRIES_MAX } else { 0 };
    loop {
        match client.put("/v1/me/second-factor", &change).await {
            Err(error) if retries > 0 && error_kind(&error) == Some(Kind::Invalid) => eprintln!("holdfast: {error:#}"),
            result => return Ok((result?, change.code)),
        }
        change.code = new_code()?;
        retries -= 1;
    }
}

pub(super) fn format_recovery_codes(response: &RecoveryCodes) -> String {
    let codes = response.recovery_codes.join("\n  ");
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
        comma_list(user.grants.iter().map(|grant| &grant.role))
    } else {
        comma_list(roles.iter().filter(|held| held.withheld.is_none()).map(|held| &held.role))
    };
    let rows = [
        cells!["person", user.person],
        cells!["tenant", user.tenant.as_deref().unwrap_or("platform")],
        cells!["roles", names],
        cells!["second factor", second_factor],
        cells!["password expires", format_time(user.password_expires_ms)],
        cells!["session expires", format_time(expires_ms)],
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
    fn role_list_shows_scope_origin_and_reason_for_suspension() {
        let tables = Some(vec!["contacts:name,city".to_owned(), "calls".to_owned()]);
        let clerk = HeldRole { role: "clerk".into(), tables, access: Some(7), withheld: Some("no nda".into()) };
        assert_eq!(role_row(&clerk), ["clerk", "contacts:name,city calls", "access 7", "no nda"]);
        let direct = HeldRole { role: "auditor".into(), tables: None, access: None, withheld: None };
        assert_eq!(role_row(&direct), ["auditor", "all", "an administrator", ""]);
    }
}
