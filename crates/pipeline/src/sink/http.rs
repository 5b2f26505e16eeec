//! Shared code of sinks that use HTTP: validation of URLs and timeouts, and classification of responses.

use super::SinkError;
use crate::resource::{OpenError, SettingError};
use crate::tls::ClientTls;
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};
use std::time::Duration;

/// The default time limit for one attempt, in seconds.
pub const TIMEOUT_SECONDS_DEFAULT: u64 = 10;
/// The longest time limit that the topology file may set, in seconds.
pub const TIMEOUT_SECONDS_MAX: u64 = 300;
/// The maximum number of bytes read from a response.
pub const RESPONSE_SIZE_BYTES_MAX: usize = 64 * 1024;
/// The maximum length of a receiver's error message, in characters.
const REASON_CHARACTERS_MAX: usize = 200;
/// The minimum length of a secret's word that is redacted from messages, in bytes.
const SECRET_WORD_BYTES_MIN: usize = 6;
/// The longest delay that a receiver can request.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

pub(super) fn default_timeout_seconds() -> u64 {
    TIMEOUT_SECONDS_DEFAULT
}

/// Returns the error if a time limit is out of range.
pub(super) fn validate_timeout(seconds: u64) -> Option<SettingError> {
    let is_valid = (1..=TIMEOUT_SECONDS_MAX).contains(&seconds);
    (!is_valid).then(|| SettingError::new("timeout_seconds", format!("write a number from 1 to {TIMEOUT_SECONDS_MAX}")))
}

/// Returns all errors in an address and a time limit.
pub(super) fn validate_endpoint(url: &str, timeout_seconds: u64) -> Vec<SettingError> {
    let advice = match reqwest::Url::parse(url) {
        Err(error) => Some(format!("{url:?} is not a URL: {error}")),
        Ok(url) if !url.username().is_empty() || url.password().is_some() => {
            Some("take the password out of the address: secrets are read from files".to_owned())
        }
        Ok(url) if url.scheme() == "https" || (url.scheme() == "http" && is_loopback(&url)) => None,
        Ok(_) => Some(format!("{url:?}: write https, or http to 127.0.0.1, [::1] or localhost")),
    };
    advice.map(|advice| SettingError::new("url", advice)).into_iter().chain(validate_timeout(timeout_seconds)).collect()
}

fn is_loopback(url: &reqwest::Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Creates a client without redirects and proxies, so that signed requests go only to the configured address.
pub(super) fn build_client(tls: &ClientTls, timeout_seconds: u64) -> Result<reqwest::Client, OpenError> {
    build_client_with_proxy(None, tls, timeout_seconds)
}

/// Like [`build_client`], with an optional proxy. Proxies of the environment are never used.
pub(super) fn build_client_with_proxy(
    proxy: Option<reqwest::Proxy>,
    tls: &ClientTls,
    timeout_seconds: u64,
) -> Result<reqwest::Client, OpenError> {
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls.load()?)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(Duration::from_secs(timeout_seconds));
    let builder = proxy.into_iter().fold(builder, reqwest::ClientBuilder::proxy);
    builder.build().map_err(|error| OpenError::Setting(SettingError::new("url", error.to_string())))
}

/// The secret parts of a request, which a receiver may repeat in its error message.
#[derive(Default)]
pub(super) struct SecretRedactor(Vec<String>);

impl SecretRedactor {
    /// Adds an address or a header's value word by word, because a receiver may repeat only a part of it.
    pub(super) fn add(&mut self, secret: &str) {
        let words = secret.split(['/', '?', '&', '=', ':', ' ']).filter(|word| word.len() >= SECRET_WORD_BYTES_MIN);
        self.0.extend(words.map(str::to_owned));
        // A short word must not break up a longer one that contains it.
        self.0.sort_by_key(|word| std::cmp::Reverse(word.len()));
    }

    pub(super) fn redact(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, word| text.replace(word.as_str(), "…"))
    }
}

/// Converts a transport error. The request may have arrived, so it is sent again with the same key.
pub(super) fn transport_error(error: &reqwest::Error) -> SinkError {
    // Only the innermost cause: outer errors contain the address, which may be confidential.
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    SinkError::Temporary(cause.to_string())
}

/// Reads the body of a response, up to [`RESPONSE_SIZE_BYTES_MAX`].
pub(super) async fn read_body(mut response: reqwest::Response) -> Result<Vec<u8>, reqwest::Error> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        let room = RESPONSE_SIZE_BYTES_MAX - body.len();
        body.extend_from_slice(&chunk[..chunk.len().min(room)]);
        if body.len() == RESPONSE_SIZE_BYTES_MAX {
            break;
        }
    }
    Ok(body)
}

/// Returns the body of a 2xx response. Other responses are errors:
///
/// - A request that the receiver calls invalid is never sent again.
/// - All other errors are retried, after the time in `Retry-After` at the earliest. They include a wrong login or
///   address, which is not the notification's fault, and a conflict with an earlier attempt that is still being
///   processed.
pub(super) async fn check_response(response: reqwest::Response) -> Result<Vec<u8>, SinkError> {
    check_response_redacted(response, &SecretRedactor::default()).await
}

/// Like [`check_response`], with errors that contain none of the secrets.
pub(super) async fn check_response_redacted(
    response: reqwest::Response,
    secrets: &SecretRedactor,
) -> Result<Vec<u8>, SinkError> {
    let status = response.status();
    let delay = retry_after(response.headers());
    // Reads the whole body, so that the connection can be reused.
    let body = read_body(response).await.unwrap_or_default();
    if status.is_success() {
        return Ok(body);
    }
    // Secrets are hidden before the text is shortened, which could leave half of one.
    let text = secrets.redact(std::str::from_utf8(&body).unwrap_or_default());
    let message = match status.is_redirection() {
        true => format!("status {status}: redirects are not followed"),
        false => format!("status {status}{}", error_detail(text.as_bytes())),
    };
    match (is_permanent(status.as_u16()), delay) {
        (true, _) => Err(SinkError::Permanent(message)),
        (false, None) => Err(SinkError::Temporary(message)),
        (false, Some(delay)) => Err(SinkError::RetryAfter(delay, message)),
    }
}

/// Returns whether a status blames the request itself: 4xx, except for authentication, routing, timing and conflicts.
const fn is_permanent(status: u16) -> bool {
    matches!(status, 400..=499) && !matches!(status, 401 | 403 | 404 | 405 | 407 | 408 | 409 | 410 | 423 | 425 | 429)
}

/// Returns the requested delay (RFC 9110, 10.2.3), which is given in seconds or as a time by the receiver's clock.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let parse_date = |text: &str| jiff::fmt::rfc2822::parse(text).ok().map(|date| date.timestamp());
    let header = text(RETRY_AFTER)?;
    let seconds = header.parse::<u64>().ok().or_else(|| {
        let seconds = parse_date(header)?.as_second() - parse_date(text(DATE)?)?.as_second();
        u64::try_from(seconds).ok()
    })?;
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}

/// Returns the beginning of a text response on one line. From the XML of object stores takes only code and message,
/// because the rest may be confidential.
fn error_detail(body: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(body) else { return String::new() };
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"));
    let xml_error = element("Code").map(|(code, _)| match element("Message") {
        Some((message, _)) => format!("{code}: {message}"),
        None => code.to_owned(),
    });
    let text = xml_error.as_deref().unwrap_or(text);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text: String = text.chars().filter(|character| !character.is_control()).take(REASON_CHARACTERS_MAX).collect();
    if text.is_empty() { text } else { format!(": {text}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn http_error_is_permanent_only_if_request_itself_is_invalid() {
        assert!([301, 401, 403, 404, 409, 410, 423, 429, 500, 503].into_iter().all(|status| !is_permanent(status)));
        assert!([400, 413, 415, 422].into_iter().all(is_permanent));
    }

    #[test]
    fn retry_after_parses_seconds_and_dates() {
        let delay_seconds = |pairs: &[(reqwest::header::HeaderName, &'static str)]| {
            let headers = pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value)));
            retry_after(&headers.collect()).map(|delay| delay.as_secs())
        };
        let now = (DATE, "Tue, 24 Nov 2026 08:15:00 GMT");
        assert_eq!(delay_seconds(&[(RETRY_AFTER, "300")]), Some(300));
        assert_eq!(delay_seconds(&[(RETRY_AFTER, "86400")]), Some(3_600));
        assert_eq!(delay_seconds(&[(RETRY_AFTER, "Tue, 24 Nov 2026 08:17:05 GMT"), now.clone()]), Some(125));
        for invalid in [&[][..], &[(RETRY_AFTER, "soon")], &[(RETRY_AFTER, "Tue, 24 Nov 2026 08:14:00 GMT"), now]] {
            assert_eq!(delay_seconds(invalid), None);
        }
    }

    #[test]
    fn http_error_body_is_reduced_to_one_short_line() {
        assert_eq!(error_detail(b"{\n  \"title\": \"no \x1b[31m\"\n}"), ": { \"title\": \"no [31m\" }");
        assert_eq!(error_detail("x".repeat(1_000).as_bytes()).len(), REASON_CHARACTERS_MAX + 2);
        let s3_error = "<?xml version=\"1.0\"?>\n<Error><Code>AccessDenied</Code><Message>No</Message><AWSAccessKeyId>K</AWSAccessKeyId>";
        assert_eq!(error_detail(s3_error.as_bytes()), ": AccessDenied: No");
        assert_eq!((error_detail(b""), error_detail(b"\xff")), (String::new(), String::new()));
    }
}
