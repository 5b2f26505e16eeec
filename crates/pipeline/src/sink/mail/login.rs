//! Logins at a mail server: by password, or by an OAuth access token (XOAUTH2).
//!
//! A failed login is never the fault of a mail, so every error here is temporary.

use super::super::SinkError;
use super::super::http::{self, SecretRedactor};
use super::super::webhook::open_proxy;
use crate::resource::{OpenError, SettingError, read_secret, resolve_path};
use crate::tls::ClientTls;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The cap on the lifetime that the token endpoint reports, in seconds.
const TOKEN_SECONDS_MAX: u64 = 3_600;
/// The replies for missing or failed authentication (RFC 4954).
const AUTH_FAILURE_CODES: [&str; 4] = ["530", "534", "535", "538"];
/// The enhanced status codes with which Microsoft and Google refuse an account, under any reply: for its login, its
/// right to the sender's address, or its daily quota.
const ACCOUNT_ERROR_STATUSES: [&str; 8] =
    ["5.7.8", "5.7.9", "5.7.14", "5.7.30", "5.7.57", "5.7.60", "5.7.139", "5.4.5"];

/// The client credentials of an application (RFC 6749, 4.4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OauthConfig {
    /// The token endpoint: `https`, or `http` to this machine.
    pub url: String,
    pub client_id: String,
    /// The file with the client's secret.
    pub client_secret: PathBuf,
    pub scope: String,
    /// The address of an HTTP proxy, through which the TLS connection is tunnelled.
    pub proxy: Option<String>,
    /// The file with `USER:PASSWORD` for the proxy.
    pub proxy_login: Option<PathBuf>,
    #[serde(default)]
    pub tls: ClientTls,
}

impl OauthConfig {
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        resolve_path(&mut self.client_secret, folder);
        self.proxy_login.iter_mut().for_each(|path| resolve_path(path, folder));
        self.tls.resolve_paths(folder);
    }

    pub(super) fn validate(&self) -> Vec<SettingError> {
        let errors =
            http::validate_endpoint(&self.url, http::TIMEOUT_SECONDS_DEFAULT).into_iter().chain(self.tls.validate());
        errors.map(|error| SettingError::new("oauth", error.to_string())).collect()
    }
}

pub(super) enum SmtpLogin {
    Password(String),
    /// A file that is read for each mail, because another program renews the token.
    TokenFile(PathBuf),
    Oauth(TokenClient),
}

pub(super) struct TokenClient {
    url: String,
    form: String,
    secrets: SecretRedactor,
    client: reqwest::Client,
    /// The last token, and the time until which it is used.
    token: Mutex<Option<(String, Instant)>>,
}

impl SmtpLogin {
    pub(super) fn from_password_file(path: &Path) -> Result<Self, OpenError> {
        read_secret(path).map(Self::Password)
    }

    pub(super) fn from_oauth(config: &OauthConfig, timeout_seconds: u64) -> Result<Self, OpenError> {
        let client_secret = read_secret(&config.client_secret)?;
        // A form is encoded like a query.
        let mut form =
            reqwest::Url::parse(&config.url).map_err(|error| SettingError::new("oauth", error.to_string()))?;
        form.query_pairs_mut()
            .clear()
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &config.client_id)
            .append_pair("client_secret", &client_secret)
            .append_pair("scope", &config.scope);
        let mut secrets = SecretRedactor::default();
        secrets.add(&client_secret);
        let proxy = open_proxy(config.proxy.as_deref(), config.proxy_login.as_deref(), &config.url)?;
        Ok(Self::Oauth(TokenClient {
            url: config.url.clone(),
            form: form.query().unwrap_or_default().to_owned(),
            secrets,
            client: http::build_client_with_proxy(proxy, &config.tls, timeout_seconds)?,
            token: Mutex::default(),
        }))
    }

    /// Returns the current credentials, and the mechanisms by which they may be sent.
    pub(super) async fn credentials(&self, username: &str) -> Result<(Credentials, Vec<Mechanism>), SinkError> {
        let credentials = |secret: String| Credentials::new(username.to_owned(), secret);
        let token = match self {
            Self::Password(password) => return Ok((credentials(password.clone()), DEFAULT_MECHANISMS.to_vec())),
            Self::TokenFile(path) => read_secret(path).map_err(|error| error.to_string()),
            Self::Oauth(client) => client.token().await,
        };
        let token = token.map_err(|reason| SinkError::Temporary(format!("no access token: {reason}")))?;
        Ok((credentials(token), vec![Mechanism::Xoauth2]))
    }

    /// Makes the next mail fetch a new token.
    pub(super) fn invalidate_token(&self) {
        if let Self::Oauth(client) = self {
            *client.token.lock() = None;
        }
    }
}

impl TokenClient {
    async fn token(&self) -> Result<String, String> {
        let cached = self.token.lock().clone();
        if let Some((token, _)) = cached.filter(|(_, expires_at)| Instant::now() < *expires_at) {
            return Ok(token);
        }
        let into_reason = |sink_error: SinkError| match sink_error {
            SinkError::Temporary(reason)
            | SinkError::RetryAfter(_, reason)
            | SinkError::TemporaryForItem(reason)
            | SinkError::Permanent(reason) => reason,
        };
        let request = self.client.post(&self.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = request.body(self.form.clone()).send().await;
        let response = response.map_err(|error| into_reason(http::transport_error(&error)))?;
        let body = http::check_response_redacted(response, &self.secrets).await.map_err(into_reason)?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = body["access_token"].as_str().ok_or("the response has no access_token")?.to_owned();
        // Half of the lifetime leaves room for slow deliveries.
        let seconds = body["expires_in"].as_u64().unwrap_or(0).min(TOKEN_SECONDS_MAX) / 2;
        *self.token.lock() = Some((token.clone(), Instant::now() + Duration::from_secs(seconds)));
        Ok(token)
    }
}

/// Returns whether a server's reply refuses the account, and not this mail or its recipient.
pub(super) fn is_account_error(code: &str, text: &str) -> bool {
    // Google's relay uses general codes, and says the cause in words.
    let is_relay = ["Mail relay denied", "Invalid credentials for relay"].iter().any(|cause| text.contains(cause));
    // Microsoft stores a mail in the sender's mailbox first, and reports that mailbox's errors so.
    let is_own_mailbox = code == "554" && text.contains("5.2.");
    is_relay
        || is_own_mailbox
        || AUTH_FAILURE_CODES.contains(&code)
        || text.split_whitespace().any(|word| ACCOUNT_ERROR_STATUSES.contains(&word))
}
