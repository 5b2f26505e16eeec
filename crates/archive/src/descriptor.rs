//! An open file with one descriptor for all its readers, each at its own position.

use crate::blob;
use bytes::Bytes;
use encryption::ContentFile;
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::{ChunkReader, Length};
use std::io::{self, BufReader, Read};
use std::sync::Arc;

/// A file of the archive. Files of an archive never change.
#[derive(Clone, Debug)]
pub(crate) enum Descriptor {
    Local(ContentFile),
    Blob(Arc<blob::BlobReader>),
    Memory(Bytes),
}

impl Descriptor {
    /// Returns the error of the last fetch of a blob. It tells an unreachable file from a damaged one.
    pub(crate) fn fetch_error(&self) -> Option<String> {
        if let Self::Blob(reader) = self { reader.fetch_error.lock().clone() } else { None }
    }

    /// Returns the bytes of a range that lies within the file.
    pub(crate) fn read(&self, start: u64, length: usize) -> io::Result<Bytes> {
        let read_with = |read: &dyn Fn(&mut [u8]) -> io::Result<()>| {
            let mut bytes = vec![0; length];
            read(&mut bytes).map(|()| bytes.into())
        };
        match self {
            Self::Local(content) => read_with(&|bytes| content.read_exact_at(bytes, start)),
            Self::Blob(reader) => read_with(&|bytes| reader.read_exact_at(bytes, start)),
            Self::Memory(memory) => Ok(memory.slice(start as usize..start as usize + length)),
        }
    }
}

impl Length for Descriptor {
    fn len(&self) -> u64 {
        match self {
            Self::Local(content) => content.size_bytes(),
            Self::Blob(reader) => reader.blob.size_bytes,
            Self::Memory(bytes) => bytes.len() as u64,
        }
    }
}

pub(crate) struct Cursor {
    file: Descriptor,
    offset: u64,
}

impl Read for Cursor {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.file.len().saturating_sub(self.offset).min(bytes.len() as u64) as usize;
        if count > 0 {
            bytes[..count].copy_from_slice(&self.file.read(self.offset, count)?);
            self.offset += count as u64;
        }
        Ok(count)
    }
}

impl ChunkReader for Descriptor {
    type T = BufReader<Cursor>;

    fn get_read(&self, start: u64) -> Result<Self::T> {
        Ok(BufReader::new(Cursor { file: self.clone(), offset: start }))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        // A broken footer may ask for any length, so no memory is allocated for more than the file holds.
        if start.checked_add(length as u64).is_none_or(|end| end > self.len()) {
            return Err(ParquetError::EOF(format!("{length} bytes at {start} of {}", self.len())));
        }
        Ok(self.read(start, length)?)
    }
}
