//! C2SP signed-note with Ed25519 (type 0x01): a text, a blank line, and lines of signatures.
//!
//! Signatures by unknown keys are ignored. A note is refused if the signature of the known key does not verify.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyring::{Signature, SigningKey, VerifyingKey};
use sha2::{Digest as _, Sha256};

/// The size of the largest note that is read, in bytes.
pub const NOTE_SIZE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of signature lines in a note.
pub const SIGNATURES_MAX: usize = 100;

const ED25519_TYPE: u8 = 1;
const LINE_PREFIX: &str = "— ";
const ID_SIZE_BYTES: usize = 4;

/// A text with signatures, which are not verified yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    text: String,
    signatures: Vec<NoteSignature>,
}

/// A signature line of a note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoteSignature {
    name: String,
    id: [u8; ID_SIZE_BYTES],
    signature: Vec<u8>,
}

/// A named public key. Its text form is `<name>+<id in hex>+<base64 of type and key>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoteKey {
    name: String,
    key: VerifyingKey,
}

/// A named key that signs notes.
#[derive(Debug, Clone)]
pub struct NoteSigner {
    name: String,
    key: SigningKey,
}

/// The reason why a note, a name or a key is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// The text is not in the form of a signed note.
    #[error("malformed signed note")]
    Malformed,
    /// The note has no signature by the key.
    #[error("not signed by the key")]
    NotSigned,
    /// A signature has the key's name and id and does not verify.
    #[error("the signature does not verify")]
    BadSignature,
    /// A name is empty or has a space, a plus or a control character.
    #[error("invalid key name")]
    BadName,
    /// A text is not the form of an Ed25519 key.
    #[error("invalid Ed25519 verifier key")]
    BadKey,
}

impl Note {
    /// Creates an unsigned note. The text must end with a line feed and have no control characters but line feeds.
    pub fn new(text: String) -> Result<Self, NoteError> {
        let is_valid = text.ends_with('\n') && text.len() <= NOTE_SIZE_BYTES_MAX && !has_control_chars(&text);
        if is_valid { Ok(Self { text, signatures: Vec::new() }) } else { Err(NoteError::Malformed) }
    }

    /// Adds a signature.
    #[must_use]
    pub fn sign(self, signer: &NoteSigner) -> Self {
        let signature = signer.key.sign(self.text.as_bytes()).as_bytes().to_vec();
        self.with_signature(&signer.public_key(), ED25519_TYPE, signature)
    }

    /// Adds a signature line. `kind` is the signature type of the format.
    pub(super) fn with_signature(mut self, key: &NoteKey, kind: u8, signature: Vec<u8>) -> Self {
        self.signatures.push(NoteSignature { name: key.name.clone(), id: key.id(kind), signature });
        self
    }

    /// Parses a note, without verifying its signatures.
    pub fn parse(note: &str) -> Result<Self, NoteError> {
        if note.len() > NOTE_SIZE_BYTES_MAX || has_control_chars(note) {
            return Err(NoteError::Malformed);
        }
        // The text may contain blank lines itself, so the last one separates it from the signatures.
        let end = note.rfind("\n\n").ok_or(NoteError::Malformed)?;
        let text = &note[..=end];
        let lines = &note[end + 2..];
        let lines: Vec<_> = lines.strip_suffix('\n').ok_or(NoteError::Malformed)?.split('\n').collect();
        if lines.len() > SIGNATURES_MAX {
            return Err(NoteError::Malformed);
        }
        let signatures = lines.into_iter().map(NoteSignature::parse).collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), signatures })
    }

    /// Returns the text with its last line feed.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn signatures(&self) -> &[NoteSignature] {
        &self.signatures
    }

    /// Checks that exactly one signature is by the key, and that it verifies.
    pub fn verify(&self, key: &NoteKey) -> Result<(), NoteError> {
        key.verify_signature(&self.text, self.find_signature(key, ED25519_TYPE)?)
    }

    /// Returns the key's signature of type `kind`, without verifying it. More than one such signature is an error.
    pub(super) fn find_signature(&self, key: &NoteKey, kind: u8) -> Result<&[u8], NoteError> {
        let id = key.id(kind);
        let mut matching = self.signatures.iter().filter(|line| line.name == key.name && line.id == id);
        let line = matching.next().ok_or(NoteError::NotSigned)?;
        if matching.next().is_some() {
            return Err(NoteError::BadSignature);
        }
        Ok(&line.signature)
    }
}

impl fmt::Display for Note {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{}", self.text)?;
        for line in &self.signatures {
            let bytes = [line.id.as_slice(), &line.signature].concat();
            writeln!(formatter, "{LINE_PREFIX}{} {}", line.name, STANDARD.encode(bytes))?;
        }
        Ok(())
    }
}

impl NoteSignature {
    /// Returns the name in the signature line, which is not verified.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn parse(line: &str) -> Result<Self, NoteError> {
        let (name, encoded) =
            line.strip_prefix(LINE_PREFIX).and_then(|line| line.split_once(' ')).ok_or(NoteError::Malformed)?;
        check_name(name).map_err(|_| NoteError::Malformed)?;
        let bytes = STANDARD.decode(encoded).map_err(|_| NoteError::Malformed)?;
        match bytes.split_first_chunk::<ID_SIZE_BYTES>() {
            Some((id, signature)) if !signature.is_empty() => {
                Ok(Self { name: name.to_owned(), id: *id, signature: signature.to_vec() })
            }
            _ => Err(NoteError::Malformed),
        }
    }
}

impl NoteKey {
    pub fn new(name: impl Into<String>, key: VerifyingKey) -> Result<Self, NoteError> {
        let name = name.into();
        check_name(&name)?;
        Ok(Self { name, key })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn verifying_key(&self) -> &VerifyingKey {
        &self.key
    }

    pub(super) fn verify_signature(&self, message: &str, signature: &[u8]) -> Result<(), NoteError> {
        let signature = Signature::from_slice(signature).map_err(|_| NoteError::BadSignature)?;
        self.key.verify(message.as_bytes(), &signature).map_err(|_| NoteError::BadSignature)
    }

    /// Returns the text form for signatures of a type.
    pub(super) fn to_text(&self, kind: u8) -> String {
        let typed_key = [&[kind], self.key.as_bytes().as_slice()].concat();
        format!("{}+{}+{}", self.name, hex::encode(self.id(kind)), STANDARD.encode(typed_key))
    }

    /// Parses the text form for signatures of a type.
    pub(super) fn parse(text: &str, kind: u8) -> Result<Self, NoteError> {
        let mut parts = text.trim_end().splitn(3, '+');
        let (Some(name), Some(id), Some(typed_key)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(NoteError::BadKey);
        };
        let typed_key = STANDARD.decode(typed_key).map_err(|_| NoteError::BadKey)?;
        let key = typed_key.strip_prefix(&[kind]).ok_or(NoteError::BadKey)?;
        let key = Self::new(name, VerifyingKey::from_slice(key).map_err(|_| NoteError::BadKey)?)?;
        if hex::encode(key.id(kind)) == id { Ok(key) } else { Err(NoteError::BadKey) }
    }

    /// Returns the first four bytes of SHA-256 over name, line feed, type and key.
    fn id(&self, kind: u8) -> [u8; ID_SIZE_BYTES] {
        let mut hasher = Sha256::new();
        hasher.update(self.name.as_bytes());
        hasher.update([b'\n', kind]);
        hasher.update(self.key.as_bytes());
        let [a, b, c, d, ..] = <[u8; 32]>::from(hasher.finalize());
        [a, b, c, d]
    }
}

impl fmt::Display for NoteKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.to_text(ED25519_TYPE))
    }
}

impl FromStr for NoteKey {
    type Err = NoteError;

    fn from_str(text: &str) -> Result<Self, NoteError> {
        Self::parse(text, ED25519_TYPE)
    }
}

impl NoteSigner {
    pub fn new(name: impl Into<String>, key: SigningKey) -> Result<Self, NoteError> {
        let name = name.into();
        check_name(&name)?;
        Ok(Self { name, key })
    }

    /// Returns the public key, for those who verify.
    pub fn public_key(&self) -> NoteKey {
        NoteKey { name: self.name.clone(), key: self.key.verifying_key() }
    }
}

fn check_name(name: &str) -> Result<(), NoteError> {
    let is_allowed = |character: char| !character.is_whitespace() && !character.is_control() && character != '+';
    if !name.is_empty() && name.chars().all(is_allowed) { Ok(()) } else { Err(NoteError::BadName) }
}

fn has_control_chars(text: &str) -> bool {
    text.bytes().any(|byte| byte < 0x20 && byte != b'\n')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The example of the Go package `golang.org/x/mod/sumdb/note`, from which the format comes.
    const EXAMPLE_KEY: &str = "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW";
    const EXAMPLE_NOTE: &str = "If you think cryptography is the answer to your problem,\nthen you don't know what your \
        problem is.\n\n— PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpR\
        Zb6KE6RyyBwJnAM=\n";

    #[test]
    fn signed_note_from_go_reference_example_is_accepted() {
        let key: NoteKey = EXAMPLE_KEY.parse().unwrap();
        assert_eq!(key.to_string(), EXAMPLE_KEY);
        let note = Note::parse(EXAMPLE_NOTE).unwrap();
        assert_eq!(note.verify(&key), Ok(()));
        assert_eq!(note.to_string(), EXAMPLE_NOTE);
        let changed = EXAMPLE_NOTE.replace("cryptography", "cartography");
        assert_eq!(Note::parse(&changed).unwrap().verify(&key), Err(NoteError::BadSignature));
    }

    #[test]
    fn signed_note_key_with_wrong_id_or_type_is_rejected() {
        for text in [
            EXAMPLE_KEY.replace("c74f20a3", "c74f20a4"),
            EXAMPLE_KEY.replace("ARpc", "Ahpc"),
            EXAMPLE_KEY.replace("PeterNeumann", "Peter Neumann"),
            EXAMPLE_KEY.replace('+', " "),
            String::new(),
        ] {
            assert!(text.parse::<NoteKey>().is_err(), "{text}");
        }
    }

    #[test]
    fn malformed_signed_notes_are_rejected() {
        for text in [
            "",
            "\n\n",
            "text\n",
            "text\n\n",
            "text\n\n— name\n",
            "text\n\n— name AAAA\n",
            "text\n\n- name AAAAAAA=\n",
            "text\n\n—  AAAAAAA=\n",
            "text\n\n— na+me AAAAAAA=\n",
            "te\rxt\n\n— name AAAAAAA=\n",
            "text\n\n— name AAAAAAA=",
        ] {
            assert_eq!(Note::parse(text), Err(NoteError::Malformed), "{text:?}");
        }
        let oversigned = format!("text\n\n{}", "— name AAAAAAA=\n".repeat(SIGNATURES_MAX + 1));
        assert_eq!(Note::parse(&oversigned), Err(NoteError::Malformed));
    }

    proptest! {
        #[test]
        fn signed_note_and_key_parsers_never_panic(text in "(.|\n|— |\n\n){0,200}") {
            if let Ok(note) = Note::parse(&text) {
                prop_assert_eq!(note.to_string(), text.clone());
            }
            let _ = text.parse::<NoteKey>();
        }
    }
}
