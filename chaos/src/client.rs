//! An HTTPS client of the API. It returns the response, or else whether the request may have been applied.

use crate::cluster::LocalCluster;
use anyhow::{Context as _, Result};
use holdfast_client::{Cluster, Failure, Method, Request};
use serde_json::Value;
use std::net::IpAddr;
use std::time::Duration;

/// The time limit of a request under load. Longer ones count as lost.
pub const LOAD_REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The time limit of a read that may have to wait for another region's writes.
pub const SESSION_READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit of requests outside the load, which may do more work.
pub const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The API endpoint of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The region's index in the cluster's description.
    pub region: usize,
    /// The node's name.
    pub node: String,
    /// The base URL, `https://…`.
    pub base_url: String,
}

/// Returns every node's endpoint, in the order of the description.
pub fn node_endpoints(cluster: &LocalCluster) -> Vec<Endpoint> {
    let regions = cluster.description().regions.iter().enumerate();
    let region_endpoints = |(index, region): (usize, &model::cluster::Region)| {
        let endpoint = |node: &model::cluster::Node| Endpoint {
            region: index,
            node: node.name.clone(),
            base_url: format!("https://{}", node.api),
        };
        region.nodes.iter().map(endpoint).collect::<Vec<_>>()
    };
    regions.flat_map(region_endpoints).collect()
}

/// Creates a request with the session of this token. An empty token means none.
pub fn api_request(method: Method, path: impl Into<String>, token: &str) -> Request {
    let request = Request::new(method, path).within(DEFAULT_REQUEST_TIMEOUT);
    if token.is_empty() { request } else { request.bearer(token) }
}

/// A response of the API.
#[derive(Clone, Debug, Default)]
pub struct ApiResponse {
    /// The status code.
    pub status: u16,
    /// The server's id of the request.
    pub request_id: String,
    /// The session's consistency token (`Holdfast-Session`).
    pub consistency_token: Option<String>,
    /// Whether this is the stored response to an earlier request with the same idempotency key.
    pub is_replayed: bool,
    /// The body if it is JSON, else null.
    pub body: Value,
    /// The body if it is not JSON, else empty.
    pub bytes: Vec<u8>,
}

impl ApiResponse {
    /// Whether the request succeeded.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
    /// Formats the problem's kind and detail.
    pub fn describe_problem(&self) -> String {
        let kind = self.body["type"].as_str().unwrap_or_default().rsplit([':', '/']).next().unwrap_or_default();
        format!("{} {kind}: {}", self.status, self.body["detail"].as_str().unwrap_or_default())
    }
}

impl From<holdfast_client::Answer> for ApiResponse {
    fn from(response: holdfast_client::Answer) -> Self {
        let header = |name| response.header(name).map(str::to_owned);
        let is_json = response.header("content-type").is_some_and(|kind| kind.ends_with("json"));
        Self {
            status: response.status.as_u16(),
            request_id: header("holdfast-request").unwrap_or_default(),
            consistency_token: header("holdfast-session"),
            is_replayed: header("idempotency-replayed").is_some(),
            body: response.json().unwrap_or_default(),
            bytes: if is_json { Vec::new() } else { response.body.to_vec() },
        }
    }
}

/// A client with one source address.
#[derive(Clone, Debug)]
pub struct ApiClient {
    http: reqwest::Client,
}

impl ApiClient {
    /// Creates a client that trusts only the cluster's certificate authority. With `source_address` it uses another loopback
    /// address as its source.
    pub fn new(authority: &[u8], source_address: Option<IpAddr>) -> Result<Self> {
        let authority = reqwest::Certificate::from_pem_bundle(authority).context("ca.pem is not a certificate")?;
        let builder = reqwest::Client::builder()
            .tls_certs_only(authority)
            .no_proxy()
            .connect_timeout(CONNECT_TIMEOUT)
            .local_address(source_address)
            .tcp_nodelay(true);
        Ok(Self { http: builder.build().context("the HTTP client cannot be built")? })
    }

    /// Sends a request once, so that the history has each attempt.
    pub async fn send(&self, endpoint: &Endpoint, request: &Request) -> Result<ApiResponse, Failure> {
        request.attempt(&self.http, &endpoint.base_url).await.map(ApiResponse::from)
    }

    /// Sends a request, and returns an error unless it succeeds. Retries for a while where that is safe.
    pub async fn send_ok(&self, endpoint: &Endpoint, request: &Request) -> Result<ApiResponse> {
        let node = Cluster::over(self.http.clone(), &endpoint.base_url)?;
        let response = node.send(request.clone()).await;
        Ok(response.with_context(|| format!("{request} at {}", endpoint.node))?.into())
    }
}
