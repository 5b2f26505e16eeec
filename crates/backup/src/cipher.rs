//! The encryption of segments: age files (c2sp.org/age) for X25519 recipients.
//!
//! Each file has a key of its own. So the backup zone can hand over the keys of the files that one restore reads, and
//! keep the private key that opens all.
//!
//! Invariant: a handover contains only the keys of files that were opened before it was exported, and never an
//! identity.

use crate::invalid_data;
use crate::store::{Download, Upload};
use age::DecryptError;
use age::secrecy::ExposeSecret as _;
use age_core::format::{FILE_KEY_BYTES, FileKey, Stanza};
use keyring::{Secret, SigningKey};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Write};
use zeroize::Zeroizing;

/// The beginning of a handover, which names its version.
const HANDOVER_HEADER: &[u8] = b"holdfast handover 1\n";
/// The size of the write buffer, which holds a header for hundreds of recipients.
const HEADER_BYTES_MAX: usize = 32 * 1024;
/// The size of a tag: the truncated hash of a header's stanza, by which a handover identifies a file key.
const TAG_BYTES: usize = 16;

/// Encrypts files. The simulator has its own implementation, because age takes its randomness from the system.
pub trait Encrypt: Send + Sync {
    /// Returns an upload whose content reaches `to` encrypted.
    fn encrypt(&self, to: Box<dyn Upload>) -> io::Result<Box<dyn Upload>>;
}

pub trait Decrypt: Send + Sync {
    /// Returns the content of a file. The error has the kind `PermissionDenied` if the file is for other keys.
    fn decrypt(&self, from: Download) -> io::Result<Download>;
}

/// The text is not a key of this kind. Errors never show the text, since it may be another secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgeKeyError {
    #[error("not a recipient: `age-keygen -y FILE` prints one, which begins with age1")]
    Recipient,
    #[error("not an identity: `age-keygen` generates one, which begins with AGE-SECRET-KEY-1")]
    Identity,
}

/// The public keys that files are encrypted for.
pub struct Recipients(Vec<Box<dyn age::Recipient + Send + Sync>>);

impl Recipients {
    /// Parses keys such as `age1…`; at least one.
    pub fn parse(texts: &[String]) -> Result<Self, AgeKeyError> {
        #[allow(deprecated, reason = "`age-keygen` of Debian 12 generates X25519 keys")]
        let parse = |text: &String| Some(Box::new(text.trim().parse::<age::x25519::Recipient>().ok()?) as _);
        let recipients: Option<Vec<_>> = texts.iter().map(parse).collect();
        recipients.filter(|recipients| !recipients.is_empty()).map(Self).ok_or(AgeKeyError::Recipient)
    }

    fn wrap<W: Write>(&self, to: W) -> io::Result<age::stream::StreamWriter<W>> {
        let recipients = self.0.iter().map(|recipient| &**recipient as _);
        age::Encryptor::with_recipients(recipients).map_err(io::Error::other)?.wrap_output(to)
    }
}

/// Returns whether a text has the private key of one of these public keys.
pub fn has_private_key(text: &str, recipients: &[String]) -> bool {
    let mut keys = text.split_whitespace().filter_map(|word| word.parse::<age::x25519::Identity>().ok());
    keys.any(|key| recipients.contains(&key.to_public().to_string()))
}

impl Encrypt for Recipients {
    fn encrypt(&self, to: Box<dyn Upload>) -> io::Result<Box<dyn Upload>> {
        // age obscures I/O errors that occur while it writes the header, so the header goes into a buffer.
        Ok(Box::new(self.wrap(BufWriter::with_capacity(HEADER_BYTES_MAX, to))?))
    }
}

impl Upload for age::stream::StreamWriter<BufWriter<Box<dyn Upload>>> {
    fn commit(self: Box<Self>) -> io::Result<()> {
        self.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?.commit()
    }
}

/// Private keys, and the keys of the files that were opened with them or handed over.
pub struct Identities {
    identities: Vec<age::x25519::Identity>,
    signing_key: SigningKey,
    file_keys: Mutex<BTreeMap<[u8; TAG_BYTES], FileKey>>,
}

impl Identities {
    /// Returns a new private key and its public key, as `age-keygen` prints them.
    #[allow(deprecated, reason = "backups are encrypted for X25519 keys, which every version of age reads")]
    pub fn generate() -> (String, String) {
        let key = age::x25519::Identity::generate();
        (key.to_string().expose_secret().to_owned(), key.to_public().to_string())
    }

    /// Reads the text of a file such as `age-keygen` writes: a key on each line, beside comments.
    pub fn parse(text: &str) -> Result<Self, AgeKeyError> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
        let first = lines.peek().and_then(|line| bech32::decode(line).ok()).map(|(_, bytes)| Zeroizing::new(bytes));
        let secret = first.and_then(|bytes| bytes[..].try_into().ok()).ok_or(AgeKeyError::Identity)?;
        let signing_key = SigningKey::from_seed(Secret::from_bytes(secret).derive("holdfast backup zone 1"));
        let identities = lines.map(|line| Zeroizing::new(line.to_uppercase()).parse()).collect::<Result<_, _>>();
        Ok(Self {
            identities: identities.map_err(|_| AgeKeyError::Identity)?,
            signing_key,
            file_keys: Mutex::default(),
        })
    }

    /// Returns a key for signatures that only the holder of the first identity can make.
    pub fn signing_key(&self) -> SigningKey {
        self.signing_key.clone()
    }

    /// Returns a handover: a line of text and the keys of all files that were opened so far, encrypted for `to`.
    pub fn export_handover(&self, line: &str, to: &Recipients) -> io::Result<Vec<u8>> {
        let mut out = to.wrap(Vec::new())?;
        out.write_all(&[HANDOVER_HEADER, line.as_bytes(), b"\n"].concat())?;
        for (tag, key) in &*self.file_keys.lock() {
            out.write_all(tag)?;
            out.write_all(key.expose_secret())?;
        }
        out.finish()
    }

    /// Decrypts a handover and adds its file keys. Returns its line of text.
    pub fn import_handover(&self, handover: Vec<u8>) -> io::Result<String> {
        let mut content = Zeroizing::new(Vec::new());
        self.decrypt(Box::new(io::Cursor::new(handover)))?.read_to_end(&mut content)?;
        let mut parts = content.strip_prefix(HANDOVER_HEADER).unwrap_or_default().splitn(2, |byte| *byte == b'\n');
        let (line, keys) = parts.next().zip(parts.next()).ok_or_else(|| invalid_data("not a handover file"))?;
        for pair in keys.chunks_exact(TAG_BYTES + FILE_KEY_BYTES) {
            let (tag, key) = pair.split_first_chunk().expect("a pair begins with its tag");
            self.file_keys.lock().insert(*tag, FileKey::init_with_mut(|buffer| buffer.copy_from_slice(key)));
        }
        Ok(String::from_utf8_lossy(line).into_owned())
    }
}

impl age::Identity for Identities {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        let copy = |key: &FileKey| FileKey::init_with_mut(|buffer| buffer.copy_from_slice(key.expose_secret()));
        let tag = *blake3::hash(&stanza.body).as_bytes().first_chunk().expect("a hash has 32 bytes");
        if let Some(file_key) = self.file_keys.lock().get(&tag) {
            return Some(Ok(copy(file_key)));
        }
        let key = self.identities.iter().find_map(|identity| identity.unwrap_stanza(stanza))?;
        Some(key.inspect(|key| drop(self.file_keys.lock().insert(tag, copy(key)))))
    }
}

impl Decrypt for Identities {
    fn decrypt(&self, from: Download) -> io::Result<Download> {
        let opened = age::Decryptor::new_buffered(BufReader::new(from));
        match opened.and_then(|file| file.decrypt([self as _].into_iter())) {
            Ok(content) => Ok(Box::new(content)),
            Err(DecryptError::NoMatchingKeys) => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "it is encrypted for other recipients: none of the given identities opens it",
            )),
            Err(DecryptError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            Err(_) => Err(invalid_data("not an age file, or its beginning is damaged")),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The example of the specification.
    pub(crate) const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
    pub(crate) const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

    #[test]
    fn age_key_parser_tolerates_formatting_and_rejects_garbage() {
        let expected = SigningKey::from_seed(Secret::from_bytes([0x42; 32]).derive("holdfast backup zone 1"));
        for text in [format!("\u{feff}# created\r\n\r\n{IDENTITY} \r\n"), IDENTITY.to_lowercase()] {
            assert_eq!(Identities::parse(&text).unwrap().signing_key().verifying_key(), expected.verifying_key());
        }
        for other in ["", "age1", RECIPIENT, &IDENTITY[1..]] {
            assert_eq!(Identities::parse(other).err(), Some(AgeKeyError::Identity), "{other}");
        }
        for other in ["", IDENTITY, &RECIPIENT.replace("age1z", "age1y")] {
            assert_eq!(Recipients::parse(&[other.to_owned()]).err(), Some(AgeKeyError::Recipient), "{other}");
        }
    }

    // Invariant (backups): A handover opens the files of one restore and no others.
    #[test]
    #[allow(deprecated, reason = "backups use X25519 keys")]
    fn exported_file_keys_decrypt_only_selected_backup_files() {
        let zone = Identities::parse(IDENTITY).unwrap();
        let node = age::x25519::Identity::generate();
        let for_node = Recipients::parse(&[node.to_public().to_string()]).unwrap();
        let node = Identities::parse(node.to_string().expose_secret()).unwrap();
        let [shared_file, private_file] = ["handed", "kept"].map(|text| {
            let mut file = Recipients::parse(&[RECIPIENT.into()]).unwrap().wrap(Vec::new()).unwrap();
            file.write_all(text.as_bytes()).and_then(|()| file.finish()).unwrap()
        });
        let open = |identities: &Identities, file: &[u8]| {
            io::read_to_string(identities.decrypt(Box::new(io::Cursor::new(file.to_vec())))?)
        };
        open(&zone, &shared_file).unwrap();
        let handover = zone.export_handover("main/eu", &for_node).unwrap();
        assert!(open(&node, &shared_file).is_err() && zone.import_handover(handover.clone()).is_err());
        assert_eq!(node.import_handover(handover).unwrap(), "main/eu");
        assert_eq!(open(&node, &shared_file).unwrap(), "handed");
        assert_eq!(open(&node, &private_file).unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
