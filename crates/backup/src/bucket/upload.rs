//! An upload to a bucket. Large files are sent as multipart uploads.

use super::client::{BucketClient, CHECKSUM_ALGORITHM_HEADER};
use crate::store::Upload;
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode};
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The size of the first parts. It doubles every [`PARTS_PER_DOUBLING`] parts, because S3 allows at most 10,000.
const PART_BYTES: usize = 8 << 20;
const PARTS_PER_DOUBLING: usize = 1_000;
/// The size of all parts at Cloudflare R2, which refuses unequal ones. The size of a file is not known in advance.
const EQUAL_PART_BYTES: usize = 64 << 20;
const PARTS_MAX: usize = 10_000;

/// Returns the size of the next part of an upload to the bucket at `url`, or `None` if the file can have no more.
fn next_part_bytes(url: &str, part_count: usize) -> Option<usize> {
    let is_r2 = |url: http::Uri| url.host().is_some_and(|host| host.ends_with(".r2.cloudflarestorage.com"));
    let needs_equal_parts = url.to_lowercase().parse().is_ok_and(is_r2);
    (part_count < PARTS_MAX)
        .then(|| if needs_equal_parts { EQUAL_PART_BYTES } else { PART_BYTES << (part_count / PARTS_PER_DOUBLING) })
}

pub(super) struct BucketUpload {
    client: Arc<BucketClient>,
    name: String,
    path: Path,
    buffer: Vec<u8>,
    /// The size at which `buffer` is full.
    part_bytes: usize,
    part_count: usize,
    sent_bytes: u64,
    multipart: Option<Box<dyn MultipartUpload>>,
    overwrites: bool,
}

impl BucketUpload {
    pub(super) fn new(client: Arc<BucketClient>, name: &str) -> io::Result<Self> {
        Ok(Self {
            path: client.path(name)?,
            part_bytes: next_part_bytes(&client.url, 0).expect("a file has a first part"),
            client,
            name: name.to_owned(),
            buffer: Vec::new(),
            part_count: 0,
            sent_bytes: 0,
            multipart: None,
            overwrites: false,
        })
    }

    /// Lets the upload overwrite an existing file.
    pub(super) const fn with_overwrite(mut self) -> Self {
        self.overwrites = true;
        self
    }

    /// Sends a request with the client `with_checksums`. If the server rejects checksums, this and all later requests
    /// go without them.
    fn send<T>(
        &self,
        with_checksums: &AmazonS3,
        send: impl AsyncFn(&AmazonS3) -> object_store::Result<T>,
    ) -> io::Result<T> {
        let client = &self.client;
        if !client.refuses_checksums.load(Relaxed) {
            match client.run(&self.name, send(with_checksums)) {
                Err(error) if is_checksum_error(&error) => {}
                result => return result,
            }
        }
        client
            .run(&self.name, send(&client.without_checksums))
            .inspect(|_| client.refuses_checksums.store(true, Relaxed))
    }

    fn send_part(&mut self) -> io::Result<()> {
        let upload = match self.multipart.take() {
            Some(upload) => upload,
            None => self.send(&self.client.s3, async |s3| s3.put_multipart(&self.path).await)?,
        };
        self.part_count += 1;
        self.sent_bytes += self.buffer.len() as u64;
        self.client.run(&self.name, self.multipart.insert(upload).put_part(std::mem::take(&mut self.buffer).into()))
    }

    /// Fails if there is a file of this name.
    fn ensure_absent(&self) -> io::Result<()> {
        if self.overwrites {
            return Ok(());
        }
        match self.client.run(&self.name, self.client.s3.head(&self.path)) {
            Ok(_) => Err(self.client.error(&self.name, ErrorKind::AlreadyExists, "file already exists")),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(error),
            // The response to HEAD has no body, so other errors are left to the upload, whose response explains them.
            Err(_) => Ok(()),
        }
    }

    fn put(&self, content: &Bytes) -> io::Result<()> {
        // Some servers ignore or refuse `PutMode::Create`. On those, this check prevents most overwrites.
        self.ensure_absent()?;
        let put = |mode: PutMode| {
            let put = async |s3: &AmazonS3| s3.put_opts(&self.path, content.clone().into(), mode.clone().into()).await;
            self.send(&self.client.single_part, put)
        };
        match put(if self.overwrites { PutMode::Overwrite } else { PutMode::Create }) {
            Err(error) if error.kind() == ErrorKind::Unsupported => put(PutMode::Overwrite).map(drop),
            // The response to an earlier attempt may have been lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let stored = self.client.run(&self.name, async { self.client.s3.get(&self.path).await?.bytes().await });
                if stored.is_ok_and(|stored| stored == content) { Ok(()) } else { Err(error) }
            }
            result => result.map(drop),
        }
    }
}

fn is_checksum_error(error: &io::Error) -> bool {
    let message = error.to_string().to_lowercase();
    message.contains("x-amz-checksum") || message.contains(CHECKSUM_ALGORITHM_HEADER)
}

impl Write for BucketUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() >= self.part_bytes {
            self.send_part()?;
            let reason =
                "the file is too large for this bucket: spread the data over more groups, or use another bucket";
            let too_large = || self.client.error(&self.name, ErrorKind::FileTooLarge, reason);
            self.part_bytes = next_part_bytes(&self.client.url, self.part_count).ok_or_else(too_large)?;
        }
        let count = bytes.len().min(self.part_bytes - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for BucketUpload {
    fn commit(mut self: Box<Self>) -> io::Result<()> {
        if self.multipart.is_none() {
            let content = std::mem::take(&mut self.buffer).into();
            return self.put(&content);
        }
        self.send_part()?;
        // `object_store` completes a multipart upload unconditionally.
        self.ensure_absent()?;
        let upload = self.multipart.as_mut().expect("a part was sent");
        if let Err(error) = self.client.run(&self.name, upload.complete()) {
            if error.kind() != ErrorKind::NotFound {
                return Err(error);
            }
            // The response to an earlier attempt may have been lost, and the server has forgotten the upload since.
            let stored = self.client.run(&self.name, self.client.s3.head(&self.path));
            if !stored.is_ok_and(|stored| stored.size == self.sent_bytes) {
                return Err(self.client.error(
                    &self.name,
                    ErrorKind::Other,
                    "the bucket has lost the parts of the upload",
                ));
            }
        }
        self.multipart = None;
        Ok(())
    }
}

impl Drop for BucketUpload {
    fn drop(&mut self) {
        if let Some(mut upload) = self.multipart.take() {
            // Otherwise the bucket keeps the parts until its own rules remove them.
            let _ = self.client.run(&self.name, upload.abort());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multipart_upload_parts_grow_except_on_cloudflare_r2() {
        let sizes =
            |url| [0, 1_000, 9_999, 10_000].map(|part_count| next_part_bytes(url, part_count).map(|bytes| bytes >> 20));
        assert_eq!(sizes("https://a1.eu.r2.cloudflarestorage.com/vault"), [Some(64), Some(64), Some(64), None]);
        assert_eq!(sizes("https://s3.example.com/vault"), [Some(8), Some(16), Some(4_096), None]);
    }
}
