//! The logins of `holdfast dev`, which a kept cluster has in a file.

use super::people::{change_password, totp_codes};
use crate::connection::Client;
use anyhow::{Context as _, Result, bail, ensure};
use encryption::key_file::write_secret_file;
use identity::totp::STEP_SECONDS;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FILE: &str = "access.json";

/// The logins of the cluster's users. The developer's are on the top level.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct DevLogins {
    pub login: String,
    pub password: String,
    pub totp: String,
    /// The token of the latest session, which may still be valid after a restart.
    pub token: String,
    pub admin: AdministratorLogin,
    pub soc: AnalystLogin,
    /// The secret of the service account for S3. The folders of earlier releases have none.
    pub recorder: Option<String>,
    /// These two are for the console. The folders of earlier releases and the clusters for tests have neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<PersonLogin>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auditor: Option<PersonLogin>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PersonLogin {
    pub login: String,
    pub password: String,
}

/// The administrator of the platform, who can create more tenants.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AdministratorLogin {
    pub login: String,
    pub password: String,
    pub totp: String,
}

/// The analyst, who monitors the platform.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AnalystLogin {
    pub login: String,
    pub password: String,
    pub token: String,
}

impl DevLogins {
    pub fn save(&self, folder: &Path) -> Result<()> {
        let path = folder.join(FILE);
        write_secret_file(&path, serde_json::to_string_pretty(self)?).with_context(|| path.display().to_string())
    }

    /// Reads the logins of a kept cluster.
    pub fn load(folder: &Path) -> Result<Self> {
        let path = folder.join(FILE);
        ensure!(
            path.exists(),
            "{} has no {FILE}: if the first `holdfast dev` was stopped before it was ready, delete that folder",
            folder.display()
        );
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        serde_json::from_str(&text).with_context(|| path.display().to_string())
    }

    /// Logs in again, replaces the passwords that have expired, and returns the developer's session.
    pub async fn resume(&mut self, client: &Client, folder: &Path) -> Result<Client> {
        let has_session_ended = client.with_token(&self.token).me().await.is_err();
        let result = self.renew_all(client, has_session_ended).await;
        // A new password must not be lost if a later login has failed.
        self.save(folder)?;
        let hint = || format!("if you have changed a password, write it into {}", folder.join(FILE).display());
        result.with_context(hint)?;
        Ok(client.with_token(&self.token))
    }

    async fn renew_all(&mut self, client: &Client, has_session_ended: bool) -> Result<()> {
        let Self { login, password, totp, token, admin, soc, agent, auditor, recorder: _ } = self;
        renew_login(client, &soc.login, &mut soc.password, &mut soc.token, None).await.context(soc.login.clone())?;
        renew_login(client, login, password, token, Some(totp)).await.context(login.clone())?;
        let people = [agent, auditor].into_iter().flatten().map(|person| (&person.login, &mut person.password, None));
        let people = people.chain([(&admin.login, &mut admin.password, Some(admin.totp.as_str()))]);
        // These users log in only if the developer's session has ended, because each login uses up a one-time code.
        for (login, password, totp) in people.filter(|_| has_session_ended) {
            if let Err(error) = renew_login(client, login, password, &mut String::new(), totp).await {
                eprintln!("holdfast: {login} cannot log in with the saved password: {error:#}");
            }
        }
        Ok(())
    }
}

/// Replaces the token if its session has ended, and the password if it has expired.
async fn renew_login(
    client: &Client,
    login: &str,
    password: &mut String,
    token: &mut String,
    totp: Option<&str>,
) -> Result<()> {
    let mut session = client.with_token(token);
    if token.is_empty() || session.me().await.is_err() {
        session = with_code(totp, async |code| client.login(login, password, code.as_deref()).await).await?;
    }
    if session.me().await?.must_change_password {
        (*password, session) =
            with_code(totp, async |code| change_password(&session, login, password, code).await).await?;
    }
    session.token().clone_into(token);
    Ok(())
}

/// Makes a request with a one-time code that was not used before, if the account has a second factor.
async fn with_code<T>(totp: Option<&str>, request: impl AsyncFn(Option<String>) -> Result<T>) -> Result<T> {
    let Some(totp) = totp else { return request(None).await };
    for _ in 0..3 {
        // The current code comes first, which leaves the next one for a second request.
        for code in &totp_codes(totp).await?[1..] {
            match request(Some(code.clone())).await {
                Err(error) if format!("{error:#}").contains("used before") => {}
                result => return result,
            }
        }
        tokio::time::sleep(Duration::from_secs(STEP_SECONDS / 2)).await;
    }
    bail!("all one-time codes were used before")
}
