//! Public keys of other systems, such as authenticators and identity providers. They only verify.

use aws_lc_rs::signature::{self, ParsedPublicKey, RsaPublicKeyComponents, VerificationAlgorithm};
use serde::{Deserialize, Serialize};

/// A signature algorithm with the encoding of its signatures. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// ECDSA with P-256 and SHA-256; signatures are in DER, as in WebAuthn.
    Es256Der,
    /// ECDSA with P-256 and SHA-256; signatures have 64 bytes, as in JSON Web Signatures.
    Es256Fixed,
    Ed25519,
    /// RSA of 2048 to 8192 bits with PKCS #1 v1.5 and SHA-256.
    Rs256,
}

/// A public key for one algorithm.
pub struct PublicKey(ParsedPublicKey);

impl PublicKey {
    /// Parses a `SubjectPublicKeyInfo` in DER, or a bare curve point. Returns `None` if it is not a key of this
    /// algorithm.
    pub fn parse(algorithm: Algorithm, bytes: &[u8]) -> Option<Self> {
        let algorithm: &'static dyn VerificationAlgorithm = match algorithm {
            Algorithm::Es256Der => &signature::ECDSA_P256_SHA256_ASN1,
            Algorithm::Es256Fixed => &signature::ECDSA_P256_SHA256_FIXED,
            Algorithm::Ed25519 => &signature::ED25519,
            Algorithm::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        };
        ParsedPublicKey::new(algorithm, bytes).ok().map(Self)
    }

    /// Creates a key for [`Algorithm::Rs256`] from two big-endian numbers.
    pub fn from_rsa_components(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        // Some providers write the modulus as a signed number.
        let components = RsaPublicKeyComponents { n: modulus.strip_prefix(&[0]).unwrap_or(modulus), e: exponent };
        components.to_parsed_public_key(&signature::RSA_PKCS1_2048_8192_SHA256).ok().map(Self)
    }

    pub fn is_valid_signature(&self, message: &[u8], signature: &[u8]) -> bool {
        self.0.verify_sig(message, signature).is_ok()
    }
}
