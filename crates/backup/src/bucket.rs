//! An S3 bucket as the place of backups.
//!
//! If the bucket has an object lock with a default retention, nobody can remove or replace a backup before it ends; each
//! request has the digest that such a bucket demands.

use crate::store::{Store, Upload};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest as _, Md5};
use reqwest::header::HeaderMap;
use reqwest::{Certificate, Client, Method, Response, StatusCode, Url};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// The time for which a signed request is valid.
const SIGNED_FOR: Duration = Duration::from_secs(900);
/// The time limits of a connection, and of a silence while data is sent.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
const SILENT_FOR_MAX: Duration = Duration::from_secs(60);
/// The pauses before a request is repeated that found the bucket busy or away.
const PAUSES: [Duration; 3] = [Duration::from_millis(500), Duration::from_secs(2), Duration::from_secs(8)];
/// The size of the first parts of a large file, in bytes. It doubles every [`PARTS_OF_A_SIZE`] parts, because a file has at
/// most 10,000.
const PART_BYTES: usize = 8 << 20;
const PARTS_OF_A_SIZE: usize = 1_000;

/// The access to a bucket.
#[derive(Clone, Debug)]
pub struct Access {
    /// The URL of the S3 server, such as `https://s3.eu-central-1.amazonaws.com`.
    pub endpoint: String,
    /// The region of the bucket; servers other than Amazon's often take any.
    pub region: String,
    /// The text with the credentials, in the form of `~/.aws/credentials`.
    pub credentials: String,
    /// The certificates (PEM) of the authorities that may sign the server's; those of the system if there are none.
    pub authority_pem: Option<String>,
}

/// A bucket.
pub struct BucketStore(Arc<Shared>);

struct Shared {
    bucket: Bucket,
    credentials: Credentials,
    prefix: String,
    http: Client,
    runtime: Runtime,
}

impl BucketStore {
    /// Prepares the access to `s3://BUCKET/PREFIX`. Nothing is sent yet.
    ///
    /// # Errors
    /// The place, the endpoint or the credentials are malformed.
    pub fn open(place: &str, access: &Access) -> io::Result<Self> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidInput, format!("{place}: {reason}"));
        let (name, prefix) = place
            .strip_prefix("s3://")
            .unwrap_or_default()
            .split_once('/')
            .unwrap_or((place.strip_prefix("s3://").unwrap_or_default(), ""));
        if name.is_empty() {
            return Err(invalid("a bucket is written like s3://BUCKET/PREFIX".into()));
        }
        let endpoint: Url = access.endpoint.parse().map_err(|error| invalid(format!("endpoint: {error}")))?;
        let bucket = Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), access.region.clone());
        let mut http = Client::builder().connect_timeout(CONNECT_WITHIN).read_timeout(SILENT_FOR_MAX);
        if let Some(pem) = &access.authority_pem {
            let roots = Certificate::from_pem_bundle(pem.as_bytes());
            http = http.tls_certs_only(roots.map_err(|error| invalid(format!("authority: {error}")))?);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        Ok(Self(Arc::new(Shared {
            bucket: bucket.map_err(|error| invalid(format!("endpoint: {error}")))?,
            credentials: credentials(&access.credentials).ok_or_else(|| {
                invalid("the credentials need lines with aws_access_key_id and aws_secret_access_key".into())
            })?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{}/", prefix.trim_end_matches('/')) },
            http: http.build().map_err(io::Error::other)?,
            runtime,
        })))
    }
}

fn credentials(text: &str) -> Option<Credentials> {
    let value = |name: &str| {
        let lines = text.lines().filter_map(|line| line.split_once('='));
        lines.map(|(key, value)| (key.trim(), value.trim())).find(|(key, _)| *key == name).map(|(_, value)| value)
    };
    let (key, secret) = (value("aws_access_key_id")?, value("aws_secret_access_key")?);
    Some(match value("aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// A part of a request that every attempt sends again.
#[derive(Clone, Default)]
struct Sent {
    headers: Vec<(&'static str, String)>,
    body: bytes::Bytes,
}

impl Shared {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn of(&self, name: &str, kind: io::ErrorKind, reason: impl std::fmt::Display) -> io::Error {
        io::Error::new(kind, format!("s3://{}/{}: {reason}", self.bucket.name(), self.key(name)))
    }

    /// Sends a request, and repeats it while the bucket is busy or away. Answers other than success become errors, except
    /// for those that `wanted` names.
    fn ask<'a>(
        &self,
        name: &str,
        action: &mut (impl S3Action<'a> + ?Sized),
        method: Method,
        sent: &Sent,
        wanted: &[StatusCode],
    ) -> io::Result<Response> {
        let mut pauses = PAUSES.iter();
        loop {
            let mut request = self.http.request(method.clone(), action.sign(SIGNED_FOR)).body(sent.body.clone());
            for (header, value) in &sent.headers {
                request = request.header(*header, value);
            }
            // Timers of the request need the runtime when it is sent.
            let answer = self.runtime.block_on(async { request.send().await });
            let is_busy = |status: StatusCode| status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED;
            let reason = match answer {
                Ok(answer) if answer.status().is_success() || wanted.contains(&answer.status()) => return Ok(answer),
                Ok(answer) if !is_busy(answer.status()) => return Err(self.refused(name, answer)),
                Ok(answer) => self.refused(name, answer),
                // The URL has the signature, which does not belong into a log.
                Err(error) => {
                    let advice = "the bucket does not answer: check its endpoint, the network and the server's load";
                    self.of(name, io::ErrorKind::TimedOut, format!("{advice} ({})", chain(&error.without_url())))
                }
            };
            match pauses.next() {
                Some(pause) => self.runtime.block_on(async { tokio::time::sleep(*pause).await }),
                None => return Err(reason),
            }
        }
    }

    /// Says what a refusal means.
    fn refused(&self, name: &str, answer: Response) -> io::Error {
        let status = answer.status();
        self.explain(name, status, &self.runtime.block_on(answer.text()).unwrap_or_default())
    }

    fn explain(&self, name: &str, status: StatusCode, text: &str) -> io::Error {
        let part = |tag: &str| {
            let (_, rest) = text.split_once(&format!("<{tag}>"))?;
            Some(rest.split_once('<')?.0.to_owned())
        };
        let (code, message) = (part("Code").unwrap_or_default(), part("Message").unwrap_or_default());
        let (kind, advice) = match (status, code.as_str()) {
            (_, "NoSuchBucket") => (io::ErrorKind::NotFound, "there is no such bucket: create it, or correct its name"),
            (StatusCode::NOT_FOUND, _) => (io::ErrorKind::NotFound, "there is no such file"),
            (StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT, _) => {
                (io::ErrorKind::AlreadyExists, "there is such a file already")
            }
            (_, "RequestTimeTooSkewed") => (io::ErrorKind::PermissionDenied, "the clock of this machine is wrong"),
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
                (io::ErrorKind::PermissionDenied, "the credentials are wrong")
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => (
                io::ErrorKind::PermissionDenied,
                "the credentials do not permit this: they need to list, read and write, and to delete unless backups are \
                 locked",
            ),
            (StatusCode::INSUFFICIENT_STORAGE, _) | (_, "XMinioStorageFull" | "QuotaExceeded") => {
                (io::ErrorKind::StorageFull, "the bucket is full: make room there, or keep backups for fewer days")
            }
            (_, "InternalError") => {
                (io::ErrorKind::Other, "the server fails: see its log, and whether the bucket is full")
            }
            _ => (io::ErrorKind::Other, "the bucket refuses"),
        };
        self.of(name, kind, format!("{advice} ({status} {code} {message})"))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let key = self.key(name);
        let mut head = self.bucket.head_object(Some(&self.credentials), &key);
        let answer = self.ask(name, &mut head, Method::HEAD, &Sent::default(), &[StatusCode::NOT_FOUND])?;
        Ok(answer.status().is_success())
    }
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text += &format!(": {next}");
        cause = next.source();
    }
    text
}

fn md5(bytes: &[u8]) -> String {
    BASE64.encode(Md5::digest(bytes))
}

impl Store for BucketStore {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let shared = &self.0;
        let (prefix, mut names, mut next) = (shared.key(&format!("{folder}/")), Vec::new(), None::<String>);
        loop {
            let mut list = shared.bucket.list_objects_v2(Some(&shared.credentials));
            list.with_prefix(prefix.as_str());
            if let Some(next) = next.take() {
                list.with_continuation_token(next);
            }
            let answer = shared.ask(folder, &mut list, Method::GET, &Sent::default(), &[])?;
            let text = shared.runtime.block_on(answer.text()).map_err(io::Error::other)?;
            let page = ListObjectsV2::parse_response(&text)
                .map_err(|error| shared.of(folder, io::ErrorKind::InvalidData, format!("no list of files: {error}")))?;
            let found =
                page.contents.into_iter().filter_map(|file| Some(file.key.strip_prefix(&shared.prefix)?.to_owned()));
            names.extend(found);
            next = page.next_continuation_token;
            if next.is_none() {
                names.sort();
                return Ok(names);
            }
        }
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        let key = self.0.key(name);
        let mut get = self.0.bucket.get_object(Some(&self.0.credentials), &key);
        let answer = self.0.ask(name, &mut get, Method::GET, &Sent::default(), &[])?;
        Ok(Box::new(Download { shared: Arc::clone(&self.0), name: name.to_owned(), answer, left: bytes::Bytes::new() }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        let (shared, name) = (Arc::clone(&self.0), name.to_owned());
        Ok(Box::new(BucketUpload { shared, name, part: Vec::new(), upload: None, tags: Vec::new() }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let key = self.0.key(name);
        let mut delete = self.0.bucket.delete_object(Some(&self.0.credentials), &key);
        self.0.ask(name, &mut delete, Method::DELETE, &Sent::default(), &[StatusCode::NOT_FOUND]).map(drop)
    }

    fn place(&self) -> String {
        format!("s3://{}/{}", self.0.bucket.name(), self.0.prefix)
    }
}

/// A file that is being read.
struct Download {
    shared: Arc<Shared>,
    name: String,
    answer: Response,
    left: bytes::Bytes,
}

impl Read for Download {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        while self.left.is_empty() {
            let chunk = self.shared.runtime.block_on(self.answer.chunk());
            let cut = |error: reqwest::Error| {
                self.shared.of(&self.name, io::ErrorKind::UnexpectedEof, chain(&error.without_url()))
            };
            match chunk.map_err(cut)? {
                Some(chunk) => self.left = chunk,
                None => return Ok(0),
            }
        }
        let taken = bytes.len().min(self.left.len());
        bytes[..taken].copy_from_slice(&self.left.split_to(taken));
        Ok(taken)
    }
}

/// A file that is being written. Large ones are sent in parts.
struct BucketUpload {
    shared: Arc<Shared>,
    name: String,
    part: Vec<u8>,
    upload: Option<String>,
    tags: Vec<String>,
}

impl BucketUpload {
    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.tags.len() / PARTS_OF_A_SIZE)
    }

    fn send_part(&mut self) -> io::Result<()> {
        let (shared, key) = (&self.shared, self.shared.key(&self.name));
        if self.upload.is_none() {
            let mut create = shared.bucket.create_multipart_upload(Some(&shared.credentials), &key);
            let answer = shared.ask(&self.name, &mut create, Method::POST, &Sent::default(), &[])?;
            let text = shared.runtime.block_on(answer.text()).map_err(io::Error::other)?;
            let begun = CreateMultipartUpload::parse_response(&text);
            let begun = begun.map_err(|error| shared.of(&self.name, io::ErrorKind::InvalidData, error))?;
            self.upload = Some(begun.upload_id().to_owned());
        }
        let upload = self.upload.clone().unwrap_or_default();
        let number = u16::try_from(self.tags.len() + 1).map_err(io::Error::other)?;
        let sent =
            Sent { headers: vec![("content-md5", md5(&self.part))], body: std::mem::take(&mut self.part).into() };
        let mut part = shared.bucket.upload_part(Some(&shared.credentials), &key, number, &upload);
        let answer = shared.ask(&self.name, &mut part, Method::PUT, &sent, &[])?;
        self.tags.push(tag(answer.headers()).unwrap_or_default());
        Ok(())
    }
}

fn tag(headers: &HeaderMap) -> Option<String> {
    Some(headers.get("etag")?.to_str().ok()?.trim_matches('"').to_owned())
}

impl Write for BucketUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() >= self.part_bytes() {
            self.send_part()?;
        }
        let taken = bytes.len().min(self.part_bytes() - self.part.len());
        self.part.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for BucketUpload {
    fn commit(mut self: Box<Self>) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let (key, name) = (shared.key(&self.name), self.name.clone());
        if self.upload.is_some() {
            self.send_part()?;
            let upload = self.upload.take().unwrap_or_default();
            let tags = || self.tags.iter().map(String::as_str);
            let complete = || shared.bucket.complete_multipart_upload(Some(&shared.credentials), &key, &upload, tags());
            let sent = Sent { headers: Vec::new(), body: complete().body().into() };
            let answer = shared.ask(&name, &mut complete(), Method::POST, &sent, &[])?;
            // The status is sent before the parts are joined, so only the body says whether that worked.
            let text = shared.runtime.block_on(answer.text()).unwrap_or_default();
            let is_whole = text.contains("<CompleteMultipartUploadResult");
            return if is_whole { Ok(()) } else { Err(shared.explain(&name, StatusCode::OK, &text)) };
        }
        // Servers that do not know the condition ignore or refuse it, so this finds most cases.
        if shared.exists(&name)? {
            return Err(shared.of(&name, io::ErrorKind::AlreadyExists, "there is such a file already"));
        }
        let body: bytes::Bytes = std::mem::take(&mut self.part).into();
        let mut headers = vec![("content-md5", md5(&body)), ("if-none-match", "*".to_owned())];
        let mut put = shared.bucket.put_object(Some(&shared.credentials), &key);
        let sent = Sent { headers: headers.clone(), body: body.clone() };
        let answer = shared.ask(&name, &mut put, Method::PUT, &sent, &[StatusCode::NOT_IMPLEMENTED])?;
        if answer.status() == StatusCode::NOT_IMPLEMENTED {
            headers.truncate(1);
            shared.ask(&name, &mut put, Method::PUT, &Sent { headers, body }, &[])?;
        }
        Ok(())
    }
}

impl Drop for BucketUpload {
    fn drop(&mut self) {
        let Some(upload) = self.upload.take() else { return };
        let key = self.shared.key(&self.name);
        let mut abort = self.shared.bucket.abort_multipart_upload(Some(&self.shared.credentials), &key, &upload);
        // Otherwise the bucket keeps the parts until its own rules remove them.
        let _ = self.shared.ask(&self.name, &mut abort, Method::DELETE, &Sent::default(), &[StatusCode::NOT_FOUND]);
    }
}
