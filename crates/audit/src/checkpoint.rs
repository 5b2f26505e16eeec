//! Checkpoints: the signed size and root of a log. The formats are C2SP tlog-checkpoint and signed-note, with Ed25519.
//!
//! [`Checkpoint::open`] is the only reader, so every checkpoint that it returns has a verified signature.

mod cosignature;
mod note;

pub use cosignature::{CosignerKey, cosign};
pub use note::{NOTE_SIZE_BYTES_MAX, Note, NoteError, NoteKey, NoteSignature, NoteSigner};

use crate::merkle::Hash;

/// Maximum number of extension lines in a checkpoint.
pub const EXTENSIONS_MAX: usize = 16;

/// The size and root hash of a log at one point in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The unique name of the log, without a scheme, like `holdfast/<cluster>/<region>/<group>`.
    pub origin: String,
    /// The number of entries.
    pub size: u64,
    pub root: Hash,
    /// Further signed lines. Holdfast writes at most one, `first N`, after entries before index N have been purged.
    pub extensions: Vec<String>,
}

/// The prefix of the extension line with the index of the first retained entry.
const FIRST_INDEX_PREFIX: &str = "first ";

/// The reason why a checkpoint is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The note is malformed, or not signed by the key.
    #[error("invalid note: {0}")]
    Note(#[from] NoteError),
    /// The note is signed, but its text is not a checkpoint.
    #[error("the signed text is not a checkpoint")]
    NotACheckpoint,
    /// The key signed the checkpoint for a log of another name.
    #[error("the checkpoint belongs to another log")]
    OriginMismatch,
}

impl Checkpoint {
    /// Creates a checkpoint without extensions.
    pub fn new(origin: impl Into<String>, size: u64, root: Hash) -> Self {
        Self { origin: origin.into(), size, root, extensions: Vec::new() }
    }

    /// Records the index of the first retained entry, unless it is 0.
    #[must_use]
    pub fn with_first_index(mut self, first_index: u64) -> Self {
        self.extensions.extend((first_index > 0).then(|| format!("{FIRST_INDEX_PREFIX}{first_index}")));
        self
    }

    /// Returns the index of the first retained entry. Earlier ones were purged after their retention period.
    pub fn first_index(&self) -> u64 {
        self.extensions.iter().find_map(|line| line.strip_prefix(FIRST_INDEX_PREFIX)?.parse().ok()).unwrap_or(0)
    }

    /// Signs the checkpoint. The signer's name should be the origin.
    pub fn sign(&self, signer: &NoteSigner) -> Result<Note, CheckpointError> {
        let text = self.to_text();
        // The text must parse back, or the log would publish a checkpoint that no one accepts.
        if Self::parse(&text).as_ref() != Some(self) {
            return Err(CheckpointError::NotACheckpoint);
        }
        Ok(Note::new(text)?.sign(signer))
    }

    /// Parses a note, verifies the signature of `key`, and checks that the checkpoint's origin is the key's name.
    pub fn open(note: &str, key: &NoteKey) -> Result<Self, CheckpointError> {
        let note = Note::parse(note)?;
        note.verify(key)?;
        let checkpoint = Self::parse(note.text()).ok_or(CheckpointError::NotACheckpoint)?;
        if checkpoint.origin == key.name() { Ok(checkpoint) } else { Err(CheckpointError::OriginMismatch) }
    }

    /// Returns the text to sign.
    fn to_text(&self) -> String {
        let mut text = format!("{}\n{}\n{}\n", self.origin, self.size, self.root);
        for line in &self.extensions {
            text.push_str(line);
            text.push('\n');
        }
        text
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        let origin = lines.next()?;
        let size = lines.next()?;
        let root = lines.next()?;
        let extensions: Vec<_> = lines.map(str::to_owned).collect();
        let checkpoint =
            Self { origin: origin.to_owned(), size: size.parse().ok()?, root: Hash::from_base64(root)?, extensions };
        let is_valid = !origin.is_empty()
            && checkpoint.extensions.len() <= EXTENSIONS_MAX
            && checkpoint.extensions.iter().all(|line| !line.is_empty())
            && checkpoint.to_text() == text;
        is_valid.then_some(checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use keyring::{Secret, SigningKey};
    use proptest::prelude::*;

    use super::*;
    use crate::merkle::leaf_hash;

    const ORIGIN: &str = "holdfast/demo/eu/0";

    fn signer(name: &str, seed: u8) -> NoteSigner {
        NoteSigner::new(name, SigningKey::from_seed(Secret::from_bytes([seed; 32]))).unwrap()
    }

    #[test]
    fn signed_checkpoint_round_trips() {
        let signer = signer(ORIGIN, 1);
        let checkpoint = Checkpoint::new(ORIGIN, 17, leaf_hash(b"x"));
        let note = checkpoint.sign(&signer).unwrap().to_string();
        let lines: Vec<_> = note.lines().collect();
        assert_eq!(lines[..2], [ORIGIN, "17"]);
        assert_eq!(lines[2], leaf_hash(b"x").to_base64());
        assert_eq!(lines[3], "");
        assert!(lines[4].starts_with("— holdfast/demo/eu/0 "));
        assert_eq!(Checkpoint::open(&note, &signer.public_key()), Ok(checkpoint));
    }

    #[test]
    fn checkpoint_verifies_only_with_key_of_its_own_log() {
        let note = Checkpoint::new(ORIGIN, 17, leaf_hash(b"x")).sign(&signer(ORIGIN, 1)).unwrap().to_string();
        let open_error = |key: &NoteSigner| Checkpoint::open(&note, &key.public_key()).unwrap_err();
        assert_eq!(open_error(&signer(ORIGIN, 2)), CheckpointError::Note(NoteError::NotSigned));
        assert_eq!(open_error(&signer("holdfast/demo/us/0", 1)), CheckpointError::Note(NoteError::NotSigned));
        let other = signer("witness", 1);
        let cosigned = Note::parse(&note).unwrap().sign(&other).to_string();
        assert_eq!(Checkpoint::open(&cosigned, &other.public_key()), Err(CheckpointError::OriginMismatch));
        assert!(Checkpoint::open(&cosigned, &signer(ORIGIN, 1).public_key()).is_ok());
    }

    #[test]
    fn signed_but_malformed_checkpoint_text_is_rejected() {
        let signer = signer(ORIGIN, 1);
        let root = leaf_hash(b"x");
        for text in [
            format!("{ORIGIN}\n017\n{root}\n"),
            format!("{ORIGIN}\n+17\n{root}\n"),
            format!("{ORIGIN}\n17\nAAAA\n"),
            format!("{ORIGIN}\n17\n"),
            format!("{ORIGIN}\n-1\n{root}\n"),
            format!("\n17\n{root}\n"),
        ] {
            let note = Note::new(text.clone()).unwrap().sign(&signer).to_string();
            assert_eq!(Checkpoint::open(&note, &signer.public_key()), Err(CheckpointError::NotACheckpoint), "{text}");
        }
        assert_eq!(Checkpoint::new("a\nb", 1, root).sign(&signer).unwrap_err(), CheckpointError::NotACheckpoint);
    }

    proptest! {
        #[test]
        fn checkpoint_with_any_flipped_bit_is_rejected(bit in any::<usize>(), size in any::<u64>()) {
            let signer = signer(ORIGIN, 1);
            let checkpoint = Checkpoint::new(ORIGIN, size, leaf_hash(b"x"));
            let mut note = checkpoint.sign(&signer).unwrap().to_string().into_bytes();
            let bit = bit % (note.len() * 8);
            note[bit / 8] ^= 1 << (bit % 8);
            if let Ok(note) = String::from_utf8(note) {
                prop_assert!(Checkpoint::open(&note, &signer.public_key()).is_err());
            }
        }

        #[test]
        fn checkpoint_parser_never_panics(text in "(.|\n){0,300}") {
            let _ = Checkpoint::open(&text, &signer(ORIGIN, 1).public_key());
            let _ = Checkpoint::parse(&text);
        }
    }
}
