//! An upload to a bucket. Large files are sent as multipart uploads.

use super::client::{ALGORITHM, Shared};
use crate::store::Upload;
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode};
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The size of the first parts. It doubles every [`PARTS_OF_A_SIZE`] parts, because S3 allows at most 10,000.
const PART_BYTES: usize = 8 << 20;
const PARTS_OF_A_SIZE: usize = 1_000;
/// The size of all parts at Cloudflare R2, which refuses unequal ones. The size of a file is not known in advance.
const EQUAL_PART_BYTES: usize = 64 << 20;
const PARTS_MAX: usize = 10_000;

/// Returns the size of the next part of an upload to the bucket at `url`, or `None` if the file can have no more.
fn part_bytes(url: &str, parts: usize) -> Option<usize> {
    let is_r2 = |url: http::Uri| url.host().is_some_and(|host| host.ends_with(".r2.cloudflarestorage.com"));
    let needs_equal_parts = url.to_lowercase().parse().is_ok_and(is_r2);
    (parts < PARTS_MAX)
        .then(|| if needs_equal_parts { EQUAL_PART_BYTES } else { PART_BYTES << (parts / PARTS_OF_A_SIZE) })
}

pub(super) struct BucketUpload {
    shared: Arc<Shared>,
    name: String,
    path: Path,
    part: Vec<u8>,
    /// The size at which `part` is full.
    part_bytes: usize,
    parts: usize,
    sent_bytes: u64,
    upload: Option<Box<dyn MultipartUpload>>,
    replaces: bool,
}

impl BucketUpload {
    pub(super) fn new(shared: Arc<Shared>, name: &str) -> io::Result<Self> {
        Ok(Self {
            path: shared.path(name)?,
            part_bytes: part_bytes(&shared.url, 0).expect("a file has a first part"),
            shared,
            name: name.to_owned(),
            part: Vec::new(),
            parts: 0,
            sent_bytes: 0,
            upload: None,
            replaces: false,
        })
    }

    /// Lets the upload overwrite an existing file.
    pub(super) const fn replacing(mut self) -> Self {
        self.replaces = true;
        self
    }

    /// Sends a request with the client `with_checksums`. If the server rejects checksums, this and all later requests
    /// go without them.
    fn send<T>(&self, checked: &AmazonS3, send: impl AsyncFn(&AmazonS3) -> object_store::Result<T>) -> io::Result<T> {
        let shared = &self.shared;
        if !shared.refuses_checksums.load(Relaxed) {
            match shared.run(&self.name, send(checked)) {
                Err(error) if is_about_checksums(&error) => {}
                sent => return sent,
            }
        }
        shared
            .run(&self.name, send(&shared.without_checksums))
            .inspect(|_| shared.refuses_checksums.store(true, Relaxed))
    }

    fn send_part(&mut self) -> io::Result<()> {
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.send(&self.shared.s3, async |s3| s3.put_multipart(&self.path).await)?,
        };
        self.parts += 1;
        self.sent_bytes += self.part.len() as u64;
        self.shared.run(&self.name, self.upload.insert(upload).put_part(std::mem::take(&mut self.part).into()))
    }

    /// Fails if there is a file of this name.
    fn check_absent(&self) -> io::Result<()> {
        if self.replaces {
            return Ok(());
        }
        match self.shared.run(&self.name, self.shared.s3.head(&self.path)) {
            Ok(_) => Err(self.shared.error(&self.name, ErrorKind::AlreadyExists, "file already exists")),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(error),
            // The response to HEAD has no body, so other errors are left to the upload, whose response explains them.
            Err(_) => Ok(()),
        }
    }

    fn put(&self, content: &Bytes) -> io::Result<()> {
        // Some servers ignore or refuse `PutMode::Create`. On those, this check prevents most overwrites.
        self.check_absent()?;
        let put = |mode: PutMode| {
            let put = async |s3: &AmazonS3| s3.put_opts(&self.path, content.clone().into(), mode.clone().into()).await;
            self.send(&self.shared.single_part, put)
        };
        match put(if self.replaces { PutMode::Overwrite } else { PutMode::Create }) {
            Err(error) if error.kind() == ErrorKind::Unsupported => put(PutMode::Overwrite).map(drop),
            // The response to an earlier attempt may have been lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let stored = self.shared.run(&self.name, async { self.shared.s3.get(&self.path).await?.bytes().await });
                if stored.is_ok_and(|stored| stored == content) { Ok(()) } else { Err(error) }
            }
            sent => sent.map(drop),
        }
    }
}

fn is_about_checksums(error: &io::Error) -> bool {
    let message = error.to_string().to_lowercase();
    message.contains("x-amz-checksum") || message.contains(ALGORITHM)
}

impl Write for BucketUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() >= self.part_bytes {
            self.send_part()?;
            let why = "the file is too large for this bucket: spread the data over more groups, or use another bucket";
            let too_large = || self.shared.error(&self.name, ErrorKind::FileTooLarge, why);
            self.part_bytes = part_bytes(&self.shared.url, self.parts).ok_or_else(too_large)?;
        }
        let count = bytes.len().min(self.part_bytes - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        Ok(count)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for BucketUpload {
    fn commit(mut self: Box<Self>) -> io::Result<()> {
        if self.upload.is_none() {
            let content = std::mem::take(&mut self.part).into();
            return self.put(&content);
        }
        self.send_part()?;
        // `object_store` completes a multipart upload unconditionally.
        self.check_absent()?;
        let upload = self.upload.as_mut().expect("a part was sent");
        if let Err(error) = self.shared.run(&self.name, upload.complete()) {
            if error.kind() != ErrorKind::NotFound {
                return Err(error);
            }
            // The response to an earlier attempt may have been lost, and the server has forgotten the upload since.
            let stored = self.shared.run(&self.name, self.shared.s3.head(&self.path));
            if !stored.is_ok_and(|stored| stored.size == self.sent_bytes) {
                return Err(self.shared.error(
                    &self.name,
                    ErrorKind::Other,
                    "the bucket has lost the parts of the upload",
                ));
            }
        }
        self.upload = None;
        Ok(())
    }
}

impl Drop for BucketUpload {
    fn drop(&mut self) {
        if let Some(mut upload) = self.upload.take() {
            // Otherwise the bucket keeps the parts until its own rules remove them.
            let _ = self.shared.run(&self.name, upload.abort());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_equal_at_r2_and_grow_elsewhere() {
        let sizes = |url| [0, 1_000, 9_999, 10_000].map(|parts| part_bytes(url, parts).map(|bytes| bytes >> 20));
        assert_eq!(sizes("https://a1.eu.r2.cloudflarestorage.com/vault"), [Some(64), Some(64), Some(64), None]);
        assert_eq!(sizes("https://s3.example.com/vault"), [Some(8), Some(16), Some(4_096), None]);
    }
}
