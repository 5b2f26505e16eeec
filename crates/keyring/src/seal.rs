//! Sealing: AES-256-GCM (NIST SP 800-38D) with associated data.
//!
//! Sealed form: version (1) · nonce (12) · ciphertext · tag (16). A failure to open must never reveal its cause: wrong
//! key, wrong context, damage and an unknown version give the same error.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use model::entropy::Entropy;
use zeroize::Zeroizing;

use crate::{MacKey, Secret};

/// Number of bytes that sealing adds to a plaintext.
pub const OVERHEAD_BYTES: usize = 1 + NONCE_SIZE_BYTES + TAG_SIZE_BYTES;

const NONCE_SIZE_BYTES: usize = 12;
const TAG_SIZE_BYTES: usize = 16;
/// The first byte of a sealed value.
pub const VERSION: u8 = 1;

/// A key that seals and opens values.
///
/// With random nonces a key may seal at most 2³² values (SP 800-38D, section 8.3). Rotate it before.
#[derive(Clone)]
pub struct SealKey {
    cipher: std::sync::Arc<LessSafeKey>,
    /// The key from which [`SealKey::seal_deterministic`] derives nonces.
    nonce_key: MacKey,
}

/// The sealed value cannot be opened with this key and context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("decryption failed")]
pub struct DecryptError;

impl SealKey {
    pub fn new(secret: &Secret) -> Self {
        let cipher = UnboundKey::new(&AES_256_GCM, secret.derive("seal: cipher").as_bytes());
        Self::from_parts(cipher.expect("a secret has the length of an AES-256 key"), secret)
    }

    fn from_parts(cipher: UnboundKey, secret: &Secret) -> Self {
        Self {
            cipher: std::sync::Arc::new(LessSafeKey::new(cipher)),
            nonce_key: MacKey::new(&secret.derive("seal: nonces")),
        }
    }

    /// Seals a value with a random nonce. `associated` is authenticated but not stored; opening needs the same data.
    pub fn seal(&self, entropy: &dyn Entropy, plaintext: &[u8], associated: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_SIZE_BYTES];
        entropy.fill(&mut nonce);
        self.seal_with_nonce(nonce, plaintext, associated)
    }

    /// Seals a value with a nonce derived from plaintext and associated data, for callers that must be deterministic.
    /// Equal inputs give equal outputs, so an observer learns that two values are equal, but nothing else.
    pub fn seal_deterministic(&self, plaintext: &[u8], associated: &[u8]) -> Vec<u8> {
        let length = (associated.len() as u64).to_be_bytes();
        let tag = self.nonce_key.sign_parts(&[&length, associated, plaintext]);
        let mut nonce = [0; NONCE_SIZE_BYTES];
        nonce.copy_from_slice(&tag.as_bytes()[..NONCE_SIZE_BYTES]);
        self.seal_with_nonce(nonce, plaintext, associated)
    }

    /// Opens a value sealed by [`SealKey::seal`] or [`SealKey::seal_deterministic`] with the same associated data.
    pub fn open(&self, sealed: &[u8], associated: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let (version, rest) = sealed.split_first().ok_or(DecryptError)?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_SIZE_BYTES>().ok_or(DecryptError)?;
        if *version != VERSION {
            return Err(DecryptError);
        }
        let mut opened = ciphertext.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = match self.cipher.open_in_place(nonce, Aad::from(associated), &mut opened) {
            Ok(plaintext) => plaintext.len(),
            Err(_) => return Err(DecryptError),
        };
        opened.truncate(length);
        Ok(opened)
    }

    /// Wraps another key, with a random nonce.
    pub fn wrap(&self, entropy: &dyn Entropy, secret: &Secret, associated: &[u8]) -> Vec<u8> {
        self.seal(entropy, secret.as_bytes(), associated)
    }

    /// Unwraps a key that [`SealKey::wrap`] wrapped with the same associated data.
    pub fn unwrap(&self, wrapped: &[u8], associated: &[u8]) -> Result<Secret, DecryptError> {
        let opened = Zeroizing::new(self.open(wrapped, associated)?);
        Ok(Secret::from_bytes(opened.as_slice().try_into().map_err(|_| DecryptError)?))
    }

    fn seal_with_nonce(&self, nonce: [u8; NONCE_SIZE_BYTES], plaintext: &[u8], associated: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::with_capacity(plaintext.len() + OVERHEAD_BYTES);
        sealed.push(VERSION);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plaintext);
        let tag = self
            .cipher
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated),
                &mut sealed[1 + NONCE_SIZE_BYTES..],
            )
            .expect("a value in memory is shorter than the 64 GiB that GCM takes");
        sealed.extend_from_slice(tag.as_ref());
        sealed
    }
}

impl std::fmt::Debug for SealKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("SealKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    struct CountingEntropy;

    impl Entropy for CountingEntropy {
        fn fill(&self, bytes: &mut [u8]) {
            for (index, byte) in bytes.iter_mut().enumerate() {
                *byte = index as u8;
            }
        }
    }

    fn key() -> SealKey {
        SealKey::new(&Secret::from_bytes([9; 32]))
    }

    /// Test case 14 of the GCM submission to NIST: a zero key, a zero nonce, one zero block.
    #[test]
    fn gcm_ciphertext_matches_nist_vector() {
        let zero = Secret::from_bytes([0; 32]);
        let raw = UnboundKey::new(&AES_256_GCM, zero.as_bytes()).unwrap();
        let sealed = SealKey::from_parts(raw, &zero).seal_with_nonce([0; 12], &[0; 16], &[]);
        let expected = [
            0xce, 0xa7, 0x40, 0x3d, 0x4d, 0x60, 0x6b, 0x6e, 0x07, 0x4e, 0xc5, 0xd3, 0xba, 0xf3, 0x9d, 0x18, 0xd0, 0xd1,
            0xc8, 0xa7, 0x99, 0x99, 0x6b, 0xf0, 0x26, 0x5b, 0x98, 0xb5, 0xd4, 0x8a, 0xb9, 0x19,
        ];
        assert_eq!(&sealed[13..], &expected);
    }

    proptest! {
        #[test]
        fn sealed_value_decrypts_only_with_same_key_and_associated_data(
            plaintext in proptest::collection::vec(any::<u8>(), 0..300),
            associated in proptest::collection::vec(any::<u8>(), 0..40),
        ) {
            for sealed in [key().seal(&CountingEntropy, &plaintext, &associated), key().seal_deterministic(&plaintext, &associated)] {
                prop_assert_eq!(sealed.len(), plaintext.len() + OVERHEAD_BYTES);
                prop_assert_eq!(&key().open(&sealed, &associated).unwrap(), &plaintext);
                let mut other = associated.clone();
                other.push(0);
                prop_assert_eq!(key().open(&sealed, &other), Err(DecryptError));
                let other_key = SealKey::new(&Secret::from_bytes([8; 32]));
                prop_assert_eq!(other_key.open(&sealed, &associated), Err(DecryptError));
            }
        }

        #[test]
        fn decrypting_arbitrary_bytes_fails(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(key().open(&bytes, b""), Err(DecryptError));
        }
    }

    #[test]
    fn decryption_rejects_bit_flips_and_truncation() {
        let sealed = key().seal(&CountingEntropy, b"cursor at 17", b"tenant 3");
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key().open(&damaged, b"tenant 3"), Err(DecryptError), "bit {bit}");
        }
        for length in 0..sealed.len() {
            assert_eq!(key().open(&sealed[..length], b"tenant 3"), Err(DecryptError), "cut at {length}");
        }
    }

    #[test]
    fn key_unwrapping_returns_key_and_rejects_wrong_length() {
        let secret = Secret::from_bytes([5; 32]);
        assert_eq!(key().unwrap(&key().wrap(&CountingEntropy, &secret, b"file"), b"file"), Ok(secret));
        assert_eq!(key().unwrap(&key().seal(&CountingEntropy, b"short", b"file"), b"file"), Err(DecryptError));
    }

    #[test]
    fn deterministic_nonce_depends_only_on_input() {
        assert_eq!(key().seal_deterministic(b"a", b"b"), key().seal_deterministic(b"a", b"b"));
        assert_ne!(key().seal_deterministic(b"a", b"b")[1..13], key().seal_deterministic(b"b", b"b")[1..13]);
        assert_ne!(key().seal_deterministic(b"bc", b"a")[1..13], key().seal_deterministic(b"c", b"ab")[1..13]);
    }
}
