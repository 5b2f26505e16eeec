//! The content of a blob: chunks of 64 KiB, each sealed with AES-256-GCM and followed by its tag.
//!
//! It has no header, so all copies are equal and any range can be opened alone. The index of a chunk is its nonce, so a
//! key must seal one blob only: every attempt at an upload gets a new one.

use bytes::{Bytes, BytesMut};
use keyring::chunk::TAG_SIZE_BYTES;
use keyring::seal::DecryptError;
use keyring::{ChunkKey, Secret};
use std::ops::Range;

/// The plaintext of every chunk but the last, in bytes.
pub const CHUNK_BYTES: usize = 64 * 1024;
pub const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + TAG_SIZE_BYTES;
/// The size of the pieces in which blobs are sent and written, in bytes.
pub const FRAME_BYTES: usize = 4 * SEALED_CHUNK_BYTES;

/// Returns the number of chunks for a plaintext. An empty one has one chunk.
pub fn chunk_count(size: u64) -> u64 {
    size.div_ceil(CHUNK_BYTES as u64).max(1)
}

/// Returns the size of the file for a plaintext.
pub fn sealed_size(size: u64) -> u64 {
    size + chunk_count(size) * TAG_SIZE_BYTES as u64
}

/// Returns the indexes of the chunks that cover a range of the plaintext.
pub fn chunk_range(range: &Range<u64>) -> Range<u64> {
    range.start / CHUNK_BYTES as u64..range.end.div_ceil(CHUNK_BYTES as u64)
}

/// Returns the range of the file that has these chunks of a plaintext of `size` bytes.
pub fn sealed_range(chunks: &Range<u64>, size: u64) -> Range<u64> {
    let offset = |chunk: u64| chunk.saturating_mul(SEALED_CHUNK_BYTES as u64).min(sealed_size(size));
    offset(chunks.start)..offset(chunks.end)
}

/// Opens one chunk of a plaintext of `size` bytes in place.
pub fn open_chunk(key: &ChunkKey, chunk_index: u64, size: u64, mut sealed: BytesMut) -> Result<Bytes, DecryptError> {
    let length = key.open(chunk_index, chunk_index + 1 == chunk_count(size), &mut sealed)?.len();
    sealed.truncate(length);
    Ok(sealed.freeze())
}

/// Turns a stream of plaintext into frames of a blob.
pub struct Sealer {
    key: ChunkKey,
    hasher: blake3::Hasher,
    /// Sealed chunks, followed by the plaintext of the current one.
    frame: BytesMut,
    /// The size of that plaintext. A full chunk stays open until it is known whether it is the last.
    pending_bytes: usize,
    chunk_index: u64,
}

impl Sealer {
    pub fn new(key: &Secret) -> Self {
        let frame = BytesMut::with_capacity(FRAME_BYTES);
        Self { key: ChunkKey::new(key), hasher: blake3::Hasher::new(), frame, pending_bytes: 0, chunk_index: 0 }
    }

    /// Takes bytes from the front of `plaintext` until a frame is full, and returns that. Returns `None` once it has
    /// taken all of them.
    pub fn push(&mut self, plaintext: &mut &[u8]) -> Option<Bytes> {
        while !plaintext.is_empty() {
            if self.pending_bytes == CHUNK_BYTES {
                self.seal_chunk(false);
                if self.frame.len() == FRAME_BYTES {
                    self.hasher.update(&self.frame);
                    return Some(std::mem::replace(&mut self.frame, BytesMut::with_capacity(FRAME_BYTES)).freeze());
                }
            }
            let (taken, rest) = plaintext.split_at(plaintext.len().min(CHUNK_BYTES - self.pending_bytes));
            self.frame.extend_from_slice(taken);
            self.pending_bytes += taken.len();
            *plaintext = rest;
        }
        None
    }

    /// Returns the last frame, and the BLAKE3 hash of all frames.
    pub fn finish(mut self) -> (Bytes, [u8; 32]) {
        self.seal_chunk(true);
        let hash = self.hasher.update(&self.frame).finalize();
        (self.frame.freeze(), hash.into())
    }

    fn seal_chunk(&mut self, is_last: bool) {
        let start = self.frame.len() - self.pending_bytes;
        let tag = self.key.seal(self.chunk_index, is_last, &mut self.frame[start..]);
        self.frame.extend_from_slice(&tag);
        self.pending_bytes = 0;
        self.chunk_index += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal_in_pieces(secret: &Secret, plaintext: &[u8], piece_bytes: usize) -> Vec<u8> {
        let mut sealer = Sealer::new(secret);
        let mut file = Vec::new();
        for mut piece in plaintext.chunks(piece_bytes) {
            while let Some(frame) = sealer.push(&mut piece) {
                file.extend(frame);
            }
        }
        let (last, hash) = sealer.finish();
        file.extend(last);
        assert_eq!(blake3::hash(&file), hash);
        file
    }

    #[test]
    fn encrypted_blobs_round_trip_and_truncation_is_detected() {
        let secret = Secret::from_bytes([7; 32]);
        let key = ChunkKey::new(&secret);
        for size in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 4 * CHUNK_BYTES, 9 * CHUNK_BYTES + 5] {
            let plaintext: Vec<u8> = (0..size).map(|index| (index % 251) as u8).collect();
            let file = seal_in_pieces(&secret, &plaintext, 1_000);
            assert_eq!(file, seal_in_pieces(&secret, &plaintext, 1 << 20));
            assert_eq!(file.len() as u64, sealed_size(size as u64));
            let chunks = (0..).zip(file.chunks(SEALED_CHUNK_BYTES));
            let opened: Vec<u8> =
                chunks.flat_map(|(index, chunk)| open_chunk(&key, index, size as u64, chunk.into()).unwrap()).collect();
            assert_eq!(opened, plaintext);
            if size > CHUNK_BYTES {
                assert!(open_chunk(&key, 0, CHUNK_BYTES as u64, file[..SEALED_CHUNK_BYTES].into()).is_err());
            }
        }
    }
}
