//! The object store to which a region moves old blobs. All its nodes share one object for each blob.

use crate::BlobName;
use crate::files::BlobInfo;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::io;
use std::ops::Range;

pub type Frames = BoxStream<'static, io::Result<Bytes>>;

/// An object that is being read.
pub struct TierObject {
    /// The size of the whole object.
    pub size: u64,
    pub frames: Frames,
}

/// An error says nothing about an object: only `None` or a listing means that there is none.
#[async_trait]
pub trait ObjectTier: Send + Sync + 'static {
    /// Stores an object, replacing any of its name, but only if all `size` bytes arrive without an error.
    async fn put(&self, name: BlobName, size: u64, frames: Frames) -> io::Result<()>;
    /// Starts to read an object, or a range of it.
    async fn get(&self, name: BlobName, range: Option<Range<u64>>) -> io::Result<Option<TierObject>>;
    /// Returns the first objects whose names, as text, come after `after`, in order; none if there are no more.
    async fn list(&self, after: &str) -> io::Result<Vec<BlobInfo>>;
    /// Removes objects. It is no error if one is not there.
    async fn remove(&self, names: &[BlobName]) -> io::Result<()>;
    /// Returns the URL, for messages.
    fn location(&self) -> String;
}
