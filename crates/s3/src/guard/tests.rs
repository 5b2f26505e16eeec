//! Tests the guard around the real `s3s`, with a fake node and handlers that only record their calls.

use super::hosts::AddressingStyle;
use super::limited_body::{CHUNK_BYTES_MAX, DOCUMENT_BYTES_MAX};
use super::{GuardHost, PresignedLink, RequestGuard, S3RequestContext, UploadBody};
use crate::options::S3Options;
use crate::time;
use api::ApiResult;
use api::types::Caller;
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Extensions, Request};
use http_body_util::BodyExt as _;
use model::TenantId;
use parking_lot::Mutex;
use s3s::crypto::{Checksum as _, Md5, Sha256};
use s3s::dto::{self, TimestampFormat};
use s3s::{S3, S3Request, S3Response, S3Result};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Semaphore;
use tokio::time::Instant;

const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNKED_HELLO: &str = "5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n";

/// The refusals that were audited, and the operations that took effect.
#[derive(Clone, Default)]
struct FakeNode(Arc<Mutex<Vec<String>>>);

struct Fixture {
    guard: Arc<RequestGuard>,
    node: FakeNode,
}

#[async_trait::async_trait]
impl GuardHost for FakeNode {
    fn wall_ms(&self) -> u64 {
        now_ms()
    }
    fn request_id(&self) -> u128 {
        7
    }
    fn has_bucket(&self, _: TenantId, _: &str) -> bool {
        false
    }
    fn has_legacy_defaults(&self) -> bool {
        true
    }
    fn secret(&self, access_key: &str) -> ApiResult<Option<String>> {
        Ok((access_key == "KEY").then(|| "secret".into()))
    }
    async fn authenticate(&self, _: Caller, _: bool, _: &mut Extensions) -> ApiResult<TenantId> {
        Ok(TenantId::new(1))
    }
    async fn audit_refusal(&self, _: Caller, reason: &'static str) -> ApiResult<()> {
        self.0.lock().push(reason.into());
        Ok(())
    }
    fn record_request(&self, _: &'static str, _: &str, _: u16, _: Duration) {}
    fn count_transfer(&self, _: TenantId, _: u64) {}
}

#[async_trait::async_trait]
impl S3 for FakeNode {
    async fn put_object(
        &self,
        mut request: S3Request<dto::PutObjectInput>,
    ) -> S3Result<S3Response<dto::PutObjectOutput>> {
        let body = request.input.body.take();
        let mut payload = UploadBody::new(&request, body, None)?;
        let mut md5 = Md5::new();
        while let Some(bytes) = payload.read().await? {
            md5.update(&bytes);
        }
        payload.verify(md5.finalize())?;
        let via = if request.extensions.get::<PresignedLink>().is_some() { "link" } else { "put" };
        let subject = request.input.metadata.unwrap_or_default().remove("subject").unwrap_or_default();
        self.0.lock().push(format!("{via}{subject}"));
        Ok(S3Response::new(Default::default()))
    }

    async fn copy_object(
        &self,
        request: S3Request<dto::CopyObjectInput>,
    ) -> S3Result<S3Response<dto::CopyObjectOutput>> {
        S3RequestContext::from_extensions(&request.extensions).allow_keep_alive();
        tokio::time::sleep(Duration::from_secs(95)).await;
        self.0.lock().push("copy".into());
        Err(s3s::S3ErrorCode::SlowDown.into())
    }
}

impl Fixture {
    fn new() -> Self {
        Self::with_budget(super::BUFFERED_BYTES_MAX)
    }

    fn with_budget(bytes: usize) -> Self {
        let node = FakeNode::default();
        let names = vec!["PutObject", "CopyObject", "DeleteObjects", "PutBucketLifecycleConfiguration"];
        let guard = RequestGuard::new(
            Arc::new(node.clone()),
            node.clone(),
            names,
            S3Options { stall_timeout: STALL_TIMEOUT, ..S3Options::default() },
        );
        Self { guard: Arc::new(RequestGuard { memory_budget: Arc::new(Semaphore::new(bytes)), ..guard }), node }
    }

    /// Returns the status and the body of the response.
    async fn send(&self, mut request: Request<Body>) -> (u16, String) {
        request.extensions_mut().insert(api::ClientAddress([192, 0, 2, 1].into()));
        let (head, body) = Arc::clone(&self.guard).handle(request).await.into_parts();
        assert_eq!(head.headers["content-security-policy"], "sandbox");
        assert_eq!(head.headers["x-content-type-options"], "nosniff");
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap())
    }

    /// Expects an error with this code, and returns its document.
    async fn expect_error(&self, request: Request<Body>, code: &str) -> String {
        let (status, document) = self.send(request).await;
        assert!(status >= 400 && document.contains(&format!("<Code>{code}</Code>")), "{code}: {status} {document}");
        assert!(document.contains(&format!("<RequestId>{:032x}</RequestId>", 7)), "{document}");
        document
    }

    fn events(&self) -> Vec<String> {
        self.node.0.lock().clone()
    }
}

#[expect(clippy::disallowed_methods, reason = "s3s compares signatures with the system's clock")]
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn amz_date(age_seconds: i64) -> String {
    let at_ms = now_ms().saturating_add_signed(-age_seconds * 1_000);
    let text = time::format_timestamp(&time::timestamp(at_ms), TimestampFormat::DateTime);
    format!("{}Z", text[..19].replace(['-', ':'], ""))
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    let padded = |pad: u8| (0..64).map(|index| key.get(index).unwrap_or(&0) ^ pad).collect::<Vec<u8>>();
    let inner = Sha256::checksum(&[padded(0x36), text.to_vec()].concat());
    Sha256::checksum(&[padded(0x5c), inner.to_vec()].concat()).to_vec()
}

fn scope(date: &str) -> String {
    format!("{}/anywhere/s3/aws4_request", &date[..8])
}

fn sign(date: &str, canonical: &str) -> String {
    let key = scope(date).split('/').fold(b"AWS4secret".to_vec(), |key, part| hmac(&key, part.as_bytes()));
    let hash = hex::encode(Sha256::checksum(canonical.as_bytes()));
    hex::encode(hmac(&key, format!("AWS4-HMAC-SHA256\n{date}\n{}\n{hash}", scope(date)).as_bytes()))
}

/// Returns a request that is signed in its headers. `line` is a method and a target with at most one parameter.
fn signed_request(line: &str, hash: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Request<Body> {
    let date = amz_date(0);
    let (method, target) = line.split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut all_headers = vec![("host", "s3.test"), ("x-amz-content-sha256", hash), ("x-amz-date", date.as_str())];
    all_headers.extend_from_slice(headers);
    all_headers.sort_by_key(|(name, _)| *name);
    let groups = || all_headers.chunk_by(|left, right| left.0 == right.0);
    let names = groups().map(|group| group[0].0).collect::<Vec<_>>().join(";");
    let values = |group: &[(&str, &str)]| group.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(",");
    let lines = groups().map(|group| format!("{}:{}\n", group[0].0, values(group))).collect::<Vec<_>>().concat();
    let signature = sign(&date, &format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{hash}"));
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential=KEY/{}, SignedHeaders={names}, Signature={signature}", scope(&date));
    let request = Request::builder().method(method).uri(target).header("authorization", authorization);
    all_headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(body.into()).unwrap()
}

fn put_request(headers: &[(&str, &str)]) -> Request<Body> {
    with_header(signed_request("PUT /calls/one", "UNSIGNED-PAYLOAD", headers, "hello"), "content-length", "5")
}

/// Returns an upload as boto3 sends it.
fn chunked_request(size: usize, body: impl Into<Body>) -> Request<Body> {
    let size = size.to_string();
    let headers = [("x-amz-decoded-content-length", size.as_str()), ("x-amz-trailer", "x-amz-checksum-crc32")];
    signed_request("PUT /calls/one", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", &headers, body)
}

/// Returns an upload by a link that declares to be valid for a week.
fn presigned_request(age_seconds: i64, extra_query: &str) -> Request<Body> {
    let date = amz_date(age_seconds);
    let query = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=KEY%2F{}&X-Amz-Date={date}&X-Amz-Expires=604800&\
         X-Amz-SignedHeaders=host{extra_query}",
        scope(&date).replace('/', "%2F")
    );
    let signature = sign(&date, &format!("PUT\n/calls/one\n{query}\nhost:s3.test\n\nhost\nUNSIGNED-PAYLOAD"));
    let request = Request::put(format!("/calls/one?{query}&X-Amz-Signature={signature}"));
    request.header("host", "s3.test").header("content-length", "5").body("hello".into()).unwrap()
}

fn with_header(mut request: Request<Body>, name: &'static str, value: &str) -> Request<Body> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

/// Returns a body that sends `start` and then bytes without end.
fn endless_body(start: &'static str) -> Body {
    let pieces = stream::iter([Bytes::from(start)]).chain(stream::repeat(Bytes::from(vec![0; 64 << 10])));
    Body::from_stream(pieces.map(io::Result::Ok))
}

/// Returns a body that sends `start` and then nothing.
fn stalled_body(start: &'static str) -> Body {
    Body::from_stream(stream::iter([io::Result::Ok(start)]).chain(stream::pending()))
}

#[tokio::test]
async fn s3_upload_with_unsigned_copy_source_header_is_denied() {
    let fixture = Fixture::new();
    for request in [presigned_request(0, ""), put_request(&[])] {
        fixture.expect_error(with_header(request, "x-amz-copy-source", "/calls/secret"), "AccessDenied").await;
    }
    assert!(fixture.events().is_empty());
}

#[tokio::test]
async fn presigned_link_is_rejected_when_expired_or_postdated() {
    let fixture = Fixture::new();
    assert_eq!(fixture.send(presigned_request(14 * 60, "&x-amz-meta-subject=7")).await.0, 200);
    assert!(fixture.expect_error(presigned_request(16 * 60, ""), "AccessDenied").await.contains("15 minutes"));
    fixture.expect_error(presigned_request(-5 * 60, ""), "RequestTimeTooSkewed").await;
    assert_eq!(fixture.events(), ["link7"]);
}

#[tokio::test(start_paused = true)]
async fn presigned_link_with_copy_source_is_handled_as_copy() {
    let fixture = Fixture::new();
    fixture.send(presigned_request(0, "&x-amz-copy-source=calls%2Ftwo").map(|_| Body::empty())).await;
    assert_eq!(fixture.events(), ["copy"]);
}

#[tokio::test(start_paused = true)]
async fn sigv2_and_unsigned_requests_are_rejected_without_reading_body() {
    let fixture = Fixture::new();
    let unsigned = |method: &str, uri: &str| Request::builder().method(method).uri(uri).body(stalled_body("")).unwrap();
    let old_link = unsigned("PUT", "/calls/one?AWSAccessKeyId=KEY&Expires=9999999999&Signature=x");
    assert!(fixture.expect_error(old_link, "InvalidRequest").await.contains("s3v4"));
    fixture
        .expect_error(with_header(unsigned("PUT", "/calls/one"), "authorization", "AWS KEY:x"), "InvalidRequest")
        .await;

    fixture.expect_error(unsigned("PUT", "/calls/one"), "AccessDenied").await;
}

#[tokio::test]
async fn wrong_s3_signatures_and_unknown_access_keys_are_audited() {
    let fixture = Fixture::new();
    fixture.expect_error(with_header(presigned_request(0, ""), "host", "other.test"), "SignatureDoesNotMatch").await;
    let request = put_request(&[]);
    let authorization = request.headers()["authorization"].to_str().unwrap().replace("=KEY/", "=OTHER/");
    fixture.expect_error(with_header(request, "authorization", &authorization), "InvalidAccessKeyId").await;
    assert_eq!(fixture.events(), ["signature-mismatch", "access-key-unknown"]);
}

#[tokio::test]
async fn s3_body_must_match_declared_size_and_checksums() {
    let fixture = Fixture::new();
    let other_hash = "0".repeat(64);
    let other_md5 = [("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")];
    let truncated = Body::from_stream(stream::iter([Ok("5\r\nhel"), Err(io::Error::other("reset"))]));
    let cases = [
        (chunked_request(4, CHUNKED_HELLO), "IncompleteBody"),
        (chunked_request(6, CHUNKED_HELLO), "IncompleteBody"),
        (chunked_request(5, truncated), "IncompleteBody"),
        (chunked_request(5, CHUNKED_HELLO.replace("hello", "jello")), "BadDigest"),
        (chunked_request(5, "5\r\nhello\r\n0\r\n\r\n"), "MalformedTrailerError"),
        (chunked_request(5, "5\r\nhello\r\n"), "MalformedTrailerError"),
        (put_request(&other_md5), "BadDigest"),
        (put_request(&[("content-md5", "short")]), "InvalidDigest"),
        (put_request(&[("x-amz-checksum-sha1", "AAAA")]), "BadDigest"),
        (put_request(&[("x-amz-decoded-content-length", "5")]), "InvalidRequest"),
        (put_request(&[("x-amz-meta-subject", "=?=")]), "InvalidArgument"),
        (signed_request("PUT /calls/one", &other_hash, &[], "hello"), "XAmzContentSHA256Mismatch"),
        (signed_request("PUT /calls/one", &other_hash, &[], ""), "XAmzContentSHA256Mismatch"),
        (signed_request("POST /calls?delete=", &other_hash, &[], "<Delete/>"), "XAmzContentSHA256Mismatch"),
        (signed_request("POST /calls?delete=", "UNSIGNED-PAYLOAD", &other_md5, "<Delete/>"), "BadDigest"),
    ];
    for (request, code) in cases {
        fixture.expect_error(request, code).await;
    }
    assert_eq!(fixture.send(chunked_request(5, CHUNKED_HELLO)).await.0, 200);
    assert_eq!(fixture.send(put_request(&[("content-md5", "XUFAKrxLKna5cZ2REBfFkg==")])).await.0, 200);
    assert_eq!(fixture.events(), ["put", "put"]);
}

#[tokio::test]
async fn s3_body_buffering_is_limited_per_request_and_node() {
    let fixture = Fixture::new();
    let huge_signed_chunk = || {
        let line = format!("ffffffff;chunk-signature={}\r\n", "0".repeat(64)).leak();
        signed_request(
            "PUT /calls/one",
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
            &[("x-amz-decoded-content-length", "99999999")],
            endless_body(line),
        )
    };
    fixture.expect_error(huge_signed_chunk(), "EntityTooLarge").await;
    let size = (2 * DOCUMENT_BYTES_MAX).to_string();
    let document = signed_request(
        "POST /calls?delete=",
        "UNSIGNED-PAYLOAD",
        &[("content-length", size.as_str())],
        endless_body("<"),
    );
    fixture.expect_error(document, "MaxMessageLengthExceeded").await;

    let small = Fixture::with_budget(1 << 20);
    // An unsigned chunk is not buffered: only its excess stops this one.
    small.expect_error(chunked_request(2 * CHUNK_BYTES_MAX, endless_body("ffffffff\r\n")), "IncompleteBody").await;
    small.expect_error(huge_signed_chunk(), "SlowDown").await;
    assert_eq!(small.guard.memory_budget.available_permits(), 1 << 20);
    // Small chunks pass in any number: only the missing trailer stops this body of four times the budget.
    let chunk = Bytes::from(format!("10000\r\n{}\r\n", "0".repeat(64 << 10)));
    let chunks = Body::from_stream(stream::repeat(chunk).take(64).map(io::Result::Ok));
    small.expect_error(chunked_request(4 << 20, chunks), "MalformedTrailerError").await;
}

#[tokio::test(start_paused = true)]
async fn stalled_s3_upload_times_out_but_slow_upload_succeeds() {
    let fixture = Fixture::new();
    let started = Instant::now();
    fixture.expect_error(chunked_request(5, stalled_body("5\r\nhel")), "RequestTimeout").await;
    assert_eq!(started.elapsed().as_secs(), STALL_TIMEOUT.as_secs());
    let slow = stream::iter(CHUNKED_HELLO.bytes()).then(|byte| async move {
        tokio::time::sleep(STALL_TIMEOUT / 2).await;
        io::Result::Ok(vec![byte])
    });
    assert_eq!(fixture.send(chunked_request(5, Body::from_stream(slow))).await.0, 200);
}

#[tokio::test]
async fn unsupported_s3_headers_and_operations_return_not_implemented() {
    let fixture = Fixture::new();
    let harmless =
        [("x-amz-acl", "private"), ("x-amz-server-side-encryption", "AES256"), ("x-amz-storage-class", "STANDARD")];
    assert_eq!(fixture.send(put_request(&harmless)).await.0, 200);
    for header in [("x-amz-acl", "public-read"), ("x-amz-checksum-sha512", "AAAA")] {
        fixture.expect_error(put_request(&[header]), "NotImplemented").await;
    }
    let conditional = signed_request("POST /calls?delete=", "UNSIGNED-PAYLOAD", &[("if-match", "*")], "");
    assert!(fixture.expect_error(conditional, "NotImplemented").await.contains("no conditions"));
    let cors = signed_request("DELETE /calls?cors=", "UNSIGNED-PAYLOAD", &[], "");
    assert!(fixture.expect_error(cors, "NotImplemented").await.contains("api.origins"));
    fixture
        .expect_error(signed_request("PUT /calls/one?renameObject=", "UNSIGNED-PAYLOAD", &[], ""), "NotImplemented")
        .await;
    assert_eq!(fixture.events(), ["put"]);
}

#[tokio::test]
async fn s3_upload_of_partial_byte_range_is_rejected() {
    let fixture = Fixture::new();
    for range in ["bytes 5-9/10", "bytes 0-4/10", "bytes 0-9/10", "bytes 0-4/*"] {
        fixture.expect_error(with_header(presigned_request(0, ""), "content-range", range), "NotImplemented").await;
    }
    let mut without_length = presigned_request(0, "").map(|_| Body::empty());
    without_length.headers_mut().remove("content-length");
    fixture.expect_error(without_length, "MissingContentLength").await;
    let source = ("x-amz-copy-source", "/calls/two");
    fixture.expect_error(put_request(&[source, ("x-amz-copy-source-range", "bytes=0-1")]), "NotImplemented").await;
    fixture.expect_error(put_request(&[source]), "InvalidRequest").await;
    assert!(fixture.events().is_empty());
    assert_eq!(fixture.send(put_request(&[("content-range", "bytes 0-4/5")])).await.0, 200);
    assert_eq!(
        fixture.send(signed_request("PUT /calls/one", &hex::encode(Sha256::checksum(b"")), &[], "")).await.0,
        200
    );
}

#[tokio::test]
async fn s3_header_checks_also_cover_duplicates_and_query_parameters() {
    let fixture = Fixture::new();
    for (name, value) in [("if-unmodified-since", "0"), ("x-amz-acl", "public-read"), ("x-amz-of-next-year", "1")] {
        for request in [
            put_request(&[(name, value)]),
            put_request(&[(name, ""), (name, value)]),
            presigned_request(0, &format!("&{name}={value}")),
        ] {
            assert!(fixture.expect_error(request, "NotImplemented").await.contains(name));
        }
    }
    fixture.expect_error(put_request(&[("x-amz-tagging", "a=1"), ("x-amz-tagging", "b=2")]), "InvalidArgument").await;
    fixture.expect_error(presigned_request(0, "&x-amz-tagging=a&x-amz-tagging=b"), "InvalidArgument").await;
    fixture.expect_error(presigned_request(0, "&version_id=7"), "NotImplemented").await;
    let empty_sha1 = "&x-amz-checksum-sha1=2jmj7l5rSw0yVb%2FvlWAYkK%2FYBwk%3D";
    for extra_query in ["&content-md5=AAAAAAAAAAAAAAAAAAAAAA%3D%3D", "&x-amz-checksum-crc32=AAAAAQ%3D%3D", empty_sha1] {
        fixture.expect_error(presigned_request(0, extra_query), "BadDigest").await;
    }
    fixture
        .expect_error(
            presigned_request(0, &format!("&x-amz-content-sha256={}", "0".repeat(64))),
            "XAmzContentSHA256Mismatch",
        )
        .await;
    for request in [
        put_request(&[("x-amz-meta-subject", "7"), ("x-amz-meta-subject", "8")]),
        put_request(&[("content-encoding", "gzip"), ("content-encoding", "aws-chunked"), ("expires", "0")]),
        put_request(&[("via", "a"), ("via", "b"), ("sec-fetch-mode", "cors"), ("x-amzn-trace-id", "1")]),
        presigned_request(0, "&upload_id=7&x-amz-checksum-crc32=AAAAAA%3D%3D&x-id=PutObject"),
        presigned_request(0, &format!("{empty_sha1}&x-amz-sdk-checksum-algorithm=SHA1")),
    ] {
        assert_eq!(fixture.send(request).await, (200, String::new()));
    }
    assert_eq!(fixture.events(), ["put7,8", "put", "put", "link", "link"]);
}

#[tokio::test]
async fn lifecycle_xml_that_parser_would_misread_is_rejected() {
    let fixture = Fixture::new();
    for (rules, code) in [
        ("<Rules><Status>Enabled</Status></Rules>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Filter>tmp/</Filter></Rule>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Prefix><![CDATA[tmp/]]></Prefix></Rule>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Expiration><Days>1,000</Days></Expiration></Rule>", "InvalidArgument"),
    ] {
        let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let size = document.len().to_string();
        let request =
            signed_request("PUT /calls?lifecycle=", "UNSIGNED-PAYLOAD", &[("content-length", &size)], document);
        fixture.expect_error(request, code).await;
    }
}

#[test]
fn s3_xml_validation_never_panics_on_corrupt_input() {
    let operation = super::OperationRules::new("DeleteObjects");
    let document = b"<D> <Object><Key>&lt;a</Key></Object></D>";
    assert!(operation.check_document(document).is_ok());
    for index in 0..document.len() {
        for byte in b"<>/&!?;\xff" {
            let changed = [&document[..index], &[*byte], &document[index + 1..]].concat();
            let _ = [&changed[..], &changed[..=index]].map(|bytes| operation.check_document(bytes));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_s3_copy_sends_keep_alive_whitespace_before_result() {
    let copy = signed_request("PUT /calls/two", "UNSIGNED-PAYLOAD", &[("x-amz-copy-source", "/calls/one")], "");
    let (status, document) = Fixture::new().send(copy).await;
    let (declaration, rest) = document.split_once("?>").unwrap();
    assert_eq!((status, &declaration[..5]), (200, "<?xml"));
    assert!(rest.starts_with("        <Error><Code>SlowDown</Code>"), "{document}");
}

#[test]
fn upgraded_cluster_keeps_legacy_s3_defaults_until_configured() {
    let mut authenticator = Fixture::new().guard.authenticator.clone();
    authenticator.options.domains = vec!["a.test".into()];
    assert_eq!(
        (authenticator.link_minutes(), authenticator.addressing_style("calls.a.test")),
        (15, AddressingStyle::Path)
    );
    authenticator.options.link_minutes = Some(60);
    authenticator.options.has_all_domains = true;
    assert_eq!(
        (authenticator.link_minutes(), authenticator.addressing_style("calls.a.test")),
        (60, AddressingStyle::VirtualHosted("calls".into()))
    );
}
