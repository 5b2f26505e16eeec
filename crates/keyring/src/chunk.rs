//! Sealing of numbered chunks: AES-256-GCM, so that a part of a large value can be opened alone.
//!
//! A chunk opens only under its own number, and the last one only as the last: chunks can be neither swapped nor cut
//! off. The number is the nonce, so a key seals each number once.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::Secret;
use crate::seal::DecryptError;

/// Number of bytes that sealing adds to a chunk.
pub const TAG_SIZE_BYTES: usize = 16;

/// The key of one value that is sealed in chunks.
pub struct ChunkKey(LessSafeKey);

impl ChunkKey {
    /// Creates a key from a secret that belongs to this value alone.
    pub fn new(secret: &Secret) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, secret.as_bytes());
        Self(LessSafeKey::new(key.expect("a secret has the length of an AES-256 key")))
    }

    /// Seals a chunk in place, and returns the tag that belongs behind it.
    pub fn seal(&self, number: u64, is_last: bool, chunk: &mut [u8]) -> [u8; TAG_SIZE_BYTES] {
        let tag = self.0.seal_in_place_separate_tag(nonce(number, is_last), Aad::empty(), chunk);
        let tag = tag.expect("a chunk is shorter than the 64 GiB that GCM takes");
        tag.as_ref().try_into().expect("the tag of GCM has 16 bytes")
    }

    /// Opens a chunk with its tag in place, and returns the plaintext.
    pub fn open<'a>(&self, number: u64, is_last: bool, sealed: &'a mut [u8]) -> Result<&'a [u8], DecryptError> {
        let opened = self.0.open_in_place(nonce(number, is_last), Aad::empty(), sealed);
        opened.map(|plaintext| &*plaintext).map_err(|_| DecryptError)
    }
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

impl std::fmt::Debug for ChunkKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("ChunkKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_chunk_decrypts_only_at_its_position() {
        let key = ChunkKey::new(&Secret::from_bytes([9; 32]));
        let mut sealed = b"the second of three".to_vec();
        let tag = key.seal(1, false, &mut sealed);
        sealed.extend_from_slice(&tag);
        assert_eq!(key.open(1, false, &mut sealed.clone()).unwrap(), b"the second of three");
        for (number, is_last) in [(0, false), (2, false), (1, true)] {
            assert_eq!(key.open(number, is_last, &mut sealed.clone()), Err(DecryptError));
        }
        let other_key = ChunkKey::new(&Secret::from_bytes([8; 32]));
        assert_eq!(other_key.open(1, false, &mut sealed.clone()), Err(DecryptError));
        for offset in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[offset] ^= 1;
            assert_eq!(key.open(1, false, &mut damaged), Err(DecryptError), "byte {offset}");
        }
    }
}
