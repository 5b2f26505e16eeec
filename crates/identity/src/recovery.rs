//! Recovery codes: each replaces one one-time code, for people who have lost their second factor.

use keyring::mac::{MacKey, sha256};
use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of codes that a person gets.
pub const CODES: usize = 8;
/// The number of random characters of a code: 60 bits.
const CHARACTERS: usize = 12;
/// The number of characters between two hyphens.
const GROUP: usize = 4;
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
    pub fn draw(entropy: &dyn Entropy) -> (Vec<String>, Vec<Self>) {
        let shown: Vec<String> = (0..CODES).map(|_| generate_code(entropy)).collect();
        let stored = shown.iter().map(|code| Self::of(code)).collect();
        (shown, stored)
    }

    /// Returns the stored form of a code, however it is grouped.
    fn of(code: &str) -> Self {
        let plain: String = code.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        Self(sha256(format!("holdfast recovery code 1 {plain}").as_bytes()))
    }

    /// Returns whether this is the stored form of a code.
    pub fn is(&self, code: &str) -> bool {
        // Comparing MACs takes the same time for every wrong code.
        let key = MacKey::from_bytes(&self.0);
        key.verify(&Self::of(code).0, &key.sign(&self.0)).is_ok()
    }

    /// Whether a text can be a recovery code, and not a code of an authenticator.
    pub fn is_well_formed(code: &str) -> bool {
        code.bytes().filter(u8::is_ascii_alphanumeric).count() == CHARACTERS
    }
}

fn generate_code(entropy: &dyn Entropy) -> String {
    let mut bytes = [0; CHARACTERS];
    entropy.fill(&mut bytes);
    let characters: Vec<char> = bytes.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect();
    characters.chunks(GROUP).map(String::from_iter).collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed;
    impl Entropy for Fixed {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.iter_mut().enumerate().for_each(|(at, byte)| *byte = at as u8);
        }
    }

    #[test]
    fn a_code_is_known_however_it_is_typed() {
        let (shown, stored) = RecoveryCode::draw(&Fixed);
        assert_eq!((shown.len(), &*shown[0]), (CODES, "abcd-efgh-jkmn"));
        for typed in ["abcd-efgh-jkmn", "ABCDEFGHJKMN", "abcd efgh jkmn "] {
            assert!(RecoveryCode::is_well_formed(typed) && stored[0].is(typed), "{typed}");
        }
        assert!(!stored[0].is("abcd-efgh-jkmm"));
        assert!(!RecoveryCode::is_well_formed("123456"));
        assert_eq!(format!("{:?}", stored[0]), "RecoveryCode(..)");
    }
}
