//! C2SP tlog-cosignature with Ed25519 (type 0x04): a witness's statement that at some time a checkpoint continued the
//! last one that it had signed.
//!
//! The signed message has a header of its own, so a cosignature never passes for the signature of a log.

use std::fmt;
use std::str::FromStr;

use keyring::{SigningKey, VerifyingKey};

use super::note::{Note, NoteError, NoteKey};

const COSIGNATURE_TYPE: u8 = 4;

/// The public audit key of a region, named `holdfast/<cluster>/<region>`. It verifies the region's cosignatures, and
/// the checkpoints of its own logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CosignerKey(NoteKey);

/// Adds a cosignature with a time in Unix seconds. `public_key` must be the public half of `key`.
pub fn cosign(note: Note, public_key: &CosignerKey, key: &SigningKey, time_seconds: u64) -> Note {
    let signature = key.sign(signed_message(&note, time_seconds).as_bytes());
    let timed_signature = [time_seconds.to_be_bytes().as_slice(), signature.as_bytes().as_slice()].concat();
    note.with_signature(&public_key.0, COSIGNATURE_TYPE, timed_signature)
}

impl CosignerKey {
    pub fn new(cluster: &str, region: &str, key: VerifyingKey) -> Result<Self, NoteError> {
        NoteKey::new(format!("holdfast/{cluster}/{region}"), key).map(Self)
    }

    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Returns whether both have the same key, under whatever names.
    pub fn is_same_key(&self, other: &Self) -> bool {
        self.0.verifying_key() == other.0.verifying_key()
    }

    /// Returns the same key under the name of a log.
    pub fn to_log_key(&self, origin: &str) -> Result<NoteKey, NoteError> {
        NoteKey::new(origin, *self.0.verifying_key())
    }

    /// Verifies the key's cosignature of a note, and returns its time in Unix seconds.
    pub fn verify(&self, note: &Note) -> Result<u64, NoteError> {
        let timed_signature = note.find_signature(&self.0, COSIGNATURE_TYPE)?;
        let (time, signature) = timed_signature.split_first_chunk::<8>().ok_or(NoteError::BadSignature)?;
        let time_seconds = u64::from_be_bytes(*time);
        self.0.verify_signature(&signed_message(note, time_seconds), signature).map(|()| time_seconds)
    }
}

impl fmt::Display for CosignerKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0.to_text(COSIGNATURE_TYPE))
    }
}

impl FromStr for CosignerKey {
    type Err = NoteError;

    fn from_str(text: &str) -> Result<Self, NoteError> {
        NoteKey::parse(text, COSIGNATURE_TYPE).map(Self)
    }
}

fn signed_message(note: &Note, time_seconds: u64) -> String {
    format!("cosignature/v1\ntime {time_seconds}\n{}", note.text())
}

#[cfg(test)]
mod tests {
    use keyring::Secret;

    use super::*;

    /// Test vectors, computed as the specification says with Python's `cryptography`. The seed is 32 bytes of value 7.
    const KEY: &str = "holdfast/c/us+5f5fc780+BOpKbGPinFIKvvVQexMuxfmVR3auvr57kkIe6mkURtIs";
    const SIGNATURE: &str =
        "X1/HgAAAAABkGFDLyImO/kkLKIZua7YPYkJItWFqp1+UZfqQEot7MQVhGDjMVFKD8HnSzdkSK9k+k0RhhPySCFP6osY2kqLbEBEqBw==";

    #[test]
    fn checkpoint_cosignature_matches_test_vector() {
        let key = SigningKey::from_seed(Secret::from_bytes([7; 32]));
        let public_key = CosignerKey::new("c", "us", key.verifying_key()).unwrap();
        assert_eq!(public_key.to_string(), KEY);
        assert_eq!(KEY.parse::<CosignerKey>().unwrap(), public_key);
        let text = cosign(Note::new("log\n1\n".into()).unwrap(), &public_key, &key, 1_679_315_147).to_string();
        assert_eq!(text, format!("log\n1\n\n— holdfast/c/us {SIGNATURE}\n"));
        let note = Note::parse(&text).unwrap();
        assert_eq!(public_key.verify(&note), Ok(1_679_315_147));
        assert_eq!(note.verify(&public_key.to_log_key(public_key.name()).unwrap()), Err(NoteError::NotSigned));
        assert_eq!(public_key.verify(&Note::parse(&text.replacen('1', "2", 1)).unwrap()), Err(NoteError::BadSignature));
    }
}
