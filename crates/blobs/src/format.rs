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
pub fn chunks_of(range: &Range<u64>) -> Range<u64> {
    range.start / CHUNK_BYTES as u64..range.end.div_ceil(CHUNK_BYTES as u64)
}

/// Returns the range of the file that has these chunks of a plaintext of `size` bytes.
pub fn sealed_range(chunks: &Range<u64>, size: u64) -> Range<u64> {
    let offset = |chunk: u64| chunk.saturating_mul(SEALED_CHUNK_BYTES as u64).min(sealed_size(size));
    offset(chunks.start)..offset(chunks.end)
}

/// Opens one chunk of a plaintext of `size` bytes in place.
pub fn open(key: &ChunkKey, number: u64, size: u64, mut sealed: BytesMut) -> Result<Bytes, DecryptError> {
    let length = key.open(number, number + 1 == chunk_count(size), &mut sealed)?.len();
    sealed.truncate(length);
    Ok(sealed.freeze())
}

/// Turns a stream of plaintext into frames of a blob.
pub struct Sealer {
    key: ChunkKey,
    hash: blake3::Hasher,
    /// Sealed chunks, followed by the plaintext of the current one.
    frame: BytesMut,
    /// The size of that plaintext. A full chunk stays open until it is known whether it is the last.
    open_bytes: usize,
    number: u64,
}

impl Sealer {
    pub fn new(key: &Secret) -> Self {
        let frame = BytesMut::with_capacity(FRAME_BYTES);
        Self { key: ChunkKey::new(key), hash: blake3::Hasher::new(), frame, open_bytes: 0, number: 0 }
    }

    /// Takes bytes from the front of `plaintext` until a frame is full, and returns that. Returns `None` once it has
    /// taken all of them.
    pub fn push(&mut self, plaintext: &mut &[u8]) -> Option<Bytes> {
        while !plaintext.is_empty() {
            if self.open_bytes == CHUNK_BYTES {
                self.seal(false);
                if self.frame.len() == FRAME_BYTES {
                    self.hash.update(&self.frame);
                    return Some(std::mem::replace(&mut self.frame, BytesMut::with_capacity(FRAME_BYTES)).freeze());
                }
            }
            let (taken, rest) = plaintext.split_at(plaintext.len().min(CHUNK_BYTES - self.open_bytes));
            self.frame.extend_from_slice(taken);
            self.open_bytes += taken.len();
            *plaintext = rest;
        }
        None
    }

    /// Returns the last frame, and the BLAKE3 hash of all frames.
    pub fn finish(mut self) -> (Bytes, [u8; 32]) {
        self.seal(true);
        let hash = self.hash.update(&self.frame).finalize();
        (self.frame.freeze(), hash.into())
    }

    fn seal(&mut self, is_last: bool) {
        let start = self.frame.len() - self.open_bytes;
        let tag = self.key.seal(self.number, is_last, &mut self.frame[start..]);
        self.frame.extend_from_slice(&tag);
        self.open_bytes = 0;
        self.number = self.number + 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(secret: &Secret, plaintext: &[u8], step: usize) -> Vec<u8> {
        let mut sealer = Sealer::new(secret);
        let mut file = Vec::new();
        for mut piece in plaintext.chunks(step) {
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
    fn every_size_opens_whatever_the_pieces_were_and_a_cut_file_does_not() {
        let secret = Secret::from_bytes([7; 32]);
        let key = ChunkKey::new(&secret);
        for size in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 4 * CHUNK_BYTES, 9 * CHUNK_BYTES + 5] {
            let plaintext: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let file = sealed(&secret, &plaintext, 1_000);
            assert_eq!(file, sealed(&secret, &plaintext, 1 << 20));
            assert_eq!(file.len() as u64, sealed_size(size as u64));
            let chunks = (0..).zip(file.chunks(SEALED_CHUNK_BYTES));
            let opened: Vec<u8> =
                chunks.flat_map(|(at, one)| open(&key, at, size as u64, one.into()).unwrap()).collect();
            assert_eq!(opened, plaintext);
            if size > CHUNK_BYTES {
                assert!(open(&key, 0, CHUNK_BYTES as u64, file[..SEALED_CHUNK_BYTES].into()).is_err());
            }
        }
    }
}
