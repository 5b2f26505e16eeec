//! The options that choose a cluster and an account. Precedence: flag, environment variable, stored login.

use super::client::{Client, Response};
use super::stored_login::StoredLogin;
use crate::terminal::show::now_ms;
use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use identity::profile::PASSWORD_WARNING_MS;
use serde::de::DeserializeOwned;
use std::io::Write as _;
use std::path::PathBuf;

const HEADING: &str = "Connection";

/// A noun whose commands all use the API.
#[derive(Args)]
pub struct RemoteCommand<C: Subcommand> {
    #[command(flatten)]
    pub remote: Remote,
    #[command(subcommand)]
    pub command: C,
}

/// The cluster, the credentials, and the form of the output.
#[derive(Args)]
pub struct Remote {
    /// The URL of a node, such as https://127.0.0.1:7401. Fallback nodes follow after commas, and those of another
    /// region after a space. Default: that of `holdfast login`.
    #[arg(long, env = "HOLDFAST_API", value_name = "URL", global = true, help_heading = HEADING)]
    api: Option<String>,
    /// The certificate of the cluster's CA (ca.pem). Default: that of `holdfast login`, or the system's CAs.
    #[arg(long, env = "HOLDFAST_CA", value_name = "FILE", global = true, help_heading = HEADING)]
    ca: Option<PathBuf>,
    /// A session's token, or the secret of a service account. Default: that of `holdfast login`.
    #[arg(long, env = "HOLDFAST_TOKEN", hide_env_values = true, global = true, help_heading = HEADING)]
    pub token: Option<String>,
    /// Log in as this user for this command, unless a token is given.
    #[arg(long, global = true, help_heading = HEADING)]
    pub login: Option<String>,
    /// The password. Prefer the environment variable: other users can see the command line.
    #[arg(long, env = "HOLDFAST_PASSWORD", hide_env_values = true, global = true, help_heading = HEADING)]
    pub password: Option<String>,
    /// The current one-time code.
    #[arg(long, value_name = "CODE", global = true, help_heading = HEADING)]
    pub totp: Option<String>,
    /// Whether to use the nodes that the cluster names, besides those of --api. Say no behind a load balancer.
    #[arg(long, env = "HOLDFAST_DISCOVER", value_parser = ["yes", "no"], global = true, help_heading = HEADING)]
    discover: Option<String>,
    /// If the command needs a second person, wait for the approval, and then repeat it.
    #[arg(long, global = true, help_heading = HEADING)]
    pub wait_for_approval: bool,
    /// Print JSON.
    #[arg(long, global = true)]
    pub json: bool,
}

impl Remote {
    /// Returns the stored login, unless it is for another address or the options replace all of it.
    fn stored_login(&self) -> Result<Option<StoredLogin>> {
        if self.api.is_some() && self.ca.is_some() && (self.token.is_some() || self.login.is_some()) {
            return Ok(None);
        }
        let matches_api =
            |stored: &StoredLogin| self.api.as_ref().is_none_or(|api| api.trim_end_matches('/') == stored.api);
        Ok(StoredLogin::load()?.filter(matches_api))
    }

    /// Returns a client without a session, the path of its CA, and the stored login for its address.
    pub fn resolve(&self) -> Result<(Client, Option<PathBuf>, Option<StoredLogin>)> {
        let stored = self.stored_login()?;
        let api = self.api.as_ref().or(stored.as_ref().map(|stored| &stored.api));
        let api =
            api.context("no cluster is named: run `holdfast login USER --api URL --ca FILE`, or set HOLDFAST_API")?;
        let ca = self.ca.clone().or_else(|| stored.as_ref()?.ca.clone());
        // Authorities that were learnt through one CA do not count with another.
        let has_same_ca = |stored: &&StoredLogin| stored.ca == ca.as_ref().and_then(|ca| std::path::absolute(ca).ok());
        let mut discovery =
            stored.as_ref().filter(has_same_ca).map(|stored| stored.discovery.clone()).unwrap_or_default();
        discovery.is_off |= self.discover.as_deref() == Some("no");
        Ok((Client::with_discovery(api, ca.as_deref(), discovery)?, ca, stored))
    }

    /// Returns a client with a session. After a login, it prints the account's reminders.
    pub async fn connect(&self) -> Result<Client> {
        let client = self.session().await?;
        if self.token.is_none() && self.login.is_some() {
            print_reminders(&client).await;
        }
        Ok(client)
    }

    /// Returns a client with a session: from the token, else from `--login`, else from the stored login.
    pub async fn session(&self) -> Result<Client> {
        let (client, _, stored) = self.resolve()?;
        match (&self.token, &self.login, stored) {
            (Some(token), _, _) if token.is_empty() => bail!("HOLDFAST_TOKEN or --token is empty: set it, or unset it"),
            (Some(token), _, _) => Ok(client.with_token(token)),
            (None, Some(login), _) => {
                let password = self.password.as_ref().context("--login needs a password: set HOLDFAST_PASSWORD")?;
                client.login(login, password, self.totp.as_deref()).await
            }
            (None, None, Some(stored)) => {
                let mut client = client.with_token(&stored.token);
                client.stored_login = Some(stored.login);
                Ok(client)
            }
            (None, None, None) => {
                bail!("not logged in to {}: run `holdfast login USER`, or set HOLDFAST_TOKEN", client.api())
            }
        }
    }

    /// Prints a response: unchanged with `--json`, and otherwise parsed as `T` and formatted by `format`. The note
    /// of a list goes to standard error.
    pub fn print<T: DeserializeOwned>(&self, response: &Response, format: impl FnOnce(T) -> String) -> Result<()> {
        if let Some(note) = response.0["note"].as_str().filter(|_| response.0.get("next_page_token").is_some()) {
            eprintln!("holdfast: {}", crate::terminal::show::sanitise(note));
        }
        let text = if self.json { format!("{:#}", response.0) } else { format(response.parse()?) };
        writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")
    }
}

/// Prints the account's pending tasks on standard error: credentials to change, access requests and proposals.
pub async fn print_reminders(client: &Client) {
    use model::duration::DAY_MS;
    let Ok(me) = client.me().await else { return };
    let remaining_ms = me.user.password_expires_ms.map(|expires_ms| expires_ms.saturating_sub(now_ms()));
    if me.must_change_password {
        eprintln!("holdfast: the password must be changed first: holdfast account change-password");
    } else if let Some(remaining_ms) = remaining_ms.filter(|remaining_ms| *remaining_ms < PASSWORD_WARNING_MS) {
        eprintln!(
            "holdfast: your password expires in {} days: holdfast account change-password",
            remaining_ms / DAY_MS
        );
    }
    if me.needs_second_factor && !me.user.mfa {
        eprintln!("holdfast: you need a second factor first: holdfast account change-totp");
    }
    if me.proposals_waiting > 0 {
        eprintln!("holdfast: proposals wait for you: {}; see holdfast proposals list", me.proposals_waiting);
    }
    if me.access_waiting > 0 {
        eprintln!("holdfast: access requests wait for you: {}; see holdfast access list --waiting", me.access_waiting);
    }
}
