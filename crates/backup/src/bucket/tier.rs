//! An S3 bucket as a region's object storage for old recordings, and its settings.
//!
//! Uploads block, and share their code with those of backups. All other requests run on the caller's runtime, so that
//! an unresponsive bucket does not tie up a thread for each download. A connection belongs to one runtime, so uploads
//! and other requests have separate clients.

use super::upload::BucketUpload;
use super::{BucketAccess, BucketStore};
use crate::schedule::destination::{BackupConfig, BucketConfig};
use crate::store::Upload as _;
use anyhow::ensure;
use async_trait::async_trait;
use blobs::BlobName;
use blobs::files::BlobInfo;
use blobs::tier::{Frames, ObjectTier, TierObject};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::{GetOptions, ObjectStore as _};
use parking_lot::Mutex;
use recordings::copies::{ObjectStorage, OffloadPolicy};
use serde::Deserialize;
use std::io::{self, Write as _};
use std::ops::Range;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// The number of frames that wait for the thread that uploads them.
const QUEUED_FRAMES_MAX: usize = 2;

/// The object store for old recordings and events. The settings must be the same on all nodes of a region.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a section: [object_storage] with to and bucket")]
pub struct TierConfig {
    /// `s3://BUCKET/PREFIX`. The objects are in its folder `CLUSTER/REGION`.
    pub to: String,
    /// The access to the bucket.
    pub bucket: BucketConfig,
    /// The entry of the register of recipients that runs the store.
    pub recipient: Option<String>,
    /// The age in days at which files of the archive of events move out. By default they stay on the disks.
    pub archive_move_out_days: Option<u32>,
    /// Whether all files return to the disks, so that the store can be given up. By default they move out.
    #[serde(default)]
    pub bring_back: bool,
}

impl TierConfig {
    /// Checks the settings beside those of the backups. The store itself need not be reachable.
    pub fn validate(&self, backup: Option<&BackupConfig>) -> anyhow::Result<()> {
        let bucket_name = |to: &str| {
            to.strip_prefix("s3://")?.split('/').next().filter(|bucket_name| !bucket_name.is_empty()).map(str::to_owned)
        };
        ensure!(bucket_name(&self.to).is_some(), "object_storage.to: write s3://BUCKET/PREFIX");
        ensure!(
            self.bucket.credentials.is_some() != self.bucket.role,
            "object_storage.bucket: give either credentials = \"FILE\" or role = true"
        );
        let is_shared = |backup: &BackupConfig| {
            bucket_name(&backup.to) == bucket_name(&self.to)
                && backup.bucket.as_ref().is_some_and(|bucket| bucket.endpoint == self.bucket.endpoint)
        };
        ensure!(
            !backup.is_some_and(is_shared),
            "object_storage.to: the backups are in this bucket, and would be lost with it"
        );
        Ok(())
    }

    /// Reads the credentials, and prepares the access to a region's objects. Nothing is sent yet. Blocks.
    pub fn open_store(&self, cluster: &str, region: &str) -> io::Result<BucketStore> {
        BucketStore::open(&self.location(cluster, region), &self.bucket.load_access()?)
    }

    pub fn policy(&self) -> OffloadPolicy {
        OffloadPolicy {
            recipient: self.recipient.clone(),
            is_insecure: self.bucket.is_remote_without_tls(),
            archive_days: self.archive_move_out_days,
            recalls_all: self.bring_back,
            is_read_only: false,
        }
    }

    /// Returns the storage of a region. It reads the credentials at its first request.
    pub fn storage(&self, cluster: &str, region: &str, is_read_only: bool) -> ObjectStorage {
        let location = self.location(cluster, region);
        let bucket = self.bucket.clone();
        let tier = BucketTier { location, bucket, clients: Mutex::default() };
        ObjectStorage::new(Arc::new(tier), OffloadPolicy { is_read_only, ..self.policy() })
    }

    fn location(&self, cluster: &str, region: &str) -> String {
        format!("{}/{cluster}/{region}", self.to.trim_end_matches('/'))
    }
}

struct TierClients {
    access: BucketAccess,
    uploads: BucketStore,
    requests: BucketStore,
}

struct BucketTier {
    location: String,
    bucket: BucketConfig,
    clients: Mutex<Option<Arc<TierClients>>>,
}

impl BucketTier {
    async fn clients(&self) -> io::Result<Arc<TierClients>> {
        let cached = self.clients.lock().clone();
        match cached {
            Some(clients) => Ok(clients),
            None => self.refresh().await,
        }
    }

    /// Reads the credentials again, so that they can be replaced.
    async fn refresh(&self) -> io::Result<Arc<TierClients>> {
        let location = self.location.clone();
        let bucket = self.bucket.clone();
        let cached = self.clients.lock().clone();
        let open = move || -> io::Result<Arc<TierClients>> {
            let access = bucket.load_access()?;
            if let Some(cached) = cached.filter(|cached| cached.access == access) {
                return Ok(cached);
            }
            let open = || BucketStore::open(&location, &access);
            Ok(Arc::new(TierClients { uploads: open()?, requests: open()?, access }))
        };
        let clients = spawn_blocking(open).await??;
        *self.clients.lock() = Some(Arc::clone(&clients));
        Ok(clients)
    }
}

#[async_trait]
impl ObjectTier for BucketTier {
    async fn put(&self, name: BlobName, size: u64, mut frames: Frames) -> io::Result<()> {
        let client = Arc::clone(&self.clients().await?.uploads.0);
        let (sender, mut receiver) = tokio::sync::mpsc::channel::<io::Result<bytes::Bytes>>(QUEUED_FRAMES_MAX);
        let upload = spawn_blocking(move || {
            let mut upload = Box::new(BucketUpload::new(client, &name.to_string())?.with_overwrite());
            let mut written = 0;
            while let Some(frame) = receiver.blocking_recv().transpose()? {
                upload.write_all(&frame)?;
                written += frame.len() as u64;
            }
            // The frames end early if this future is dropped.
            if written == size { upload.commit() } else { Err(io::ErrorKind::UnexpectedEof.into()) }
        });
        while let Some(frame) = frames.next().await {
            if sender.send(frame).await.is_err() {
                break;
            }
        }
        drop(sender);
        upload.await?
    }

    async fn get(&self, name: BlobName, range: Option<Range<u64>>) -> io::Result<Option<TierObject>> {
        let client = Arc::clone(&self.clients().await?.requests.0);
        let name = name.to_string();
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let object = match client.s3.get_opts(&client.path(&name)?, options).await {
            Ok(object) => object,
            Err(error) => {
                // The range lies beyond the end of an object that was cut short.
                let is_truncated =
                    error.to_string().contains("InvalidRange") || error.to_string().contains("Requested range");
                let error = client.convert_error(&name, &error);
                return if is_truncated || error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) };
            }
        };
        let size = object.meta.size;
        let frames = object.into_stream().map_err(move |error| client.convert_error(&name, &error));
        Ok(Some(TierObject { size, frames: frames.boxed() }))
    }

    async fn list(&self, after: &str) -> io::Result<Vec<BlobInfo>> {
        let client = Arc::clone(&self.refresh().await?.requests.0);
        let offset = Some(format!("{}{after}", client.prefix));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        loop {
            let page = client.s3.list_paginated(Some(&client.prefix), options.clone()).await;
            let page = page.map_err(|error| client.convert_error("", &error))?;
            let entries = page.result.objects.iter().filter_map(|object| {
                let name = BlobName::parse(object.location.as_ref().strip_prefix(&client.prefix)?)?;
                let written_ms = u64::try_from(object.last_modified.timestamp_millis()).ok()?;
                Some(BlobInfo { name, size: object.size, written_ms, is_stub: false })
            });
            let entries = Vec::from_iter(entries);
            // A page may have only delete markers, or files of others.
            if !entries.is_empty() || page.page_token.is_none() {
                return Ok(entries);
            }
            options.page_token = page.page_token;
        }
    }

    async fn remove(&self, names: &[BlobName]) -> io::Result<()> {
        let client = Arc::clone(&self.clients().await?.requests.0);
        let paths = names.iter().map(|name| client.path(&name.to_string())).collect::<io::Result<Vec<_>>>()?;
        let removed = client.s3.delete_stream(stream::iter(paths).map(Ok).boxed());
        removed.try_for_each(|_| async { Ok(()) }).await.map_err(|error| client.convert_error("", &error))
    }

    fn location(&self) -> String {
        self.location.clone()
    }
}
