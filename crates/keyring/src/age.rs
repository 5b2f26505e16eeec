//! The keys of age files (c2sp.org/age, version 1): a file key, wrapped for X25519 recipients in the file's header.
//!
//! A writer needs only recipients, and cannot read its file again. Other kinds of recipients are not supported; a
//! header may have some beside ours.

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};
use model::entropy::Entropy;
use std::fmt;
use std::str::FromStr;
use zeroize::Zeroizing;

use crate::seal::DoesNotOpen;
use crate::{Secret, SigningKey, encoding};

/// The first line of a file.
pub const VERSION_LINE: &str = "age-encryption.org/v1\n";
/// The beginning of the last line of a header.
pub const END: &str = "---";
/// Length of the random bytes between header and payload.
pub const NONCE_SIZE_BYTES: usize = 16;
/// Length of a chunk of the payload, except for the last one.
pub const CHUNK_SIZE_BYTES: usize = 64 * 1024;
/// Number of bytes that sealing adds to a chunk.
pub const TAG_SIZE_BYTES: usize = 16;

const FILE_KEY_SIZE_BYTES: usize = 16;
const WRAPPED_SIZE_BYTES: usize = FILE_KEY_SIZE_BYTES + TAG_SIZE_BYTES;
const RECIPIENT: &str = "age";
const IDENTITY: &str = "age-secret-key-";
const STANZA: &str = "-> X25519 ";
/// A line of a stanza's body that is shorter than this is its last.
const COLUMNS: usize = 64;

/// A public key that files are encrypted for: `age1…`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recipient([u8; 32]);

/// A private key that opens files: `AGE-SECRET-KEY-1…`.
pub struct Identity {
    secret: Secret,
    recipient: Recipient,
}

/// The text is no key of this kind. It must never be shown, since it may be another secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAgeKey {
    /// The text is not that of an X25519 recipient.
    #[error("not a recipient: `age-keygen -y FILE` prints one, which begins with age1")]
    Recipient,
    /// The text is not that of an X25519 identity.
    #[error("not an identity: `age-keygen` draws one, which begins with AGE-SECRET-KEY-1")]
    Identity,
}

/// The reason why a header cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// It is not the header of an age file, version 1.
    #[error("not an age file, or its beginning is damaged")]
    Malformed,
    /// The file is encrypted for other recipients.
    #[error("it is encrypted for other recipients: none of the given identities opens it")]
    OtherRecipients,
}

/// The key of one file.
pub struct FileKey(Zeroizing<[u8; FILE_KEY_SIZE_BYTES]>);

/// The key of a file's payload, which is sealed in chunks.
pub struct PayloadKey(LessSafeKey);

impl FileKey {
    /// Generates a key for a new file.
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut key = Zeroizing::new([0; FILE_KEY_SIZE_BYTES]);
        entropy.fill(&mut *key);
        Self(key)
    }

    /// Returns the header of a file that these recipients can open.
    pub fn header(&self, recipients: &[Recipient], entropy: &dyn Entropy) -> String {
        let mut header = VERSION_LINE.to_owned();
        for recipient in recipients {
            let secret = Secret::generate(entropy);
            let share = recipient_of(&secret);
            let wrap = wrap_key(&secret, recipient, &share, recipient).expect("a recipient's key was checked");
            let mut wrapped = self.0.to_vec();
            let sealed = wrap.seal_in_place_append_tag(zero_nonce(), Aad::empty(), &mut wrapped);
            sealed.expect("a key is short enough");
            header += &format!("{STANZA}{}\n{}\n", BASE64.encode(share.0), BASE64.encode(wrapped));
        }
        header += END;
        let mac = hmac::sign(&self.mac_key(), header.as_bytes());
        header + &format!(" {}\n", BASE64.encode(mac))
    }

    /// Opens a header, from the version line to the line that begins with [`END`].
    pub fn open(header: &str, identities: &[Identity]) -> Result<Self, HeaderError> {
        let stanzas = header.strip_prefix(VERSION_LINE).ok_or(HeaderError::Malformed)?;
        let end = header.rfind(&format!("\n{END} ")).ok_or(HeaderError::Malformed)? + 1 + END.len();
        let (covered, mac) = (&header[..end], header[end..].trim_ascii());
        let mac = BASE64.decode(mac).map_err(|_| HeaderError::Malformed)?;
        let mut lines = stanzas.lines();
        while let Some(line) = lines.next().filter(|line| !line.starts_with(END)) {
            let mut body = String::new();
            for part in lines.by_ref() {
                body += part;
                if part.len() < COLUMNS {
                    break;
                }
            }
            let Some(share) = line.strip_prefix(STANZA) else { continue };
            let share = fixed(share).ok_or(HeaderError::Malformed)?;
            let wrapped: [u8; WRAPPED_SIZE_BYTES] = fixed(&body).ok_or(HeaderError::Malformed)?;
            if let Some(key) = identities.iter().find_map(|identity| identity.unwrap(&Recipient(share), wrapped)) {
                let is_ours = hmac::verify(&key.mac_key(), covered.as_bytes(), &mac);
                return is_ours.map(|()| key).map_err(|_| HeaderError::Malformed);
            }
        }
        Err(HeaderError::OtherRecipients)
    }

    /// Returns the key of the payload after these random bytes.
    pub fn payload(&self, nonce: &[u8; NONCE_SIZE_BYTES]) -> PayloadKey {
        PayloadKey(cipher(&derive(nonce, &*self.0, b"payload")))
    }

    fn mac_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &*derive(&[], &*self.0, b"header"))
    }
}

impl PayloadKey {
    /// Seals a chunk, and appends its tag.
    pub fn seal(&self, number: u64, is_last: bool, chunk: &mut Vec<u8>) {
        let sealed = self.0.seal_in_place_append_tag(chunk_nonce(number, is_last), Aad::empty(), chunk);
        sealed.expect("a chunk is short enough");
    }

    /// Opens a chunk with its tag in place, and returns the plaintext.
    pub fn open<'a>(&self, number: u64, is_last: bool, sealed: &'a mut [u8]) -> Result<&'a [u8], DoesNotOpen> {
        let opened = self.0.open_in_place(chunk_nonce(number, is_last), Aad::empty(), sealed);
        opened.map(|plaintext| &*plaintext).map_err(|_| DoesNotOpen)
    }
}

impl Identity {
    /// Generates a new identity.
    pub fn generate(entropy: &dyn Entropy) -> Self {
        Self::new(Secret::generate(entropy))
    }

    /// Returns a key for signatures that only the holder of this identity can make.
    pub fn signing_key(&self) -> SigningKey {
        SigningKey::from_seed(self.secret.derive("holdfast backup zone 1"))
    }

    fn new(secret: Secret) -> Self {
        Self { recipient: recipient_of(&secret), secret }
    }

    /// Reads the identities from the text of a file, such as `age-keygen` writes: one on each line, beside comments.
    ///
    /// # Errors
    /// A line is neither empty, nor a comment, nor an identity, or there is none.
    pub fn read_all(text: &str) -> Result<Vec<Self>, NoAgeKey> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let found: Vec<Self> = lines.map(str::parse).collect::<Result<_, _>>()?;
        if found.is_empty() { Err(NoAgeKey::Identity) } else { Ok(found) }
    }

    /// Returns the public key.
    pub fn recipient(&self) -> Recipient {
        self.recipient
    }

    /// Returns the stored form, which is overwritten on drop.
    pub fn to_text(&self) -> Zeroizing<String> {
        let text = bech32::encode_upper::<Bech32>(Hrp::parse_unchecked(IDENTITY), self.secret.as_bytes());
        Zeroizing::new(text.expect("32 bytes are short enough"))
    }

    fn unwrap(&self, share: &Recipient, mut wrapped: [u8; WRAPPED_SIZE_BYTES]) -> Option<FileKey> {
        let wrap = wrap_key(&self.secret, share, share, &self.recipient)?;
        let key = wrap.open_in_place(zero_nonce(), Aad::empty(), &mut wrapped).ok()?;
        Some(FileKey(Zeroizing::new((&*key).try_into().ok()?)))
    }
}

impl FromStr for Recipient {
    type Err = NoAgeKey;

    fn from_str(text: &str) -> Result<Self, NoAgeKey> {
        let recipient = Self(decode(RECIPIENT, text).ok_or(NoAgeKey::Recipient)?);
        // A few values are no keys: the agreement with them is the same for everybody.
        let probe = Secret::from_bytes([1; 32]);
        wrap_key(&probe, &recipient, &recipient, &recipient).map(|_| recipient).ok_or(NoAgeKey::Recipient)
    }
}

impl FromStr for Identity {
    type Err = NoAgeKey;

    fn from_str(text: &str) -> Result<Self, NoAgeKey> {
        decode(IDENTITY, text).map(|bytes| Self::new(Secret::from_bytes(bytes))).ok_or(NoAgeKey::Identity)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = bech32::encode_lower::<Bech32>(Hrp::parse_unchecked(RECIPIENT), &self.0);
        formatter.write_str(&text.expect("32 bytes are short enough"))
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Identity(.., {})", self.recipient)
    }
}

fn decode(kind: &str, text: &str) -> Option<[u8; 32]> {
    let checked = CheckedHrpstring::new::<Bech32>(text.trim()).ok()?;
    let bytes = Zeroizing::new(checked.byte_iter().collect::<Vec<u8>>());
    checked.hrp().as_str().eq_ignore_ascii_case(kind).then(|| encoding::from_slice(&bytes).ok())?
}

fn fixed<const N: usize>(text: &str) -> Option<[u8; N]> {
    BASE64.decode(text).ok()?.try_into().ok()
}

fn private(secret: &Secret) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, secret.as_bytes()).expect("32 bytes are an X25519 key")
}

fn recipient_of(secret: &Secret) -> Recipient {
    let public = private(secret).compute_public_key().expect("a private key has a public one");
    Recipient(encoding::from_slice(public.as_ref()).expect("an X25519 key has 32 bytes"))
}

/// Returns the key that wraps a file key; `None` if the other key is one of the few that agree with everybody.
fn wrap_key(mine: &Secret, other: &Recipient, share: &Recipient, recipient: &Recipient) -> Option<LessSafeKey> {
    let salt = [share.0, recipient.0].concat();
    let other = UnparsedPublicKey::new(&X25519, &other.0);
    let derived = agree(&private(mine), other, (), |shared| {
        let is_of_everybody = shared.iter().all(|byte| *byte == 0);
        (!is_of_everybody).then(|| cipher(&derive(&salt, shared, b"age-encryption.org/v1/X25519"))).ok_or(())
    });
    derived.ok()
}

fn derive(salt: &[u8], key: &[u8], purpose: &[u8]) -> Zeroizing<[u8; 32]> {
    let mut derived = Zeroizing::new([0; 32]);
    let extracted = Salt::new(HKDF_SHA256, salt).extract(key);
    let filled = extracted.expand(&[purpose], HKDF_SHA256).and_then(|expanded| expanded.fill(&mut *derived));
    filled.expect("one block can be derived");
    derived
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("32 bytes are a key of ChaCha20"))
}

/// The nonce for a key that seals one value.
fn zero_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn chunk_nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(is_last);
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::sync::atomic::{AtomicU8, Ordering};

    /// Gives different bytes with each call.
    #[derive(Default)]
    struct Counting(AtomicU8);

    impl Entropy for Counting {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0.fetch_add(1, Ordering::Relaxed) + 1);
        }
    }

    fn identity(byte: u8) -> Identity {
        Identity::new(Secret::from_bytes([byte; 32]))
    }

    /// The example of the specification.
    #[test]
    fn keys_have_the_text_that_other_programs_give_them() {
        let text = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
        let recipient = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
        let identity: Identity = text.parse().unwrap();
        assert_eq!((identity.to_text().as_str(), identity.recipient().to_string()), (text, recipient.to_owned()));
        assert_eq!(recipient.parse(), Ok(identity.recipient()));
        assert_eq!(Identity::read_all(&format!("# created\n\n{text}\r\n")).unwrap().len(), 1);
        for other in ["", "age1", recipient, &text[1..], "AGE-SECRET-KEY-PQ-1XX76JRALNLXDMEW0CRK45"] {
            assert_eq!(Identity::read_all(other).unwrap_err(), NoAgeKey::Identity, "{other}");
        }
        // Zero is the public key that agrees with everybody on the same secret.
        let zero = bech32::encode_lower::<Bech32>(Hrp::parse_unchecked(RECIPIENT), &[0; 32]).unwrap();
        for other in ["", text, &recipient.replace("age1z", "age1y"), &zero] {
            assert_eq!(other.parse::<Recipient>(), Err(NoAgeKey::Recipient), "{other}");
        }
    }

    #[test]
    fn each_recipient_opens_a_header_and_nobody_else() {
        let (entropy, [one, two, other]) = (Counting::default(), [41, 42, 43].map(identity));
        let key = FileKey::generate(&entropy);
        let header = key.header(&[one.recipient(), two.recipient()], &entropy);
        for identity in [one, two] {
            assert_eq!(*FileKey::open(&header, &[identity]).unwrap().0, *key.0);
        }
        assert_eq!(FileKey::open(&header, &[other]).err(), Some(HeaderError::OtherRecipients));
    }

    proptest! {
        #[test]
        fn a_changed_header_does_not_open(at: proptest::sample::Index, to in "[ -~]") {
            let entropy = Counting::default();
            let header = FileKey::generate(&entropy).header(&[identity(42).recipient()], &entropy);
            let at = at.index(header.len() - 1);
            let mut changed = header.clone();
            changed.replace_range(at..=at, &to);
            prop_assert!(changed == header || FileKey::open(&changed, &[identity(42)]).is_err());
        }

        #[test]
        fn arbitrary_headers_never_panic(text in "(age-encryption.org/v1\n)?(-> X25519 |--- |[ -~]|\n){0,200}") {
            let _ = FileKey::open(&text, &[identity(42)]);
            let _ = (Identity::read_all(&text), text.parse::<Recipient>());
        }
    }
}
