//! The S3 client that a bucket, its uploads and its downloads share.

use object_store::aws::AmazonS3;
use object_store::client::HttpClient;
use object_store::path::Path;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The time limit of a request with all its attempts, which only a response that never ends reaches.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1_800);
/// The header that names the checksum of an upload. Some servers look only for it before they lock a file.
pub(super) const CHECKSUM_ALGORITHM_HEADER: &str = "x-amz-sdk-checksum-algorithm";

pub(super) struct BucketClient {
    /// The client that sends the checksums which an object lock demands, and one for servers that refuse them.
    pub(super) s3: AmazonS3,
    pub(super) without_checksums: AmazonS3,
    pub(super) refuses_checksums: AtomicBool,
    /// The client for single-part uploads. It sends [`CHECKSUM_ALGORITHM_HEADER`], which is refused on requests without a checksum.
    pub(super) single_part: AmazonS3,
    /// The client, the URL and the region for the requests that `object_store` lacks.
    pub(super) http: HttpClient,
    pub(super) url: String,
    pub(super) region: String,
    pub(super) bucket: String,
    pub(super) prefix: String,
    pub(super) runtime: PrivateRuntime,
}

/// A runtime that may be dropped inside another one.
pub(super) struct PrivateRuntime(pub(super) Option<Runtime>);

impl PrivateRuntime {
    pub(super) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.as_ref().expect("the runtime is present until drop").block_on(work)
    }
}

impl Drop for PrivateRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl BucketClient {
    pub(super) fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|error| self.error(name, ErrorKind::InvalidInput, error))
    }

    pub(super) fn error(&self, name: &str, kind: ErrorKind, reason: impl Display) -> io::Error {
        io::Error::new(kind, format!("s3://{}/{}{name}: {reason}", self.bucket, self.prefix))
    }

    /// Blocks on a request. `name` is the file that errors mention.
    pub(super) fn run<T>(&self, name: &str, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let result = self.runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, request).await });
        result
            .map_err(|elapsed| self.classify_error(name, &elapsed.to_string()))?
            .map_err(|error| self.convert_error(name, &error))
    }

    pub(super) fn convert_error(&self, name: &str, error: &object_store::Error) -> io::Error {
        use object_store::Error::{AlreadyExists, NotFound, Precondition};
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let message = error.to_string();
        let cause = causes.last().map(ToString::to_string).unwrap_or_default();
        match error {
            NotFound { .. } if !message.contains("NoSuchBucket") => {
                self.error(name, ErrorKind::NotFound, "no such file")
            }
            AlreadyExists { .. } | Precondition { .. } => {
                self.error(name, ErrorKind::AlreadyExists, "file already exists")
            }
            _ => self.classify_error(name, &cause),
        }
    }

    /// Classifies an error message of the server or the connection, and adds advice for the operator.
    pub(super) fn classify_error(&self, name: &str, message: &str) -> io::Error {
        let xml_element = |tag: &str| Some(message.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
        let mentions = |words: &[&str]| words.iter().any(|word| message.contains(word));
        let (kind, advice) = match () {
            () if mentions(&["NoSuchBucket"]) => {
                (ErrorKind::InvalidInput, "there is no such bucket: create it, or correct its name")
            }
            () if mentions(&["RequestTimeTooSkewed"]) => {
                (ErrorKind::PermissionDenied, "the clock of this machine is wrong")
            }
            () if mentions(&["InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken"]) => {
                (ErrorKind::PermissionDenied, "the credentials are wrong")
            }
            () if mentions(&["PermanentRedirect", "redirect without LOCATION", "AuthorizationHeaderMalformed"]) => {
                (ErrorKind::InvalidInput, "the bucket is in another region: correct its region and endpoint")
            }
            () if mentions(&["507 Insufficient", "XMinioStorageFull", "QuotaExceeded"]) => {
                (ErrorKind::StorageFull, "the bucket is full: make room there, or keep its contents for fewer days")
            }
            () if mentions(&["401 Unauthorized", "403 Forbidden", "AccessDenied"]) => (
                ErrorKind::PermissionDenied,
                "the credentials do not permit this: they need to list, read and write, and to delete unless the bucket \
                 is locked",
            ),
            () if mentions(&["InternalError"]) => {
                (ErrorKind::Other, "internal server error: see its log, and whether the bucket is full")
            }
            () if mentions(&["501 Not Implemented"]) => {
                (ErrorKind::Unsupported, "the server does not support the request")
            }
            () if mentions(&["status code", "<Code>"]) => (ErrorKind::Other, "the server rejected the request"),
            () if mentions(&["certificate"]) => {
                (ErrorKind::InvalidInput, "the server's certificate is not trusted: name the authority that signed it")
            }
            () => (
                ErrorKind::TimedOut,
                "the bucket does not answer: check its endpoint, the network and the server's load",
            ),
        };
        // Only code and message are shown, because the rest of an error's body can contain the signed request.
        let detail = xml_element("Code").map(|code| format!("{code} {}", xml_element("Message").unwrap_or_default()));
        self.error(name, kind, format!("{advice} ({:.300})", detail.as_deref().unwrap_or(message)))
    }
}
