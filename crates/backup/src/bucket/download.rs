//! A resumable download from a bucket.
//!
//! `object_store` resumes a broken download only a few times, only in its first minutes, and not after silence. A large
//! file takes longer, so the rest is requested again as long as each request makes progress.

use super::access::IDLE_TIMEOUT;
use super::client::BucketClient;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use object_store::{GetOptions, GetRange, ObjectStore as _};
use std::io::{self, Read};
use std::sync::Arc;

pub(super) struct BucketDownload {
    client: Arc<BucketClient>,
    name: String,
    /// The options that request the same version and content again.
    resume_options: GetOptions,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    buffered: Bytes,
    size_bytes: u64,
    received_bytes: u64,
    /// Whether the current request has delivered any bytes.
    has_advanced: bool,
}

impl BucketDownload {
    pub(super) fn open(client: Arc<BucketClient>, name: &str, version: Option<&str>) -> io::Result<Self> {
        let options = GetOptions { version: version.map(str::to_owned), ..GetOptions::default() };
        let file = client.run(name, client.s3.get_opts(&client.path(name)?, options.clone()))?;
        Ok(Self {
            client,
            name: name.to_owned(),
            resume_options: GetOptions { if_match: file.meta.e_tag.clone(), ..options },
            size_bytes: file.meta.size,
            chunks: file.into_stream(),
            buffered: Bytes::new(),
            received_bytes: 0,
            has_advanced: false,
        })
    }

    fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let next = async { tokio::time::timeout(IDLE_TIMEOUT, self.chunks.try_next()).await };
        let next = self
            .client
            .runtime
            .block_on(next)
            .map_err(|elapsed| self.client.classify_error(&self.name, &elapsed.to_string()))?;
        next.map_err(|error| self.client.convert_error(&self.name, &error))
    }

    fn resume(&mut self) -> io::Result<()> {
        let rest = GetOptions { range: Some(GetRange::Offset(self.received_bytes)), ..self.resume_options.clone() };
        let file = self.client.run(&self.name, self.client.s3.get_opts(&self.client.path(&self.name)?, rest))?;
        self.chunks = file.into_stream();
        self.has_advanced = false;
        Ok(())
    }
}

impl Read for BucketDownload {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        while self.buffered.is_empty() {
            match self.next_chunk() {
                Ok(Some(chunk)) => {
                    self.received_bytes += chunk.len() as u64;
                    self.has_advanced |= !chunk.is_empty();
                    self.buffered = chunk;
                }
                _ if self.received_bytes >= self.size_bytes => return Ok(0),
                // A stream ends after its error, and a second read must not take that for the end of the file.
                Ok(None) => return Err(self.client.classify_error(&self.name, "download ended early")),
                Err(error) if self.has_advanced => self.resume().map_err(|_| error)?,
                Err(error) => return Err(error),
            }
        }
        let count = bytes.len().min(self.buffered.len());
        bytes[..count].copy_from_slice(&self.buffered.split_to(count));
        Ok(count)
    }
}
