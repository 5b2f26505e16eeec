//! Webhooks: notifications as HTTP POST requests with a deduplication key, in Holdfast's format or that of a service.
//!
//! The header `Holdfast-Signature: t=SECONDS,v1=HEX` has the signature. A receiver computes HMAC-SHA256 with the text
//! of the secret as key over `SECONDS`, a dot and the unchanged body. It compares the result with `HEX` in constant
//! time, and rejects times that differ much from its own. `Idempotency-Key` is the same for every attempt to deliver a
//! notification; the time is not. If `quoted_key` is set, the key is in quotes, as in
//! draft-ietf-httpapi-idempotency-key-header.

mod config;
mod format;

pub use config::{Header, WebhookConfig, open_proxy};
pub use format::{Format, dedup_key, reminder_key};

use super::http::{self, Secrets};
use super::{Notification, Refused, Sink, Wants};
use crate::resource::{Invalid, OpenError, secret};
use async_trait::async_trait;
use keyring::MacKey;
use model::time::Clock;
use parking_lot::Mutex;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub const SIGNATURE_HEADER: &str = "holdfast-signature";
/// The header with the deduplication key.
pub const KEY_HEADER: &str = "idempotency-key";
/// The minimum length of a secret, in bytes.
pub const SECRET_SIZE_BYTES_MIN: usize = 16;
/// The maximum number of partly sent notifications that are remembered. Beyond it, one begins again at its retry.
const PARTIAL_MAX: usize = 1_024;

pub struct Webhook {
    name: String,
    url: String,
    format: Format,
    /// Empty unless the format is PagerDuty's.
    routing_key: String,
    headers: HeaderMap,
    key: Option<MacKey>,
    secrets: Secrets,
    client: reqwest::Client,
    clock: Arc<dyn Clock>,
    quoted_key: bool,
    wants: Wants,
    tested_ms: AtomicU64,
    /// For each partly sent notification, by key, the requests that were accepted.
    accepted: Mutex<BTreeMap<String, Vec<String>>>,
}

impl Webhook {
    /// Reads the secrets and the certificates.
    pub fn open(name: &str, config: &WebhookConfig, clock: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let key = config.secret.as_deref().map(signing_key).transpose()?;
        let mut secrets = Secrets::default();
        let url = config.read_url(&mut secrets)?;
        let headers = config.read_headers(&mut secrets)?;
        let routing_key = config.routing_key.as_deref().map(secret).transpose()?.unwrap_or_default();
        secrets.add(&routing_key);
        let proxy = open_proxy(config.proxy.as_deref(), config.proxy_login.as_deref(), &url)?;
        Ok(Self {
            name: name.to_owned(),
            url,
            format: config.format,
            routing_key,
            headers,
            key,
            secrets,
            client: http::client_through(proxy, &config.tls, config.timeout_seconds)?,
            clock,
            quoted_key: config.quoted_key,
            wants: config.wants.clone(),
            tested_ms: AtomicU64::new(0),
            accepted: Mutex::default(),
        })
    }

    /// Sends the requests of a notification. A retry leaves out the accepted ones, which could use up a rate limit.
    async fn post(&self, notification: &Notification) -> Result<(), Refused> {
        let mut done = self.accepted.lock().remove(&notification.key).unwrap_or_default();
        let mut bodies = self.format.bodies(notification, &self.routing_key, &self.wants)?;
        bodies.retain(|body| !done.contains(body));
        for body in bodies {
            if let Err(refused) = self.request(notification, body.clone()).await {
                let mut accepted = self.accepted.lock();
                accepted.extend((!done.is_empty()).then(|| (notification.key.clone(), done)));
                if accepted.len() > PARTIAL_MAX {
                    accepted.pop_first();
                }
                return Err(refused);
            }
            done.push(body);
        }
        Ok(())
    }

    async fn request(&self, notification: &Notification, body: String) -> Result<(), Refused> {
        let key = if self.quoted_key { quoted(&notification.key) } else { notification.key.clone() };
        let key = HeaderValue::from_str(&key)
            .map_err(|_| Refused::Never("the key has characters that no header may have".to_owned()))?;
        let mut headers = self.headers.clone();
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
        headers.insert(KEY_HEADER, key);
        headers.remove(SIGNATURE_HEADER);
        let mut request = self.client.post(&self.url).headers(headers);
        if let Some(key) = &self.key {
            request = request.header(SIGNATURE_HEADER, signature(key, self.clock.wall_ms() / 1_000, body.as_bytes()));
        }
        let response =
            request.body(body).send().await.map_err(|error| match http::transport_error(&error.without_url()) {
                Refused::Later(why) => Refused::Later(self.secrets.hide(&why)),
                other => other,
            })?;
        let checked = http::check_response_hiding(response, &self.secrets).await;
        self.format.outcome(checked)
    }
}

fn signing_key(path: &Path) -> Result<MacKey, OpenError> {
    let secret = secret(path)?;
    if secret.len() < SECRET_SIZE_BYTES_MIN {
        let advice = format!("the file holds {} bytes: write at least {SECRET_SIZE_BYTES_MIN}", secret.len());
        return Err(Invalid::new("secret", advice).into());
    }
    Ok(MacKey::from_bytes(secret.as_bytes()))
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
        (self.wants.admit(notification) || self.format.ends_alerts(notification, &self.wants))
            && self.format.reports(notification)
    }
    fn can_page(&self) -> bool {
        true
    }
    async fn test(&self, page: &Notification) -> Result<(), Refused> {
        // People read every message in Slack, so it gets at most one test page a day.
        if self.format != Format::Slack
            || page.at_ms.abs_diff(self.tested_ms.load(Ordering::Relaxed)) >= model::duration::DAY_MS
        {
            self.post(page).await?;
            self.tested_ms.store(page.at_ms, Ordering::Relaxed);
        }
        Ok(())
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
