//! The client of an OpenID Connect provider: discovery, and the authorization code flow with PKCE.
//!
//! It calls only the configured issuer and the endpoints that the issuer names, and follows no redirect.

use anyhow::{Context as _, bail, ensure};
use identity::oidc::LoginFlow;
use pipeline::sink::webhook::open_proxy;
use pipeline::tls::ClientTls;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{RequestBuilder, StatusCode, Url};
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The time limit of a call. A login makes up to four.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// The size limit of a response. A larger one fails the login.
const BODY_BYTES_MAX: usize = 512 * 1024;
/// The highest number of simultaneous calls, which unauthenticated clients can cause. Further ones wait.
const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The length limit of a provider's error in the log. The rest is cut off.
const ERROR_CHARACTERS_MAX: usize = 1000;
/// The time for which discovered endpoints are used.
const DISCOVERY_TTL: Duration = Duration::from_secs(60 * 60);

/// An OpenID Connect provider at which the people of one tenant log in.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [sessions.oidc.NAME]")]
pub struct ProviderConfig {
    /// The only tenant whose accounts can log in with it.
    pub tenant: String,
    /// The issuer, exactly as the provider writes it.
    pub issuer: String,
    /// The cluster's id at the provider.
    pub client_id: String,
    /// The file with the client's secret; none for a public client.
    pub client_secret: Option<PathBuf>,
    /// The authority of the provider's certificate; the system's authorities by default.
    pub ca: Option<PathBuf>,
    /// The address of an HTTP proxy, through which the TLS connection is tunnelled.
    pub proxy: Option<String>,
    /// The file with `USER:PASSWORD` for the proxy.
    pub proxy_login: Option<PathBuf>,
    /// The claim that names the person.
    #[serde(default = "default_claim")]
    pub claim: String,
    /// The attribute of an account that the claim must match.
    #[serde(default)]
    pub match_by: MatchBy,
    /// Whether the provider knows the command line's page as `localhost` instead of `127.0.0.1`.
    #[serde(default)]
    pub localhost: bool,
    /// The pages to which browsers may come back, beside that of the command line.
    #[serde(default)]
    pub redirect_uris: Vec<String>,
    /// Whether the provider checks a second factor at every login, even if its tokens do not say so.
    #[serde(default)]
    pub second_factor: bool,
}

/// The attribute by which a person's account is found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MatchBy {
    #[default]
    SsoName,
    /// The `externalId` that the directory has sent by SCIM.
    ExternalId,
}

fn default_claim() -> String {
    "sub".into()
}

pub(crate) struct OidcProvider {
    pub config: ProviderConfig,
    secret: Option<String>,
    http: reqwest::Client,
    request_permits: Semaphore,
    endpoint_cache: parking_lot::Mutex<Option<(Instant, ProviderEndpoints)>>,
}

/// The tokens for which the provider has exchanged a code.
pub(crate) struct TokenResponse {
    pub id_token: String,
    pub access_token: Option<String>,
    /// The provider's JSON Web Key Set.
    pub keys: Value,
}

#[derive(Clone)]
struct ProviderEndpoints {
    authorization: Url,
    token: Url,
    keys: Url,
    user_info: Option<Url>,
}

impl ProviderConfig {
    /// Makes relative paths absolute.
    pub fn resolve_paths(&mut self, folder: &Path) {
        for path in self.client_secret.iter_mut().chain(&mut self.ca).chain(&mut self.proxy_login) {
            *path = folder.join(&*path);
        }
    }

    /// Returns a redirect URI in the spelling that the provider knows, or `None` if it is not allowed. The command line
    /// listens on any port (RFC 8252).
    pub fn allowed_redirect_uri(&self, requested: &str) -> Option<String> {
        if self.redirect_uris.iter().any(|uri| uri == requested) {
            return Some(requested.to_owned());
        }
        let (host, port) = requested.strip_prefix("http://")?.strip_suffix("/callback")?.split_once(':')?;
        let port = port.parse::<u16>().ok().filter(|_| matches!(host, "127.0.0.1" | "localhost"))?;
        Some(format!("http://{}:{port}/callback", if self.localhost { "localhost" } else { host }))
    }

    /// Returns whether browsers may come back to a node's console.
    pub fn serves_console(&self) -> bool {
        self.redirect_uris.iter().any(|uri| uri.ends_with("/console"))
    }
}

impl OidcProvider {
    /// Checks the settings and reads their files. Calls nobody, so that a node starts while its provider is down.
    pub fn open(config: &ProviderConfig) -> anyhow::Result<Self> {
        parse_secure_url(&config.issuer).context("issuer")?;
        for uri in &config.redirect_uris {
            // Only browsers open these, and they take `localhost` for their own machine.
            let is_local = Url::parse(uri).is_ok_and(|url| url.scheme() == "http" && url.domain() == Some("localhost"));
            if !is_local {
                parse_secure_url(uri).context("redirect_uris")?;
            }
        }
        let secret = config.client_secret.as_deref().map(pipeline::resource::read_secret).transpose();
        let tls = ClientTls { ca: config.ca.clone(), ..ClientTls::default() }.load().context("ca")?;
        let http = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().timeout(REQUEST_TIMEOUT);
        let proxy = open_proxy(config.proxy.as_deref(), config.proxy_login.as_deref(), &config.issuer)?;
        let http = proxy.into_iter().fold(http, reqwest::ClientBuilder::proxy);
        Ok(Self {
            config: config.clone(),
            secret: secret.context("client_secret")?,
            http: http.redirect(reqwest::redirect::Policy::none()).build()?,
            request_permits: Semaphore::new(CONCURRENT_REQUESTS_MAX),
            endpoint_cache: parking_lot::Mutex::default(),
        })
    }

    pub async fn login_url(&self, flow: &LoginFlow, redirect_uri: &str) -> anyhow::Result<String> {
        let scope = match self.config.claim.as_str() {
            "sub" => "openid",
            "email" => "openid email",
            _ => "openid profile",
        };
        let mut url = self.endpoints().await?.authorization;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", scope)
            .append_pair("state", &flow.state)
            .append_pair("nonce", &flow.nonce)
            .append_pair("code_challenge", &flow.code_challenge())
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    /// Exchanges a code for an ID token, and returns it with the provider's keys; `None` if the code is refused. The
    /// keys are fetched each time, so that a withdrawn one never counts.
    pub async fn exchange_code(
        &self,
        flow: &LoginFlow,
        redirect_uri: &str,
        code: &str,
    ) -> anyhow::Result<Option<TokenResponse>> {
        let ProviderEndpoints { token, keys, .. } = self.endpoints().await?;
        let escape = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("code_verifier", &flow.code_verifier)
            .finish();
        let request = self.http.post(token).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let client_id = escape(&self.config.client_id);
        let request = match &self.secret {
            Some(secret) => request.basic_auth(client_id, Some(escape(secret))).body(form),
            None => request.body(format!("{form}&client_id={client_id}")),
        };
        let (status, response) = self.send(request).await?;
        match response["id_token"].as_str() {
            Some(token) if status.is_success() => {
                let access_token = response["access_token"].as_str().map(str::to_owned);
                Ok(Some(TokenResponse { id_token: token.to_owned(), access_token, keys: self.get_json(keys).await? }))
            }
            _ if response["error"] == "invalid_grant" => {
                let error = error_text(&response);
                tracing::info!(issuer = self.config.issuer, error, "an identity provider refused a code");
                Ok(None)
            }
            _ => bail!("the token endpoint returned {status} without an ID token: {}", error_text(&response)),
        }
    }

    /// Returns the claims at the UserInfo endpoint; `None` if the provider has none, or gave no access token.
    pub async fn fetch_user_info(&self, tokens: &TokenResponse) -> anyhow::Result<Option<Value>> {
        let endpoint = self.endpoints().await?.user_info;
        let (Some(url), Some(token)) = (endpoint, &tokens.access_token) else { return Ok(None) };
        let (status, claims) = self.send(self.http.get(url.clone()).bearer_auth(token)).await?;
        ensure!(status.is_success(), "{url} returned {status}: {}", error_text(&claims));
        Ok(Some(claims))
    }

    async fn endpoints(&self) -> anyhow::Result<ProviderEndpoints> {
        let cached = self.endpoint_cache.lock().clone();
        if let Some((_, endpoints)) = cached.filter(|(fetched_at, _)| fetched_at.elapsed() < DISCOVERY_TTL) {
            return Ok(endpoints);
        }
        let issuer = self.config.issuer.as_str();
        let url = parse_secure_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
        let document = self.get_json(url).await?;
        ensure!(document["issuer"] == issuer, "the provider's issuer is {}, not {issuer}", document["issuer"]);
        let endpoint_url = |name: &'static str| {
            let url = parse_secure_url(document[name].as_str().unwrap_or_default()).context(name)?;
            // A provider elsewhere must not have this node call its own machine.
            ensure!(url.scheme() == "https" || issuer.starts_with("http:"), "{name} is not https");
            Ok(url)
        };
        let authorization = endpoint_url("authorization_endpoint")?;
        let token = endpoint_url("token_endpoint")?;
        let keys = endpoint_url("jwks_uri")?;
        let user_info = endpoint_url("userinfo_endpoint").ok();
        let endpoints = ProviderEndpoints { authorization, token, keys, user_info };
        *self.endpoint_cache.lock() = Some((Instant::now(), endpoints.clone()));
        Ok(endpoints)
    }

    async fn get_json(&self, url: Url) -> anyhow::Result<Value> {
        let (status, document) = self.send(self.http.get(url.clone())).await?;
        ensure!(status.is_success(), "{url} returned {status}: {}", error_text(&document));
        Ok(document)
    }

    async fn send(&self, request: RequestBuilder) -> anyhow::Result<(StatusCode, Value)> {
        let _permit = self.request_permits.acquire().await?;
        let mut response = request.header(ACCEPT, "application/json").send().await?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend_from_slice(&chunk);
            ensure!(body.len() <= BODY_BYTES_MAX, "{} returned more than {BODY_BYTES_MAX} bytes", response.url());
        }
        let json = serde_json::from_slice(&body);
        Ok((
            response.status(),
            json.with_context(|| format!("{} returned {} without JSON", response.url(), response.status()))?,
        ))
    }
}

/// Returns the `error` and `error_description` of a response. Only the second tells what to correct.
fn error_text(response: &Value) -> String {
    let parts: Vec<&str> = ["error", "error_description"].iter().filter_map(|name| response[*name].as_str()).collect();
    if parts.is_empty() {
        return "no reason is given".to_owned();
    }
    parts.join(": ").chars().take(ERROR_CHARACTERS_MAX).collect()
}

/// Reads a URL whose requests are encrypted or stay on this machine.
fn parse_secure_url(text: &str) -> anyhow::Result<Url> {
    let is_secure =
        |url: &Url| url.scheme() == "https" || url.scheme() == "http" && url.host_str() == Some("127.0.0.1");
    Url::parse(text).ok().filter(is_secure).with_context(|| format!("'{text}': https only, or http to 127.0.0.1"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn test_config(localhost: bool) -> ProviderConfig {
        let config = json!({"tenant": "acme", "issuer": "https://id.example", "client_id": "us",
            "localhost": localhost, "redirect_uris": ["http://localhost:3000/back"]});
        serde_json::from_value(config).unwrap()
    }

    #[test]
    fn oidc_allows_only_configured_and_loopback_redirect_uris() {
        let by_address = "http://127.0.0.1:7/callback";
        let by_name = "http://localhost:7/callback";
        for page in [by_address, by_name, "http://localhost:3000/back"] {
            assert_eq!(test_config(false).allowed_redirect_uri(page).as_deref(), Some(page));
        }
        assert_eq!(test_config(true).allowed_redirect_uri(by_address).as_deref(), Some(by_name));
        for page in
            ["http://localhost.example:7/callback", "http://localhost:7@a.example/callback", "http://localhost:7"]
        {
            assert_eq!(test_config(true).allowed_redirect_uri(page), None, "{page}");
        }
        assert!(OidcProvider::open(&test_config(false)).is_ok());
    }

    #[test]
    fn oidc_error_message_includes_provider_description() {
        let response = json!({"error": "invalid_client", "error_description": "AADSTS7000222: the secret has expired"});
        assert_eq!(error_text(&response), "invalid_client: AADSTS7000222: the secret has expired");
        assert_eq!(error_text(&json!({"error": "x".repeat(5000)})).len(), ERROR_CHARACTERS_MAX);
    }

    #[tokio::test]
    async fn oidc_provider_requests_use_configured_proxy() {
        use tokio::io::AsyncReadExt as _;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let issuer = format!("https://{address}");
        let proxy = Some(format!("http://{address}"));
        let provider = OidcProvider::open(&ProviderConfig { issuer, proxy, ..test_config(false) }).unwrap();
        let first_bytes = async { listener.accept().await.unwrap().0.read_u64().await.unwrap() };
        assert_eq!(&tokio::join!(provider.endpoints(), first_bytes).1.to_be_bytes(), b"CONNECT ");
    }
}
