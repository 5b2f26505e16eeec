//! Encrypts and decrypts the chunks of a file that is written once. Each chunk's tag also covers its number and whether
//! it is the last, so that reordering and truncation are detected.

use crate::header::{FileHeader, HEADER_BYTES};
use keyring::chunk::TAG_SIZE_BYTES;
use keyring::seal::DecryptError;
use keyring::{ChunkKey, Secret};
use std::io;

/// The plaintext size of a chunk. Only the last one may be shorter.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
pub(crate) const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + TAG_SIZE_BYTES;

/// Returns the header followed by the encrypted chunks. Empty content has one empty chunk.
pub(crate) fn seal(secret: &Secret, header: &FileHeader, content: &[u8]) -> Vec<u8> {
    let key = ChunkKey::new(secret);
    let count = content.len().div_ceil(CHUNK_BYTES).max(1);
    let mut sealed = Vec::with_capacity(HEADER_BYTES + content.len() + count * TAG_SIZE_BYTES);
    sealed.extend_from_slice(header);
    for number in 0..count {
        let content_start = number * CHUNK_BYTES;
        let sealed_start = sealed.len();
        sealed.extend_from_slice(&content[content_start..content.len().min(content_start + CHUNK_BYTES)]);
        let tag = key.seal(number as u64, number + 1 == count, &mut sealed[sealed_start..]);
        sealed.extend_from_slice(&tag);
    }
    sealed
}

/// Decrypts the bytes that follow the header.
pub(crate) fn unseal(secret: &Secret, sealed: &[u8]) -> io::Result<Vec<u8>> {
    let key = ChunkKey::new(secret);
    let count = sealed.len().div_ceil(SEALED_CHUNK_BYTES);
    let mut content = Vec::with_capacity(sealed.len());
    for (number, chunk) in sealed.chunks(SEALED_CHUNK_BYTES).enumerate() {
        let mut chunk = chunk.to_vec();
        content
            .extend_from_slice(key.open(number as u64, number + 1 == count, &mut chunk).map_err(damaged_chunk_error)?);
    }
    if count == 0 { Err(damaged_chunk_error(DecryptError)) } else { Ok(content) }
}

pub(crate) fn damaged_chunk_error(_: DecryptError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "cannot decrypt file: a chunk is damaged or missing")
}
