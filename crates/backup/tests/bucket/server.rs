//! The S3 server: one process of moto for all tests, which checks signatures and keeps versions and locks.

use crate::wire::HttpMessage;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use serde_json::json;
use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

pub const REGION: &str = "us-east-1";
/// The number of names in a page of a listing. Amazon has 1,000.
pub const PAGE_SIZE: usize = 5;
/// Ends the server when its input closes, so that it outlives no test run, however that ends.
const SCRIPT: &str = r#"exec 3<&0; (read -r _ <&3; kill $$) 2>/dev/null & exec "$0" --host 127.0.0.1 --port 0"#;
const ALLOW_ALL: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;

pub static SERVER: LazyLock<S3Server> = LazyLock::new(S3Server::start);

pub struct S3Server {
    pub address: SocketAddr,
    /// The key of a user who may do everything.
    pub key: AwsCredential,
    _process: Child,
}

impl S3Server {
    fn start() -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let binary = std::env::var_os("HOLDFAST_MOTO").unwrap_or("moto_server".into());
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT]).arg(binary).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        // The three requests that make the first key are the only ones that it does not check.
        command.env("INITIAL_NO_AUTH_ACTION_COUNT", "3").env("MOTO_S3_DEFAULT_MAX_KEYS", PAGE_SIZE.to_string());
        let mut process = command.spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap());
        let mut output = String::new();
        let address = loop {
            let is_running = log.read_line(&mut output).unwrap() > 0;
            assert!(is_running, "no S3 server: ./dev test installs moto, and names it by HOLDFAST_MOTO\n{output}");
            if let Some((_, address)) = output.split_once("Running on http://") {
                break address.trim().parse().unwrap();
            }
        };
        std::thread::Builder::new().spawn(move || io::copy(&mut log, &mut io::sink())).unwrap();
        let key = AwsCredential { key_id: "none".into(), secret_key: "none".into(), token: None };
        let mut server = Self { address, key, _process: process };
        server.call("iam", "CreateUser&UserName=tests");
        server.call("iam", &format!("PutUserPolicy&UserName=tests&PolicyName=all&PolicyDocument={ALLOW_ALL}"));
        server.key = parse_key(&server.call("iam", "CreateAccessKey&UserName=tests"));
        server
    }

    /// Returns a temporary key, which is valid only with its session token.
    pub fn temporary_key(&self, name: &str) -> AwsCredential {
        let user = self.call("iam", "GetUser&UserName=tests").xml_values("Arn").remove(0);
        let trust = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": user}});
        let trust = json!({"Version": "2012-10-17", "Statement": [trust]});
        let role = self.call("iam", &format!("CreateRole&RoleName={name}&AssumeRolePolicyDocument={trust}"));
        self.call("iam", &format!("PutRolePolicy&RoleName={name}&PolicyName=all&PolicyDocument={ALLOW_ALL}"));
        parse_key(
            &self.call("sts", &format!("AssumeRole&RoleSessionName={name}&RoleArn={}", role.xml_values("Arn")[0])),
        )
    }

    fn call(&self, service: &str, action: &str) -> HttpMessage {
        let form = [("content-type", "application/x-www-form-urlencoded")];
        self.send_ok(&self.sign(service, "POST /", &form, format!("Action={action}").as_bytes()))
    }

    /// Signs a request such as `GET /bucket/name`.
    pub fn sign(&self, service: &str, line: &str, headers: &[(&str, &str)], body: &[u8]) -> HttpMessage {
        let (method, target) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(format!("http://{}{target}", self.address));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut request = request.header("content-length", body.len()).body(body.to_vec().into()).unwrap();
        AwsAuthorizer::new(&self.key, service, REGION).try_authorize(&mut request, None).unwrap();
        // The library signs this header, and leaves it to its client to send it.
        request.headers_mut().insert("host", self.address.to_string().parse().unwrap());
        let headers = request.headers().iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
        HttpMessage { start_line: format!("{line} HTTP/1.1"), headers: headers.collect(), body: body.to_vec() }
    }

    /// Sends a request that must succeed.
    pub fn send_ok(&self, request: &HttpMessage) -> HttpMessage {
        let response = request.send(self.address).unwrap();
        assert!(response.status() < 300, "{}: {}", request.start_line, String::from_utf8_lossy(&response.body));
        response
    }

    /// Sends a signed S3 request directly to the server, as another client would.
    pub fn s3_request(&self, line: &str, body: &[u8]) -> HttpMessage {
        self.send_ok(&self.sign("s3", line, &[("x-amz-sdk-checksum-algorithm", "SHA256")], body))
    }

    /// Creates a bucket. `retention` is the XML of its default lock.
    pub fn create_bucket(&self, bucket: &str, retention: Option<&str>) {
        let is_locked = [("x-amz-bucket-object-lock-enabled", if retention.is_some() { "true" } else { "false" })];
        self.send_ok(&self.sign("s3", &format!("PUT /{bucket}"), &is_locked, b""));
        let Some(retention) = retention else { return };
        let lock = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
             <Rule><DefaultRetention>{retention}</DefaultRetention></Rule></ObjectLockConfiguration>"
        );
        self.s3_request(&format!("PUT /{bucket}?object-lock"), lock.as_bytes());
    }
}

fn parse_key(response: &HttpMessage) -> AwsCredential {
    let [id, secret, token] =
        ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| response.xml_values(name).pop());
    AwsCredential { key_id: id.unwrap(), secret_key: secret.unwrap(), token }
}
