//! The connection settings of a bucket: its address, credentials, time limits and retries.

use async_trait::async_trait;
use http::{Method, StatusCode};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{BackoffConfig, Certificate, ClientOptions, RetryConfig};
use std::time::Duration;

/// The time for which the server may send nothing.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The speed below which an upload counts as stuck, in bytes a second.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 20_000;
pub(super) const RETRIES_MAX: usize = 4;
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_millis(300);
/// The S3 codes of transient errors that come with status 400 or 409, which `object_store` does not retry.
const TRANSIENT_CODES: [&str; 3] = ["RequestTimeout", "OperationAborted", "ConditionalRequestConflict"];

#[derive(Clone, PartialEq, Eq)]
pub struct BucketAccess {
    /// The URL of the S3 server, such as `https://s3.eu-central-1.amazonaws.com`.
    pub endpoint: String,
    /// Whether the bucket's name is part of the host name (virtual-hosted style) instead of the path.
    pub is_virtual_host: bool,
    /// The region of the bucket; servers other than Amazon's often take any.
    pub region: String,
    pub credentials: Credentials,
    /// The CA certificates (PEM) that verify the server; without them, those of the system.
    pub authority_pem: Option<String>,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A text in the form of `~/.aws/credentials`.
    File {
        text: String,
        /// The profile; without one, `default` or the only one.
        profile: Option<String>,
    },
    /// The role of the machine, container or pod.
    Role,
}

impl BucketAccess {
    pub(super) fn url(&self, bucket: &str) -> Result<String, String> {
        let url: http::Uri = self.endpoint.parse().map_err(|error| format!("endpoint: {error}"))?;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.authority()) else {
            return Err("endpoint: use a URL such as https://s3.eu-central-1.amazonaws.com".into());
        };
        let path = url.path().trim_end_matches('/');
        Ok(match self.is_virtual_host {
            true => format!("{scheme}://{bucket}.{host}{path}"),
            false => format!("{scheme}://{host}{path}/{bucket}"),
        })
    }

    pub(super) fn client_options(&self) -> Result<ClientOptions, String> {
        let options = ClientOptions::new().with_allow_http(true).with_timeout_disabled();
        let Some(pem) = &self.authority_pem else { return Ok(options) };
        let roots = Certificate::from_pem_bundle(pem.as_bytes()).map_err(|error| format!("authority: {error}"))?;
        Ok(roots.into_iter().fold(options.with_no_system_certificates(true), ClientOptions::with_root_certificate))
    }

    pub(super) fn builder(&self, bucket: &str) -> Result<AmazonS3Builder, String> {
        let builder = match &self.credentials {
            Credentials::Role => AmazonS3Builder::from_env(),
            Credentials::File { text, profile } => {
                let keys = parse_credentials(text, profile.as_deref())?.into_iter();
                keys.fold(AmazonS3Builder::new(), |builder, (name, value)| builder.with_config(name, value))
            }
        };
        let backoff = BackoffConfig { init_backoff: INITIAL_BACKOFF, ..BackoffConfig::default() };
        Ok(builder
            .with_bucket_name(bucket)
            .with_region(&self.region)
            .with_config(AmazonS3ConfigKey::S3Endpoint, self.url(bucket)?)
            // The URL has the bucket in either case.
            .with_virtual_hosted_style_request(true)
            .with_client_options(self.client_options()?)
            .with_retry(RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: 3 * IDLE_TIMEOUT })
            .with_http_connector(RetryableConnector))
    }
}

/// Parses the keys of one profile from a text in the format of `~/.aws/credentials`.
fn parse_credentials<'a>(text: &'a str, profile: Option<&str>) -> Result<Vec<(AmazonS3ConfigKey, &'a str)>, String> {
    let mut section = "default";
    let mut lines = Vec::new();
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        match line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((name, _)) => section = name.trim_start_matches("profile ").trim(),
            None => lines.extend(line.split_once('=').map(|(name, value)| (section, name.trim(), value.trim()))),
        }
    }
    let only_profile = lines.first().map(|line| line.0).filter(|first| lines.iter().all(|line| line.0 == *first));
    let profile = profile.or(only_profile).unwrap_or("default");
    let value = |name: &str| {
        lines.iter().find(|line| line.0 == profile && line.1.eq_ignore_ascii_case(name)).map(|line| line.2)
    };
    let (Some(id), Some(secret)) = (value("aws_access_key_id"), value("aws_secret_access_key")) else {
        return Err(format!(
            "the credentials need lines with aws_access_key_id and aws_secret_access_key in [{profile}]"
        ));
    };
    let token = value("aws_session_token").map(|token| (AmazonS3ConfigKey::Token, token));
    Ok([(AmazonS3ConfigKey::AccessKeyId, id), (AmazonS3ConfigKey::SecretAccessKey, secret)]
        .into_iter()
        .chain(token)
        .collect())
}

/// Creates HTTP clients whose time limit grows with the request's size, and whose transient errors are all retried.
#[derive(Debug)]
pub(super) struct RetryableConnector;

#[derive(Debug)]
struct RetryableClient(HttpClient);

impl HttpConnector for RetryableConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(RetryableClient(ReqwestConnector::default().connect(options)?)))
    }
}

#[async_trait]
impl HttpService for RetryableClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let time_limit =
            IDLE_TIMEOUT + Duration::from_secs((request.body().content_length() / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
        let is_listing =
            request.method() == Method::GET && request.uri().query().is_some_and(|query| query.contains("list-type="));
        let attempt = async {
            let response = self.0.execute(request).await?;
            // These statuses may hide a transient error. If the body names one, it becomes a 408, which is retried.
            let is_ambiguous = matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::CONFLICT);
            // A listing is buffered here, because `object_store` does not retry one whose body is truncated.
            if !is_ambiguous && !is_listing {
                return Ok(response);
            }
            let (mut head, body) = response.into_parts();
            let body = body.bytes().await?;
            let has_code = |code: &&str| String::from_utf8_lossy(&body).contains(&format!("<Code>{code}</Code>"));
            if is_ambiguous && TRANSIENT_CODES.iter().any(has_code) {
                head.status = StatusCode::REQUEST_TIMEOUT;
            }
            Ok(HttpResponse::from_parts(head, body.into()))
        };
        // `object_store` retries errors of this kind. All requests are safe to retry: see `BucketUpload::put`.
        let retryable = HttpErrorKind::Request;
        let result: Result<_, HttpError> =
            tokio::time::timeout(time_limit, attempt).await.map_err(|elapsed| HttpError::new(retryable, elapsed))?;
        result.map_err(|error| HttpError::new(retryable, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_credentials_parser_takes_keys_from_one_profile_only() {
        let keys = |text: &str, profile| {
            parse_credentials(text, profile).map(|keys| keys.iter().map(|key| key.1).collect::<String>())
        };
        let other = "[other]\r\naws_access_key_id=A\r\naws_secret_access_key=B\r\naws_session_token=C\r\n";
        let both = format!("\u{feff}{other}[default]\naws_access_key_id = a\naws_secret_access_key = b\n");
        assert_eq!((keys(&both, None).unwrap(), keys(&both, Some("other")).unwrap()), ("ab".into(), "ABC".into()));
        assert_eq!(keys(other, None).unwrap(), "ABC");
        assert_eq!(keys("aws_access_key_id=a\naws_secret_access_key=b", None).unwrap(), "ab");
        assert!(keys(&both, Some("third")).unwrap_err().contains("[third]"));
    }
}
