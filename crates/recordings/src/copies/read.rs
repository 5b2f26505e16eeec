//! Reads a range of a blob's plaintext. No byte is returned before the tag of its chunk is verified.

use super::Copies;
use super::sources::{BlobSources, ReadPurpose};
use super::wire::{CopyError, SEGMENT_CHUNKS, segments};
use crate::error::{Error, Result};
use crate::row::Blob;
use blobs::BlobName;
use blobs::format::{self, CHUNK_BYTES, SEALED_CHUNK_BYTES};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use keyring::{ChunkKey, Secret};
use std::ops::Range;
use std::sync::Arc;

/// The number of segments that a download has in memory or on their way.
const SEGMENTS_AHEAD: usize = 2;

struct PlaintextReader {
    sources: BlobSources,
    key: ChunkKey,
    /// The size of the plaintext.
    size: u64,
    range: Range<u64>,
}

impl Copies {
    /// Returns a range of the plaintext, from this node, its region, or the tenant's other regions. The stream ends
    /// with its first error.
    pub fn read(
        self: &Arc<Self>,
        name: BlobName,
        blob: &Blob,
        key: &Secret,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes>> {
        let range = range.start..range.end.min(blob.size);
        if range.is_empty() {
            return stream::empty().boxed();
        }
        let chunks = format::chunk_range(&range);
        let sources = BlobSources::new(self, name, format::sealed_size(blob.size), ReadPurpose::Listen);
        let reader = Arc::new(PlaintextReader { sources, key: ChunkKey::new(key), size: blob.size, range });
        let reads = stream::iter(segments(chunks, SEGMENT_CHUNKS)).map(move |chunks| Arc::clone(&reader).read(chunks));
        let segments: BoxStream<'static, Result<Vec<Bytes>>> = reads.buffered(SEGMENTS_AHEAD).boxed();
        let until_error = stream::try_unfold(segments, |mut segments| async move {
            let chunks = segments.try_next().await?;
            Ok::<_, Error>(chunks.map(|chunks| (stream::iter(chunks).map(Ok::<Bytes, Error>), segments)))
        });
        until_error.try_flatten().boxed()
    }
}

impl PlaintextReader {
    /// Returns the requested plaintext of these chunks. At a damaged chunk it continues with another copy.
    async fn read(self: Arc<Self>, mut chunks: Range<u64>) -> Result<Vec<Bytes>> {
        let mut plaintexts = Vec::new();
        let mut damaged_sources = Vec::new();
        while !chunks.is_empty() {
            let (source, mut sealed) =
                self.sources.read(format::sealed_range(&chunks, self.size), &damaged_sources).await?;
            while !sealed.is_empty() {
                let chunk = sealed.split_to(sealed.len().min(SEALED_CHUNK_BYTES));
                let Ok(plaintext) = format::open_chunk(&self.key, chunks.start, self.size, chunk) else {
                    self.sources.record_failure(source, CopyError::Damaged);
                    damaged_sources.push(source);
                    break;
                };
                plaintexts.push(self.trim_to_range(chunks.start, &plaintext));
                chunks.start += 1;
                // A copy in which this chunk is damaged may be the only one in which the next chunk is intact.
                damaged_sources.clear();
            }
        }
        Ok(plaintexts)
    }

    fn trim_to_range(&self, chunk: u64, plaintext: &Bytes) -> Bytes {
        let offset_in_chunk =
            |offset: u64| offset.saturating_sub(chunk * CHUNK_BYTES as u64).min(plaintext.len() as u64);
        plaintext.slice(offset_in_chunk(self.range.start) as usize..offset_in_chunk(self.range.end) as usize)
    }
}
