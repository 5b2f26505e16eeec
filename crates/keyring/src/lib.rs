//! Keys for signing, message authentication, sealing and encryption at rest.
//!
//! There is one type for each use: [`SigningKey`] (Ed25519), [`MacKey`] (HMAC), [`SealKey`] for small values, and
//! [`ChunkKey`] and [`StreamKey`] for files.
//!
//! This is the only crate that handles key material and calls aws-lc-rs. It generates no randomness itself (callers
//! pass [`model::entropy::Entropy`]) and reads no files or clocks. It must never print a key, and never reveal why a
//! sealed value could not be opened.

pub mod chunk;
pub mod mac;
pub mod public;
pub mod seal;
pub mod secret;
pub mod signing;
pub mod stream;

mod encoding;

pub use chunk::ChunkKey;
pub use mac::{MacKey, Tag};
pub use seal::SealKey;
pub use secret::Secret;
pub use signing::{Signature, SigningKey, VerifyingKey};
pub use stream::StreamKey;

/// An error in decoding a key or a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The text is not standard base64.
    #[error("not base64")]
    NotBase64,
    /// The number of bytes does not match this kind of key.
    #[error("wrong length: {found} bytes instead of {expected}")]
    WrongLength { expected: usize, found: usize },
    /// The PKCS#8 document is not an Ed25519 private key.
    #[error("not an Ed25519 PKCS#8 document")]
    NotEd25519,
}
