//! `holdfast login`, `logout` and `totp`.

use super::sso;
use crate::connection::stored::Stored;
use crate::connection::{Client, Remote, Response, kind, remind};
use crate::terminal::prompt::{self, Secrets};
use crate::terminal::show::{now_ms, time};
use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_client::{Kind, StatusCode};
use identity::totp::TotpSecret;
use serde_json::{Value, json};

/// The arguments of `holdfast login`.
#[derive(Args)]
#[command(
    after_help = "The address, the CA and the token are stored in ~/.config/holdfast/login.json.\n\nExamples:\n  \
    holdfast login ada --api https://eu-1.example.com:7401 --ca ca.pem\n  \
    holdfast login --sso acme\n  \
    export HOLDFAST_TOKEN=$(holdfast login ada --print-token)"
)]
pub struct Login {
    /// The user. Default: that of the stored login.
    #[arg(conflicts_with = "login")]
    user: Option<String>,
    /// Log in with a browser, at this identity provider.
    #[arg(long, value_name = "PROVIDER", conflicts_with_all = ["login", "user"])]
    sso: Option<String>,
    /// The port that the browser is redirected to, for providers that require a fixed one.
    #[arg(long, requires = "sso")]
    port: Option<u16>,
    /// Print the token, and store nothing.
    #[arg(long)]
    print_token: bool,
    #[command(flatten)]
    secrets: Secrets,
    #[command(flatten)]
    remote: Remote,
}

impl Login {
    /// Logs in, even if a token is given: its session may have ended.
    pub async fn run(&self) -> Result<()> {
        let remote = &self.remote;
        let (client, ca, stored) = remote.resolve()?;
        let user = self.user.clone().or_else(|| remote.login.clone()).or(stored.map(|stored| stored.login));
        let client = match &self.sso {
            Some(provider) => sso::login(&client, provider, self.port.unwrap_or(0), remote.totp.clone()).await?,
            None => self.with_password(&client, &user.context("no user is named: give a login, or --sso")?).await?,
        };
        remind(&client).await;
        if self.print_token {
            return remote.print(&Response(json!({"token": client.token()})), |_: Value| client.token().to_owned());
        }
        let me = client.get("/v1/me").await?;
        let (api, token) = (client.api().to_owned(), client.token().to_owned());
        let api::types::Me { user, expires_ms, .. } = me.read()?;
        let stored = Stored { api, ca: ca.map(std::path::absolute).transpose()?, login: user.login, token };
        let path = stored.save()?;
        if remote.token.is_some() {
            eprintln!("holdfast: HOLDFAST_TOKEN takes precedence over the stored login: unset it");
        }
        let Stored { login, api, .. } = stored;
        remote.print(&me, |_: Value| {
            format!("Logged in to {api} as {login} until {}; stored in {}.", time(expires_ms), path.display())
        })
    }

    async fn with_password(&self, client: &Client, user: &str) -> Result<Client> {
        let password = self.secrets.get(self.remote.password.as_deref(), "Password", "HOLDFAST_PASSWORD")?;
        let totp = self.remote.totp.as_deref();
        match client.login(user, &password, totp).await {
            Err(error) if kind(&error) == Some(Kind::MfaRequired) && totp.is_none() && self.secrets.can_prompt() => {
                client.login(user, &password, Some(&prompt::line("One-time code:")?)).await
            }
            done => done,
        }
    }
}

/// Deletes the stored login, and ends its session.
pub async fn log_out() -> Result<()> {
    let stored = Stored::load().unwrap_or_default();
    let existed = Stored::delete()?;
    if let Some(stored) = stored {
        let end = async {
            Client::new(&stored.api, stored.ca.as_deref())?.with(&stored.token).delete("/v1/sessions/current").await
        };
        let status = |error: &anyhow::Error| error.downcast_ref::<holdfast_client::Error>()?.status();
        if let Some(error) = end.await.err().filter(|error| status(error) != Some(StatusCode::UNAUTHORIZED)) {
            return Err(error.context("the stored login is deleted, but its session stays valid until it expires"));
        }
    }
    println!("{}", if existed { "Logged out." } else { "No login is stored." });
    Ok(())
}

/// Returns the current one-time code for a secret or its `otpauth://` URI.
pub fn totp(secret: &str) -> Result<String> {
    let secret = match secret.strip_prefix("otpauth://") {
        Some(uri) => uri.split(['?', '&']).find_map(|part| part.strip_prefix("secret=")).unwrap_or_default(),
        None => secret,
    };
    Ok(TotpSecret::from_base32(secret).context("not a base32 secret")?.code(now_ms()))
}
