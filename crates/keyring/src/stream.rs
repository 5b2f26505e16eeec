//! Encryption in place at any offset: AES-256 in counter mode (NIST SP 800-38A).
//!
//! It authenticates nothing. Content needs its own checksums, and an offset must never be written twice with different
//! content under one key.

use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};

use crate::Secret;

const BLOCK_SIZE_BYTES: usize = 16;

/// The key of one stream of bytes, such as a file.
pub struct StreamKey(EncryptingKey);

impl StreamKey {
    /// Creates a key from a secret that belongs to this stream alone.
    pub fn new(secret: &Secret) -> Self {
        let key = UnboundCipherKey::new(&AES_256, secret.as_bytes());
        Self(key.and_then(EncryptingKey::ctr).expect("a secret has the length of an AES-256 key"))
    }

    /// Encrypts or decrypts the bytes that begin at `offset` of the stream.
    pub fn apply(&self, offset: u64, bytes: &mut [u8]) {
        let block = u128::from(offset / BLOCK_SIZE_BYTES as u64);
        let skipped = (offset % BLOCK_SIZE_BYTES as u64) as usize;
        if skipped == 0 {
            return self.apply_blocks(block, bytes);
        }
        // The offset is inside a block: process the bytes up to the next boundary in a padded buffer.
        let (head, rest) = bytes.split_at_mut(bytes.len().min(BLOCK_SIZE_BYTES - skipped));
        let mut buffer = [0; BLOCK_SIZE_BYTES];
        let range = skipped..skipped + head.len();
        buffer[range.clone()].copy_from_slice(head);
        self.apply_blocks(block, &mut buffer);
        head.copy_from_slice(&buffer[range]);
        self.apply_blocks(block + 1, rest);
    }

    /// Encrypts or decrypts bytes that begin with the block of this number.
    fn apply_blocks(&self, block: u128, bytes: &mut [u8]) {
        let counter = EncryptionContext::Iv128(block.to_be_bytes().into());
        self.0.less_safe_encrypt(bytes, counter).expect("counter mode takes any length");
    }
}

impl std::fmt::Debug for StreamKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("StreamKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn from_hex<const N: usize>(text: &str) -> [u8; N] {
        std::array::from_fn(|index| u8::from_str_radix(&text[2 * index..2 * index + 2], 16).unwrap())
    }

    /// Test vector F.5.5 of SP 800-38A.
    #[test]
    fn ctr_ciphertext_matches_nist_vector() {
        let key = from_hex("603deb1015ca71be2b73aef0857d77811f352c073b6108d72d9810a30914dff4");
        let counter = u128::from_be_bytes(from_hex("f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff"));
        let mut text: [u8; 32] = from_hex("6bc1bee22e409f96e93d7e117393172aae2d8a571e03ac9c9eb76fac45af8e51");
        StreamKey::new(&Secret::from_bytes(key)).apply_blocks(counter, &mut text);
        assert_eq!(text, from_hex::<32>("601ec313775789a5b7a7f504bbf3d228f443e3ca4d62b59aca84e990cacaf5c5"));
    }

    proptest! {
        #[test]
        fn stream_encryption_in_two_calls_matches_single_call(
            plaintext in proptest::collection::vec(any::<u8>(), 0..200),
            start in 0_u64..u64::MAX / 2, cut: proptest::sample::Index,
        ) {
            let key = StreamKey::new(&Secret::from_bytes([9; 32]));
            let mut in_one_call = plaintext.clone();
            key.apply(start, &mut in_one_call);
            let mut in_two_calls = plaintext.clone();
            let cut = cut.index(plaintext.len() + 1);
            let (front, back) = in_two_calls.split_at_mut(cut);
            key.apply(start + cut as u64, back);
            key.apply(start, front);
            prop_assert_eq!(&in_two_calls, &in_one_call);
            prop_assert!(plaintext.len() < 8 || in_one_call != plaintext);
            key.apply(start, &mut in_one_call);
            prop_assert_eq!(in_one_call, plaintext);
        }
    }
}
