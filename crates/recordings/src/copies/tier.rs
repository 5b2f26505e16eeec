//! This node's access to its region's object store, with time limits and the result of the last request.

use crate::row::Blob;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::format::sealed_size;
use blobs::tier::{Frames, ObjectTier};
use bytes::BytesMut;
use futures::TryStreamExt as _;
use machine::control::ControlState;
use model::duration::DAY_MS;
use model::{TableId, TenantId};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time limit for a segment that a client waits for. Other nodes and regions are asked afterwards.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for any other step.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after a failure for which reads fail at once.
const BACKOFF: Duration = Duration::from_secs(2);

/// The rules by which a region offloads blobs to its object store.
#[derive(Clone, Debug, Default)]
pub struct OffloadPolicy {
    /// The entry of the register of recipients that runs the store.
    pub recipient: Option<String>,
    /// Whether requests go to another machine without TLS.
    pub is_insecure: bool,
    /// The age at which files of the archive of events move out.
    pub archive_days: Option<u32>,
    /// Whether all blobs return to the disks.
    pub recalls_all: bool,
    /// Whether this node only reads, because it is a copy of one that owns the objects.
    pub is_read_only: bool,
}

impl OffloadPolicy {
    /// Returns the age at which the blobs of a bucket move out. `None` means that they belong on the disks.
    pub fn offload_age_ms(&self, control: &ControlState, tenant: TenantId, bucket: TableId) -> Option<u64> {
        let days = match (tenant, bucket) {
            replica::backlog::ARCHIVE_BUCKET => self.archive_days,
            _ => control.details(tenant, bucket)?.limits.move_out_days,
        };
        days.filter(|_| !self.recalls_all).map(|days| u64::from(days) * DAY_MS)
    }

    /// Fails with the reason if the store may not get blobs of a tenant.
    pub fn check(&self, control: &ControlState, tenant: TenantId, now_ms: u64) -> Result<(), String> {
        if self.is_insecure && control.is_strict(TenantId::PLATFORM) {
            return Err("strict mode refuses object_storage.bucket.endpoint without TLS".into());
        }
        if !control.needs_recipient(tenant) {
            return Ok(());
        }
        let recipient = self.recipient.as_deref().ok_or("object_storage.recipient is not set")?;
        control.check_delivery(tenant, recipient, &[], now_ms).map(drop)
    }
}

pub struct ObjectStorage {
    tier: Arc<dyn ObjectTier>,
    pub policy: OffloadPolicy,
    /// The end of the last request that was no upload, and its result.
    last_request: Mutex<Option<(Instant, Result<(), String>)>>,
}

impl ObjectStorage {
    pub fn new(tier: Arc<dyn ObjectTier>, policy: OffloadPolicy) -> Self {
        Self { tier, policy, last_request: Mutex::default() }
    }

    pub fn location(&self) -> String {
        self.tier.location()
    }

    /// Returns the result of the last request, if that has ended within `age_max`.
    pub(crate) fn last_result(&self, age_max: Duration) -> Option<Result<(), String>> {
        self.last_request
            .lock()
            .clone()
            .filter(|(finished_at, _)| finished_at.elapsed() < age_max)
            .map(|(_, result)| result)
    }

    pub(crate) fn is_failing(&self) -> bool {
        matches!(*self.last_request.lock(), Some((_, Err(_))))
    }

    async fn run_request<T>(
        &self,
        time_limit: Duration,
        request: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let timeout_error = || io::Error::other(format!("{} does not respond within {time_limit:?}", self.location()));
        let result = timeout(time_limit, request).await.unwrap_or_else(|_| Err(timeout_error()));
        *self.last_request.lock() = Some((Instant::now(), result.as_ref().map(drop).map_err(ToString::to_string)));
        result
    }

    /// Returns a segment, or `None` if there is no object of `size` bytes.
    pub(super) async fn read(&self, name: BlobName, size: u64, range: Range<u64>) -> io::Result<Option<BytesMut>> {
        self.last_result(BACKOFF).unwrap_or(Ok(())).map_err(io::Error::other)?;
        let read = async {
            let object = self.tier.get(name, Some(range.clone())).await?;
            let Some(mut object) = object.filter(|object| object.size == size) else { return Ok(None) };
            let mut bytes = BytesMut::with_capacity((range.end - range.start) as usize);
            while let Some(frame) = object.frames.try_next().await? {
                bytes.extend_from_slice(&frame);
            }
            let is_complete = bytes.len() as u64 == range.end - range.start;
            if is_complete { Ok(Some(bytes)) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        };
        self.run_request(READ_TIMEOUT, read).await
    }

    /// Returns whether there is an object with the blob's size and hash.
    pub(crate) async fn verify(&self, name: BlobName, blob: &Blob) -> io::Result<bool> {
        let object = self.run_request(STEP_TIMEOUT, self.tier.get(name, None)).await?;
        let Some(mut object) = object.filter(|object| object.size == sealed_size(blob.size)) else { return Ok(false) };
        let mut hasher = Box::new(blake3::Hasher::new());
        while let Some(frame) = self.run_request(STEP_TIMEOUT, object.frames.try_next()).await? {
            hasher.update(&frame);
        }
        Ok(hasher.finalize() == blob.hash)
    }

    /// See [`ObjectTier::put`]. A store that is full still serves reads, so the result is not remembered.
    pub(crate) async fn put(&self, name: BlobName, blob: &Blob, frames: Frames) -> io::Result<()> {
        self.tier.put(name, sealed_size(blob.size), frames).await
    }

    pub(crate) async fn list(&self, after: &str) -> io::Result<Vec<BlobInfo>> {
        self.run_request(STEP_TIMEOUT, self.tier.list(after)).await
    }

    pub(crate) async fn remove(&self, names: &[BlobName]) -> io::Result<()> {
        if self.policy.is_read_only {
            return Ok(());
        }
        timeout(STEP_TIMEOUT, self.tier.remove(names)).await?
    }
}
