//! A minimal S3 client: it signs requests that have no query string, and never retries.

use crate::bed::{Bed, until};
use crate::client::{Answer, Ask, Client};
use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

pub struct S3 {
    client: Client,
    credentials: Value,
}

impl S3 {
    /// Returns a client of `eu-1` with the rights of an account.
    pub async fn of(bed: &Bed, account: &Client) -> Self {
        let credentials = account.ask(Method::POST, "/v1/s3-credentials").send().await;
        assert!(credentials.status.is_success(), "{}", credentials.text);
        Self { client: connect(bed, "eu-1", None), credentials: credentials.json() }
    }

    /// Returns a client of another node, once that node knows the account and the bucket.
    pub async fn at(&self, bed: &Bed, node: &str) -> Self {
        let there = Self { client: connect(bed, node, None), credentials: self.credentials.clone() };
        until("the node serves the bucket", async || (there.get("/recordings").await.status == 200).then_some(()))
            .await;
        there
    }

    /// Returns a client that uses another source address of this machine.
    pub fn elsewhere(&self, bed: &Bed) -> Self {
        Self { client: connect(bed, "eu-1", Some([127, 0, 0, 2].into())), credentials: self.credentials.clone() }
    }

    /// Returns the variables for other clients.
    pub fn variables(&self) -> [(&str, &str); 4] {
        [
            ("AWS_ENDPOINT_URL", self.client.base()),
            ("AWS_ACCESS_KEY_ID", self.text("access_key_id")),
            ("AWS_SECRET_ACCESS_KEY", self.text("secret_access_key")),
            ("AWS_DEFAULT_REGION", self.text("region")),
        ]
    }

    /// Signs a request. The path must need no escaping.
    pub fn ask(&self, method: Method, path: &str) -> Ask {
        let date = Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]).output().unwrap();
        let time = str::from_utf8(&date.stdout).unwrap().trim();
        let host = &self.client.base()["https://".len()..];
        let headers = format!("host:{host}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let request = hex(&Sha256::digest(format!("{method}\n{path}\n\n{headers}\n{SIGNED}\n{PAYLOAD}")));
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.text("region"));
        let secret = format!("AWS4{}", self.text("secret_access_key")).into_bytes();
        let key = scope.split('/').fold(secret, |key, part| hmac(&key, part));
        let signature = hex(&hmac(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}")));
        let credential = format!("{}/{scope}", self.text("access_key_id"));
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={SIGNED}, Signature={signature}");
        let ask = self.client.ask(method, path).header("authorization", &authorization);
        ask.header("x-amz-content-sha256", PAYLOAD).header("x-amz-date", time)
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.ask(Method::GET, path).send().await
    }

    pub async fn put(&self, path: &str, content: &str) -> Answer {
        self.ask(Method::PUT, path).body("audio/wav", content.to_owned()).send().await
    }

    fn text(&self, name: &str) -> &str {
        self.credentials[name].as_str().unwrap()
    }
}

/// Checks that a response is this S3 error.
#[track_caller]
pub fn refused(answer: Answer, status: u16, code: &str) {
    let text = answer.is(status).text;
    assert!(text.contains(&format!("<Code>{code}</Code>")), "{text}");
}

/// Creates the bucket `recordings`. It has versions, so that an upload responds with the id of its file.
pub async fn create_bucket(admin: &Client, tenant: &str) {
    let path = format!("/v1/tenants/{tenant}/buckets");
    let new = json!({"name": "recordings", "versioning": "enabled"});
    admin.post(&path, new).await.is(201);
}

fn connect(bed: &Bed, node: &str, from: Option<IpAddr>) -> Client {
    let config: toml::Table = std::fs::read_to_string(bed.config(node)).unwrap().parse().unwrap();
    Client::new(config["s3"]["listen"].as_str().unwrap().parse().unwrap(), Path::new(&bed.path("ca.pem")), from)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// HMAC-SHA256, as in RFC 2104.
fn hmac(key: &[u8], message: &str) -> Vec<u8> {
    let mut block = if key.len() > 64 { Sha256::digest(key).to_vec() } else { key.to_vec() };
    block.resize(64, 0);
    let begun = |pad: u8| Sha256::new().chain_update(block.iter().map(|byte| byte ^ pad).collect::<Vec<u8>>());
    begun(0x5c).chain_update(begun(0x36).chain_update(message).finalize()).finalize().to_vec()
}
