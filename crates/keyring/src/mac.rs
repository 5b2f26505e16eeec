//! HMAC-SHA256 (RFC 2104). Tags must only be compared in constant time.

use aws_lc_rs::{constant_time, digest, hmac};

use crate::{KeyError, Secret, encoding};

/// Length of a tag in bytes.
pub const TAG_SIZE_BYTES: usize = 32;

/// Returns the SHA-256 hash of bytes, for external protocols that sign it. Without a signature the hash authenticates
/// nothing.
pub fn sha256(bytes: &[u8]) -> [u8; TAG_SIZE_BYTES] {
    let mut hash = [0; TAG_SIZE_BYTES];
    hash.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    hash
}

/// Returns the SHA-1 hash of bytes, for lookups in lists that are keyed by it. Never use it for integrity.
pub fn sha1(bytes: &[u8]) -> [u8; 20] {
    let mut hash = [0; 20];
    hash.copy_from_slice(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref());
    hash
}

/// A key that creates and verifies tags.
#[derive(Clone)]
pub struct MacKey(hmac::Key);

/// The tag of a message. It has no `PartialEq`, so that tags are only compared with [`MacKey::verify`].
#[derive(Debug, Clone, Copy)]
pub struct Tag([u8; TAG_SIZE_BYTES]);

/// The tag does not match the message and key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("message authentication failed")]
pub struct InvalidTagError;

impl MacKey {
    pub fn new(secret: &Secret) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// Creates a key from bytes of any length (RFC 2104), for secrets that are shared with external systems.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    pub fn sign(&self, message: &[u8]) -> Tag {
        self.sign_parts(&[message])
    }

    /// Returns the tag of the concatenated `parts`. The caller must add length prefixes to parts of variable length.
    pub fn sign_parts(&self, parts: &[&[u8]]) -> Tag {
        let mut context = hmac::Context::with_key(&self.0);
        for part in parts {
            context.update(part);
        }
        let mut tag = Tag([0; TAG_SIZE_BYTES]);
        tag.0.copy_from_slice(context.sign().as_ref());
        tag
    }

    /// Verifies a tag in constant time.
    pub fn verify(&self, message: &[u8], tag: &Tag) -> Result<(), InvalidTagError> {
        self.verify_parts(&[message], tag)
    }

    /// Verifies a tag over the concatenated `parts` in constant time.
    pub fn verify_parts(&self, parts: &[&[u8]], tag: &Tag) -> Result<(), InvalidTagError> {
        constant_time::verify_slices_are_equal(&self.sign_parts(parts).0, &tag.0).map_err(|_| InvalidTagError)
    }
}

impl std::fmt::Debug for MacKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("MacKey(..)")
    }
}

impl Tag {
    /// Creates a tag from received bytes. It is untrusted until verified.
    pub const fn from_bytes(bytes: [u8; TAG_SIZE_BYTES]) -> Self {
        Self(bytes)
    }

    /// Creates a tag from a slice, which must have the length of a tag.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, KeyError> {
        encoding::from_slice(bytes).map(Self)
    }

    pub fn as_bytes(&self) -> &[u8; TAG_SIZE_BYTES] {
        &self.0
    }
}

encoding::serde_as_bytes!(Tag);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// RFC 4231 pads keys shorter than the block with zeros, so a padded key of 32 bytes reproduces its first two
    /// cases.
    #[test]
    fn hmac_tags_match_rfc_4231_vectors() {
        let mut key = [0; 32];
        key[..20].fill(0x0b);
        let tag = MacKey::new(&Secret::from_bytes(key)).sign(b"Hi There");
        let expected = [
            0xb0, 0x34, 0x4c, 0x61, 0xd8, 0xdb, 0x38, 0x53, 0x5c, 0xa8, 0xaf, 0xce, 0xaf, 0x0b, 0xf1, 0x2b, 0x88, 0x1d,
            0xc2, 0x00, 0xc9, 0x83, 0x3d, 0xa7, 0x26, 0xe9, 0x37, 0x6c, 0x2e, 0x32, 0xcf, 0xf7,
        ];
        assert_eq!(tag.as_bytes(), &expected);

        let mut key = [0; 32];
        key[..4].copy_from_slice(b"Jefe");
        let tag = MacKey::new(&Secret::from_bytes(key)).sign(b"what do ya want for nothing?");
        let expected = [
            0x5b, 0xdc, 0xc1, 0x46, 0xbf, 0x60, 0x75, 0x4e, 0x6a, 0x04, 0x24, 0x26, 0x08, 0x95, 0x75, 0xc7, 0x5a, 0x00,
            0x3f, 0x08, 0x9d, 0x27, 0x39, 0x83, 0x9d, 0xec, 0x58, 0xb9, 0x64, 0xec, 0x38, 0x43,
        ];
        assert_eq!(tag.as_bytes(), &expected);
        assert_eq!(MacKey::from_bytes(b"Jefe").sign(b"what do ya want for nothing?").as_bytes(), &expected);
    }

    proptest! {
        #[test]
        fn flipped_bit_fails_hmac_verification(message in proptest::collection::vec(any::<u8>(), 1..200), bit in any::<usize>()) {
            let key = MacKey::new(&Secret::from_bytes([3; 32]));
            let tag = key.sign(&message);
            prop_assert_eq!(key.verify(&message, &tag), Ok(()));
            let mut other = message.clone();
            other[bit / 8 % message.len()] ^= 1 << (bit % 8);
            prop_assert_eq!(key.verify(&other, &tag), Err(InvalidTagError));
            let mut bytes = *tag.as_bytes();
            bytes[bit / 8 % TAG_SIZE_BYTES] ^= 1 << (bit % 8);
            prop_assert_eq!(key.verify(&message, &Tag::from_bytes(bytes)), Err(InvalidTagError));
        }
    }

    #[test]
    fn hmac_of_parts_equals_hmac_of_concatenation() {
        let key = MacKey::new(&Secret::from_bytes([3; 32]));
        assert_eq!(key.sign_parts(&[b"ab", b"", b"c"]).as_bytes(), key.sign(b"abc").as_bytes());
    }
}
