//! A file on its way into a bucket. Large ones are sent in parts.

use super::client::{ALGORITHM, Shared};
use crate::store::Upload;
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode};
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The size of the first parts, in bytes. It doubles every [`PARTS_OF_A_SIZE`] parts, because a file has at most 10,000.
const PART_BYTES: usize = 8 << 20;
const PARTS_OF_A_SIZE: usize = 1_000;

pub(super) struct BucketUpload {
    shared: Arc<Shared>,
    name: String,
    path: Path,
    part: Vec<u8>,
    parts: usize,
    sent_bytes: u64,
    upload: Option<Box<dyn MultipartUpload>>,
}

impl BucketUpload {
    pub(super) fn new(shared: Arc<Shared>, name: &str) -> io::Result<Self> {
        Ok(Self {
            path: shared.path(name)?,
            shared,
            name: name.to_owned(),
            part: Vec::new(),
            parts: 0,
            sent_bytes: 0,
            upload: None,
        })
    }

    /// Sends something with the checksums of `checked`, or without if the server says that it does not know them.
    fn send<T>(&self, checked: &AmazonS3, send: impl AsyncFn(&AmazonS3) -> object_store::Result<T>) -> io::Result<T> {
        let shared = &self.shared;
        if !shared.refuses_checksums.load(Relaxed) {
            match shared.ask(&self.name, send(checked)) {
                Err(error) if is_about_checksums(&error) => {}
                sent => return sent,
            }
        }
        shared
            .ask(&self.name, send(&shared.without_checksums))
            .inspect(|_| shared.refuses_checksums.store(true, Relaxed))
    }

    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.parts / PARTS_OF_A_SIZE)
    }

    fn send_part(&mut self) -> io::Result<()> {
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => self.send(&self.shared.s3, async |s3| s3.put_multipart(&self.path).await)?,
        };
        self.parts += 1;
        self.sent_bytes += self.part.len() as u64;
        self.shared.ask(&self.name, self.upload.insert(upload).put_part(std::mem::take(&mut self.part).into()))
    }

    /// Fails if there is a file of this name.
    fn look(&self) -> io::Result<()> {
        match self.shared.ask(&self.name, self.shared.s3.head(&self.path)) {
            Ok(_) => Err(self.shared.of(&self.name, ErrorKind::AlreadyExists, "there is such a file already")),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(error),
            // Only the upload's refusal has a body that says why.
            Err(_) => Ok(()),
        }
    }

    fn put(&self, content: &Bytes) -> io::Result<()> {
        // Some servers ignore or refuse the condition, so this finds most cases.
        self.look()?;
        let put = |mode: PutMode| {
            let put = async |s3: &AmazonS3| s3.put_opts(&self.path, content.clone().into(), mode.clone().into()).await;
            self.send(&self.shared.in_one_piece, put)
        };
        match put(PutMode::Create) {
            Err(error) if error.kind() == ErrorKind::Unsupported => put(PutMode::Overwrite).map(drop),
            // The response to an earlier attempt may have been lost.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let stored = self.shared.ask(&self.name, async { self.shared.s3.get(&self.path).await?.bytes().await });
                if stored.is_ok_and(|stored| stored == content) { Ok(()) } else { Err(error) }
            }
            sent => sent.map(drop),
        }
    }
}

fn is_about_checksums(error: &io::Error) -> bool {
    let said = error.to_string().to_lowercase();
    said.contains("x-amz-checksum") || said.contains(ALGORITHM)
}

impl Write for BucketUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() >= self.part_bytes() {
            self.send_part()?;
        }
        let taken = bytes.len().min(self.part_bytes() - self.part.len());
        self.part.extend_from_slice(&bytes[..taken]);
        Ok(taken)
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
        // The library joins parts without a condition.
        self.look()?;
        let upload = self.upload.as_mut().expect("a part was sent");
        if let Err(error) = self.shared.ask(&self.name, upload.complete()) {
            if error.kind() != ErrorKind::NotFound {
                return Err(error);
            }
            // The response to an earlier attempt may have been lost, and the server has forgotten the upload since.
            let stored = self.shared.ask(&self.name, self.shared.s3.head(&self.path));
            if !stored.is_ok_and(|stored| stored.size == self.sent_bytes) {
                return Err(self.shared.of(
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
            let _ = self.shared.ask(&self.name, upload.abort());
        }
    }
}
