//! An S3 bucket as the place of backups.
//!
//! An object lock keeps every version of a file. It does not keep anybody from adding a newer one, so earlier versions can
//! be read too.

mod access;
mod documents;
mod download;
mod upload;

pub use access::{Access, Credentials};

use crate::store::{Download, Lock, Page, Store, Upload};
use access::Connector;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::ObjectStore as _;
use object_store::aws::{AmazonS3, Checksum};
use object_store::client::{HttpClient, HttpConnector as _};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// The number of files that are read at once.
const READS_AT_ONCE: usize = 32;
/// The time limit of a request with all its attempts, which only a response that never ends reaches.
const DONE_WITHIN: Duration = Duration::from_secs(1_800);
/// The header that names the checksum of an upload. Some servers look only for it before they lock a file.
const ALGORITHM: &str = "x-amz-sdk-checksum-algorithm";

/// A bucket.
pub struct BucketStore(Arc<Shared>);

struct Shared {
    /// The client that sends the checksums which an object lock demands, and one for servers that refuse them.
    s3: AmazonS3,
    without_checksums: AmazonS3,
    refuses_checksums: AtomicBool,
    /// The client for files in one piece. It sends [`ALGORITHM`], which is refused on requests without a checksum.
    in_one_piece: AmazonS3,
    /// The client, the URL and the region for the requests that the library lacks.
    http: HttpClient,
    url: String,
    region: String,
    bucket: String,
    prefix: String,
    runtime: OwnRuntime,
}

/// A runtime that may be dropped inside another one.
struct OwnRuntime(Option<Runtime>);

impl OwnRuntime {
    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.as_ref().expect("only the drop takes it").block_on(work)
    }
}

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl BucketStore {
    /// Prepares the access to `s3://BUCKET/PREFIX`. Nothing is sent yet.
    ///
    /// # Errors
    /// The place, the endpoint or the credentials are malformed.
    pub fn open(place: &str, access: &Access) -> io::Result<Self> {
        let invalid = |reason: String| io::Error::new(ErrorKind::InvalidInput, format!("{place}: {reason}"));
        let rest = place.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(invalid("a bucket is written like s3://BUCKET/PREFIX".into()));
        }
        let refused = |error: object_store::Error| invalid(error.to_string());
        let prefix = Path::parse(prefix).map_err(|error| invalid(error.to_string()))?.to_string();
        let builder = access.builder(bucket).map_err(invalid)?;
        let (checked, options) =
            (builder.clone().with_checksum_algorithm(Checksum::SHA256), access.options().map_err(invalid)?);
        let named = HeaderMap::from_iter([(HeaderName::from_static(ALGORITHM), HeaderValue::from_static("SHA256"))]);
        let in_one_piece = checked.clone().with_client_options(options.clone().with_default_headers(named));
        Ok(Self(Arc::new(Shared {
            s3: checked.build().map_err(refused)?,
            in_one_piece: in_one_piece.build().map_err(refused)?,
            without_checksums: builder.build().map_err(refused)?,
            refuses_checksums: AtomicBool::new(false),
            http: Connector.connect(&options).map_err(refused)?,
            url: access.url(bucket).map_err(invalid)?,
            region: access.region.clone(),
            bucket: bucket.to_owned(),
            prefix: if prefix.is_empty() { prefix } else { prefix + "/" },
            runtime: OwnRuntime(Some(Builder::new_current_thread().enable_all().build()?)),
        })))
    }
}

impl Shared {
    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|error| self.of(name, ErrorKind::InvalidInput, error))
    }

    fn of(&self, name: &str, kind: ErrorKind, reason: impl Display) -> io::Error {
        io::Error::new(kind, format!("s3://{}/{}{name}: {reason}", self.bucket, self.prefix))
    }

    /// Waits for a request about a file.
    fn ask<T>(&self, name: &str, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let done = self.runtime.block_on(async { tokio::time::timeout(DONE_WITHIN, request).await });
        done.map_err(|late| self.explain(name, &late.to_string()))?.map_err(|error| self.refused(name, &error))
    }

    fn refused(&self, name: &str, error: &object_store::Error) -> io::Error {
        use object_store::Error::{AlreadyExists, NotFound, Precondition};
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let (said, cause) = (error.to_string(), causes.last().map(ToString::to_string).unwrap_or_default());
        match error {
            NotFound { .. } if !said.contains("NoSuchBucket") => {
                self.of(name, ErrorKind::NotFound, "there is no such file")
            }
            AlreadyExists { .. } | Precondition { .. } => {
                self.of(name, ErrorKind::AlreadyExists, "there is such a file already")
            }
            _ => self.explain(name, &cause),
        }
    }

    /// Says what a refusal or a fault means.
    fn explain(&self, name: &str, said: &str) -> io::Error {
        let part = |tag: &str| Some(said.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
        let has = |words: &[&str]| words.iter().any(|word| said.contains(word));
        let (kind, advice) = match () {
            () if has(&["NoSuchBucket"]) => {
                (ErrorKind::InvalidInput, "there is no such bucket: create it, or correct its name")
            }
            () if has(&["RequestTimeTooSkewed"]) => (ErrorKind::PermissionDenied, "the clock of this machine is wrong"),
            () if has(&["InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"]) => {
                (ErrorKind::PermissionDenied, "the credentials are wrong")
            }
            () if has(&["PermanentRedirect", "redirect without LOCATION", "AuthorizationHeaderMalformed"]) => {
                (ErrorKind::InvalidInput, "the bucket is in another region: correct its region and endpoint")
            }
            () if has(&["507 Insufficient", "XMinioStorageFull", "QuotaExceeded"]) => {
                (ErrorKind::StorageFull, "the bucket is full: make room there, or keep backups for fewer days")
            }
            () if has(&["401 Unauthorized", "403 Forbidden", "AccessDenied"]) => (
                ErrorKind::PermissionDenied,
                "the credentials do not permit this: they need to list, read and write, and to delete unless backups are \
                 locked",
            ),
            () if has(&["InternalError"]) => {
                (ErrorKind::Other, "the server fails: see its log, and whether the bucket is full")
            }
            () if has(&["501 Not Implemented"]) => (ErrorKind::Unsupported, "the bucket refuses"),
            () if has(&["status code", "<Code>"]) => (ErrorKind::Other, "the bucket refuses"),
            () if has(&["certificate"]) => {
                (ErrorKind::InvalidInput, "the server's certificate is not trusted: name the authority that signed it")
            }
            () => (
                ErrorKind::TimedOut,
                "the bucket does not answer: check its endpoint, the network and the server's load",
            ),
        };
        // The rest of an error's body can have the signed request.
        let detail = part("Code").map(|code| format!("{code} {}", part("Message").unwrap_or_default()));
        self.of(name, kind, format!("{advice} ({:.300})", detail.as_deref().unwrap_or(said)))
    }
}

impl Store for BucketStore {
    fn list(&self, folder: &str, after: &str) -> io::Result<Page> {
        let shared = &self.0;
        let prefix = format!("{}{folder}/", shared.prefix);
        let offset = (!after.is_empty()).then(|| format!("{}{after}", shared.prefix));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        loop {
            let page = shared.ask(folder, shared.s3.list_paginated(Some(&prefix), options.clone()))?;
            let names =
                page.result.objects.iter().filter_map(|file| file.location.as_ref().strip_prefix(&shared.prefix));
            let mut names: Vec<String> = names.map(str::to_owned).collect();
            names.sort();
            // A page of nothing but delete markers is empty.
            if !names.is_empty() || page.page_token.is_none() {
                return Ok(Page { names, has_more: page.page_token.is_some() });
            }
            options.page_token = page.page_token;
        }
    }

    fn open(&self, name: &str, version: Option<&str>) -> io::Result<Download> {
        Ok(Box::new(download::BucketDownload::open(Arc::clone(&self.0), name, version)?))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn Upload>> {
        Ok(Box::new(upload::BucketUpload::new(Arc::clone(&self.0), name)?))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        let Some(first) = names.first() else { return Ok(()) };
        let paths = names.iter().map(|name| self.0.path(name)).collect::<io::Result<Vec<_>>>()?;
        let removed = self.0.s3.delete_stream(stream::iter(paths).map(Ok).boxed());
        self.0.ask(first, removed.try_for_each(|_| async { Ok(()) }))
    }

    fn place(&self) -> String {
        format!("s3://{}/{}", self.0.bucket, self.0.prefix)
    }

    fn versions(&self, name: &str) -> Vec<String> {
        // Without the permission to list versions, the fault of the current one is reported.
        self.0.versions(name).unwrap_or_default()
    }

    fn lock(&self) -> io::Result<Option<Lock>> {
        self.0.lock()
    }

    fn reads_at_once(&self) -> usize {
        READS_AT_ONCE
    }
}
