//! An S3 bucket as the destination of backups.
//!
//! An object lock protects every version of a file, but does not prevent newer versions. So this store can read earlier
//! versions too.

mod access;
mod client;
mod download;
mod raw_requests;
mod tier;
mod upload;

pub use access::{BucketAccess, Credentials};
pub use tier::TierConfig;

use crate::store::{BackupStore, Download, ListPage, ObjectLock, Upload};
use access::RetryableConnector;
use client::{BucketClient, CHECKSUM_ALGORITHM_HEADER, PrivateRuntime};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::ObjectStore as _;
use object_store::aws::Checksum;
use object_store::client::HttpConnector as _;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::runtime::Builder;

const CONCURRENT_READS: usize = 32;

pub struct BucketStore(Arc<BucketClient>);

impl BucketStore {
    /// Prepares the access to `s3://BUCKET/PREFIX`. Nothing is sent yet.
    ///
    /// # Errors
    /// The location, the endpoint or the credentials are malformed.
    pub fn open(location: &str, access: &BucketAccess) -> io::Result<Self> {
        let invalid = |reason: String| io::Error::new(ErrorKind::InvalidInput, format!("{location}: {reason}"));
        let rest = location.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(invalid("invalid bucket URL: use s3://BUCKET/PREFIX".into()));
        }
        let client_error = |error: object_store::Error| invalid(error.to_string());
        let prefix = Path::parse(prefix).map_err(|error| invalid(error.to_string()))?.to_string();
        let builder = access.builder(bucket).map_err(invalid)?;
        let with_checksums = builder.clone().with_checksum_algorithm(Checksum::SHA256);
        let options = access.client_options().map_err(invalid)?;
        let headers = HeaderMap::from_iter([(
            HeaderName::from_static(CHECKSUM_ALGORITHM_HEADER),
            HeaderValue::from_static("SHA256"),
        )]);
        let single_part = with_checksums.clone().with_client_options(options.clone().with_default_headers(headers));
        Ok(Self(Arc::new(BucketClient {
            s3: with_checksums.build().map_err(client_error)?,
            single_part: single_part.build().map_err(client_error)?,
            without_checksums: builder.build().map_err(client_error)?,
            refuses_checksums: AtomicBool::new(false),
            http: RetryableConnector.connect(&options).map_err(client_error)?,
            url: access.url(bucket).map_err(invalid)?,
            region: access.region.clone(),
            bucket: bucket.to_owned(),
            prefix: if prefix.is_empty() { prefix } else { prefix + "/" },
            runtime: PrivateRuntime(Some(Builder::new_current_thread().enable_all().build()?)),
        })))
    }
}

impl BackupStore for BucketStore {
    fn list(&self, folder: &str, after: &str) -> io::Result<ListPage> {
        let client = &self.0;
        let prefix = format!("{}{folder}/", client.prefix);
        let offset = (!after.is_empty()).then(|| format!("{}{after}", client.prefix));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        loop {
            let page = client.run(folder, client.s3.list_paginated(Some(&prefix), options.clone()))?;
            let names =
                page.result.objects.iter().filter_map(|file| file.location.as_ref().strip_prefix(&client.prefix));
            let mut names: Vec<String> = names.map(str::to_owned).collect();
            names.sort();
            // A page of nothing but delete markers is empty.
            if !names.is_empty() || page.page_token.is_none() {
                return Ok(ListPage { names, has_more: page.page_token.is_some() });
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
        self.0.run(first, removed.try_for_each(|_| async { Ok(()) }))
    }

    fn location(&self) -> String {
        format!("s3://{}/{}", self.0.bucket, self.0.prefix)
    }

    fn versions(&self, name: &str) -> Vec<String> {
        // If versions cannot be listed, the caller reports the error of the current version.
        self.0.versions(name).unwrap_or_default()
    }

    fn list_versioned(&self, folder: &str, after: &str) -> io::Result<ListPage> {
        match self.0.list_versioned(folder, after) {
            // Not all servers and credentials list versions.
            Err(error) if error.kind() != ErrorKind::TimedOut => Ok(ListPage::default()),
            listed => listed,
        }
    }

    fn extend_lock(&self, name: &str, until_ms: u64, lock: ObjectLock) -> io::Result<()> {
        self.0.extend_lock(name, until_ms, lock)
    }

    fn default_lock(&self) -> io::Result<Option<ObjectLock>> {
        self.0.default_lock()
    }

    fn read_concurrency(&self) -> usize {
        CONCURRENT_READS
    }
}
