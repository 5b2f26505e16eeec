//! The header of every encrypted file: a marker, the layout of the rest, and the file's key, wrapped by the node's
//! store key or by a tenant's key.

use crate::records::RecordCipher;
use keyring::seal::OVERHEAD_BYTES;
use keyring::secret::SECRET_SIZE_BYTES;
use keyring::{SealKey, Secret};
use model::entropy::Entropy;
use parking_lot::{RwLock, RwLockReadGuard};
use std::io;
use std::sync::Arc;

/// The first bytes of an encrypted file. No UTF-8 text begins with 0xF5. Read as a record of RocksDB's log, bytes five
/// and six are an impossible length, so that a damaged marker is not mistaken for an unfinished record.
pub const MARKER: [u8; 8] = *b"\xF5HFK\xFF\xFF\xFF\n";
pub const HEADER_BYTES: usize = MARKER.len() + 1 + SECRET_SIZE_BYTES + OVERHEAD_BYTES;

pub type FileHeader = [u8; HEADER_BYTES];

/// The layout of an encrypted file after its header. A changed layout gets a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FileLayout {
    /// RocksDB's files: a page with the header, then content under a stream cipher ([`keyring::StreamKey`]).
    Stream = 1,
    /// Files that are written once: sealed chunks ([`crate::content`]).
    Chunks = 2,
    /// Nothing follows: the header holds a tenant's key.
    TenantKey = 3,
}

/// The key that wraps the keys of a node's files: a permanent part, and versions that rotate. Clones see rotations.
#[derive(Clone)]
pub struct StoreKey {
    pub(crate) inner: Arc<StoreKeyInner>,
    /// The tenant's key, in a handle from `FileCipher::for_tenant`.
    pub(crate) tenant: Option<Arc<WrappingKey>>,
}

pub(crate) struct StoreKeyInner {
    /// The permanent secret, from which `permanent`, `name_key` and the keys of append-only files are derived.
    secret: Secret,
    permanent: WrappingKey,
    name_key: SealKey,
    /// The versions for databases and keys of tenants, the newest last. There are several during a rotation.
    pub(crate) versions: RwLock<Vec<WrappingKey>>,
    /// Held for reading by [`StoreKey::block_rotation`], and for writing while a rotation rewrites headers.
    pub(crate) rotation_lock: RwLock<()>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

pub(crate) struct WrappingKey {
    pub(crate) id: String,
    key: SealKey,
}

/// Blocks key rotation until it is dropped.
pub type RotationGuard<'a> = RwLockReadGuard<'a, ()>;

impl WrappingKey {
    pub(crate) fn new(secret: &Secret) -> Self {
        Self { id: fingerprint(secret), key: SealKey::new(&secret.derive("files")) }
    }

    pub(crate) fn unwrap_file_key(&self, layout: FileLayout, prefix: &[u8]) -> Option<Secret> {
        self.key.unwrap(prefix.get(..HEADER_BYTES)?.strip_prefix(&label(layout))?, &label(layout)).ok()
    }
}

impl StoreKey {
    /// Creates the key from its permanent secret and its versions, the newest last.
    pub fn new(secret: Secret, versions: &[Secret], entropy: Arc<dyn Entropy>) -> Self {
        let inner = StoreKeyInner {
            permanent: WrappingKey::new(&secret),
            name_key: SealKey::new(&secret.derive("names")),
            versions: RwLock::new(versions.iter().map(WrappingKey::new).collect()),
            rotation_lock: RwLock::new(()),
            secret,
            entropy,
        };
        Self { inner: Arc::new(inner), tenant: None }
    }

    /// Returns the key's fingerprint, which rotations do not change.
    pub fn id(&self) -> String {
        self.inner.permanent.id.clone()
    }

    /// Returns the fingerprints of the versions, the newest last.
    pub fn versions(&self) -> Vec<String> {
        self.inner.versions.read().iter().map(|version| version.id.clone()).collect()
    }

    /// Blocks key rotation. Hold the guard from creating a header until it is written, from reading one until it is
    /// unwrapped, and while renaming or linking a file: a rotation that misses a file destroys its key.
    pub fn block_rotation(&self) -> RotationGuard<'_> {
        self.inner.rotation_lock.read_recursive()
    }

    /// Generates the key of a new file, and returns it with the header to write.
    pub fn generate_file_key(&self, layout: FileLayout) -> (Secret, FileHeader) {
        let secret = Secret::generate(&*self.inner.entropy);
        let header = self.wrap_file_key(layout, &secret);
        (secret, header)
    }

    /// Wraps a file's key: for `Chunks` under the tenant's key, otherwise under the newest version. If that key does
    /// not exist, the permanent one is used.
    pub(crate) fn wrap_file_key(&self, layout: FileLayout, secret: &Secret) -> FileHeader {
        let versions = self.inner.versions.read();
        let wrapping = if layout == FileLayout::Chunks { self.tenant.as_deref() } else { versions.last() };
        let key = &wrapping.unwrap_or(&self.inner.permanent).key;
        let mut header = [0; HEADER_BYTES];
        let (label_bytes, wrapped) = header.split_at_mut(MARKER.len() + 1);
        label_bytes.copy_from_slice(&label(layout));
        wrapped.copy_from_slice(&key.wrap(&*self.inner.entropy, secret, &label(layout)));
        header
    }

    /// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted.
    ///
    /// Fails if the header is damaged, or belongs to another key or to another layout.
    pub fn unwrap_file_key(&self, layout: FileLayout, prefix: &[u8]) -> io::Result<Option<Secret>> {
        if !is_encrypted(prefix) {
            return Ok(None);
        }
        let versions = self.inner.versions.read();
        let mut keys = self.tenant.as_deref().into_iter().chain(versions.iter()).chain([&self.inner.permanent]);
        let message = "file is encrypted under another store key or a destroyed key, or its header is damaged";
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, message);
        keys.find_map(|key| key.unwrap_file_key(layout, prefix)).map(Some).ok_or_else(invalid)
    }

    /// Returns the key for names on the disk.
    pub(crate) fn name_key(&self) -> &SealKey {
        &self.inner.name_key
    }

    /// Returns the key for the records of one file that is appended to.
    pub(crate) fn record_cipher(&self, name: &str) -> RecordCipher {
        let key = SealKey::new(&self.inner.secret.derive(&format!("records of {name}")));
        RecordCipher::new(key, Arc::clone(&self.inner.entropy))
    }
}

impl std::fmt::Debug for StoreKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoreKey({})", self.id())
    }
}

/// Returns whether a file that begins with these bytes is encrypted.
pub fn is_encrypted(prefix: &[u8]) -> bool {
    prefix.starts_with(&MARKER)
}

/// Returns a key's fingerprint, which reveals nothing about the key.
pub(crate) fn fingerprint(secret: &Secret) -> String {
    hex::encode(&secret.derive("id").as_bytes()[..8])
}

/// Returns the marker and the layout byte. They start the header, and are the associated data of the wrapped key.
fn label(layout: FileLayout) -> [u8; MARKER.len() + 1] {
    let mut label = [layout as u8; MARKER.len() + 1];
    label[..MARKER.len()].copy_from_slice(&MARKER);
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::store_key;

    #[test]
    fn file_key_is_unwrapped_only_with_correct_key_and_intact_header() {
        let store = store_key(1);
        let (secret, header) = store.generate_file_key(FileLayout::Stream);
        assert_eq!(store.unwrap_file_key(FileLayout::Stream, &header).unwrap(), Some(secret.clone()));
        assert_ne!(store.generate_file_key(FileLayout::Stream).0, secret, "each file has its own key");
        assert_eq!(store.unwrap_file_key(FileLayout::Stream, b"plain text").unwrap(), None);
        assert!(store.unwrap_file_key(FileLayout::Chunks, &header).is_err());
        assert!(store_key(2).unwrap_file_key(FileLayout::Stream, &header).is_err());
        for offset in MARKER.len()..HEADER_BYTES {
            let mut damaged = header;
            damaged[offset] ^= 1;
            assert!(store.unwrap_file_key(FileLayout::Stream, &damaged).is_err(), "byte {offset}");
            assert!(store.unwrap_file_key(FileLayout::Stream, &header[..offset]).is_err(), "cut at {offset}");
        }
    }
}
