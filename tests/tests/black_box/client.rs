//! A plain HTTP client of the API, with assertions on responses.

use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// The client's timeout, which is longer than any request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);

/// A client of one node.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    base_url: String,
    pub token: Option<String>,
}

/// A response with its whole body.
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: reqwest::header::HeaderMap,
    pub text: String,
}

/// A request that has not been sent yet.
pub struct TestRequest {
    builder: reqwest::RequestBuilder,
}

impl Client {
    pub fn new(api: SocketAddr, ca_path: &Path, source_ip: Option<IpAddr>) -> Self {
        // The first client installs the provider, which is the same for all.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let pem = std::fs::read(ca_path).expect("the authority can be read");
        let roots = reqwest::Certificate::from_pem(&pem).expect("the authority is a certificate");
        let builder = reqwest::Client::builder()
            .tls_certs_only([roots])
            .no_proxy()
            .timeout(REQUEST_TIMEOUT)
            .local_address(source_ip);
        Self { http: builder.build().expect("a client can be made"), base_url: format!("https://{api}"), token: None }
    }

    /// Returns the same client with another session.
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self.clone() }
    }

    /// Returns the same client without a session.
    pub fn without_token(&self) -> Self {
        Self { token: None, ..self.clone() }
    }

    /// Returns the node's base URL.
    pub fn base_url(&self) -> &str {
        &self.base_url
    }

    pub fn request(&self, method: Method, path: &str) -> TestRequest {
        let builder = self.http.request(method, format!("{}{path}", self.base_url));
        let builder = match &self.token {
            Some(token) => builder.bearer_auth(token),
            None => builder,
        };
        TestRequest { builder }
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.request(Method::GET, path).send().await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        self.request(Method::DELETE, path).send().await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.request(Method::POST, path).json(&body).send().await
    }

    pub async fn put(&self, path: &str, body: Value) -> TestResponse {
        self.request(Method::PUT, path).json(&body).send().await
    }

    /// Changes a record that exists, whatever its version.
    pub async fn patch(&self, path: &str, body: Value) -> TestResponse {
        self.request(Method::PATCH, path).header("if-match", "*").json(&body).send().await
    }
}

impl TestRequest {
    pub fn header(self, name: &str, value: &str) -> Self {
        Self { builder: self.builder.header(name, value) }
    }

    pub fn json(self, body: &Value) -> Self {
        self.body("application/json", body.to_string())
    }

    pub fn body(self, content_type: &str, body: impl Into<reqwest::Body>) -> Self {
        Self { builder: self.builder.header("content-type", content_type).body(body) }
    }

    /// Sends the request. Returns an error if there is no response.
    pub async fn try_send(self) -> Result<TestResponse, reqwest::Error> {
        let response = self.builder.send().await?;
        let status = response.status();
        let headers = response.headers().clone();
        Ok(TestResponse { status, headers, text: response.text().await? })
    }

    /// Sends a request that must succeed, and returns the binary body.
    pub async fn bytes(self) -> Vec<u8> {
        let response = self.builder.send().await.and_then(reqwest::Response::error_for_status);
        response.expect("the request succeeds").bytes().await.expect("the body arrives").into()
    }

    /// Sends the request, and panics if there is no response.
    pub async fn send(self) -> TestResponse {
        self.try_send().await.expect("the node responds")
    }
}

impl TestResponse {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// Returns the last part of a problem's type.
    pub fn problem_type(&self) -> String {
        let document: Value = serde_json::from_str(&self.text).unwrap_or_default();
        document["type"].as_str().unwrap_or_default().rsplit('/').next().unwrap_or_default().to_owned()
    }

    /// Checks the status.
    #[track_caller]
    pub fn assert_status(self, status: u16) -> Self {
        assert_eq!(self.status.as_u16(), status, "{}", self.text);
        self
    }

    /// Checks that the response is an RFC 9457 problem of this status and type, with all required members.
    #[track_caller]
    pub fn assert_problem(self, status: u16, problem_type: &str) -> Self {
        assert_eq!((self.status.as_u16(), self.problem_type().as_str()), (status, problem_type), "{}", self.text);
        assert_eq!(self.header("content-type"), "application/problem+json");
        let document = self.json();
        assert_eq!(document["status"], status);
        for member in ["title", "detail", "instance"] {
            assert!(document[member].as_str().is_some_and(|text| !text.is_empty()), "{member}: {}", self.text);
        }
        self
    }
}
