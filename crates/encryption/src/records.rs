//! Encrypts the records of append-only files. Each is sealed separately, so that damage affects only the records it
//! hits.

use keyring::SealKey;
use keyring::seal::{DecryptError, OVERHEAD_BYTES, VERSION};
use model::entropy::Entropy;
use std::sync::Arc;

/// The key for the records of one file.
#[derive(Clone)]
pub struct RecordCipher {
    key: SealKey,
    entropy: Arc<dyn Entropy>,
}

impl RecordCipher {
    /// The number of bytes that sealing adds to a record.
    pub const OVERHEAD_BYTES: usize = OVERHEAD_BYTES;

    /// Returns whether these bytes have the form of a sealed record. Others may have it by chance.
    pub fn looks_sealed(sealed: &[u8]) -> bool {
        sealed.len() > OVERHEAD_BYTES && sealed[0] == VERSION
    }

    pub(crate) fn new(key: SealKey, entropy: Arc<dyn Entropy>) -> Self {
        Self { key, entropy }
    }

    /// Encrypts a record. Its position in the file is authenticated with it.
    pub fn seal(&self, position: u64, record: &[u8]) -> Vec<u8> {
        self.key.seal(&*self.entropy, record, &position.to_be_bytes())
    }

    /// Decrypts the record that was read at this position.
    ///
    /// # Errors
    /// It is damaged, from another position, or sealed under another key.
    pub fn open(&self, position: u64, sealed: &[u8]) -> Result<Vec<u8>, DecryptError> {
        self.key.open(sealed, &position.to_be_bytes())
    }
}

impl std::fmt::Debug for RecordCipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Records(..)")
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::file_cipher;

    #[test]
    fn encrypted_record_decrypts_only_at_its_file_position() {
        let cipher = file_cipher(1).record_cipher("a/1").unwrap();
        let sealed = cipher.seal(7, b"a record");
        assert_eq!(cipher.open(7, &sealed).unwrap(), b"a record");
        assert!(cipher.open(8, &sealed).is_err());
        assert!(file_cipher(1).record_cipher("a/2").unwrap().open(7, &sealed).is_err());
        assert!(file_cipher(2).record_cipher("a/1").unwrap().open(7, &sealed).is_err());
    }
}
