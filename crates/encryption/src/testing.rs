//! Fixed keys for the tests of this crate and of others. A real node must never use them.

use crate::{FileCipher, StoreKey};
use keyring::Secret;
use model::entropy::Entropy;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Deterministic entropy: different bytes in each call, and the same sequence in each run.
#[derive(Default)]
pub struct CountingEntropy(AtomicU64);

impl Entropy for CountingEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        let number = self.0.fetch_add(1, Ordering::Relaxed);
        bytes.iter_mut().zip((number..).flat_map(u64::to_le_bytes)).for_each(|(byte, next)| *byte = next);
    }
}

/// Returns a known store key.
pub fn store_key(seed: u8) -> StoreKey {
    StoreKey::new(
        Secret::from_bytes([seed; 32]),
        &[Secret::from_bytes([!seed; 32])],
        Arc::new(CountingEntropy::default()),
    )
}

/// Returns a [`FileCipher`] that encrypts under a known store key.
pub fn file_cipher(seed: u8) -> FileCipher {
    FileCipher::encrypted(store_key(seed))
}
