//! The protocol for blobs between nodes. A stream has one request.
//!
//! ```text
//! write:  > Request   < Reply   > frame*   > empty frame   < Reply, once the file is durable
//! read:   > Request   < Reply   < frame
//! ```
//!
//! A read has one segment, so a slow listener holds neither a stream nor a share of the connection's window.
//!
//! Invariant: the end of a stream never commits a file; only the empty frame does.

use blobs::BlobName;
use blobs::format::SEALED_CHUNK_BYTES;
use bytes::Bytes;
use model::NodeId;
use model::codec::{decode, encode};
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;
use transport::{FrameStream, Link, LinkError, Service};

/// The largest number of chunks in one read.
pub(super) const SEGMENT_CHUNKS: u64 = 8;
pub(super) const SEGMENT_BYTES: u64 = SEGMENT_CHUNKS * SEALED_CHUNK_BYTES as u64;
/// The time after which a node that is connected and makes no progress counts as lost.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// New variants go last.
#[derive(Serialize, Deserialize)]
pub(super) enum BlobRequest {
    /// Creates a file, of this size if it is known.
    Write { name: BlobName, size: Option<u64> },
    /// Reads a range of a file that must have `size` bytes.
    Read { name: BlobName, size: u64, range: Range<u64> },
}

pub(super) type BlobReply = Result<(), CopyError>;

/// The reason why one node does not store or return a copy. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CopyError {
    /// It cannot be reached, or does not respond.
    Unreachable,
    /// The transfer is not allowed, or the node's disk has failed.
    Refused,
    DiskFull,
    Missing,
    /// Its file has another size, or cannot be read.
    Damaged,
}

impl From<LinkError> for CopyError {
    fn from(_: LinkError) -> Self {
        Self::Unreachable
    }
}

/// Removes files, also those that are still being written.
#[derive(Serialize, Deserialize)]
pub(super) struct DiscardBlobs(pub(super) Vec<BlobName>);

impl Call for DiscardBlobs {
    const NAME: &'static str = "recordings.discard";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = ();
}

/// Tells a node that its copy is damaged or missing.
#[derive(Serialize, Deserialize)]
pub(super) struct ReportSuspect(pub(super) BlobName);

impl Call for ReportSuspect {
    const NAME: &'static str = "recordings.suspect";
    const CROSSES_REGIONS: bool = true;
    type Response = ();
}

/// Asks whether a node has stubs for these blobs.
#[derive(Serialize, Deserialize)]
pub(crate) struct HasStubs(pub(crate) Vec<BlobName>);

impl Call for HasStubs {
    const NAME: &'static str = "recordings.has-stubs";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Response = Vec<bool>;
}

/// Opens a stream, and returns it once the other node has accepted the request.
pub(super) async fn open(
    link: &dyn Link,
    to: NodeId,
    request: &BlobRequest,
) -> Result<Box<dyn FrameStream>, CopyError> {
    let mut stream = link.open_stream(to, Service::Blob).await?;
    stream.send(encode(request).into()).await?;
    receive_reply(&mut *stream).await?;
    Ok(stream)
}

pub(super) async fn send(stream: &mut dyn FrameStream, frame: Bytes) -> BlobReply {
    with_timeout(async { stream.send(frame).await.map_err(CopyError::from) }).await
}

pub(super) async fn receive(stream: &mut dyn FrameStream) -> Result<Bytes, CopyError> {
    with_timeout(async { stream.receive().await.ok().flatten().ok_or(CopyError::Unreachable) }).await
}

pub(super) async fn send_reply(stream: &mut dyn FrameStream, reply: BlobReply) -> BlobReply {
    send(stream, encode(&reply).into()).await
}

pub(super) async fn receive_reply(stream: &mut dyn FrameStream) -> BlobReply {
    decode::<BlobReply>(&receive(stream).await?).unwrap_or(Err(CopyError::Unreachable))
}

/// Gives up on a step after [`STEP_TIMEOUT`].
pub(super) async fn with_timeout<T>(step: impl Future<Output = Result<T, CopyError>>) -> Result<T, CopyError> {
    tokio::time::timeout(STEP_TIMEOUT, step).await.unwrap_or(Err(CopyError::Unreachable))
}

/// Cuts a range into pieces of at most `length`.
pub(super) fn segments(range: Range<u64>, length: u64) -> Segments {
    Segments { rest: range, length }
}

pub(super) struct Segments {
    rest: Range<u64>,
    length: u64,
}

impl Iterator for Segments {
    type Item = Range<u64>;

    fn next(&mut self) -> Option<Range<u64>> {
        let segment = self.rest.start..self.rest.end.min(self.rest.start + self.length);
        self.rest.start = segment.end;
        (!segment.is_empty()).then_some(segment)
    }
}
