//! The logins of `holdfast dev`, which a kept cluster has in a file.

use super::people::{change_password, codes};
use crate::connection::Client;
use anyhow::{Context as _, Result, bail};
use encryption::key_file::replace_secret;
use identity::totp::STEP_SECONDS;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FILE: &str = "access.json";

/// The logins of the cluster's users. The developer's are on the top level.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Access {
    pub login: String,
    pub password: String,
    pub totp: String,
    /// The token of the latest session, which may still be valid after a restart.
    pub token: String,
    pub admin: Administrator,
    pub soc: Analyst,
    /// The secret of the service account for S3. The folders of earlier releases have none.
    pub recorder: Option<String>,
    /// These two are for the console. The folders of earlier releases and the clusters for tests have neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<Person>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auditor: Option<Person>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Person {
    pub login: String,
    pub password: String,
}

/// The administrator of the platform, who can create more tenants.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Administrator {
    pub login: String,
    pub password: String,
    pub totp: String,
}

/// The analyst, who monitors the platform.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Analyst {
    pub login: String,
    pub password: String,
    pub token: String,
}

impl Access {
    pub fn save(&self, folder: &Path) -> Result<()> {
        let path = folder.join(FILE);
        replace_secret(&path, serde_json::to_string_pretty(self)?).with_context(|| path.display().to_string())
    }

    /// Logs in to a kept cluster, and returns the developer's session too. Replaces the passwords of the developer and
    /// the analyst if they have expired. The console asks the other people for new ones.
    pub async fn resume(client: &Client, folder: &Path) -> Result<(Self, Client)> {
        let path = folder.join(FILE);
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let mut access: Self = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        let hint =
            |login: &str| format!("{login} cannot log in: if the password is new, write it into {}", path.display());
        let Analyst { login, password, token } = &mut access.soc;
        renew(client, login, password, token, None).await.with_context(|| hint(login))?;
        // A new password must not be lost if the next login fails.
        access.save(folder)?;
        let Self { login, password, token, totp, .. } = &mut access;
        renew(client, login, password, token, Some(totp)).await.with_context(|| hint(login))?;
        access.save(folder)?;
        let session = client.with(&access.token);
        Ok((access, session))
    }
}

/// Replaces the token if its session has ended, and the password if it has expired.
async fn renew(
    client: &Client,
    login: &str,
    password: &mut String,
    token: &mut String,
    totp: Option<&str>,
) -> Result<()> {
    let mut session = client.with(token);
    if session.me().await.is_err() {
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
        // The present code comes first, which leaves the next one for a second request.
        for code in &codes(totp).await?[1..] {
            match request(Some(code.clone())).await {
                Err(error) if format!("{error:#}").contains("used before") => {}
                result => return result,
            }
        }
        tokio::time::sleep(Duration::from_secs(STEP_SECONDS / 2)).await;
    }
    bail!("all one-time codes were used before")
}
