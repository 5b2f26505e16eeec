//! Reads an archive file that is stored as a blob: from this node's copy, or else block by block from another copy.

use bytes::Bytes;
use encryption::ContentFile;
use keyring::Secret;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// The size of the blocks in which a blob is fetched: a few pages of a column.
const BLOCK_BYTES: u64 = 512 << 10;
/// The number of blocks that an open file keeps. Each column that is read needs one.
const BLOCKS_MAX: usize = 24;
/// The reason for which a search leaves out a file that has no copy.
pub const LOSS_ACCEPTED: &str = "it is lost, and its loss was accepted";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Blob {
    pub id: [u8; 16],
    pub key: Secret,
    /// The size of the plaintext, in bytes.
    pub size_bytes: u64,
}

/// The blobs of a region.
pub trait BlobSource: std::fmt::Debug + Send + Sync {
    /// Returns the path of this node's copy, which may be missing or damaged.
    fn path(&self, blob: &Blob) -> Option<PathBuf>;
    /// Returns a range of the plaintext from an intact copy, or `None` if the blob's loss was accepted. Blocks.
    fn read(&self, blob: &Blob, range: Range<u64>) -> io::Result<Option<Bytes>>;
}

#[derive(Debug)]
pub(crate) struct BlobReader {
    pub(crate) blob: Blob,
    store: Arc<dyn BlobSource>,
    local: Option<ContentFile>,
    /// The fetched blocks by number, the latest last.
    blocks: Mutex<VecDeque<(u64, Bytes)>>,
    /// The error of the last fetch, if it failed. The file itself may be intact.
    pub(crate) fetch_error: Mutex<Option<String>>,
}

impl BlobReader {
    pub(crate) fn open(blob: &Blob, store: &Arc<dyn BlobSource>) -> Self {
        let local = store.path(blob).and_then(|path| ContentFile::open_headerless(&path, &blob.key).ok());
        let (blocks, fetch_error) = Default::default();
        Self { blob: blob.clone(), store: Arc::clone(store), local, blocks, fetch_error }
    }

    pub(crate) fn read_exact_at(&self, mut bytes: &mut [u8], mut offset: u64) -> io::Result<()> {
        if self.local.as_ref().is_some_and(|local| local.read_exact_at(bytes, offset).is_ok()) {
            return Ok(());
        }
        while !bytes.is_empty() {
            let block = self.block(offset / BLOCK_BYTES)?;
            let rest = block.get((offset % BLOCK_BYTES) as usize..).filter(|rest| !rest.is_empty());
            let rest = rest.ok_or(io::ErrorKind::UnexpectedEof)?;
            let (filled, unfilled) = bytes.split_at_mut(rest.len().min(bytes.len()));
            filled.copy_from_slice(&rest[..filled.len()]);
            offset += filled.len() as u64;
            bytes = unfilled;
        }
        Ok(())
    }

    fn block(&self, number: u64) -> io::Result<Bytes> {
        let mut blocks = self.blocks.lock();
        let cached = blocks.iter().position(|(cached, _)| *cached == number).and_then(|index| blocks.remove(index));
        let block = cached.map_or_else(|| self.fetch(number), |(_, block)| Ok(block))?;
        if blocks.len() == BLOCKS_MAX {
            blocks.pop_front();
        }
        blocks.push_back((number, block.clone()));
        Ok(block)
    }

    fn fetch(&self, number: u64) -> io::Result<Bytes> {
        let range = number * BLOCK_BYTES..self.blob.size_bytes.min((number + 1) * BLOCK_BYTES);
        let fetched = self.store.read(&self.blob, range);
        *self.fetch_error.lock() = fetched.as_ref().err().map(ToString::to_string);
        fetched?.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, LOSS_ACCEPTED))
    }
}
