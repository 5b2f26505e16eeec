//! Verifies bodies against what their requests declare. `s3s` checks only signatures and `x-amz-content-sha256`.

use super::context::{FormUpload, S3RequestContext};
use super::limited_body::LimitedBody;
use super::relay::VerifiedRequest;
use crate::checksum::{Algorithm, ChecksumHasher};
use crate::error::{EndpointError, Result};
use crate::headers;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode};
use recordings::row::Checksum;
use s3s::crypto::{Checksum as _, Md5, Sha256};
use s3s::dto::StreamingBlob;
use s3s::stream::ByteStream as _;
use s3s::{S3ErrorCode as Code, S3Request, StdError, TrailingHeaders};

/// The decoded body of an upload. Nothing may be committed before [`UploadBody::verify`] has passed.
pub struct UploadBody {
    body: StreamingBlob,
    raw_body: LimitedBody,
    size: Option<u64>,
    received_bytes: u64,
    md5: Option<[u8; 16]>,
    hasher: Option<ChecksumHasher>,
    expected: ExpectedChecksum,
}

/// The location of the client's checksum.
enum ExpectedChecksum {
    Absent,
    Header(String),
    Trailer(TrailingHeaders),
}

impl UploadBody {
    /// Checks the headers, and reads nothing. `required` is the algorithm of the upload that a part belongs to.
    pub fn new<T>(request: &S3Request<T>, body: Option<StreamingBlob>, required: Option<Algorithm>) -> Result<Self> {
        let headers = &request.headers;
        let body = body.unwrap_or_else(|| s3s::Body::empty().into());
        let invalid = |message: &'static str| EndpointError::new(Code::InvalidRequest, message);
        let is_framed =
            ["x-amz-decoded-content-length", "x-amz-trailer"].into_iter().any(|name| headers.contains_key(name));
        let trailers = request.extensions.get::<VerifiedRequest>().and_then(|verified| verified.trailers.clone());
        if is_framed && trailers.is_none() {
            return Err(invalid("a body in aws-chunked needs an x-amz-content-sha256 that begins with STREAMING-"));
        }
        // HTTP treats a request without a length as empty, even if its client goes on to send a stream.
        let is_declared = is_framed || headers.contains_key("content-length") || declared_hash(headers).is_some();
        let size = body.remaining_length().exact().filter(|_| is_declared).map(|size| size as u64);
        if size.is_none() && request.extensions.get::<FormUpload>().is_none() {
            return Err(EndpointError::new(
                Code::MissingContentLength,
                "an upload needs its size: send Content-Length",
            ));
        }
        let trailer = headers::text(headers, "x-amz-trailer").map(Algorithm::parse).transpose()?;
        let (sent, expected) = match (Algorithm::declared_in(headers)?, trailer.zip(trailers)) {
            (Some(_), Some(_)) => return Err(invalid("a request must have at most one checksum")),
            (Some((algorithm, value)), None) => (Some(algorithm), ExpectedChecksum::Header(value)),
            (None, Some((algorithm, trailers))) => (Some(algorithm), ExpectedChecksum::Trailer(trailers)),
            (None, None) => (Algorithm::requested_in(headers)?, ExpectedChecksum::Absent),
        };
        if sent.zip(required).is_some_and(|(sent, required)| sent != required) {
            return Err(invalid("the checksum of a part must use the algorithm with which its upload was created"));
        }
        let raw_body = S3RequestContext::from_extensions(&request.extensions).body.clone();
        let hasher = sent.or(required).map(Algorithm::hasher);
        Ok(Self { body, raw_body, size, received_bytes: 0, md5: declared_md5(headers)?, hasher, expected })
    }

    /// Returns the declared size, in bytes.
    pub const fn size(&self) -> Option<u64> {
        self.size
    }

    /// Returns the next bytes. The first call sends `100 Continue`.
    pub async fn read(&mut self) -> Result<Option<Bytes>> {
        let piece = match self.body.next().await {
            Some(Ok(piece)) => piece,
            Some(Err(error)) => {
                return Err(self.raw_body.last_error().map_or_else(|| decoder_error(error), EndpointError::from));
            }
            None => return Ok(None),
        };
        self.raw_body.mark_consumed();
        self.received_bytes += piece.len() as u64;
        if self.size.is_some_and(|size| self.received_bytes > size) {
            return Err(size_mismatch_error());
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&piece);
        }
        Ok(Some(piece))
    }

    /// Verifies all that was read, whose MD5 is `md5`. Returns its checksum, if an algorithm was named.
    pub fn verify(self, md5: [u8; 16]) -> Result<Option<Checksum>> {
        if self.size.is_some_and(|size| self.received_bytes != size) {
            return Err(size_mismatch_error());
        }
        check_md5(self.md5, || md5)?;
        let Some(hasher) = self.hasher else { return Ok(None) };
        let algorithm = hasher.algorithm();
        let checksum = hasher.finish();
        let expected = match self.expected {
            ExpectedChecksum::Absent => return Ok(Some(checksum)),
            ExpectedChecksum::Header(value) => value,
            ExpectedChecksum::Trailer(trailers) => {
                let value = trailers
                    .read(|trailer_headers| headers::text(trailer_headers, algorithm.header()).map(str::to_owned))
                    .flatten();
                let message = "the body ends without the trailer that x-amz-trailer announces";
                value.ok_or_else(|| EndpointError::custom("MalformedTrailerError", StatusCode::BAD_REQUEST, message))?
            }
        };
        if expected == checksum.value { Ok(Some(checksum)) } else { Err(algorithm.mismatch_error()) }
    }
}

/// Verifies an XML body. `has_checksum` is false if the request's checksum covers an object instead of this body.
pub fn verify_document(headers: &HeaderMap, document: &[u8], has_checksum: bool) -> Result<()> {
    if declared_hash(headers).is_some_and(|hash| hash != Sha256::checksum(document)) {
        return Err(hash_mismatch_error());
    }
    check_md5(declared_md5(headers)?, || Md5::checksum(document))?;
    let Some((algorithm, value)) = Algorithm::declared_in(headers)?.filter(|_| has_checksum) else { return Ok(()) };
    let mut hasher = algorithm.hasher();
    hasher.update(document);
    if hasher.finish().value == value { Ok(()) } else { Err(algorithm.mismatch_error()) }
}

fn declared_hash(headers: &HeaderMap) -> Option<Vec<u8>> {
    hex::decode(headers::text(headers, "x-amz-content-sha256")?).ok()
}

fn declared_md5(headers: &HeaderMap) -> Result<Option<[u8; 16]>> {
    let Some(value) = headers.get("content-md5") else { return Ok(None) };
    let md5 = BASE64_STANDARD.decode(value.as_bytes()).ok().and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    md5.map(Some).ok_or_else(|| EndpointError::new(Code::InvalidDigest, "Content-MD5 must be 16 bytes in base64"))
}

fn check_md5(declared: Option<[u8; 16]>, actual: impl FnOnce() -> [u8; 16]) -> Result<()> {
    if declared.is_some_and(|declared| declared != actual()) {
        return Err(EndpointError::new(Code::BadDigest, "Content-MD5 does not match the content"));
    }
    Ok(())
}

/// Translates an error of the decoders of `s3s`. Their types are private, so only the text tells them apart.
fn decoder_error(error: StdError) -> EndpointError {
    let error = match error.downcast() {
        Ok(s3_error) => return EndpointError(*s3_error),
        Err(other) => other,
    };
    match error.to_string() {
        text if text.ends_with("Sha256Mismatch") => hash_mismatch_error(),
        text if text.ends_with("SignatureMismatch") => {
            EndpointError::new(Code::SignatureDoesNotMatch, "the signature of a chunk does not match")
        }
        _ => EndpointError::new(Code::IncompleteBody, "the body ends early, or its chunks are malformed"),
    }
}

fn hash_mismatch_error() -> EndpointError {
    let message = "x-amz-content-sha256 does not match the content";
    EndpointError::custom("XAmzContentSHA256Mismatch", StatusCode::BAD_REQUEST, message)
}

fn size_mismatch_error() -> EndpointError {
    EndpointError::new(Code::IncompleteBody, "the body does not have the size that the request declares")
}
