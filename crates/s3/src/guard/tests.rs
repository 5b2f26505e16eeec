//! Tests the guard around the real `s3s`, with a fake node and handlers that only record their calls.

use super::hosts::Style;
use super::intake::{CHUNK_BYTES_MAX, DOCUMENT_BYTES_MAX};
use super::{Exchange, Guard, Host, Link, Payload};
use crate::options::Options;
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

const STALL: Duration = Duration::from_secs(30);
const HELLO: &str = "5\r\nhello\r\n0\r\nx-amz-checksum-crc32:NhCmhg==\r\n\r\n";

/// The refusals that were audited, and the operations that took effect.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

struct Bench {
    guard: Arc<Guard>,
    notes: Notes,
}

#[async_trait::async_trait]
impl Host for Notes {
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
    async fn refuse(&self, _: Caller, reason: &'static str) -> ApiResult<()> {
        self.0.lock().push(reason.into());
        Ok(())
    }
    fn observe(&self, _: &'static str, _: &str, _: u16, _: Duration) {}
    fn transferred(&self, _: TenantId, _: u64) {}
}

#[async_trait::async_trait]
impl S3 for Notes {
    async fn put_object(
        &self,
        mut request: S3Request<dto::PutObjectInput>,
    ) -> S3Result<S3Response<dto::PutObjectOutput>> {
        let body = request.input.body.take();
        let mut payload = Payload::new(&request, body, None)?;
        let mut md5 = Md5::new();
        while let Some(bytes) = payload.read().await? {
            md5.update(&bytes);
        }
        payload.verify(md5.finalize())?;
        let via = if request.extensions.get::<Link>().is_some() { "link" } else { "put" };
        let subject = request.input.metadata.unwrap_or_default().remove("subject").unwrap_or_default();
        self.0.lock().push(format!("{via}{subject}"));
        Ok(S3Response::new(Default::default()))
    }

    async fn copy_object(
        &self,
        request: S3Request<dto::CopyObjectInput>,
    ) -> S3Result<S3Response<dto::CopyObjectOutput>> {
        Exchange::of(&request.extensions).allow_keep_alive();
        tokio::time::sleep(Duration::from_secs(95)).await;
        self.0.lock().push("copy".into());
        Err(s3s::S3ErrorCode::SlowDown.into())
    }
}

impl Bench {
    fn new() -> Self {
        Self::with_budget(super::BUFFERED_BYTES_MAX)
    }

    fn with_budget(bytes: usize) -> Self {
        let notes = Notes::default();
        let names = vec!["PutObject", "CopyObject", "DeleteObjects", "PutBucketLifecycleConfiguration"];
        let guard =
            Guard::new(Arc::new(notes.clone()), notes.clone(), names, Options { stall: STALL, ..Options::default() });
        Self { guard: Arc::new(Guard { budget: Arc::new(Semaphore::new(bytes)), ..guard }), notes }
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
    async fn refuses(&self, request: Request<Body>, code: &str) -> String {
        let (status, document) = self.send(request).await;
        assert!(status >= 400 && document.contains(&format!("<Code>{code}</Code>")), "{code}: {status} {document}");
        assert!(document.contains(&format!("<RequestId>{:032x}</RequestId>", 7)), "{document}");
        document
    }

    fn notes(&self) -> Vec<String> {
        self.notes.0.lock().clone()
    }
}

#[expect(clippy::disallowed_methods, reason = "s3s compares signatures with the system's clock")]
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn amz_date(age_seconds: i64) -> String {
    let at_ms = now_ms().saturating_add_signed(-age_seconds * 1_000);
    let text = time::text(&time::timestamp(at_ms), TimestampFormat::DateTime);
    format!("{}Z", text[..19].replace(['-', ':'], ""))
}

fn hmac(key: &[u8], text: &[u8]) -> Vec<u8> {
    let padded = |pad: u8| (0..64).map(|at| key.get(at).unwrap_or(&0) ^ pad).collect::<Vec<u8>>();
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
fn signed(line: &str, hash: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Request<Body> {
    let date = amz_date(0);
    let (method, target) = line.split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut all = vec![("host", "s3.test"), ("x-amz-content-sha256", hash), ("x-amz-date", date.as_str())];
    all.extend_from_slice(headers);
    all.sort_by_key(|(name, _)| *name);
    let groups = || all.chunk_by(|one, other| one.0 == other.0);
    let names = groups().map(|group| group[0].0).collect::<Vec<_>>().join(";");
    let values = |group: &[(&str, &str)]| group.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(",");
    let lines = groups().map(|group| format!("{}:{}\n", group[0].0, values(group))).collect::<Vec<_>>().concat();
    let signature = sign(&date, &format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{hash}"));
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential=KEY/{}, SignedHeaders={names}, Signature={signature}", scope(&date));
    let request = Request::builder().method(method).uri(target).header("authorization", authorization);
    all.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(body.into()).unwrap()
}

fn put(headers: &[(&str, &str)]) -> Request<Body> {
    with_header(signed("PUT /calls/one", "UNSIGNED-PAYLOAD", headers, "hello"), "content-length", "5")
}

/// Returns an upload as boto3 sends it.
fn chunked(size: usize, body: impl Into<Body>) -> Request<Body> {
    let size = size.to_string();
    let headers = [("x-amz-decoded-content-length", size.as_str()), ("x-amz-trailer", "x-amz-checksum-crc32")];
    signed("PUT /calls/one", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", &headers, body)
}

/// Returns an upload by a link that declares to be valid for a week.
fn link(age_seconds: i64, more: &str) -> Request<Body> {
    let date = amz_date(age_seconds);
    let query = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=KEY%2F{}&X-Amz-Date={date}&X-Amz-Expires=604800&\
         X-Amz-SignedHeaders=host{more}",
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
fn endless(start: &'static str) -> Body {
    let pieces = stream::iter([Bytes::from(start)]).chain(stream::repeat(Bytes::from(vec![0; 64 << 10])));
    Body::from_stream(pieces.map(io::Result::Ok))
}

/// Returns a body that sends `start` and then nothing.
fn stalled(start: &'static str) -> Body {
    Body::from_stream(stream::iter([io::Result::Ok(start)]).chain(stream::pending()))
}

#[tokio::test]
async fn an_unsigned_header_cannot_turn_an_upload_into_a_copy() {
    let bench = Bench::new();
    for request in [link(0, ""), put(&[])] {
        bench.refuses(with_header(request, "x-amz-copy-source", "/calls/secret"), "AccessDenied").await;
    }
    assert!(bench.notes().is_empty());
}

#[tokio::test]
async fn a_link_is_honoured_for_the_configured_time_whatever_it_declares() {
    let bench = Bench::new();
    assert_eq!(bench.send(link(14 * 60, "&x-amz-meta-subject=7")).await.0, 200);
    assert!(bench.refuses(link(16 * 60, ""), "AccessDenied").await.contains("15 minutes"));
    bench.refuses(link(-5 * 60, ""), "RequestTimeTooSkewed").await;
    assert_eq!(bench.notes(), ["link7"]);
}

#[tokio::test(start_paused = true)]
async fn a_link_for_a_copy_does_not_store_an_empty_upload() {
    let bench = Bench::new();
    bench.send(link(0, "&x-amz-copy-source=calls%2Ftwo").map(|_| Body::empty())).await;
    assert_eq!(bench.notes(), ["copy"]);
}

#[tokio::test(start_paused = true)]
async fn old_signatures_and_strangers_are_refused_before_their_bodies() {
    let bench = Bench::new();
    let unsigned = |method: &str, uri: &str| Request::builder().method(method).uri(uri).body(stalled("")).unwrap();
    let old_link = unsigned("PUT", "/calls/one?AWSAccessKeyId=KEY&Expires=9999999999&Signature=x");
    assert!(bench.refuses(old_link, "InvalidRequest").await.contains("s3v4"));
    bench.refuses(with_header(unsigned("PUT", "/calls/one"), "authorization", "AWS KEY:x"), "InvalidRequest").await;

    bench.refuses(unsigned("PUT", "/calls/one"), "AccessDenied").await;
}

#[tokio::test]
async fn wrong_signatures_and_unknown_keys_are_audited() {
    let bench = Bench::new();
    bench.refuses(with_header(link(0, ""), "host", "other.test"), "SignatureDoesNotMatch").await;
    let request = put(&[]);
    let authorization = request.headers()["authorization"].to_str().unwrap().replace("=KEY/", "=OTHER/");
    bench.refuses(with_header(request, "authorization", &authorization), "InvalidAccessKeyId").await;
    assert_eq!(bench.notes(), ["signature-mismatch", "access-key-unknown"]);
}

#[tokio::test]
async fn only_a_body_that_is_as_declared_is_committed() {
    let bench = Bench::new();
    let other_hash = "0".repeat(64);
    let other_md5 = [("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==")];
    let cut = Body::from_stream(stream::iter([Ok("5\r\nhel"), Err(io::Error::other("reset"))]));
    let cases = [
        (chunked(4, HELLO), "IncompleteBody"),
        (chunked(6, HELLO), "IncompleteBody"),
        (chunked(5, cut), "IncompleteBody"),
        (chunked(5, HELLO.replace("hello", "jello")), "BadDigest"),
        (chunked(5, "5\r\nhello\r\n0\r\n\r\n"), "MalformedTrailerError"),
        (chunked(5, "5\r\nhello\r\n"), "MalformedTrailerError"),
        (put(&other_md5), "BadDigest"),
        (put(&[("content-md5", "short")]), "InvalidDigest"),
        (put(&[("x-amz-checksum-sha1", "AAAA")]), "BadDigest"),
        (put(&[("x-amz-decoded-content-length", "5")]), "InvalidRequest"),
        (put(&[("x-amz-meta-subject", "=?=")]), "InvalidArgument"),
        (signed("PUT /calls/one", &other_hash, &[], "hello"), "XAmzContentSHA256Mismatch"),
        (signed("PUT /calls/one", &other_hash, &[], ""), "XAmzContentSHA256Mismatch"),
        (signed("POST /calls?delete=", &other_hash, &[], "<Delete/>"), "XAmzContentSHA256Mismatch"),
        (signed("POST /calls?delete=", "UNSIGNED-PAYLOAD", &other_md5, "<Delete/>"), "BadDigest"),
    ];
    for (request, code) in cases {
        bench.refuses(request, code).await;
    }
    assert_eq!(bench.send(chunked(5, HELLO)).await.0, 200);
    assert_eq!(bench.send(put(&[("content-md5", "XUFAKrxLKna5cZ2REBfFkg==")])).await.0, 200);
    assert_eq!(bench.notes(), ["put", "put"]);
}

#[tokio::test]
async fn chunks_and_documents_are_bounded_each_and_together() {
    let bench = Bench::new();
    let one_signed = || {
        let line = format!("ffffffff;chunk-signature={}\r\n", "0".repeat(64)).leak();
        signed(
            "PUT /calls/one",
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
            &[("x-amz-decoded-content-length", "99999999")],
            endless(line),
        )
    };
    bench.refuses(one_signed(), "EntityTooLarge").await;
    let size = (2 * DOCUMENT_BYTES_MAX).to_string();
    let document =
        signed("POST /calls?delete=", "UNSIGNED-PAYLOAD", &[("content-length", size.as_str())], endless("<"));
    bench.refuses(document, "MaxMessageLengthExceeded").await;

    let small = Bench::with_budget(1 << 20);
    // An unsigned chunk is not buffered: only its excess stops this one.
    small.refuses(chunked(2 * CHUNK_BYTES_MAX, endless("ffffffff\r\n")), "IncompleteBody").await;
    small.refuses(one_signed(), "SlowDown").await;
    assert_eq!(small.guard.budget.available_permits(), 1 << 20);
    // Small chunks pass in any number: only the missing trailer stops this body of four times the budget.
    let chunk = Bytes::from(format!("10000\r\n{}\r\n", "0".repeat(64 << 10)));
    let chunks = Body::from_stream(stream::repeat(chunk).take(64).map(io::Result::Ok));
    small.refuses(chunked(4 << 20, chunks), "MalformedTrailerError").await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_ends_and_a_slow_one_does_not() {
    let bench = Bench::new();
    let started = Instant::now();
    bench.refuses(chunked(5, stalled("5\r\nhel")), "RequestTimeout").await;
    assert_eq!(started.elapsed().as_secs(), STALL.as_secs());
    let slow = stream::iter(HELLO.bytes()).then(|byte| async move {
        tokio::time::sleep(STALL / 2).await;
        io::Result::Ok(vec![byte])
    });
    assert_eq!(bench.send(chunked(5, Body::from_stream(slow))).await.0, 200);
}

#[tokio::test]
async fn settings_that_would_be_ignored_are_refused() {
    let bench = Bench::new();
    let harmless =
        [("x-amz-acl", "private"), ("x-amz-server-side-encryption", "AES256"), ("x-amz-storage-class", "STANDARD")];
    assert_eq!(bench.send(put(&harmless)).await.0, 200);
    for header in [("x-amz-acl", "public-read"), ("x-amz-checksum-sha512", "AAAA")] {
        bench.refuses(put(&[header]), "NotImplemented").await;
    }
    let conditional = signed("POST /calls?delete=", "UNSIGNED-PAYLOAD", &[("if-match", "*")], "");
    assert!(bench.refuses(conditional, "NotImplemented").await.contains("no conditions"));
    let cors = signed("DELETE /calls?cors=", "UNSIGNED-PAYLOAD", &[], "");
    assert!(bench.refuses(cors, "NotImplemented").await.contains("api.origins"));
    bench.refuses(signed("PUT /calls/one?renameObject=", "UNSIGNED-PAYLOAD", &[], ""), "NotImplemented").await;
    assert_eq!(bench.notes(), ["put"]);
}

#[tokio::test]
async fn an_upload_that_may_be_a_piece_is_refused() {
    let bench = Bench::new();
    for range in ["bytes 5-9/10", "bytes 0-4/10", "bytes 0-9/10", "bytes 0-4/*"] {
        bench.refuses(with_header(link(0, ""), "content-range", range), "NotImplemented").await;
    }
    let mut unmeasured = link(0, "").map(|_| Body::empty());
    unmeasured.headers_mut().remove("content-length");
    bench.refuses(unmeasured, "MissingContentLength").await;
    let source = ("x-amz-copy-source", "/calls/two");
    bench.refuses(put(&[source, ("x-amz-copy-source-range", "bytes=0-1")]), "NotImplemented").await;
    bench.refuses(put(&[source]), "InvalidRequest").await;
    assert!(bench.notes().is_empty());
    assert_eq!(bench.send(put(&[("content-range", "bytes 0-4/5")])).await.0, 200);
    assert_eq!(bench.send(signed("PUT /calls/one", &hex::encode(Sha256::checksum(b"")), &[], "")).await.0, 200);
}

#[tokio::test]
async fn a_header_counts_in_each_of_its_lines_and_in_a_query() {
    let bench = Bench::new();
    for (name, value) in [("if-unmodified-since", "0"), ("x-amz-acl", "public-read"), ("x-amz-of-next-year", "1")] {
        for request in [put(&[(name, value)]), put(&[(name, ""), (name, value)]), link(0, &format!("&{name}={value}"))]
        {
            assert!(bench.refuses(request, "NotImplemented").await.contains(name));
        }
    }
    bench.refuses(put(&[("x-amz-tagging", "a=1"), ("x-amz-tagging", "b=2")]), "InvalidArgument").await;
    bench.refuses(link(0, "&x-amz-tagging=a&x-amz-tagging=b"), "InvalidArgument").await;
    bench.refuses(link(0, "&version_id=7"), "NotImplemented").await;
    let empty_sha1 = "&x-amz-checksum-sha1=2jmj7l5rSw0yVb%2FvlWAYkK%2FYBwk%3D";
    for more in ["&content-md5=AAAAAAAAAAAAAAAAAAAAAA%3D%3D", "&x-amz-checksum-crc32=AAAAAQ%3D%3D", empty_sha1] {
        bench.refuses(link(0, more), "BadDigest").await;
    }
    bench.refuses(link(0, &format!("&x-amz-content-sha256={}", "0".repeat(64))), "XAmzContentSHA256Mismatch").await;
    for request in [
        put(&[("x-amz-meta-subject", "7"), ("x-amz-meta-subject", "8")]),
        put(&[("content-encoding", "gzip"), ("content-encoding", "aws-chunked"), ("expires", "0")]),
        put(&[("via", "a"), ("via", "b"), ("sec-fetch-mode", "cors"), ("x-amzn-trace-id", "1")]),
        link(0, "&upload_id=7&x-amz-checksum-crc32=AAAAAA%3D%3D&x-id=PutObject"),
        link(0, &format!("{empty_sha1}&x-amz-sdk-checksum-algorithm=SHA1")),
    ] {
        assert_eq!(bench.send(request).await, (200, String::new()));
    }
    assert_eq!(bench.notes(), ["put7,8", "put", "put", "link", "link"]);
}

#[tokio::test]
async fn a_document_is_refused_unless_all_of_it_is_read() {
    let bench = Bench::new();
    for (rules, code) in [
        ("<Rules><Status>Enabled</Status></Rules>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Filter>tmp/</Filter></Rule>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Prefix><![CDATA[tmp/]]></Prefix></Rule>", "MalformedXML"),
        ("<Rule><Status>Enabled</Status><Expiration><Days>1,000</Days></Expiration></Rule>", "InvalidArgument"),
    ] {
        let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let size = document.len().to_string();
        let request = signed("PUT /calls?lifecycle=", "UNSIGNED-PAYLOAD", &[("content-length", &size)], document);
        bench.refuses(request, code).await;
    }
}

#[test]
fn no_changed_or_cut_document_panics() {
    let operation = super::Operation::new("DeleteObjects");
    let document = b"<D> <Object><Key>&lt;a</Key></Object></D>";
    assert!(operation.check_document(document).is_ok());
    for at in 0..document.len() {
        for byte in b"<>/&!?;\xff" {
            let changed = [&document[..at], &[*byte], &document[at + 1..]].concat();
            let _ = [&changed[..], &changed[..=at]].map(|bytes| operation.check_document(bytes));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_copy_keeps_its_client_waiting_and_ends_with_one_document() {
    let copy = signed("PUT /calls/two", "UNSIGNED-PAYLOAD", &[("x-amz-copy-source", "/calls/one")], "");
    let (status, document) = Bench::new().send(copy).await;
    let (declaration, rest) = document.split_once("?>").unwrap();
    assert_eq!((status, &declaration[..5]), (200, "<?xml"));
    assert!(rest.starts_with("        <Error><Code>SlowDown</Code>"), "{document}");
}

#[test]
fn an_upgraded_cluster_keeps_short_links_and_path_style_until_they_are_set() {
    let mut access = Bench::new().guard.access.clone();
    access.options.domains = vec!["a.test".into()];
    assert_eq!((access.link_minutes(), access.style("calls.a.test")), (15, Style::Path));
    access.options.link_minutes = Some(60);
    access.options.has_all_domains = true;
    assert_eq!((access.link_minutes(), access.style("calls.a.test")), (60, Style::Bucket("calls".into())));
}
