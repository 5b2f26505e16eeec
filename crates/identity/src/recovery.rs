//! Recovery codes: each replaces one one-time code, for people who have lost their second factor.

use keyring::mac::{MacKey, sha256};
use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of codes that a person gets.
pub const CODE_COUNT: usize = 8;
/// The number of random characters of a code: 60 bits.
const CODE_CHARACTERS: usize = 12;
/// The number of characters between two hyphens.
const GROUP_CHARACTERS: usize = 4;
/// Digits and letters that nobody confuses, 32 of them.
const ALPHABET: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz023456789";

/// The stored form of a code: its SHA-256 hash.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryCode([u8; 32]);

impl fmt::Debug for RecoveryCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RecoveryCode(..)")
    }
}

impl RecoveryCode {
    /// Generates new codes. Returns them as they are shown, once, and as they are stored.
    pub fn generate_set(entropy: &dyn Entropy) -> (Vec<String>, Vec<Self>) {
        let plaintexts: Vec<String> = (0..CODE_COUNT).map(|_| generate_code(entropy)).collect();
        let hashes = plaintexts.iter().map(|code| Self::from_plaintext(code)).collect();
        (plaintexts, hashes)
    }

    /// Returns the stored form of a code, however it is grouped.
    fn from_plaintext(code: &str) -> Self {
        let normalised: String =
            code.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        Self(sha256(format!("holdfast recovery code 1 {normalised}").as_bytes()))
    }

    /// Returns whether this is the stored form of a code.
    pub fn matches(&self, code: &str) -> bool {
        // Comparing MACs takes the same time for every wrong code.
        let key = MacKey::from_bytes(&self.0);
        key.verify(&Self::from_plaintext(code).0, &key.sign(&self.0)).is_ok()
    }

    /// Whether a text can be a recovery code, and not a code of an authenticator.
    pub fn is_well_formed(code: &str) -> bool {
        code.bytes().filter(u8::is_ascii_alphanumeric).count() == CODE_CHARACTERS
    }
}

fn generate_code(entropy: &dyn Entropy) -> String {
    let mut bytes = [0; CODE_CHARACTERS];
    entropy.fill(&mut bytes);
    let characters: Vec<char> = bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect();
    characters.chunks(GROUP_CHARACTERS).map(String::from_iter).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct CountingEntropy;
    impl Entropy for CountingEntropy {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.iter_mut().enumerate().for_each(|(index, byte)| *byte = index as u8);
        }
    }

    #[test]
    fn recovery_code_matches_ignoring_case_and_separators() {
        let (plaintexts, hashes) = RecoveryCode::generate_set(&CountingEntropy);
        assert_eq!((plaintexts.len(), &*plaintexts[0]), (CODE_COUNT, "abcd-efgh-jkmn"));
        for typed in ["abcd-efgh-jkmn", "ABCDEFGHJKMN", "abcd efgh jkmn "] {
            assert!(RecoveryCode::is_well_formed(typed) && hashes[0].matches(typed), "{typed}");
        }
        assert!(!hashes[0].matches("abcd-efgh-jkmm"));
        assert!(!RecoveryCode::is_well_formed("123456"));
        assert_eq!(format!("{:?}", hashes[0]), "RecoveryCode(..)");
    }
}
