//! Webhooks: notifications as signed HTTP POST requests with a deduplication key.
//!
//! The header `Holdfast-Signature: t=SECONDS,v1=HEX` has the signature. A receiver computes HMAC-SHA256 with the text
//! of the secret as key over `SECONDS`, a dot and the unchanged body. It compares the result with `HEX` in constant
//! time, and rejects times that differ much from its own. `Idempotency-Key` is the same for every attempt to deliver a
//! notification; the time is not. If `quoted_key` is set, the key is in quotes, as in
//! draft-ietf-httpapi-idempotency-key-header.

use super::{Notification, Refused, Sink, Wants, http, message};
use crate::resource::{Invalid, OpenError, resolve, secret};
use crate::tls::ClientTls;
use async_trait::async_trait;
use keyring::MacKey;
use model::time::Clock;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const SIGNATURE_HEADER: &str = "holdfast-signature";
/// The header with the deduplication key.
pub const KEY_HEADER: &str = "idempotency-key";
/// The minimum length of a secret, in bytes.
pub const SECRET_SIZE_BYTES_MIN: usize = 16;

/// The settings of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// The address: `https`, or `http` to this machine.
    pub url: String,
    /// The file with the secret for signatures.
    pub secret: PathBuf,
    #[serde(default)]
    pub tls: ClientTls,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "http::attempt_seconds")]
    pub timeout_seconds: u64,
    /// Whether the key is in quotes in its header, as a string of structured fields.
    #[serde(default)]
    pub quoted_key: bool,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: Wants,
}

impl WebhookConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve(&mut self, folder: &Path) {
        resolve(&mut self.secret, folder);
        self.tls.resolve(folder);
    }

    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        http::problems(&self.url, self.timeout_seconds).into_iter().chain(self.tls.problems()).collect()
    }
}

pub struct Webhook {
    name: String,
    url: String,
    key: MacKey,
    client: reqwest::Client,
    clock: Arc<dyn Clock>,
    quoted_key: bool,
    wants: Wants,
}

impl Webhook {
    /// Reads the secret and the certificates.
    pub fn open(name: &str, config: &WebhookConfig, clock: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let secret = secret(&config.secret)?;
        if secret.len() < SECRET_SIZE_BYTES_MIN {
            let advice = format!("the file holds {} bytes: write at least {SECRET_SIZE_BYTES_MIN}", secret.len());
            return Err(Invalid::new("secret", advice).into());
        }
        Ok(Self {
            name: name.to_owned(),
            url: config.url.clone(),
            key: MacKey::of_bytes(secret.as_bytes()),
            client: http::client(&config.tls, config.timeout_seconds)?,
            clock,
            quoted_key: config.quoted_key,
            wants: config.wants.clone(),
        })
    }

    async fn post(&self, notification: &Notification) -> Result<(), Refused> {
        let key = if self.quoted_key { quoted(&notification.key) } else { notification.key.clone() };
        let key = HeaderValue::from_str(&key)
            .map_err(|_| Refused::Never("the key has characters that no header may have".to_owned()))?;
        let body = message::json(notification)?;
        let request = self
            .client
            .post(&self.url)
            .header(CONTENT_TYPE, "application/json")
            .header(KEY_HEADER, key)
            .header(SIGNATURE_HEADER, signature(&self.key, self.clock.wall_ms() / 1_000, body.as_bytes()))
            .body(body);
        let response = request.send().await.map_err(|error| http::transport_error(&error))?;
        http::check_response(response).await.map(drop)
    }
}

/// Formats a text as a string of structured fields (RFC 9651).
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns the signature header's value for a time in seconds since 1970 and a body.
pub fn signature(key: &MacKey, seconds: u64, body: &[u8]) -> String {
    let tag = key.sign_parts(&[seconds.to_string().as_bytes(), b".", body]);
    format!("t={seconds},v1={}", hex::encode(tag.as_bytes()))
}

#[async_trait]
impl Sink for Webhook {
    fn name(&self) -> &str {
        &self.name
    }
    fn wants(&self, notification: &Notification) -> bool {
        self.wants.admit(notification)
    }
    fn can_page(&self) -> bool {
        true
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), Refused>) {
        for (taken, notification) in notifications.iter().enumerate() {
            if let Err(refused) = self.post(notification).await {
                return (taken, Err(refused));
            }
        }
        (notifications.len(), Ok(()))
    }
}
