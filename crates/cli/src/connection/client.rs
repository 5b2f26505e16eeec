//! Requests to the API, and their responses.

use super::discovery::Discovery;
use super::stored_login::StoredLogin;
use anyhow::{Context as _, Result, ensure};
use holdfast_client::{Answer, Cluster, Kind, Method, Request, StatusCode, encode};
use iam::types::Me;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use topology::types::NodeList;

/// The timeout of a request. A node's own timeouts are shorter.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for listing the nodes. If it expires, the command continues without the list.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const NODES: &str = "/v1/nodes";
/// The number of pages after which a list is an error.
const PAGES_MAX: usize = 10_000;

/// The body of a response as the node sent it, so that `--json` prints members that this version does not know.
#[derive(Clone)]
pub struct Response(pub Value);

impl Response {
    /// Reads the body as one of the API's types.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        T::deserialize(&self.0).context("the response cannot be read: use `holdfast` of the node's version")
    }
}

#[derive(Clone)]
pub struct Client {
    cluster: Cluster,
    api: String,
    ca: Option<PathBuf>,
    discovery: Discovery,
    /// The highest topology epoch for which the node list of the stored login was refreshed.
    refreshed_epoch: Arc<AtomicU64>,
    /// The user of the stored login, if this client uses its session. For error messages.
    pub(super) stored_login: Option<String>,
}

impl Client {
    /// Creates a client without a session. It tries each node once and does not retry, so that commands fail fast.
    pub fn new(api: &str, ca: Option<&Path>) -> Result<Self> {
        Self::with_discovery(api, ca, Discovery::default())
    }

    /// Like [`Self::new`], with nodes that were learnt earlier.
    pub fn with_discovery(api: &str, ca: Option<&Path>, discovery: Discovery) -> Result<Self> {
        let is_https =
            api.split([' ', ',']).all(|url| url.trim().is_empty() || url.trim().to_lowercase().starts_with("https://"));
        ensure!(is_https, "--api {api}: HTTPS is required, such as https://eu-1.example.com:7401");
        // The path of each request would end up in the fragment.
        ensure!(!api.contains('#'), "--api {api}: this is a page of the console: give only https://HOST:PORT");
        let cluster = discovery.connect(&discovery.addresses(api), ca)?.within(TIMEOUT).patient(false);
        let api = api.trim_end_matches('/').to_owned();
        let ca = ca.map(Path::to_owned);
        let refreshed_epoch = Arc::new(AtomicU64::new(discovery.epoch()));
        Ok(Self { cluster, api, ca, discovery, refreshed_epoch, stored_login: None })
    }

    /// Returns a client with the default limits that falls back to the current nodes of the cluster, and trusts their
    /// authorities. If the nodes cannot be listed, as with an earlier release, returns a copy of this client.
    pub async fn discover(&self) -> Self {
        let Some(discovery) = self.refresh_discovery().await else { return self.clone() };
        let Ok(client) = Self::with_discovery(&self.api, self.ca.as_deref(), discovery) else { return self.clone() };
        Self { stored_login: self.stored_login.clone(), ..client.with_token(self.token()) }
    }

    /// Fetches the node list, and saves it in the stored login if this client uses that session.
    async fn refresh_discovery(&self) -> Option<Discovery> {
        if self.discovery.is_off {
            return None;
        }
        let cluster = self.cluster.within(DISCOVERY_TIMEOUT).patient(false);
        let list: NodeList = cluster.send(Request::get(NODES)).await.ok()?.json().ok()?;
        let mut discovery = self.discovery.clone();
        discovery.update(&self.api, list);
        self.refreshed_epoch.fetch_max(discovery.epoch(), Ordering::Relaxed);
        let is_this_session = |stored: &StoredLogin| stored.token == self.token() && stored.api == self.api;
        if let Some(stored) = StoredLogin::load().ok().flatten().filter(is_this_session) {
            // A later command tries again.
            let _ = StoredLogin { discovery: discovery.clone(), ..stored }.save();
        }
        Some(discovery)
    }

    /// Returns the nodes that this client has learnt.
    pub fn discovery(&self) -> Discovery {
        self.discovery.clone()
    }

    /// Replaces a 404 with advice to upgrade if the node's release cannot change its topology.
    pub async fn explain_old_release(&self, result: Result<Response>) -> Result<Response> {
        let is_missing =
            |result: &Result<Response>| result.as_ref().is_err_and(|error| error_kind(error) == Some(Kind::NotFound));
        let is_old_release = is_missing(&result) && is_missing(&self.get(NODES).await);
        ensure!(!is_old_release, "the node runs a release that cannot change its topology: upgrade all nodes first");
        result
    }

    /// Logs in, and returns the client with the new session.
    pub async fn login(&self, login: &str, password: &str, totp: Option<&str>) -> Result<Self> {
        let cluster = self.cluster.login(login, password, totp).await.map_err(|error| {
            let hint = self.address_hint(&error);
            let error = anyhow::Error::new(error);
            let is_untrusted = format!("{error:#}").contains("UnknownIssuer");
            let advice = if is_untrusted { "name the cluster's ca.pem with --ca" } else { "the login failed" };
            error.context(hint.unwrap_or_else(|| advice.to_owned()))
        })?;
        Ok(Self { cluster, ..self.clone() })
    }

    /// Returns advice if an error shows that the address does not belong to the API.
    fn address_hint(&self, error: &holdfast_client::Error) -> Option<String> {
        let api = &self.api;
        let text = error.to_string();
        let has_path = api.split([' ', ',']).any(|url| url.trim_end_matches('/').matches('/').count() > 2);
        match error.kind()? {
            Kind::NotFound | Kind::MethodNotAllowed
                if has_path && (text.contains("no such resource") || text.starts_with("405")) =>
            {
                Some(format!("{api} has a path, as the console's address does: give only https://HOST:PORT"))
            }
            // A 4xx response without a detail does not come from the API.
            Kind::Other if text.starts_with('4') && text.ends_with(':') => {
                Some(format!("{api} does not respond like the API: it may be the port of S3, or of another service"))
            }
            _ => None,
        }
    }

    /// Returns the client with the session of this token.
    pub fn with_token(&self, token: &str) -> Self {
        Self { cluster: self.cluster.with_token(token), ..self.clone() }
    }

    /// Returns the client with another time limit of requests.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { cluster: self.cluster.within(timeout), ..self.clone() }
    }

    /// Returns the client for long work: it retries while nodes restart or elect a leader.
    pub fn with_retries(&self) -> Self {
        Self { cluster: self.cluster.patient(true), ..self.clone() }
    }

    /// Returns the client with the same session for other nodes of its cluster, and for those only.
    pub fn with_nodes(&self, api: &str) -> Result<Self> {
        Ok(Self { cluster: self.cluster.at(api)?.discovering(false), api: api.to_owned(), ..self.clone() })
    }

    /// Returns the underlying client of `holdfast_client`.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn token(&self) -> &str {
        self.cluster.token().unwrap_or_default()
    }

    /// Returns the URLs of the nodes, in the syntax of `--api`.
    pub fn api(&self) -> &str {
        &self.api
    }

    /// Sends a request. If this region lacks the tenant, sends it again to the other nodes: the refusal changed
    /// nothing.
    async fn send_routed(&self, request: Request) -> Result<Answer, holdfast_client::Error> {
        let mut result = self.cluster.send(request.clone()).await;
        // A connection gets only two seconds, which a busy node or a lost packet can take.
        if matches!(&result, Err(holdfast_client::Error::Unavailable(reason)) if reason.ends_with("timed out")) {
            result = self.cluster.send(request.clone()).await;
        }
        match &result {
            Ok(response) if self.stored_login.is_some() => {
                let epoch: u64 = response.header("holdfast-topology").and_then(|text| text.parse().ok()).unwrap_or(0);
                if self.refreshed_epoch.fetch_max(epoch, Ordering::Relaxed) < epoch {
                    self.refresh_discovery().await;
                }
            }
            Err(error) if error.kind() == Some(Kind::Forbidden) && error.to_string().contains("is not in region") => {
                let connect =
                    |discovery: Discovery| discovery.connect(&discovery.listed_urls()?, self.ca.as_deref()).ok();
                if let Some(cluster) = self.refresh_discovery().await.and_then(connect) {
                    return cluster.with_token(self.token()).within(TIMEOUT).patient(false).send(request).await;
                }
            }
            _ => {}
        }
        result
    }

    /// Sends a request. A problem that the API reports becomes an error, with the path.
    pub async fn exchange(&self, path: &str, request: Request) -> Result<Answer> {
        use Kind::{SessionExpired, SessionInvalid, SessionIpMismatch, SessionRevoked};
        self.send_routed(request).await.map_err(|error| {
            let mentions = |text| error.to_string().contains(text);
            let context = match (error.kind(), &self.stored_login) {
                (Some(SessionExpired | SessionInvalid | SessionIpMismatch | SessionRevoked), Some(login)) => {
                    format!("the stored login is no longer valid: run `holdfast login {login}`")
                }
                (Some(Kind::MustChangePassword), _) => "run `holdfast account change-password` first".to_owned(),
                (Some(Kind::ApprovalRequired), _) => "nothing was changed yet".to_owned(),
                // Logins and changes of credentials take a code themselves.
                (Some(Kind::MfaRequired), _) if !path.starts_with("/v1/me/") && !path.starts_with("/v1/sessions") => {
                    "log in with a one-time code; `holdfast account change-totp` enrols an authenticator".to_owned()
                }
                (Some(Kind::NotFound), _) if path.contains("/tables") && mentions("no such tenant") => {
                    "only accounts of a tenant can use its tables: check the name, and `holdfast account show`"
                        .to_owned()
                }
                (Some(Kind::NotFound), _) if path.contains("/recording/listens") && mentions("no such tenant") => {
                    "only accounts of a tenant can use its buckets; the platform's auditors run `holdfast audit list \
                     --table TENANT/BUCKET --key NAME --action recording.listen` in each region"
                        .to_owned()
                }
                (Some(Kind::NotFound), _) if path.contains("/buckets") && mentions("no such tenant") => {
                    "only accounts of a tenant can use its buckets: check the name, and `holdfast account show`"
                        .to_owned()
                }
                (Some(_), _) if mentions("no index serves") => {
                    "add an index: `holdfast tables change --add-index`".to_owned()
                }
                (None, Some(_)) => "the address is that of the stored login; --api names another".to_owned(),
                _ => path.split('?').next().unwrap_or(path).to_owned(),
            };
            let context = self.address_hint(&error).unwrap_or(context);
            anyhow::Error::new(error).context(context)
        })
    }

    /// Sends a request that `prepare` completes. A response without a body is `null`.
    pub async fn send(&self, method: Method, path: &str, prepare: impl FnOnce(Request) -> Request) -> Result<Response> {
        let response = self.exchange(path, prepare(Request::new(method, path))).await?;
        Ok(Response(if response.body.is_empty() { Value::Null } else { response.json()? }))
    }

    pub async fn get(&self, path: &str) -> Result<Response> {
        self.send(Method::GET, path, |request| request).await
    }

    pub async fn delete(&self, path: &str) -> Result<Response> {
        self.send(Method::DELETE, path, |request| request).await
    }

    /// Sends a POST request without a body.
    pub async fn post_empty(&self, path: &str) -> Result<Response> {
        self.send(Method::POST, path, |request| request).await
    }

    pub async fn post(&self, path: &str, body: &impl Serialize) -> Result<Response> {
        self.send(Method::POST, path, |request| request.json(body)).await
    }

    pub async fn put(&self, path: &str, body: &impl Serialize) -> Result<Response> {
        self.send(Method::PUT, path, |request| request.json(body)).await
    }

    pub async fn patch(&self, path: &str, body: &impl Serialize) -> Result<Response> {
        self.send(Method::PATCH, path, |request| request.json(body)).await
    }

    /// Sends a request with the precondition that the resource has this ETag, if one is given. Nodes of earlier
    /// releases send no ETag for some resources; that is read as an empty ETag, and adds no precondition.
    pub async fn send_if_match(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
        etag: Option<&str>,
    ) -> Result<Response> {
        let add_precondition = |request: Request| {
            etag.iter()
                .filter(|etag| !etag.is_empty())
                .fold(request, |request, etag| request.header("if-match", format!("\"{etag}\"")))
        };
        self.send(method, path, |request| add_precondition(request.json(body))).await
    }

    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.get(path).await?.parse()
    }

    /// Like [`Self::read`], but returns `None` if the resource does not exist.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        match self.read(path).await {
            Err(error) if error_kind(&error) == Some(Kind::NotFound) => Ok(None),
            result => result.map(Some),
        }
    }

    pub async fn me(&self) -> Result<Me> {
        self.read("/v1/me").await
    }

    /// Fetches a list up to `limit` items. Returns the last page, with the items of all pages in its first array
    /// member. `next` extracts the token of the following page. The API allows 500 items per page.
    pub async fn get_pages<T: DeserializeOwned>(
        &self,
        path: &str,
        limit: usize,
        next: fn(T) -> Option<String>,
    ) -> Result<Response> {
        let mut items = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let size = (limit - items.len()).min(500).to_string();
            let mut page = self.get(&with_query(path, [("limit", Some(size)), ("page_token", token)])).await?;
            token = next(page.parse()?);
            let members = page.0.as_object_mut().into_iter().flat_map(|members| members.values_mut());
            let list = members.filter_map(Value::as_array_mut).next().context("the response has no list")?;
            items.append(list);
            if token.is_none() || items.len() >= limit {
                *list = items;
                return Ok(page);
            }
        }
        anyhow::bail!("the list has more than {PAGES_MAX} pages: narrow it with filters")
    }

    /// Gets a resource with its ETag. Returns `None` if it still has the ETag `known_etag`.
    pub async fn get_if_changed<T: DeserializeOwned>(
        &self,
        path: &str,
        known_etag: Option<&str>,
    ) -> Result<Option<(T, Option<String>)>> {
        let request = known_etag.iter().fold(Request::get(path), |request, etag| request.header("if-none-match", etag));
        let response = self.exchange(path, request).await?;
        let etag = response.header("etag").map(str::to_owned);
        Ok(if response.status == StatusCode::NOT_MODIFIED { None } else { Some((response.json()?, etag)) })
    }

    pub async fn get_bytes(&self, path: &str) -> Result<Vec<u8>> {
        Ok(self.exchange(path, Request::get(path)).await?.body.into())
    }
}

/// Returns the kind of problem that the API reported.
pub fn error_kind(error: &anyhow::Error) -> Option<Kind> {
    error.downcast_ref::<holdfast_client::Error>()?.kind()
}

/// Adds the parameters that have a value to a path.
pub fn with_query<const N: usize>(path: &str, parameters: [(&str, Option<String>); N]) -> String {
    let given = parameters.into_iter().filter_map(|(name, value)| Some((name, encode(&value?))));
    given.fold(path.to_owned(), |path, (name, value)| {
        format!("{path}{}{name}={value}", if path.contains('?') { '&' } else { '?' })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connection_timeout_is_retried_once() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new(&format!("https://{}", silent.local_addr().unwrap()), None).unwrap();
        let error = client.get("/v1/me").await.err().unwrap();
        silent.set_nonblocking(true).unwrap();
        assert_eq!(silent.incoming().map_while(Result::ok).count(), 2, "{error:#}");
    }

    #[test]
    fn console_url_is_rejected_as_api_address() {
        let error = Client::new("https://localhost:7401/console#/data", None).err().unwrap();
        assert!(error.to_string().contains("give only https://HOST:PORT"), "{error}");
    }

    #[test]
    fn with_query_escapes_values_and_omits_absent_ones() {
        let path = with_query("/x", [("a", None), ("b", Some("a b&c=ü".into())), ("c", Some(String::new()))]);
        assert_eq!(path, "/x?b=a%20b%26c%3D%C3%BC&c=");
    }

    #[test]
    fn backup_status_of_older_release_parses() {
        let released = serde_json::json!({"region": "eu", "signer": "k", "every_seconds": 4, "full_every_days": 7,
            "keep_days": 35, "classes": []});
        assert!(Response(released).parse::<backup::types::Backups>().unwrap().concerns.is_empty());
    }
}
