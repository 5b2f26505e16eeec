//! A file of the archive: its metadata, the location of its bytes, and the keys that decrypt them.

use crate::ArchiveError;
use crate::blob::{self, Blob, BlobSource};
use crate::descriptor::Descriptor;
use crate::disk::open_error;
use crate::layout::{FileName, Partition, Span};
use crate::write::{self, CompressionLevel};
use arrow_array::RecordBatch;
use bytes::Bytes;
use encryption::FileCipher;
use encryption::content::{ContentFile, read_file_key};
use keyring::Secret;
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::reader::Length as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The error text for a file that was changed after it was written.
const HASH_MISMATCH: &str = "content does not match the hash in the file name";

/// A file of the archive. Readers keep a local one on the disk by holding an `Arc` of this.
#[derive(Debug)]
pub struct FileEntry {
    /// The path of a local file. For a blob it is only a name for messages.
    pub path: PathBuf,
    /// The tenant and hour.
    pub partition: Partition,
    pub name: FileName,
    pub size_bytes: u64,
    /// The size of the rows in memory, once it is known.
    pub(crate) decoded_bytes: OnceLock<u64>,
    pub(crate) source: FileSource,
    is_obsolete: AtomicBool,
}

/// The location of a file's bytes, with the keys to read them.
#[derive(Clone, Debug)]
pub(crate) enum FileSource {
    /// A local file, with the keys of the node and of the tenant.
    NodeKeys(FileCipher),
    /// A local file with only its own key, `None` if it is not encrypted. The search process gets no more than this.
    FileKey(Option<Secret>),
    Blob(Blob, Arc<dyn BlobSource>),
    Memory(Bytes),
}

/// The content of a file that is yet to be stored.
pub struct NewFile {
    pub partition: Partition,
    /// Whether the events happened long before their receipt.
    pub stray: bool,
    pub rows: u64,
    pub bytes: Bytes,
}

impl NewFile {
    /// Encodes sorted events.
    pub(crate) fn encode(
        partition: Partition,
        stray: bool,
        compression: CompressionLevel,
        batches: impl IntoIterator<Item = RecordBatch>,
    ) -> Result<Self, ArchiveError> {
        let mut rows = 0;
        let counted = batches.into_iter().inspect(|batch| rows += batch.num_rows() as u64);
        let bytes = write::encode_file(&partition.tenant, compression, counted)?.into();
        Ok(Self { partition, stray, rows, bytes })
    }

    /// Returns the size of the rows in memory, by which merges are planned.
    pub fn decoded_bytes(&self) -> u64 {
        let footer = ParquetMetaDataReader::new().parse_and_finish(&self.bytes);
        footer.map_or(u64::MAX, |footer| crate::write::decoded_bytes(&footer))
    }

    #[cfg(test)]
    pub(crate) fn to_memory_entry(&self) -> Arc<FileEntry> {
        let name = FileName { epoch: 0, rows: self.rows, stray: self.stray, hash: String::new() };
        FileEntry::new(PathBuf::new(), self.partition.clone(), name, 0, FileSource::Memory(self.bytes.clone()))
    }
}

impl FileEntry {
    pub(crate) fn new(
        path: PathBuf,
        partition: Partition,
        name: FileName,
        size_bytes: u64,
        source: FileSource,
    ) -> Arc<Self> {
        let decoded_bytes = OnceLock::new();
        let is_obsolete = AtomicBool::new(false);
        Arc::new(Self { path, partition, name, size_bytes, decoded_bytes, source, is_obsolete })
    }

    /// Describes a file that is a blob.
    pub fn from_blob(
        partition: Partition,
        name: FileName,
        decoded_bytes: u64,
        (blob, store): (Blob, Arc<dyn BlobSource>),
    ) -> Arc<Self> {
        let path = partition.folder(Path::new(""), &FileCipher::plain()).join(name.format());
        let entry = Self::new(path, partition, name, blob.size_bytes, FileSource::Blob(blob, store));
        entry.decoded_bytes.get_or_init(|| decoded_bytes);
        entry
    }

    pub const fn blob(&self) -> Option<&Blob> {
        if let FileSource::Blob(blob, _) = &self.source { Some(blob) } else { None }
    }

    /// Returns a copy of this entry that reads from `bytes`, the file's plaintext, and so does no I/O.
    pub fn with_bytes(&self, bytes: Bytes) -> Arc<Self> {
        Self::new(
            self.path.clone(),
            self.partition.clone(),
            self.name.clone(),
            self.size_bytes,
            FileSource::Memory(bytes),
        )
    }

    pub(crate) fn open(&self) -> Result<Descriptor, ArchiveError> {
        let local = match &self.source {
            FileSource::NodeKeys(files) => ContentFile::open(&self.path, files),
            FileSource::FileKey(key) => ContentFile::open_with_key(&self.path, key.as_ref()),
            FileSource::Blob(blob, store) => {
                return Ok(Descriptor::Blob(Arc::new(blob::BlobReader::open(blob, store))));
            }
            FileSource::Memory(bytes) => return Ok(Descriptor::Memory(bytes.clone())),
        };
        local.map(Descriptor::Local).map_err(|error| open_error(&self.path, error))
    }

    /// Returns the plaintext of a local file, if it has the hash in its name.
    pub(crate) fn read_verified(&self) -> Result<Bytes, ArchiveError> {
        let file = self.open()?;
        let bytes = file.read(0, file.len() as usize).map_err(|error| open_error(&self.path, error))?;
        if FileName::short_hash(&blake3::hash(&bytes)) != self.name.hash {
            return Err(ArchiveError::Broken { path: self.path.display().to_string(), reason: HASH_MISMATCH.into() });
        }
        Ok(bytes)
    }

    /// Returns the key of a local file, or `None` if it is not encrypted.
    pub(crate) fn key(&self) -> std::io::Result<Option<Secret>> {
        match &self.source {
            FileSource::NodeKeys(files) => read_file_key(&self.path, files),
            FileSource::FileKey(key) => Ok(key.clone()),
            FileSource::Blob(..) | FileSource::Memory(_) => Ok(None),
        }
    }

    /// Marks a local file for deletion when the last reference to it is dropped.
    pub(crate) fn mark_obsolete(&self) {
        self.is_obsolete.store(true, Ordering::Release);
    }

    /// Whether the file may hold events of a span.
    pub fn may_contain(&self, span: Span) -> bool {
        self.name.stray || self.partition.span().overlaps(span)
    }
}

impl Drop for FileEntry {
    fn drop(&mut self) {
        if self.is_obsolete.load(Ordering::Acquire) {
            // A file that cannot be removed now is removed at the next start, or by the first retention after it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
