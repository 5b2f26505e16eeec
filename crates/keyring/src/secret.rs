//! Secrets of 32 bytes: the stored form of every symmetric key and of a signing key's seed. A secret must never appear
//! in `Debug` output, and is overwritten on drop.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use model::entropy::Entropy;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use crate::{KeyError, encoding};

pub const SECRET_SIZE_BYTES: usize = 32;

/// A secret of 32 bytes.
///
/// Serialised as raw bytes in binary formats and as base64 in readable ones, for key files and the control plane's
/// state only.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Secret([u8; SECRET_SIZE_BYTES]);

impl Secret {
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut secret = Self([0; SECRET_SIZE_BYTES]);
        entropy.fill(&mut secret.0);
        secret
    }

    /// Creates a secret from bytes that are already uniformly random.
    pub const fn from_bytes(bytes: [u8; SECRET_SIZE_BYTES]) -> Self {
        Self(bytes)
    }

    /// Decodes the stored form: standard base64. Ignores surrounding white space.
    pub fn from_base64(text: &str) -> Result<Self, KeyError> {
        encoding::from_base64(text).map(Self)
    }

    /// Returns the stored form, which is overwritten on drop.
    pub fn to_base64(&self) -> Zeroizing<String> {
        Zeroizing::new(encoding::to_base64(&self.0))
    }

    /// Returns the bytes, for the operations of this crate and for key files.
    pub fn as_bytes(&self) -> &[u8; SECRET_SIZE_BYTES] {
        &self.0
    }

    /// Derives a secret for one purpose. Neither this secret nor others derived from it can be computed from the
    /// result. Uses HKDF-Expand with SHA-256 (RFC 5869, section 2.3), one block.
    pub fn derive(&self, purpose: &str) -> Self {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        context.update(purpose.as_bytes());
        context.update(&[1]);
        let mut derived = Self([0; SECRET_SIZE_BYTES]);
        derived.0.copy_from_slice(context.sign().as_ref());
        derived
    }
}

encoding::serde_as_bytes!(Secret);

/// Compares in constant time.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl Eq for Secret {}

impl std::fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_round_trips_through_base64() {
        let secret = Secret::from_bytes([7; 32]);
        assert_eq!(Secret::from_base64(&format!("{}\n", *secret.to_base64())).unwrap(), secret);
    }

    #[test]
    fn secret_from_base64_rejects_invalid_input() {
        assert_eq!(Secret::from_base64("AAAA"), Err(KeyError::WrongLength { expected: 32, found: 3 }));
        assert_eq!(Secret::from_base64("not base64!"), Err(KeyError::NotBase64));
    }

    #[test]
    fn secrets_derived_for_different_purposes_differ() {
        let secret = Secret::from_bytes([7; 32]);
        assert_ne!(secret.derive("page"), secret.derive("session"));
        assert_ne!(secret.derive("page"), secret);
        assert_eq!(secret.derive("page"), secret.derive("page"));
    }

    #[test]
    fn debug_output_hides_secret() {
        assert_eq!(format!("{:?}", Secret::from_bytes([0xAB; 32])), "Secret(..)");
    }
}
