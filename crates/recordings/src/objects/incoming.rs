//! Receives the bytes of one upload, encrypts them on this node, and sends them to the nodes that store them.
//!
//! Invariant: a blob's row is committed only after a majority of its copies is durable, and before its files could be
//! removed as orphans.

use super::buckets::Bucket;
use crate::Recordings;
use crate::copies::BlobWriter;
use crate::error::{Error, Result};
use crate::keys::TenantKey;
use crate::row::{Blob, Metadata, Version};
use crate::rows::{ATTEMPTS_MAX, BucketRows, RowWrite, contention_error};
use blobs::format::{Sealer, sealed_size};
use blobs::{BlobName, Id};
use identity::Action;
use keyring::Secret;
use machine::command::Guard;
use md5::{Digest as _, Md5};
use model::duration::MINUTE_MS;
use model::{TableId, VersionVector};

/// The size limit of an upload in one request, or of a part, as in S3.
pub const BLOB_BYTES_MAX: u64 = 5 << 30;
/// The time in which the row of a durable blob must be committed. Files without a row are kept far longer.
const COMMIT_TIMEOUT_MS: u64 = 10 * MINUTE_MS;

/// An upload in progress. Dropping it removes what was written.
pub struct UploadWriter {
    name: BlobName,
    secret: Secret,
    sealer: Sealer,
    writer: BlobWriter,
    md5: Md5,
    size: u64,
    source: Option<CopySource>,
    reservation: Option<crate::quota::QuotaReservation>,
}

/// The version that bytes are copied from, with its bucket.
type CopySource = Box<(TableId, Version)>;

/// A blob of which a majority of copies is durable, and that has no row yet.
pub(super) struct DurableBlob {
    pub(super) name: BlobName,
    pub(super) md5: [u8; 16],
    pub(super) size: u64,
    pub(super) secret: Secret,
    hash: [u8; 32],
    source: Option<CopySource>,
}

impl DurableBlob {
    /// Returns metadata with all that it inherits through these bytes.
    pub(super) fn inherited_metadata(&self, metadata: &Metadata) -> Metadata {
        let mut metadata = metadata.clone();
        if let Some((bucket, version)) = self.source.as_deref() {
            metadata.inherit(*bucket, version);
        }
        metadata
    }
}

impl UploadWriter {
    /// Marks the bytes as a copy, so that the object or the upload that gets them inherits from their source.
    pub fn with_source(self, bucket: &Bucket, version: &Version) -> Self {
        Self { source: Some(Box::new((bucket.id, version.clone()))), ..self }
    }

    pub async fn write(&mut self, mut plaintext: &[u8]) -> Result<()> {
        self.size += plaintext.len() as u64;
        if self.size > BLOB_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        if let Some(reservation) = &mut self.reservation {
            reservation.extend_to(self.size)?;
        }
        self.writer.yield_periodically(plaintext.len());
        self.md5.update(plaintext);
        while let Some(frame) = self.sealer.push(&mut plaintext) {
            self.writer.write(frame).await?;
        }
        Ok(())
    }

    /// Returns the number of bytes so far.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the MD5 of the bytes so far.
    pub fn md5(&self) -> [u8; 16] {
        self.md5.clone().finalize().into()
    }

    /// Waits until a majority of the copies is durable.
    pub(super) async fn finish(mut self) -> Result<DurableBlob> {
        let md5 = self.md5();
        let (last, hash) = self.sealer.finish();
        self.writer.write(last).await?;
        self.writer.finish().await?;
        Ok(DurableBlob { name: self.name, md5, size: self.size, secret: self.secret, hash, source: self.source })
    }
}

impl Recordings {
    /// Opens an upload to a bucket that was authorized for writing. `size` is the announced one, if any.
    pub async fn open_writer(&self, bucket: &Bucket, size: Option<u64>) -> Result<UploadWriter> {
        if size.is_some_and(|size| size > BLOB_BYTES_MAX) {
            return Err(Error::TooLarge);
        }
        let reservation = Box::pin(self.quotas.reserve(bucket.tenant.id, sealed_size(size.unwrap_or(0)))).await?;
        let entropy = &*self.node.world.entropy;
        let name = self.bucket_rows(bucket, Action::RecordWrite)?.blob_name(Id::generate(entropy));
        let secret = Secret::generate(entropy);
        let writer = self.copies.create(name, size.map(sealed_size)).await?;
        Ok(UploadWriter {
            name,
            sealer: Sealer::new(&secret),
            secret,
            writer,
            md5: Md5::new(),
            size: 0,
            source: None,
            reservation,
        })
    }
}

/// The commit of a durable blob's row, which may take several attempts.
pub(super) struct BlobCommit<'a> {
    recordings: &'a Recordings,
    durable: &'a DurableBlob,
    deadline_ms: u64,
    attempts: usize,
    /// Whether a write was proposed whose outcome is unknown, or that took effect.
    may_exist: bool,
}

impl<'a> BlobCommit<'a> {
    pub(super) fn new(recordings: &'a Recordings, durable: &'a DurableBlob) -> Self {
        let deadline_ms = recordings.node.world.clock.wall_ms() + COMMIT_TIMEOUT_MS;
        Self { recordings, durable, deadline_ms, attempts: 0, may_exist: false }
    }

    /// Starts an attempt. Returns the description of the blob, and the write to which the caller adds its row.
    pub(super) async fn start_attempt(&mut self, rows: &BucketRows<'_>) -> Result<(Blob, RowWrite)> {
        self.attempts += 1;
        if self.attempts > ATTEMPTS_MAX {
            return Err(contention_error());
        }
        let DurableBlob { name, size, secret, hash, .. } = self.durable;
        let (key, op) = TenantKey::current(rows).await?;
        let guards = vec![Guard::BeforeDeadline(self.deadline_ms), Guard::KeyUnused(name.id.to_string())];
        Ok((
            key.wrap(*name, secret, *size, *hash),
            RowWrite { guards, ops: op.into_iter().collect(), ..RowWrite::default() },
        ))
    }

    pub(super) async fn write(&mut self, rows: &BucketRows<'_>, write: RowWrite) -> Result<Option<VersionVector>> {
        self.may_exist = true;
        let written = rows.write(write).await?;
        self.may_exist = written.is_some();
        Ok(written)
    }

    /// Removes the files if it is certain that they have no row. Otherwise repair decides later.
    pub(super) async fn discard_if_uncommitted(self) {
        if !self.may_exist {
            self.recordings.copies.discard(vec![self.durable.name]).await;
        }
    }
}
