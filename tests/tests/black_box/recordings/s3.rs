//! A minimal S3 client: it signs requests that have no query string, and never retries.

use crate::client::{Client, TestRequest, TestResponse};
use crate::harness::{TestCluster, wait_until};
use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

pub struct S3Client {
    client: Client,
    credentials: Value,
}

impl S3Client {
    /// Returns a client of `eu-1` with the rights of an account.
    pub async fn new(cluster: &TestCluster, account: &Client) -> Self {
        let credentials = account.request(Method::POST, "/v1/s3-credentials").send().await;
        assert!(credentials.status.is_success(), "{}", credentials.text);
        Self { client: connect(cluster, "eu-1", None), credentials: credentials.json() }
    }

    /// Returns a client of another node, once that node knows the account and the bucket.
    pub async fn for_node(&self, cluster: &TestCluster, node: &str) -> Self {
        let client = Self { client: connect(cluster, node, None), credentials: self.credentials.clone() };
        wait_until("the node serves the bucket", async || {
            (client.get("/recordings").await.status == 200).then_some(())
        })
        .await;
        client
    }

    /// Returns a client that uses another source address of this machine.
    pub fn with_other_source_ip(&self, cluster: &TestCluster) -> Self {
        Self { client: connect(cluster, "eu-1", Some([127, 0, 0, 2].into())), credentials: self.credentials.clone() }
    }

    /// Returns the variables for other clients.
    pub fn env_vars(&self) -> [(&str, &str); 4] {
        [
            ("AWS_ENDPOINT_URL", self.client.base_url()),
            ("AWS_ACCESS_KEY_ID", self.credential("access_key_id")),
            ("AWS_SECRET_ACCESS_KEY", self.credential("secret_access_key")),
            ("AWS_DEFAULT_REGION", self.credential("region")),
        ]
    }

    /// Signs a request. The path must need no escaping.
    pub fn request(&self, method: Method, path: &str) -> TestRequest {
        let date = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output().unwrap();
        let time = str::from_utf8(&date.stdout).unwrap().trim();
        let host = &self.client.base_url()["https://".len()..];
        let headers = format!("host:{host}\nx-amz-content-sha256:{UNSIGNED_PAYLOAD}\nx-amz-date:{time}\n");
        let request_hash =
            hex(&Sha256::digest(format!("{method}\n{path}\n\n{headers}\n{SIGNED_HEADERS}\n{UNSIGNED_PAYLOAD}")));
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.credential("region"));
        let secret = format!("AWS4{}", self.credential("secret_access_key")).into_bytes();
        let key = scope.split('/').fold(secret, |key, part| hmac(&key, part));
        let signature = hex(&hmac(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request_hash}")));
        let credential = format!("{}/{scope}", self.credential("access_key_id"));
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}");
        let request = self.client.request(method, path).header("authorization", &authorization);
        request.header("x-amz-content-sha256", UNSIGNED_PAYLOAD).header("x-amz-date", time)
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.request(Method::GET, path).send().await
    }

    pub async fn put(&self, path: &str, content: &str) -> TestResponse {
        self.request(Method::PUT, path).body("audio/wav", content.to_owned()).send().await
    }

    fn credential(&self, name: &str) -> &str {
        self.credentials[name].as_str().unwrap()
    }
}

/// Checks that a response is this S3 error.
#[track_caller]
pub fn assert_s3_error(response: TestResponse, status: u16, code: &str) {
    let text = response.assert_status(status).text;
    assert!(text.contains(&format!("<Code>{code}</Code>")), "{text}");
}

/// Creates the bucket `recordings`. It has versions, so that an upload responds with the id of its file.
pub async fn create_bucket(admin: &Client, tenant: &str) {
    let path = format!("/v1/tenants/{tenant}/buckets");
    let bucket = json!({"name": "recordings", "versioning": "enabled"});
    admin.post(&path, bucket).await.assert_status(201);
}

fn connect(cluster: &TestCluster, node: &str, source_ip: Option<IpAddr>) -> Client {
    let config: toml::Table = std::fs::read_to_string(cluster.config_path(node)).unwrap().parse().unwrap();
    Client::new(
        config["s3"]["listen"].as_str().unwrap().parse().unwrap(),
        Path::new(&cluster.path("ca.pem")),
        source_ip,
    )
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// HMAC-SHA256, as in RFC 2104.
fn hmac(key: &[u8], message: &str) -> Vec<u8> {
    let mut block = if key.len() > 64 { Sha256::digest(key).to_vec() } else { key.to_vec() };
    block.resize(64, 0);
    let padded_hasher = |pad: u8| Sha256::new().chain_update(block.iter().map(|byte| byte ^ pad).collect::<Vec<u8>>());
    padded_hasher(0x5c).chain_update(padded_hasher(0x36).chain_update(message).finalize()).finalize().to_vec()
}
