//! The client of S3 for all products: one connection, SigV4 with an unsigned payload, and no retries.

use super::content::TestObject;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures::stream;
use http::{Method, Request};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use keyring::MacKey;
use keyring::mac::sha256;
use rustls::pki_types::ServerName;
use serde::Deserialize;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const BUCKET_PATH: &str = "/recordings";
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The object by which a server proves that it is ready. It is large enough to touch every buffer of a transfer.
const PROBE_OBJECT: TestObject = TestObject { number: u64::MAX, size: 4 << 20 };

type RequestBody = BoxBody<Bytes, Infallible>;

#[derive(Clone, Deserialize)]
pub struct AccessKey {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub region: String,
}

/// A running product.
pub struct S3Endpoint {
    pub name: &'static str,
    pub addresses: Vec<SocketAddr>,
    pub tls: Arc<rustls::ClientConfig>,
    pub key: AccessKey,
    /// The processes whose time counts.
    pub pids: Vec<u32>,
}

pub struct S3Client {
    sender: http1::SendRequest<RequestBody>,
    host: String,
    key: AccessKey,
}

/// Retries an operation that fails while servers start or elect a leader.
pub async fn retry_until_ready<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

impl S3Endpoint {
    /// Opens a client. `number` selects the server, round-robin.
    pub async fn connect(&self, number: usize) -> Result<S3Client> {
        let address = self.addresses[number % self.addresses.len()];
        let tcp_stream = TcpStream::connect(address).await.with_context(|| address.to_string())?;
        tcp_stream.set_nodelay(true)?;
        let name = ServerName::IpAddress(address.ip().into());
        let tls_stream = TlsConnector::from(Arc::clone(&self.tls)).connect(name, tcp_stream).await?;
        let (sender, connection) = http1::handshake::<_, RequestBody>(TokioIo::new(tls_stream)).await?;
        tokio::spawn(connection);
        Ok(S3Client { sender, host: address.to_string(), key: self.key.clone() })
    }

    /// Creates the bucket, and waits until every server stores and returns an object.
    pub async fn prepare(&self) -> Result<()> {
        for number in 0..self.addresses.len() {
            let probe = async || -> Result<Duration> {
                // Some products refuse to create a bucket again, so only the upload decides.
                let length = Some(("content-length", "0".to_owned()));
                let created =
                    self.connect(number).await?.send(Method::PUT, BUCKET_PATH, length, Empty::new().boxed()).await;
                let mut client = self.connect(number).await?;
                client
                    .put(PROBE_OBJECT)
                    .await
                    .with_context(|| format!("after CreateBucket gave {:?}", created.err()))?;
                client.get(PROBE_OBJECT, None).await
            };
            retry_until_ready(probe).await.with_context(|| format!("{} is not ready", self.name))?;
        }
        Ok(())
    }
}

impl S3Client {
    pub async fn put(&mut self, object: TestObject) -> Result<()> {
        let frames = object.pieces().map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
        let path = format!("{BUCKET_PATH}/{}", object.number);
        let length = ("content-length", object.size.to_string());
        let body = StreamBody::new(stream::iter(frames)).boxed();
        self.send(Method::PUT, &path, Some(length), body).await?.collect().await?;
        Ok(())
    }

    /// Reads an object or a range of it, and compares every byte. Returns the time until the first one.
    pub async fn get(&mut self, object: TestObject, range: Option<Range<u64>>) -> Result<Duration> {
        let path = format!("{BUCKET_PATH}/{}", object.number);
        let started = Instant::now();
        let header = range.as_ref().map(|range| ("range", format!("bytes={}-{}", range.start, range.end - 1)));
        let mut body = self.send(Method::GET, &path, header, Empty::new().boxed()).await?;
        let mut remaining = range.unwrap_or(0..object.size);
        let mut first_byte_time = None;
        while let Some(frame) = body.frame().await {
            let Ok(bytes) = frame?.into_data() else { continue };
            first_byte_time = first_byte_time.or_else(|| Some(started.elapsed()));
            ensure!(object.matches_at(remaining.start, &bytes), "GET {path}: wrong bytes after {}", remaining.start);
            remaining.start += bytes.len() as u64;
        }
        first_byte_time
            .filter(|_| remaining.start == remaining.end)
            .with_context(|| format!("GET {path}: body ends at {}", remaining.start))
    }

    /// Sends a request that must succeed, with one more header that is not signed.
    async fn send(
        &mut self,
        method: Method,
        path: &str,
        extra_header: Option<(&str, String)>,
        body: RequestBody,
    ) -> Result<Incoming> {
        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        let mut request = Request::builder().method(&method).uri(path).header("host", &self.host);
        request = request.header("authorization", self.authorization(&method, path, &time));
        request = request.header("x-amz-content-sha256", UNSIGNED_PAYLOAD).header("x-amz-date", time);
        if let Some((name, value)) = extra_header {
            request = request.header(name, value);
        }
        let request = request.body(body)?;
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        if !head.status.is_success() {
            let document = body.collect().await?.to_bytes();
            bail!("{method} {path}: {} {}", head.status, String::from_utf8_lossy(&document));
        }
        Ok(body)
    }

    fn authorization(&self, method: &Method, path: &str, time: &str) -> String {
        let hmac = |key: Vec<u8>, message: &str| MacKey::from_bytes(&key).sign(message.as_bytes()).as_bytes().to_vec();
        let headers = format!("host:{}\nx-amz-content-sha256:{UNSIGNED_PAYLOAD}\nx-amz-date:{time}\n", self.host);
        let request_hash = hex::encode(sha256(
            format!("{method}\n{path}\n\n{headers}\n{SIGNED_HEADERS}\n{UNSIGNED_PAYLOAD}").as_bytes(),
        ));
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], self.key.region);
        let key = scope.split('/').fold(format!("AWS4{}", self.key.secret_access_key).into_bytes(), hmac);
        let signature = hex::encode(hmac(key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request_hash}")));
        let id = &self.key.access_key_id;
        format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}")
    }
}
