//! An S3 bucket as the destination of backups.
//!
//! An object lock protects every version of a file, but does not prevent newer versions. So this store can read earlier
//! versions too.

mod access;
mod client;
mod documents;
mod download;
mod tier;
mod upload;

pub use access::{Access, Credentials};
pub use tier::TierConfig;

use crate::store::{Download, Lock, Page, Store, Upload};
use access::Connector;
use client::{ALGORITHM, OwnRuntime, Shared};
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

const READS_AT_ONCE: usize = 32;

pub struct BucketStore(Arc<Shared>);

impl BucketStore {
    /// Prepares the access to `s3://BUCKET/PREFIX`. Nothing is sent yet.
    ///
    /// # Errors
    /// The location, the endpoint or the credentials are malformed.
    pub fn open(location: &str, access: &Access) -> io::Result<Self> {
        let invalid = |reason: String| io::Error::new(ErrorKind::InvalidInput, format!("{location}: {reason}"));
        let rest = location.strip_prefix("s3://").unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(invalid("invalid bucket URL: use s3://BUCKET/PREFIX".into()));
        }
        let refused = |error: object_store::Error| invalid(error.to_string());
        let prefix = Path::parse(prefix).map_err(|error| invalid(error.to_string()))?.to_string();
        let builder = access.builder(bucket).map_err(invalid)?;
        let checked = builder.clone().with_checksum_algorithm(Checksum::SHA256);
        let options = access.options().map_err(invalid)?;
        let headers = HeaderMap::from_iter([(HeaderName::from_static(ALGORITHM), HeaderValue::from_static("SHA256"))]);
        let single_part = checked.clone().with_client_options(options.clone().with_default_headers(headers));
        Ok(Self(Arc::new(Shared {
            s3: checked.build().map_err(refused)?,
            single_part: single_part.build().map_err(refused)?,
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

impl Store for BucketStore {
    fn list(&self, folder: &str, after: &str) -> io::Result<Page> {
        let shared = &self.0;
        let prefix = format!("{}{folder}/", shared.prefix);
        let offset = (!after.is_empty()).then(|| format!("{}{after}", shared.prefix));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        loop {
            let page = shared.run(folder, shared.s3.list_paginated(Some(&prefix), options.clone()))?;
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
        self.0.run(first, removed.try_for_each(|_| async { Ok(()) }))
    }

    fn location(&self) -> String {
        format!("s3://{}/{}", self.0.bucket, self.0.prefix)
    }

    fn versions(&self, name: &str) -> Vec<String> {
        // If versions cannot be listed, the caller reports the error of the current version.
        self.0.versions(name).unwrap_or_default()
    }

    fn list_versioned(&self, folder: &str, after: &str) -> io::Result<Page> {
        match self.0.list_versioned(folder, after) {
            // Not all servers and credentials list versions.
            Err(error) if error.kind() != ErrorKind::TimedOut => Ok(Page::default()),
            listed => listed,
        }
    }

    fn retain(&self, name: &str, until_ms: u64, lock: Lock) -> io::Result<()> {
        self.0.retain(name, until_ms, lock)
    }

    fn lock(&self) -> io::Result<Option<Lock>> {
        self.0.lock()
    }

    fn reads_at_once(&self) -> usize {
        READS_AT_ONCE
    }
}
