//! Reads whole encrypted files without their keys, for repair and backups.
//!
//! Invariant: the last segment is held back until the hash of the whole file matches, so a damaged file is never
//! committed or returned completely.

use super::Copies;
use super::copy_writer::{AppendOutcome, CopyWriter};
use super::shared::run_blocking_io;
use super::sources::{BlobSources, ReadPurpose};
use super::wire::{CopyError, HasStubs, SEGMENT_BYTES, segments};
use crate::error::{Error, Result};
use crate::row::Blob;
use blobs::BlobName;
use blobs::format::sealed_size;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use model::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// The number of segments that one file has in memory or on their way: 20 MB/s from a region that is 100 ms away.
const SEGMENTS_AHEAD: usize = 4;
/// The rate of all fetches of a node. It leaves half of a link of 1 Gbit/s to clients.
const FETCH_BYTES_PER_SECOND: u64 = 64_000_000;
/// The number of files with a wrong hash after which a fetch gives up.
const MISMATCHES_MAX: usize = 3;
/// The number of blobs whose distrusted sources are remembered. Beyond it, one is forgotten.
const DISTRUSTED_MAX: usize = 1_024;

impl Copies {
    /// Returns the whole file of a blob, from anywhere. The stream ends with an error unless size and hash match; a
    /// later call then tries other nodes first.
    pub fn read_sealed(self: &Arc<Self>, name: BlobName, blob: &Blob) -> BoxStream<'static, Result<Bytes>> {
        let next = |mut reader: SealedReader| async move {
            let segment = reader.next_segment().await?;
            Ok::<_, Error>(segment.map(|segment| (segment, reader)))
        };
        stream::try_unfold(SealedReader::new(self, name, blob, ReadPurpose::Export), next).boxed()
    }

    /// Fetches a verified copy from other nodes, and stores it on this one, replacing any that it has.
    pub async fn fetch(self: &Arc<Self>, name: BlobName, blob: &Blob) -> Result<()> {
        self.store_copy(name, blob, ReadPurpose::Fetch).await
    }

    /// Like [`Self::fetch`], but prefers this node's own stub as the source, which reads from the object store.
    pub(crate) async fn recall(self: &Arc<Self>, name: BlobName, blob: &Blob) -> Result<()> {
        self.store_copy(name, blob, ReadPurpose::Export).await
    }

    pub(crate) async fn has_stubs(&self, names: Vec<BlobName>) -> std::io::Result<Vec<bool>> {
        let Some(files) = self.files().cloned() else { return Ok(vec![false; names.len()]) };
        let is_stub = move |name| Ok(files.open(name)?.is_some_and(|file| file.is_stub()));
        run_blocking_io(move || names.into_iter().map(is_stub).collect()).await
    }

    /// Returns whether a blob belongs in the object store, and another node of this region has a stub for it.
    pub(crate) async fn is_offloaded(&self, name: BlobName) -> bool {
        let shared = &self.shared;
        let node = &self.shared.node;
        let request = &HasStubs(vec![name]);
        // A node that rejoins fetches before it knows its settings.
        let policy = self.object_storage().map(|storage| storage.policy.clone()).unwrap_or_default();
        if policy.offload_age_ms(&node.control(), name.tenant, name.bucket).is_none() {
            return false;
        }
        let mut calls = FuturesUnordered::new();
        for peer in node.topology().nodes_in(node.region.id) {
            if peer != node.local.id && !shared.is_avoided(peer) {
                calls.push(async move { (peer, node.call(peer, request).await) });
            }
        }
        while let Some((peer, response)) = calls.next().await {
            shared.record_reachability(peer, response.is_ok());
            if response.is_ok_and(|has_stubs| has_stubs == [true]) {
                return true;
            }
        }
        false
    }

    async fn store_copy(self: &Arc<Self>, name: BlobName, blob: &Blob, purpose: ReadPurpose) -> Result<()> {
        let _permit = self.fetch_permits.acquire().await.expect("the fetch semaphore is never closed");
        let mut mismatches = 0;
        loop {
            let mut reader = SealedReader::new(self, name, blob, purpose);
            let result = self.write_local_copy(name, &mut reader).await;
            mismatches += 1;
            if !reader.is_mismatch || mismatches == MISMATCHES_MAX {
                return result;
            }
        }
    }

    async fn write_local_copy(&self, name: BlobName, reader: &mut SealedReader) -> Result<()> {
        let size = Some(reader.remaining_bytes);
        let mut writer = CopyWriter::create(Arc::clone(&self.shared), name, size).await.map_err(to_request_error)?;
        loop {
            // After the last segment comes the empty frame that commits.
            let segment = reader.next_segment().await?.unwrap_or_default();
            self.throttle(segment.len() as u64).await;
            match writer.append(vec![segment]).await.map_err(to_request_error)? {
                AppendOutcome::Open(open) => writer = open,
                AppendOutcome::Committed => return Ok(()),
            }
        }
    }

    /// Waits until the rate allows more bytes.
    async fn throttle(&self, bytes: u64) {
        let now = self.shared.node.world.clock.monotonic();
        let start = {
            let mut until = self.throttled_until.lock();
            let start = now.max(*until);
            *until = start + Duration::from_micros(bytes * 1_000_000 / FETCH_BYTES_PER_SECOND);
            start
        };
        if start > now && bytes > 0 {
            tokio::time::sleep(start - now).await;
        }
    }
}

/// Reads an encrypted file from start to end, and checks its hash.
struct SealedReader {
    sources: Arc<BlobSources>,
    segments: BoxStream<'static, Result<(NodeId, BytesMut)>>,
    hasher: Box<blake3::Hasher>,
    expected_hash: [u8; 32],
    /// The number of bytes to come.
    remaining_bytes: u64,
    used_sources: Vec<NodeId>,
    is_mismatch: bool,
}

impl SealedReader {
    fn new(copies: &Arc<Copies>, name: BlobName, blob: &Blob, purpose: ReadPurpose) -> Self {
        let size = sealed_size(blob.size);
        let sources = Arc::new(BlobSources::new(copies, name, size, purpose));
        for source in copies.distrusted_sources.lock().get(&name).into_iter().flatten() {
            sources.demote(*source);
        }
        let shared_sources = Arc::clone(&sources);
        let reads = stream::iter(segments(0..size, SEGMENT_BYTES)).map(move |range| {
            let shared_sources = Arc::clone(&shared_sources);
            async move { shared_sources.read(range, &[]).await }
        });
        let segments = reads.buffered(SEGMENTS_AHEAD).boxed();
        let hasher = Box::new(blake3::Hasher::new());
        Self {
            sources,
            segments,
            hasher,
            expected_hash: blob.hash,
            remaining_bytes: size,
            used_sources: Vec::new(),
            is_mismatch: false,
        }
    }

    async fn next_segment(&mut self) -> Result<Option<Bytes>> {
        let Some((source, segment)) = self.segments.try_next().await? else { return Ok(None) };
        if !self.used_sources.contains(&source) {
            self.used_sources.push(source);
        }
        self.hasher.update(&segment);
        self.remaining_bytes -= segment.len() as u64;
        if self.remaining_bytes == 0 {
            self.verify_hash()?;
        }
        Ok(Some(segment.freeze()))
    }

    /// Compares the hash. It does not tell which of several sources was wrong, so each has to check its copy.
    fn verify_hash(&mut self) -> Result<()> {
        self.is_mismatch = self.hasher.finalize() != self.expected_hash;
        let sources = &self.sources;
        let name = self.sources.name;
        let mut distrusted = sources.copies.distrusted_sources.lock().remove(&name).unwrap_or_default();
        distrusted.retain(|source| !self.used_sources.contains(source));
        if !self.is_mismatch {
            // A fetch reports damage only now that an intact copy is known.
            if sources.purpose == ReadPurpose::Fetch {
                distrusted.into_iter().for_each(|source| sources.report_suspect(source));
            }
            return Ok(());
        }
        for source in &self.used_sources {
            sources.record_failure(*source, CopyError::Damaged);
            distrusted.push(*source);
        }
        let mut by_blob = sources.copies.distrusted_sources.lock();
        if by_blob.len() >= DISTRUSTED_MAX {
            by_blob.pop_first();
        }
        by_blob.insert(name, distrusted);
        Err(Error::unavailable("a copy of the recording is damaged; retry to read another one"))
    }
}

fn to_request_error(failure: CopyError) -> Error {
    match failure {
        CopyError::DiskFull => Error::DiskFull,
        _ => Error::unavailable("this node may not or cannot store the recording"),
    }
}
