//! The settings of a webhook, and the files that they name. No error repeats the content of such a file.

use super::super::NotificationFilter;
use super::super::http::{self, SecretRedactor};
use super::format::WebhookFormat;
use crate::resource::{OpenError, SettingError, read_secret, resolve_path};
use crate::tls::ClientTls;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The headers that frame and route a request.
const RESERVED_HEADERS: [&str; 4] = ["host", "content-length", "transfer-encoding", "connection"];

/// The settings of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// The address: `https`, or `http` to this machine. Empty if `url_file` is set.
    #[serde(default)]
    pub url: String,
    /// The file with the address, if that is a secret.
    #[serde(default)]
    pub url_file: Option<PathBuf>,
    #[serde(default)]
    pub format: WebhookFormat,
    /// The file with the secret for signatures.
    #[serde(default)]
    pub secret: Option<PathBuf>,
    /// The file with PagerDuty's integration key.
    #[serde(default)]
    pub routing_key: Option<PathBuf>,
    /// Further headers of each request.
    #[serde(default)]
    pub headers: BTreeMap<String, HeaderSource>,
    /// The address of an HTTP proxy, through which the TLS connection is tunnelled.
    #[serde(default)]
    pub proxy: Option<String>,
    /// The file with `USER:PASSWORD` for the proxy.
    #[serde(default)]
    pub proxy_login: Option<PathBuf>,
    #[serde(default)]
    pub tls: ClientTls,
    /// The time limit for one attempt, in seconds.
    #[serde(default = "http::default_timeout_seconds")]
    pub timeout_seconds: u64,
    /// Whether the key is in quotes in its header, as a string of structured fields.
    #[serde(default)]
    pub quoted_key: bool,
    /// The notifications that the sink accepts.
    #[serde(default)]
    pub wants: NotificationFilter,
}

/// The value of a header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "a header is a text, or a table with the key `file`")]
pub enum HeaderSource {
    Text(String),
    File { file: PathBuf },
}

impl WebhookConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(in super::super) fn resolve_paths(&mut self, folder: &Path) {
        let files = [&mut self.url_file, &mut self.secret, &mut self.routing_key, &mut self.proxy_login];
        files.into_iter().flatten().for_each(|path| resolve_path(path, folder));
        for header in self.headers.values_mut() {
            if let HeaderSource::File { file } = header {
                resolve_path(file, folder);
            }
        }
        self.tls.resolve_paths(folder);
    }

    /// Returns whether the receiver can tell that a request comes from this sink.
    pub fn has_credentials(&self) -> bool {
        [&self.secret, &self.url_file, &self.routing_key, &self.tls.certificate].into_iter().any(Option::is_some)
            || self.headers.values().any(|header| matches!(header, HeaderSource::File { .. }))
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = match (self.url.is_empty(), &self.url_file) {
            (false, None) => http::validate_endpoint(&self.url, self.timeout_seconds),
            (true, Some(_)) => http::validate_timeout(self.timeout_seconds).into_iter().collect(),
            _ => vec![SettingError::new("url", "name either `url` or `url_file`")],
        };
        if self.format == WebhookFormat::Holdfast && !self.has_credentials() {
            errors
                .push(SettingError::new("secret", "name a file with a secret for signatures, or a header from a file"));
        }
        if (self.format == WebhookFormat::Pagerduty) != self.routing_key.is_some() {
            let advice = "name both `format = \"pagerduty\"` and `routing_key` (a file), or neither";
            errors.push(SettingError::new("routing_key", advice));
        }
        errors.extend(self.headers.iter().filter_map(|(name, value)| match value {
            HeaderSource::Text(text) => parse_header(name, text).err(),
            HeaderSource::File { .. } => parse_header(name, "").err(),
        }));
        errors.extend(validate_proxy(self.proxy.as_deref(), self.proxy_login.as_deref(), &self.url));
        errors.extend(self.tls.validate());
        errors
    }

    pub(super) fn read_url(&self, secrets: &mut SecretRedactor) -> Result<String, OpenError> {
        let Some(path) = &self.url_file else { return Ok(self.url.clone()) };
        let url = read_secret(path)?;
        if !http::validate_endpoint(&url, http::TIMEOUT_SECONDS_DEFAULT).is_empty() {
            let advice = "the file must hold one address without a password: https, or http to this machine";
            return Err(SettingError::new("url_file", advice).into());
        }
        secrets.add(&url);
        Ok(url)
    }

    pub(super) fn read_headers(&self, secrets: &mut SecretRedactor) -> Result<HeaderMap, OpenError> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let text = match value {
                HeaderSource::Text(text) => text.clone(),
                HeaderSource::File { file } => read_secret(file).inspect(|text| secrets.add(text))?,
            };
            let (name, value) = parse_header(name, &text)?;
            headers.insert(name, value);
        }
        Ok(headers)
    }
}

fn validate_proxy(proxy: Option<&str>, login: Option<&Path>, url: &str) -> Option<SettingError> {
    let Some(proxy) = proxy else {
        return login.is_some().then(|| SettingError::new("proxy", "`proxy_login` needs `proxy`"));
    };
    let advice = match Url::parse(proxy).ok().filter(|proxy| matches!(proxy.scheme(), "http" | "https")) {
        None => "write http://HOST:PORT or https://HOST:PORT",
        Some(proxy) if !proxy.username().is_empty() || proxy.password().is_some() => {
            "take the login out of the address, and name a file with it in `proxy_login`"
        }
        Some(_) if Url::parse(url).is_ok_and(|url| url.scheme() != "https") => {
            "the proxy could read requests: write https in the address behind it"
        }
        Some(_) => return None,
    };
    Some(SettingError::new("proxy", advice))
}

/// Checks the settings `proxy` and `proxy_login` for requests to `url`, and reads the login.
pub fn open_proxy(address: Option<&str>, login: Option<&Path>, url: &str) -> Result<Option<reqwest::Proxy>, OpenError> {
    validate_proxy(address, login, url).map_or(Ok(()), Err)?;
    let Some(address) = address else { return Ok(None) };
    let proxy = reqwest::Proxy::all(address).map_err(|error| SettingError::new("proxy", error.to_string()))?;
    let Some(path) = login else { return Ok(Some(proxy)) };
    let login = read_secret(path)?;
    let (user, password) =
        login.split_once(':').ok_or_else(|| SettingError::new("proxy_login", "write USER:PASSWORD into the file"))?;
    Ok(Some(proxy.basic_auth(user, password)))
}

fn parse_header(name: &str, text: &str) -> Result<(HeaderName, HeaderValue), SettingError> {
    let invalid = |advice: &str| SettingError::new("headers", format!("{name:?}: {advice}"));
    let parsed = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid("write a name such as X-Api-Key"))?;
    if RESERVED_HEADERS.contains(&parsed.as_str()) {
        return Err(invalid("the sink sets this header itself: leave it out"));
    }
    let mut value = HeaderValue::from_str(text).map_err(|_| invalid("write the value on one line"))?;
    value.set_sensitive(true);
    Ok((parsed, value))
}
