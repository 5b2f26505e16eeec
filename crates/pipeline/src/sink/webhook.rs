//! Webhooks: notifications as HTTP POST requests with a deduplication key, in Holdfast's format or that of a service.
//!
//! The header `Holdfast-Signature: t=SECONDS,v1=HEX` has the signature. A receiver computes HMAC-SHA256 with the text
//! of the secret as key over `SECONDS`, a dot and the unchanged body. It compares the result with `HEX` in constant
//! time, and rejects times that differ much from its own. `Idempotency-Key` is the same for every attempt to deliver a
//! notification; the time is not. If `quoted_key` is set, the key is in quotes, as in
//! draft-ietf-httpapi-idempotency-key-header.

mod config;
mod format;

pub use config::{HeaderSource, WebhookConfig, open_proxy};
pub use format::{WebhookFormat, dedup_key, reminder_key};

use super::http::{self, SecretRedactor};
use super::{Notification, NotificationFilter, Sink, SinkError};
use crate::resource::{OpenError, SettingError, read_secret};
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
pub const IDEMPOTENCY_KEY_HEADER: &str = "idempotency-key";
/// The minimum length of a secret, in bytes.
pub const SECRET_SIZE_BYTES_MIN: usize = 16;
/// The maximum number of partly sent notifications that are remembered. A forgotten notification sends all of its
/// requests again when it is retried.
const PARTIAL_DELIVERIES_MAX: usize = 1_024;

pub struct WebhookSink {
    name: String,
    url: String,
    format: WebhookFormat,
    /// Empty unless the format is PagerDuty's.
    routing_key: String,
    headers: HeaderMap,
    signing_key: Option<MacKey>,
    secrets: SecretRedactor,
    client: reqwest::Client,
    clock: Arc<dyn Clock>,
    quoted_key: bool,
    filter: NotificationFilter,
    last_test_ms: AtomicU64,
    /// For each partly sent notification, by key, the requests that were accepted.
    accepted_bodies: Mutex<BTreeMap<String, Vec<String>>>,
}

impl WebhookSink {
    /// Reads the secrets and the certificates.
    pub fn open(name: &str, config: &WebhookConfig, clock: Arc<dyn Clock>) -> Result<Self, OpenError> {
        let signing_key = config.secret.as_deref().map(read_signing_key).transpose()?;
        let mut secrets = SecretRedactor::default();
        let url = config.read_url(&mut secrets)?;
        let headers = config.read_headers(&mut secrets)?;
        let routing_key = config.routing_key.as_deref().map(read_secret).transpose()?.unwrap_or_default();
        secrets.add(&routing_key);
        let proxy = open_proxy(config.proxy.as_deref(), config.proxy_login.as_deref(), &url)?;
        Ok(Self {
            name: name.to_owned(),
            url,
            format: config.format,
            routing_key,
            headers,
            signing_key,
            secrets,
            client: http::build_client_with_proxy(proxy, &config.tls, config.timeout_seconds)?,
            clock,
            quoted_key: config.quoted_key,
            filter: config.wants.clone(),
            last_test_ms: AtomicU64::new(0),
            accepted_bodies: Mutex::default(),
        })
    }

    /// Sends the requests of a notification. A retry leaves out the accepted ones, which could use up a rate limit.
    async fn deliver_one(&self, notification: &Notification) -> Result<(), SinkError> {
        let mut sent = self.accepted_bodies.lock().remove(&notification.key).unwrap_or_default();
        let mut bodies = self.format.request_bodies(notification, &self.routing_key, &self.filter)?;
        bodies.retain(|body| !sent.contains(body));
        for body in bodies {
            if let Err(error) = self.post(notification, body.clone()).await {
                let mut accepted = self.accepted_bodies.lock();
                accepted.extend((!sent.is_empty()).then(|| (notification.key.clone(), sent)));
                if accepted.len() > PARTIAL_DELIVERIES_MAX {
                    accepted.pop_first();
                }
                return Err(error);
            }
            sent.push(body);
        }
        Ok(())
    }

    async fn post(&self, notification: &Notification, body: String) -> Result<(), SinkError> {
        let key = if self.quoted_key { quote(&notification.key) } else { notification.key.clone() };
        let key = HeaderValue::from_str(&key)
            .map_err(|_| SinkError::Permanent("the key has characters that no header may have".to_owned()))?;
        let mut headers = self.headers.clone();
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
        headers.insert(IDEMPOTENCY_KEY_HEADER, key);
        headers.remove(SIGNATURE_HEADER);
        let mut request = self.client.post(&self.url).headers(headers);
        if let Some(key) = &self.signing_key {
            request = request.header(SIGNATURE_HEADER, signature(key, self.clock.wall_ms() / 1_000, body.as_bytes()));
        }
        let response =
            request.body(body).send().await.map_err(|error| match http::transport_error(&error.without_url()) {
                SinkError::Temporary(reason) => SinkError::Temporary(self.secrets.redact(&reason)),
                other => other,
            })?;
        let checked = http::check_response_redacted(response, &self.secrets).await;
        self.format.interpret_response(checked)
    }
}

fn read_signing_key(path: &Path) -> Result<MacKey, OpenError> {
    let secret = read_secret(path)?;
    if secret.len() < SECRET_SIZE_BYTES_MIN {
        let advice = format!("the file holds {} bytes: write at least {SECRET_SIZE_BYTES_MIN}", secret.len());
        return Err(SettingError::new("secret", advice).into());
    }
    Ok(MacKey::from_bytes(secret.as_bytes()))
}

/// Formats a text as a string of structured fields (RFC 9651).
fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns the signature header's value for a time in seconds since 1970 and a body.
pub fn signature(key: &MacKey, seconds: u64, body: &[u8]) -> String {
    let tag = key.sign_parts(&[seconds.to_string().as_bytes(), b".", body]);
    format!("t={seconds},v1={}", hex::encode(tag.as_bytes()))
}

#[async_trait]
impl Sink for WebhookSink {
    fn name(&self) -> &str {
        &self.name
    }
    fn accepts(&self, notification: &Notification) -> bool {
        (self.filter.matches(notification) || self.format.resolves_alerts(notification, &self.filter))
            && self.format.should_send(notification)
    }
    fn can_page(&self) -> bool {
        true
    }
    async fn send_test_page(&self, page: &Notification) -> Result<(), SinkError> {
        // People read every message in Slack, so it gets at most one test page a day.
        if self.format != WebhookFormat::Slack
            || page.at_ms.abs_diff(self.last_test_ms.load(Ordering::Relaxed)) >= model::duration::DAY_MS
        {
            self.deliver_one(page).await?;
            self.last_test_ms.store(page.at_ms, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn deliver(&self, notifications: &[Notification]) -> (usize, Result<(), SinkError>) {
        for (accepted, notification) in notifications.iter().enumerate() {
            if let Err(error) = self.deliver_one(notification).await {
                return (accepted, Err(error));
            }
        }
        (notifications.len(), Ok(()))
    }
}
