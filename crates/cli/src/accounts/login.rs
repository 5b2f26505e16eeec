//! `holdfast login`, `logout` and `totp`.

use super::{account, sso};
use crate::connection::stored_login::StoredLogin;
use crate::connection::{Client, Remote, Response, error_kind, print_reminders};
use crate::terminal::prompt::{self, SecretPrompt};
use crate::terminal::show::{format_time, now_ms};
use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_client::{Kind, StatusCode};
use iam::types::{ChangePassword, Me, RecoveryCodes};
use identity::totp::TotpSecret;
use serde_json::{Value, json};

const LOG_IN_AGAIN: &str = "your credentials are changed: run `holdfast login` again";

/// The arguments of `holdfast login`.
#[derive(Args)]
#[command(
    after_help = "The address, the CA and the token are stored in ~/.config/holdfast/login.json.\n\nExamples:\n  \
    holdfast login ada --api https://eu-1.example.com:7401 --ca ca.pem\n  \
    holdfast login --sso acme\n  \
    export HOLDFAST_TOKEN=$(holdfast login ada --print-token)"
)]
pub struct LoginArgs {
    /// The user. Default: that of the stored login.
    #[arg(conflicts_with = "login")]
    user: Option<String>,
    /// Log in with a browser, at this identity provider.
    #[arg(long, value_name = "PROVIDER", conflicts_with_all = ["login", "user"])]
    sso: Option<String>,
    /// The port that the browser is redirected to, for providers that require a fixed one.
    #[arg(long, requires = "sso")]
    port: Option<u16>,
    /// Print the token, and store and change nothing.
    #[arg(long)]
    print_token: bool,
    /// The password to set if the present one must be changed. Prefer the prompt or the environment variable.
    #[arg(long, env = "HOLDFAST_NEW_PASSWORD", hide_env_values = true)]
    new_password: Option<String>,
    #[command(flatten)]
    secrets: SecretPrompt,
    #[command(flatten)]
    remote: Remote,
}

impl LoginArgs {
    /// Logs in, even if a token is given: its session may have ended. Then replaces a password that must be changed,
    /// and enrols a second factor that is required, if the input is given or can be prompted for.
    pub async fn run(&self) -> Result<()> {
        let remote = &self.remote;
        let (anonymous, ca, stored) = remote.resolve()?;
        let (mut client, mut password) = self.authenticate(&anonymous, stored).await?;
        if self.print_token {
            print_reminders(&client).await;
            return remote.print(&Response(json!({"token": client.token()})), |_: Value| client.token().to_owned());
        }
        client = client.discover().await;
        let discovery = client.discovery();
        let initial = client.me().await?;
        let ca = ca.map(std::path::absolute).transpose()?;
        let login = &initial.user.login;
        // Each session is stored at once, so that a failure of the next step does not cost another code.
        let store = |client: &Client| {
            let api = client.api().to_owned();
            let token = client.token().to_owned();
            StoredLogin { api, ca: ca.clone(), login: login.clone(), token, discovery: discovery.clone() }.save()
        };
        let path = store(&client)?;
        let can_replace = self.given_new_password().is_some() || self.secrets.can_prompt();
        if let Some(current) = password.clone().filter(|_| initial.must_change_password && can_replace) {
            let replaced = self.replace_password(&client, &current).await;
            let (new, session) = replaced.context("you are logged in: run `holdfast account change-password`")?;
            client = match session {
                Some(session) => session,
                None => self.log_in_with_password(&anonymous, login, &new, None).await.context(LOG_IN_AGAIN)?,
            };
            password = Some(new);
            store(&client)?;
        }
        let Me { user, needs_second_factor, must_change_password, .. } = client.me().await?;
        if needs_second_factor && !user.mfa && !must_change_password && self.secrets.can_prompt() {
            let code = self.enrol(&client, login, password.clone().unwrap_or_default()).await?;
            // A password login is quick enough to reuse the code that was just entered; a login at the identity
            // provider is not.
            let password = password.context("the second factor is enrolled: log in again, and add --totp CODE")?;
            client =
                self.log_in_with_password(&anonymous, login, &password, Some(&code)).await.context(LOG_IN_AGAIN)?;
            store(&client)?;
        }
        print_reminders(&client).await;
        if remote.token.is_some() {
            eprintln!("holdfast: HOLDFAST_TOKEN takes precedence over the stored login: unset it");
        }
        remote.print(&client.get("/v1/me").await?, |me: Me| {
            let api = client.api();
            let until = format_time(me.expires_ms);
            format!("Logged in to {api} as {login} until {until}; stored in {}.", path.display())
        })
    }

    /// Returns the client with a new session, and the password unless an identity provider has checked the person.
    async fn authenticate(&self, client: &Client, stored: Option<StoredLogin>) -> Result<(Client, Option<String>)> {
        let remote = &self.remote;
        if let Some(provider) = &self.sso {
            let session = sso::login(client, provider, self.port.unwrap_or(0), remote.totp.clone()).await?;
            return Ok((session, None));
        }
        let user = self.user.clone().or_else(|| remote.login.clone()).or(stored.map(|stored| stored.login));
        let user = user.context("no user is named: give a login, or --sso")?;
        let password = self.secrets.given_or_prompt(remote.password.as_deref(), "Password", "HOLDFAST_PASSWORD")?;
        let session = self.log_in_with_password(client, &user, &password, remote.totp.as_deref()).await?;
        Ok((session, Some(password)))
    }

    async fn log_in_with_password(
        &self,
        client: &Client,
        user: &str,
        password: &str,
        totp: Option<&str>,
    ) -> Result<Client> {
        match client.login(user, password, totp).await {
            Err(error)
                if error_kind(&error) == Some(Kind::MfaRequired) && totp.is_none() && self.secrets.can_prompt() =>
            {
                client.login(user, password, Some(&prompt::read_line("One-time code:")?)).await
            }
            result => result,
        }
    }

    fn given_new_password(&self) -> Option<&str> {
        self.new_password.as_deref().filter(|password| !password.is_empty())
    }

    /// Returns the new password, and the client with the session that follows it if the node has issued one.
    async fn replace_password(&self, client: &Client, current: &str) -> Result<(String, Option<Client>)> {
        eprintln!("The password must be changed.");
        let given = self.given_new_password();
        let mut retries = if given.is_none() { account::RETRIES_MAX } else { 0 };
        loop {
            let new = account::new_password(&self.secrets, given)?;
            let change = ChangePassword { current: current.to_owned(), new: new.clone(), totp: None };
            match account::set_password(client, &self.secrets, change, true).await {
                Err(error) if retries > 0 && error_kind(&error) == Some(Kind::Invalid) => {
                    eprintln!("holdfast: {error:#}")
                }
                result => return Ok((new, result?)),
            }
            retries -= 1;
        }
    }

    /// Enrols the first authenticator, shows the recovery codes, and returns the code that was entered.
    async fn enrol(&self, client: &Client, login: &str, password: String) -> Result<String> {
        eprintln!("This account needs a second factor.");
        let (response, code) = account::enrol(client, &self.secrets, login, password, || Ok(None)).await?;
        eprintln!("{}\n", account::format_recovery_codes(&response.parse::<RecoveryCodes>()?));
        Ok(code)
    }
}

/// Deletes the stored login, and ends its session.
pub async fn log_out() -> Result<()> {
    let stored = StoredLogin::load().unwrap_or_default();
    let existed = StoredLogin::delete()?;
    if let Some(stored) = stored {
        let end_session = async {
            let client = Client::with_discovery(&stored.api, stored.ca.as_deref(), stored.discovery.clone())?;
            client.with_token(&stored.token).delete("/v1/sessions/current").await
        };
        let status = |error: &anyhow::Error| error.downcast_ref::<holdfast_client::Error>()?.status();
        if let Some(error) = end_session.await.err().filter(|error| status(error) != Some(StatusCode::UNAUTHORIZED)) {
            return Err(error.context("the stored login is deleted, but its session stays valid until it expires"));
        }
    }
    println!("{}", if existed { "Logged out." } else { "No login is stored." });
    Ok(())
}

/// Returns the current one-time code for a secret or its `otpauth://` URI.
pub fn totp_code(secret: &str) -> Result<String> {
    let secret = match secret.strip_prefix("otpauth://") {
        Some(uri) => uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).unwrap_or_default(),
        None => secret,
    };
    Ok(TotpSecret::from_base32(secret).context("not a base32 secret")?.code(now_ms()))
}
